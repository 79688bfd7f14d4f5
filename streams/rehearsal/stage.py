"""The dress rehearsal: the live parts process an archive on separate topics, on the archive's time.

Desk, gateway and executor are those of a live session. This sequencer merges by archive time instead of arrival, and
writes an entry only once all results of earlier entries have come back. So the whole log equals that of a local replay,
entry by entry. Every entry costs a round trip through Kafka.

On topic `progress`, each part reports under its own key: the desk under BOOK; the executor under `executor/BOOK`, with
the last entry `seq` and time `observed_at` that it has processed; the sequencer under `sequencer/BOOK`, with its time.
"""

import threading
import time
from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import cast

from confluent_kafka import Message, Producer
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.archive.reader.archive import Archive, archived_inputs
from quorum.archive.reader.event_reader import RANKS
from quorum.replay.engine import CLOCK_RANK, MARKET_RANK, RANK_OF, TARGETS_RANK
from quorum.replay.exchange.overnight_costs import is_night_after
from quorum.replay.pace import WallPacer
from quorum.schemas.base import NS_PER_MIN, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.operations import JournalProcessed, RecordRefused
from quorum.schemas.events.verdicts import ModelEvent, QuestionAsked
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.topics import FILLS, PROGRESS, REQUESTS, TOPIC_OF
from quorum.streams.rehearsal.strategy import RehearsalStrategy
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.kafka.publisher import ANY_PARTITION, produce
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.records import header_of
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import partitions_of
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.desk.progress import part_key, processed
from quorum.streams.workers.paper.account import PaperBook, snapshot_key
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer.intake import Intake
from quorum.streams.workers.sequencer.sequencer import INPUTS
from quorum.streams.workers.sequencer.writer import Journal

PART = "sequencer"
ORDINAL = "ordinal"
"""Header of a published input: its position in the archive."""
ROW = "row"
"""Header of the sequencer's message to the executor: a market event that is about to be journaled."""
AHEAD = 1_000
"""Number of inputs published in advance."""
TIMEOUT_S = 60.0
POLL_S = 0.02
ALL_DUE = LATEST_NS + 1
"""A time later than any event, used as the executor's clock in a rehearsal.

The executor therefore publishes all results of an order at once, with their future timestamps.
"""


def passed_key(book: str) -> str:
    """Return the key of the records on `progress` by which a rehearsal's sequencer tells the executor the time."""
    return part_key(book, PART)


class RehearsalExecutor(PaperExecutor):
    """The paper executor of a rehearsal. It follows the historical data's time, and also reports its progress."""

    def __init__(self, kafka: Kafka, partition: int, book: Book) -> None:
        """Execute for one book."""
        super().__init__(kafka, partition, [book], snapshot_every_s=float("inf"), clock=lambda: ALL_DUE)
        self._name = book.name
        self._last_cause = ""
        self._reported = self._book.processed("")

    @property
    def _book(self) -> PaperBook:
        return self.books[self._name]

    def _poll_and_execute(self) -> None:
        super()._poll_and_execute()
        progress = self._book.processed(self._last_cause)
        if progress != self._reported:
            self._write(PROGRESS, [progress])
            self._reported = progress

    def _give_up(self, _book: PaperBook, error: Exception) -> None:
        raise error  # it is the only book

    def _sent_at(self, _message: Message) -> int:
        return 0  # on archive time, no order is late

    def _route_record(self, message: Message) -> None:
        if message.key() == passed_key(self._book.name).encode():
            self._next_offsets[PROGRESS] = cast("int", message.offset()) + 1
            passed = decode_trusted(message.value() or b"")
            row = header_of(message, ROW)
            self._book.advance_exchange(passed.observed_at, decode_trusted(row) if row else None)
            self._last_cause = passed.id
        elif message.key() != snapshot_key(self._book.name).encode():
            super()._route_record(message)


