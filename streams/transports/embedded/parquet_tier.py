"""The old rows of an embedded log, which have moved to Parquet files. The table `parts` lists the files."""

import json
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from heapq import merge
from itertools import chain, groupby
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import FolderStore
from quorum.files.atomic_writes import sync
from quorum.lake.format.chain_elements import digest_of
from quorum.lake.format.embedded import MANIFESTS, StoredEvent, rows_of
from quorum.schemas.errors import LogError, StoreError
from quorum.schemas.topics import BOOKS, CONTROL, FILLS, JOURNAL, ORDERS, TOPICS
from quorum.streams.transports.embedded.database import FORMAT_WITH_PARTS, LAST_POSITION, PAGE, SELECT, Database

LAKE = "lake"
_KEPT = frozenset({BOOKS, CONTROL, ORDERS, FILLS})
"""Topics that stay in SQLite after they are archived. Settings and a real account never depend on another file."""
OVERLAP_ROWS = 200
"""Archived rows of each topic that also stay in SQLite, so that reading its newest rows opens no Parquet file."""
PRUNED_ROWS = 500
"""Rows deleted in one transaction, for which the desk may have to wait."""
_PARTS = (
    "CREATE TABLE IF NOT EXISTS parts (name PRIMARY KEY, sha256, topic, stream, segment, last, place)",
    "CREATE INDEX IF NOT EXISTS by_last ON parts (topic, last)",
    f"PRAGMA user_version = {FORMAT_WITH_PARTS}",
)
_position = attrgetter("position")


class PartFile(NamedTuple):
    """A SQLite log's record of one archived file: a topic's old events as Parquet, or a manifest of such files."""

    name: str
    sha256: str
    topic: str
    """The topic whose events the file holds, or `MANIFESTS` if the file is a manifest."""
    stream: str
    """For journal records other than market data and texts, the input topic that they came from; otherwise empty."""
    segment: int
    """Position at which its segment begins."""
    last: int
    """Position of its last row. For a manifest, that of the segment's last row."""
    place: str = ""
    """Address of the store that has it; empty for the book's own folder."""


class Lake:
    """The archived files of one book, in its own folder or uploaded elsewhere. Any thread may use it."""

    def __init__(self, folder: Path) -> None:
        self.local = FolderStore(folder / LAKE)
        self.store_at = cache(open_store)

    def read(self, file: PartFile) -> bytes:
        """Return a file's bytes. Raises LogError, naming it, if it is missing, changed or out of reach."""
        try:
            store = self.store_at(file.place) if file.place else self.local
            data = store.get(file.name)
        except StoreError as error:
            raise LogError(f"an old part of the log cannot be read: {error}") from None
        if data is None or digest_of(data) != file.sha256:
            fault = "is missing" if data is None else "has been changed"
            raise LogError(f"{store.where}/{file.name}: this part of the log {fault}; copy it back from a backup")
        return data

    def has(self, file: PartFile) -> bool:
        """Return whether the book's folder has an intact copy of a file."""
        with suppress(LogError):
            return bool(self.read(file._replace(place="")))
        return False

    def write(self, name: str, data: bytes, place: str = "") -> None:
        """Write a file durably, to the store at the address `place` or, by default, to the book's own folder.

        Raises StoreError or OSError.
        """
        store = self.store_at(place) if place else self.local
        store.put(name, data)
        if isinstance(store, FolderStore):
            for folder in Path(store.where, name).parents[: name.count("/") + 3]:  # each may be new
                sync(folder)


