"""The replay host: merges market data, texts, verdicts, fills and time into one journal and runs the desk on it.

The engine moves events and tracks positions; it makes no decisions. Events are ordered by `observed_at`, then by topic:
control, fills, verdicts, series, ticks, bars, tweets, news, funding, actions. The clock comes last, so a deadline
passes only after everything observed by then. How the data is split into frames does not affect the log.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import takewhile, tee
from typing import Any, NoReturn

import msgspec
from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk
from quorum.agents.scan.marks import MarkedSpan
from quorum.archive.reader.event_reader import RANKS
from quorum.display.formats import moment
from quorum.replay.exchange.overnight_costs import is_night_after
from quorum.replay.ports import Exchange, Gateway, Pacer, Predictor
from quorum.runtime import jit
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.actions import ActionApplied, ActionTaken
from quorum.schemas.events.control import clock_tick
from quorum.schemas.events.decisions import BreakerTripped, RuleFailed
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.predictions import PositionPredicted, PredictionFailed
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.topics import TOPIC_OF
from quorum.storage.log import Log

ARCHIVED = frozenset(
    kind for kind, topic in TOPIC_OF.items() if topic in ("control", "tweets", "news", "funding", "actions", "series")
)
"""Types of archived inputs other than market data. They are read one at a time."""
RANK_OF = {kind: RANKS[topic] for kind, topic in TOPIC_OF.items() if topic in RANKS}
"""Order of events with equal `observed_at`, by type."""
RANK_OF |= dict.fromkeys((PositionPredicted, PredictionFailed), RANKS["bars"])  # a tie would depend on the frames
FILLS_RANK = RANKS["fills"]
MARKET_RANK = RANKS["ticks"]
CLOCK_RANK = len(RANKS)
PAUSE_RANK = -1
"""Rank of a pause, in which a paced replay waits for wall time. Nothing is journaled."""


class Checkpoint(msgspec.Struct, frozen=True):
    """The complete state of a replay. An engine restored from it continues as if it had never stopped."""

    desk: bytes
    exchange: bytes
    pending: list[tuple[int, int, int, bytes]]
    pushed: int
    seq: int
    rows: int
    inputs: int
    started: bool
    predictor: bytes = b""
    predicted: int = 0


def retrieved(book: Book, request: PassagesRequested) -> Event:
    """Return what a book's documents have for a request, without delay. Raises QuorumError."""
    from quorum.connectors.documents import passages_for  # noqa: PLC0415 - most books have none

    return request.answer(request.observed_at, passages_for(book, request))


