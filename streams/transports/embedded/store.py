"""The SQLite file of one book: a table of events in the order of writing, and a few facts about the log.

A commit is on the disk before it returns. Any number of processes may read the file and append inputs, but only the one
that holds the folder's lock decides.
Old rows move to Parquet files, which the table `parts` lists. Readers get them from there without asking.
"""

from __future__ import annotations

import json
import secrets
import sqlite3
import threading
import time
import weakref
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from heapq import merge
from itertools import chain, count, groupby, islice
from math import inf
from operator import attrgetter
from pathlib import Path
from typing import Any, TypeVar

from quorum.files.locks import lock_file
from quorum.files.user_folders import BOOK_LOG
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.codec import UNREADABLE, decode_own, encode
from quorum.schemas.errors import LogError, QuorumError, ReplacedError
from quorum.schemas.topics import BOOKS, CONTROL, EXECUTORS, FILLS, JOURNAL, ORDERS, PAPER_FILLS, TOPIC_OF, TOPICS
from quorum.streams.transports.embedded.parts import MANIFESTS, Lake, PartFile, rows_of
from quorum.streams.transports.embedded.parts import StoredEvent as StoredEvent  # noqa: PLC0414 - part of this interface
from quorum.streams.workers.sequencer.intake import PUBLIC

T = TypeVar("T")
FILE = BOOK_LOG
LOCK = "lock"
FORMAT = 1
FORMAT_WITH_PARTS = 2
"""Format versions of the SQLite file, before and after any rows have been archived to Parquet.

The second makes older software, which cannot read the archive, refuse the file.
"""
PAGE = 2_000
"""Rows per query. No reader keeps a transaction open, because that would let the write-ahead log grow."""
POLL_S = 0.1
"""Interval at which a waiting reader looks for the rows of other processes."""
BUSY_S = 10.0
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
_KEPT = frozenset({BOOKS, CONTROL, ORDERS, FILLS})
"""Topics that stay here after they are archived. Settings and a real account never depend on another file."""
OVERLAP_ROWS = 200
"""Archived rows of each topic that also stay in SQLite, so that reading its newest rows opens no Parquet file."""
PRUNED_ROWS = 500
"""Rows deleted in one transaction, for which the desk may have to wait."""
_PARTS = (
    "CREATE TABLE IF NOT EXISTS parts (name PRIMARY KEY, sha256, topic, stream, segment, last, place)",
    "CREATE INDEX IF NOT EXISTS by_last ON parts (topic, last)",
    f"PRAGMA user_version = {FORMAT_WITH_PARTS}",
)
_SCHEMA = """
BEGIN;
CREATE TABLE events (
    position INTEGER PRIMARY KEY AUTOINCREMENT,
    topic TEXT NOT NULL,
    written_at INTEGER NOT NULL,
    value BLOB NOT NULL,
    stream TEXT,
    slot TEXT
);
CREATE INDEX by_topic ON events (topic);
CREATE INDEX by_stream ON events (stream) WHERE stream NOT NULL;
CREATE UNIQUE INDEX by_slot ON events (slot) WHERE slot NOT NULL;
CREATE TABLE facts (name TEXT PRIMARY KEY, value NOT NULL) WITHOUT ROWID;
INSERT INTO facts VALUES ('id', '{id}'), ('inputs_read', 0);
PRAGMA user_version = {format};
COMMIT;
PRAGMA journal_mode = WAL;
"""
_SELECT = "SELECT position, topic, written_at, value FROM events"
_INSERT = "INSERT OR REPLACE INTO events (topic, written_at, value, stream, slot) VALUES "
_MAX_INSERTED = 150
"""Rows per statement. Each statement gives up the interpreter lock once, however many rows it has."""
_LARGE_BYTES = 4_096
"""Size from which a row has a statement of its own. A cached statement keeps a copy of its last values."""
_CACHED_STATEMENTS = 40
_LAST = 1 << 62
_position = attrgetter("position")


def stream_of(kind: type[Event], key: str = "") -> str | None:
    """Return the name under which journal records of an event type are indexed in SQLite.

    That is `TYPE/KEY` for market data and texts, and the input topic for other inputs. It is None for events that
    originate in the journal, such as clock events.
    """
    topic = TOPIC_OF[kind]
    if topic in PUBLIC:
        return f"{kind.__name__}/{key}"
    return None if topic == JOURNAL else topic


