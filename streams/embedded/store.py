"""The SQLite file of one book: a table of events in the order of writing, and a few facts about the log.

A commit is on the disk before it returns. Any number of processes may read the file and append inputs, but only the one
that holds the folder's lock decides. A sealed file takes no more events from anyone, which is how a book moves away.
"""

from __future__ import annotations

import secrets
import sqlite3
import threading
import time
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import count, groupby, islice
from math import inf
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from quorum.connectors.files.locks import lock_file
from quorum.connectors.files.user_folders import user_path
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.codec import UNREADABLE, decode_own, encode
from quorum.schemas.errors import LogError, QuorumError, ReplacedError
from quorum.schemas.topics import EXECUTORS, JOURNAL, PAPER_FILLS, TOPIC_OF, TOPICS
from quorum.streams.journal.intake import PUBLIC

T = TypeVar("T")
FILE = "log.sqlite"
FORMAT = 1
PAGE = 2_000
"""Rows per query. No reader keeps a transaction open, because that would let the write-ahead log grow."""
POLL_S = 0.1
"""Interval at which a waiting reader looks for the rows of other processes."""
BUSY_S = 10.0
CHECK_NS = 100 * NS_PER_MS
"""Interval at which the owner looks for its files. No second process starts that fast."""
CHECKPOINT_COMMITS = 32
"""Commits between checkpoints. SQLite's own are several times as large, and run before a commit returns."""
INPUTS = tuple(topic.name for topic in TOPICS if topic.is_input and topic.name != PAPER_FILLS)
"""Topics that the host reads. It journals the paper account's answers as it writes them."""
_KEYED = frozenset({EXECUTORS, *(topic.name for topic in TOPICS if topic.compacted)})
"""Topics in which an event replaces the previous one of its key."""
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
CREATE TRIGGER seal BEFORE INSERT ON events WHEN EXISTS (SELECT 1 FROM facts WHERE name = 'moved_to')
    BEGIN SELECT RAISE (ABORT, 'sealed'); END;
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


class Row(NamedTuple):
    """A stored event. Positions grow across all topics, and `written_at` is in ns."""

    position: int
    topic: str
    written_at: int
    value: bytes


def books_folder() -> Path:
    """Return the folder with one subfolder per book: QUORUM_PAPER_DIR, or one in the user's state folder."""
    return user_path("QUORUM_PAPER_DIR", "STATE", "paper")


def stream_of(kind: type[Event], key: str = "") -> str | None:
    """Return the name by which journal entries are looked up: type and key of market data and texts, else the topic."""
    topic = TOPIC_OF[kind]
    return f"{kind.__name__}/{key}" if topic in PUBLIC else None if topic == JOURNAL else topic


