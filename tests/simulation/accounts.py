"""Independent accounts of a book, computed only from fills and prices, and the violations that a checker reports."""

from __future__ import annotations

from decimal import Decimal
from typing import NamedTuple

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked

ZERO = Decimal(0)
MARKET = (BarClosed, TradeTicked, QuoteTicked)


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
        self.cash = book.cash
        self.realised = self.fees = ZERO

    def fill(self, instrument: str, fill: OrderFilled) -> Decimal:
        """Apply a fill and return its realised PnL before the fee."""
        signed = fill.quantity if fill.side == "buy" else -fill.quantity
        return self.trade(instrument, signed, fill.price, fill.fee)

    def fund(self, paid: FundingPaid) -> None:
        """Apply a payment of funding."""
        self.cash -= paid.amount
        self.realised -= paid.amount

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
        self.cash -= worth + fee
        self.realised += realised
        self.fees += fee
        return realised

    def worth(self, instrument: str) -> Decimal:
        """Return the market value of a position at the last price; negative for a short position."""
        held = self.quantity[instrument]
        return held * self.price[instrument] * self.units[instrument] if held else ZERO

    def equity(self) -> Decimal:
        """Return the equity of the book at the last prices."""
        return self.cash + sum(map(self.worth, self.units), ZERO)

    def exposure(self) -> Decimal:
        """Return the gross notional of all positions at the last prices."""
        return sum((abs(self.worth(instrument)) for instrument in self.units), ZERO)
