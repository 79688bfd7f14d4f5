"""The sequencer: merges the input topics into the journal of one partition, for the books of that partition.

A book's time comes from its journal, so clock events advance it only when the inputs contain nothing older.

Each sequencer refuses invalid commands and market data for its own books, so none has to decode all prices. The other
inputs are refused by only one: the sequencer of the first book that ever ran, which no later change affects. But its
clock may differ, so a sequencer that finds a record of its own books in the future refuses that too. Sequencers that
refuse the same record write letters with the same id.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from logging import getLogger
from statistics import median_low
from typing import Literal

from confluent_kafka import KafkaException

from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.market import MARKET_EVENTS, BarClosed
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import CONTROL, FILL_TOPICS, FILLS, JOURNAL, TARGET_TOPICS, TARGETS, TOPICS
from quorum.streams.pace import BEHIND_NS, TICK_NS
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
from quorum.streams.workers.sequencer.deletions import HALTING, deletion_alert, deletion_halt, may_affect
from quorum.streams.workers.sequencer.entries import crash_alert
from quorum.streams.workers.sequencer.intake import PUBLIC, Intake, RecordHead, alert_about, head_of, is_in_the_future
from quorum.streams.workers.sequencer.landmarks import is_from_executor, loss_alert
from quorum.streams.workers.sequencer.refused_fills import halts_after
from quorum.streams.workers.sequencer.registry import LOST_SETTINGS, Registry
from quorum.streams.workers.sequencer.sharing import Readers, Subscription
from quorum.streams.workers.sequencer.writer import Journal
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.worker import JournalBatch

TRANSACTION_S = 0.005
"""Minimum time, in seconds, that each transaction reserves on the schedule that a worker's sequencers share."""
BOOK_S = 0.000_4
"""Extra seconds that a transaction reserves for each book that has new inputs."""
GATHER_S = 0.01
"""Minimum time from the start of one transaction to the sequencer's next turn, in seconds."""
MAX_WAIT_S = 0.25
"""Maximum time from the start of one transaction to the sequencer's next turn, in seconds."""
MAX_YIELD_S = 0.1
"""Maximum wait, in seconds, that slow transactions can cause.

Slowness usually means a busy machine, but a distant broker is slow on an idle machine too.
"""
RECENT = 8
"""Number of recent transactions whose median duration is used to estimate how busy the machine is."""
INPUTS = tuple(topic for topic in TOPICS if topic.is_input)
COMMANDS = tuple(topic for topic in INPUTS if topic.name == CONTROL)
SAVE_S = 60.0
"""Maximum time between writes of the input positions, in seconds. With a book, clock events write them each second."""
WAIT_S = 0.5
NEVER = 1 << 63
log = getLogger("quorum.sequencer")


class Pace:
    """The schedule of a worker's transactions. Any thread may use it.

    Broker, desk and executor pay for each transaction, and for each book in it, however few records it has. So each
    transaction reserves time on a schedule that the sequencers share, and its sequencer gathers inputs until that time
    is over. One busy book gets 100 transactions a second; 200 books in eight partitions get 8 each.
    """

    def __init__(self) -> None:
        """Start with nothing reserved."""
        self._free_at_s = 0.0
        self._took_s = deque[float](maxlen=RECENT)
        self._lock = threading.Lock()

    def reserve(self, began_s: float, took_s: float, books: int) -> float:
        """Account for a Kafka transaction, and return the time before which its sequencer should not start the next.

        The transaction began at `began_s`, took `took_s`, and had inputs for `books` books. Times are in seconds. If it
        was as slow as most recent ones, it reserves nearly twice what they took, so a busy machine gets fewer and
        larger ones. A single slow one, as when the broker pauses, reserves no more than usual.
        """
        with self._lock:
            self._took_s.append(took_s)
            usual_s = min(took_s, median_low(self._took_s))

            # The reservation follows the earlier ones. It is the longer of a fixed cost and what slowness calls for.
            free_s = max(self._free_at_s, began_s)
            fixed_s = free_s + TRANSACTION_S + BOOK_S * books
            yielded_s = min(free_s + 2 * usual_s - GATHER_S, began_s + MAX_YIELD_S)
            self._free_at_s = min(max(fixed_s, yielded_s), began_s + MAX_WAIT_S)
            return max(self._free_at_s, began_s + GATHER_S)