class ParquetTier:
    """Keeps track of which rows of a log are archived, reads them, and deletes them from SQLite."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.lake = Lake(database.folder)
        self._decoded: dict[PartFile, list[StoredEvent]] = {}
        self._own_ends: dict[str, int] | None = None

    @contextmanager
    def owned(self) -> Iterator[None]:
        """Keep `ends` in memory during the block. The process that owns the log may, because only it changes them."""
        self._own_ends = self.ends()
        try:
            yield
        finally:
            self._own_ends = None

    # Archiving, which only the owner does

    def row_after_bytes(self, first: int, size: int) -> StoredEvent | None:
        """Return the row at which the events from position `first` on add up to `size` bytes; None if they do not.

        Topics that keep only the newest event per key are not counted, because they are never archived.
        """
        sums = "SELECT position, sum(length(value)) OVER (ORDER BY position) AS size FROM events"
        found = f"SELECT position FROM ({sums} WHERE position >= ? AND +slot IS NULL) WHERE size >= ? LIMIT 1"  # noqa: S608
        rows = self._database.query(f"{SELECT} WHERE position = ({found})", first, size)
        return StoredEvent._make(rows[0]) if rows else None

    def rows_between(self, first: int, last: int) -> Iterator[tuple[StoredEvent, str]]:
        """Yield the rows to archive, from position `first` through `last`, each with its `PartFile.stream`.

        Topics that keep only the newest event per key are left out.
        """
        sql = "SELECT position, topic, written_at, value, stream FROM events WHERE position BETWEEN ? AND ?"
        for start in range(first, last + 1, PAGE):
            for *row, stream in self._database.query(f"{sql} AND +slot IS NULL", start, min(start + PAGE - 1, last)):
                yield StoredEvent(*row), "" if stream is None or is_public(stream) else stream

    def add_segment(self, files: Sequence[PartFile]) -> None:
        """Register newly archived files, which must already be on disk. From then on, their rows are read from them."""
        ends = dict(self.ends())
        last = max(each.last for each in files)
        for topic in {each.topic for each in files} - _KEPT:
            if found := self._nth_newest("topic", topic, OVERLAP_ROWS, last):
                ends[topic] = max(ends.get(topic, 0), found)
        with self._database.writing() as connection:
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
        for topic, end in self.ends().items():
            sql = "SELECT DISTINCT stream FROM events WHERE stream NOT NULL"
            streams = self._database.query(sql) if topic == JOURNAL else ()
            ends = {name: self._nth_newest("stream", name, PAGE) for (name,) in streams if is_public(name)}

            sql = "SELECT position, stream FROM events WHERE topic = ? AND position > ? AND position <= ?"
            after = 0
            while rows := self._database.query(f"{sql} ORDER BY position LIMIT ?", topic, after, end, PRUNED_ROWS):
                after, _ = rows[-1]
                old = [position for position, stream in rows if position <= ends.get(stream, end)]
                self._database.change("DELETE FROM events WHERE position IN (SELECT value FROM json_each(?))", str(old))
                self._database.query("PRAGMA wal_checkpoint(PASSIVE)")  # or the desk would have to
                yield

    def _nth_newest(self, column: str, name: str, skipped: int, last: int = LAST_POSITION) -> int:
        """Return the position of a topic's or a stream's newest row up to `last`, not counting the `skipped` newest.

        Return 0 if it has too few rows.
        """
        sql = f"SELECT position FROM events WHERE {column} = ? AND position <= ? ORDER BY position DESC"  # noqa: S608
        rows = self._database.query(f"{sql} LIMIT 1 OFFSET ?", name, last, skipped)
        return next((position for (position,) in rows), 0)

    def relocate(self, file: PartFile) -> None:
        """Record that an archived file is now stored at `file.place`."""
        self._database.change("UPDATE parts SET place = ? WHERE name = ?", file.place, file.name)

    # Reading

    def ends(self) -> dict[str, int]:
        """Return, by topic, the position up to which rows are read from Parquet files and not from SQLite.

        It grows before rows are deleted. So a query has missed no later row if this is called after it.
        """
        return json.loads(self._database.fact("archived") or "{}") if self._own_ends is None else self._own_ends

    def _files(self, clause: str, *values: object) -> list[PartFile]:
        """Return the archived files that an SQL clause selects; none if nothing has been archived."""
        if not self._database.fact("archived"):
            return []
        found = self._database.query(f"SELECT * FROM parts {clause}", *values)  # noqa: S608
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

    def old_rows(self, after: Mapping[str, int], ends: Mapping[str, int]) -> Iterator[StoredEvent]:
        """Yield the archived rows of some topics in order. A segment stays decoded for the next page."""
        segment = attrgetter("segment")
        files = merge(*(chain.from_iterable(self._segments(*each)) for each in after.items()), key=segment)
        for _, alike in groupby(files, segment):
            known = self._decoded
            found = {file: known.get(file) or rows_of(self.content_of(file), file.topic) for file in alike}
            self._decoded = found
            yield from merge(*(within(rows, after[file.topic], ends[file.topic]) for file, rows in found.items()))
        self._decoded = {}

    def old_blocks(self, topic: str, stream: str, last: int) -> Iterator[list[StoredEvent]]:
        """Yield a topic's archived rows up to the position `last`, newest block first, each block oldest row first."""
        files = self._files(
            "WHERE topic = ? AND ? IN ('', stream) AND segment <= ? ORDER BY last DESC", topic, stream, last
        )
        for _, alike in groupby(files, attrgetter("segment")):
            rows = list(merge(*(within(rows_of(self.content_of(each), topic), 0, last) for each in alike)))
            yield from (rows[max(0, end - PAGE) : end] for end in range(len(rows), 0, -PAGE))


def is_public(stream: str) -> bool:
    """Return whether a stream has market data or texts. Only their names have the form `TYPE/KEY`."""
    return "/" in stream


def within(rows: list[StoredEvent], after: int, last: int) -> list[StoredEvent]:
    """Return the sorted rows whose positions are above `after`, and at most `last`."""
    return rows[bisect_right(rows, after, key=_position) : bisect_right(rows, last, key=_position)]
