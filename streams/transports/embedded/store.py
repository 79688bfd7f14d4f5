"""The embedded log of one book: appends events, and reads them in the order of writing.

Any number of processes may read the log and append inputs, but only the one that holds the folder's lock decides.
Readers get old rows from the `ParquetTier` without asking.
"""

import secrets
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from heapq import merge
from itertools import chain, count, groupby, islice
from math import inf
from operator import attrgetter
from pathlib import Path
from typing import Any

from quorum.files.locks import lock_file
from quorum.lake.format.embedded import StoredEvent
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.codec import UNREADABLE, decode_trusted, encode
from quorum.schemas.errors import LogError, QuorumError, ReplacedError
from quorum.schemas.topics import EXECUTORS, JOURNAL, PAPER_FILLS, TOPIC_OF, TOPICS
from quorum.streams.transports.embedded.database import LAST_POSITION, PAGE, SELECT, Database
from quorum.streams.transports.embedded.parquet_tier import ParquetTier, is_public, within
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import PUBLIC

LOCK = "lock"
POLL_S = 0.1
"""Interval at which a waiting reader looks for the rows of other processes."""
CHECK_NS = 100 * NS_PER_MS
"""Interval in ns at which the owning process checks that its log and lock files have not been replaced.

A second process cannot start within this time.
"""
CHECKPOINT_COMMITS = 32
"""Commits between checkpoints. SQLite's own are several times as large, and run before a commit returns."""
INPUTS = tuple(topic.name for topic in TOPICS if topic.is_input and topic.name != PAPER_FILLS)
"""Topics that the host reads. It journals the paper account's answers as it writes them."""
_KEYED = frozenset({EXECUTORS, *(topic.name for topic in TOPICS if topic.compacted)})
"""Topics in which an event replaces the previous one of its key."""
_INSERT = "INSERT OR REPLACE INTO events (topic, written_at, value, stream, slot) VALUES "
_MAX_INSERTED = 150
"""Rows per statement. Each statement gives up the interpreter lock once, however many rows it has."""
_LARGE_BYTES = 4_096
"""Size from which a row has a statement of its own. A cached statement keeps a copy of its last values."""


def stream_of(kind: type[Event], key: str = "") -> str | None:
    """Return the name under which journal records of an event type are indexed in SQLite.

    That is `TYPE/KEY` for market data and texts, and the input topic for other inputs. It is None for events that
    originate in the journal, such as clock events.
    """
    topic = TOPIC_OF[kind]
    if topic in PUBLIC:
        return f"{kind.__name__}/{key}"
    return None if topic == JOURNAL else topic