def undecided(records: Sequence[Event], *, is_behind: bool) -> set[str]:
    """Return the books whose desk should decide right after these journal records, without waiting for more input.

    These are the books with a record other than market data and, unless the sequencer `is_behind`, those with a new
    price. Only the desk knows whether a price moves a stop or trips a breaker, and asking would cost a round trip.
    """
    books = {record.book for record in records if type(record) not in MARKET_EVENTS}
    if is_behind:
        return books

    # A bar observed exactly at its close does not count, because the desk would then not wait for other instruments'
    # bars of the same time.
    newest = {record.book: record for record in records}
    return books | {
        book
        for book, record in newest.items()
        if type(record) is not BarClosed or record.observed_at > record.occurred_at
    }


def _halt_after(command: Event, book: str, partition: int) -> DifferenceFound:
    """Return the journal record that halts a book after a command outside partition 0.

    The command counts, since it may be a kill. But a resume may have overtaken a pause, and executors have not seen it.
    """
    fields = {
        "about": "order",
        "text": f"a {type(command).__name__} came in partition {partition} of {CONTROL}, perhaps out of order",
        "advice": "Make its sender write to partition 0, and repeat your last command with `quorum control`.",
    }
    return derived_event(DifferenceFound, command.id, "sequencer", 0, book=book, at=command.observed_at, **fields)


