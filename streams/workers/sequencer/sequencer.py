"""The sequencer: merges the input topics into the journal of one partition, for the books of that partition.

A book's time comes from its journal, so clock events advance it only when the inputs contain nothing older.

Each sequencer refuses invalid commands and market data for its own books, so none has to decode all prices. The other
inputs are refused by only one: the sequencer of the first book that ever ran, which no later change affects. But its
clock may differ, so a sequencer that finds a record of its books in the future refuses that too. Sequencers that refuse
the same record write dead letters with the same id.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from logging import getLogger
from typing import Literal, NamedTuple

from confluent_kafka import KafkaException

from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.market import MARKET_EVENTS, BarClosed
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import CONTROL, FILL_TOPICS, FILLS, JOURNAL, TARGET_TOPICS, TARGETS, TOPICS
from quorum.streams.pace import TICK_NS
from quorum.streams.supervisor.monitoring.metrics import SequencerMeter
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.kafka.admin import deployment
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import newest_progress
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.transports.raw_records import RawRecord, local_record
from quorum.streams.workers.sequencer.clock import JournalClock
from quorum.streams.workers.sequencer.command_watch import CommandWatch
from quorum.streams.workers.sequencer.deletions import HALTING_TOPICS, deletion_alert, deletion_halt, may_affect
from quorum.streams.workers.sequencer.desk_lead import RECHECK_S, DeskLead
from quorum.streams.workers.sequencer.intake import (
    PUBLIC,
    InputHead,
    Intake,
    OrdinaryTicks,
    alert_about,
    head_of,
    is_in_the_future,
)
from quorum.streams.workers.sequencer.landmarks import is_from_executor, loss_alert
from quorum.streams.workers.sequencer.numbering import crash_alert
from quorum.streams.workers.sequencer.pace import MIN_INTERVAL_S, TRANSACTION_S, Pace
from quorum.streams.workers.sequencer.refused_fills import halts_after
from quorum.streams.workers.sequencer.registry import LOST_SETTINGS, Registry
from quorum.streams.workers.sequencer.routine_ticks import ROUTINE_INTERVAL_S, RoutineTicks
from quorum.streams.workers.sequencer.sharing import Readers, Subscription
from quorum.streams.workers.sequencer.writer import Journal
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.worker import JournalBatch

INPUTS = tuple(topic for topic in TOPICS if topic.is_input)
COMMANDS = tuple(topic for topic in INPUTS if topic.name == CONTROL)
SAVE_S = 60.0
"""Maximum time between writes of the input offsets, in seconds. With a book, clock events write them each second."""
SAVE_IN_BACKLOG_S = 2.0
"""The same in a backlog, which has no clock events. A silent journal would look as if no sequencer ran."""
WAIT_S = 0.5
NEVER = 1 << 63
log = getLogger("quorum.sequencer")


class _Deletion(NamedTuple):
    """A loss of unread input records that has halted a book."""

    topic: str
    reported_at: int


def books_to_decide(records: Sequence[Event], *, is_behind: bool) -> set[str]:
    """Return the books whose desk should decide right after these journal records, without waiting for more input.

    These are the books with a record other than market data and, unless the sequencer `is_behind`, those with a new
    price. Only the desk knows whether a price moves a stop or trips a breaker, and asking would cost a round trip.
    """
    books = {record.book for record in records if type(record) not in MARKET_EVENTS}
    if is_behind:
        return books

    # A desk knows a live bar by its delay, and then waits for the other instruments' bars of the same time. After a bar
    # without delay it would not wait, and would decide on only some of them.
    last_records = {record.book: record for record in records}
    for book, record in last_records.items():
        is_bar_without_delay = type(record) is BarClosed and record.observed_at <= record.occurred_at
        if not is_bar_without_delay:
            books.add(book)
    return books


def _misplaced_command_halt(command: Event, book: str, partition: int) -> DifferenceFound:
    """Build the event that halts a book because a command came in a partition of `control` other than 0.

    The command counts, since it may be a kill. But a resume may have overtaken a pause, and executors have not seen it.
    """
    fields = {
        "about": "order",
        "text": f"a {type(command).__name__} came in partition {partition} of {CONTROL}, perhaps out of order",
        "advice": "Make its sender write to partition 0, and repeat your last command with `quorum control`.",
    }
    return derived_event(DifferenceFound, command.id, "sequencer", 0, book=book, at=command.observed_at, **fields)


class Sequencer(WorkerService):
    """The only writer of a journal partition.

    Its methods collect the records of one Kafka transaction in a list named `journaled`.
    """

    def __init__(
        self,
        kafka: Kafka,
        partition: int,
        registry: Registry,
        *,
        start: Literal["earliest", "latest"] = "latest",
        clock: Callable[[], int] = time.time_ns,
        latest: Callable[[], int] = time.time_ns,
        pace: Pace | None = None,
        readers: Readers | None = None,
        commands: CommandWatch | None = None,
        strategies: AttachedStrategies | None = None,
    ) -> None:
        """Create a sequencer for the books of `registry`, which the caller has loaded and keeps up to date.

        `start` is where a new book begins to read its inputs: at the earliest available record, or with events observed
        after the book began. `clock` returns the time in ns, `latest` the latest time that senders may legitimately
        use. The sequencers of one worker share a `pace`, `readers` and `commands`. `strategies` are asked before
        each commit; without them, the books' strategies run elsewhere and answer on `targets`.
        """
        self._kafka = kafka
        self._partition = partition
        self._registry = registry
        self._start = start
        self._journal = Journal(kafka, partition)
        self._intake = Intake(())
        self._readers = readers or Readers()
        self._command_watch = commands or CommandWatch(kafka)
        self._strategies = strategies

        # Time
        self._worker_clock = clock
        self._latest_plausible_time = latest
        self._journal_clock = JournalClock(clock, 0)
        """The worker's time, unless the journal is ahead of it."""
        self._next_clock_at = 0
        """When the books' next regular clock events are due."""
        self._backlog_checked_at = 0
        """When the inputs were last known to have no older records."""
        self._pace = pace or Pace()
        self._routine_ticks = RoutineTicks()
        self._desk_lead = DeskLead(kafka, partition)
        self._gather_until_s = 0.0
        """Until when inputs are collected for the next transaction, by the monotonic clock."""
        self._written_s = 0.0
        """When the last transaction was committed, by the monotonic clock."""

        # Books
        self._registry_books: tuple[Book, ...] | None = None
        """The registry's running books when the following attributes were last updated."""
        self._books: dict[str, Book] = {}
        """The books of this partition."""
        self._start_times: dict[str, int] = {}
        """The same books, each with the time from which it receives market data and texts."""
        self._instruments: set[str] = set()
        """The instruments of this partition's books."""
        self._all_book_names: set[str] = set()
        """The books of all partitions, running or retired."""
        self._writes_shared_dead_letters = False
        """Whether this is the one sequencer that reports invalid records on behalf of all sequencers."""
        self._last_deletions: dict[str, _Deletion] = {}
        """By book, the loss of input records that has last halted it."""

        # Output
        self._dead_letters: list[RecordRefused] = []
        self._alerts: list[AlertRaised] = []
        self._meter = SequencerMeter(partition)
        self.journaled_count = 0
        """The number of journal records written since the start."""
        self.refused_count = 0
        self.waits_for: list[str] = []
        """The books for whose desk prices are held back. Any thread may read it."""

    def next_offsets(self) -> dict[PartitionId, int]:
        """Return the next offset to read in each input partition; nothing without books. Any thread may call this."""
        return self._journal.next_offsets() if self._books else {}

    def turns(self) -> Turns:
        """Merge the input topics into this partition's journal. It yields between steps, so the worker can stop it.

        Raises KafkaError or KafkaException if the cluster fails or another sequencer has taken over.
        """
        # A book's first record brings its settings. If it has more, the topic `books` should know them by now.
        self._journal.load_seqs_and_offsets()
        known_books = self._names_in_registry(self._registry.books)
        for book, seq in self._journal.seqs.items():
            if seq > 1 and book not in known_books:
                log.error("a book gets no prices: %s", LOST_SETTINGS, extra={"book": book})

        # A partition with nothing to do keeps its journal closed until a command comes, which may start a book.
        while True:
            yield 0
            self._refresh_books()
            if not self._has_books_or_writes_shared_dead_letters():
                yield from self._await_command()
            yield from self._sequence()

    # The books of this partition

    def _names_in_registry(self, running: Sequence[Book]) -> set[str]:
        """Return the names of all books of any partition: the `running` ones, the retired and the unreadable ones."""
        return {*(book.name for book in running), *self._registry.retired, *self._registry.unreadable}

    def _has_books_or_writes_shared_dead_letters(self) -> bool:
        """Return whether this partition must read more than commands: it has books, or writes shared dead letters."""
        return bool(self._start_times) or self._writes_shared_dead_letters

    def _refresh_books(self) -> None:
        """Update this partition's books from the registry, if the running books have changed."""
        running = self._registry.books
        if running is self._registry_books:
            return
        first_book = self._registry.first_book
        self._registry_books = running

        # Desk and executor restore every book that the journal's checkpoint names, so retired ones must leave it.
        for name in self._registry.retired & self._journal.seqs.keys():
            del self._journal.seqs[name]

        self._all_book_names = self._names_in_registry(running)
        assigned = [book for book in running if partition_of(book.name) == self._partition]
        self._books = {book.name: book for book in assigned}
        self._start_times = {name: self._start_times.get(name, self._start_time(name)) for name in self._books}
        self._instruments = {instrument.id for book in assigned for instrument in book.instruments}
        self._routine_ticks = RoutineTicks(assigned)

        # The sequencer of the first book that ever ran refuses invalid records for all, so it must know every book.
        self._writes_shared_dead_letters = bool(first_book) and partition_of(first_book) == self._partition
        validated_books = running if self._writes_shared_dead_letters else assigned
        self._intake.running_books = running
        self._intake.set_books(validated_books, self._journal.seqs, self._registry.retired)

    def _start_time(self, book: str) -> int:
        """Return the time from which a book receives market data and texts; 0 if it receives all."""
        if self._start == "earliest":
            return 0
        started_at = self._registry.started_at(book)
        if started_at > 0:
            return started_at

        # The topic `books` does not say when it began. A book with a journal continues, and a new one starts now.
        return 0 if book in self._journal.seqs else self._journal_clock()

    def _await_command(self) -> Turns:
        """Wait until this partition has an unread command, a book, or the task of writing the shared dead letters.

        It yields meanwhile, so the worker can stop it.
        """
        command_offsets = self._journal.offsets.get(CONTROL, {})
        with self._command_watch.keep_connected_for(self._partition):
            while True:
                yield 0
                if self._command_watch.wait_for_command(self._partition, command_offsets):
                    return
                self._refresh_books()
                if self._has_books_or_writes_shared_dead_letters():
                    return

    def _is_for_partition(self, head: InputHead) -> bool:
        """Return whether a record names a book of this partition. The name is empty if it cannot be decoded."""
        return partition_of(head.named_book) == self._partition

    # Opening and closing the journal

    def _sequence(self) -> Turns:
        """Take the journal over and write it, yielding before each transaction so that the worker can stop it.

        With books, this reads all inputs until the last book has retired. Without, it reads only the pending commands.
        """
        reads_all_inputs = self._take_over()
        inputs = Subscription(
            self._kafka,
            self._readers,
            INPUTS if reads_all_inputs else COMMANDS,
            self._journal.offsets,
            self._is_relevant,
            self._worker_clock,
            self._journal.furthest_read_offsets,
        )
        try:
            self._backlog_checked_at = self._journal_clock()
            inputs.connect(self._start)
            while True:
                # The subscription ends when a first book starts or the last one retires, or with nothing left to read.
                self._refresh_books()
                needs_other_topics = self._has_books_or_writes_shared_dead_letters() != reads_all_inputs
                has_read_all_commands = not reads_all_inputs and not inputs.is_behind
                if needs_other_topics or has_read_all_commands:
                    break
                yield 0
                self._journal_inputs(inputs)
            self._record_shutdown()  # the caller opens the journal again for the next book
        except GeneratorExit:  # the worker stops
            self._record_shutdown()
            raise
        finally:
            inputs.close()
            self._journal.close()

    def _take_over(self) -> bool:
        """Open the journal, and restore its books, time and offsets. Return whether to read more than commands."""
        self._open_journal()
        self._registry_books = None  # forces a refresh, because the books depend on the journal's checkpoint
        self._refresh_books()
        reads_all_inputs = self._has_books_or_writes_shared_dead_letters()

        self._raise_if_journal_is_lost()
        self._report_crash()
        self._desk_lead = DeskLead(self._kafka, self._partition)

        # The books' time must not go back, even if this worker's clock is behind that of the previous writer.
        newest_record_at = max(self._journal.last_times.values(), default=0)
        self._journal_clock = JournalClock(self._worker_clock, newest_record_at)

        # The partition has no books now. One that starts here later must neither read stale inputs nor miss its first.
        if not reads_all_inputs:
            self._set_offsets_for_future_book()
        return reads_all_inputs

    def _open_journal(self) -> None:
        """Take the journal over from any other writer, and find out where its inputs continue."""
        self._intake.deployment = deployment(self._kafka)
        journaled_checksums = self._journal.open()
        self._intake.remember(journaled_checksums)  # so that an input that is sent again counts once
        self._meter.resume(self._journal.seqs)

        # If a topic was recreated or restored meanwhile, the saved offsets would skip new fills or commands.
        self._journal.rewind_replaced_fills(self._books, journaled_checksums, self._worker_clock())
        has_lost_commands = self._journal.rewind_replaced_commands(
            self._books, journaled_checksums, self._worker_clock()
        )
        if has_lost_commands:
            self._alerts += [loss_alert(CONTROL, book, self._worker_clock()) for book in self._books]
            self._commit([])  # a partition without books may write nothing else that would save the offset

    def _raise_if_journal_is_lost(self) -> None:
        """Raise KafkaError if the journal is empty but a desk has processed records of it.

        The books would otherwise start over.
        """
        if self._journal.seqs:
            return
        progress_by_book = newest_progress(self._kafka, self._partition, self._start_times)
        if progress_by_book:
            book, progress = next(iter(progress_by_book.items()))  # one book is proof enough
            raise KafkaError(
                f"topic {JOURNAL}, partition {self._partition} is empty, but a desk has processed entry "
                f"{progress.seq:,} of {book}; restore the topic with `quorum ops lake restore`, or rename the book"
            )

    def _report_crash(self) -> None:
        """Queue a warning for each book if the previous sequencer ended without recording its shutdown."""
        journal = self._journal
        if not journal.has_shut_down:
            for book in sorted(self._books.keys() & journal.last_times.keys()):
                self._alerts.append(crash_alert(book, journal.last_times[book], self._worker_clock()))
        journal.has_shut_down = False

    def _set_offsets_for_future_book(self) -> None:
        """Set the input offsets of a partition without books to where its next book should begin."""
        # The next book must not read the inputs from the time since the last one retired.
        offsets = self._journal.offsets
        if self._registry.retired.issuperset(self._journal.seqs):
            for topic in offsets.keys() - {CONTROL}:
                del offsets[topic]
        if self._start != "latest":
            return

        # A strategy or a venue's executor may write as soon as a book has started, before this sequencer learns of it.
        # So the book reads fills and targets from where they end now, before its first record.
        topics_without_offset = [topic for topic in (*FILL_TOPICS, *TARGET_TOPICS) if not offsets.get(topic)]
        if topics_without_offset:
            bounds = bounds_of(self._kafka, current_partitions(self._kafka, topics_without_offset))
            for (topic, number), (_, end_offset) in bounds.items():
                offsets.setdefault(topic, {})[str(number)] = end_offset

    def _record_shutdown(self) -> None:
        """Leave a record by which the next sequencer knows that this one has not crashed."""
        self._journal.has_shut_down = True
        with suppress(KafkaError, KafkaException):  # another has taken over, or the cluster is gone
            self._journal.write([])

    # One transaction

    def _journal_inputs(self, inputs: Subscription) -> None:
        """Journal the available inputs, add clock events if they are due, and write everything in one transaction."""
        # 1. Read.
        raw_records = self._collect_inputs(inputs)
        now = self._journal_clock()
        self._gather_until_s = time.monotonic() + TRANSACTION_S  # also if all records are for other partitions

        # While the journal is ahead of the clock, the true time is unknown, so no input counts as from the future.
        latest_plausible = NEVER if self._journal_clock.is_ahead else self._latest_plausible_time()

        # 2. Accept or refuse each input.
        journaled: list[Event] = []
        seqs_before = dict(self._journal.seqs)
        if inputs.partitions_with_deletions:
            self._report_deletions(inputs.partitions_with_deletions, now, journaled)
            inputs.partitions_with_deletions.clear()
        self._journal_or_refuse_all(raw_records, now, latest_plausible, journaled)
        busy_book_count = len(self._journal.seqs.items() - seqs_before.items())  # the books that have got records

        # 3. Let the desks decide, and the strategies answer.
        self._append_clock_events(inputs, now, journaled)
        if journaled and not inputs.is_behind:
            self._ask_strategies(journaled, now, latest_plausible)
        self._meter.processed([raw.topic for raw in raw_records])
        for topic in inputs.unread_topics:
            self._meter.count_input_without_book(topic)
        inputs.unread_topics.clear()

        # 4. Commit, and find out how long to gather inputs for the next transaction.
        # Only the commit is timed, because gathering inputs for longer saves commits but no work on records.
        began_s = time.monotonic()
        has_backlog = inputs.is_behind or bool(self.waits_for)
        is_checkpoint_due = began_s > self._written_s + (SAVE_IN_BACKLOG_S if has_backlog else SAVE_S)
        if journaled or self._dead_letters or self._alerts or is_checkpoint_due:
            self._commit(journaled)
        if busy_book_count > 0:
            self._gather_until_s = self._pace.reserve(began_s, self._written_s - began_s, busy_book_count)

    def _collect_inputs(self, inputs: Subscription) -> list[RawRecord]:
        """Return the input records for the next transaction. While only routine ticks come, read on for a while."""
        records = self._poll_inputs(inputs)
        new_records = records
        while new_records and not inputs.is_behind and self._routine_ticks.register(new_records, time.monotonic()):
            until_clock_event_s = (self._next_clock_at - self._journal_clock()) / NS_PER_S
            wait_s = min(self._written_s + ROUTINE_INTERVAL_S - time.monotonic(), until_clock_event_s)
            if wait_s < MIN_INTERVAL_S or self.waits_for:
                break
            new_records = inputs.poll(wait_s, MIN_INTERVAL_S, self._instruments)
            records += new_records
        return records

    def _poll_inputs(self, inputs: Subscription) -> list[RawRecord]:
        """Return the input records that have come.

        A sequencer that is not behind first lets inputs gather, so that it needs fewer transactions. If none have come,
        it waits for one, but no longer than until its next clock event.
        """
        # The sequencer that refuses invalid records for all also counts the prices that no book reads.
        inputs.counts_unread_outside = self._intake.instruments if self._writes_shared_dead_letters else None

        # Inputs that are in the journal can no longer be overtaken, so they stay out while the desk is far behind.
        self._desk_lead.refresh(self._journal.seqs)
        self.waits_for = self._desk_lead.slow_books
        if self.waits_for:
            self._journal.waits_for = self.waits_for
            return inputs.poll_urgent(RECHECK_S, self._instruments)

        wait_s = WAIT_S
        gather_s = 0.0
        if not inputs.is_behind:
            until_clock_event_s = (self._next_clock_at - self._journal_clock()) / NS_PER_S
            wait_s = min(max(until_clock_event_s, 0.0), WAIT_S)
            gather_s = max(self._gather_until_s - time.monotonic(), 0.0)
        return inputs.poll(wait_s, gather_s, self._instruments)

    def _append_clock_events(self, inputs: Subscription, now: int, journaled: list[Event]) -> None:
        """Append clock events to `journaled`, because only those make a desk place orders.

        Every `TICK_NS`, all books get one that moves their time to `now`, unless older records are left on the inputs.
        Otherwise, the books whose new records may call for orders get one that ends the moment and leaves the time.
        """
        self._refresh_is_behind_if_delayed(inputs, now)
        if not inputs.is_behind and now >= self._next_clock_at:
            for book in self._books:
                self._journal.append_clock(book, now, journaled)
            self._next_clock_at = now - now % TICK_NS + TICK_NS
        else:
            for book in sorted(books_to_decide(journaled, is_behind=inputs.is_behind) & self._books.keys()):
                self._journal.end_moment(book, journaled)

    def _refresh_is_behind_if_delayed(self, inputs: Subscription, now: int) -> None:
        """Ask Kafka where the inputs end if this sequencer was held up, so that `inputs.is_behind` can be trusted."""
        if inputs.is_behind:
            return
        # A clock event that passed waiting prices by more would look like a gap in the data.
        was_delayed = now - self._backlog_checked_at > 2 * TICK_NS
        if was_delayed:
            inputs.refresh_is_behind()
        self._backlog_checked_at = now

    def _ask_strategies(self, journaled: list[Event], now: int, latest_plausible: int) -> None:
        """Show the uncommitted records in `journaled` to the strategies, and append their answers to that list.

        A bar and its answer are then committed together, which saves a round trip through the topic `targets`.
        """
        if self._strategies is None:
            return

        # The answers are validated like those that come on `targets`.
        input_count = len(journaled)
        for answer in self._strategies.ask(journaled):
            raw = local_record(TARGETS, answer, self._partition, now)
            self._journal_or_refuse(raw, now, latest_plausible, journaled)

        # A clock event makes each desk decide on its answers at once.
        answered_books = {record.book for record in journaled[input_count:]}
        for book in sorted(answered_books):
            self._journal.end_moment(book, journaled)

    def _report_deletions(self, partitions: Sequence[PartitionId], now: int, journaled: list[Event]) -> None:
        """Alert each book that may have lost records in these input partitions, and halt it after a critical loss.

        The halts are appended to `journaled`, so that they are committed with the offsets that skip the loss.
        """
        journal = self._journal
        for book in journal.seqs:
            topics = {topic for topic, number in partitions if may_affect(self._books.get(book), topic, number)}
            for topic in sorted(topics):
                self._alerts.append(deletion_alert(topic, book, now))

                # Without a fill or a command, the book may be wrong about its positions, or may have missed a kill.
                if topic in HALTING_TOPICS:
                    self._last_deletions[book] = _Deletion(topic, reported_at=self._worker_clock())
                    halt = deletion_halt(topic, book, journal.seqs[book], journal.last_times.get(book, now))
                    journal.append(halt, book, now, journaled)

    def _halt_again_if_resumed_early(self, resume: BookResumed, book: str, journaled: list[Event]) -> None:
        """Append another halt to `journaled` if the operator sent `resume` before a deletion of inputs was reported.

        The operator could not know of that loss, so the resume must not lift its halt.
        """
        deletion = self._last_deletions.get(book)
        if deletion is not None and resume.observed_at < deletion.reported_at:
            journal = self._journal
            halt = deletion_halt(deletion.topic, book, journal.seqs[book], journal.last_times[book])
            journaled.append(journal.next_record(halt, book))

    def _is_relevant(self, topic: str, head: InputHead) -> bool:
        """Return whether this sequencer must decode an input other than market data, for its books or to refuse it.

        Texts that no book reads are counted in the metrics.
        """
        if topic in PUBLIC:  # texts and series, which go to every book that reads their key, or invalid records
            is_unread = self._intake.is_unread(topic, head)
            if is_unread and self._writes_shared_dead_letters:  # that sequencer also counts for all
                self._meter.count_input_without_book(topic)
            return not is_unread

        if topic == CONTROL:
            return self._is_for_partition(head)

        # A fill that names no known book may still be for one of this partition's, which it must then halt.
        is_stray_fill = topic == FILLS and head.named_book not in self._all_book_names
        return self._writes_shared_dead_letters or is_stray_fill or self._intake.is_active_book(head.named_book)

    def _journal_or_refuse_all(
        self, raw_records: Sequence[RawRecord], now: int, latest_plausible: int, journaled: list[Event]
    ) -> None:
        """Validate inputs, and append them to `journaled` for this partition's books. Ordinary ticks go in runs."""
        for item in self._intake.accept_ordinary_ticks(raw_records, now):
            if not isinstance(item, OrdinaryTicks):
                self._journal_or_refuse(item, now, latest_plausible, journaled)
                continue

            # A book gets the ticks from its start on. Those of other partitions have no start time here.
            for book, ticks in item.by_book.items():
                start_time = self._start_times.get(book, NEVER)
                ticks_since_start = [tick for tick in ticks if tick.observed_at >= start_time]
                if ticks_since_start:
                    self._journal.append_ticks(ticks_since_start, book, now, journaled)

    def _journal_or_refuse(self, raw: RawRecord, now: int, latest_plausible: int, journaled: list[Event]) -> None:
        """Validate an input, and append it to `journaled` for each of this partition's books that it concerns.

        An input is refused if it is invalid, a duplicate, or dated after the time `latest_plausible`.
        """
        accepted = self._intake.accept(raw, now, latest_plausible)
        if isinstance(accepted, RecordRefused):
            self._queue_dead_letter(raw, accepted, max(now, latest_plausible))
            self._halt_if_fill_was_refused(accepted, now, journaled)
            return
        event, books = accepted

        # Market data and texts go to each book that reads them and had begun by then.
        if raw.topic in PUBLIC:
            for book in books:
                if event.observed_at >= self._start_times.get(book, NEVER):
                    self._journal.append(event, book, now, journaled)
            return

        # Any other input names one book.
        book = books[0]
        if partition_of(book) != self._partition:
            return
        self._journal.append(event, book, now, journaled, raw.oldest_overtaken_at)

        # The executor recovers from its book's partition of `fills`, and must notice if its newest record is lost.
        is_in_books_partition = raw.topic == FILLS and raw.partition == self._partition
        if is_in_books_partition and is_from_executor(event, self._books.get(event.book)):
            self._journal.remember_executor_record(book, event.id, raw.offset)

        if type(event) is BookResumed:
            self._halt_again_if_resumed_early(event, book, journaled)

        # Commands are in order only if all of them come in partition 0.
        if raw.topic == CONTROL and raw.partition != 0:
            halt = _misplaced_command_halt(event, book, raw.partition)
            journaled.append(self._journal.next_record(halt, book))

    def _halt_if_fill_was_refused(self, letter: RecordRefused, now: int, journaled: list[Event]) -> None:
        """Append a halt to `journaled` for each book whose fill this dead letter may contain: money may have moved."""
        for halt in halts_after(letter, list(self._books.values()), self._all_book_names, self._journal.last_times):
            self._journal.append(halt, halt.book, now, journaled)

    def _queue_dead_letter(self, raw: RawRecord, letter: RecordRefused, latest_plausible: int) -> None:
        """Queue a refused input's dead letter and any alert about it, unless that is another sequencer's task.

        `latest_plausible` is the latest time that could be true.
        """
        head = head_of(raw.value)
        book = head.named_book

        # A new book's strategy may answer before this sequencer has heard of the book. If the book belongs to another
        # partition, the answer may well be valid there, so it gets no dead letter here.
        is_strategy_answer = raw.topic == TARGETS and letter.key.startswith(f"{book}/")  # its id begins with the book
        if is_strategy_answer:
            is_known_or_assigned = self._intake.is_active_book(book) or self._is_for_partition(head)
            if not is_known_or_assigned:
                return

        # Several sequencers may refuse the same record, so normally one of them writes the dead letters for all. There
        # are two exceptions. Commands and prices are left to the sequencers of the books that they concern. And clocks
        # differ, so this sequencer may be the only one to find that a record is from the future.
        is_from_the_future = is_in_the_future(raw.topic, head.observed_at, latest_plausible)
        is_command_or_price = raw.topic == CONTROL or head.is_market_data_on(raw.topic)
        if self._writes_shared_dead_letters or is_command_or_price or is_from_the_future:
            self._dead_letters.append(letter)
            alert = alert_about(letter, self._intake.book_to_alert(raw.topic, book))
            if alert:
                self._alerts.append(alert)

    def _commit(self, journaled: list[Event]) -> None:
        """Publish the queued dead letters and alerts, and commit journal records together with the input offsets."""
        for book in self._journal.pop_books_with_lost_fills():
            self._alerts.append(loss_alert(FILLS, book, self._journal_clock()))
        self._journal.write(journaled, [*self._dead_letters, *self._alerts])
        self._written_s = time.monotonic()
        if journaled and self._strategies:
            self._journal.await_readable()  # what they save and publish must not rest on a transaction that hangs
            self._strategies.on_commit(JournalBatch(journaled, self._journal.end_offset))

        self._desk_lead.on_commit(journaled, self._journal.seqs)
        self.journaled_count += len(journaled)
        self.refused_count += len(self._dead_letters)
        self._meter.wrote(self._journal.seqs, self._dead_letters)
        self._dead_letters.clear()
        self._alerts.clear()