class SqliteStore:
    """Reads and writes the events in one book's SQLite file.

    Any thread may use it. Its methods raise LogError if the file cannot be read or written.
    """

    def __init__(self, folder: Path) -> None:
        """Nothing is opened or created yet."""
        self.folder = folder
        self._path = folder / FILE
        self.lake = Lake(folder)
        self._decoded: dict[PartFile, list[StoredEvent]] = {}
        self._own_ends: dict[str, int] | None = None
        """What `_ends` returns, kept in memory by the process that owns the log, because only it changes that."""
        self._idle: list[sqlite3.Connection] = []
        self._writing = threading.Lock()
        self._cursors: tuple[Cursor, ...] = ()
        self._joining = threading.Lock()
        self._owned: dict[Path, int] = {}
        """Inodes of the lock and the file, while this process decides."""
        self._checked_at = 0
        self._commits = count(1)
        self.failure = ""
        """Why this process's last write has failed; empty if it has not."""
        weakref.finalize(self, _close, self._idle)

    @property
    def exists(self) -> bool:
        """Whether the book has been started here."""
        return self._path.is_file()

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
        _close(self._idle)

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
                self._create()
            if self.fact("lake_id") == "":
                self._query("UPDATE facts SET value = ? WHERE name = 'lake_id'", secrets.token_hex(8))
            self._own_ends = self._ends()
            self._owned = {path: path.stat().st_ino for path in (self._path, Path(lock.name))}
            try:
                yield
            finally:
                self._owned = {}
                self._own_ends = None

    @property
    def is_down(self) -> bool:
        """Whether it is certain that no process is running the book. It is False if that cannot be determined."""
        try:
            with (self.folder / "alive").open("rb") as alive:
                lock_file(alive)
        except OSError:
            return False
        return True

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

    def _create(self) -> None:
        """Create the SQLite file. It is built under another name, so that no crash leaves half of one."""
        part = self._path.with_suffix(".part")
        for leftover in (*self.folder.glob(f"{part.name}*"), *self.folder.glob(f"{FILE}-*")):
            leftover.unlink()
        with self._translated():
            connection = sqlite3.connect(part, isolation_level=None)
            try:
                connection.executescript(_SCHEMA.format(id=secrets.token_hex(8), format=FORMAT))
            finally:
                connection.close()
        part.replace(self._path)  # the first commit creates the write-ahead log, and so syncs the folder

    @contextmanager
    def _translated(self) -> Iterator[None]:
        """Turn a SQLite error within the block into a LogError that says what to do."""
        try:
            yield
        except sqlite3.Error as error:
            is_damaged = type(error) is sqlite3.DatabaseError
            advice = "restore it from a backup" if is_damaged else "check the disk's free space and the permissions"
            raise LogError(f"{self._path}: {error}; {advice}") from None

    @contextmanager
    def _connection(self) -> Iterator[sqlite3.Connection]:
        """Lend a connection. One that has failed is closed, which also rolls back its transaction."""
        with self._translated():
            try:
                connection = self._idle.pop()
            except IndexError:
                connection = self._connect()
            try:
                yield connection
            except BaseException:
                connection.close()
                raise
            self._idle.append(connection)

    def _connect(self) -> sqlite3.Connection:
        """Open a connection whose commits are durable. Raises LogError if the file has an unknown format."""
        uri = f"{self._path.absolute().as_uri()}?mode=rw"
        connection = sqlite3.connect(
            uri, BUSY_S, isolation_level=None, check_same_thread=False, cached_statements=_CACHED_STATEMENTS, uri=True
        )
        try:
            connection.executescript("PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA cache_size = -512;")
            if connection.execute("PRAGMA user_version").fetchone()[0] not in (FORMAT, FORMAT_WITH_PARTS):
                raise LogError(f"{self._path}: not a log of this version of Quorum; use the version that wrote it")  # noqa: TRY301
        except BaseException:
            connection.close()
            raise
        return connection

    def _query(self, sql: str, *values: object) -> list[Any]:
        with self._connection() as connection:
            return connection.execute(sql, values).fetchall()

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
            with self._writing, self._connection() as connection:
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
                self._query("PRAGMA wal_checkpoint(PASSIVE)")
        return last

    def copy_to(self, path: Path) -> None:
        """Write the file as of its last commit to a new one. No writer waits for that. Raises sqlite3.Error."""
        with closing(self._connect()) as connection:
            connection.execute("VACUUM INTO ?", [str(path.absolute())])

    # Archiving, which only the owner does

    def row_after_bytes(self, first: int, size: int) -> StoredEvent | None:
        """Return the row at which the events from position `first` on add up to `size` bytes; None if they do not.

        Topics that keep only the newest event per key are not counted, because they are never archived.
        """
        sums = "SELECT position, sum(length(value)) OVER (ORDER BY position) AS size FROM events"
        found = f"SELECT position FROM ({sums} WHERE position >= ? AND +slot IS NULL) WHERE size >= ? LIMIT 1"  # noqa: S608
        return next(map(StoredEvent._make, self._query(f"{_SELECT} WHERE position = ({found})", first, size)), None)

    def rows_between(self, first: int, last: int) -> Iterator[tuple[StoredEvent, str]]:
        """Yield the rows to archive, from position `first` through `last`, each with its `PartFile.stream`.

        Topics that keep only the newest event per key are left out.
        """
        sql = "SELECT position, topic, written_at, value, stream FROM events WHERE position BETWEEN ? AND ?"
        for start in range(first, last + 1, PAGE):
            for *row, stream in self._query(f"{sql} AND +slot IS NULL", start, min(start + PAGE - 1, last)):
                yield StoredEvent(*row), "" if stream is None or _is_public(stream) else stream

    def add_segment(self, files: Sequence[PartFile]) -> None:
        """Register newly archived files, which must already be on disk. From then on, their rows are read from them."""
        ends = dict(self._ends())
        last = max(each.last for each in files)
        for topic in {each.topic for each in files} - _KEPT:
            if found := self._nth_newest("topic", topic, OVERLAP_ROWS, last):
                ends[topic] = max(ends.get(topic, 0), found)
        with self._writing, self._connection() as connection:
            for statement in ("BEGIN IMMEDIATE", *_PARTS):
                connection.execute(statement)
            connection.executemany("INSERT INTO parts VALUES (?, ?, ?, ?, ?, ?, ?)", files)
            connection.execute("INSERT OR REPLACE INTO facts VALUES ('archived', ?)", [json.dumps(ends)])
            connection.execute("COMMIT")
        self._own_ends = ends

    def prune(self) -> Iterator[None]:
        """Delete the archived rows, and yield after each transaction. SQLite uses their room for new ones.

        Each stream of market data and texts keeps a page, however old, because its feed continues from there.
        """
        for topic, end in self._ends().items():
            streams = (
                self._query("SELECT DISTINCT stream FROM events WHERE stream NOT NULL") if topic == JOURNAL else ()
            )
            ends = {name: self._nth_newest("stream", name, PAGE) for (name,) in streams if _is_public(name)}

            sql = "SELECT position, stream FROM events WHERE topic = ? AND position > ? AND position <= ?"
            after = 0
            while rows := self._query(f"{sql} ORDER BY position LIMIT ?", topic, after, end, PRUNED_ROWS):
                after, _ = rows[-1]
                old = [position for position, stream in rows if position <= ends.get(stream, end)]
                with self._writing:
                    self._query("DELETE FROM events WHERE position IN (SELECT value FROM json_each(?))", str(old))
                self._query("PRAGMA wal_checkpoint(PASSIVE)")  # or the desk would have to
                yield

    def _nth_newest(self, column: str, name: str, skipped: int, last: int = _LAST) -> int:
        """Return the position of a topic's or a stream's newest row up to `last`, not counting the `skipped` newest.

        Return 0 if it has too few rows.
        """
        sql = f"SELECT position FROM events WHERE {column} = ? AND position <= ? ORDER BY position DESC"  # noqa: S608
        return next((position for (position,) in self._query(f"{sql} LIMIT 1 OFFSET ?", name, last, skipped)), 0)

    def relocate(self, file: PartFile) -> None:
        """Record that an archived file is now stored at `file.place`."""
        with self._writing:
            self._query("UPDATE parts SET place = ? WHERE name = ?", file.place, file.name)

    # Reading parts

    def _ends(self) -> dict[str, int]:
        """Return, by topic, the position up to which rows are read from Parquet files and not from SQLite.

        It grows before rows are deleted. So a query has missed no later row if this is called after it.
        """
        return json.loads(self.fact("archived") or "{}") if self._own_ends is None else self._own_ends

    def _files(self, clause: str, *values: object) -> list[PartFile]:
        """Return the archived files that an SQL clause selects; none if nothing has been archived."""
        found = self._query(f"SELECT * FROM parts {clause}", *values) if self.fact("archived") else ()  # noqa: S608
        return list(map(PartFile._make, found))

    def files(self) -> Iterator[PartFile]:
        """Yield all archived Parquet files and manifests of this log, in the order of writing."""
        done = 0
        while found := self._files("ORDER BY rowid LIMIT ? OFFSET ?", PAGE, done):
            yield from found
            done += len(found)

    def newest_manifest(self) -> PartFile | None:
        """Return the manifest of the last segment."""
        return next(iter(self._files("WHERE topic = ? ORDER BY last DESC LIMIT 1", MANIFESTS)), None)

    def content_of(self, file: PartFile) -> bytes:
        """Return an archived file's bytes, checked against its digest, even if it was uploaded since its lookup."""
        try:
            return self.lake.read(file)
        except LogError:
            if (moved := self._files("WHERE name = ?", file.name)[0]) == file:
                raise
            return self.lake.read(moved)

    def _segments(self, topic: str, after: int) -> Iterator[list[PartFile]]:
        """Yield a topic's files that have rows after a position, by segment."""
        while found := self._files("WHERE topic = ? AND last > ? ORDER BY last LIMIT ?", topic, after, len(TOPICS)):
            files = [each for each in found if each.segment == found[0].segment]
            yield files
            after = files[-1].last

    def _old_rows(self, after: Mapping[str, int], ends: Mapping[str, int]) -> Iterator[StoredEvent]:
        """Yield the archived rows of some topics in order. A segment stays decoded for the next page."""
        segment = attrgetter("segment")
        files = merge(*(chain.from_iterable(self._segments(*each)) for each in after.items()), key=segment)
        for _, alike in groupby(files, segment):
            known = self._decoded
            found = {file: known.get(file) or rows_of(self.content_of(file), file.topic) for file in alike}
            self._decoded = found
            yield from merge(*(_within(rows, after[file.topic], ends[file.topic]) for file, rows in found.items()))
        self._decoded = {}

    def _old_blocks(self, topic: str, stream: str, last: int) -> Iterator[list[StoredEvent]]:
        """Yield a topic's archived rows up to the position `last`, newest block first, each block oldest row first."""
        files = self._files(
            "WHERE topic = ? AND ? IN ('', stream) AND segment <= ? ORDER BY last DESC", topic, stream, last
        )
        for _, alike in groupby(files, attrgetter("segment")):
            rows = list(merge(*(_within(rows_of(self.content_of(each), topic), 0, last) for each in alike)))
            yield from (rows[max(0, end - PAGE) : end] for end in range(len(rows), 0, -PAGE))

    def mark_running(self, *, is_running: bool) -> None:
        """Note that the book's process has started, or has shut down. Raises LogError."""
        with self._writing, self._connection() as connection:
            connection.execute("INSERT OR REPLACE INTO facts VALUES ('is_running', ?)", [is_running])

    def note_command(self, command: str) -> None:
        """Note the command line that continues the book. Raises LogError."""
        with self._writing:
            self._query("INSERT OR REPLACE INTO facts VALUES ('command', ?)", command)

    # Reading

    def fact(self, name: str) -> Any:  # noqa: ANN401 - a text or a number, by its name
        """Return a named piece of metadata about the log, or None if it is not set.

        Every log has `id` and `inputs_read`. A log with archived rows has `archived`, and a backup has `lake_id`.
        `is_running` stays true after a crash, and `command` continues the book.
        """
        return next((value for (value,) in self._query("SELECT value FROM facts WHERE name = ?", name)), None)

    def event(self, row: StoredEvent) -> Event:
        """Return a row's event."""
        try:
            return decode_own(row.value)
        except UNREADABLE:
            raise self._unreadable(f"event {row.position:,}") from None

    def _unreadable(self, what: str) -> LogError:
        return LogError(f"{self._path}: {what} cannot be read; use the version of Quorum that wrote it")

    def page(self, after: Mapping[str, int]) -> list[StoredEvent]:
        """Return up to `PAGE` rows in the order of writing.

        `after` maps each topic to the last position already read.
        """
        ends: dict[str, int] = {}
        while True:
            sql, values = _page({**after, **ends})
            rows = list(map(StoredEvent._make, self._query(sql, *values)))

            # Rows may have been archived meanwhile, so the query is repeated until it has assumed the right ends.
            assumed = ends
            ends = {topic: end for topic, end in self._ends().items() if after.get(topic, end) < end}
            if not ends:
                return rows
            if ends == assumed:
                return list(islice(merge(self._old_rows({topic: after[topic] for topic in ends}, ends), rows), PAGE))

    def pages(self, after: Mapping[str, int]) -> Iterator[list[StoredEvent]]:
        """Yield the rows that follow each topic's position in `after`, page by page, up to the end of the log."""
        return Cursor(self, after).catch_up()

    def entries(self, decode: Callable[[bytes], T], after: int, until: int = _LAST) -> Iterator[list[T]]:
        """Yield the decoded journal records between two positions in blocks, faster than `pages`.

        SQLite joins each block into one value, because every row of a query gives up the interpreter lock.
        """
        lines = "CAST(group_concat(value, char(10)) AS BLOB)"
        block = f"{_SELECT} WHERE topic = ? AND position > ? AND position <= ? ORDER BY position LIMIT {PAGE}"
        while after < until:
            ((last, found),) = self._query(f"SELECT max(position), {lines} FROM ({block})", JOURNAL, after, until)  # noqa: S608
            if after < self._ends().get(JOURNAL, 0):  # these rows are archived
                rows = self.page({JOURNAL: after})
                last = rows[-1].position
                found = b"\n".join(row.value for row in _within(rows, after, until))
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
        sql = (
            f"{_SELECT} WHERE {'stream' if by_stream else 'topic'} = ? AND position < ? ORDER BY position DESC LIMIT ?"
        )
        before = _LAST
        size = 16
        topic, stream = (JOURNAL, name) if by_stream else (name, "")
        while True:
            found = self._query(sql, name, before, size)
            end = 0 if _is_public(stream) else self._ends().get(topic, 0)
            rows = [row for row in map(StoredEvent._make, reversed(found)) if row.position > end]
            if not rows:
                break
            before = rows[0].position
            size = min(8 * size, PAGE)
            yield rows

        # The rows up to `end` are archived.
        if end:
            yield from self._old_blocks(topic, stream, min(end, before - 1))

    def last(self, topic: str) -> StoredEvent | None:
        """Return a topic's newest row."""
        rows = self._query(f"{_SELECT} WHERE topic = ? ORDER BY position DESC LIMIT 1", topic)
        return StoredEvent._make(rows[0]) if rows else None

    def position_before(self, topic: str, at: int = _LAST, *, least: int = 0, most: int = _LAST) -> int:
        """Return the position after which to read a topic to get the rows written since `at`, in ns.

        The position is adjusted so that at least `least` and at most `most` rows follow it. 0 is the topic's start.
        """
        newest = "SELECT position, written_at FROM events WHERE topic = ? ORDER BY position DESC LIMIT ? OFFSET ?"
        sql = f"SELECT position FROM ({newest}) WHERE written_at < ? LIMIT 1"  # noqa: S608
        older = self._query(sql, topic, most, least, at) if at else []
        found: int = next((position for position, *_ in older or self._query(newest, topic, 1, most)), 0)
        if found > self._ends().get(topic, -1):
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
    ranges = " UNION ALL ".join([f"{_SELECT} WHERE topic = ? AND position > ?"] * len(after))
    return f"{ranges} ORDER BY position LIMIT {PAGE}", [value for pair in after.items() for value in pair]


def _is_large(row: tuple[str, int, bytes, str | None, str | None]) -> bool:
    _topic, _written_at, value, _stream, _slot = row
    return len(value) >= _LARGE_BYTES


def _is_public(stream: str) -> bool:
    """Return whether a stream has market data or texts. Only their names have the form `TYPE/KEY`."""
    return "/" in stream


def _within(rows: list[StoredEvent], after: int, last: int) -> list[StoredEvent]:
    """Return the sorted rows whose positions are above `after`, and at most `last`."""
    return rows[bisect_right(rows, after, key=_position) : bisect_right(rows, last, key=_position)]


def _close(connections: list[sqlite3.Connection]) -> None:
    while connections:
        connections.pop().close()
