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
from quorum.schemas.refusals import DUPLICATE, reason_class
from quorum.schemas.topics import BOOKS, DEAD_LETTERS, TOPIC_OF, TOPICS, identity
from quorum.streams.event_log import BookLog
from quorum.streams.pace import BEHIND_NS
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.deletions import deletion_alert
from quorum.streams.workers.sequencer.intake import ADDRESSED, Intake, head_of

MAX_LAG_NS = MAX_LAG_MIN * NS_PER_MIN
LETTERS_KEPT_NS = next(topic.retention_days for topic in TOPICS if topic.name == DEAD_LETTERS) * NS_PER_DAY
MAX_NAMED = 3
"""Number of records that a message names."""


def check_inputs(log: BookLog, book: str, run_dir: Path) -> Unjournaled:
    """Compare the inputs on a book's topics with its whole journal, and return what that lacks.

    `run_dir` has the book's exported settings and alerts. The log may grow meanwhile, so its parts are read in the
    order that is safe: how far the sequencer has come, then the journal, the dead letters and the inputs.
    """
    read = log.inputs_read(book)
    entries = chain.from_iterable(log.journal(book))
    with closing(sqlite3.connect("")) as database:
        check = _Check(book, _Journal(database, entries), log.events(DEAD_LETTERS, ""), RunDir(run_dir))
        for record in log.inputs():
            if head_of(record.value).named_book == book:
                check.add(record)
        return check.result(read)


def as_sent(event: Event) -> bytes:
    """Return a digest of an input, without the fields that the sequencer may set when it writes the journal."""
    return sha256(encode(replace(event, book="", seq=0, occurred_at=0, observed_at=0))).digest()


class _Journal:
    """An index of the inputs in a journal. SQLite moves a long history from memory to a temporary file."""

    def __init__(self, database: sqlite3.Connection, entries: Iterable[Event]) -> None:
        self._database = database
        self.began_at = 0
        """When a sequencer first advanced the book's clock, in ns. By then it was reading all of its inputs."""
        self.ends_at = 0
        self.deployment = ""
        """The cluster and namespace for which the book's commands were signed."""

        database.execute("CREATE TABLE inputs (id, content, seq, PRIMARY KEY (id, content)) WITHOUT ROWID")
        for entry in entries:
            if TOPIC_OF[type(entry)] in ADDRESSED:
                row = identity(entry), as_sent(entry), entry.seq
                database.execute("INSERT OR IGNORE INTO inputs VALUES (?, ?, ?)", row)
            if isinstance(entry, Command) and entry.signature:
                self.deployment = entry.deployment
            if type(entry) is ClockTicked and not self.began_at and entry.observed_at > self.ends_at:
                self.began_at = entry.observed_at
            self.ends_at = entry.observed_at

    def versions(self, event: Event) -> dict[bytes, int]:
        """Return the numbers of the entries with an input's id, by the digest of their content."""
        return dict(self._database.execute("SELECT content, seq FROM inputs WHERE id = ?", [identity(event)]))