class Engine:
    """A replay of one book."""

    def __init__(
        self, desk: Desk, exchange: Exchange, gateway: Gateway, log: Log, predictor: Predictor | None = None
    ) -> None:
        """Connect the parts without running anything."""
        self.desk, self.exchange, self.gateway, self.log = desk, exchange, gateway, log
        self.seq = 0
        """Position in the journal. Every input counts, including market data."""
        self.rows = 0
        """Number of market events processed."""
        self.inputs_pulled = 0
        """Number of texts and commands read from the archive. The last one may still be pending."""
        self.now = 0
        self.stop = False
        """Set to True to end the replay before the next event."""
        self.is_partial = False
        """True if `stop` ended the replay early."""
        self.pacer: Pacer | None = None
        self.on_marks: Callable[[MarkedSpan], None] = self._log_marks
        """Receives the equity marks that a scan passed. A host that needs no events for them can replace it."""
        self.retrieve: Callable[[PassagesRequested], Event] = partial(retrieved, desk.book)
        """Searches the book's documents. An audit or a what-if replaces it."""
        self._predictor, self._predicted = predictor, 0
        """The book's model, and the number of market events that it has read. It is up to a frame ahead."""
        self._pending: list[tuple[int, int, int, Event]] = []
        self._pushed = 0
        self._inputs: Iterator[Event] = iter(())
        self._started = False
        self._horizon = NEVER
        self._has_clock, self._market_rank = True, MARKET_RANK
        """A replay of a live session may take the clock, and the order of simultaneous events, from its journal."""

    # Running

    def run(self, frames: Iterable[Frame], inputs: Iterable[Event] = ()) -> Iterator[Frame]:
        """Replay market data together with texts and commands, which must be sorted by `observed_at`.

        Yields each frame once it is processed, so that the caller can show progress. The replay is complete only when
        the generator is exhausted.
        """
        self._inputs = iter(inputs)
        if not self.inputs_pulled:
            self._next_input()
        for frame in frames:
            jit.expect(len(frame))
            self._start(int(frame.observed_at[0]))
            if self._predictor is not None and self._predicted < self.rows + len(frame):
                unread = frame.cut(self._predicted - self.rows, len(frame))
                self._push(*self._predictor.answers(unread, self._coming(frame.observed_at.item(-1))))
                self._predicted = self.rows + len(frame)
            self._run_frame(frame)
            yield frame
            if self.stop:
                self.is_partial = True
                self._tick(self.now)
                return
        self._finish()

    def _coming(self, until: int) -> list[Event]:
        """Return the pending events, and the inputs up to a time, without serving them."""
        self._inputs, ahead = tee(self._inputs)
        return [*(each[3] for each in self._pending), *takewhile(lambda event: event.observed_at <= until, ahead)]

    def _start(self, first: int) -> None:
        """Journal the first clock event, so that agents know the time before anything else happens."""
        if not self._started:
            self._started = True
            first = min(first, self._pending[0][0]) if self._pending else first
            self._horizon = NEVER if self.pacer is None else first
            self._tick(first)

    def _run_frame(self, frame: Frame) -> None:
        """Process a frame: skip the rows that need no decision, and let the desk respond to the others.

        Other events are served when due.
        """
        desk, exchange, times = self.desk, self.exchange, frame.observed_at
        lo, n, met = 0, len(frame), -1
        marks = self._has_clock and desk.skips_marks_in(frame)
        if frame.series:  # after a restore, a clock tick may need them before the first row
            desk.scan(frame, 0, 0)
        while lo < n and (not self.stop or lo == met):
            due, rank = self._next_due(desk.dispatch_due if marks else desk.due)
            until = due if rank < self._market_rank or due == NEVER else due + 1
            if times.item(lo) < until:
                stop = desk.scan(frame, lo, n, until, exchange.watch, marks=marks)
                noted = desk.mark_ticks.rows
                self._count(frame, self._apply_marks(frame, lo) if noted else lo, stop)
                if stop > lo:
                    exchange.absorb(frame, lo, stop)
                lo = stop
                if lo < n and times.item(lo) < until:
                    if marks and lo != met and desk.due < times.item(lo):
                        self._tick(desk.due)
                    elif lo != met and self._match_row(frame, lo):
                        met = lo
                    else:
                        lo = self._process_row(frame, lo)
            elif lo == met:  # the exchange has processed this row, so what became due since then comes after it
                lo = self._process_row(frame, lo)
            elif desk.due < due and self._has_clock:
                self._tick(desk.due)
            else:
                self._process_next(due, rank)

    def _apply_marks(self, frame: Frame, lo: int) -> int:
        """Count the rows from `lo` and the clock events noted between them, up to the last clock event.

        Return the next row.
        """
        ticks = self.desk.mark_ticks
        marks = self.desk.mark([before + row for before, row in enumerate(ticks.rows, self.seq - lo + 1)])
        self._count(frame, lo, ticks.rows[-1])
        self.seq, self.now = self.seq + len(ticks.rows), ticks.times[-1]
        self.on_marks(marks)
        return ticks.rows[-1]

    def _log_marks(self, marks: MarkedSpan) -> None:
        journal, derived = self.log.journal, self.log.derived
        for tick, marked in marks.events():
            journal(tick)
            derived(marked)

    def _match_row(self, frame: Frame, row: int) -> bool:
        """Let the exchange process a row before the desk does, because fills rank before market data of the same time.

        Returns whether this caused any events. If so, the desk may no longer need to respond to the row.
        """
        if not self.desk.is_touched:
            self.exchange.absorb(frame, row, row + 1)
            return False
        events = self.exchange.on_row(frame, row)
        if not events:
            return False
        self._push(*events)
        before, pending = (frame.observed_at.item(row), self._market_rank), self._pending
        while pending and pending[0] < before:
            self._process(heappop(pending)[3])
        return True

    def _process_row(self, frame: Frame, row: int) -> int:
        """Let the desk respond to a row, and return the next row."""
        self._count(frame, row, row + 1)
        answers = self.desk.apply_row(frame, row, self.seq)
        if answers:
            self._route(answers)
        return row + 1

    def _count(self, frame: Frame, lo: int, hi: int) -> None:
        if lo < hi:
            self.seq += hi - lo
            self.rows += hi - lo
            self.now = frame.observed_at.item(hi - 1)

    def _next_due(self, clock: int) -> tuple[int, int]:
        """Return the time and rank of the next event other than market data.

        `clock` is when the next clock event is due.
        """
        due, rank = clock if self._has_clock else NEVER, CLOCK_RANK
        if self.exchange.due <= due:
            due, rank = self.exchange.due, FILLS_RANK
        if self._pending and self._pending[0] < (due, rank):
            due, rank, _, _ = self._pending[0]
        if self._horizon < due:
            due, rank = self._horizon, PAUSE_RANK
        return due, rank

    def _process_next(self, due: int, rank: int) -> None:
        """Process the next event other than market data, which is due at this time with this rank."""
        if rank == PAUSE_RANK:
            self._horizon = self.pacer.horizon(due) if self.pacer is not None else NEVER
        elif rank == FILLS_RANK and self.exchange.due == due:
            self._push(*self.exchange.on_time(due))
        elif rank == CLOCK_RANK:
            self._tick(due)
        else:
            self._process(heappop(self._pending)[3])

    def process_until(self, seq: int) -> None:
        """Process what is due, except market data, until the journal has `seq` entries."""
        while self.seq < seq:
            self._process_next(*self._next_due(self.desk.due))

    def _finish(self) -> None:
        """Process everything up to the next equity mark, then all answers that are still pending.

        This takes no time, so `stop` does not interrupt it: a log ends either here or with the clock event of a stop.
        """
        if self._pending:
            self._start(self._pending[0][0])
        self._horizon = NEVER
        last, end = self.desk.portfolio.state.due, self.now if self._has_clock else NEVER
        while again_at := self.desk.view.prices_due(last):
            last = again_at
        while self._started:
            due, rank = self._next_due(self.desk.due)
            if due > last:
                break
            if self._pending and is_night_after(self._pending[0][3], end):
                heappop(self._pending)
            else:
                self._process_next(due, rank)
        self._pending = [entry for entry in self._pending if type(entry[3]) not in ARCHIVED]
        heapify(self._pending)
        while self._pending:
            self._process(heappop(self._pending)[3])

    # Events

    def _tick(self, now: int) -> None:
        """Journal a clock event and let the desk respond."""
        self._process(clock_tick(self.desk.book.name, now, 0))
        if self.desk.due <= now:
            raise RuntimeError(f"the deadline at {self.desk.due} is still due after the clock event at {now}")

    def _process(self, event: Event) -> None:
        """Journal an input and let the desk respond."""
        if type(event) is ActionTaken:
            self._deliver_fills(event)
        self.seq += 1
        if event.observed_at > self.now:  # noqa: PLR1730 # `max` costs five times as much
            self.now = event.observed_at
        if type(event) in ARCHIVED:
            self._next_input()
            if type(event) is FundingSettled:
                self._push(*self.exchange.on_funding(event))
        entry = replace(event, book=self.desk.book.name, seq=self.seq)
        self.log.journal(entry)
        answers = self.desk.apply(entry)
        if answers:
            self._route(answers)

    def _deliver_fills(self, action: ActionTaken) -> None:
        """Journal the fills that are still on their way before a corporate action, whatever the latency.

        A night lies between a real close and an action, but none between two bars that last from midnight to midnight.
        """
        now = action.observed_at
        own = sorted(each for each in self._pending if each[1] == FILLS_RANK and each[3].key == action.key)
        while own and type(own[-1][3]) is not OrderFilled:
            own.pop()
        self._pending[:] = sorted(each for each in self._pending if each not in own)
        for *_, answer in own:
            self._process(replace(answer, occurred_at=min(answer.occurred_at, now), observed_at=now))

    def _route(self, answers: list[Event]) -> None:
        """Log all derived events, then pass orders to the exchange and questions to the gateway.

        Logging comes first, because the gateway may raise.
        """
        write = self.log.derived
        for event in answers:
            write(event)
        for event in answers:
            if send := OUTPUTS.get(type(event)):
                self._push(*send(self, event))

    def _push(self, *events: Event) -> None:
        """Add events to the pending ones, each to be processed at its `observed_at`."""
        for event in events:
            self._pushed += 1
            heappush(self._pending, (event.observed_at, RANK_OF[type(event)], self._pushed, event))

    def _next_input(self) -> None:
        """Read the next text or command from the archive and add it to the pending events."""
        event = next(self._inputs, None)
        if event is not None:
            self.inputs_pulled += 1
            self._push(event)

    # Checkpoints

    def checkpoint(self) -> bytes:
        """Return the encoded state of the replay. Call it only between two events."""
        saved = Checkpoint(
            desk=self.desk.snapshot(),
            exchange=self.exchange.snapshot(),
            pending=[(at, rank, n, encode(event)) for at, rank, n, event in sorted(self._pending)],
            pushed=self._pushed,
            seq=self.seq,
            rows=self.rows,
            inputs=self.inputs_pulled,
            started=self._started,
            predictor=self._predictor.snapshot() if self._predictor else b"",
            predicted=self._predicted,
        )
        return msgspec.msgpack.encode(saved)

    def restore(self, data: bytes) -> None:
        """Restore a checkpoint.

        Then call `run` with the frames from row `rows` on and the inputs after `inputs_pulled`.
        """
        saved = msgspec.msgpack.decode(data, type=Checkpoint)
        self.desk.restore(saved.desk)
        self.exchange.restore(saved.exchange)
        self._pending = [(at, rank, n, decode(line)) for at, rank, n, line in saved.pending]
        self._pushed, self.seq, self.rows = saved.pushed, saved.seq, saved.rows
        self.inputs_pulled, self._started = saved.inputs, saved.started
        if self._predictor is not None:
            self._predictor.restore(saved.predictor)
            self._predicted = saved.predicted


def _stop_for_rule(_: Engine, event: RuleFailed) -> NoReturn:
    raise StoppedError(
        "rule", event.cause, event.seq, f"{event.file} at {moment(event.observed_at)} UTC: {event.error}"
    )


def _stop_for_risk_file(_: Engine, event: BreakerTripped) -> Iterable[Event]:
    if event.rule == "custom_failed":
        raise StoppedError("risk", event.cause, event.seq, f"{moment(event.observed_at)} UTC: {event.reason}")
    return ()


OUTPUTS: dict[type[Event], Callable[[Engine, Any], Iterable[Event]]] = {
    OrderRequested: lambda engine, order: engine.exchange.submit(order),
    CancelRequested: lambda engine, request: engine.exchange.cancel(request),
    ActionApplied: lambda engine, action: engine.exchange.on_action(action),
    QuestionAsked: lambda engine, asked: map(engine.gateway.answer, asked.requests()),
    PassagesRequested: lambda engine, request: [engine.retrieve(request)],
    RuleFailed: _stop_for_rule,
    BreakerTripped: _stop_for_risk_file,
}
"""Where a replay sends the desk's events. Each returns the inputs that come back."""