class Store:
    """Any thread may use it. Its methods raise LogError if the file cannot be read or written."""

    def __init__(self, folder: Path) -> None:
        """Nothing is opened or created yet."""
        self.folder, self._path = folder, folder / FILE
        self._idle: list[sqlite3.Connection] = []
        self._writing = threading.Lock()
        self._cursors: tuple[Cursor, ...] = ()
        self._joining = threading.Lock()
        self._owned: dict[Path, int] = {}
        """Inodes of the lock and the file, while this process decides."""
        self._checked_at, self._commits = 0, count(1)
        self.failure = ""
        """Why this process's last write has failed; empty if it has not."""
        weakref.finalize(self, _close, self._idle)

    @property
    def exists(self) -> bool:
        """Whether the book has been started here."""
        return self._path.is_file()

    @property
    def is_moving(self) -> bool:
        """Whether the file is sealed, and its book does not run elsewhere yet."""
        return self.exists and bool(self.fact("moved_to")) and not self.fact("arrived")

    def close(self) -> None:
        """Close the connections that are not in use. A later call opens new ones."""
        _close(self._idle)

    @contextmanager
    def owned(self, *, wait: bool = False) -> Iterator[None]:
        """Create the file if it is missing, and be the only process that decides. Raises AlreadyRunningError."""
        self.folder.mkdir(0o700, parents=True, exist_ok=True)
        with (self.folder / "lock").open("ab") as lock:
            try:
                lock_file(lock, wait=wait)
            except BlockingIOError:
                raise AlreadyRunningError(
                    f"{self.folder}: another process runs this book; see `quorum status`, or stop that one first"
                ) from None
            if not self.exists:
                self._create()
            self._owned = {path: path.stat().st_ino for path in (self._path, Path(lock.name))}
            try:
                yield
            finally:
                self._owned = {}

    def _check_owned(self, now: int) -> None:
        """Raise ReplacedError if the file or its lock is gone: writes would still succeed, beside a second process."""
        if abs(now - self._checked_at) < CHECK_NS:
            return
        for path, inode in self._owned.items():
            if not path.exists() or path.stat().st_ino != inode:
                raise ReplacedError(
                    f"{path} was deleted or replaced, so the book has stopped; see docs/paper.md#the-log"
                )
        self._checked_at = now

    def _create(self) -> None:
        """Build the file under another name, so that no crash leaves half of one."""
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
        try:
            yield
        except sqlite3.IntegrityError:
            raise self.moved_away() from None
        except sqlite3.Error as error:
            is_damaged = type(error) is sqlite3.DatabaseError
            advice = "restore it from a backup" if is_damaged else "check the disk's free space and the permissions"
            raise LogError(f"{self._path}: {error}; {advice}") from None

    def moved_away(self) -> ReplacedError:
        """Return the error for a file that is sealed."""
        name = self.folder.name
        return ReplacedError(f"{name} has been moved to Kafka; continue it there, with `quorum live BOOK.yaml --move`")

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
        uri = f"{self._path.absolute().as_uri()}?mode=rw"
        connection = sqlite3.connect(
            uri, BUSY_S, isolation_level=None, check_same_thread=False, cached_statements=_CACHED_STATEMENTS, uri=True
        )
        try:
            connection.executescript("PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA cache_size = -512;")
            if connection.execute("PRAGMA user_version").fetchone()[0] != FORMAT:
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
        Raises ReplacedError if the file is sealed, or no longer this process's own.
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
        statements: list[tuple[str, Sequence[object]]] = []
        for is_large, alike in groupby(rows, lambda row: len(row[2]) >= _LARGE_BYTES):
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
        topics = {row[0] for row in rows}
        for cursor in self._cursors:
            if not topics.isdisjoint(cursor.wakes_on):
                cursor.read_s = -inf
                cursor.wake.set()
        if next(self._commits) % CHECKPOINT_COMMITS == 0:
            with suppress(LogError):  # the events are stored, and a full disk also fails a later commit
                self._query("PRAGMA wal_checkpoint(PASSIVE)")
        return last

    def seal(self, moved_to: str, now: int) -> bool:
        """Take no more events, unless an input is not in the journal yet. Return whether the file is sealed."""
        with self._writing, self._connection() as connection:
            connection.execute("BEGIN IMMEDIATE")
            read = connection.execute("SELECT value FROM facts WHERE name = 'inputs_read'").fetchone()[0]
            is_read = not connection.execute(*_page(dict.fromkeys(INPUTS, read))).fetchall()
            if is_read:
                facts = ("moved_to", moved_to), ("sealed_at", now)
                connection.executemany("INSERT OR IGNORE INTO facts VALUES (?, ?)", facts)
            connection.execute("COMMIT")
        return is_read

    def set_fact(self, name: str, value: str) -> None:
        """Store a fact, also in a sealed file."""
        if self.fact(name) != value:
            self._query("INSERT OR REPLACE INTO facts VALUES (?, ?)", name, value)

    # Reading

    def fact(self, name: str) -> Any:  # noqa: ANN401 - a text or a number, by its name
        """Return a fact, or None: `id` or `inputs_read`.

        A sealed file has `moved_to` and `sealed_at`, and `arrived` once the book runs there.
        """
        return next((value for (value,) in self._query("SELECT value FROM facts WHERE name = ?", name)), None)

    def event(self, row: Row) -> Event:
        """Return a row's event."""
        try:
            return decode_own(row.value)
        except UNREADABLE:
            raise self._unreadable(f"event {row.position:,}") from None

    def _unreadable(self, what: str) -> LogError:
        return LogError(f"{self._path}: {what} cannot be read; use the version of Quorum that wrote it")

    def page(self, after: Mapping[str, int]) -> list[Row]:
        """Return the next rows of some topics in order, each topic's after its own position."""
        sql, values = _page(after)
        return list(map(Row._make, self._query(sql, *values)))

    def pages(self, after: Mapping[str, int]) -> Iterator[list[Row]]:
        """Yield such pages up to the end."""
        return Cursor(self, after).catch_up()

    def entries(self, decode: Callable[[bytes], T], after: int, until: int = _LAST) -> Iterator[list[T]]:
        """Yield the journal between two positions in blocks, faster than `pages`.

        Each block is one result, because every row of a query gives up the interpreter lock.
        """
        lines = "CAST(group_concat(value, char(10)) AS BLOB)"
        block = f"{_SELECT} WHERE topic = ? AND position > ? AND position <= ? ORDER BY position LIMIT {PAGE}"
        while after < until:
            ((after, found),) = self._query(f"SELECT max(position), {lines} FROM ({block})", JOURNAL, after, until)  # noqa: S608
            if found is None:
                return
            try:
                entries = sorted(map(decode, found.split(b"\n")), key=attrgetter("seq"))
            except UNREADABLE:
                raise self._unreadable(f"an event up to {after:,}") from None
            yield entries

    def newest(self, name: str, *, by_stream: bool = False) -> Iterator[list[Row]]:
        """Yield the rows of a topic, or a stream of the journal, in growing blocks: newest first, each in order."""
        sql = (
            f"{_SELECT} WHERE {'stream' if by_stream else 'topic'} = ? AND position < ? ORDER BY position DESC LIMIT ?"
        )
        before, size = _LAST, 16
        while rows := self._query(sql, name, before, size):
            yield list(map(Row._make, reversed(rows)))
            before, size = rows[-1][0], min(8 * size, PAGE)

    def last(self, topic: str) -> Row | None:
        """Return a topic's newest row."""
        rows = self._query(f"{_SELECT} WHERE topic = ? ORDER BY position DESC LIMIT 1", topic)
        return Row._make(rows[0]) if rows else None

    def position_before(self, topic: str, at: int = _LAST, *, least: int = 0, most: int = _LAST) -> int:
        """Return the position after which a topic has its rows written since `at`, but between `least` and `most`."""
        newest = "SELECT position, written_at FROM events WHERE topic = ? ORDER BY position DESC LIMIT ? OFFSET ?"
        sql = f"SELECT position FROM ({newest}) WHERE written_at < ? LIMIT 1"  # noqa: S608
        older = self._query(sql, topic, most, least, at) if at else []
        return next((row[0] for row in older or self._query(newest, topic, 1, most)), 0)

    def watch(self, cursor: Cursor, *, is_watching: bool) -> None:
        """Start or stop waking a cursor when this process writes to its topics."""
        with self._joining:
            self._cursors = (*(each for each in self._cursors if each is not cursor), *[cursor] * is_watching)


