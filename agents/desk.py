"""All agents of one book, as one deterministic state machine.

Nothing is decided here. The desk dispatches events as `agents.pipeline` says, and lets `agents.scan` skip the rows of
market data that no agent waits for.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

import msgspec
import numpy as np

from quorum.agents.common.frame import BAR, Frame
from quorum.agents.common.kernels import Specialized
from quorum.agents.common.periods import bar_periods
from quorum.agents.common.records import WAKES_STRATEGY
from quorum.agents.common.seen import SeenEntries
from quorum.agents.common.snapshot import NEVER, Reindex, Timed
from quorum.agents.market.agent import Market
from quorum.agents.memory.agent import MEMORY_CHECKS, Memory, is_unfamiliar, with_similar_trades
from quorum.agents.orders.agent import Orders
from quorum.agents.pipeline import ADAPT, GATES, HANDLERS, LAST
from quorum.agents.portfolio import Portfolio
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers import BREAKER_MODULES, board, losses, rolling, takes_ticks
from quorum.agents.rollout.agent import Rollout, panel_of
from quorum.agents.scan.layout import UNBOUNDED, Arrays, MarkBuffer, MarkTicks, Watch
from quorum.agents.scan.marks import MarkedSpan
from quorum.agents.scan.reach import Reach
from quorum.agents.scan.rows import MAX_MARK_TICKS, apply_one_row, scan
from quorum.agents.series.evaluate import NO_CODE, Runtime
from quorum.agents.state.agent import Agent, Handler
from quorum.agents.state.optional import STATEFUL, in_use
from quorum.agents.state.view import View
from quorum.agents.strategy import exits, gap, rolls, rule, weights
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.runner import RuleRunner
from quorum.agents.voting.agent import Voting
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import clock_tick
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.topics import TOPIC_OF

MAX_DEPTH = 100
"""Longest chain of answers to answers. A longer one means that agents answer each other in a loop."""
MAX_CAUSES = 1024
"""How many ids `_keep_ids_apart` remembers: those of the latest market events and texts that an agent answered."""

_FROM_FEEDS = frozenset((*MARKET_EVENTS, NewsPublished, TweetPosted))
"""Inputs whose ids are chosen by feeds."""
_DUE = attrgetter("due")
_Bound = tuple[Handler, Agent[Any]]


class Saved(msgspec.Struct, frozen=True):
    """A desk's snapshot: each agent's state by name, and the ids of the latest journal entries."""

    agents: dict[str, bytes]
    seen: list[str]
    causes: list[str]
    modules_off: list[str]
    instruments: tuple[str, ...] = ()
    """The book's instruments when the snapshot was taken, in the book's order."""


class Desk:
    """The state of a book, and how journal entries change it."""

    def __init__(self, book: Book, runtime: Runtime = NO_CODE) -> None:
        """Build the agents over one view. `runtime` runs the book's files."""
        self.book, self.view = book, View(book)
        view = self.view
        if book.rollout.candidates:
            view.panel = partial(panel_of, view)
        self.market, self.portfolio, self.orders = Market(view), Portfolio(view), Orders(view)
        annotate = partial(with_similar_trades, view) if book.rag and book.rag.show_to_models else None
        self.voting = Voting(view, annotate, partial(is_unfamiliar, view) if book.spares_questions else None)
        self.strategy, self.risk = Strategy(view, runtime), Risk(view, runtime, MEMORY_CHECKS)
        self.memory, self.rollout = Memory(view), Rollout(view)
        owners = self.market, self.voting, self.strategy, self.risk, self.orders, self.portfolio
        self.agents: dict[str, Agent[Any]] = {agent.name: agent for agent in (*owners, self.memory, self.rollout)}
        self._off = {f"quorum.agents.{path}" for path, is_used in in_use(book).items() if not is_used}
        self._routes = {kind: on for kind in TOPIC_OF if (on := self._bound(HANDLERS.get(kind.__name__, ())))}
        self._gates = {kind: gate for kind in TOPIC_OF for base, gate in GATES.items() if issubclass(kind, base)}
        self._last = self._bound(LAST)
        self._has_market_handlers = any(kind in self._routes for kind in MARKET_EVENTS)
        """Whether the table has a row for market events. Each is then dispatched on its own, which is far slower."""
        has_timed_breaker = any(takes_ticks(each) for each in BREAKER_MODULES if each not in self._off)
        self.can_skip_marks = EquityMarked not in self._routes and not has_timed_breaker
        """Whether a scan may pass equity marks and their clock ticks, which then reach no handler."""
        self._has_windows = rolling.__name__ not in self._off
        self._answered = [agent.answered for agent in self.agents.values()]
        self._seen = seen = SeenEntries()
        view.has_ticked = lambda now: seen.has(clock_tick(book.name, now, 0))
        self._causes: dict[str, None] = {}
        self.due = NEVER
        """Time of the next clock tick that an agent needs, in ns."""
        self.dispatch_due = NEVER
        """Like `due`, without the ticks that only mark equity or start a day. A scan handles those."""
        count = len(book.instruments)
        self._buffer = MarkBuffer(np.zeros((MAX_MARK_TICKS, 2), np.int64), np.zeros((MAX_MARK_TICKS, count)))
        self.mark_ticks = self._no_ticks = self._buffered_ticks(0)
        """Clock ticks that the last scan handled between rows."""
        self.is_touched = False
        """Whether the row at which the last scan stopped may affect the venue's working orders."""
        self._reach = Reach()
        self._no_venue = Watch(np.full(count, NEVER), np.full((count, 4), UNBOUNDED))
        self._every_row = Watch(np.zeros(count, np.int64), np.full((count, 4), UNBOUNDED))
        self._gather()

    def _bound(self, handlers: Iterable[Callable[..., Any]]) -> list[_Bound]:
        """Return the handlers that are on, each with the agent whose package it is in."""
        on = (each for each in handlers if not self._off & {each.__module__, f"{each.__module__}.{each.__name__}"})
        return [(each, self.agents[each.__module__.split(".")[2]]) for each in on]

    def _gather(self) -> None:
        """Collect what the scan and the clock read, after the states have been replaced or adapted."""
        view, breakers = self.view, self.risk.state.breakers
        self._arrays = Arrays(
            rows=view.market.rows,
            seen=view.market.seen,
            settings=self.market.settings,
            wake=self.strategy.wake,
            ema_bars=self.strategy.ema_bars,
            prices=view.market.prices,
            marks=breakers.marks,
            limits=np.array(self.risk.loss_limits, np.float64),
            tripped=breakers.open_until,
            exposures=view.portfolio.exposures,
            fills_at=self.risk.fills_at,
            ended_moment=self.risk.state.fills.ended_moment,
            foreign=view.portfolio.foreign,
            periods=bar_periods(self.book),
        )
        self._scan_rows, self._apply_row = Specialized(scan), Specialized(apply_one_row)
        off = self._modules_off()
        states = [agent.state for agent in self.agents.values()]
        states += [part for state in states for name, part in state.parts().items() if name not in off]
        timed = (state for state in states if isinstance(state, Timed))
        self._timed = tuple(state for state in timed if state is not view.portfolio and state is not breakers)
        view.changed.update(view.index_of.values())
        gap.set_wake(self.strategy, None)
        view.changed.clear()
        self._update_due()

    def _modules_off(self) -> list[str]:
        """Return the names of the states whose modules are off."""
        return sorted(path.rpartition(".")[2] for path in STATEFUL if f"quorum.agents.{path}" in self._off)

    # Journal entries

    def apply(self, event: Event) -> list[Event]:
        """Apply a journal event and return all events that follow from it, in the order in which they were emitted.

        Duplicates are ignored. Raises StoppedError if an agent fails. The state is then unusable, and the host must
        stop the book rather than skip the event.
        """
        kind = type(event)
        if kind in MARKET_EVENTS:
            return self.apply_row(Frame.of_events([event], self.view.instruments), 0, event.seq)
        if not self._seen.add(event):
            return []
        if kind in _FROM_FEEDS:
            self._keep_ids_apart(event)
        gate = self._gates.get(kind)
        instead = gate(self.risk, event) if gate else None
        return self.follow(event, _call(self._routes.get(kind, ()), event) if instead is None else instead)

    def handle(self, event: Event) -> list[Event]:
        """Pass an event to every handler of its type, and return their answers."""
        return _call(self._routes.get(type(event), ()), event)

    def follow(self, entry: Event, answers: Sequence[Event], before: Iterable[Event] = ()) -> list[Event]:
        """Dispatch the answers to a journal entry, run the pipeline's `LAST` steps, and return every event emitted.

        `before` are events of the same entry that have been dispatched already. They come first in the result.
        """
        emitted = [*before]
        if answers:
            self._dispatch(answers, emitted)
        if self.view.changed:
            while answers := _call(self._last, entry, until_answered=True):
                self._dispatch(answers, emitted)
            self.view.changed.clear()
        if emitted:
            for answered in filter(None, self._answered):
                answered.clear()
            if type(entry) in _FROM_FEEDS:
                self._remember_cause(entry)
        self._update_due()
        return emitted

    def _dispatch(self, answers: Sequence[Event], emitted: list[Event], depth: int = 0) -> None:
        """Dispatch each answer, and everything that follows from it, before the next answer to the same event.

        If one event leads to two proposals, the second is therefore sized after the first has been approved.
        """
        if depth > MAX_DEPTH:
            raise StoppedError("desk", emitted[0].cause, emitted[0].seq, "agents answer each other for ever")
        for event in answers:
            emitted.append(event)
            if (handlers := self._routes.get(type(event))) and (more := _call(handlers, event)):
                self._dispatch(more, emitted, depth + 1)

    def _remember_cause(self, entry: Event) -> None:
        self._causes[entry.id] = None
        if len(self._causes) > MAX_CAUSES:
            del self._causes[next(iter(self._causes))]

    def _keep_ids_apart(self, entry: Event) -> None:
        """Keep derived ids unique when a feed repeats an id, by numbering the answers from a higher start.

        An answer's id is derived from its cause's. A feed may send a tick twice, and a post may copy an article's id.
        """
        if entry.id in self._causes:
            for answered in self._answered:
                answered[entry.id] = entry.seq << 32

    def _update_due(self) -> None:
        due, breakers = min(map(_DUE, self._timed)), self.risk.state.breakers
        if (runner := self.strategy.runner) and runner.due < due:
            due = runner.due + self.view.has_ticked(runner.due)  # a replay's first tick comes before its first bars
        first, mark_at = due if due < breakers.due else breakers.due, self.portfolio.state.due  # noqa: FURB136 - `min` is slow
        self.dispatch_due = first if breakers.day_at == NEVER else due
        self.due = first if first < mark_at else mark_at  # noqa: FURB136

    # Market data, in frames

    def skips_marks_in(self, frame: Frame) -> bool:
        """Return whether a scan of this frame may handle marks. It cannot wait for the bars of a feed."""
        is_live = (frame.kind == BAR) & (frame.occurred_at != frame.observed_at)
        was_live = map(self.view.has_live_bars, self.view.index_of.values())
        return self.can_skip_marks and not (is_live.any() or any(was_live))

    def scan(
        self, frame: Frame, lo: int, hi: int, until: int = NEVER, watch: Watch | None = None, *, marks: bool = False
    ) -> int:
        """Apply rows from `lo` on until an agent has to answer one. Return its index, or `hi` if there is none.

        The state is the same, bit for bit, as if each row had been dispatched on its own. The returned row is not
        applied. The scan also stops at a row observed at `until` or later, and at one that a venue has to `watch`.

        A host that journals the clock itself may set `marks`, if `skips_marks_in`. The scan then handles the ticks that
        only mark equity, or start a day with that mark, so `until` must not be later than just after `dispatch_due`.
        `mark_ticks` lists them, and the host must call `mark` before the next scan. A scan also stops before a tick
        that it cannot handle. `due` is then earlier than the returned row.
        """
        watch = self._every_row if self._has_market_handlers else watch or self._no_venue
        mark_at, day_at = (self.portfolio.state.due, self.risk.state.breakers.day_at) if marks else (NEVER, NEVER)
        timers = mark_at, self.portfolio.every, day_at
        strategy, managed = self.strategy, self.strategy.state.exits
        runner = None if strategy.state.rule.has_failed else strategy.runner
        stop_at = min(runner.next_row(frame, lo), runner.last_in_time(lo)) if runner else hi
        if managed.positions:
            stop_at = min(stop_at, self._reach.next_row(frame, lo, managed.levels))
        if self._has_windows:
            end = lo + int(frame.observed_at[lo:hi].searchsorted(until))  # rows beyond it would be measured in vain
            stop_at = rolling.next_row(self.risk, frame, lo, min(end, stop_at))
        cash, span = self.portfolio.state.cash_float, (lo, hi, until, stop_at)
        stop, noted, self.is_touched = self._scan_rows.call(
            frame.columns, self._arrays, cash, watch, span, timers, self._buffer
        )
        self._note_rows(frame, lo, stop)
        if runner:
            self._advance(runner, stop)
        if self._has_windows:
            rolling.pass_rows(self.risk, frame, lo, stop)
        self.mark_ticks = self._buffered_ticks(noted) if noted else self._no_ticks
        if noted and self.mark_ticks.times[-1] >= day_at:
            board.begin_day(self.risk, self.mark_ticks.times[-1])
        return stop

    def _note_rows(self, frame: Frame, lo: int, hi: int) -> None:
        self.market.note_rows(frame, lo, hi)
        if self.voting.measured:
            self.voting.note_rows(frame, lo, hi)

    def _advance(self, runner: RuleRunner, row: int) -> None:
        due = runner.due
        runner.advance(row)
        if runner.due != due:
            self._update_due()

    def _buffered_ticks(self, count: int) -> MarkTicks:
        """Return the first `count` ticks of the last scan."""
        rows, times = self._buffer.ticks[:count].T.tolist()
        return MarkTicks(rows, times, self._buffer.prices[:count].copy())

    def mark(self, seqs: list[int]) -> MarkedSpan:
        """Apply the ticks that the last scan noted, at least one. `seqs` are their positions in the journal."""
        _, times, prices = self.mark_ticks
        span = MarkedSpan(self.portfolio.mark(times[-1]), times, seqs, prices)
        self._seen.add_skipped(span)
        self._update_due()
        return span

    def apply_frame(self, frame: Frame, seq: int) -> Iterator[Event]:
        """Apply a whole frame, whose first row is journal entry `seq`, and yield all events that follow, row by row."""
        lo, hi = 0, len(frame)
        while lo < hi:
            stop = self.scan(frame, lo, hi)
            if stop < hi:
                yield from self.apply_row(frame, stop, seq + stop)
            lo = stop + 1

    def apply_row(self, frame: Frame, row: int, seq: int) -> list[Event]:
        """Apply one row, which is journal entry `seq`, and return all events that follow from it.

        Strategy and breakers are both called before any answer is dispatched, so risk already knows of a breaker that
        trips here. Positions that are still wanted after that are managed last.
        """
        strategy = self.strategy
        # Update prices, indicators, the rule and the rolling windows. Each says whether the row needs an answer.
        self._note_rows(frame, row, row + 1)
        bits, equity = self._apply_row.call(frame.columns, self._arrays, self.portfolio.state.cash_float, row)
        by_rule = False
        if strategy.runner and not strategy.state.rule.has_failed:
            by_rule = strategy.runner.next_row(frame, row) == row
            self._advance(strategy.runner, row + 1)
        trips = self._has_windows and rolling.advance(self.risk, frame, row, row + 1)
        if not (bits or by_rule or trips or self._has_market_handlers or self._reaches(frame, row)):
            return []
        event, k = frame.event(row, self.book.name, seq), frame.instrument.item(row)
        self._keep_ids_apart(event)
        emitted: list[Event] = []
        if answers := self._call_strategy_and_breakers(event, k, bits, equity, by_rule=by_rule, trips=trips):
            self._dispatch(answers, emitted)
        moves = _call([(exits.on_price, strategy)], event) if self._reaches(frame, row) else ()
        return self.follow(event, moves, emitted)

    def _call_strategy_and_breakers(
        self, event: Event, k: int, bits: int, equity: float, *, by_rule: bool, trips: bool
    ) -> list[Event]:
        """Return the answers to a row of the `k`-th instrument. `bits` and `equity` come from `apply_one_row`.

        `by_rule` says that the book's own rule answers the row, and `trips` that it breaks a rolling window's limit.
        """
        strategy, risk, agent = self.strategy, self.risk, self.strategy.name
        try:
            answers = rule.answer(strategy, event) if by_rule else []
            if bits & WAKES_STRATEGY and strategy.successors and (ended := rolls.on_bar(strategy, k, event)):
                answers += ended
            elif bits & WAKES_STRATEGY and not (answers and any(_is_turn(each, event.key) for each in answers)):
                answers += gap.on_bar(strategy, k, event)
                if strategy.portfolio:
                    weights.on_bar(strategy, k, event)
            agent = risk.name
            if bits & ~WAKES_STRATEGY:
                answers += losses.on_row(risk, k, event, bits, equity)
            if trips:
                answers += rolling.on_row(risk, event)
        except Exception as error:
            raise _stopped(agent, event, error) from error
        return answers + self.handle(event) if self._has_market_handlers else answers

    def _reaches(self, frame: Frame, row: int) -> bool:
        """Return whether a row's price calls for something to be done with an open position."""
        managed = self.strategy.state.exits
        return bool(managed.positions) and self._reach.next_row(frame, row, managed.levels) == row

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the whole state. Equal states encode to equal bytes."""
        agents = {name: agent.snapshot() for name, agent in self.agents.items()}
        seen, instruments = self._seen.newest(), self.view.instruments
        return msgspec.msgpack.encode(Saved(agents, seen, list(self._causes), self._modules_off(), instruments))

    def restore(self, data: bytes) -> None:
        """Restore a snapshot. The book may have had other instruments or other settings when it was taken."""
        saved = msgspec.msgpack.decode(data, type=Saved)
        reindex, off = Reindex(saved.instruments, self.view.instruments), {*saved.modules_off, *self._modules_off()}
        for name, agent in self.agents.items():
            agent.restore(saved.agents[name], reindex, off)
        self._seen.restore(saved.seen)
        self._causes = dict.fromkeys(saved.causes)
        self._gather()

    def adapt(self, before: Book) -> None:
        """Adjust a state that was saved under the settings `before` to the current settings."""
        for adapt, agent in self._bound(ADAPT):
            adapt(agent, before)
        self._gather()


def _call(handlers: Iterable[_Bound], event: Event, *, until_answered: bool = False) -> list[Event]:
    answers: list[Event] = []
    for handler, agent in handlers:
        try:
            emitted = handler(agent, event)
            if emitted:
                answers += emitted
                if until_answered and answers:
                    break
        except Exception as error:
            raise _stopped(agent.name, event, error) from error
    return answers


def _is_turn(answer: Event, instrument: str) -> bool:
    return type(answer) is PositionWanted and answer.instrument == instrument


def _stopped(agent: str, event: Event, error: Exception) -> StoppedError:
    return StoppedError(agent, f"{type(event).__name__} {event.id}", event.seq, f"{type(error).__name__}: {error}")
