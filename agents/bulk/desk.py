"""Applies market data in bulk: spans of rows in one pass, up to the next row that an agent has to answer.

Nothing is decided here. The rules are in `agents.rules`, and the flow of all other events is in `agents.pipeline`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
import numpy as np

from quorum.agents.agent import NEVER, Agent
from quorum.agents.analysts import Analysts
from quorum.agents.breakers import Breakers
from quorum.agents.breakers.market import MarketWatch
from quorum.agents.bulk.layout import (
    ASKED,
    MARKED,
    UNBOUNDED,
    Answers,
    Arrays,
    Foresight,
    NoteBuffer,
    Notes,
    Record,
    Watch,
)
from quorum.agents.bulk.marks import MarkedSpan
from quorum.agents.bulk.questions import foresee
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
from quorum.agents.rules.seen import SeenEntries, SeenFills, SkippedSpan
from quorum.agents.strategy import Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked, clock_id
from quorum.schemas.events.decisions import ConsensusReached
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
    analysts: Analysts
    outcomes: Outcomes

    def __init__(self) -> None:
        """Prepare the arrays of the agents, which exist already."""
        self._timed = tuple(
            agent
            for agent in self.agents
            if ClockTicked in agent.handlers() and agent not in (self.portfolio, self.breakers)
        )
        self._applies_answers = False
        """Whether the host asks ahead. A scan then handles the clock ticks of analysts, strategy and outcomes."""
        self._seen, self._fills, self._payments = SeenEntries(), SeenFills(), SeenFills()
        self.due = NEVER
        """Time of the next clock tick that an agent needs, in ns."""
        self.loud_due = NEVER
        """Like `due`, without the ticks that a scan can handle."""
        self.tick_is_due = False
        """Whether the last scan stopped at a clock tick that it cannot handle, due before the next row."""
        self.asked = 0
        """Index of the next question in the answers."""
        self.ask_at = NEVER
        """Time of the next scheduled questions if a scan may apply their answers, else NEVER."""
        self._may_apply_answers = False
        self._answers = Answers.blank(0)
        count = len(self.book.instruments)
        notes = np.zeros((MAX_NOTES, 4), np.int64)
        self._room = NoteBuffer(notes, np.zeros((MAX_NOTES, count)), *np.zeros((2, MAX_NOTES, count), np.int64))
        self.notes = self._no_notes = self._noted(0)
        """Clock ticks that the last scan handled between rows. The next scan overwrites `seen_at` and `regimes`."""
        self.offset = 0
        """What to add to the row of a note to get its `Observation.position`."""
        self.has_asked = False
        """Whether questions were asked at any of these ticks."""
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
        asked = self.analysts.state
        until, ttl = strategy.state.until, strategy.bias_ttl
        self._record = Record(*self._answers, asked.asked_at, asked.asked_price, until, ttl)
        self._scan_rows, self._apply_row = Specialized(scan), Specialized(apply_one_row)
        self._timed_states = tuple(agent.state for agent in self._timed)

    # Market data, in frames

    def scan(self, frame: Frame, lo: int, hi: int) -> int:
        """Apply rows from `lo` on until an agent has to answer one. Return its index, or `hi` if there is none.

        The state is the same, bit for bit, as if each row had been dispatched on its own. The returned row is not
        applied.
        """
        return self._scan(frame, lo, hi, NEVER, self._no_venue, NEVER, NEVER, NEVER)

    def scan_and_note(self, frame: Frame, lo: int, hi: int, until: int, watch: Watch) -> int:
        """Like `scan`, for a host that runs a venue and writes the clock's journal entries itself.

        The scan also stops at a row observed at `until` or later, and at a row that may affect the venue's working
        orders. It handles a clock tick itself if the tick only marks equity, starts a day with that mark, or asks
        questions that have their answers. Any other tick stops the scan and sets `tick_is_due`.

        `notes` lists the ticks that were handled. Before the next call, the host must call `mark` and, if `has_asked`
        is set, `finish_questions`. After MAX_NOTES ticks, a scan may stop before a row that needs no answer.
        """
        return self._scan(frame, lo, hi, until, watch, self.portfolio.state.due, self.breakers.day_at, self.ask_at)

    def _scan(
        self, frame: Frame, lo: int, hi: int, until: int, watch: Watch, mark_at: int, day_at: int, ask_at: int
    ) -> int:
        answers = self._answers
        if NEVER > ask_at > answers.asks.item(self.asked, 0):
            self.asked = int(np.searchsorted(answers.asks[:, 0], ask_at))
        if self._has_market_handlers:
            watch = self._every_row
        timers = mark_at, self.portfolio.every, day_at, ask_at, self.analysts.every
        rule = self.rule if self.rule and not self.rule.state.has_failed else None
        answered = rule.next_row(frame, lo) if rule else hi
        if self.exits and self.exits.state.positions:
            answered = min(answered, self._reach.next_row(frame, lo, self.exits.state.levels))
        if self.market_watch:
            end = lo + int(frame.observed_at[lo:hi].searchsorted(until))  # rows beyond it would be measured in vain
            answered = self.market_watch.next_row(frame, lo, min(end, answered))
        cash, span = self.portfolio.cash_float, (lo, hi, until, answered)
        stop, noted, self.tick_is_due = self._scan_rows.call(
            frame.columns, self._arrays, cash, watch, span, timers, self.asked, self._record, self._room
        )
        self.features.name_last(frame, lo, stop)
        if self.outcomes.is_detailed:
            self.outcomes.pass_rows(frame, lo, stop)
        if rule:
            rule.ahead.advance(stop)
        if self.market_watch:
            self.market_watch.pass_rows(frame, lo, stop)
        self.notes, self.has_asked = self._no_notes, False
        if noted:
            self.notes, self.offset = self._noted(noted), self.outcomes.excursions.queued - stop
            if self.notes.times[-1] >= day_at:
                self.breakers.begin_day(self.notes.times[-1])
            self.has_asked = self._applies_answers and any(bits & ASKED for bits in self.notes.bits)
        return stop

    def _noted(self, count: int) -> Notes:
        """Return the first `count` notes."""
        ticks, prices, seen_at, regimes = self._room
        rows, times, bits, asked = ticks[:count].T.tolist()
        return Notes(rows, times, bits, asked, prices[:count].copy(), seen_at[:count], regimes[:count])

    def mark(self, seqs: list[int]) -> MarkedSpan | None:
        """Apply the last scan's ticks that mark equity, if it has any. `seqs` has the journal position of all ticks."""
        times, prices = self.notes.times, self.notes.prices
        if self.has_asked:
            marks = [n for n, bits in enumerate(self.notes.bits) if bits & MARKED]
            times, seqs, prices = [times[n] for n in marks], [seqs[n] for n in marks], prices[marks]
        if not times:
            return None
        accounts = self.portfolio.mark(clock_id(self.book.name, times[-1]), times[-1])
        span = MarkedSpan(accounts, times, seqs, prices)
        if not self.has_asked:
            self._seen.add_skipped(span)
            self._look_ahead()
        return span

    # Questions that the host asks ahead

    def expect_answers(self) -> None:
        """Let `scan_and_note` apply answers from here on. The host passes their events on to `outcomes`."""
        self._applies_answers = True
        self._timed = tuple(
            agent for agent in self._timed if agent not in (self.analysts, self.strategy, self.outcomes)
        )
        self._gather()

    def prepare(self, frame: Frame) -> None:
        """Prepare to scan `frame`.

        Answers cannot be applied if a question may cite an event whose producer assigned its id.
        """
        self._may_apply_answers = self._applies_answers and not frame.ids and not any(self.features.state.ids)
        self._look_ahead()

    def foresee(self, frame: Frame, lo: int, hi: int, latency: int, most: int) -> tuple[Answers, int]:
        """Return up to `most` questions between rows [lo, hi), and the time of the next ones. Changes no state.

        The desk must be at row `lo`. Only questions that leave `latency` ns until the next row are included.
        """
        features, asked, found = self.features, self.analysts.state, Answers.blank(most)
        rows, seen = features.state.rows.copy(), features.state.seen.copy()
        state = Foresight(rows, seen, features.settings, asked.asked_at.copy(), asked.asked_price.copy())
        count, until = foresee(frame.columns, lo, hi, (self.ask_at, self.analysts.every, latency), state, found)
        return Answers(found.asks[: count + 1], found.shown[: count + 1]), until

    def use_answers(self, answers: Answers) -> None:
        """Replace the answers that a scan may apply."""
        self._answers, self.asked = answers, 0
        self._record = self._record._replace(asks=answers.asks, shown=answers.shown)

    def finish_questions(self, skipped_span: SkippedSpan, votes: Mapping[int, ConsensusReached]) -> None:
        """Record the results of the questions that the last scan applied: `votes` has the last vote by instrument."""
        notes = self.notes
        if notes.asked[-1] > self.asked:
            self.breakers.state.failed_votes = 0
            self.asked = notes.asked[-1]
        asked_at = max(at for at, bits in zip(notes.times, notes.bits, strict=True) if bits & ASKED)
        self.analysts.state.due = asked_at + self.analysts.every
        for k, vote in votes.items():
            self.strategy.state.votes[k] = vote
        self.strategy.state.due = min(self.strategy.state.until.tolist())
        self._seen.add_skipped(skipped_span)
        self._look_ahead()

    def apply_row(self, frame: Frame, row: int, seq: int) -> list[Event]:
        """Apply one row, which is journal entry `seq`, and return all events that follow from it."""
        self.features.name_last(frame, row, row + 1)
        if self.outcomes.is_detailed:
            self.outcomes.pass_rows(frame, row, row + 1)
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
        due, self.ask_at = NEVER, NEVER
        for state in self._timed_states:
            if state.due < due:  # noqa: PLR1730 # `min` would cost more than all the rest
                due = state.due
        loud, mark = due, self.portfolio.state.due
        breakers = self.breakers
        if breakers.state.due < due:
            due = breakers.state.due
            loud = due if breakers.day_at == NEVER else loud
        if self._applies_answers:
            due = min(due, self.analysts.state.due, self.strategy.state.due)
            if self._may_apply_answers and self.analysts.state.due > self.analysts.texts_until():
                self.ask_at = self.analysts.state.due
            else:
                loud = min(loud, self.analysts.state.due, self.strategy.state.due)
        self.loud_due = loud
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
        self._seen, self._fills, self.asked = SeenEntries(saved.seen), saved.fills, 0
        self._payments = saved.payments
        self._look_ahead()

    def adapt(self, before: Book) -> None:
        """Adjust a state that was saved under the settings `before` to the current settings."""
        for agent in self.agents:
            agent.adapt(before)
        self._gather()
        self._look_ahead()