class AlreadyRunningError(QuorumError):
    """Another process holds the folder's lock."""


class Cursor:
    """Reads on in some topics. One thread at a time may use it."""

    def __init__(self, store: Store, after: Mapping[str, int], wakes_on: Collection[str] | None = None) -> None:
        """`after` has a position for each topic. A row on one of `wakes_on`, by default on any, ends a wait at once."""
        self._store, self.after = store, dict(after)
        self.wakes_on = frozenset(after if wakes_on is None else wakes_on)
        self.wake = threading.Event()
        self.read_s = -inf
        """Monotonic time of the last read, unless more rows are known to wait."""

    def read(self, every_s: float = 0.0) -> list[Row]:
        """Return the next rows, at most `PAGE`. A watching cursor may look for other processes' only `every_s`."""
        if (now := time.monotonic()) < self.read_s + every_s:
            return []
        self.read_s = now
        rows = self._store.page(self.after)
        self.after.update((row.topic, row.position) for row in rows)
        if len(rows) == PAGE:
            self.read_s = -inf
        return rows

    def catch_up(self) -> Iterator[list[Row]]:
        """Yield the rows up to the end, page by page."""
        while rows := self.read():
            yield rows
            if len(rows) < PAGE:
                return

    def poll(self, wait_s: float) -> list[Row]:
        """Return the next rows, or none after `wait_s`. Call `close` after the last poll."""
        self._store.watch(self, is_watching=True)
        until = time.monotonic() + wait_s
        while True:
            self.wake.clear()
            rows, left_s = self.read(), until - time.monotonic()
            if rows or left_s <= 0:
                return rows
            self.wake.wait(min(left_s, POLL_S))

    def close(self) -> None:
        """Stop being woken."""
        self._store.watch(self, is_watching=False)


def _page(after: Mapping[str, int]) -> tuple[str, list[object]]:
    """Return the query for a page. SQLite merges the ranges of the index, and stops when the page is full."""
    ranges = " UNION ALL ".join([f"{_SELECT} WHERE topic = ? AND position > ?"] * len(after))
    return f"{ranges} ORDER BY position LIMIT {PAGE}", [value for pair in after.items() for value in pair]


def _close(connections: list[sqlite3.Connection]) -> None:
    while connections:
        connections.pop().close()
