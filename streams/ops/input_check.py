"""Finds the fills, commands, verdicts and targets that were sent to a book, but are not in its journal.

A record may be absent if it was refused, came before the book began, or has not been read yet. Market data and texts
are not checked: they name no book, and no log says exactly when a book began to receive each of them.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import closing
from hashlib import sha256
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from quorum.display.formats import moment
from quorum.replay.audit.extent import MAX_LAG_MIN
from quorum.runs.rundir import RunDir
from quorum.runs.unjournaled import Unjournaled
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.book.book import book_of
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.control import BookChangeRequested, ClockTicked, Command
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.refusals import DUPLICATE
from quorum.schemas.topics import BOOKS, DEAD_LETTERS, TOPIC_OF, TOPICS, identity
from quorum.streams.event_log import BookLog
from quorum.streams.pace import BEHIND_NS
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.deletions import deletion_alert
from quorum.streams.workers.sequencer.intake import ONE_BOOK_TOPICS, Intake, head_of

MAX_LAG_NS = MAX_LAG_MIN * NS_PER_MIN
DEAD_LETTER_RETENTION_NS = next(topic.retention_days for topic in TOPICS if topic.name == DEAD_LETTERS) * NS_PER_DAY
MAX_NAMED_RECORDS = 3
"""Number of records that a message names."""
type _PartitionId = tuple[str, int]


class _JournaledInput(NamedTuple):
    """Where an input is in the journal, and where on its own topic."""

    seq: int = 0
    offset: int = 0


class _AbsentInput(NamedTuple):
    """An input that is on its topic, but not in the journal."""

    record: RawRecord
    event: Event
    is_invalid: bool
    """Whether a sequencer must have refused it."""


def check_inputs(log: BookLog, book: str, run_dir: Path) -> Unjournaled:
    """Compare the inputs on a book's topics with its whole journal, and return what that lacks.

    `run_dir` has the book's exported settings and alerts. The log may grow meanwhile, so it is read in the
    order that is safe: how far the sequencer has come, then the journal, the dead letters and the inputs.
    """
    next_offsets = log.inputs_read(book)
    records = chain.from_iterable(log.journal(book))
    with closing(sqlite3.connect("")) as database:
        check = _InputCheck(book, _JournalIndex(database, records), log.events(DEAD_LETTERS, ""), RunDir(run_dir))
        for record in log.inputs():
            if head_of(record.value).named_book == book:
                check.add(record)
        return check.result(next_offsets)


def input_digest(event: Event) -> bytes:
    """Return a digest of an input, without the fields that the sequencer may set when it writes the journal."""
    return sha256(encode(replace(event, book="", seq=0, occurred_at=0, observed_at=0))).digest()


class _JournalIndex:
    """An index of the inputs in a journal. SQLite moves a long history from memory to a temporary file."""

    def __init__(self, database: sqlite3.Connection, records: Iterable[Event]) -> None:
        """Read a whole journal, and index the inputs that were addressed to its book in the empty `database`."""
        self._database = database
        self.first_tick_at = 0
        """When a sequencer first advanced the book's clock, in ns. By then it was reading all of its inputs."""
        self.last_record_at = 0
        self.deployment = ""
        """The cluster and namespace for which the book's commands were signed."""

        database.execute("CREATE TABLE inputs (id, content, seq, PRIMARY KEY (id, content)) WITHOUT ROWID")
        for record in records:
            if TOPIC_OF[type(record)] in ONE_BOOK_TOPICS:
                row = identity(record), input_digest(record), record.seq
                database.execute("INSERT OR IGNORE INTO inputs VALUES (?, ?, ?)", row)
            if isinstance(record, Command) and record.signature:
                self.deployment = record.deployment
            advances_clock = type(record) is ClockTicked and record.observed_at > self.last_record_at
            if advances_clock and self.first_tick_at == 0:
                self.first_tick_at = record.observed_at
            self.last_record_at = record.observed_at

    def seqs_by_digest(self, event: Event) -> dict[bytes, int]:
        """Return the numbers of the journal records with an input's id, by the digest of their content."""
        return dict(self._database.execute("SELECT content, seq FROM inputs WHERE id = ?", [identity(event)]))


