"""The breakers that are open: what each one does, and until when."""

from __future__ import annotations

import msgspec
import numpy as np

from quorum.agents.agent import NEVER, Agent, State
from quorum.agents.memory.trip import OpenTrade
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.breakers import BREAKERS, EFFECTS
from quorum.schemas.events.decisions import HALTING, Breaker, BreakerAction, BreakerReset, BreakerTripped
from quorum.schemas.events.operations import AlertRaised


class Trip(msgspec.Struct, gc=False):
    """An open breaker."""

    rule: Breaker
    instrument: str
    """Empty for the whole book. The breaker stays open if the instrument leaves the book."""
    until: int
    """Time of its reset; 0 if an operator must reset it."""
    action: BreakerAction = "stop"
    again: tuple[int, float] | None = None
    """Time and value of the last breach that has not been announced. It extends the breaker when its time is up."""


class BreakersState(State, kw_only=True):
    """`due` is the time of the next reset or midnight."""

    prices: np.ndarray
    """float64[instruments]: last prices."""
    marks: np.ndarray
    """float64[2]: highest equity, and equity at midnight."""
    open: list[Trip] = msgspec.field(default_factory=list)
    """Open breakers in the order in which they tripped, those of the whole book first."""
    midnight: int = NEVER
    """Start of the next day, in ns; NEVER until the first clock tick."""
    trades: list[OpenTrade]
    """Current round trip, by instrument."""
    losing_streak: int = 0
    failed_votes: int = 0
    is_new_day: bool = False
    """Whether a new day has begun since the daily loss breaker tripped, so that a loss on that day trips it again."""


class Board(Agent[BreakersState]):
    """Opens breakers as the table says, and tells other agents which are open."""

    def halts(self, index: int) -> str:
        """Return the open breaker that blocks new risk on the `index`-th instrument, or an empty string."""
        return self._first(index, HALTING)

    def asks(self, index: int) -> str:
        """Return the open breaker that requires confirmation of the instrument's entries, or an empty string."""
        return self._first(index, ("ask",))

    def closes(self, index: int) -> str:
        """Return the open breaker that keeps the instrument flat, or an empty string."""
        return self._first(index, ("close",))

    def _first(self, index: int, actions: tuple[BreakerAction, ...]) -> str:
        for trip in self.state.open:
            if trip.action in actions and self._covers(trip, index):
                return trip.rule
        return ""

    def _covers(self, trip: Trip, index: int) -> bool:
        """Return whether a breaker acts on an instrument. Routing must not get around a question or a close."""
        listings = (index,) if trip.action == "stop" else self.listings[index]
        return not trip.instrument or self.index_of.get(trip.instrument) in listings

    def find(self, rule: Breaker, instrument: str = "") -> Trip | None:
        """Return a breaker if it is open. If the book now gives it another action, it counts as closed and may trip."""
        for trip in self.state.open:
            if trip.rule == rule and trip.instrument == instrument and trip.action == self.book.breakers.action(rule):
                return trip
        return None

    def breach(self, cause: Event, rule: Breaker, value: float, instrument: str = "") -> list[Event]:
        """Trip a breaker. If it is open, only note the breach, so that a lasting condition causes no flood."""
        if trip := self.find(rule, instrument):
            trip.again = cause.observed_at, float(value)
            return []
        return self._trip(cause, rule, value, instrument)

    def _trip(self, cause: Event, rule: Breaker, value: float, instrument: str = "") -> list[Event]:
        """Open or extend a breaker that has a limit, and raise an alert if it was closed."""
        settings, row = self.book.breakers, BREAKERS[rule]
        is_new = not self.find(rule, instrument)
        replaced = [each for each in self.state.open if is_new and (each.rule, each.instrument) == (rule, instrument)]
        resets = [self._reset(cause, each, "operator") for each in replaced]  # the book has changed its action
        trip = Trip(rule, instrument, self._until(rule, cause.observed_at), settings.action(rule))
        tripped = self._open(cause, trip, value)
        if not is_new:
            return [*resets, tripped]
        text = (
            f"{tripped.key}: the {rule} breaker tripped at {round(value, 2):g}{row.unit}"
            f" (limit {tripped.limit:g}{row.unit}) and {EFFECTS[trip.action]}"
        )
        severity = "critical" if trip.action == "close" else "warning"
        return [*resets, tripped, self.emit(AlertRaised, cause, instrument, severity=severity, text=text)]

    def _until(self, rule: Breaker, breached_at: int) -> int:
        reset = self.book.breakers.reset(rule)
        if reset == "cooldown":
            return self._cooled(breached_at)
        return midnight_after(breached_at) if reset == "day_end" else 0

    def _cooled(self, now: int) -> int:
        return now + self.book.breakers.cooldown_min * NS_PER_MIN

    def _open(self, cause: Event, trip: Trip, value: float = 0.0) -> BreakerTripped:
        """Record and announce an open breaker."""
        trips = {(each.rule, each.instrument): each for each in (*self.state.open, trip)}
        self.state.open = sorted(trips.values(), key=lambda each: bool(each.instrument))
        self._settle()
        return self.emit(
            BreakerTripped,
            cause,
            trip.instrument,
            rule=trip.rule,
            limit=float(self.book.breakers.limit(trip.rule) or 0),
            value=float(value),
            until=trip.until,
            action=trip.action,
        )

    def _reset(self, cause: Event, trip: Trip, reason: str) -> Event:
        self.state.open.remove(trip)
        return self.emit(BreakerReset, cause, trip.instrument, rule=trip.rule, reason=reason, action=trip.action)

    def _restored(self) -> None:
        self._settle()

    def _settle(self) -> None:
        """Update what is derived from the open breakers."""
        self.state.due = min((trip.until for trip in self.state.open if trip.until), default=NEVER)


def midnight_after(now: int) -> int:
    """Return the start of the next day, UTC."""
    return (now // NS_PER_DAY + 1) * NS_PER_DAY
