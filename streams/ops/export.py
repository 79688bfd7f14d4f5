"""Exports a book's log from its topics into a run folder, where an audit can verify it.

The journal is on its topic once, in order. Derived events may be repeated, because a desk that was killed sends its
last ones again with the same ids: the first of each entry and id counts. The id alone is not enough, because a tweet
and a news item may have the same id, and then so do the events derived from them.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from hashlib import sha256
from itertools import chain, takewhile
from pathlib import Path

import msgspec

from quorum.runs.log import DERIVED_TOPICS, FileLog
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
    """Write `book.json` and `log/` up to the entry `last`, or with all that a book's desk has processed so far.

    The settings are the newest in the log; `book` provides those of a rehearsal, whose log has none. Without
    `market_data`, the journal has no market events, as after a local replay, where the archive contains them. Inputs
    that the journal lacks are noted for the audit, unless the caller knows that it `has_all_inputs`. Raises LogError if
    the desk has processed nothing yet, DivergedError if the journal is lost or has a gap.
    """
    exported, logged = copy_log(event_log, name, out, last or _processed(event_log, name), market_data=market_data)
    if not exported.journal_entries:
        raise DivergedError(f"{event_log.where}: the journal of {name} is lost; see docs/runbook.md#lost-topic")
    if (book := logged or book) is None:
        raise LogError(f"{event_log.where} has no settings for book {name}: its topic `{BOOKS}` lacks them")
    (out / "book.json").write_bytes(msgspec.json.format(encode(book), indent=2) + b"\n")
    if market_data and not has_all_inputs:  # a rehearsal is audited against its archive instead
        _unjournaled(event_log, name, out).write(out)
    return exported


def _unjournaled(event_log: BookLog, name: str, out: Path) -> Unjournaled:
    """Return the inputs that the journal lacks. A lost or blocked input topic must not prevent an export."""
    try:
        return check_inputs(event_log, name, out)
    except LogError as error:
        return Unjournaled(unchecked=f"whether the journal has all inputs, because they cannot be read ({error})")


def copy_log(
    event_log: BookLog, name: str, out: Path, last: int, *, market_data: bool = True
) -> tuple[Exported, Book | None]:
    """Write `log/` with what the topics have up to the entry `last`, even if some of them are empty.

    Returns a summary, and the book's newest settings if the log has any. Raises DivergedError if the journal has a gap.
    """
    entries = chain.from_iterable(event_log.journal(name))
    log = FileLog(out)
    book = None
    seq = derived = duplicates = 0
    try:
        for entry in takewhile(lambda each: each.seq <= last, entries):
            if entry.seq != seq + 1:
                raise DivergedError(
                    f"{event_log.where}: journal records of {name} are missing between {seq} and {entry.seq}"
                )
            seq = entry.seq
            if market_data or type(entry) not in MARKET_EVENTS:
                log.journal(entry)
        for topic in DERIVED_TOPICS:
            events = (each for each in event_log.events(topic, name) if each.seq <= last)
            for event, is_repeat in _with_repeats(events):
                if is_repeat:
                    duplicates += 1
                    continue
                log.derived(event)
                derived += 1
                if isinstance(event, BookChanged):
                    book = book_of(event.settings)
        digest = log.close()
    finally:
        log.close_files()
    return Exported(seq, derived, duplicates, digest), book


def _with_repeats(events: Iterable[Event]) -> Iterator[tuple[Event, bool]]:
    """Yield each event, and whether it came before. SQLite moves a long history from memory to a temporary file.

    A decision that comes again with other values is no repeat. Consumers have seen it, so the audit must see it too.
    """
    with closing(sqlite3.connect("")) as seen:
        seen.execute("CREATE TABLE events (seq, id, content, PRIMARY KEY (seq, id, content)) WITHOUT ROWID")
        for event in events:
            content = sha256(encode(event)).digest() if event.seq else b""
            if isinstance(event, SoftwareChanged | ProcessingFailed):  # they depend on the worker that reports them
                content = str(event.seq and event.observed_at).encode()
            identity = event.seq, event.id, content
            yield event, not seen.execute("INSERT OR IGNORE INTO events VALUES (?, ?, ?)", identity).rowcount


def _processed(event_log: BookLog, name: str) -> int:
    """Return the last entry that the book's desk has processed. A restarted desk may report older ones again."""
    seqs = [each.seq for each in event_log.events(PROGRESS, name) if each.key == name]
    if seqs:
        return max(seqs)
    raise LogError(
        f"book {name}: no desk in {event_log.where} has processed it yet; `quorum status` shows the running books"
    )
