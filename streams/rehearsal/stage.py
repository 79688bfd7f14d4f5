"""The dress rehearsal: the live services process an archive on separate topics, on the archive's time.

Desk, gateway and executor are those of a live session. This sequencer merges by archive time instead of arrival, and
writes a record only once all results of earlier records have come back. So the whole log equals that of a local
replay, record by record. Every record costs a round trip through Kafka.

On topic `progress`, each service reports under its key: the desk under BOOK; the executor under `executor/BOOK`, with
the last record `seq` and time `observed_at` that it has processed; the sequencer under `sequencer/BOOK`, with its time.
The sequencer's report is a *time message*: it advances the executor's simulated exchange, which has no clock here.
"""

import threading
import time
from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import NamedTuple, cast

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
from quorum.streams.workers.desk.progress import build_progress_report, role_key
from quorum.streams.workers.paper.account import PaperBook, paper_executor_key
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer.intake import Intake
from quorum.streams.workers.sequencer.sequencer import INPUTS
from quorum.streams.workers.sequencer.writer import Journal

ROLE = "sequencer"
INPUT_NUMBER_HEADER = "ordinal"
"""Header of a published input: its number in the archive's order."""
PRICE_HEADER = "row"
"""Header of the sequencer's message to the executor: a market event that is about to be journaled."""
AHEAD = 1_000
"""Number of inputs published in advance."""
TIMEOUT_S = 60.0
POLL_S = 0.02
ALL_DUE = LATEST_NS + 1
"""A time later than any event, used as the executor's clock in a rehearsal.

The executor therefore publishes all results of an order at once, with their future timestamps.
"""


class SortKey(NamedTuple):
    """Where an event belongs in the journal: by its time, and at equal times by the rank of its kind."""

    at: int
    rank: int


class Answer(NamedTuple):
    """A fill, a verdict or a risk file's answer that waits for its turn in the journal."""

    sort_key: SortKey
    number: int
    """Orders the answers of equal time and rank."""
    event: Event


def time_message_key(book: str) -> str:
    """Return the key of the records on `progress` by which a rehearsal's sequencer tells the executor the time."""
    return role_key(book, ROLE)


class RehearsalExecutor(PaperExecutor):
    """The paper executor of a rehearsal. It follows the archive's time, and also reports its progress."""

    def __init__(self, kafka: Kafka, partition: int, book: Book) -> None:
        """Execute for one book."""
        super().__init__(kafka, partition, [book], snapshot_every_s=float("inf"), clock=lambda: ALL_DUE)
        self._name = book.name
        self._last_time_message_id = ""
        self._reported_progress = self._book.processed("")

    @property
    def _book(self) -> PaperBook:
        """The paper account of the one book that is rehearsed."""
        return self.books[self._name]

    def _poll_and_execute(self) -> None:
        """Execute as on paper, and then report any progress, for which the sequencer waits."""
        super()._poll_and_execute()
        progress = self._book.processed(self._last_time_message_id)
        if progress != self._reported_progress:
            self._write(PROGRESS, [progress])
            self._reported_progress = progress

    def _give_up(self, _book: PaperBook, error: Exception) -> None:
        """Raise a book's error instead of halting that book, because a rehearsal has no other book to serve."""
        raise error

    def _sent_at(self, _message: Message) -> int:
        """Return 0 instead of an order's Kafka timestamp, because on the archive's time no order is sent late."""
        return 0

    def _route_record(self, message: Message) -> None:
        """Advance the simulated exchange to the time in a sequencer's message, and treat other records as on paper.

        Such a message comes on the topic of progress reports. It may carry the next price, so that the fills at that
        price are known before it is journaled. The reports that this executor has written there are skipped.
        """
        if message.key() == time_message_key(self._book.name).encode():
            self._next_offsets[PROGRESS] = cast("int", message.offset()) + 1
            time_message = decode_trusted(message.value() or b"")
            encoded_price = header_of(message, PRICE_HEADER)
            next_price = decode_trusted(encoded_price) if encoded_price else None
            self._book.advance_exchange(time_message.observed_at, next_price)
            self._last_time_message_id = time_message.id
        elif message.key() != paper_executor_key(self._book.name).encode():
            super()._route_record(message)


