"""What the Faust agent `decide_orders` keeps for one journal partition: its books, their progress and their snapshots.

In case the topic `orders` has lost them, unanswered requests are repeated after a recovery, before a kill or a resume,
and when an executor reports a difference, such as that loss. An unanswered exit is repeated until an answer comes.
"""

import time
from collections.abc import Iterable, Mapping, Sequence
from logging import getLogger

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.control import BookResumed, KillSwitchPulled
from quorum.schemas.events.operations import BookValue, JournalProcessed
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import JOURNAL
from quorum.streams.supervisor.monitoring.metrics import (
    DeskMeter,
    set_state_and_stop_price_gauges,
    set_valuation_gauges,
)
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.raw_records import RawRecord, dead_letter
from quorum.streams.workers.desk.batches import RecordBatch
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.outbox import Outbox
from quorum.streams.workers.desk.snapshots import Snapshots
from quorum.streams.workers.desk.standing import state_and_stop_prices_of
from quorum.streams.workers.desk.valuation import lacks_essential_prices

SNAPSHOT_EVERY_NS = 30 * NS_PER_S
"""Time between two rounds of snapshots. A round goes through all books of the partition."""
SNAPSHOT_BYTES_A_ROUND = 200_000
"""Bytes that a book's snapshots may average per round.

A book with a larger state is saved less often. With 100,000 closed trades, it would otherwise write over 10 GB a day.
"""
SNAPSHOTS_AT_ONCE = 1
"""Books saved between two fetches. The rest of a round waits, because no book decides while one is saved."""
_REASONS_TO_REPEAT = (KillSwitchPulled, BookResumed, DifferenceFound)
"""The inputs before which a book's unanswered requests are sent again."""
log = getLogger("quorum.desk")


def _show_state_and_stop_prices(runner: BookRunner, progress: JournalProcessed | None) -> None:
    """Set the gauges of a book that has a new `progress` report, or that has stopped."""
    if gauges := state_and_stop_prices_of(runner, progress):
        set_state_and_stop_price_gauges(runner.name, gauges)


