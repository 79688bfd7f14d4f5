"""The desk: turns journal records into decisions for the books of this worker's partitions.

Recovery needs neither a rebalance hook nor the group's offsets, because each book's position shows whether a record is
the next one. If it is not (the worker is new, or the partition was elsewhere in between), the desk loads the newest
snapshot and applies the journal since then. It sends the resulting events again, with the same ids, unless they are
known to have arrived. Every output is thus sent at least once, and consumers drop the ids that they have already seen.
A snapshot is saved only after its events were delivered, so no event from before it is sent again.

In case `orders` has lost them, unanswered requests are repeated after a recovery, before a kill or a resume, and when
an executor reports a difference, such as that loss. An unanswered exit is repeated until an answer comes.
"""

import time
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from logging import getLogger
from typing import cast

from msgspec.structs import replace

from quorum.replay.code_version import Software, this_software
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookResumed, ClockTicked, KillSwitchPulled
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import BookValue, JournalProcessed
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import BOOKS, JOURNAL, PARTITIONS
from quorum.streams.supervisor.monitoring.metrics import DeskMeter, show_standing, show_value
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import newest_progress, newest_record, read_back, read_events
from quorum.streams.transports.kafka.records import JournalRecord, entries_of
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.raw_records import RawRecord, refusal
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.snapshots import UPGRADE, Snapshots, restore
from quorum.streams.workers.desk.standing import standing_of
from quorum.streams.workers.desk.valuation import is_blind

SNAPSHOT_EVERY_NS = 30 * NS_PER_S
SNAPSHOT_BYTES_A_ROUND = 200_000
"""Bytes that a book's snapshots may average per round of saving.

A book with a larger state is saved less often. With 100,000 closed trades, it would otherwise write over 10 GB a day.
"""
SNAPSHOTS_AT_ONCE = 1
"""Books saved between two fetches. The rest of a round waits, because no book decides while one is saved."""
MAX_JOINED = 100
"""Batch size, in journal records of one book, at which the desk stops joining Kafka records. More is no faster."""
_ROUTINE = frozenset((*MARKET_EVENTS, ClockTicked))
log = getLogger("quorum.desk")


