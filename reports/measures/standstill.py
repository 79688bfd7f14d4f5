"""Finds when and why a book stopped trading before the end of its run.

A stored log and a sweep process the same events in the same order, so they give the same answer.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from heapq import merge
from typing import Any, NamedTuple

import msgspec

from quorum.agents.common.sizing import When, proposed_again
from quorum.agents.strategy.rule import NOT_AMENDED, NOT_SHORTABLE
from quorum.reports.measures.derivatives import DerivativesWatch
from quorum.reports.measures.markets.holdings import Holdings
from quorum.reports.measures.trades import iso
from quorum.reports.projection import Projection
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import (
    HALTING,
    BreakerReset,
    BreakerTripped,
    PositionWanted,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import PASSED, OrderCanceled, OrderExpired
from quorum.schemas.events.operations import AlertRaised
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir

IDLE_SHARE = 0.1
"""Share of a run, at its end, that refusals must last for the book to count as stopped by them."""
REASONS_NAMED = 3
"""Maximum number of refusal reasons in a sentence, most frequent first."""
_HALTS = BreakerTripped, BreakerReset, BookPaused, KillSwitchPulled, BookResumed


class Stop(msgspec.Struct, frozen=True, kw_only=True):
    """When and why a book stopped trading before the end of its run."""

    at: str
    why: str
    idle_days: float
    """Days up to the end of the run in which it held nothing and could open nothing."""


class _Halt(NamedTuple):
    at: int
    why: str


class TradingWatch:
    """Tracks what a book trades and what keeps it from trading."""

    def __init__(self) -> None:
        """Start without positions, refusals or halts."""
        self.refused: Counter[tuple[str, str]] = Counter()
        """Entries refused since the last approved one, by reason and limit (empty if none is named)."""
        self.was_not_amended = False
        """Whether the rule changed the terms of an open position, which has no effect."""
        self.expired = self.expired_in_part = 0
        """Numbers of entries that expired, and of those among them that had begun to fill."""
        self.missed = self.crowded_out = 0
        """Numbers of entries that were canceled beyond their stop or target, and that the exposure limit cut."""
        self.capped = self.not_shorted = 0
        """Numbers of entries that the position limit cut, and of shorts that the rule wanted and could not have."""
        self.answered_at = 0
        """When the book's own rule first answered; 0 if it never did, or the log does not say."""
        self.holdings: dict[str, Holdings] = defaultdict(Holdings)
        self._filling: dict[str, str] = {}
        """The order that filled last, by instrument."""
        self._refused_from = 0
        self._last_fill = self._longest_pause = 0
        self._projection = Projection()
        self.derivatives = DerivativesWatch()
        self._handlers: dict[type[Event], Callable[[Any], None]] = {
            PositionChanged: self._on_position_changed,
            TradeApproved: self._on_trade_approved,
            TradeRejected: self._on_trade_rejected,
            OrderCanceled: self._on_order_canceled,
            OrderExpired: self._on_order_expired,
            PositionWanted: self._on_position_wanted,
            AlertRaised: self._on_alert_raised,
            **dict.fromkeys(_HALTS, self._projection.apply),
        }

    @classmethod
    def read(cls, run: RunDir) -> TradingWatch:
        """Process the log of a run."""
        watch = cls()
        topics: tuple[Iterator[Event], ...] = (
            run.events(JOURNAL, BookPaused, KillSwitchPulled, BookResumed, OrderCanceled, OrderExpired),
            run.events("alerts", AlertRaised),
            run.events("portfolio", PositionChanged),
            run.events("risk-decisions", TradeApproved, TradeRejected, BreakerTripped, BreakerReset),
        )
        if run.log_mode() == "full" and not isinstance(run.book().strategy.rule, str):
            topics += (run.events("signals", PositionWanted),)
        for event in merge(*topics, key=lambda event: event.seq):
            watch.apply(event)
        return watch

    def apply(self, event: Event) -> None:
        """Process the next event; other types are ignored."""
        handler = self._handlers.get(type(event))
        if handler is not None:
            handler(event)

    def _on_position_changed(self, event: PositionChanged) -> None:
        self.derivatives.apply(event)
        if event.reason != "funding":
            self.holdings[event.instrument].book(event)
            at = event.observed_at
            if not self._projection.positions and self._last_fill:
                self._longest_pause = max(self._longest_pause, at - self._last_fill)
            self._last_fill, self._filling[event.instrument] = at, event.order
        self._projection.apply(event)

    def _on_order_expired(self, event: OrderExpired) -> None:
        self.holdings[event.key].expired_at.append(event.observed_at)
        self.expired += 1
        self.expired_in_part += self._filling.get(event.key) == event.order

    def _on_order_canceled(self, event: OrderCanceled) -> None:
        self.missed += event.reason == PASSED

    def _on_position_wanted(self, event: PositionWanted) -> None:
        self.answered_at = self.answered_at or event.observed_at
        self.not_shorted += NOT_SHORTABLE in event.reason

    def _on_alert_raised(self, event: AlertRaised) -> None:
        self.was_not_amended |= event.text == NOT_AMENDED

    def _on_trade_approved(self, event: TradeApproved) -> None:
        self.holdings[event.instrument].approve(event)
        if not event.reduce_only:
            self.refused.clear()
            self.crowded_out += any(clamp.limit == "max_exposure_pct" for clamp in event.clamps)
            self.capped += any(clamp.limit == "max_position_pct" for clamp in event.clamps)

    def _on_trade_rejected(self, event: TradeRejected) -> None:
        if proposed_again(event.reason) is When.NOT_REFUSED:
            return
        if not self.refused:
            self._refused_from = event.observed_at
        self.refused[event.reason, event.limit] += 1
        self.holdings[event.instrument].refused[f"{event.reason} {event.limit}".strip()] += 1

    def _halts(self) -> Iterator[_Halt]:
        """Yield the halts that forbid new risk until an operator lifts them."""
        for trip in self._projection.breakers.values():
            is_for_book = trip.rule not in BREAKERS or BREAKERS[trip.rule].scope == "book"
            if not trip.until and trip.action in HALTING and is_for_book:
                yield _Halt(trip.observed_at, self._why_tripped(trip))
        for command in self._projection.halts.values():
            by = f"{command.operator} ({command.reason})" if command.reason else command.operator
            if isinstance(command, BookPaused):
                yield _Halt(command.observed_at, f"{by} paused it, and nobody resumed it")
            else:
                yield _Halt(command.observed_at, f"{by} pulled the kill switch, and nobody resumed the book")

    def _why_tripped(self, trip: BreakerTripped) -> str:
        if any(each.id == trip.cause for each in self.derivatives.forced):
            why = "the venue closed a position by force"
        elif trip.rule == "invariant":
            why = "a position broke an invariant (alerts.jsonl says which)"
        elif trip.rule == "rule":
            why = "its rule failed (alerts.jsonl says why)"
        elif trip.reason:
            why = f"risk.code halted it ({trip.reason})"
        else:
            unit = BREAKERS[trip.rule].unit if trip.rule in BREAKERS else ""
            measured = f"{trip.value:.2f}{unit} (limit {trip.limit:g}{unit})"
            return f"the {trip.rule.replace('_', ' ')} breaker tripped at {measured}, and only an operator can reset it"
        return f"{why}, and only an operator can resume the book"

    @property
    def has_traded(self) -> bool:
        """Whether any order was filled."""
        return self._last_fill > 0

    @property
    def why_halted(self) -> str:
        """Why the book opens nothing until an operator acts; empty if it is not halted."""
        return min(self._halts(), default=_Halt(0, "")).why

    def stopped_at(self, start: int, end: int) -> int | None:
        """Return when a stopped book became flat, `end` if it never did, or None if it could trade on."""
        halt = self._halt(start, end)
        if halt is None:
            return None
        return end if self._projection.positions else min(end, max(halt.at, self._last_fill))

    def stop(self, start: int, end: int) -> Stop | None:
        """Return what stopped the book before `end`, or None if it could trade to the end or never traded."""
        halt, at = self._halt(start, end), self.stopped_at(start, end)
        if halt is None or at is None:
            return None
        return Stop(at=iso(halt.at), why=halt.why, idle_days=round((end - at) / NS_PER_DAY, 6))

    def _halt(self, start: int, end: int) -> _Halt | None:
        """Return what kept the book from opening positions up to `end`; None if nothing did, or if it never traded."""
        if not self.has_traded:
            return None
        if halt := min(self._halts(), default=None):
            return halt
        pause = end - self._last_fill
        if (
            self._projection.positions
            or not self.refused
            or pause <= max(self._longest_pause, IDLE_SHARE * (end - start))
        ):
            return None
        return _Halt(self._refused_from, f"since then {self.refusals()}")

    def refusals(self) -> str:
        """Return how many entries were refused, and why."""
        listed = [f"{reason} {limit}".strip() for reason, limit in self.refused]
        if self.refused.total() == 1:
            return f"the only entry was refused ({listed[0]})"
        most = self.refused.most_common(REASONS_NAMED)
        reasons = ", ".join(f"{count:,} {f'{reason} {limit}'.strip()}" for (reason, limit), count in most)
        more = ", and others" if len(self.refused) > REASONS_NAMED else ""
        return f"{self.refused.total():,} entries were refused and none approved ({reasons}{more})"