class RehearsalSequencer(WorkerService):
    """Publishes historical data to Kafka and writes one book's journal from it, on the data's own time."""

    def __init__(
        self, kafka: Kafka, strategy: RehearsalStrategy, source: Archive, *, on_progress: Callable[[int, int], None]
    ) -> None:
        """`on_progress` receives the archive's time, in ns, and the number of entries so far."""
        self._strategy = strategy
        book = strategy.desk.book
        self._kafka = kafka
        self._partition = partition_of(book.name)
        self._journal = Journal(kafka, self._partition)
        self._intake = Intake([replace(book, accounts={})], is_live=False)  # always on paper
        self._refused: list[RecordRefused] = []
        self._name = book.name
        self._on_progress = on_progress
        self._places = partitions_of(topic.name for topic in INPUTS)
        self._places += [(PROGRESS, self._partition), (REQUESTS, self._partition)]
        self._publisher = new_client(Producer, kafka.producer() | {"linger.ms": 5})
        self._archive = self._in_order(source)
        self._prices_end = NEVER
        """Time of the archive's last price, once that has been read."""
        self._published = self._consumed = 0
        self._arrived: dict[int, Event | None] = {}
        self._answers: list[tuple[int, int, int, Event]] = []
        self._asked: set[str] = set()
        self._questions: dict[str, int] = {}
        self._verdicts: list[ModelEvent] = []
        """Verdicts received since the last step."""
        self._answered = self._fills = self._checks = self._ticked_at = 0
        self._desk = self._executor = JournalProcessed(id="-", key="-", occurred_at=NS_PER_MIN, observed_at=NS_PER_MIN)
        self._shown = 0
        self._last_shown = ""
        self._is_shown = False
        """Whether the next input has been shown to the executor."""
        self._mark_ns = book.mark_every_min * NS_PER_MIN
        self._has_begun = self._is_exhausted = False
        self._horizon = NEVER
        self.pacer: WallPacer | None = None
        self.done = threading.Event()
        """Set when the archive is finished."""

    def turns(self) -> Turns:
        """Publish the historical data and write the journal. Raises KafkaError or KafkaException if Kafka fails."""
        self._journal.open()
        self._journal.seqs[self._name] = 0
        with Reader(self._kafka, dict.fromkeys(self._places, 0), group="sequencer-inputs") as self._reader:
            while True:
                yield 0
                self._turn()

    # One turn

    def _turn(self) -> None:
        """Wait until all results have come back, then take the next step of the archive."""
        self._publish()
        if self._published > self._consumed and self._consumed not in self._arrived:
            self._await(lambda: self._consumed in self._arrived, "published inputs were not read back")
        if not self._has_begun:
            self._has_begun = True
            first = self._next_input()
            self._advance([], None if first is None else first[0])
            return
        self._await(self._is_idle, "the parts did not process the journal")
        for verdict in self._verdicts:  # at equal times, in the order of their questions
            heappush(self._answers, (verdict.observed_at, _rank(verdict), self._questions[verdict.request_id], verdict))
        self._answered += len(self._verdicts)
        self._verdicts.clear()
        if self._has_moment_ended():
            self._ask_strategy(self._journal.last_times[self._name])
        else:
            self._step()
        self._on_progress(self._journal.last_times[self._name], self._journal.seqs[self._name])

    def _has_moment_ended(self) -> bool:
        """Return whether bars have closed, and no more market data of their time follows."""
        following = self._next_input()
        present = (self._journal.last_times[self._name], MARKET_RANK)
        return bool(self._strategy.closed) and (following is None or following[:2] > present)

    def _ask_strategy(self, now: int) -> None:
        self._strategy.answer(now, lambda targets: self._advance([targets]))

    def _step(self) -> None:
        """Journal the next event by time and rank: an input, an answer, targets, or a clock event."""
        next_input = self._next_input()
        answer = self._answers[0] if self._answers else None
        clock = (self._desk.due or NEVER, CLOCK_RANK)
        venue = (self._executor.due or NEVER, RANKS[FILLS])
        strategy = (self._strategy.host.due, TARGETS_RANK)
        first = min(clock, venue, strategy, *(each[:2] for each in (next_input, answer) if each))
        if next_input is None and first[0] > self._end():
            if answer is None:
                self.done.set()
                return
            first = answer[:2]
        self._wait_for_pace(first[0])
        if venue == first:
            self._show(first[0])
        elif strategy == first:
            self._ask_strategy(first[0])
        elif answer is not None and answer[:2] == first:
            if not is_night_after(heappop(self._answers)[3], self._prices_end):
                self._advance([answer[3]])
        elif next_input is not None and next_input[:2] == first:
            if self._executor.requests and not self._is_shown and next_input[1] == MARKET_RANK:
                self._show(next_input[0], next_input[2])
                self._is_shown = True
            else:
                self._advance(self._pop_inputs(next_input))
                self._is_shown = False
        else:
            self._advance([], first[0])

    def _in_order(self, source: Archive) -> Iterator[Event]:
        """Yield the archive's inputs in the order of a local replay. Texts end with the clock."""
        texts = archived_inputs(source)
        text = next(texts, None)
        last = 0
        for frame in source.frames():
            for row in range(len(frame)):
                event = frame.event(row, "", 0)
                while text is not None and (text.observed_at, _rank(text)) < (event.observed_at, MARKET_RANK):
                    yield text
                    text = next(texts, None)
                yield event
                last = event.observed_at
        self._prices_end = last
        while text is not None and text.observed_at <= self._end():
            yield text
            text = next(texts, None)

    def _end(self) -> int:
        """Return how far the clock runs: to the first valuation of the book at or after the last price."""
        return -(-self._prices_end // self._mark_ns) * self._mark_ns

    def _next_input(self) -> tuple[int, int, Event] | None:
        """Return the archive's next input with its time and rank. Refused inputs are skipped."""
        while self._consumed in self._arrived and self._arrived[self._consumed] is None:
            del self._arrived[self._consumed]
            self._consumed += 1
        event = self._arrived.get(self._consumed)
        return None if event is None else (event.observed_at, _rank(event), event)

    def _pop_inputs(self, first: tuple[int, int, Event]) -> list[Event]:
        """Remove and return the next input; if no order is working, also market data of the same time."""
        events: list[Event] = []
        following: tuple[int, int, Event] | None = first
        while following is not None and following[:2] == first[:2]:
            events.append(following[2])
            del self._arrived[self._consumed]
            self._consumed += 1
            following = self._next_input()
            if first[1] != MARKET_RANK or self._is_shown:
                break
        return events

    def _advance(self, events: list[Event], tick: int | None = None) -> None:
        journal = self._journal
        name = self._name
        entries = [journal.next_record(event, name) for event in events]
        if tick == self._ticked_at:
            journal.end_moment(name, entries)
        elif tick is not None:
            entries.append(journal.next_record(journal.clock_event(name, tick), name))
            self._ticked_at = tick
        journal.write(entries, self._refused)
        self._refused.clear()
        for answer in (answer for entry in entries for answer in self._strategy.follow(entry)):
            self._checks += 1
            heappush(self._answers, (answer.observed_at, TARGETS_RANK, self._checks, answer))

    def _show(self, now: int, row: Event | None = None) -> None:
        """Show the executor the time, and optionally a market event ahead of its entry. Nothing is journaled."""
        self._shown += 1
        shown = derived_id(self._name, PART, self._shown)
        passed = processed(shown, self._name, self._journal.seqs[self._name], now, part=PART)
        self._last_shown = passed.id
        headers = [] if row is None else [(ROW, encode(row))]
        produce(self._publisher, self._kafka.name(PROGRESS), passed, self._partition, *headers)
        self._publisher.flush()

    def _wait_for_pace(self, now: int) -> None:
        if self.pacer is not None and (self._horizon == NEVER or now > self._horizon):
            self._horizon = self.pacer.horizon(now)

    # Kafka

    def _publish(self) -> None:
        """Publish up to `AHEAD` inputs of the archive in advance."""
        while not self._is_exhausted and self._published - self._consumed < AHEAD:
            event = next(self._archive, None)
            if event is None:
                self._is_exhausted = True
                break
            topic = self._kafka.name(TOPIC_OF[type(event)])
            produce(self._publisher, topic, event, ANY_PARTITION, (ORDINAL, b"%d" % self._published))
            self._published += 1
        self._publisher.poll(0)

    def _await(self, done: Callable[[], bool], missing: str) -> None:
        """Receive messages until `done`. Raises KafkaError if that takes too long."""
        end = time.monotonic() + TIMEOUT_S
        while not done():
            if time.monotonic() > end:
                raise KafkaError(
                    f"rehearsal of {self._name}: {missing} within {TIMEOUT_S:g} s; check that all parts are running"
                )
            for message in self._reader.poll(POLL_S, AHEAD):
                self._receive(message)

    def _is_idle(self) -> bool:
        """Return whether desk, gateway and executor have processed all entries, and all their results are here."""
        seq = self._journal.seqs[self._name]
        return (
            self._desk.seq == seq
            and self._executor.seq == seq
            and self._executor.cause == self._last_shown
            and len(self._questions) == self._answered + len(self._verdicts)
            and len(self._asked) == self._desk.requests
            and self._fills == self._executor.orders
        )

    def _receive(self, message: Message) -> None:
        topic = self._reader.topic_of(message)
        value = message.value() or b""
        if topic == PROGRESS:
            self._update_progress(decode_trusted(value))
        elif topic == REQUESTS:
            asked = cast("QuestionAsked", decode_trusted(value))
            self._asked.add(asked.id)
            for request in asked.requests():
                self._questions.setdefault(request.id, len(self._questions))
        else:
            self._receive_input(topic, message)

    def _update_progress(self, progress: Event) -> None:
        if isinstance(progress, JournalProcessed) and progress.key == self._name:
            self._desk = progress
        elif isinstance(progress, JournalProcessed) and progress.key == snapshot_key(self._name):
            self._executor = progress

    def _receive_input(self, topic: str, message: Message) -> None:
        place = cast("int", message.partition()), cast("int", message.offset())
        self._journal.offsets.setdefault(topic, {})[str(place[0])] = place[1] + 1
        accepted = self._intake.accept(RawRecord(topic, *place, 0, message.value()), LATEST_NS)
        ordinal = header_of(message, ORDINAL)
        if isinstance(accepted, RecordRefused):
            self._refused.append(accepted)
        if ordinal is not None:
            self._arrived[int(ordinal)] = None if isinstance(accepted, RecordRefused) else accepted[0]
        elif not isinstance(accepted, RecordRefused):
            self._queue_answer(accepted[0])

    def _queue_answer(self, event: Event) -> None:
        """Queue a fill by its time and arrival. Keep a verdict until the next step, when its question has been read."""
        if TOPIC_OF[type(event)] == "verdicts":
            self._verdicts.append(cast("ModelEvent", event))
        else:
            self._fills += 1
            heappush(self._answers, (event.observed_at, _rank(event), self._fills, event))


def _rank(event: Event) -> int:
    topic = TOPIC_OF[type(event)]
    return MARKET_RANK if topic in ("ticks", "bars") else RANK_OF[type(event)]