class DeskAgent:
    """The work of the Faust agent `decide_orders`: it passes journal records to the books of their partition."""

    def __init__(self, kafka: Kafka, books: Sequence[Book] = (), clock: Callable[[], int] = time.time_ns) -> None:
        """Create the agent; nothing is read or sent yet.

        `books` are books whose settings are not in their journals. `clock` returns the timestamps of published records
        in ns; the paper executor relies on those of orders.
        """
        self._kafka = kafka
        self._books = books
        self._publisher = KafkaPublisher(kafka, clock)
        self.partitions: dict[int, DeskPartition] = {}
        self._elsewhere: set[int] = set()
        """Partitions that other desks have now."""
        self._outdated: set[int] = set()
        """Partitions that other desks have had since this one last processed them."""
        self.is_idle = True
        """Whether no record is being processed and all resulting events have been sent; False after a failure."""

    def close(self) -> None:
        """Stop publishing decisions. A record in progress fails."""
        self._publisher.close()

    def on_assigned(self, partitions: set[int]) -> None:
        """Note which partitions this desk has after a rebalance."""
        self._elsewhere = set(range(PARTITIONS)) - partitions
        self._outdated |= self._elsewhere

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive Kafka records of a journal partition, and return the next offset that its books need."""
        self.is_idle = False
        desk = self.partitions.get(partition)
        if desk is None:
            desk = DeskPartition(self._kafka, partition, self._books, self._publisher)
            self.partitions[partition] = desk

        desk.process(records)
        if partition not in self._elsewhere:
            self._outdated.discard(partition)
        self.is_idle = True
        return desk.offset or 0

    def save(self) -> None:
        """Save every book's state, so that the next worker resumes from here even if it runs another version.

        After a failed record nothing is saved, because the state may reflect events that were never published. Nor
        is an outdated state, which would hide the one that another desk has saved.
        """
        for partition, desk in self.partitions.items():
            if self.is_idle and partition not in self._outdated:
                desk.close()


class DeskPartition:
    """The books of one journal partition on this worker."""

    def __init__(self, kafka: Kafka, partition: int, books: Sequence[Book], publisher: KafkaPublisher) -> None:
        """Start without state; the first record causes a recovery.

        `books` are books whose settings are not in their journals, as in a rehearsal.
        """
        self._kafka = kafka
        self._partition = partition
        self._publisher = publisher
        self._books = {book.name: book for book in books if partition_of(book.name) == partition}
        self.hosts: dict[str, BookRunner] = {}
        """The books by name; empty before the first record."""
        self._retired: set[str] = set()
        """Retired books. Their last records may still arrive."""
        self.offset: int | None = None
        """Next offset to process; None before the first record."""
        self._resume_at: dict[str, int] = {}
        """Offset up to which each book is known to have all its records. Only its own next record reveals a gap."""
        self._snapshots = Snapshots(kafka)
        self._skips: dict[str, int] = {}
        """Number of rounds of snapshots that each book still skips."""
        self._next_snapshot = 0
        self._unsaved: list[str] = []
        """Books that the current round of snapshots has not reached."""
        self._progress: dict[str, JournalProcessed] = {}
        """Each book's newest progress, until the events that it covers have been delivered."""
        self.blind: dict[str, BookValue] = {}
        """The books that lack the prices that they need most."""
        self._logged_failures: set[str] = set()
        self._meter = DeskMeter(partition)

    def process(self, raw_records: Iterable[JournalRecord]) -> None:
        """Process Kafka records of the journal, and return once all resulting events are delivered.

        It waits for the broker and reports progress once for all of them, so a desk that is behind catches up.
        Raises KafkaError if the events could not be sent. The state is then unusable and the worker must end.
        """
        sent = self._publisher.sent
        for first, last_offset, by_book in _joined(raw_records):
            if not by_book and first.entries() is None:
                self._set_aside(RawRecord(JOURNAL, self._partition, first.offset, 0, first.value))

            # The desk recovers at its start and after a gap. That may take it past these records.
            if self.offset is None or (last_offset >= self.offset and self._has_gaps(by_book)):
                self._report(sent)
                self.offset = self._catch_up(first.offset)
            if last_offset >= self.offset:
                self._apply(last_offset, by_book)
        self._report(sent)

        # A round of snapshots begins when it is due, and each call continues it.
        self._snapshots.poll()
        if not self._unsaved and time.monotonic_ns() >= self._next_snapshot:
            self._unsaved = list(self.hosts)
            self._next_snapshot = time.monotonic_ns() + SNAPSHOT_EVERY_NS
        self._save(self._unsaved[:SNAPSHOTS_AT_ONCE])
        del self._unsaved[:SNAPSHOTS_AT_ONCE]

    def _apply(self, offset: int, by_book: dict[str, list[Event]]) -> None:
        """Feed the books their records up to `offset`, remind their executors, and prepare the books' progress."""
        before = {name: host.seq for name, host in self.hosts.items()}
        self._feed(by_book)
        for name in by_book.keys() & self.hosts.keys():
            for reminder in self.hosts[name].reminders():
                self._publisher.send(reminder)

        self.offset = offset + 1
        self._resume_at |= {name: max(offset + 1, self._resume_at.get(name, 0)) for name in by_book}
        self._note_progress(before)

    def _note_progress(self, before: Mapping[str, int]) -> None:
        """Prepare the progress of the books that have passed their sequence number in `before`."""
        for name, host in self.hosts.items():
            if host.seq > before.get(name, 0):
                self._progress[name] = host.processed()
                show_value(self._progress[name])

                desk = host.running.desk
                value = self._progress[name].valuation
                if desk and value and not host.running.is_retired and is_blind(desk, value):
                    self.blind[name] = value
                else:
                    self.blind.pop(name, None)

            if standing := standing_of(host, self._progress.get(name)):
                show_standing(name, standing)
        self._forget_retired()

    def _report(self, sent: int) -> None:
        """Wait for the events after the first `sent` to be delivered, then publish the books' progress."""
        if self._publisher.sent > sent:
            self._publisher.confirm()
        else:  # most records produce no events, and progress needs no confirmation
            self._publisher.poll()

        while self._progress:  # they share a partition, so the last one shows whether the broker accepts them
            _, progress = self._progress.popitem()
            self._publisher.send(progress, is_watched=not self._progress)
        self._meter.sent(time.time_ns())

    def _set_aside(self, raw: RawRecord) -> None:
        """Send a Kafka record that no sequencer wrote to the dead letters.

        It cannot hide a lost journal record, because those of a book are numbered.
        """
        letter = refusal(raw, "", "record is not a journal record; who can write to the journal?", time.time_ns())
        self._publisher.send(letter)
        log.critical(
            "journal record is not an entry; check who can write to the journal", extra={"position": letter.position}
        )

    def close(self) -> None:
        """Save every book's state, so that the next worker resumes from here even if it runs another version."""
        self._skips.clear()
        self._save(self.hosts)
        self._snapshots.finish()

    def _has_gaps(self, by_book: dict[str, list[Event]]) -> bool:
        """Return whether journal records are missing between a book's state and its records in `by_book`.

        That happens if the partition was assigned elsewhere in between. Offsets cannot show it, because transaction
        markers take some of them; sequence numbers have no gaps. A book unknown here started on another worker.
        """
        return any(self._has_gap(name, records[0].seq) for name, records in by_book.items())

    def _has_gap(self, name: str, seq: int) -> bool:
        """Return whether a book's state lacks records before `seq`."""
        host = self.hosts.get(name)
        if host is None:
            return seq > 1 and name not in self._retired
        return seq > host.seq + 1 and host.failure is None

    def _feed(self, by_book: dict[str, list[Event]], silent: Container[str] = ()) -> None:
        """Feed the books and send the resulting events, except those of the `silent` books."""
        for name, records in by_book.items():
            host = self.hosts.get(name)
            if host is None:
                if records[0].seq > 1:  # the newest Kafka record no longer names the book
                    self._retired.add(name)
                    continue
                host = BookRunner(name, self._books.get(name))
                self.hosts[name] = host

            may_send = name not in silent
            is_beginning = not host.seq and host.failure is None
            if may_send and is_beginning and name not in self._books:
                self._publisher.send(host.software_event(records[0].observed_at))
            if may_send and host.unanswered and _calls_for_repeats(records, host.seq):
                self._repeat(host)

            emitted = host.feed(records)
            if may_send:
                for event in emitted:
                    self._publisher.send(event)

            self._meter.processed(name, host.seq, host.now, emitted)
            if host.failure is not None and host.failure.id not in self._logged_failures:
                self._logged_failures.add(host.failure.id)
                log.critical("book stopped", extra={"book": name, "seq": host.seq, "error": host.failure.error})

    def _repeat(self, host: BookRunner) -> None:
        """Send a book's unanswered requests again, unless it has stopped."""
        if host.failure is None:
            for request in host.unanswered:
                self._publisher.send(request)

    def _catch_up(self, offset: int) -> int:
        """Bring every book at least to `offset`, send what is missing, and return the next offset that a book needs.

        A desk publishes a book's progress once all events up to that record have been delivered. The progress includes
        a hash of all event ids so far, so it shows whether this desk has come to the same events.
        """
        newest, position = newest_record(self._kafka, self._partition)
        names = sorted({*self._books, *position.seqs})
        published = newest_progress(self._kafka, self._partition, names)

        # 1. Each book starts from its snapshot.
        self.hosts = {}
        self._resume_at = {}
        self._load(names)
        self._recall_software({name for name in published if not self.hosts[name].seq})

        # 2. If this desk computes the same progress as was published, nothing up to that record is sent again.
        end = max(offset, max(self._resume_at.values(), default=newest))
        differing = self._replay(names, end, published)

        # 3. If it differs, as after a restore, all events since the snapshot are. But the orders of other software
        # cannot be decided again, so such a book stops.
        self._load([host.name for host in differing])
        for host in differing:
            progress = published[host.name]
            reloaded = self.hosts[host.name]
            if host.software != this_software():
                self._publisher.send(reloaded.stop(host.takeover_error(progress), reloaded.now or time.time_ns()))
            else:
                log.warning(
                    "events differ from those published before; publishing those since the snapshot again",
                    extra={"book": host.name, "seq": progress.seq, "snapshot": reloaded.seq},
                )
        self._replay([host.name for host in differing if self.hosts[host.name].failure is None], end, {})

        # 4. The books report their progress, unless they have stopped: the next desk must find the progress that this
        # one disagrees with.
        stopped = {name: host.seq for name, host in self.hosts.items() if host.failure}
        self._note_progress({name: progress.seq for name, progress in published.items()} | stopped)
        self._meter.caught_up(self.hosts.values())
        for name, host in self.hosts.items():
            if needed := host.bars_needed:
                until = datetime.fromtimestamp(host.warm_at(needed) // NS_PER_S, UTC).isoformat()
                log.info("needs more bars before it trades", extra={"book": name, "bars": needed, "until": until})

        self._next_snapshot = time.monotonic_ns() + SNAPSHOT_EVERY_NS
        return end

    def _load(self, names: Iterable[str]) -> None:
        """Start books from their newest sound snapshots."""
        hosts = {name: BookRunner(name, self._books.get(name)) for name in names}
        self._resume_at |= restore(self._kafka, self._partition, hosts)
        self.hosts |= hosts

    def _replay(self, names: Sequence[str], end: int, published: Mapping[str, JournalProcessed]) -> list[BookRunner]:
        """Apply the journal to books until they have reached both the offset `end` and their `published` progress.

        Events that the progress covers are not sent. Return the books that disagree with it; they have sent nothing.
        """
        if not names:
            return []

        # A book is silent until it has reached its published progress.
        silent = {name for name in names if name in published and self.hosts[name].seq < published[name].seq}
        for name in names:
            if name not in silent:
                self._take_over(self.hosts[name])

        following = set(names)
        start = min(self._resume_at[name] for name in names)
        raw_count = 0
        for raw in read_back(self._kafka, JOURNAL, self._partition, start):
            at = cast("int", raw.offset())
            if not following or (at >= end and not silent):
                break
            by_book = _by_book(journal_record for journal_record in entries_of(raw) if journal_record.book in following)
            self._feed(by_book, silent)
            self._resume_at |= {name: max(at + 1, self._resume_at[name]) for name in by_book}
            self._publisher.poll()
            raw_count += 1

            # A book that has reached its progress may send from now on if it agrees, and is left behind if not.
            for name in sorted(name for name in silent if self.hosts[name].seq >= published[name].seq):
                silent.remove(name)
                if self.hosts[name].agrees_with(published[name]):
                    self._take_over(self.hosts[name])
                else:
                    following.remove(name)

        if raw_count:
            self._publisher.confirm()
            log.info("caught up", extra={"partition": self._partition, "records": raw_count, "offset": end})

        # The progress of a book that is still silent covers records that this journal does not contain.
        return [self.hosts[name] for name in names if name in silent or name not in following]

    def _recall_software(self, names: Collection[str]) -> None:
        """Find out whether other software has decided for books that have no snapshot to say so.

        That is the case if the snapshots are lost or unreadable. The desk would otherwise take the past for its
        own, and send the orders that it would have placed instead.
        """
        if not names:
            return
        for change in read_events(self._kafka, BOOKS, self._partition, SoftwareChanged):
            software = Software(change.version, change.code_sha256)
            if change.book in names and software != this_software():
                self.hosts[change.book].software = software

    def _take_over(self, host: BookRunner) -> None:
        """Repeat a book's unanswered requests. If other software has decided so far, say so and save the state."""
        self._repeat(host)
        current = this_software()
        if host.software == current or host.failure is not None or not host.seq:
            return

        log.warning(
            "another software version has taken over",
            extra={"book": host.name, "seq": host.seq, "version": current.version},
        )
        for event in host.switch_software():
            self._publisher.send(event)
        self._publisher.confirm()
        self._snapshots.save(replace(host.saved(), key=host.name + UPGRADE), self._resume_at[host.name])

    def _forget_retired(self) -> None:
        for name in [name for name, host in self.hosts.items() if host.running.is_retired]:
            del self.hosts[name]
            self._retired.add(name)
            self._meter.forget([name])

    def _save(self, names: Iterable[str]) -> None:
        """Save the books' states with their journal positions. A stopped book keeps its last snapshot."""
        for name in names:
            host = self.hosts.get(name)  # it may have retired since the round began
            if self._skips.get(name):
                self._skips[name] -= 1
            elif host is not None and host.failure is None and host.running.desk is not None:
                saved = host.saved()
                self._snapshots.save(saved, self._resume_at.get(name, 0))
                self._skips[name] = len(saved.state) // SNAPSHOT_BYTES_A_ROUND


def _joined(raw_records: Iterable[JournalRecord]) -> Iterator[tuple[JournalRecord, int, dict[str, list[Event]]]]:
    """Yield runs of Kafka records as the first of them, the last offset, and their journal records by book.

    Feeding a book costs more than a few prices do, so small Kafka records are joined if they continue the same books
    with nothing but prices and the clock. Any other one is a run by itself.
    """
    first = None
    last_offset = 0
    run = dict[str, list[Event]]()
    for raw in raw_records:
        by_book = _by_book(raw.entries() or ())
        has_same_books = bool(run) and run.keys() == by_book.keys()
        if has_same_books and all(_continues(run[name], by_book[name]) for name in run):
            for name, journaled in by_book.items():
                run[name] += journaled
        else:
            if first:
                yield first, last_offset, run
            first = raw
            run = by_book
        last_offset = raw.offset

    if first:
        yield first, last_offset, run


def _continues(records: list[Event], more: list[Event]) -> bool:
    """Return whether `more` follows a book's records without a gap, and both are only prices and clock events."""
    is_next = len(records) < MAX_JOINED and more[0].seq == records[-1].seq + 1
    return is_next and _ROUTINE.issuperset(map(type, records + more))


def _calls_for_repeats(records: Iterable[Event], after: int) -> bool:
    """Return whether a kill, a resume or a reported difference follows the sequence number `after`."""
    return any(type(each) in (KillSwitchPulled, BookResumed, DifferenceFound) and each.seq > after for each in records)


def _by_book(records: Iterable[Event]) -> dict[str, list[Event]]:
    """Group journal records by book."""
    by_book: dict[str, list[Event]] = {}
    for record in records:
        by_book.setdefault(record.book, []).append(record)
    return by_book