class _InputCheck:
    """Collects the inputs that a book's journal lacks. The records of each partition must be added in order."""

    def __init__(self, book: str, journal: _JournalIndex, dead_letters: Iterable[Event], run: RunDir) -> None:
        """Prepare the check from the journal's index, the dead letters, and the settings and alerts in `run`."""
        self._book = book
        self._journal = journal
        self._settings_history = [
            (change.observed_at, book_of(change.settings)) for change in run.events(BOOKS, BookChanged)
        ]
        self._worker_alerts = [alert for alert in run.events("alerts", AlertRaised) if alert.seq == 0]
        """The alerts that workers have raised. Unlike a desk's, they stem from no journal record, so `seq` is 0."""
        self._intake = Intake(())
        self._intake.deployment = journal.deployment
        self._last_journaled: dict[_PartitionId, _JournaledInput] = {}
        """By partition, its newest record that is in the journal."""
        self._absent_inputs: list[_AbsentInput] = []

        # A refused record is known by its position, and also by its digest, because an embedded log gives the dead
        # letters of paper fills no real position. A duplicate's digest is left out: it would excuse the original too.
        self._refused_positions: set[str] = set()
        self._refused_digests: set[bytes] = set()
        for letter in dead_letters:
            if not isinstance(letter, RecordRefused):
                continue
            topic, _, _ = letter.position.partition("/")
            if topic in ONE_BOOK_TOPICS:  # market data and texts are not checked, so they need no excuse
                self._refused_positions.add(letter.position)
                if code_of(letter) != DUPLICATE:
                    self._refused_digests.add(sha256(letter.payload).digest())

    def add(self, record: RawRecord) -> None:
        """Count an input record as absent, unless it is in the journal or has a reason not to be."""
        try:
            event = decode(record.value or b"")
        except RefusedError:  # no sequencer could have read it either
            return
        record.event = event

        # Valid records go through the sequencer's checks too, which remember them and so recognize later duplicates.
        expected_refusal = self._run_and_remember_sequencer_checks(record, event)

        partition = record.topic, record.partition
        seq = self._journal.seqs_by_digest(event).get(input_digest(event))
        if seq:
            # A duplicate leads back to an older journal record, and so says nothing about how far the sequencer read.
            if seq > self._last_journaled.get(partition, _JournaledInput()).seq:
                self._last_journaled[partition] = _JournaledInput(seq, record.offset)
            return

        if not (self._has_dead_letter(record) or self._predates_book(record) or expected_refusal == DUPLICATE):
            self._absent_inputs.append(_AbsentInput(record, event, is_invalid=bool(expected_refusal)))

    def _has_dead_letter(self, record: RawRecord) -> bool:
        """Return whether a dead letter shows that an input was refused. It names its position, or has its bytes."""
        digest = sha256(record.value or b"").digest()
        return record.location in self._refused_positions or digest in self._refused_digests

    def _predates_book(self, record: RawRecord) -> bool:
        """Return whether an input may have been written before a sequencer began to read its partition for the book."""
        # An earlier record of the partition that is in the journal proves that reading had begun.
        if (record.topic, record.partition) in self._last_journaled:
            return False
        # By the book's first clock event, the sequencer was reading all partitions.
        return record.timestamp_ms < self._journal.first_tick_at // NS_PER_MS

    def _run_and_remember_sequencer_checks(self, record: RawRecord, event: Event) -> str:
        """Pass a record through a sequencer's checks, which remember it. Return the class of its refusal, or "".

        The sequencer's checks are run again, because the dead letter may have expired, or may not be archived yet.
        """
        if _has_unpredictable_refusal(event):
            return ""

        # The settings that applied when the record was written decide. Before the book began, there are none.
        settings_so_far = [
            settings
            for changed_at, settings in self._settings_history
            if changed_at // NS_PER_MS <= record.timestamp_ms
        ]
        self._intake.set_books(settings_so_far[-1:])
        outcome = self._intake.accept(record, record.timestamp_ms * NS_PER_MS)
        return code_of(outcome) if isinstance(outcome, RecordRefused) else ""

    def result(self, next_offsets: Mapping[_PartitionId, int]) -> Unjournaled:
        """Return the absent inputs, divided into those that are surely missing and those that cannot be judged.

        `next_offsets` has the sequencer's next offset in each partition, where known.
        """
        missing: list[str] = []
        unchecked_by_reason = defaultdict[str, list[str]](list)
        for record, event, is_invalid in self._absent_inputs:
            written_at = record.timestamp_ms * NS_PER_MS
            age_ns = self._journal.last_record_at - written_at
            label = f"{type(event).__name__} {event.id} at {record.location}, written {moment(written_at)} UTC"

            if self._was_deleted(record.topic, written_at):
                unchecked_by_reason["an alert says that their topic lost records before they were read"].append(label)
            elif not self._must_have_been_read(record, age_ns, next_offsets):
                if age_ns > BEHIND_NS:  # a younger record is merely on its way
                    unchecked_by_reason["the sequencer may not have read them yet"].append(label)
            elif is_invalid or _may_be_refused_without_trace(event, age_ns):
                unchecked_by_reason["they were probably refused, although no dead letter was found"].append(label)
            else:
                same_id_seqs = self._journal.seqs_by_digest(event).values()
                missing.append(f"{label}, which differs from record {min(same_id_seqs):,}" if same_id_seqs else label)

        unchecked = [
            f"inputs that the journal lacks ({reason}): {_list_first_few(labels)}"
            for reason, labels in unchecked_by_reason.items()
        ]
        return Unjournaled(missing=_list_first_few(missing), unchecked="; ".join(unchecked))

    def _must_have_been_read(self, record: RawRecord, age_ns: int, next_offsets: Mapping[_PartitionId, int]) -> bool:
        """Return whether the sequencer must have read a record that was written `age_ns` before the journal's end."""
        partition = record.topic, record.partition
        is_later_record_journaled = record.offset < self._last_journaled.get(partition, _JournaledInput()).offset

        # A restored topic reuses offsets, so the sequencer's offset counts only if it is not older than the record.
        is_sequencer_past = age_ns >= 0 and record.offset < next_offsets.get(partition, 0)
        return is_later_record_journaled or is_sequencer_past or age_ns > MAX_LAG_NS

    def _was_deleted(self, topic: str, written_at: int) -> bool:
        """Return whether a sequencer has reported, after this time, that unread records of a topic were deleted."""
        # Such an alert is recognized by its id, which is derived from the topic, the book and the alert's time.
        later_alerts = (alert for alert in self._worker_alerts if alert.observed_at >= written_at)
        return any(alert.id == deletion_alert(topic, self._book, alert.observed_at).id for alert in later_alerts)


def _may_be_refused_without_trace(event: Event, age_ns: int) -> bool:
    """Return whether an input of this age may have been refused, although no check here and no dead letter says so."""
    # A younger input's dead letter may not have arrived yet, and an older one's has expired.
    would_have_dead_letter = MAX_LAG_NS < age_ns < DEAD_LETTER_RETENTION_NS
    return _has_unpredictable_refusal(event) and not would_have_dead_letter


def _has_unpredictable_refusal(event: Event) -> bool:
    """Return whether an input's fate depends on the other books, or on the code that the sequencer's machine trusts."""
    return isinstance(event, BookChangeRequested)


def _list_first_few(labels: list[str]) -> str:
    """Join the first few labels into one text, and say how many more there are."""
    text = "; ".join(labels[:MAX_NAMED_RECORDS])
    omitted_count = len(labels) - MAX_NAMED_RECORDS
    return f"{text}; and {omitted_count:,} more" if omitted_count > 0 else text
