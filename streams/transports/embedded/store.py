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
from quorum.streams.pace import URGENT_TOPICS
from quorum.streams.transports.embedded.database import NO_LIMIT, PAGE_ROWS, SELECT, Database
from quorum.streams.transports.embedded.parquet_tier import ParquetTier, is_market_or_text_stream, rows_in_range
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
"""Topics that the book's runner reads. It journals the paper account's answers as it writes them."""
URGENT_INPUTS = tuple(topic for topic in INPUTS if topic in URGENT_TOPICS)
"""Those of them whose rows may overtake a backlog of the others."""
_KEYED_TOPICS = frozenset({EXECUTORS, *(topic.name for topic in TOPICS if topic.compacted)})
"""Topics in which an event replaces the previous one of its key."""
_INSERT = "INSERT OR REPLACE INTO events (topic, written_at, value, stream, slot) VALUES "
type _NewRow = tuple[str, int, bytes, str | None, str | None]
"""The values of one row for `_INSERT`: topic, time of writing, encoded event, stream and slot."""
_MAX_ROWS_PER_INSERT = 150
"""Rows per statement. Each statement gives up the interpreter lock once, however many rows it has."""
_LARGE_ROW_BYTES = 4_096
"""Size from which a row has a statement of its own. A cached statement keeps a copy of its last values."""


def stream_of(event_type: type[Event], key: str = "") -> str | None:
    """Return the name under which journal records of an event type are indexed in SQLite.

    That is `TYPE/KEY` for market data and texts, and the input topic for other inputs. It is None for events that
    originate in the journal, such as clock events.
    """
    topic = TOPIC_OF[event_type]
    if topic in PUBLIC:
        return f"{event_type.__name__}/{key}"
    return None if topic == JOURNAL else topic