class _Check:
    """Sorts out a book's input records. Those of each partition must come in order."""

    def __init__(self, book: str, journal: _Journal, letters: Iterable[Event], run: RunDir) -> None:
        self._book = book
        self._journal = journal
        self._settings = [(each.observed_at, book_of(each.settings)) for each in run.events(BOOKS, BookChanged)]
        self._alerts = [each for each in run.events("alerts", AlertRaised) if not each.seq]
        self._intake = Intake(())
        self._intake.deployment = journal.deployment
        self._newest: dict[tuple[str, int], tuple[int, int]] = {}
        """By partition, the entry number and the offset of the newest record that is in the journal."""
        self._absent: list[tuple[RawRecord, Event, bool]] = []
        """The records that the journal lacks, each with its event, and whether a sequencer must have refused it."""

        # An embedded log gives the letters of paper fills no real position. A repeat's letter excuses no original.
        self._refused: set[str | bytes] = set()
        for letter in letters:
            if isinstance(letter, RecordRefused) and letter.position.partition("/")[0] in ADDRESSED:
                self._refused.add(letter.position)
                if reason_class(letter.reason) != DUPLICATE:
                    self._refused.add(sha256(letter.payload).digest())

    def add(self, record: RawRecord) -> None:
        """Keep a record for the result, unless it is in the journal or has a reason not to be."""
        try:
            event = decode(record.value or b"")
        except RefusedError:
            return
        record.event = event
        refusal = self._expected_refusal(record, event)

        # A repeat leads back to an older entry, and so says nothing about how far the partition was read.
        place = record.topic, record.partition
        if seq := self._journal.versions(event).get(as_sent(event)):
            if seq > self._newest.get(place, (0, 0))[0]:
                self._newest[place] = seq, record.offset
            return

        has_letter = not self._refused.isdisjoint((record.location, sha256(record.value or b"").digest()))
        is_too_early = place not in self._newest and record.timestamp_ms < self._journal.began_at // NS_PER_MS
        if not (has_letter or is_too_early or refusal == DUPLICATE):
            self._absent.append((record, event, bool(refusal)))

    def _expected_refusal(self, record: RawRecord, event: Event) -> str:
        """Return the class of reason for which a sequencer must refuse a record, or an empty string.

        The record's dead letter may have expired, or may not be archived yet.
        """
        if _depends_on_others(event):
            return ""
        begun = [settings for at, settings in self._settings if at // NS_PER_MS <= record.timestamp_ms]
        self._intake.set_books(begun[-1:])
        outcome = self._intake.accept(record, record.timestamp_ms * NS_PER_MS)
        return reason_class(outcome.reason) if isinstance(outcome, RecordRefused) else ""

    def result(self, read: Mapping[tuple[str, int], int]) -> Unjournaled:
        """Return what the journal lacks. `read` has the sequencer's next offset in each partition, where known."""
        missing: list[str] = []
        unchecked = defaultdict[str, list[str]](list)
        for record, event, is_invalid in self._absent:
            place = record.topic, record.partition
            written_at = record.timestamp_ms * NS_PER_MS
            age_ns = self._journal.ends_at - written_at

            # A topic that was restored reuses offsets, so one that was read before the record was written says nothing.
            is_overtaken = record.offset < self._newest.get(place, (0, 0))[1]
            is_passed = age_ns >= 0 and record.offset < read.get(place, 0)
            is_due = is_overtaken or is_passed or age_ns > MAX_LAG_NS
            may_be_refused = is_invalid or (_depends_on_others(event) and not MAX_LAG_NS < age_ns < LETTERS_KEPT_NS)

            name = f"{type(event).__name__} {event.id} at {record.location}, written {moment(written_at)} UTC"
            if self._was_deleted(record.topic, written_at):
                unchecked["an alert says that their topic lost records before they were read"].append(name)
            elif not is_due and age_ns > BEHIND_NS:
                unchecked["the sequencer may not have read them yet"].append(name)
            elif is_due and may_be_refused:
                unchecked["they were probably refused, although no dead letter was found"].append(name)
            elif is_due:
                versions = self._journal.versions(event).values()
                missing.append(f"{name}, which differs from record {min(versions):,}" if versions else name)

        doubts = [f"inputs that the journal lacks ({why}): {_named(x)}" for why, x in unchecked.items()]
        return Unjournaled(missing=_named(missing), unchecked="; ".join(doubts))

    def _was_deleted(self, topic: str, written_at: int) -> bool:
        """Return whether a sequencer has reported, after this time, that unread records of a topic were deleted."""
        later = (each for each in self._alerts if each.observed_at >= written_at)
        return any(each.id == deletion_alert(topic, self._book, each.observed_at).id for each in later)


def _depends_on_others(event: Event) -> bool:
    """Return whether an input's fate depends on the other books, or on the code that the sequencer's machine trusts."""
    return isinstance(event, BookChangeRequested)


def _named(names: list[str]) -> str:
    more = len(names) - MAX_NAMED
    return "; ".join(names[:MAX_NAMED]) + (f"; and {more:,} more" if more > 0 else "")
