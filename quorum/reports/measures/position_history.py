"""The history of a run's positions in one instrument, kept in a temporary file."""

from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from functools import partial
from itertools import chain

import msgspec

from quorum.reports.spool import Column, Scratch
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.fields import LATEST_NS


class HeldSpan(msgspec.Struct, gc=False):
    """A position between two fills. Times are in ns, and `cost` is signed and without the multiplier."""

    since: int
    cost: float
    until: int


class PositionHistory:
    """The history of a run's positions in one instrument. Times are in ns."""

    def __init__(self, file: Scratch) -> None:
        times = partial(Column[int], "q", file)
        self.since = times()
        self.cost = Column[float]("d", file)
        self.until = times()
        """The columns of `held`. An open position has no `until`."""
        self.turns = times()
        """Times at which it stopped being flat and was flat again at the venue, alternately."""
        self.approved_at = times()
        self.expired_at = times()
        self.funded_at = times()
        self.unapplied_at: list[int] = []
        """Times of the corporate actions that the book could not apply."""
        self.refused = Counter[str]()
        """Numbers of refused entries, by reason and limit."""
        self.fills = 0
        self.exit_at = 0
        """When the oldest market exit that is not filled yet was approved; 0 if there is none."""
        self.has_levels = False
        """Whether a trade had a stop, a take-profit, a limit or a trigger."""
        self.auctions: set[str] = set()
        """Which of "open" and "close" an order has waited for."""
        self._size = Decimal(0)
        self._size_after_exit = Decimal(0)

    def approve(self, trade: TradeApproved) -> None:
        """Record when a trade was approved and, for an exit without a limit price, that the exit is under way."""
        self.approved_at.append(trade.observed_at)
        prices = (trade.stop_price, trade.take_profit_price, trade.limit_price, trade.trigger_price)
        self.has_levels |= any((*prices, trade.stop_distance, trade.take_profit_distance))
        if trade.reduce_only and self._size and not trade.limit_price:
            self.exit_at = self.exit_at or trade.observed_at
            self._size_after_exit = self._size - trade.quantity

    def book(self, change: PositionChanged, traded_at: int) -> None:
        """Record a change of the position's size. `traded_at` is when the trade occurred, in ns."""
        if self._size:
            self.until.append(change.observed_at)
        if bool(change.quantity) != bool(self._size):
            self.turns.append(traded_at)
        self._size = abs(change.quantity)
        if not self._size or self._size <= self._size_after_exit:
            self.exit_at = 0
        if change.quantity:
            self.since.append(change.observed_at)
            self.cost.append(float(change.quantity) * float(change.average_price))

    @property
    def held(self) -> Iterator[HeldSpan]:
        """The positions, in order."""
        return map(HeldSpan, self.since, self.cost, chain(self.until, [LATEST_NS]))

    def was_held(self, at: int) -> bool:
        """Return whether a position was open just after a time."""
        ends = chain(self.until, [LATEST_NS])
        return any(since <= at < until for since, until in zip(self.since, ends, strict=False))
