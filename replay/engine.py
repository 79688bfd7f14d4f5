"""The replay host: merges market data, texts, verdicts, fills and time into one journal and runs the desk on it.

The engine moves events, and decides nothing. Events are ordered by `observed_at`, then by topic: control, fills,
verdicts, series, ticks, bars, targets, tweets, news, funding, actions. A clock event comes last, if the desk has
anything to decide. How the data is split into frames does not affect the log.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from heapq import heappop, heappush
from typing import Any, cast

import msgspec
from msgspec.structs import replace

from quorum.agents.accounts.stage import next_mark_at
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.reconciliation import awaits_exit_before_reentry
from quorum.agents.risk.decisions import awaits_exits
from quorum.agents.skipping import RegularBars, SearchPace, are_regular_bars, end_of_bulk, skip_bars, skip_ticks
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import on_market_data, step, stop_error
from quorum.archive.reader.event_reader import RANKS
from quorum.market.bars import Candle
from quorum.market.frame import BAR, QUOTE, Frame
from quorum.replay.exchange.matching import opening_ns
from quorum.replay.exchange.overnight_costs import is_night_after
from quorum.replay.exchange.state import ASK, BID, INTERVAL_NS
from quorum.replay.ports import Exchange, Gateway, Pacer, Strategy
from quorum.runs.log import Log
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import ClockTicked, clock_id
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.topics import TOPIC_OF
from quorum.schemas.zones import DAY_S
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.moments import closed_of, last_closed
from quorum.strategies.host.strategy import StrategyHost
from quorum.strategies.host.stretches import Stretches, end_of_moment, rows_until_search, while_quiet

ROWS_AT_ONCE = 1_024
"""Number of rows that become Python objects together. So many still fit into the processor's cache."""
FEWEST_PREPARED = 24
"""Number of bars from which it is cheaper to prepare them as `RegularBars` than to take each as a row."""
RANK_OF = {kind: RANKS[topic] for kind, topic in TOPIC_OF.items() if topic in RANKS}
"""Order of events with equal `observed_at`, by type."""
TARGETS_RANK = RANKS["bars"]
RANK_OF |= {kind: TARGETS_RANK for kind, topic in TOPIC_OF.items() if topic == "targets"}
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
    rows: int
    inputs: int
    strategy: bytes
    closed: list[tuple[str, Candle]]
    ticked_at: int
    rows_ahead: int


def retrieved(book: Book, request: PassagesRequested) -> Event:
    """Search a book's documents for a prompt's passages, with no simulated delay. Raises QuorumError."""
    from quorum.connectors.documents import passages_for  # noqa: PLC0415 - most books have none

    return request.answer(request.observed_at, passages_for(book, request))


