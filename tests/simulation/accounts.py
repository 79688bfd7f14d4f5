"""Independent accounts of a book, computed only from fills and prices, and the violations that a checker reports."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import NamedTuple

from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked

ZERO = Decimal(0)
MARKET = (BarClosed, TradeTicked, QuoteTicked)
RATES: dict[str, Callable[[Mapping[str, Decimal]], Decimal]] = {
    "EUR": lambda price: price["EUR/USD@x"],
    "CHF": lambda price: 1 / price["USD/CHF@x"],
    "GBP": lambda price: price["EUR/USD@x"] / price["EUR/GBP@x"],
}
"""The currencies of `money.with_currencies`."""


class Violation(NamedTuple):
    """A broken invariant."""

    kind: str
    at: int
    """Time in ns."""
    instrument: str
    """Empty if the whole book is concerned."""
    text: str


def price_of(event: Event) -> Decimal | None:
    """Return the price of a market event: a bar's close, a trade's price or a quote's midpoint; None for others."""
    if isinstance(event, BarClosed):
        return Decimal(repr(event.close))
    if isinstance(event, TradeTicked):
        return Decimal(repr(event.price))
    return Decimal(repr((event.bid + event.ask) / 2)) if isinstance(event, QuoteTicked) else None


class Accounts:
    """Cash, positions and their market value."""

    def __init__(self, book: Book) -> None:
        self.units = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self.quantity = dict.fromkeys(self.units, ZERO)
        self.cost = dict.fromkeys(self.units, ZERO)
        """Average cost of the open quantity; negative for a short position."""
        self.price: dict[str, Decimal] = {}
        self._bar_ns, self._bar_ends = book.features.bar_s * NS_PER_S, dict[str, tuple[int, int]]()
        self.cash = book.cash
        self.realised = self.fees = ZERO
        is_mixed = "EUR/GBP@x" in self.units
        self.currency = {each.id: each.currency or each.id[-5:-2] for each in book.instruments if is_mixed}
        self.foreign = dict.fromkeys(RATES, ZERO)
        """Cash in other currencies than the dollar."""
        self.converted = ZERO
        """Sum of the sizes of all PnL and fees that were converted."""

    def reprice(self, event: Event) -> None:
        """Take a market event's price, unless it is a bar so late that trades have completed that bar or a later one.

        Trades make bars once the feed of bars has been silent for two bars and a minute.
        """
        at, length = event.occurred_at, self._bar_ns
        complete, forming = self._bar_ends.get(event.key, (0, 0))
        if isinstance(event, BarClosed) and event.interval_ns == length:
            if forming and at <= complete:
                return
            self._bar_ends[event.key] = at, 0
        elif isinstance(event, TradeTicked) and at >= (forming or complete + 2 * length + NS_PER_MIN):
            self._bar_ends[event.key] = forming or complete, at - at % length + length
        self.price[event.key] = price_of(event) or ZERO

    def rate(self, name: str, prices: Mapping[str, Decimal] | None = None) -> Decimal:
        """Return the dollars per unit of a currency, or of an instrument's; by default at the last prices."""
        formula = RATES.get(self.currency.get(name, name))
        return formula(prices or self.price) if formula else Decimal(1)

    def all_cash(self) -> Decimal:
        """Return the cash in all currencies, at the last rates."""
        return self.cash + sum(amount * self.rate(name) for name, amount in self.foreign.items() if amount)

    def rounding(self) -> Decimal:
        """Return the error that rates of 12 digits may cause; none in a book with one currency."""
        cash = sum(abs(amount) * self.rate(name) for name, amount in self.foreign.items() if amount)
        return (cash + self.exposure() + self.converted + 1000) * Decimal("1e-11") if self.currency else ZERO

    def _book(self, name: str, paid: Decimal, realised: Decimal, fee: Decimal, rate: Decimal) -> Decimal:
        if (currency := self.currency.get(name, name)) in RATES:
            self.foreign[currency] -= paid + fee
            self.converted += (abs(realised) + abs(fee)) * rate
        else:
            self.cash -= paid + fee
        self.realised += realised * rate
        self.fees += fee * rate
        return realised * rate

    def fill(self, instrument: str, fill: OrderFilled) -> Decimal:
        """Apply a fill and return its realised PnL before the fee."""
        signed = fill.quantity if fill.side == "buy" else -fill.quantity
        return self.trade(instrument, signed, fill.price, fill.fee)

    def fund(self, paid: FundingPaid) -> Decimal:
        """Apply a payment and return its realised PnL."""
        name = paid.currency or paid.key
        return self._book(name, paid.amount, -paid.amount, ZERO, self.rate(name))

    def trade(self, instrument: str, signed: Decimal, price: Decimal, fee: Decimal = ZERO) -> Decimal:
        """Apply a fill or an adjustment and return its realised PnL before the fee."""
        held, cost = self.quantity[instrument], self.cost[instrument]
        worth = signed * price * self.units[instrument]
        realised = ZERO
        if held * signed < 0:
            closed = min(abs(signed), abs(held))
            released = cost * closed / abs(held)
            realised = -released - worth * closed / abs(signed)
            cost += worth * (1 - closed / abs(signed)) - released
        else:
            cost += worth
        self.quantity[instrument] = held + signed
        self.cost[instrument] = cost if held + signed else ZERO
        return self._book(instrument, worth, realised, fee, self.rate(instrument, self.price | {instrument: price}))

    def worth(self, instrument: str) -> Decimal:
        """Return the market value of a position at the last price; negative for a short position."""
        held = self.quantity[instrument]
        return held * self.price[instrument] * self.units[instrument] * self.rate(instrument) if held else ZERO

    def equity(self) -> Decimal:
        """Return the equity of the book at the last prices."""
        return self.all_cash() + sum(map(self.worth, self.units), ZERO)

    def exposure(self) -> Decimal:
        """Return the gross notional of all positions at the last prices."""
        return sum((abs(self.worth(instrument)) for instrument in self.units), ZERO)
