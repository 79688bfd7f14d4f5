"""Follows a run's events to tell whether it stopped trading before its end, and when and why."""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from quorum.display.formats import day, iso, parse_iso
from quorum.projection.handlers import handlers_of
from quorum.projection.projection import Projection
from quorum.projection.wording.reasons import because
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.check_row import When
from quorum.schemas.book.pre_trade import when_retried
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import HALTING, BreakerReset, BreakerTripped, TradeApproved, TradeRejected
from quorum.schemas.events.execution import PAYMENTS, forced_by
from quorum.schemas.events.weights import WeightsWanted

IDLE_SHARE = 0.1
"""Share of a run, at its end, that refusals must last for the book to count as stopped by them."""
REASONS_NAMED = 3
"""Maximum number of refusal reasons in a sentence, most frequent first."""


class Stop(msgspec.Struct, frozen=True, kw_only=True):
    """When and why a book stopped trading before the end of its run."""

    at: str
    why: str
    idle_days: float
    """Days up to the end of the run in which it held nothing and could open nothing."""

    @property
    def day(self) -> str:
        """The date of `at`. Midnight belongs to the day that it ends, as on a chart."""
        return day(parse_iso(self.at) - 1)


class _Halt(NamedTuple):
    at: int
    why: str


class Halts:
    """Tracks what keeps a book from trading: breakers, operators, and refusals without end."""

    def __init__(self) -> None:
        self.refused: Counter[tuple[str, str]] = Counter()
        """Entries refused since the last approved one, by reason and limit (empty if none is named)."""
        self.forced: list[PositionChanged] = []
        """The positions that the venue has closed."""
        self._refused_from = 0
        self._last_fill = self._longest_pause = 0
        self._has_weights = False
        self._projection = Projection()

    def apply(self, event: Event) -> None:
        """Process the next event; other types are ignored."""
        if handler := _HANDLERS.get(type(event)):
            handler(self, event)

    def on_halt(self, event: BreakerTripped | BreakerReset | BookPaused | KillSwitchPulled | BookResumed) -> None:
        self._projection.apply(event)

    def on_position_changed(self, event: PositionChanged) -> None:
        if event.reason not in PAYMENTS:
            if not event.quantity and forced_by(event.order):
                self.forced.append(event)
            if not self._projection.positions and self._last_fill:
                self._longest_pause = max(self._longest_pause, event.observed_at - self._last_fill)
            self._last_fill = event.observed_at
        self._projection.on_position_changed(event)

    def on_weights_wanted(self, event: WeightsWanted) -> None:
        self._has_weights = bool(event.weights)

    def on_trade_approved(self, event: TradeApproved) -> None:
        if not event.reduce_only:
            self.refused.clear()

    def on_trade_rejected(self, event: TradeRejected) -> None:
        if self.is_refusal(event):
            if not self.refused:
                self._refused_from = event.observed_at
            self.refused[event.reason, event.limit] += 1

    def is_refusal(self, event: TradeRejected) -> bool:
        """Return whether a rejection counts. A portfolio's purchase that waits for its sales does not."""
        when = when_retried(event.reason)
        return when is not When.NOT_REFUSED and not (when is When.EXIT and self._has_weights)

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
        halt = self._halt(start, end)
        at = self.stopped_at(start, end)
        if halt is None or at is None:
            return None
        return Stop(at=iso(halt.at), why=halt.why, idle_days=round((end - at) / NS_PER_DAY, 6))

    def refusals(self) -> str:
        """Return how many entries were refused, and why."""
        most = [(because(*why), count) for why, count in self.refused.most_common(REASONS_NAMED)]
        if self.refused.total() == 1:
            return f"the only entry was refused because {most[0][0]}"
        if len(most) == 1:
            return f"{most[0][1]:,} entries were refused and none approved, because {most[0][0]}"
        reasons = ", ".join(f"{count:,} because {why}" for why, count in most)
        more = ", and others" if len(self.refused) > REASONS_NAMED else ""
        return f"{self.refused.total():,} entries were refused and none approved, {reasons}{more}"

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

    def _halts(self) -> Iterator[_Halt]:
        """Yield the halts that forbid new risk until an operator lifts them."""
        for trip in self._projection.breakers.values():
            is_for_book = trip.rule not in BREAKERS or BREAKERS[trip.rule].scope == "book"
            if not trip.until and trip.response in HALTING and is_for_book:
                yield _Halt(trip.observed_at, self._why_tripped(trip))
        for command in self._projection.halts.values():
            by = f"{command.operator} ({command.reason})" if command.reason else command.operator
            if isinstance(command, BookPaused):
                yield _Halt(command.observed_at, f"{by} paused it, and nobody resumed it")
            else:
                yield _Halt(command.observed_at, f"{by} pulled the kill switch, and nobody resumed the book")

    def _why_tripped(self, trip: BreakerTripped) -> str:
        if trip.rule == "silent_strategy":
            return "its strategy stopped answering"
        if any(trip.cause in (each.id, each.cause) for each in self.forced):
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


_HANDLERS = handlers_of(Halts)