class Engine:
    """The event loop of one backtest: it passes data, model answers and fills to the trading core in order of time."""

    def __init__(self, desk: Desk, strategy: Strategy, exchange: Exchange, gateway: Gateway, log: Log) -> None:
        """Connect the parts without running anything."""
        self.desk = desk
        self.strategy = strategy
        self.exchange = exchange
        self.gateway = gateway
        self.log = log
        self.rows = 0
        """Number of market events processed."""
        self.inputs_pulled = 0
        """Number of texts and commands read from the archive. The last one may still be pending."""
        self.stop = False
        """Set to True to end the replay before the next event."""
        self.is_partial = False
        """True if `stop` ended the replay early."""
        self.pacer: Pacer | None = None
        self.retrieve: Callable[[PassagesRequested], Event] = partial(retrieved, desk.book)
        """Searches the book's documents. An audit or a what-if replaces it."""
        self._pending: list[tuple[int, int, int, Event]] = []
        """A heap of inputs: time, rank, order of arrival (0 for the archive's next one), and event."""
        self._pushed = 0
        """Number of answers received so far, which gives each its order of arrival."""
        self._ticked_at = 0
        """Time of the last clock event; 0 before the first."""
        self._inputs: Iterator[Event] = iter(())
        self._frames: Iterator[Frame] = iter(())
        self._ahead: list[Frame] = []
        """The frames that have been read early, because a moment goes on in them."""
        self._rows_ahead = 0
        """Number of rows of the present moment that the exchange has seen before the desk."""
        self._closed: list[tuple[InstrumentState, Candle]] = []
        """The bars of the present moment, which the strategy has yet to see."""
        self._due = 0
        """No row that is observed before this time has to wait for another event."""
        self._caught_up = -1
        """The value of `rows` when all events before the next row were last journaled."""
        self._horizon = NEVER
        """Time up to which a paced replay may run before it pauses."""
        self._ends_at = NEVER
        """Time at which the data ended; NEVER until then."""
        self._pace = SearchPace(len(desk.instrument_list))
        self._market_rank = MARKET_RANK
        """Rank of the rows being replayed. A replay of a live session follows its journal's order."""

    @property
    def seq(self) -> int:
        """Position in the journal. Every input counts, including market data."""
        return self.desk.seq

    @property
    def now(self) -> int:
        """Time of the newest journal record."""
        return self.desk.now

    # Running

    def run(self, frames: Iterable[Frame], inputs: Iterable[Event] = ()) -> Iterator[Frame]:
        """Replay market data together with other inputs, which must be sorted by `observed_at`.

        Yields each frame once it is processed, so that the caller can show progress. The replay is complete only when
        the generator is exhausted. Raises StoppedError if the desk fails, and whatever the strategy raises.
        """
        self._inputs = iter(inputs)
        if not self.inputs_pulled:
            self._pull()

        self._frames = iter(frames)
        for frame in iter(self._next_frame, None):
            self.desk.series = frame.series
            self.exchange.preview(frame)
            self._start(frame.observed_at.item(0))
            self._run_frame(frame)
            yield frame
            if self.stop:
                self.is_partial = True
                self._tick(self.now)
                return
        self._finish()

    def _next_frame(self) -> Frame | None:
        return self._ahead.pop(0) if self._ahead else next(self._frames, None)

    def _start(self, first: int) -> None:
        """Journal the first clock event, so that the desk knows the time before anything else happens."""
        if self._ticked_at:
            return

        if self._pending:
            pending_at, _, _, _ = self._pending[0]
            first = min(first, pending_at)
        self._horizon = NEVER if self.pacer is None else first
        self._tick(first)

    def _run_frame(self, frame: Frame) -> None:
        """Replay a frame in batches, each of which ends with a whole moment."""
        host = self.strategy.strategy if type(self.strategy) is CodeHost else None
        if host and host.is_predictable and not self.desk.has_voters:
            self._run_between_signals(frame, host)
            return

        lo = 0
        while lo < len(frame) and not self.stop:
            lo = self._run_batch(frame, lo, end_of_moment(frame, lo + ROWS_AT_ONCE))

    def _run_between_signals(self, frame: Frame, host: StrategyHost) -> None:
        """Replay a frame for a strategy whose signals are known ahead, and pass over the bars between them."""
        lo = 0
        misses = 0
        stretches = Stretches(self.desk, frame)
        while lo < len(frame) and not self.stop:
            hi = end_of_moment(frame, lo + rows_until_search(misses))
            if hi - lo < FEWEST_PREPARED:
                self._run_rows(frame, lo, hi)
            else:
                hi = self._run_batch(frame, lo, hi)
            lo = self._skip_idle_bars(frame, hi, host, stretches)
            misses = 0 if lo > hi else misses + 1

    def _skip_idle_bars(self, frame: Frame, lo: int, host: StrategyHost, stretches: Stretches) -> int:
        """Pass over the moments that concern neither the strategy, the desk nor the venue, and return the next row."""
        desk = self.desk
        if self.stop or self._rows_ahead or lo == len(frame):
            return lo
        now = frame.observed_at.item(lo)
        if frame.kind.item(lo) != BAR or now <= desk.now:
            return lo
        if self._closed:
            self._answer(desk.now)
        if now >= self._due or now > desk.decision_due_at:
            self._catch_up(frame, lo)

        limits = self.exchange.watch.limits
        until = min(self._due, desk.decision_due_at + 1)
        indexes = stretches.instruments_before(lo) if until > now and not self.stop else []
        idle_until = host.idle_until(indexes) if indexes else 0
        stretch = stretches.repeating(lo, indexes, until, idle_until) if idle_until else None
        stretch = stretch and while_quiet(desk, stretch, limits)
        if not stretch:
            return lo

        # The strategy answers only the last moment, like any other.
        stretch = skip_bars(desk, stretch, limits)
        host.inputs.pass_over(stretch)
        self._closed = last_closed(desk, stretch)
        self.exchange.absorb(frame, lo, stretch.hi)
        self.rows += stretch.hi - lo
        return stretch.hi

    def _run_batch(self, frame: Frame, lo: int, hi: int) -> int:
        """Take turns between the quiet path and the rows that it leaves. Return the next row, `hi` or later."""
        bars = None
        if type(self.strategy) is CodeHost and are_regular_bars(self.desk, frame.cut(lo, hi)):
            bars = RegularBars(self.desk, frame, lo, hi)

        self._pace.rows_to_step = 1
        while lo < hi and not self.stop:
            reached = self._take_bars(frame, bars, lo, hi) if bars else self._skip_ticks(frame, lo)
            lo = max(reached, min(reached + self._pace.rows_to_step, hi))
            self._run_rows(frame, reached, lo)
        return lo

    def _skip_ticks(self, frame: Frame, lo: int) -> int:
        """Pass over the ticks that concern neither the desk nor the venue, and return the next row."""
        desk = self.desk
        pace = self._pace
        hi = lo
        if not (self._closed or self._rows_ahead):
            hi = end_of_bulk(desk, frame, lo, min(self._due, desk.decision_due_at), pace.rows_to_search)

        # First the exchange and then the desk end the span at the first tick that they need to see.
        reached = self.exchange.next_touch(frame, lo, hi) if hi - lo >= pace.fewest_skipped else lo
        if reached > lo:
            reached = skip_ticks(desk, frame, lo, reached, first_seq=desk.seq + 1)
            self.exchange.absorb(frame, lo, reached)
            self.rows += reached - lo
        pace.adapt(skipped=reached - lo, searched=hi - lo)
        return reached

    def _take_bars(self, frame: Frame, bars: RegularBars, lo: int, hi: int) -> int:
        """Take the bars that do not concern the venue, with the events between them, and return the next row."""
        desk = self.desk
        host = cast("CodeHost", self.strategy)
        while lo < hi:
            now = frame.observed_at.item(lo)
            if self._closed and now > desk.now:
                self._answer(desk.now)
            if now >= self._due or now > desk.decision_due_at:
                self._catch_up(frame, lo)
            if self.stop:
                break

            # The strategy answers whole moments at once. The parts of a moment wait in `_closed`.
            limits = self.exchange.watch.limits
            if self._closed:
                deque(bars.apply_moments(lo, now + 1, limits), 0)
                waiting = bars.applied_since(lo)
            else:
                host.answer_each(bars.apply_moments(lo, max(self._due, now + 1), limits), self._apply)
                self._due = min(self._due, host.due)
                waiting = bars.incomplete_moment(lo)
            if waiting:
                self._closed += closed_of(desk, waiting)

            # The exchange gets the bars that were taken, except those that it has seen ahead of the desk.
            count = bars.next_row - lo
            if not count:
                break
            seen_by_venue = min(self._rows_ahead, count)
            self.exchange.absorb(frame, lo + seen_by_venue, lo + count)
            self._rows_ahead -= seen_by_venue
            self.rows += count
            lo += count
        return lo

    def _catch_up(self, frame: Frame, row: int) -> None:
        """Journal whatever comes before a row, unless that is done."""
        if self._caught_up == self.rows:
            return
        self._caught_up = self.rows

        now = frame.observed_at.item(row)
        is_new_bar = now > self.desk.now and frame.kind.item(row) == BAR and frame.occurred_at.item(row) == now
        if is_new_bar and self._may_need_open():
            self._open_bars(frame, row)
        self._run_until(now, self._market_rank)

    def _run_rows(self, frame: Frame, lo: int, hi: int) -> None:
        """Journal rows [lo, hi), and before each whatever comes first. The exchange sees a row before the desk does."""
        desk = self.desk
        exchange = self.exchange
        limits = exchange.watch.limits
        unseen = lo  # the exchange gets the rows from here on in bulk, when it next has to be up to date
        for i, row in enumerate(frame.rows(lo, hi), lo):
            kind, index, _, occurred_at, observed_at, values, _ = row

            # The strategy's answer to the last moment comes first, and so do the other events that are due.
            if self._closed and observed_at > desk.now:
                self._answer(desk.now)
            if observed_at >= self._due or observed_at > desk.decision_due_at:
                exchange.absorb(frame, unseen, i)
                unseen = i
                self._catch_up(frame, i)
            if self.stop:
                hi = i
                break

            # Only a row that reaches a time or a price that the exchange watches has to be matched.
            ticks_at, bars_at, below, above = limits[index]
            if kind == BAR:
                _, high, low, _, _, _ = values
                is_due = occurred_at > bars_at
            else:
                low = values[BID]  # or a trade's price, which has the same column
                high = values[ASK] if kind == QUOTE else low
                is_due = occurred_at >= ticks_at
            if self._rows_ahead:  # it was matched together with an earlier row of its moment
                self._rows_ahead -= 1
                unseen = i + 1
            elif is_due or low <= below or high >= above:
                exchange.absorb(frame, unseen, i)
                unseen = i + 1
                self._match(frame, i, observed_at)

            self.rows += 1
            try:
                for bar in on_market_data(desk, row):
                    self._closed.append((desk.instrument_list[index], bar))
            except Exception as error:
                raise stop_error(frame.event(i, desk.book.name, desk.seq), error) from error
        exchange.absorb(frame, unseen, hi)

    def _match(self, frame: Frame, row: int, now: int) -> None:
        """Let the exchange match a row that is observed at `now`, and journal the reports that come before it."""
        self._push(self.exchange.on_row(frame, row))

        # The exchange may wait for the moment's other bars. The desk must learn of each fill before it sees its bar.
        if self.exchange.holds_bars:
            for later in self._rows_until(frame, row + 1, now):
                self._push(self.exchange.on_row(*later))
                self._rows_ahead += 1
            self._push(self.exchange.release_bars(now))

        while self._pending and self._pending[0] < (now, self._market_rank):
            self._apply_pending()

    def _may_need_open(self) -> bool:
        """Return whether the desk may have something to do after the fills at the open of the next bars."""
        desk = self.desk
        if self._awaits_own_exit():
            return self._sees_opens
        if len(desk.instrument_list) > 1:
            return self._sees_opens and bool(
                desk.dirty or desk.awaiting_headroom or desk.auction_targets or desk.has_voters
            )
        return bool(desk.auction_targets) and desk.bar_s >= DAY_S and self._sees_opens

    def _awaits_own_exit(self) -> bool:
        return any(
            map(awaits_exit_before_reentry, map(self.desk.instruments.__getitem__, self.desk.active_instruments))
        )

    @property
    def _sees_opens(self) -> bool:
        """Whether a bar's open can be known before the bar. A live book gets it only with the bar."""
        return not self.desk.began_at

    def _open_bars(self, frame: Frame, lo: int) -> None:
        """Report the fills at the open of the next bars when they occur, if the desk has something to do after them.

        Otherwise it learns of them only as the bars close. A fully invested book would then sell on one day, and buy on
        the next.
        """
        desk = self.desk
        _, index, start, end, _, values, _ = frame.row(lo)
        calendar = desk.instrument_list[index].calendar
        opens_at, closes_at = calendar.span_of_bar(start, end, int(values[INTERVAL_NS])) if calendar else (start, end)

        # Time advances only halfway through the span in which a new order still gets the opening price.
        until = opens_at + opening_ns(opens_at, closes_at) // 2
        if until <= opens_at:
            return
        self._run_until(until, PAUSE_RANK)

        if desk.auction_targets or awaits_exits(desk) or self._awaits_own_exit():
            self._push(self.exchange.on_opens(self._rows_until(frame, lo, end), desk.now, until))

    def _rows_until(self, frame: Frame, lo: int, at: int) -> Iterator[tuple[Frame, int]]:
        """Yield the rows from `lo` on that are observed by some time, also those in the next frames."""
        for part in frame, *self._frames_until(frame, at):
            first = lo if part is frame else 0
            for row in range(first, part.observed_at.searchsorted(at, "right")):
                yield part, row

    def _frames_until(self, frame: Frame, at: int) -> list[Frame]:
        """Return the frames after the present one that may have rows which are observed by some time."""
        last = self._ahead[-1] if self._ahead else frame
        while last.observed_at[-1] <= at and (later := next(self._frames, None)):
            self._ahead.append(later)
            last = later
        return self._ahead

    def _answer(self, now: int) -> None:
        """Let the strategy answer the bars of this moment."""
        closed = self._closed
        self._closed = []
        self.strategy.answer(closed, now, self._apply)
        if self.strategy.due < self._due:  # noqa: PLR1730 - `min` costs five times as much
            self._due = self.strategy.due

    def _run_until(self, *end: int) -> None:
        """Journal all but market data that comes before `end`, which is a time and a rank."""
        desk = self.desk
        exchange = self.exchange
        pending = self._pending
        while not self.stop or self._ends_at < NEVER:  # `stop` does not interrupt `_finish`
            timer = min(
                (exchange.due, FILLS_RANK),
                (self.strategy.due, TARGETS_RANK),
                (desk.decision_due_at, CLOCK_RANK),
                (self._horizon + 1, PAUSE_RANK),
            )
            at, rank = timer

            # The earliest pending input or the earliest timer is next. If it lies beyond `end`, its time is noted.
            if pending and pending[0] < timer:
                if pending[0] > end:
                    pending_at, _, _, _ = pending[0]
                    self._due = pending_at
                    return
                self._apply_pending()
            elif timer > end:
                self._due = at
                return
            elif rank == CLOCK_RANK:
                self._tick(at)
            elif rank == FILLS_RANK:
                self._push(exchange.on_time(at))
            elif rank == TARGETS_RANK:
                self._answer(at)
            elif self.pacer:
                self._horizon = self.pacer.horizon(self._horizon)

    def _finish(self) -> None:
        """Process everything up to the next equity mark, then the fills and verdicts that are still on their way.

        This takes no time, so `stop` does not interrupt it: a log ends either here or with the clock event of a stop.
        """
        if self._pending:  # without market data, the clock has not started yet
            pending_at, _, _, _ = self._pending[0]
            self._start(pending_at)
        self._answer(self.now)
        self._horizon = NEVER
        self._ends_at = self.now

        # Every run ends with a mark, also if the desk would not ask for it.
        desk = self.desk
        mark_at = next_mark_at(desk)
        self._run_until(mark_at, CLOCK_RANK)
        if max(desk.accounts.mark_at, self.now) <= mark_at < desk.decision_due_at and self._ticked_at:
            self._tick(mark_at)
        self._run_until(mark_at, CLOCK_RANK + 1)
        while desk.bars_due_at and desk.accounts.mark_at == mark_at:  # the mark waits for bars that are missing
            self._run_until(desk.bars_due_at, CLOCK_RANK + 1)

        # The archive's next input, whose order of arrival is 0, lies after the end and is dropped.
        self._pending[:] = sorted((at, rank, arrival, event) for at, rank, arrival, event in self._pending if arrival)
        while self._pending:
            self._apply_pending()

    # Events

    def _tick(self, now: int) -> None:
        """Journal a clock event. A moment needs several if the venue or the risk file answers at once."""
        name = self.desk.book.name
        seq = self.desk.seq + 1
        id = f"{clock_id(name, now)}/{seq}" if now == self._ticked_at else clock_id(name, now)
        self._ticked_at = now
        self._journal(ClockTicked(id=id, key=name, occurred_at=now, observed_at=now, book=name, seq=seq))

    def _apply_pending(self) -> None:
        """Journal the earliest pending input, unless it is the charge for a night after the end of the data."""
        at, _, arrival, event = heappop(self._pending)
        is_from_archive = not arrival
        if is_from_archive:
            self._pull()
            if type(event) is FundingSettled:
                self._push(self.exchange.on_funding(event))
            elif type(event) is CorporateActionTaken:
                self._deliver_fills(event)

        if at <= self._ends_at or not is_night_after(event, self._ends_at):
            self._apply(event)

    def _deliver_fills(self, action: CorporateActionTaken) -> None:
        """Journal the fills that are still on their way before a corporate action, whatever the latency.

        A night lies between a real close and an action, but none between two bars that last from midnight to midnight.
        """
        reports = sorted(
            (at, rank, arrival, event)
            for at, rank, arrival, event in self._pending
            if rank == FILLS_RANK and event.key == action.key
        )

        # The reports after the last fill keep their times.
        while reports:
            *_, last = reports[-1]
            if type(last) is OrderFilled:
                break
            reports.pop()

        now = action.observed_at
        self._pending[:] = sorted(each for each in self._pending if each not in reports)
        for *_, report in reports:
            self._apply(replace(report, occurred_at=min(report.occurred_at, now), observed_at=now))

    def _apply(self, event: Event) -> None:
        """Make an input the next journal record."""
        self._journal(replace(event, book=self.desk.book.name, seq=self.desk.seq + 1))

    def _journal(self, record: Event) -> None:
        """Log a record and what follows from it, and pass the resulting orders and questions on."""
        self.log.journal(record)
        events = step(self.desk, record)
        for event in events:
            self.log.derived(event)

        # Passing an event on may raise, so all of them are logged first.
        for event in events:
            if send := OUTPUTS.get(type(event)):
                self._push(send(self, event))
        if answers := self.strategy.follow(record, events):
            self._push(answers)

    def _push(self, answers: Iterable[Event]) -> None:
        """Take answers, each to be journaled at its `observed_at`."""
        self._due = 0
        for answer in answers:
            self._pushed += 1
            heappush(self._pending, (answer.observed_at, RANK_OF[type(answer)], self._pushed, answer))

    def _pull(self) -> None:
        """Read the archive's next input."""
        if event := next(self._inputs, None):
            self.inputs_pulled += 1
            heappush(self._pending, (event.observed_at, RANK_OF.get(type(event), 0), 0, event))

    # Checkpoints

    def checkpoint(self) -> bytes:
        """Return the encoded state of the replay. Call it only between two frames."""
        saved = Checkpoint(
            desk=self.desk.snapshot(),
            exchange=self.exchange.snapshot(),
            pending=[(at, rank, arrival, encode(event)) for at, rank, arrival, event in sorted(self._pending)],
            pushed=self._pushed,
            rows=self.rows,
            inputs=self.inputs_pulled,
            strategy=self.strategy.snapshot(),
            closed=[(instrument.name, bar) for instrument, bar in self._closed],
            ticked_at=self._ticked_at,
            rows_ahead=self._rows_ahead,
        )
        return msgspec.msgpack.encode(saved)

    def restore(self, data: bytes) -> None:
        """Restore a checkpoint.

        Then call `run` with the frames from row `rows` on and the inputs after `inputs_pulled`.
        """
        saved = msgspec.msgpack.decode(data, type=Checkpoint)
        self.desk.restore(saved.desk)
        self.exchange.restore(saved.exchange)
        self.strategy.restore(saved.strategy)

        self._pending = [(at, rank, arrival, decode(line)) for at, rank, arrival, line in saved.pending]
        self._closed = [(self.desk.instruments[name], bar) for name, bar in saved.closed]
        self._pushed = saved.pushed
        self._ticked_at = saved.ticked_at
        self.rows = saved.rows
        self.inputs_pulled = saved.inputs
        self._rows_ahead = saved.rows_ahead
        self._push(())  # resets `_due`, so that the next row looks for what comes before it


OUTPUTS: dict[type[Event], Callable[[Engine, Any], Iterable[Event]]] = {
    OrderRequested: lambda engine, order: engine.exchange.submit(order),
    CancelRequested: lambda engine, request: engine.exchange.cancel(request),
    CorporateActionApplied: lambda engine, action: engine.exchange.on_action(action),
    QuestionAsked: lambda engine, asked: map(engine.gateway.answer, asked.requests()),
    PassagesRequested: lambda engine, request: [engine.retrieve(request)],
}
"""Where a replay sends the desk's events. Each returns the inputs that come back."""