class Sequencer(WorkerService):
    """The only writer of a journal partition."""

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
        self._steady = clock
        self._latest = latest
        self._clock = JournalClock(clock, 0)
        self._journal = Journal(kafka, partition)
        self._intake = Intake(())
        self._known_books: tuple[Book, ...] | None = None
        self._books: dict[str, Book] = {}
        self._all_names: set[str] = set()
        """The books of all partitions, running or retired."""
        self._start_times: dict[str, int] = {}
        """This partition's books, each with the time in ns from which it receives market data and texts."""
        self._instruments: set[str] = set()
        """The instruments of this partition's books."""
        self._refuses_for_all = False
        """Whether this sequencer refuses records on behalf of all sequencers."""
        self._letters: list[RecordRefused] = []
        self._alerts: list[AlertRaised] = []
        self._deletions: dict[str, tuple[str, int]] = {}
        """By book, the topic whose deleted records have last halted it, and when, in ns."""
        self._next_clock_at = 0
        """When the books' next regular clock events are due, in ns."""
        self._current_at = 0
        """When the inputs were last checked for older records, in ns."""
        self._pace = pace or Pace()
        self._readers = readers or Readers()
        self._commands = commands or CommandWatch(kafka)
        self._strategies = strategies
        self._gather_until_s = 0.0
        self._written_s = 0.0
        self._meter = SequencerMeter(partition)
        self.entries = 0
        """Journal records written since the start."""
        self.refused = 0

    def turns(self) -> Turns:
        """Merge the input topics into this partition's journal, until stopped.

        Raises KafkaError or KafkaException if the cluster fails or another sequencer has taken over.
        """
        self._journal.read_position()
        known = {*(book.name for book in self._registry.books), *self._registry.retired, *self._registry.unreadable}
        for name, seq in self._journal.seqs.items():
            if seq > 1 and name not in known:
                log.error("a book gets no prices: %s", LOST_SETTINGS, extra={"book": name})

        while True:
            yield 0
            if not self._is_needed():
                yield from self._await_command()
            yield from self._sequence()

    def _is_needed(self) -> bool:
        """Return whether this partition has more to do than wait for commands."""
        self._update_books()
        return bool(self._start_times) or self._refuses_for_all

    def _update_books(self) -> None:
        """Update the books of this partition if the running books have changed."""
        books = self._registry.books
        if books is self._known_books:
            return
        first_book = self._registry.first_book
        self._known_books = books
        for name in self._registry.retired & self._journal.seqs.keys():
            del self._journal.seqs[name]  # desk and executor restore every book named here

        self._all_names = {*(book.name for book in books), *self._registry.retired, *self._registry.unreadable}
        assigned = [book for book in books if partition_of(book.name) == self._partition]
        self._books = {book.name: book for book in assigned}
        self._start_times = {name: self._start_times.get(name, self._start_time(name)) for name in self._books}
        self._instruments = {instrument.id for book in assigned for instrument in book.instruments}

        # The sequencer that refuses records for all must know every book.
        self._refuses_for_all = bool(first_book) and partition_of(first_book) == self._partition
        self._intake.running = books
        self._intake.set_books(books if self._refuses_for_all else assigned, self._journal.seqs, self._registry.retired)

    def _start_time(self, book: str) -> int:
        """Return the time in ns from which a book receives market data and texts."""
        if self._start == "earliest":
            return 0
        return self._registry.started_at(book) or (0 if book in self._journal.seqs else self._clock())

    def _await_command(self) -> Turns:
        """Wait until there is something to do."""
        offsets = self._journal.offsets.get(CONTROL, {})
        with self._commands.used_by(self._partition):
            while True:
                yield 0
                if self._commands.wait_for_command(self._partition, offsets) or self._is_needed():
                    return

    def _is_for_partition(self, command: RecordHead) -> bool:
        """Return whether a command is for this partition. The name is empty in a command that cannot be decoded."""
        return partition_of(command.name) == self._partition

    def _sequence(self) -> Turns:
        """Write the journal as long as there are books; without books, only until the pending commands are written."""
        self._open_journal()
        self._known_books = None  # the books are updated again, now that the journal is open
        needed = self._is_needed()
        self._check_journal()
        self._report_crash()
        self._clock = JournalClock(self._steady, max(self._journal.last.values(), default=0))

        # Without books, only commands are read. The other offsets are set to where the next book should begin.
        offsets = self._journal.offsets
        if not needed and self._registry.retired.issuperset(self._journal.seqs):
            for topic in offsets.keys() - {CONTROL}:
                del offsets[topic]  # the next book begins later than the last one ended
        if not needed and self._start == "latest":
            self._mark_answers()

        topics = INPUTS if needed else COMMANDS
        passed = self._journal.passed
        inputs = Subscription(self._kafka, self._readers, topics, offsets, self._is_relevant, self._steady, passed)
        try:
            self._current_at = self._clock()
            inputs.begin(self._start)
            while self._is_needed() == needed and (needed or inputs.is_behind):
                yield 0
                self._turn(inputs)
            self._shut_down()  # it opens the journal again for its next book
        except GeneratorExit:
            self._shut_down()
            raise
        finally:
            inputs.close()
            self._journal.close()
            self._meter.forget()

    def _shut_down(self) -> None:
        """Leave a record by which the next sequencer knows that this one has not crashed."""
        self._journal.has_shut_down = True
        with suppress(KafkaError, KafkaException):  # another has taken over, or the cluster is gone
            self._journal.write([])

    def _report_crash(self) -> None:
        """Warn the books whose last sequencer has died, or has lost the cluster."""
        journal = self._journal
        if not journal.has_shut_down:
            books = sorted(self._books.keys() & journal.last.keys())
            self._alerts += [crash_alert(book, journal.last[book], self._steady()) for book in books]
        journal.has_shut_down = False

    def _open_journal(self) -> None:
        """Take the journal over, and find out where its inputs continue."""
        self._intake.deployment = deployment(self._kafka)
        recalled = self._journal.open()
        self._intake.remember(recalled)
        self._meter.resume(self._journal.seqs)

        self._journal.rewind_replaced_fills(self._books, recalled, self._steady())
        if self._journal.rewind_replaced_commands(self._books, recalled, self._steady()):
            self._alerts += [loss_alert(CONTROL, book, self._steady()) for book in self._books]
            self._write([])  # a partition without books takes no turn that would save the offset

    def _mark_answers(self) -> None:
        """Save where fills and targets end before a book's first record, because the book reads them from there.

        A strategy or a venue's executor may write as soon as the book has started, before this sequencer learns of it.
        """
        offsets = self._journal.offsets
        unmarked = [topic for topic in (*FILL_TOPICS, *TARGET_TOPICS) if not offsets.get(topic)]
        if unmarked:
            bounds = bounds_of(self._kafka, current_partitions(self._kafka, unmarked))
            for (topic, n), (_, end) in bounds.items():
                offsets.setdefault(topic, {})[str(n)] = end

    def _check_journal(self) -> None:
        """Raise KafkaError if the journal is empty but a desk has processed records of it.

        The books would otherwise start over.
        """
        if self._journal.seqs:
            return
        lost = newest_progress(self._kafka, self._partition, self._start_times)
        for name, progress in lost.items():
            raise KafkaError(
                f"topic {JOURNAL}, partition {self._partition} is empty, but a desk has processed entry "
                f"{progress.seq:,} of {name}; restore the topic with `quorum ops lake restore`, or rename the book"
            )

    # One turn

    def _turn(self, inputs: Subscription) -> None:
        """Journal the available inputs, add clock events if they are due, and write everything in one transaction."""
        # 1. Read. A sequencer that is not behind first gathers inputs, and waits no longer than its next clock event.
        wait_s = WAIT_S
        gather_s = 0.0
        if not inputs.is_behind:
            wait_s = min(max((self._next_clock_at - self._clock()) / NS_PER_S, 0.0), WAIT_S)
            gather_s = max(self._gather_until_s - time.monotonic(), 0.0)
        raw_records = inputs.poll(wait_s, gather_s, None if self._refuses_for_all else self._instruments)
        now = self._clock()
        self._gather_until_s = time.monotonic() + TRANSACTION_S  # also if all records are for other partitions
        latest = NEVER if self._clock.is_ahead else self._latest()

        # 2. Accept or refuse each input.
        journaled: list[Event] = []
        seqs_before = dict(self._journal.seqs)
        if inputs.deleted:
            self._report_deleted(inputs.deleted, now, journaled)
            inputs.deleted.clear()
        for raw in raw_records:
            self._process(raw, now, latest, journaled)
        busy_books = len(self._journal.seqs.items() - seqs_before.items())

        # 3. Clock events that move the time wait until no older records are left on the inputs. But only a clock event
        # makes a desk place orders, so one follows at once after any input that may call for some.
        if self._is_current(inputs, now) and now >= self._next_clock_at:
            for book in self._start_times:
                self._journal.append_clock(book, now, journaled)
            self._next_clock_at = now - now % TICK_NS + TICK_NS
            self._meter.lags(inputs.lags())
        else:
            for book in sorted(undecided(journaled, is_behind=inputs.is_behind) & self._start_times.keys()):
                self._journal.end_moment(book, journaled)
        if journaled and not inputs.is_behind:
            self._ask_strategies(journaled, now, latest)
        self._meter.processed(raw.topic for raw in raw_records)

        # 4. Write, and find out how long to gather inputs in the next turn.
        began_s = time.monotonic()  # after the records: fewer transactions would not make those cheaper
        is_save_due = began_s > self._written_s + SAVE_S
        if journaled or self._letters or self._alerts or is_save_due:
            self._write(journaled)
        if busy_books:
            self._gather_until_s = self._pace.reserve(began_s, self._written_s - began_s, busy_books)

    def _ask_strategies(self, journaled: list[Event], now: int, latest: int) -> None:
        """Add the strategies' answers to the records that they answer, and let the desks decide on them at once."""
        if self._strategies is None:
            return
        asked = len(journaled)
        for answer in self._strategies.ask(journaled):
            self._process(local_record(TARGETS, answer, self._partition, now), now, latest, journaled)
        for book in sorted({journal_record.book for journal_record in journaled[asked:]}):
            self._journal.end_moment(book, journaled)

    def _report_deleted(self, places: Sequence[PartitionId], now: int, journaled: list[Event]) -> None:
        """Alert and halt the books that have begun. A halt is committed with the offsets that skip the loss."""
        journal = self._journal
        for book in journal.seqs:
            topics = {topic for topic, n in places if may_affect(self._books.get(book), topic, n)}
            for topic in sorted(topics):
                self._alerts.append(deletion_alert(topic, book, now))
                if topic in HALTING:
                    self._deletions[book] = topic, self._steady()
                    halt = deletion_halt(topic, book, journal.seqs[book], journal.last.get(book, now))
                    journal.append(halt, book, now, journaled)

    def _keep_halted(self, resume: BookResumed, book: str, journaled: list[Event]) -> None:
        """Halt a book again if its operator has resumed it before a deletion was reported."""
        topic, reported_at = self._deletions.get(book, ("", 0))
        if resume.observed_at < reported_at:
            journal = self._journal
            halt = deletion_halt(topic, book, journal.seqs[book], journal.last[book])
            journaled.append(journal.entry(halt, book))

    def _is_current(self, inputs: Subscription, now: int) -> bool:
        """Return whether no records from before `now` are left on the inputs.

        After a delay of more than `BEHIND_NS`, this asks Kafka for the current ends of the inputs.
        """
        if inputs.is_behind:
            return False
        if now - self._current_at > BEHIND_NS:
            inputs.extend_backlog()
        self._current_at = now
        return not inputs.is_behind

    def _is_relevant(self, topic: str, head: RecordHead) -> bool:
        """Return whether a record concerns a book of this partition, or this sequencer has to refuse it."""
        if topic in PUBLIC:
            if not self._intake.is_unread(topic, head):
                return head.key in self._instruments or not head.is_market_data_on(topic)
            if self._refuses_for_all:
                self._meter.unread(topic)
            return False

        if topic == CONTROL:
            return self._is_for_partition(head)
        is_stray_fill = topic == FILLS and head.name not in self._all_names  # it may still be one of our books'
        return self._refuses_for_all or is_stray_fill or self._intake.knows(head.name)

    def _process(self, raw: RawRecord, now: int, latest: int, journaled: list[Event]) -> None:
        """Journal an input for each of our books that it concerns, or refuse it if that is this sequencer's task."""
        accepted = self._intake.accept(raw, now, latest)
        if isinstance(accepted, RecordRefused):
            self._refuse(raw, accepted, max(now, latest))
            for halt in halts_after(accepted, list(self._books.values()), self._all_names, self._journal.last):
                self._journal.append(halt, halt.book, now, journaled)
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
        self._journal.append(event, book, now, journaled)
        self._note_landmark(raw, event, book)
        if type(event) is BookResumed:
            self._keep_halted(event, book, journaled)
        if raw.topic == CONTROL and raw.partition:
            journaled.append(self._journal.entry(_halt_after(event, book, raw.partition), book))

    def _refuse(self, raw: RawRecord, letter: RecordRefused, latest: int) -> None:
        """Queue a refused input's dead letter and any alert about it, unless that is another sequencer's task.

        `latest` is the latest time that could be true, in ns.
        """
        # A new book's strategy may answer before other partitions know the book.
        head = head_of(raw.value)
        is_from_host = raw.topic == TARGETS and letter.key.startswith(f"{head.name}/")
        if is_from_host and not (self._intake.knows(head.name) or self._is_for_partition(head)):
            return

        is_early = is_in_the_future(raw.topic, head.observed_at, latest)
        is_own = raw.topic == CONTROL or head.is_market_data_on(raw.topic)
        if self._refuses_for_all or is_own or is_early:
            self._letters.append(letter)
            if alert := alert_about(letter, self._intake.concerned(raw.topic, head.name)):
                self._alerts.append(alert)

    def _note_landmark(self, raw: RawRecord, event: Event, book: str) -> None:
        """Note the newest record of an executor's history. Executors read only their book's partition."""
        is_own_partition = raw.topic == FILLS and raw.partition == self._partition
        if is_own_partition and is_from_executor(event, self._books.get(event.book)):
            self._journal.note_execution(book, event.id, raw.offset)

    def _write(self, journaled: list[Event]) -> None:
        """Publish the queued dead letters and alerts, and commit journal records with the input offsets."""
        self._alerts += [loss_alert(FILLS, book, self._clock()) for book in self._journal.check_fills()]
        self._journal.write(journaled, [*self._letters, *self._alerts])
        self._written_s = time.monotonic()
        if journaled and self._strategies:
            self._strategies.on_commit(JournalBatch(journaled, self._journal.end))

        self.entries += len(journaled)
        self.refused += len(self._letters)
        self._meter.wrote(self._journal.seqs, self._letters)
        self._letters.clear()
        self._alerts.clear()