class RehearsalSequencer(WorkerService):
    """Publishes historical data to Kafka and writes one book's journal from it, on the data's time."""

    def __init__(
        self, kafka: Kafka, strategy: RehearsalStrategy, source: Archive, *, on_progress: Callable[[int, int], None]
    ) -> None:
        """Prepare to journal the archive `source` for the book of `strategy`.

        `on_progress` receives the archive's time, in ns, and the number of records so far.
        """
        self._strategy = strategy
        book = strategy.desk.book
        self._kafka = kafka
        self._partition = partition_of(book.name)
        self._journal = Journal(kafka, self._partition)
        self._intake = Intake([replace(book, accounts={})], is_live=False)  # always on paper
        self._pending_dead_letters: list[RecordRefused] = []
        self._name = book.name
        self._on_progress = on_progress
        self._partitions = partitions_of(topic.name for topic in INPUTS)
        self._partitions += [(PROGRESS, self._partition), (REQUESTS, self._partition)]
        self._publisher = new_client(Producer, kafka.producer() | {"linger.ms": 5})
        self._archive_inputs = self._merged_inputs(source)
        self._prices_end = NEVER
        """Time of the archive's last price, once that has been read."""
        self._published_count = 0
        self._next_input_number = 0
        """The number in the archive of the next input to journal."""
        self._inputs_by_number: dict[int, Event | None] = {}
        """The inputs that Kafka has returned, by their number in the archive. A refused one is None."""
        self._answers: list[Answer] = []
        """A heap of the answers that wait to be journaled."""
        self._question_ids: set[str] = set()
        self._voter_request_numbers: dict[str, int] = {}
        """By the id of a request to one voter: its number in the order of asking."""
        self._unqueued_verdicts: list[ModelEvent] = []
        """Verdicts that have been received but not yet added to `_answers`."""
        self._queued_verdict_count = self._fill_count = self._risk_answer_count = 0
        """How many answers of each kind have been added to `_answers` so far."""
        self._last_clock_event_at = 0

        # Until the desk and the executor report, a placeholder says that they have processed nothing. Its times are
        # arbitrary and never read.
        self._desk_progress = self._executor_progress = JournalProcessed(
            id="-", key="-", occurred_at=NS_PER_MIN, observed_at=NS_PER_MIN
        )

        self._time_message_count = 0
        """How many messages have told the executor to advance its simulated exchange to a new time."""
        self._last_time_message_id = ""
        self._has_executor_seen_next_price = False
        """Whether the executor has been sent the next input, a price, in advance, because it may fill an order."""
        self._equity_mark_interval_ns = book.mark_every_min * NS_PER_MIN
        self._has_begun = self._is_archive_read = False
        self._may_run_until = NEVER
        """The archive's time up to which `pacer`, which keeps the speed that the user has set, needs no more sleep."""
        self.pacer: WallPacer | None = None
        self.done = threading.Event()
        """Set when the archive is finished."""

    def turns(self) -> Turns:
        """Publish the historical data and write the journal. Raises KafkaError or KafkaException if Kafka fails."""
        self._journal.open()
        self._journal.seqs[self._name] = 0
        with Reader(self._kafka, dict.fromkeys(self._partitions, 0), group="sequencer-inputs") as self._reader:
            while True:
                yield 0
                self._turn()

    # One turn

    def _turn(self) -> None:
        """Wait until all results of the journal so far have come back, and then journal what comes next."""
        self._publish_inputs_ahead()

        # The archive's inputs are journaled only after a round trip through Kafka, like those of a live session.
        is_next_input_published = self._published_count > self._next_input_number
        if is_next_input_published and self._next_input_number not in self._inputs_by_number:
            self._await(
                lambda: self._next_input_number in self._inputs_by_number, "published inputs were not read back"
            )

        # As in a replay, the journal begins with a clock event at the time of the first input.
        if not self._has_begun:
            self._has_begun = True
            first_input = self._next_input()
            self._write_journal([], clock_at=None if first_input is None else first_input.observed_at)
            return

        # The "parts" in the error message are the desk, the gateway and the executor.
        self._await(self._are_results_complete, "the parts did not process the journal")

        # Verdicts arrive in any order. At equal times, they are journaled in the order of their questions.
        for verdict in self._unqueued_verdicts:
            heappush(
                self._answers, Answer(_sort_key_of(verdict), self._voter_request_numbers[verdict.request_id], verdict)
            )
        self._queued_verdict_count += len(self._unqueued_verdicts)
        self._unqueued_verdicts.clear()

        if self._is_strategy_due_for_bars():
            self._ask_strategy(self._journal.last_times[self._name])
        else:
            self._journal_next_event()
        self._on_progress(self._journal.last_times[self._name], self._journal.seqs[self._name])

    def _is_strategy_due_for_bars(self) -> bool:
        """Return whether closed bars wait for the strategy, and no more market data of their time follows."""
        next_input = self._next_input()
        if not self._strategy.unseen_bars:
            return False

        # Inputs sort by time, and at equal times by the rank of their kind.
        key_of_present_prices = SortKey(self._journal.last_times[self._name], MARKET_RANK)
        return next_input is None or _sort_key_of(next_input) > key_of_present_prices

    def _ask_strategy(self, now: int) -> None:
        """Run the strategy at `now`, and journal the targets that it sets."""
        self._strategy.answer(now, lambda targets: self._write_journal([targets]))

    def _journal_next_event(self) -> None:
        """Journal the event that comes first by time and rank: an input, an answer, targets, or a clock event."""
        next_input = self._next_input()
        answer = self._answers[0] if self._answers else None
        desk_timer = SortKey(self._desk_progress.due or NEVER, CLOCK_RANK)
        venue_timer = SortKey(self._executor_progress.due or NEVER, RANKS[FILLS])
        strategy_timer = SortKey(self._strategy.host.due, TARGETS_RANK)

        candidates = [desk_timer, venue_timer, strategy_timer]
        if next_input is not None:
            candidates.append(_sort_key_of(next_input))
        if answer is not None:
            candidates.append(answer.sort_key)
        first = min(candidates)

        # After the archive's end, timers no longer ring. Only the answers that are still due are journaled.
        if next_input is None and first.at > self._last_mark_at():
            if answer is None:
                self.done.set()
                return
            first = answer.sort_key

        self._wait_for_pace(first.at)
        if first == venue_timer:
            self._send_time_to_executor(first.at)
        elif first == strategy_timer:
            self._ask_strategy(first.at)
        elif answer is not None and first == answer.sort_key:
            heappop(self._answers)
            # As in a replay, overnight financing for a night after the archive's last price is dropped.
            is_financing_after_end = is_night_after(answer.event, self._prices_end)
            if not is_financing_after_end:
                self._write_journal([answer.event])
        elif next_input is not None and first == _sort_key_of(next_input):
            self._journal_input(next_input)
        else:
            self._write_journal([], clock_at=first.at)

    def _journal_input(self, event: Event) -> None:
        """Journal the archive's next input, unless it is a price that the executor must see first."""
        # A price may fill a working order, and that fill may belong before it in the journal. So the executor gets the
        # price in one turn, and the journal in a later one.
        working_order_count = self._executor_progress.requests  # an executor uses the desk's field for this count
        is_price = _sort_key_of(event).rank == MARKET_RANK
        if working_order_count > 0 and is_price and not self._has_executor_seen_next_price:
            self._send_time_to_executor(event.observed_at, event)
            self._has_executor_seen_next_price = True
        else:
            self._write_journal(self._pop_inputs(_sort_key_of(event)))
            self._has_executor_seen_next_price = False

    def _merged_inputs(self, source: Archive) -> Iterator[Event]:
        """Yield the archive's prices and other inputs, such as news, merged in the order of a local replay."""
        other_inputs = archived_inputs(source)
        other_input = next(other_inputs, None)
        last_price_at = 0
        for frame in source.frames():
            for row in range(len(frame)):
                price = frame.event(row, "", 0)  # it gets its book and `seq` only when it is journaled
                while other_input is not None and _sort_key_of(other_input) < SortKey(price.observed_at, MARKET_RANK):
                    yield other_input
                    other_input = next(other_inputs, None)
                yield price
                last_price_at = price.observed_at

        # A replay's clock stops at the first equity mark after the last price, and later inputs are never read.
        self._prices_end = last_price_at
        while other_input is not None and other_input.observed_at <= self._last_mark_at():
            yield other_input
            other_input = next(other_inputs, None)

    def _last_mark_at(self) -> int:
        """Return how far the clock runs: to the first equity mark at or after the last price."""
        mark_count = -(-self._prices_end // self._equity_mark_interval_ns)  # a division that rounds up
        return mark_count * self._equity_mark_interval_ns

    def _next_input(self) -> Event | None:
        """Drop the refused inputs that come next, and return the first other one; None if Kafka has returned none."""
        while (
            self._next_input_number in self._inputs_by_number
            and self._inputs_by_number[self._next_input_number] is None
        ):
            del self._inputs_by_number[self._next_input_number]
            self._next_input_number += 1
        return self._inputs_by_number.get(self._next_input_number)

    def _pop_inputs(self, sort_key: SortKey) -> list[Event]:
        """Remove and return the next input, which has this `sort_key`, and those that can be journaled with it."""
        # The prices of one moment go together, unless the executor is being sent each in advance, to fill its orders.
        takes_whole_moment = sort_key.rank == MARKET_RANK and not self._has_executor_seen_next_price
        events: list[Event] = []
        next_input = self._next_input()
        while next_input is not None and _sort_key_of(next_input) == sort_key:
            events.append(next_input)
            del self._inputs_by_number[self._next_input_number]
            self._next_input_number += 1
            next_input = self._next_input()
            if not takes_whole_moment:
                break
        return events

    def _write_journal(self, events: list[Event], clock_at: int | None = None) -> None:
        """Journal these events, then a clock event if `clock_at` is given, and pass all to the strategy's replica.

        The dead letters of inputs that were refused since the last write are stored with them.
        """
        journal = self._journal
        name = self._name
        records = [journal.next_record(event, name) for event in events]

        # Either branch appends a clock event to `records`. A second one at the same time needs another id, which
        # `end_moment` gives it.
        if clock_at == self._last_clock_event_at:
            journal.end_moment(name, records)
        elif clock_at is not None:
            records.append(journal.next_record(journal.clock_event(name, clock_at), name))
            self._last_clock_event_at = clock_at
        journal.write(records, self._pending_dead_letters)
        self._pending_dead_letters.clear()

        # The user's risk file may answer a record. Its answers wait for their turn like those from Kafka.
        for record in records:
            for risk_answer in self._strategy.follow(record):
                self._risk_answer_count += 1
                sort_key = SortKey(risk_answer.observed_at, TARGETS_RANK)
                heappush(self._answers, Answer(sort_key, self._risk_answer_count, risk_answer))

    def _send_time_to_executor(self, now: int, next_price: Event | None = None) -> None:
        """Tell the executor to advance its simulated exchange to `now`, and through `next_price` if that is given.

        That price is not yet in the journal, and this journals nothing. The message has the form of a progress report,
        because the executor reads that topic anyway.
        """
        self._time_message_count += 1
        message_id = derived_id(self._name, ROLE, self._time_message_count)
        time_message = build_progress_report(message_id, self._name, self._journal.seqs[self._name], now, role=ROLE)
        self._last_time_message_id = time_message.id
        headers = [] if next_price is None else [(PRICE_HEADER, encode(next_price))]
        produce(self._publisher, self._kafka.name(PROGRESS), time_message, self._partition, *headers)
        self._publisher.flush()

    def _wait_for_pace(self, now: int) -> None:
        """If the user has set a speed, sleep until the wall clock has caught up with the archive's time `now`."""
        # Each sleep allows a short span of the archive's time to run. `NEVER` means that there has been no sleep yet.
        if self.pacer is not None and (self._may_run_until == NEVER or now > self._may_run_until):
            self._may_run_until = self.pacer.horizon(now)

    # Kafka

    def _publish_inputs_ahead(self) -> None:
        """Publish up to `AHEAD` inputs of the archive in advance."""
        while not self._is_archive_read and self._published_count - self._next_input_number < AHEAD:
            event = next(self._archive_inputs, None)
            if event is None:
                self._is_archive_read = True
                break
            topic = self._kafka.name(TOPIC_OF[type(event)])
            produce(self._publisher, topic, event, ANY_PARTITION, (INPUT_NUMBER_HEADER, b"%d" % self._published_count))
            self._published_count += 1
        self._publisher.poll(0)

    def _await(self, done: Callable[[], bool], failure: str) -> None:
        """Receive messages until `done`. Raises KafkaError, with the text `failure`, if that takes too long."""
        end = time.monotonic() + TIMEOUT_S
        while not done():
            if time.monotonic() > end:
                raise KafkaError(
                    f"rehearsal of {self._name}: {failure} within {TIMEOUT_S:g} s; check that all parts are running"
                )
            for message in self._reader.poll(POLL_S, AHEAD):
                self._receive(message)

    def _are_results_complete(self) -> bool:
        """Return whether desk, gateway and executor have processed all records, and all their results are here."""
        seq = self._journal.seqs[self._name]
        desk = self._desk_progress
        executor = self._executor_progress
        has_executor_latest_time = executor.cause == self._last_time_message_id  # it names the last one that it read
        are_caught_up = desk.seq == seq and executor.seq == seq and has_executor_latest_time
        if not are_caught_up:
            return False

        # The desk reports how many questions it has asked. The executor's `orders` counts its fills and other answers.
        has_all_questions = len(self._question_ids) == desk.requests
        received_verdict_count = self._queued_verdict_count + len(self._unqueued_verdicts)
        has_all_verdicts = received_verdict_count == len(self._voter_request_numbers)
        has_all_fills = self._fill_count == executor.orders
        return has_all_questions and has_all_verdicts and has_all_fills

    def _receive(self, message: Message) -> None:
        """Process a message from Kafka: a progress report, a question to the voters, or an input for the journal."""
        topic = self._reader.topic_of(message)
        value = message.value() or b""
        if topic == PROGRESS:
            self._update_progress(decode_trusted(value))
        elif topic == REQUESTS:
            # Each request to a voter is counted, because the journal must wait for all their verdicts.
            question = cast("QuestionAsked", decode_trusted(value))
            self._question_ids.add(question.id)
            for request in question.requests():
                self._voter_request_numbers.setdefault(request.id, len(self._voter_request_numbers))
        else:
            self._receive_input(topic, message)

    def _update_progress(self, progress: Event) -> None:
        """Keep a progress report if it is from the book's desk or its executor. Other records are ignored."""
        if isinstance(progress, JournalProcessed) and progress.key == self._name:
            self._desk_progress = progress
        elif isinstance(progress, JournalProcessed) and progress.key == paper_executor_key(self._name):
            self._executor_progress = progress

    def _receive_input(self, topic: str, message: Message) -> None:
        """Validate an input as the live sequencer does, and keep it until its turn. A refused one is a dead letter."""
        partition = cast("int", message.partition())
        offset = cast("int", message.offset())
        self._journal.offsets.setdefault(topic, {})[str(partition)] = offset + 1

        outcome = self._intake.accept(RawRecord(topic, partition, offset, 0, message.value()), LATEST_NS)
        event = None
        if isinstance(outcome, RecordRefused):
            self._pending_dead_letters.append(outcome)
        else:
            event, _ = outcome

        # Only the archive's inputs carry their number. The others are answers of the executor or the gateway.
        input_number = header_of(message, INPUT_NUMBER_HEADER)
        if input_number is not None:
            self._inputs_by_number[int(input_number)] = event
        elif event is not None:
            self._queue_answer(event)

    def _queue_answer(self, event: Event) -> None:
        """Queue a fill by its time and arrival. Keep a verdict until the next step, when its question has been read."""
        if TOPIC_OF[type(event)] == "verdicts":
            self._unqueued_verdicts.append(cast("ModelEvent", event))
        else:
            self._fill_count += 1
            heappush(self._answers, Answer(_sort_key_of(event), self._fill_count, event))


def _sort_key_of(event: Event) -> SortKey:
    """Return where an event belongs in the journal: its time, and the rank that orders events of equal time."""
    is_market_data = TOPIC_OF[type(event)] in ("ticks", "bars")
    return SortKey(event.observed_at, MARKET_RANK if is_market_data else RANK_OF[type(event)])
