"""What fills have paid beyond the market's price, measured from the fills themselves."""

from collections.abc import Iterator
from decimal import Decimal

from quorum.display import formats
from quorum.ledger.money import ZERO, exact
from quorum.runs.caveat import Caveat
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled, OrderRequested

BPS = 10_000
NOTABLE_ROUNDING_BPS = 1
"""Mean cost of rounding to ticks from which it is said beside the result."""


class Slippage:
    """Adds up what a run's fills paid beyond the market's price, in the book's currency. A cost is positive."""

    def __init__(self, book: Book) -> None:
        self._book = book
        self._stated = exact(book.venue.slippage_bps) / BPS
        self._instruments = {each.id: each for each in book.instruments}
        self.paid = ZERO
        self.rounding = ZERO
        """The part of `paid` that comes from rounding simulated fills to a tick."""
        self.notional = ZERO
        """What the fills were worth at the market's price."""

    def add(self, fill: OrderFilled, order: OrderRequested, intended: Decimal, size: Decimal) -> Decimal:
        """Add a fill to the totals, and return its slippage in the book's currency.

        `size` converts a price difference to money: quantity times multiplier times exchange rate. A real venue does
        not report the market's price, so its fills are compared with the `intended` one.
        """
        market = intended if fill.market_price is None else fill.market_price
        paid = (fill.price - market) * (size if fill.side == "buy" else -size)
        notional = abs(market) * size
        self.paid += paid
        self.notional += notional
        if fill.market_price is not None and self._instruments[fill.key].at(fill.occurred_at).tick_size:
            self.rounding += paid if order.limit_price else paid - notional * self._stated
        return paid

    @property
    def bps(self) -> float:
        """The mean slippage, weighted by notional; 0 without fills."""
        return float(self.paid / self.notional * BPS) if self.notional else 0.0

    def caveats(self) -> Iterator[Caveat]:
        """Yield a warning if rounding to tick sizes made the slippage differ notably from `venue.slippage_bps`."""
        if abs(self.rounding) * BPS > NOTABLE_ROUNDING_BPS * self.notional:
            has_spot = any(each.kind == "spot" and each.tick_size for each in self._book.instruments)
            yield Caveat.of(
                "tick_rounding",
                "Fills paid {paid_bps} bps of slippage, although venue.slippage_bps is {stated_bps:g}: rounding them to"
                " tick_size cost {cost} {currency}",
                "If the prices are adjusted for splits or dividends, remove tick_size" if has_spot else "",
                paid_bps=formats.number(self.bps),
                stated_bps=self._book.venue.slippage_bps,
                cost=formats.number(float(self.rounding)),
                currency=self._book.currency,
            )