def record_of(row: StoredEvent) -> RawRecord:
    """Return a stored input as the record that a sequencer reads."""
    return RawRecord(row.topic, 0, row.position, row.written_at // NS_PER_MS, row.value)


class SqliteStore:
    """Reads and writes the events in one book's SQLite file.

    Any thread may use it. Its methods raise LogError if the file cannot be read or written.
    """

    def __init__(self, folder: Path) -> None:
        """Prepare to use the log in a book's folder. Nothing is opened or created yet."""
        self.folder = folder
        self.database = Database(folder)
        self.archived = ParquetTier(self.database)
        self._cursors: tuple[Cursor, ...] = ()
        """The cursors that this process's writes wake."""
        self._cursors_lock = threading.Lock()
        self._owned_inodes: dict[Path, int] = {}
        """Inodes of the SQLite file and the lock file, while this process runs the book."""
        self._checked_at = 0
        self._commit_numbers = count(1)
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
        return str(self.metadata("lake_id") or self.metadata("id"))

    @property
    def is_owned(self) -> bool:
        """Whether this process holds the folder's lock, and so is the one that runs the book."""
        return bool(self._owned_inodes)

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
            # `is_down` tests this second lock. Testing the first would hold it for a moment, and could fail a start.
            lock_file(alive, wait=True)

            if not self.exists:
                self.database.create()
            # A restored backup gets a new id, so that it cannot overwrite the original's archive.
            if self.metadata("lake_id") == "":
                self.database.query("UPDATE facts SET value = ? WHERE name = 'lake_id'", secrets.token_hex(8))

            with self.archived.owned():
                self._owned_inodes = {path: path.stat().st_ino for path in (self.database.path, Path(lock.name))}
                try:
                    yield
                finally:
                    self._owned_inodes = {}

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
        """Whether a process runs the book, and so holds the lock on the file `alive`.

        A backup lacks that file until its first start, so it does not count as running.
        """
        return (self.folder / "alive").exists() and not self.is_down

    def _check_not_replaced(self, now: int) -> None:
        """Raise ReplacedError if the SQLite file or its lock was deleted or replaced while this process runs the book.

        Writes would still succeed, while a second process could run the same book. This checks once in `CHECK_NS`.
        """
        if abs(now - self._checked_at) < CHECK_NS:
            return
        for path, inode in self._owned_inodes.items():
            if not path.exists() or path.stat().st_ino != inode:
                raise ReplacedError(
                    f"{path} was deleted or replaced, so the book has stopped; see docs/live.md#the-log"
                )
        self._checked_at = now

    # Writing

    def append(
        self,
        events: Iterable[tuple[str, Event]],
        now: int,
        *,
        inputs_read: int = 0,
        urgent_inputs_read: int = 0,
        deleted: Iterable[str] = (),
    ) -> int:
        """Write events, each to its topic, in one transaction. Return the last one's position.

        The same transaction stores `inputs_read`, the position up to which inputs are journaled, and
        `urgent_inputs_read`, that of the last one that has overtaken others, unless they are 0. It also deletes the
        events `deleted`, each given as `TOPIC/KEY` of a topic that keeps one event per key.
        Raises ReplacedError if the file has been deleted or replaced.
        """
        self._check_not_replaced(now)

        # In a topic that keeps one event per key, a row has a slot, and replaces the older row in the same slot.
        rows: list[_NewRow] = [
            (
                topic,
                now,
                encode(event),
                stream_of(type(event), event.key) if topic == JOURNAL else None,  # indexes records by their source
                f"{topic}/{event.key}/{getattr(event, 'venue', '')}" if topic in _KEYED_TOPICS else None,  # the slot
            )
            for topic, event in events
        ]
        statements = _insert_statements(rows)

        # A slot is `TOPIC/KEY/VENUE`, and the events to delete have no venue.
        statements += [("DELETE FROM events WHERE slot = ?", [f"{topic_and_key}/"]) for topic_and_key in deleted]
        if inputs_read > 0:
            statements.append(("UPDATE facts SET value = ? WHERE name = 'inputs_read'", [inputs_read]))
        if urgent_inputs_read > 0:
            statements.append(("INSERT OR REPLACE INTO facts VALUES ('urgent_inputs_read', ?)", [urgent_inputs_read]))
        if len(statements) > 1:  # a single statement is a transaction by itself
            statements = [("BEGIN IMMEDIATE", ()), *statements, ("COMMIT", ())]
        return self._commit(statements, {topic for topic, _, _, _, _ in rows})

    def _commit(self, statements: Iterable[tuple[str, Sequence[object]]], topics: set[str]) -> int:
        """Run SQL statements that write to `topics`, and wake those topics' readers. Return the last row's number.

        Raises LogError if the write fails, and keeps the reason in `failure` until a later one succeeds.
        """
        last_position = 0
        try:
            with self.database.writing() as connection:
                for statement in statements:
                    last_position = connection.execute(*statement).lastrowid or 0
        except LogError as error:
            self.failure = str(error)
            raise
        self.failure = ""

        # This process's readers of these topics need not wait for their next poll: their last read counts as long ago.
        for cursor in self._cursors:
            if not topics.isdisjoint(cursor.wakes_on):
                cursor.last_read_monotonic_s = -inf
                cursor.wake.set()

        # Frequent checkpoints are short. SQLite's automatic ones would delay a commit for longer.
        if next(self._commit_numbers) % CHECKPOINT_COMMITS == 0:
            with suppress(LogError):  # the events are stored, and a full disk also fails a later commit
                self.database.query("PRAGMA wal_checkpoint(PASSIVE)")
        return last_position

    def mark_running(self, *, is_running: bool) -> None:
        """Record that the book's process has started, or has shut down. Raises LogError."""
        self.database.change("INSERT OR REPLACE INTO facts VALUES ('is_running', ?)", is_running)

    def record_restart_command(self, command: str) -> None:
        """Record the command line that continues the book. Raises LogError."""
        self.database.change("INSERT OR REPLACE INTO facts VALUES ('command', ?)", command)

    # Reading

    def metadata(self, name: str) -> Any:  # noqa: ANN401 - a text or a number, by its name
        """Return a named piece of metadata about the log, or None if it is not set."""
        return self.database.metadata(name)

    def inputs_read(self) -> dict[str, int]:
        """Return, for each input topic, the position up to which its rows are journaled or refused."""
        position = self.metadata("inputs_read")
        urgent_position = max(position, self.metadata("urgent_inputs_read") or 0)
        return dict.fromkeys(INPUTS, position) | dict.fromkeys(URGENT_INPUTS, urgent_position)

    def event(self, row: StoredEvent) -> Event:
        """Return a row's event."""
        try:
            return decode_trusted(row.value)
        except UNREADABLE:
            raise self._unreadable_error(f"event {row.position:,}") from None

    def _unreadable_error(self, what: str) -> LogError:
        """Return the error for a stored event that cannot be decoded. `what` names it, as in `event 12`."""
        return LogError(f"{self.database.path}: {what} cannot be read; use the version of Quorum that wrote it")

    def page(self, after: Mapping[str, int]) -> list[StoredEvent]:
        """Return up to `PAGE_ROWS` rows of some topics in the order of writing, from SQLite and the archive.

        `after` maps each topic to the last position already read.
        """
        archived_ends: dict[str, int] = {}
        while True:
            # SQLite is asked only for the rows after the archived ones.
            sql, values = _page_query({**after, **archived_ends})
            sqlite_rows = list(map(StoredEvent._make, self.database.query(sql, *values)))

            # The archiver may have moved rows meanwhile, so the query is repeated until it has assumed the right ends.
            assumed_ends = archived_ends
            archived_ends = {topic: end for topic, end in self.archived.ends().items() if after.get(topic, end) < end}
            if not archived_ends:  # no wanted row is archived
                return sqlite_rows
            if archived_ends == assumed_ends:
                archived_rows = self.archived.old_rows({topic: after[topic] for topic in archived_ends}, archived_ends)
                return list(islice(merge(archived_rows, sqlite_rows), PAGE_ROWS))

    def pages(self, after: Mapping[str, int]) -> Iterator[list[StoredEvent]]:
        """Yield the rows that follow each topic's position in `after`, page by page, up to the end of the log."""
        return Cursor(self, after).catch_up()

    def journal_blocks[T](self, decode: Callable[[bytes], T], after: int, until: int = NO_LIMIT) -> Iterator[list[T]]:
        """Yield the journal records after the position `after` and through `until`, decoded and in blocks.

        This is faster than `pages`. Every row that a query returns gives up the interpreter lock, so SQLite joins each
        block into one value.
        """
        joined_values = "CAST(group_concat(value, char(10)) AS BLOB)"
        block_query = f"{SELECT} WHERE topic = ? AND position > ? AND position <= ? ORDER BY position LIMIT {PAGE_ROWS}"
        sql = f"SELECT max(position), {joined_values} FROM ({block_query})"  # noqa: S608
        while after < until:
            ((last_position, joined_lines),) = self.database.query(sql, JOURNAL, after, until)
            if after < self.archived.ends().get(JOURNAL, 0):  # these rows are archived
                rows = self.page({JOURNAL: after})
                last_position = rows[-1].position
                joined_lines = b"\n".join(row.value for row in rows_in_range(rows, after, until))
            if not joined_lines:
                return

            after = last_position
            try:
                # SQLite does not promise the order in which it joins the values.
                records = sorted(map(decode, joined_lines.split(b"\n")), key=attrgetter("seq"))
            except UNREADABLE:
                raise self._unreadable_error(f"an event up to {after:,}") from None
            yield records

    def newest(self, name: str, *, by_stream: bool = False) -> Iterator[list[StoredEvent]]:
        """Yield the rows of the topic `name` in growing blocks, newest block first, each block oldest row first.

        With `by_stream`, `name` selects journal records instead; see `stream_of`. For market data or texts, only the
        newest `PAGE_ROWS` rows are then guaranteed.
        """
        sql = f"{SELECT} WHERE {'stream' if by_stream else 'topic'} = ? AND position < ? ORDER BY position DESC LIMIT ?"
        oldest_yielded = NO_LIMIT
        block_size = 16
        topic, stream = (JOURNAL, name) if by_stream else (name, "")
        while True:
            raw_rows = self.database.query(sql, name, oldest_yielded, block_size)
            # The archive has no index by stream of market data or texts, so those are read from SQLite alone.
            archived_end = 0 if is_market_or_text_stream(stream) else self.archived.ends().get(topic, 0)
            rows = [row for row in map(StoredEvent._make, reversed(raw_rows)) if row.position > archived_end]
            if not rows:
                break
            oldest_yielded = rows[0].position
            block_size = min(8 * block_size, PAGE_ROWS)  # most callers need only the newest few rows
            yield rows

        # The rows up to `archived_end` are archived.
        if archived_end > 0:
            yield from self.archived.old_blocks(topic, stream, min(archived_end, oldest_yielded - 1))

    def last(self, topic: str) -> StoredEvent | None:
        """Return a topic's newest row."""
        rows = self.database.query(f"{SELECT} WHERE topic = ? ORDER BY position DESC LIMIT 1", topic)
        return StoredEvent._make(rows[0]) if rows else None

    def position_before(self, topic: str, since: int = NO_LIMIT, *, min_rows: int = 0, max_rows: int = NO_LIMIT) -> int:
        """Return the position (row number) just before a topic's rows written at or after the time `since`, in ns.

        The position is moved so that at least `min_rows` and at most `max_rows` rows follow it. It is 0 for the topic's
        start. With the defaults, it is that of the newest row. With `since=0`, the newest `max_rows` rows follow it.
        """
        # Skip the newest `min_rows` rows, and take the first that is older than `since`. If the next `max_rows` have
        # none, take the row that has `max_rows` newer ones.
        newest_first = "SELECT position, written_at FROM events WHERE topic = ? ORDER BY position DESC LIMIT ? OFFSET ?"
        first_older = f"SELECT position FROM ({newest_first}) WHERE written_at < ? LIMIT 1"  # noqa: S608
        rows = self.database.query(first_older, topic, max_rows, min_rows, since) if since != 0 else []
        if not rows:
            rows = self.database.query(newest_first, topic, 1, max_rows)
        position: int = next((position for position, *_ in rows), 0)
        if position > self.archived.ends().get(topic, -1):
            return position

        # The position may lie among the archived rows, which SQL cannot count.
        all_newest_first = chain.from_iterable(map(reversed, self.newest(topic)))
        for newer_row_count, row in enumerate(all_newest_first):
            if newer_row_count >= max_rows or (newer_row_count >= min_rows and row.written_at < since):
                return row.position
        return 0

    def watch(self, cursor: Cursor, *, is_watching: bool) -> None:
        """Start or stop waking a cursor when this process writes to its topics."""
        with self._cursors_lock:
            others = tuple(other for other in self._cursors if other is not cursor)
            self._cursors = (*others, cursor) if is_watching else others


class AlreadyRunningError(QuorumError):
    """Another process holds the folder's lock."""


class Cursor:
    """Reads some topics in order and remembers its position. One thread at a time may use it."""

    def __init__(self, store: SqliteStore, after: Mapping[str, int], wakes_on: Collection[str] | None = None) -> None:
        """Start after each topic's position in `after`.

        When this process writes to a topic in `wakes_on`, by default any of those, a wait ends at once.
        """
        self._store = store
        self.after = dict(after)
        self.wakes_on = frozenset(after if wakes_on is None else wakes_on)
        self.wake = threading.Event()
        self.last_read_monotonic_s = -inf
        """Monotonic time of the last read, in seconds; minus infinity if more rows are known to wait."""
        self.is_behind = False
        """Whether more rows may wait behind those of the last read."""

    def read(
        self, min_interval_s: float = 0.0, count_to_take: Callable[[list[StoredEvent]], int] = len
    ) -> list[StoredEvent]:
        """Return the next rows: a page of at most `PAGE_ROWS`, or the first `count_to_take` of it.

        With `min_interval_s`, rows written by other processes are looked for only once in that many seconds.
        """
        now = time.monotonic()
        if now < self.last_read_monotonic_s + min_interval_s:
            return []
        self.last_read_monotonic_s = now
        page = self._store.page(self.after)
        rows = page[: count_to_take(page)]
        self.move_past(rows)
        self.is_behind = len(page) == PAGE_ROWS or len(rows) < len(page)
        if self.is_behind:  # the next call must not skip its query
            self.last_read_monotonic_s = -inf
        return rows

    def move_past(self, rows: Iterable[StoredEvent]) -> None:
        """Count these rows as read. They must be the next ones of their topics."""
        self.after.update((row.topic, row.position) for row in rows)

    def catch_up(self) -> Iterator[list[StoredEvent]]:
        """Yield the rows up to the end, page by page."""
        while rows := self.read():
            yield rows
            if len(rows) < PAGE_ROWS:
                return

    def poll(self, wait_s: float) -> list[StoredEvent]:
        """Return the next rows, or none after `wait_s`. Call `close` after the last poll."""
        self._store.watch(self, is_watching=True)
        give_up_at = time.monotonic() + wait_s
        while True:
            self.wake.clear()
            rows = self.read()
            remaining_s = give_up_at - time.monotonic()
            if rows or remaining_s <= 0:
                return rows
            self.wake.wait(min(remaining_s, POLL_S))  # another process's write sets no event, so poll for it

    def close(self) -> None:
        """Unsubscribe this cursor from notifications of new rows."""
        self._store.watch(self, is_watching=False)


def _page_query(after: Mapping[str, int]) -> tuple[str, list[object]]:
    """Return the query for a page. SQLite merges the ranges of the index, and stops when the page is full."""
    ranges = " UNION ALL ".join([f"{SELECT} WHERE topic = ? AND position > ?"] * len(after))
    return f"{ranges} ORDER BY position LIMIT {PAGE_ROWS}", [value for pair in after.items() for value in pair]


def _insert_statements(rows: Iterable[_NewRow]) -> list[tuple[str, Sequence[object]]]:
    """Return the SQL statements, each with its values, that insert rows in their order.

    Small rows share a statement, because each statement gives up the interpreter lock. A large row has its own, because
    a cached statement keeps a copy of its last values.
    """
    statements: list[tuple[str, Sequence[object]]] = []
    for is_large, similar_rows in groupby(rows, _is_large):
        while chunk := list(islice(similar_rows, 1 if is_large else _MAX_ROWS_PER_INSERT)):
            values = [value for row in chunk for value in row]
            statements.append((_INSERT + ",".join(["(?,?,?,?,?)"] * len(chunk)), values))
    return statements


def _is_large(row: _NewRow) -> bool:
    """Return whether a row's event is so large that it needs an INSERT statement of its own."""
    _topic, _written_at, value, _stream, _slot = row
    return len(value) >= _LARGE_ROW_BYTES