class DeskPartition:
    """The books of one journal partition on this worker. Books are identified by their names."""

    def __init__(self, kafka: Kafka, number: int, books: Sequence[Book], publisher: KafkaPublisher) -> None:
        """Start without state; the first record causes a recovery.

        `number` is that of the partition. `books` are books whose settings are not in their journals, as in a
        rehearsal.
        """
        self.kafka = kafka
        self.number = number
        self.publisher = publisher
        self.outbox = Outbox(publisher)
        """The way of the books' decisions to the publisher."""
        self.books_with_supplied_settings = {book.name: book for book in books if partition_of(book.name) == number}
        self.runners: dict[str, BookRunner] = {}
        """The running books; empty before the first record."""
        self._retired_books: set[str] = set()
        """Their last records may still arrive."""

        self.next_offset: int | None = None
        """The next offset to process; None before the first record."""
        self.resume_offsets: dict[str, int] = {}
        """The offset up to which each book is known to have all its records. Only its next record reveals a gap."""
        self.unsent_progress: dict[str, JournalProcessed] = {}
        """Each book's newest progress report, until the events that it covers have been delivered."""

        self.snapshots = Snapshots(kafka)
        self._next_round_at = 0
        """When the next round of snapshots begins, by the monotonic clock."""
        self._books_to_save: list[str] = []
        """The books that the current round of snapshots has not reached."""
        self._rounds_to_skip: dict[str, int] = {}
        """The number of rounds of snapshots that each book still skips, because its state is large."""

        self.meter = DeskMeter()
        self.books_without_prices: dict[str, BookValue] = {}
        """The value of each book that lacks the prices that it needs most, for the health page."""
        self._logged_failures: set[str] = set()

    # Before a book is fed

    def send_to_dead_letters(self, stray_frame: JournalFrame) -> None:
        """Send a Kafka record that no sequencer wrote to the dead letters.

        Skipping it cannot hide a lost journal record, because those of a book are numbered.
        """
        raw = RawRecord(JOURNAL, self.number, stray_frame.offset, timestamp_ms=0, value=stray_frame.value)
        error = RefusedError("record", "", "is not a journal record; who can write to the journal?")
        letter = dead_letter(raw, error, time.time_ns())
        self.publisher.send(letter)
        log.critical(
            "journal record is not an entry; check who can write to the journal", extra={"position": letter.position}
        )

    def has_gap_before(self, batch: RecordBatch) -> bool:
        """Return whether journal records are missing between the state of any book and its records in `batch`.

        That happens if the partition was assigned elsewhere in between. Offsets cannot show it, because transaction
        markers take some of them; sequence numbers have no gaps.
        """
        is_already_processed = self.next_offset is not None and batch.last_offset < self.next_offset
        if is_already_processed:
            return False
        return any(self._lacks_records_before(book, records[0].seq) for book, records in batch.by_book.items())

    def _lacks_records_before(self, book: str, seq: int) -> bool:
        """Return whether a book needs earlier journal records before it can process the record `seq`."""
        runner = self.runners.get(book)
        if runner is None:  # unless it is new or has retired, it has started on another worker
            return seq > 1 and book not in self._retired_books
        # A book that has stopped for good reads no records, so it falls behind without needing a recovery.
        return seq > runner.read_seq + 1 and not runner.is_stopped_for_good

    def find_or_start_runner(self, book: str, first_seq: int) -> BookRunner | None:
        """Return the runner for a book's records from `first_seq` on, or None if the book has retired."""
        runner = self.runners.get(book)
        if runner is not None:
            return runner

        # A recovery starts every book that the journal's newest checkpoint lists. So an older book has retired.
        if first_seq > 1:
            self._retired_books.add(book)
            return None

        runner = BookRunner(book, self.books_with_supplied_settings.get(book))
        self.runners[book] = runner
        return runner

    def send_software_version_and_resend_unanswered(self, runner: BookRunner, records: Sequence[Event]) -> None:
        """Send what must precede a book's decisions on `records`: the Quorum version, and unanswered orders again."""
        # An audit needs to know which software has decided, from the first record on. The event goes to the topic
        # `books`, with the settings, so it is left out for a book whose settings the caller has supplied.
        is_beginning = not runner.seq and runner.failure is None
        if is_beginning and runner.name not in self.books_with_supplied_settings:
            self.publisher.send(runner.software_event(records[0].observed_at))

        # A kill, a resume or a reported difference acts on the open orders, so the executor must know all of them.
        if not runner.unanswered:
            return
        if any(type(record) in _REASONS_TO_REPEAT and record.seq > runner.seq for record in records):
            self.repeat_unanswered(runner)

    def repeat_unanswered(self, runner: BookRunner) -> None:
        """Send the requests that a book's executor has not answered again, unless the book has stopped."""
        if runner.failure is None:
            self.outbox.send(runner.unanswered)

    # After a book was fed

    def count_and_log(self, runner: BookRunner, events: Sequence[Event]) -> None:
        """Count the events that a book has just emitted in the metrics, and log its failure once if it has stopped."""
        self.meter.processed(runner.name, runner.seq, runner.now, events)

        failure = runner.failure
        if failure is not None and failure.id not in self._logged_failures:
            self._logged_failures.add(failure.id)
            log.critical("book stopped", extra={"book": runner.name, "seq": runner.seq, "error": failure.error})

    def advance_past(self, batch: RecordBatch) -> None:
        """Move the partition's offset, and those of the batch's books, past a batch that has been processed."""
        end_offset = batch.last_offset + 1
        self.next_offset = end_offset
        for book in batch.by_book:
            self.resume_offsets[book] = max(end_offset, self.resume_offsets.get(book, 0))

    def prepare_progress(self, reported_seqs: Mapping[str, int]) -> None:
        """Build a progress report for each book that has passed its `seq` in `reported_seqs`, and update the gauges.

        The reports wait in `unsent_progress`. A book that has retired is dropped after its last one.
        """
        for book, runner in self.runners.items():
            has_advanced = runner.seq > reported_seqs.get(book, 0)
            if has_advanced and (progress := runner.progress_report_with_recent_summary()):
                self.unsent_progress[book] = progress
            elif has_advanced:
                progress = runner.progress_report()
                self.unsent_progress[book] = progress
                set_valuation_gauges(progress)
                self._update_price_health(runner, progress.valuation)
                _show_state_and_stop_prices(runner, progress)
            elif runner.failure is not None:
                _show_state_and_stop_prices(runner, None)

        self._drop_retired_books()

    def _update_price_health(self, runner: BookRunner, value: BookValue | None) -> None:
        """Enter a book in `books_without_prices` if its latest `value` lacks essential prices, or else remove it."""
        desk = runner.running.desk
        if desk is None or value is None or runner.running.is_retired:  # it has not started, or has ended
            self.books_without_prices.pop(runner.name, None)
        elif lacks_essential_prices(desk, value):
            self.books_without_prices[runner.name] = value
        else:
            self.books_without_prices.pop(runner.name, None)

    def _drop_retired_books(self) -> None:
        """Drop the runners and metrics of the retired books. Their names are kept, since records may still arrive."""
        retired_books = [book for book, runner in self.runners.items() if runner.running.is_retired]
        for book in retired_books:
            del self.runners[book]
            self._retired_books.add(book)
            self.meter.forget([book])

    # Snapshots

    def save_due_snapshots(self) -> None:
        """Save the next few books of the current round of snapshots, and begin a round if one is due.

        Call this only after all events of the books have been delivered.
        """
        self.snapshots.poll()
        if not self._books_to_save and time.monotonic_ns() >= self._next_round_at:
            self._books_to_save = list(self.runners)
            self.schedule_snapshot_round()

        # No book decides while one is saved, so a round is spread over several fetches.
        self._save_snapshots(self._books_to_save[:SNAPSHOTS_AT_ONCE])
        del self._books_to_save[:SNAPSHOTS_AT_ONCE]

    def schedule_snapshot_round(self) -> None:
        """Let the next round of snapshots begin a full interval from now."""
        self._next_round_at = time.monotonic_ns() + SNAPSHOT_EVERY_NS

    def save_all_snapshots(self) -> None:
        """Save every book's state, however large, and wait for its delivery. A worker does this as it stops."""
        self._rounds_to_skip.clear()
        self._save_snapshots(self.runners)
        self.snapshots.finish()

    def _save_snapshots(self, books: Iterable[str]) -> None:
        """Save these books' states, each with the journal offset to resume from, unless it has to skip this round."""
        for book in books:
            if self._rounds_to_skip.get(book):
                self._rounds_to_skip[book] -= 1
                continue

            runner = self.runners.get(book)
            if runner is None:  # the book has retired since the round began
                continue

            # A stopped book keeps its last sound snapshot until it is killed. One without settings has no desk to save.
            if runner.failure is not None or runner.running.desk is None:
                continue

            saved = runner.to_snapshot()
            self.snapshots.save(saved, self.resume_offsets.get(book, 0))
            # A large state is saved less often, which limits the bytes that a book writes in a day.
            self._rounds_to_skip[book] = len(saved.state) // SNAPSHOT_BYTES_A_ROUND