def record_of(row: StoredEvent) -> RawRecord:
    """Return a stored input as the record that a sequencer reads."""
    return RawRecord(row.topic, 0, row.position, row.written_at // NS_PER_MS, row.value)


class SqliteStore:
    """Reads and writes the events in one book's SQLite file.

    Any thread may use it. Its methods raise LogError if the file cannot be read or written.
    """

    def __init__(self, folder: Path) -> None:
        """Nothing is opened or created yet."""
        self.folder = folder
        self.database = Database(folder)
        self.archived = ParquetTier(self.database)
        self._cursors: tuple[Cursor, ...] = ()
        self._joining = threading.Lock()
        self._owned: dict[Path, int] = {}
        """Inodes of the lock and the file, while this process decides."""
        self._checked_at = 0
        self._commits = count(1)
        self.failure = ""
        """Why this process's last write has failed; empty if it has not."""

    @property
    def exists(self) -> bool:
        """Whether the book has been started here."""
        return self.database.path.is_file()

    @property
    def lake_id(self) -> str:
        """The id under which this log is archived.

        A restored backup has its own id, so it cannot overwrite the archive of the original.
        """
        return str(self.fact("lake_id") or self.fact("id"))

    @property
    def is_owned(self) -> bool:
        """Whether this process holds the folder's lock, and so is the one that runs the book."""
        return bool(self._owned)

    def close(self) -> None:
        """Close the connections that are not in use. A later call opens new ones."""
        self.database.close()

    @contextmanager
    def owned(self) -> Iterator[None]:
        """Hold the exclusive right to run the book during the block, and create the file if it is missing.

        Raises AlreadyRunningError if another process runs the book.
        """
        self.folder.mkdir(0o700, parents=True, exist_ok=True)
        with (self.folder / LOCK).open("ab") as lock, (self.folder / "alive").open("ab") as alive:
            try:
                lock_file(lock)
            except BlockingIOError:
                raise AlreadyRunningError(
                    f"{self.folder}: another process runs this book; see `quorum status`, or stop that one first"
                ) from None
            lock_file(alive, wait=True)  # `is_down` tries this lock, since trying the other could make a start fail

            if not self.exists:
                self.database.create()
            if self.fact("lake_id") == "":
                self.database.query("UPDATE facts SET value = ? WHERE name = 'lake_id'", secrets.token_hex(8))
            with self.archived.owned():
                self._owned = {path: path.stat().st_ino for path in (self.database.path, Path(lock.name))}
                try:
                    yield
                finally:
                    self._owned = {}

    @property
    def is_down(self) -> bool:
        """Whether it is certain that no process is running the book. It is False if that cannot be determined."""
        try:
            with (self.folder / "alive").open("rb") as alive:
                lock_file(alive)
        except OSError:
            return False
        return True

    @property
    def is_running(self) -> bool:
        """Whether a process runs the book. None has yet run a backup, which has no lock."""
        return (self.folder / "alive").exists() and not self.is_down

    def _check_owned(self, now: int) -> None:
        """Raise ReplacedError if the file or its lock was deleted or replaced. It looks once in `CHECK_NS` at most.

        Writes would still succeed, while a second process could run the same book.
        """
        if abs(now - self._checked_at) < CHECK_NS:
            return
        for path, inode in self._owned.items():
            if not path.exists() or path.stat().st_ino != inode:
                raise ReplacedError(
                    f"{path} was deleted or replaced, so the book has stopped; see docs/live.md#the-log"
                )
        self._checked_at = now

    # Writing

    def append(
        self, events: Iterable[tuple[str, Event]], now: int, *, inputs_read: int = 0, deleted: Iterable[str] = ()
    ) -> int:
        """Write events, each to its topic, in one transaction. Return the last one's position.

        The transaction may also note how far the inputs are in the journal, and delete `TOPIC/KEY` of a keyed topic.
        Raises ReplacedError if the file is no longer this process's own.
        """
        self._check_owned(now)
        rows = [
            (
                topic,
                now,
                encode(event),
                stream_of(type(event), event.key) if topic == JOURNAL else None,
                f"{topic}/{event.key}/{getattr(event, 'venue', '')}" if topic in _KEYED else None,
            )
            for topic, event in events
        ]

        # Small rows share a statement. Several statements need an explicit transaction.
        statements: list[tuple[str, Sequence[object]]] = []
        for is_large, alike in groupby(rows, _is_large):
            while some := list(islice(alike, 1 if is_large else _MAX_INSERTED)):
                values = [value for row in some for value in row]
                statements.append((_INSERT + ",".join(["(?,?,?,?,?)"] * len(some)), values))
        statements += [("DELETE FROM events WHERE slot = ?", [f"{slot}/"]) for slot in deleted]
        if inputs_read:
            statements.append(("UPDATE facts SET value = ? WHERE name = 'inputs_read'", [inputs_read]))
        if len(statements) > 1:
            statements = [("BEGIN IMMEDIATE", ()), *statements, ("COMMIT", ())]

        last = 0
        try:
            with self.database.writing() as connection:
                for statement in statements:
                    last = connection.execute(*statement).lastrowid or 0
        except LogError as error:
            self.failure = str(error)
            raise
        self.failure = ""

        # This process's readers of these topics need not wait for their next poll.
        topics = {topic for topic, _, _, _, _ in rows}
        for cursor in self._cursors:
            if not topics.isdisjoint(cursor.wakes_on):
                cursor.read_s = -inf
                cursor.wake.set()

        if next(self._commits) % CHECKPOINT_COMMITS == 0:
            with suppress(LogError):  # the events are stored, and a full disk also fails a later commit
                self.database.query("PRAGMA wal_checkpoint(PASSIVE)")
        return last

    def mark_running(self, *, is_running: bool) -> None:
        """Note that the book's process has started, or has shut down. Raises LogError."""
        self.database.change("INSERT OR REPLACE INTO facts VALUES ('is_running', ?)", is_running)

    def note_command(self, command: str) -> None:
        """Note the command line that continues the book. Raises LogError."""
        self.database.change("INSERT OR REPLACE INTO facts VALUES ('command', ?)", command)

    # Reading

    def fact(self, name: str) -> Any:  # noqa: ANN401 - a text or a number, by its name
        """Return a named piece of metadata about the log, or None if it is not set."""
        return self.database.fact(name)

    def event(self, row: StoredEvent) -> Event:
        """Return a row's event."""
        try:
            return decode_trusted(row.value)
        except UNREADABLE:
            raise self._unreadable(f"event {row.position:,}") from None

    def _unreadable(self, what: str) -> LogError:
        return LogError(f"{self.database.path}: {what} cannot be read; use the version of Quorum that wrote it")

    def page(self, after: Mapping[str, int]) -> list[StoredEvent]:
        """Return up to `PAGE` rows in the order of writing.

        `after` maps each topic to the last position already read.
        """
        ends: dict[str, int] = {}
        while True:
            sql, values = _page({**after, **ends})
            rows = list(map(StoredEvent._make, self.database.query(sql, *values)))

            # Rows may have been archived meanwhile, so the query is repeated until it has assumed the right ends.
            assumed = ends
            ends = {topic: end for topic, end in self.archived.ends().items() if after.get(topic, end) < end}
            if not ends:
                return rows
            if ends == assumed:
                old_rows = self.archived.old_rows({topic: after[topic] for topic in ends}, ends)
                return list(islice(merge(old_rows, rows), PAGE))

    def pages(self, after: Mapping[str, int]) -> Iterator[list[StoredEvent]]:
        """Yield the rows that follow each topic's position in `after`, page by page, up to the end of the log."""
        return Cursor(self, after).catch_up()

    def entries[T](self, decode: Callable[[bytes], T], after: int, until: int = LAST_POSITION) -> Iterator[list[T]]:
        """Yield the decoded journal records between two positions in blocks, faster than `pages`.

        SQLite joins each block into one value, because every row of a query gives up the interpreter lock.
        """
        lines = "CAST(group_concat(value, char(10)) AS BLOB)"
        block = f"{SELECT} WHERE topic = ? AND position > ? AND position <= ? ORDER BY position LIMIT {PAGE}"
        sql = f"SELECT max(position), {lines} FROM ({block})"  # noqa: S608
        while after < until:
            ((last, found),) = self.database.query(sql, JOURNAL, after, until)
            if after < self.archived.ends().get(JOURNAL, 0):  # these rows are archived
                rows = self.page({JOURNAL: after})
                last = rows[-1].position
                found = b"\n".join(row.value for row in within(rows, after, until))
            if not found:
                return

            after = last
            try:
                records = sorted(map(decode, found.split(b"\n")), key=attrgetter("seq"))
            except UNREADABLE:
                raise self._unreadable(f"an event up to {after:,}") from None
            yield records

    def newest(self, name: str, *, by_stream: bool = False) -> Iterator[list[StoredEvent]]:
        """Yield the rows of the topic `name` in growing blocks, newest block first, each block oldest row first.

        With `by_stream`, `name` selects journal records instead; see `stream_of`. For market data or texts, only the
        newest `PAGE` rows are then guaranteed.
        """
        sql = f"{SELECT} WHERE {'stream' if by_stream else 'topic'} = ? AND position < ? ORDER BY position DESC LIMIT ?"
        before = LAST_POSITION
        size = 16
        topic, stream = (JOURNAL, name) if by_stream else (name, "")
        while True:
            found = self.database.query(sql, name, before, size)
            end = 0 if is_public(stream) else self.archived.ends().get(topic, 0)
            rows = [row for row in map(StoredEvent._make, reversed(found)) if row.position > end]
            if not rows:
                break
            before = rows[0].position
            size = min(8 * size, PAGE)
            yield rows

        # The rows up to `end` are archived.
        if end:
            yield from self.archived.old_blocks(topic, stream, min(end, before - 1))

    def last(self, topic: str) -> StoredEvent | None:
        """Return a topic's newest row."""
        rows = self.database.query(f"{SELECT} WHERE topic = ? ORDER BY position DESC LIMIT 1", topic)
        return StoredEvent._make(rows[0]) if rows else None

    def position_before(self, topic: str, at: int = LAST_POSITION, *, least: int = 0, most: int = LAST_POSITION) -> int:
        """Return the position after which to read a topic to get the rows written since `at`, in ns.

        The position is adjusted so that at least `least` and at most `most` rows follow it. 0 is the topic's start.
        """
        newest = "SELECT position, written_at FROM events WHERE topic = ? ORDER BY position DESC LIMIT ? OFFSET ?"
        sql = f"SELECT position FROM ({newest}) WHERE written_at < ? LIMIT 1"  # noqa: S608
        older = self.database.query(sql, topic, most, least, at) if at else []
        found: int = next((position for position, *_ in older or self.database.query(newest, topic, 1, most)), 0)
        if found > self.archived.ends().get(topic, -1):
            return found

        # The position may lie among the archived rows, which SQL cannot count.
        rows = enumerate(chain.from_iterable(map(reversed, self.newest(topic))))
        for newer_rows, row in rows:
            if newer_rows >= most or (newer_rows >= least and row.written_at < at):
                return row.position
        return 0

    def watch(self, cursor: Cursor, *, is_watching: bool) -> None:
        """Start or stop waking a cursor when this process writes to its topics."""
        with self._joining:
            self._cursors = (*(each for each in self._cursors if each is not cursor), *[cursor] * is_watching)


class AlreadyRunningError(QuorumError):
    """Another process holds the folder's lock."""


class Cursor:
    """Reads some topics in order and remembers its position. One thread at a time may use it."""

    def __init__(self, store: SqliteStore, after: Mapping[str, int], wakes_on: Collection[str] | None = None) -> None:
        """`after` has a position for each topic. A row on one of `wakes_on`, by default on any, ends a wait at once."""
        self._store = store
        self.after = dict(after)
        self.wakes_on = frozenset(after if wakes_on is None else wakes_on)
        self.wake = threading.Event()
        self.read_s = -inf
        """Monotonic time of the last read, unless more rows are known to wait."""

    def read(self, every_s: float = 0.0) -> list[StoredEvent]:
        """Return the next rows, at most `PAGE`.

        With `every_s`, rows written by other processes are looked for only once in that many seconds.
        """
        if (now := time.monotonic()) < self.read_s + every_s:
            return []
        self.read_s = now
        rows = self._store.page(self.after)
        self.after.update((row.topic, row.position) for row in rows)
        if len(rows) == PAGE:
            self.read_s = -inf
        return rows

    def catch_up(self) -> Iterator[list[StoredEvent]]:
        """Yield the rows up to the end, page by page."""
        while rows := self.read():
            yield rows
            if len(rows) < PAGE:
                return

    def poll(self, wait_s: float) -> list[StoredEvent]:
        """Return the next rows, or none after `wait_s`. Call `close` after the last poll."""
        self._store.watch(self, is_watching=True)
        until = time.monotonic() + wait_s
        while True:
            self.wake.clear()
            rows = self.read()
            left_s = until - time.monotonic()
            if rows or left_s <= 0:
                return rows
            self.wake.wait(min(left_s, POLL_S))

    def close(self) -> None:
        """Unsubscribe this cursor from notifications of new rows."""
        self._store.watch(self, is_watching=False)


def _page(after: Mapping[str, int]) -> tuple[str, list[object]]:
    """Return the query for a page. SQLite merges the ranges of the index, and stops when the page is full."""
    ranges = " UNION ALL ".join([f"{SELECT} WHERE topic = ? AND position > ?"] * len(after))
    return f"{ranges} ORDER BY position LIMIT {PAGE}", [value for pair in after.items() for value in pair]


def _is_large(row: tuple[str, int, bytes, str | None, str | None]) -> bool:
    _topic, _written_at, value, _stream, _slot = row
    return len(value) >= _LARGE_BYTES
