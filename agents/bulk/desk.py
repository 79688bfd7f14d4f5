"""Applies market data in bulk: spans of rows in one pass, up to the next row that an agent has to answer.

Nothing is decided here. The rules are in `agents.rules`, and the flow of all other events is in `agents.pipeline`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Any

import msgspec
import numpy as np

from quorum.agents.agent import NEVER, Agent
from quorum.agents.breakers import Breakers
from quorum.agents.breakers.market import MarketWatch
from quorum.agents.bulk.layout import UNBOUNDED, Arrays, NoteBuffer, Notes, Watch
from quorum.agents.bulk.marks import MarkedSpan
from quorum.agents.bulk.reach import Reach
from quorum.agents.bulk.scan import MAX_NOTES, apply_one_row, scan
from quorum.agents.exits.agent import Exits
from quorum.agents.features import Features
from quorum.agents.frame import Frame
from quorum.agents.orders import Orders
from quorum.agents.outcomes.agent import Outcomes
from quorum.agents.own_rule import OwnRule
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.kernels import Specialized
from quorum.agents.rules.records import RULE_ANSWERS, WATCH_TRIPS
from quorum.agents.rules.seen import SeenEntries, SeenFills
from quorum.agents.strategy import Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked, clock_id
from quorum.schemas.events.market import MARKET_EVENTS


class Saved(msgspec.Struct, frozen=True):
    """A desk's snapshot: each agent's state by name, and the ids of the latest journal entries."""

    agents: dict[str, bytes]
    seen: list[str]
    instruments: tuple[str, ...] = ()
    """The book's instruments when the snapshot was taken, in the book's order."""
    fills: SeenFills = msgspec.field(default_factory=SeenFills)
    payments: SeenFills = msgspec.field(default_factory=SeenFills)
    """Funding and adjustments. They are kept apart, so that hourly funding does not push out the fills."""


class BulkDesk(ABC):
    """The state of a book's agents, and how market data changes it."""

    book: Book
    agents: tuple[Agent[Any], ...]
    features: Features
    portfolio: Portfolio
    orders: Orders
    breakers: Breakers
    market_watch: MarketWatch | None
    rule: OwnRule | None
    strategy: Strategy
    exits: Exits | None
    outcomes: Outcomes

    def __init__(self) -> None:
        """Prepare the arrays of the agents, which exist already."""
        self._timed = tuple(
            agent
            for agent in self.agents
            if ClockTicked in agent.handlers() and agent not in (self.portfolio, self.breakers)
        )
        self._seen, self._fills, self._payments = SeenEntries(), SeenFills(), SeenFills()
        self.due = NEVER
        """Time of the next clock tick that an agent needs, in ns."""
        self.dispatch_due = NEVER
        """Like `due`, without the ticks that only mark equity or start a day. A scan handles those."""
        count = len(self.book.instruments)
        self._room = NoteBuffer(np.zeros((MAX_NOTES, 2), np.int64), np.zeros((MAX_NOTES, count)))
        self.notes = self._no_notes = self._noted(0)
        """Clock ticks that the last scan handled between rows."""
        self._reach = Reach()
        self._no_venue = Watch(np.full(count, NEVER), np.full((count, 4), UNBOUNDED))
        self._every_row = Watch(np.zeros(count, np.int64), np.full((count, 4), UNBOUNDED))
        self._has_market_handlers = any(kind in agent.handlers() for agent in self.agents for kind in MARKET_EVENTS)
        """Whether an agent handles market events. Every row is then dispatched on its own, which is far slower."""
        self._gather()

    def _gather(self) -> None:
        """Collect the arrays of all agents in the order that the kernels expect."""
        features, strategy, breakers = self.features, self.strategy, self.breakers
        self._arrays = Arrays(
            rows=features.state.rows,
            seen=features.state.seen,
            settings=features.settings,
            signals=strategy.state.signals,
            heading=self.orders.state.heading,
            rules=strategy.rules,
            prices=breakers.state.prices,
            marks=breakers.state.marks,
            limits=breakers.limits,
            tripped=breakers.tripped,
            exposures=self.portfolio.exposures,
        )
        self._scan_rows, self._apply_row = Specialized(scan), Specialized(apply_one_row)
        self._timed_states = tuple(agent.state for agent in self._timed)

    # Market data, in frames

    def scan(self, frame: Frame, lo: int, hi: int) -> int:
        """Apply rows from `lo` on until an agent has to answer one. Return its index, or `hi` if there is none.

        The state is the same, bit for bit, as if each row had been dispatched on its own. The returned row is not
        applied.
        """
        return self._scan(frame, lo, hi, NEVER, self._no_venue, NEVER, NEVER)

    def scan_and_note(self, frame: Frame, lo: int, hi: int, until: int, watch: Watch) -> int:
        """Like `scan`, for a host that runs a venue and writes the clock's journal entries itself.

        The scan also stops at a row observed at `until` or later, and at a row that may affect the venue's working
        orders. It handles the clock ticks that only mark equity, or start a day with that mark, so `until` must not be
        later than just after `dispatch_due`.

        `notes` lists the ticks that were handled, and the host must call `mark` before the next call. After MAX_NOTES
        ticks, a scan may stop before a row that needs no answer.
        """
        return self._scan(frame, lo, hi, until, watch, self.portfolio.state.due, self.breakers.day_at)

    def _scan(self, frame: Frame, lo: int, hi: int, until: int, watch: Watch, mark_at: int, day_at: int) -> int:
        if self._has_market_handlers:
            watch = self._every_row
        timers = mark_at, self.portfolio.every, day_at
        rule = self.rule if self.rule and not self.rule.state.has_failed else None
        answered = rule.next_row(frame, lo) if rule else hi
        if self.exits and self.exits.state.positions:
            answered = min(answered, self._reach.next_row(frame, lo, self.exits.state.levels))
        if self.market_watch:
            end = lo + int(frame.observed_at[lo:hi].searchsorted(until))  # rows beyond it would be measured in vain
            answered = self.market_watch.next_row(frame, lo, min(end, answered))
        cash, span = self.portfolio.cash_float, (lo, hi, until, answered)
        stop, noted = self._scan_rows.call(frame.columns, self._arrays, cash, watch, span, timers, self._room)
        self.features.name_last(frame, lo, stop)
        if self.outcomes.is_detailed:
            self.outcomes.excursions.queue(frame, lo, stop)
        if rule:
            rule.ahead.advance(stop)
        if self.market_watch:
            self.market_watch.pass_rows(frame, lo, stop)
        self.notes = self._noted(noted) if noted else self._no_notes
        if noted and self.notes.times[-1] >= day_at:
            self.breakers.begin_day(self.notes.times[-1])
        return stop

    def _noted(self, count: int) -> Notes:
        """Return the first `count` notes."""
        rows, times = self._room.ticks[:count].T.tolist()
        return Notes(rows, times, self._room.prices[:count].copy())

    def mark(self, seqs: list[int]) -> MarkedSpan:
        """Apply the ticks that the last scan noted, at least one. `seqs` are their positions in the journal."""
        _, times, prices = self.notes
        span = MarkedSpan(self.portfolio.mark(clock_id(self.book.name, times[-1]), times[-1]), times, seqs, prices)
        self._seen.add_skipped(span)
        self._look_ahead()
        return span

    def apply_row(self, frame: Frame, row: int, seq: int) -> list[Event]:
        """Apply one row, which is journal entry `seq`, and return all events that follow from it."""
        self.features.name_last(frame, row, row + 1)
        if self.outcomes.is_detailed:
            self.outcomes.excursions.queue(frame, row, row + 1)
        bits, equity = self._apply_row.call(frame.columns, self._arrays, self.portfolio.cash_float, row)
        if self.rule and not self.rule.state.has_failed:
            bits |= RULE_ANSWERS if self.rule.next_row(frame, row) == row else 0
            self.rule.ahead.advance(row + 1)
        if self.market_watch and self.market_watch.advance(frame, row, row + 1):
            bits |= WATCH_TRIPS
        emitted: list[Event] = []
        if bits or self._has_market_handlers:
            emitted = self.answer_row(frame.event(row, self.book.name, seq), frame.instrument.item(row), bits, equity)
        if self.exits and self.exits.state.positions:
            has_price = self._reach.next_row(frame, row, self.exits.state.levels) == row
            if has_price or bits & RULE_ANSWERS:
                emitted += self.manage_row(self.exits, frame.event(row, self.book.name, seq), has_price=has_price)
        return emitted

    def apply_frame(self, frame: Frame, seq: int) -> Iterator[Event]:
        """Apply a whole frame, whose first row is journal entry `seq`, and yield all events that follow, row by row."""
        lo, hi = 0, len(frame)
        while lo < hi:
            stop = self.scan(frame, lo, hi)
            if stop < hi:
                yield from self.apply_row(frame, stop, seq + stop)
            lo = stop + 1

    def _look_ahead(self) -> None:
        due = NEVER
        for state in self._timed_states:
            if state.due < due:  # noqa: PLR1730 # `min` would cost more than all the rest
                due = state.due
        dispatched, mark = due, self.portfolio.state.due
        breakers = self.breakers
        if breakers.state.due < due:
            due = breakers.state.due
            dispatched = due if breakers.day_at == NEVER else dispatched
        self.dispatch_due = dispatched
        self.due = due if due < mark else mark  # noqa: FURB136 # see above

    @abstractmethod
    def answer_row(self, event: Event, k: int, bits: int, equity: float) -> list[Event]:
        """Let the agents answer a market event of the `k`-th instrument, and return all events that follow."""

    @abstractmethod
    def manage_row(self, exits: Exits, event: Event, *, has_price: bool) -> list[Event]:
        """Let `exits` answer a market event, and return all events that follow."""

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the whole state. Equal states encode to equal bytes."""
        agents = {agent.name: agent.snapshot() for agent in self.agents}
        saved = Saved(agents, self._seen.newest(), self.features.instruments, self._fills, self._payments)
        return msgspec.msgpack.encode(saved)

    def restore(self, data: bytes) -> None:
        """Restore a snapshot. The book may have had other instruments or other agents when it was taken."""
        saved = msgspec.msgpack.decode(data, type=Saved)
        for agent in self.agents:
            if agent.name in saved.agents:
                agent.restore(saved.agents[agent.name], saved.instruments)
        self._gather()
        self._seen, self._fills, self._payments = SeenEntries(saved.seen), saved.fills, saved.payments
        self._look_ahead()

    def adapt(self, before: Book) -> None:
        """Adjust a state that was saved under the settings `before` to the current settings."""
        for agent in self.agents:
            agent.adapt(before)
        self._gather()
        self._look_ahead()
