"""Exports a book's log from its topics into a run folder, where an audit can verify it.

The journal is on its topic once, in order. Derived events may be repeated, because a desk that was killed sends its
last ones again with the same ids: the first of each journal record and id counts. The id alone is not enough, because a
tweet and a news item may have the same id, and then so do the events derived from them.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from hashlib import sha256
from pathlib import Path

import msgspec

from quorum.runs.log import DERIVED_TOPICS, FileLog
from quorum.runs.rundir import BOOK
from quorum.runs.unjournaled import Unjournaled
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.codec import encode
from quorum.schemas.errors import DivergedError, LogError
from quorum.schemas.events.lifecycle import BookChanged, SoftwareChanged
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import ProcessingFailed
from quorum.schemas.topics import BOOKS, PROGRESS
from quorum.streams.event_log import BookLog
from quorum.streams.ops.input_check import check_inputs


class Exported(msgspec.Struct, frozen=True):
    """Summary of an export."""

    journal_entries: int
    derived_events: int
    duplicates: int
    """Repeated events, which are skipped."""
    log_sha256: str


def export(
    event_log: BookLog,
    name: str,
    out: Path,
    *,
    book: Book | None = None,
    market_data: bool = True,
    last: int = 0,
    has_all_inputs: bool = False,
) -> Exported:
    """Export the log of the book `name` into the folder `out`, as `book.json` and `log/`.

    `book` provides the settings if the log has none. That is so in a rehearsal: a backtest that is run through Kafka.
    `market_data=False` leaves market events out of the journal, as a local replay does, whose archive has them.
    `last` is the journal record at which the export ends; by default the last one that the desk has processed.
    `has_all_inputs=True` skips the search for inputs that the journal lacks, whose result the audit otherwise gets.

    Raises LogError if the desk has processed nothing yet, and DivergedError if the journal is lost or has a gap.
    """
    last_seq = last or _last_processed_seq(event_log, name)
    exported, logged_settings = copy_log(event_log, name, out, last_seq, market_data=market_data)
    if exported.journal_entries == 0:
        raise DivergedError(f"{event_log.where}: the journal of {name} is lost; see docs/runbook.md#lost-topic")

    write_settings(logged_settings or book, event_log.where, name, out)

    if market_data and not has_all_inputs:  # a rehearsal is audited against its archive instead
        _find_unjournaled_inputs(event_log, name, out).write(out)
    return exported


def write_settings(settings: Book | None, where: str, name: str, out: Path) -> None:
    """Write `book.json` to `out`. Raises LogError without settings, naming `where` the book `name` was read."""
    if settings is None:
        raise LogError(f"{where} has no settings for book {name}: its topic `{BOOKS}` lacks them")
    (out / BOOK).write_bytes(msgspec.json.format(encode(settings), indent=2) + b"\n")


def _find_unjournaled_inputs(event_log: BookLog, name: str, out: Path) -> Unjournaled:
    """Return the inputs that the journal lacks. A lost or blocked input topic must not prevent an export."""
    try:
        return check_inputs(event_log, name, out)
    except LogError as error:
        return Unjournaled(unchecked=f"whether the journal has all inputs, because they cannot be read ({error})")


def copy_log(
    event_log: BookLog, name: str, out: Path, last_seq: int, *, market_data: bool = True
) -> tuple[Exported, Book | None]:
    """Copy a book's journal and derived events up to the record `last_seq` to `out/log/`, even if topics are empty.

    Returns a summary, and the book's newest settings if the log has any. Raises DivergedError if the journal has a gap.
    """
    journal = event_log.journal(name)
    file_log = FileLog(out)
    newest_settings = None
    copied_seq = 0
    derived_count = 0
    duplicate_count = 0
    try:
        for records in _journal_until(journal, last_seq, event_log.where, name):
            copied_seq += len(records)
            kept = records if market_data else [record for record in records if type(record) not in MARKET_EVENTS]
            file_log.journal_batch(kept)

        # A desk that was killed sends its last events again, and the audit expects each only once.
        for topic in DERIVED_TOPICS:
            events = (event for event in event_log.events(topic, name) if event.seq <= last_seq)
            for event, is_duplicate in _flag_duplicates(events):
                if is_duplicate:
                    duplicate_count += 1
                    continue
                file_log.derived(event)
                derived_count += 1
                if isinstance(event, BookChanged):
                    newest_settings = book_of(event.settings)
        log_sha256 = file_log.close()
    finally:
        file_log.close_files()
    return Exported(copied_seq, derived_count, duplicate_count, log_sha256), newest_settings


def _journal_until(batches: Iterable[list[Event]], last_seq: int, where: str, book: str) -> Iterator[list[Event]]:
    """Yield the batches of a book's journal, up to the record `last_seq`.

    Raises DivergedError for a gap, naming `where` they were read.
    """
    seq = 0
    for records in batches:
        seq_before = seq
        for record in records:
            if record.seq > last_seq:
                yield records[: seq - seq_before]
                return
            if record.seq != seq + 1:
                raise DivergedError(f"{where}: journal records of {book} are missing between {seq} and {record.seq}")
            seq += 1
        yield records


def _flag_duplicates(events: Iterable[Event]) -> Iterator[tuple[Event, bool]]:
    """Yield each event, and whether it repeats an earlier one."""
    # SQLite serves as a set that moves from memory to a temporary file when the history is long.
    with closing(sqlite3.connect("")) as database:
        database.execute("CREATE TABLE events (seq, id, content, PRIMARY KEY (seq, id, content)) WITHOUT ROWID")
        for event in events:
            identity = event.seq, event.id, _compared_content(event)
            insertion = database.execute("INSERT OR IGNORE INTO events VALUES (?, ?, ?)", identity)
            yield event, insertion.rowcount == 0


def _compared_content(event: Event) -> bytes:
    """Return what two events must share, besides their `seq` and id, to count as duplicates.

    An event that follows from no journal record has `seq` 0 and gives a constant, so that only its id is compared.
    """
    is_from_journal = event.seq != 0

    # The fields of these events depend on the worker that reports them, so only their time is compared.
    if isinstance(event, SoftwareChanged | ProcessingFailed):
        return str(event.observed_at if is_from_journal else 0).encode()

    # A decision that comes again with other values is no duplicate. Consumers have seen it, so the audit must too.
    return sha256(encode(event)).digest() if is_from_journal else b""


def _last_processed_seq(event_log: BookLog, name: str) -> int:
    """Return the last journal record that a book's desk has processed. Raises LogError if there is none."""
    reported_seqs = [report.seq for report in event_log.events(PROGRESS, name) if report.key == name]
    if not reported_seqs:
        raise LogError(
            f"book {name}: no desk in {event_log.where} has processed it yet; `quorum status` shows the running books"
        )
    return max(reported_seqs)  # a restarted desk may report older records again
