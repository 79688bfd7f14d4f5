"""The SQLite file of one book: its tables, and the connections to it.

A commit is on the disk before it returns. The table `events` has the rows in the order of writing, and `facts` has the
log's metadata. An event's `position` numbers it among the events of all topics. Its `stream` indexes journal records by
their source (see `store.stream_of`). Its `slot` is set in topics that keep only the newest event per key.
"""

import secrets
import sqlite3
import threading
import weakref
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from quorum.files.user_folders import BOOK_LOG
from quorum.schemas.errors import LogError

FILE = BOOK_LOG
FORMAT = 1
FORMAT_WITH_ARCHIVE = 2
"""Format versions of the SQLite file, before and after any rows have been archived to Parquet.

The second makes older software, which cannot read the archive, refuse the file.
"""
PAGE_ROWS = 2_000
"""Rows per query. No reader keeps a transaction open, because that would let the write-ahead log grow."""
BUSY_S = 10.0
_CACHED_STATEMENTS = 40
NO_LIMIT = 1 << 62
"""A number above every position, time and count of rows, which stands for "no limit" in a query."""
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
SELECT = "SELECT position, topic, written_at, value FROM events"


class Database:
    """Runs SQL on a book's file. Any thread may use it. Its methods raise LogError if SQLite fails."""

    def __init__(self, folder: Path) -> None:
        """Prepare to use the SQLite file in a book's folder. Nothing is opened or created yet."""
        self.folder = folder
        self.path = folder / FILE
        self._idle_connections: list[sqlite3.Connection] = []
        self._write_lock = threading.Lock()
        weakref.finalize(self, _close_all, self._idle_connections)

    def query(self, sql: str, *values: object) -> list[Any]:
        """Run one statement, and return its rows."""
        with self._connection() as connection:
            return connection.execute(sql, values).fetchall()

    def change(self, sql: str, *values: object) -> None:
        """Run one statement that writes, after this process's other writers."""
        with self._write_lock:
            self.query(sql, *values)

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """Lend a connection, while this process's other writers wait."""
        with self._write_lock, self._connection() as connection:
            yield connection

    def metadata(self, name: str) -> Any:  # noqa: ANN401 - a text or a number, by its name
        """Return a named piece of metadata about the log, or None if it is not set.

        Every log has `id` and `inputs_read`. A log with archived rows has `archived`, and a backup has `lake_id`.
        It has `urgent_inputs_read` once a command or a fill has overtaken other rows.
        `is_running` stays true after a crash, and `command` is the command line that starts the book again.
        """
        return next((value for (value,) in self.query("SELECT value FROM facts WHERE name = ?", name)), None)

    def copy_to(self, path: Path) -> None:
        """Write the file as of its last commit to a new one. No writer waits for that. Raises sqlite3.Error."""
        with closing(self._connect()) as connection:
            connection.execute("VACUUM INTO ?", [str(path.absolute())])

    def close(self) -> None:
        """Close the connections that are not in use. A later call opens new ones."""
        _close_all(self._idle_connections)

    def create(self) -> None:
        """Create the SQLite file. It is built under another name, so that no crash leaves half of one."""
        temporary = self.path.with_suffix(".part")
        # SQLite would apply a write-ahead log that a deleted file has left behind to the new one.
        for leftover in (*self.folder.glob(f"{temporary.name}*"), *self.folder.glob(f"{FILE}-*")):
            leftover.unlink()

        with self._as_log_errors():
            connection = sqlite3.connect(temporary, isolation_level=None)
            try:
                connection.executescript(_SCHEMA.format(id=secrets.token_hex(8), format=FORMAT))
            finally:
                connection.close()
        temporary.replace(self.path)  # the first commit creates the write-ahead log, and so syncs the folder

    @contextmanager
    def _as_log_errors(self) -> Iterator[None]:
        """Turn a SQLite error within the block into a LogError that says what to do."""
        try:
            yield
        except sqlite3.Error as error:
            is_damaged = type(error) is sqlite3.DatabaseError  # other failures have subclasses
            advice = "restore it from a backup" if is_damaged else "check the disk's free space and the permissions"
            raise LogError(f"{self.path}: {error}; {advice}") from None

    @contextmanager
    def _connection(self) -> Iterator[sqlite3.Connection]:
        """Lend a connection. One that has failed is closed, which also rolls back its transaction."""
        with self._as_log_errors():
            try:
                connection = self._idle_connections.pop()
            except IndexError:
                connection = self._connect()
            try:
                yield connection
            except BaseException:
                connection.close()
                raise
            self._idle_connections.append(connection)

    def _connect(self) -> sqlite3.Connection:
        """Open a connection whose commits are durable. Raises LogError if the file has an unknown format."""
        uri = f"{self.path.absolute().as_uri()}?mode=rw"
        connection = sqlite3.connect(
            uri,
            timeout=BUSY_S,
            isolation_level=None,
            check_same_thread=False,
            cached_statements=_CACHED_STATEMENTS,
            uri=True,
        )
        try:
            # A commit must survive a power cut. On macOS, that takes `fullfsync`. Each connection caches 512 KiB.
            connection.executescript("PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA cache_size = -512;")
            (file_format,) = connection.execute("PRAGMA user_version").fetchone()
            if file_format not in (FORMAT, FORMAT_WITH_ARCHIVE):
                raise LogError(f"{self.path}: not a log of this version of Quorum; use the version that wrote it")  # noqa: TRY301
        except BaseException:
            connection.close()
            raise
        return connection


def _close_all(connections: list[sqlite3.Connection]) -> None:
    """Close the connections, and empty the list."""
    while connections:
        connections.pop().close()
