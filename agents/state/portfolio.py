"""The book's accounts."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from functools import cached_property

import msgspec
import numpy as np

from quorum.agents.common.money import ZERO, add, all_exact, divide, magnitude, multiply, plain, subtract, total
from quorum.agents.common.position import OpenTrade, Position
from quorum.agents.common.rates import Rates, converted
from quorum.agents.common.snapshot import Timed
from quorum.schemas.base import derived_id
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import ClockTicked


class Totals(msgspec.Struct, kw_only=True):
    """Sums over every `TradeClosed`. A trade that breaks even counts as a loss."""

    wins: int = 0
    losses: int = 0
    won_pct: float = 0.0
    """Sum of the winners' returns."""
    lost_pct: float = 0.0
    """Sum of the losers' returns, as a positive number."""


class Balance(msgspec.Struct, frozen=True, gc=False):
    """The account in a foreign currency. It begins empty, and holds whatever is not exchanged."""

    cash: Decimal = ZERO
    earned: Decimal = ZERO
    """Realized PnL less fees that stayed in this currency."""
    booked: Decimal = ZERO
    """The same in the book's currency, each amount at the rate of its time."""


class Purchase(msgspec.Struct, frozen=True, gc=False):
    """The cash that was exchanged for an open position."""

    cost: Decimal = ZERO
    """In the quote currency."""
    paid: Decimal = ZERO
    """In the book's currency."""

    def resized(self, cost: Decimal, rate: Decimal) -> tuple[Purchase, Decimal]:
        """Return the purchase at a new cost, and what the rate has gained on the part that was sold."""
        exchanged = converted(subtract(cost, self.cost), rate)
        if magnitude(cost) >= magnitude(self.cost):
            return Purchase(cost, add(self.paid, exchanged)), ZERO
        paid = converted(cost, divide(self.paid, self.cost))
        return Purchase(cost, paid), subtract(subtract(paid, self.paid), exchanged)


class PortfolioState(Timed, kw_only=True):
    """`due` is the time of the next equity mark."""

    by_instrument = ("positions", "trades", "exposures")

    cash: Decimal
    """What is held of the book's own currency."""
    positions: list[Position]
    """Their cost is in the quote currency."""
    trades: list[OpenTrade]
    """Current round trip, by instrument."""
    exposures: np.ndarray
    """float64[instruments]: quantity times multiplier, for the kernels that watch equity. So is `cash_float`."""
    cash_float: float
    balances: dict[str, Balance] = {}
    """By foreign currency."""
    purchases: dict[str, Purchase] = {}
    """By instrument, for the foreign positions that were bought outright."""
    foreign: np.ndarray = msgspec.field(default_factory=lambda: np.zeros((0, 3)))
    """float64[instruments, 3], for the same kernels; empty with one currency. A row has the cash in the instrument's
    currency, if it is the first in it, and up to two pairs that convert it: index plus 1, negative if inverse."""
    realised: Decimal = ZERO
    fees: Decimal = ZERO
    totals: Totals = msgspec.field(default_factory=Totals)
    filled_at: dict[str, int] = {}
    """When the last fill was observed, by instrument."""
    side_before: int = 0
    """Side of the position before the last `PositionChanged`."""
    trade_pnl: Decimal | None = None
    """PnL after fees of the round trip that the last `PositionChanged` has ended, if it has ended one."""

    @cached_property
    def invested(self) -> set[int]:
        """The instruments that have a position."""
        return {k for k, position in enumerate(self.positions) if position.quantity}

    def quantity(self, index: int) -> Decimal:
        """Return the signed quantity held in the book's `index`-th instrument."""
        return self.positions[index].quantity


class Accounts(msgspec.Struct, frozen=True, gc=False):
    """The accounts between two bookings. With prices, they give the book's equity."""

    book: str
    author: str
    cash: Decimal
    realised: Decimal
    fees: Decimal
    invested: list[int]
    """Index of each open position."""
    units: list[Decimal]
    """Its quantity times its multiplier."""
    cost: Decimal
    """Of those that were paid for in the book's currency, together."""
    rates: Rates | None = None
    """None if the book has one currency."""
    balances: tuple[tuple[str, Balance], ...] = ()

    def marked(self, tick: ClockTicked, prices: Sequence[float]) -> EquityMarked:
        """Return the book's equity at a clock tick, given the last prices by then. It is the tick's only answer."""
        cash, cost = self.cash, self.cost
        notionals = [*map(multiply, self.units, all_exact([*map(prices.__getitem__, self.invested)]))]
        if rates := self.rates:
            cash = plain(add(cash, rates.worth({currency: each.cash for currency, each in self.balances}, prices)))
            # With the value of the foreign positions, this is all that these currencies have gained beyond `booked`.
            cost = subtract(cost, subtract(subtract(cash, self.cash), total(each.booked for _, each in self.balances)))
            notionals = [
                converted(notional, rates.at(k, prices)) if k in rates.foreign else notional
                for k, notional in zip(self.invested, notionals, strict=True)
            ]
        value = total(notionals)
        gross = total(map(magnitude, notionals)) if notionals and min(notionals) < ZERO else value
        return EquityMarked(
            id=derived_id(tick.id, self.author, 0),
            key=self.book,
            occurred_at=tick.observed_at,
            observed_at=tick.observed_at,
            book=self.book,
            seq=tick.seq,
            cause=tick.id,
            equity=plain(add(cash, value)),
            cash=cash,
            unrealised_pnl=plain(subtract(value, cost)),
            realised_pnl=self.realised,
            fees=self.fees,
            gross_exposure=plain(gross),
        )
