"""Tracks, by instrument, when a book held a position and what became of its entries."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from decimal import Decimal

from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.fields import LATEST_NS


@dataclass
class Held:
    """A position between two fills. Times are in ns, and `cost` is signed and without the multiplier."""

    since: int
    cost: float
    until: int = LATEST_NS


@dataclass
class Holdings:
    """What happened in one instrument. Times are in ns."""

    held: list[Held] = field(default_factory=list)
    approved_at: list[int] = field(default_factory=list)
    expired_at: list[int] = field(default_factory=list)
    refused: Counter[str] = field(default_factory=Counter)
    """Numbers of refused entries, by reason and limit."""
    exit_at: int = 0
    """When the oldest exit that is not filled yet was approved; 0 if there is none."""
    _size: Decimal = Decimal(0)
    _size_after_exit: Decimal = Decimal(0)

    def approve(self, trade: TradeApproved) -> None:
        """Note an entry or an exit."""
        self.approved_at.append(trade.observed_at)
        if trade.reduce_only and self._size:
            self.exit_at, self._size_after_exit = self.exit_at or trade.observed_at, self._size - trade.quantity

    def book(self, change: PositionChanged) -> None:
        """End the open position, and begin the one that a change leaves."""
        if self.held and self.held[-1].until == LATEST_NS:
            self.held[-1].until = change.observed_at
        self._size = abs(change.quantity)
        if not self._size or self._size <= self._size_after_exit:
            self.exit_at = 0
        if change.quantity:
            self.held.append(Held(change.observed_at, float(change.quantity) * float(change.average_price)))

    def was_held(self, at: int) -> bool:
        """Return whether a position was open just after a time."""
        return any(each.since <= at < each.until for each in self.held)
