"""The old rows of an embedded log, which have moved to Parquet files. The SQL table `parts` lists the files.

Rows are archived in *segments*, which are ranges of positions. A segment has one file for each topic and stream, and a
manifest that lists those.
"""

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
from quorum.streams.transports.embedded.database import FORMAT_WITH_ARCHIVE, NO_LIMIT, PAGE_ROWS, SELECT, Database

LAKE = "lake"
_NEVER_PRUNED_TOPICS = frozenset({BOOKS, CONTROL, ORDERS, FILLS})
"""Topics that stay in SQLite after they are archived. Settings and a real account never depend on another file."""
OVERLAP_ROWS = 200
"""Archived rows of each topic that also stay in SQLite, so that reading its newest rows opens no Parquet file."""
PRUNED_ROWS = 500
"""Rows deleted in one transaction, for which the desk may have to wait."""
_ARCHIVE_SCHEMA = (
    "CREATE TABLE IF NOT EXISTS parts (name PRIMARY KEY, sha256, topic, stream, segment, last, place)",
    "CREATE INDEX IF NOT EXISTS by_last ON parts (topic, last)",
    f"PRAGMA user_version = {FORMAT_WITH_ARCHIVE}",
)
_position = attrgetter("position")


class ArchivedFile(NamedTuple):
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
    location: str = ""
    """Address of the object store or folder that has the file; empty for the book's own folder."""


class Lake:
    """The archived files of one book, in its own folder or uploaded elsewhere. Any thread may use it."""

    def __init__(self, folder: Path) -> None:
        self.local = FolderStore(folder / LAKE)
        self.store_at = cache(open_store)

    def read(self, file: ArchivedFile) -> bytes:
        """Return a file's bytes. Raises LogError, naming it, if it is missing, changed or out of reach."""
        try:
            store = self.store_at(file.location) if file.location else self.local
            data = store.get(file.name)
        except StoreError as error:
            raise LogError(f"an old part of the log cannot be read: {error}") from None
        if data is None or digest_of(data) != file.sha256:
            fault = "is missing" if data is None else "has been changed"
            raise LogError(f"{store.where}/{file.name}: this part of the log {fault}; copy it back from a backup")
        return data

    def has(self, file: ArchivedFile) -> bool:
        """Return whether the book's folder has an intact copy of a file."""
        with suppress(LogError):
            return bool(self.read(file._replace(location="")))
        return False

    def write(self, name: str, data: bytes, location: str = "") -> None:
        """Write a file durably, to the store at the address `location` or, by default, to the book's own folder.

        Raises StoreError or OSError.
        """
        store = self.store_at(location) if location else self.local
        store.put(name, data)
        if isinstance(store, FolderStore):
            # A new file or folder is durable only once its parent is synced. The folders in `name` may be new, and so
            # may the last two of the store's own path, BOOK/LAKE_ID. Their parent is the third that is added here.
            folder_count = name.count("/") + 3
            for folder in Path(store.where, name).parents[:folder_count]:
                sync(folder)


class ParquetTier:
    """Keeps track of which rows of a log are archived, reads them, and deletes them from SQLite."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.lake = Lake(database.folder)
        self._decoded_segment: dict[ArchivedFile, list[StoredEvent]] = {}
        self._cached_ends: dict[str, int] | None = None

    @contextmanager
    def owned(self) -> Iterator[None]:
        """Cache the result of `ends`, the last archived row number of each topic, during the block.

        Only the process that runs the book, and so has locked the log, may do this. It is the only one that
        archives, so its cache stays right.
        """
        self._cached_ends = self.ends()
        try:
            yield
        finally:
            self._cached_ends = None

    # Archiving, which only the owner does

    def row_after_bytes(self, first: int, size_bytes: int) -> StoredEvent | None:
        """Return the row at which the events from position `first` on add up to `size_bytes`; None if they do not.

        Rows with a `slot` are not counted. Their topics keep only the newest event per key, and are never archived.
        """
        # The `+` keeps SQLite from using the index on `slot`.
        running_sizes = (
            "SELECT position, sum(length(value)) OVER (ORDER BY position) AS size FROM events"
            " WHERE position >= ? AND +slot IS NULL"
        )
        end_position = f"SELECT position FROM ({running_sizes}) WHERE size >= ? LIMIT 1"  # noqa: S608
        rows = self._database.query(f"{SELECT} WHERE position = ({end_position})", first, size_bytes)
        return StoredEvent._make(rows[0]) if rows else None

    def rows_between(self, first: int, last: int) -> Iterator[tuple[StoredEvent, str]]:
        """Yield the rows to archive, from position `first` through `last`, each with the stream that names its file.

        That is the input topic of a journal record other than market data or a text, and otherwise empty. Rows with a
        `slot` are left out, because their topics keep only the newest event per key.
        """
        sql = "SELECT position, topic, written_at, value, stream FROM events WHERE position BETWEEN ? AND ?"
        for page_first in range(first, last + 1, PAGE_ROWS):
            page_last = min(page_first + PAGE_ROWS - 1, last)
            for *columns, stream in self._database.query(f"{sql} AND +slot IS NULL", page_first, page_last):
                file_stream = "" if stream is None or is_market_or_text_stream(stream) else stream
                yield StoredEvent(*columns), file_stream

    def add_segment(self, files: Sequence[ArchivedFile]) -> None:
        """Register newly archived files, which must already be on disk. From then on, their rows are read from them."""
        # Each topic's newest `OVERLAP_ROWS` are still read from SQLite, so that reading them opens no Parquet file.
        archived_ends = dict(self.ends())
        segment_end = max(file.last for file in files)
        for topic in {file.topic for file in files} - _NEVER_PRUNED_TOPICS:
            end = self._nth_newest_position("topic", topic, OVERLAP_ROWS, segment_end)
            if end > 0:
                archived_ends[topic] = max(archived_ends.get(topic, 0), end)

        with self._database.writing() as connection:
            for statement in ("BEGIN IMMEDIATE", *_ARCHIVE_SCHEMA):
                connection.execute(statement)
            connection.executemany("INSERT INTO parts VALUES (?, ?, ?, ?, ?, ?, ?)", files)
            connection.execute("INSERT OR REPLACE INTO facts VALUES ('archived', ?)", [json.dumps(archived_ends)])
            connection.execute("COMMIT")
        self._cached_ends = archived_ends

    def prune(self) -> Iterator[None]:
        """Delete the archived rows from SQLite, and yield after each transaction. SQLite reuses their room."""
        for topic, archived_end in self.ends().items():
            last_deletable_by_stream = self._last_deletable_by_stream() if topic == JOURNAL else {}

            # The transactions are small, because the desk's commits wait for them.
            sql = "SELECT position, stream FROM events WHERE topic = ? AND position > ? AND position <= ?"
            sql += " ORDER BY position LIMIT ?"
            after = 0
            while rows := self._database.query(sql, topic, after, archived_end, PRUNED_ROWS):
                after, _ = rows[-1]
                positions = [
                    position
                    for position, stream in rows
                    if position <= last_deletable_by_stream.get(stream, archived_end)
                ]
                self._database.change(
                    "DELETE FROM events WHERE position IN (SELECT value FROM json_each(?))", str(positions)
                )

                # Otherwise one of the desk's commits would have to write these deletions back from SQLite's WAL.
                self._database.query("PRAGMA wal_checkpoint(PASSIVE)")
                yield

    def _last_deletable_by_stream(self) -> dict[str, int]:
        """Return, for each stream of market data or texts, the position up to which its rows may leave SQLite.

        Each keeps its newest `PAGE_ROWS` rows, however old they are, because its feed continues from there.
        """
        streams = self._database.query("SELECT DISTINCT stream FROM events WHERE stream NOT NULL")
        return {
            stream: self._nth_newest_position("stream", stream, PAGE_ROWS)
            for (stream,) in streams
            if is_market_or_text_stream(stream)
        }

    def _nth_newest_position(self, column: str, name: str, skipped: int, last: int = NO_LIMIT) -> int:
        """Return the position of a topic's or a stream's newest row up to `last`, not counting the `skipped` newest.

        Return 0 if it has too few rows.
        """
        sql = f"SELECT position FROM events WHERE {column} = ? AND position <= ? ORDER BY position DESC"  # noqa: S608
        rows = self._database.query(f"{sql} LIMIT 1 OFFSET ?", name, last, skipped)
        return next((position for (position,) in rows), 0)

    def relocate(self, file: ArchivedFile) -> None:
        """Record that an archived file is now stored at `file.location`."""
        self._database.change("UPDATE parts SET place = ? WHERE name = ?", file.location, file.name)

    # Reading

    def ends(self) -> dict[str, int]:
        """Return, by topic, the position up to which rows are read from Parquet files and not from SQLite.

        The archiver raises these positions before it deletes rows from SQLite. So a reader that queries SQLite first
        and calls this afterwards knows that no row above them was deleted during its query.
        """
        return (
            json.loads(self._database.metadata("archived") or "{}") if self._cached_ends is None else self._cached_ends
        )

    def _select_files(self, clause: str, *values: object) -> list[ArchivedFile]:
        """Return the archived files that an SQL clause selects; none if nothing has been archived."""
        if not self._database.metadata("archived"):
            return []
        rows = self._database.query(f"SELECT * FROM parts {clause}", *values)  # noqa: S608
        return list(map(ArchivedFile._make, rows))

    def files(self) -> Iterator[ArchivedFile]:
        """Yield all archived Parquet files and manifests of this log, in the order of writing."""
        yielded_count = 0
        while page := self._select_files("ORDER BY rowid LIMIT ? OFFSET ?", PAGE_ROWS, yielded_count):
            yield from page
            yielded_count += len(page)

    def newest_manifest(self) -> ArchivedFile | None:
        """Return the manifest of the last segment."""
        return next(iter(self._select_files("WHERE topic = ? ORDER BY last DESC LIMIT 1", MANIFESTS)), None)

    def content_of(self, file: ArchivedFile) -> bytes:
        """Return an archived file's bytes, checked against its digest, even if it was uploaded since its lookup."""
        try:
            return self.lake.read(file)
        except LogError:
            # The archiver deletes the local copy after an upload, so the file may be elsewhere by now.
            up_to_date = self._select_files("WHERE name = ?", file.name)[0]
            if up_to_date == file:
                raise
            return self.lake.read(up_to_date)

    def _files_by_segment(self, topic: str, after: int) -> Iterator[list[ArchivedFile]]:
        """Yield a topic's archived files that have rows after the position `after`, one segment's at a time."""
        # A segment has at most one file of a topic for each input topic, so this limit fetches all of the next one's.
        clause = "WHERE topic = ? AND last > ? ORDER BY last LIMIT ?"
        while next_files := self._select_files(clause, topic, after, len(TOPICS)):
            segment_files = [file for file in next_files if file.segment == next_files[0].segment]
            yield segment_files
            after = segment_files[-1].last

    def old_rows(self, after: Mapping[str, int], ends: Mapping[str, int]) -> Iterator[StoredEvent]:
        """Yield the archived rows of some topics in the order of writing.

        Each topic is read from its position in `after`, exclusive, through that in `ends`.
        """
        segment_of = attrgetter("segment")
        files_by_topic = [
            chain.from_iterable(self._files_by_segment(topic, position)) for topic, position in after.items()
        ]
        for _, segment_files in groupby(merge(*files_by_topic, key=segment_of), segment_of):
            # The caller takes one page and calls again, so the segment stays decoded for that call.
            already_decoded = self._decoded_segment
            rows_by_file = {
                file: already_decoded.get(file) or rows_of(self.content_of(file), file.topic) for file in segment_files
            }
            self._decoded_segment = rows_by_file
            yield from merge(
                *(rows_in_range(rows, after[file.topic], ends[file.topic]) for file, rows in rows_by_file.items())
            )
        self._decoded_segment = {}

    def old_blocks(self, topic: str, stream: str, last: int) -> Iterator[list[StoredEvent]]:
        """Yield a topic's archived rows up to the row number `last`, newest block first, each block oldest row first.

        Unless `stream` is empty, only journal records that came from that input topic are read.
        """
        # A segment is a range of rows that were archived together, in one file for each topic and stream. The column
        # `segment` has the row number at which it begins, and the column `last` that of the file's last row.
        files = self._select_files(
            "WHERE topic = ? AND ? IN ('', stream) AND segment <= ? ORDER BY last DESC", topic, stream, last
        )
        for _, segment_files in groupby(files, attrgetter("segment")):
            rows_per_file = [rows_in_range(rows_of(self.content_of(file), topic), 0, last) for file in segment_files]
            rows = list(merge(*rows_per_file))
            for block_end in range(len(rows), 0, -PAGE_ROWS):
                yield rows[max(0, block_end - PAGE_ROWS) : block_end]


def is_market_or_text_stream(stream: str) -> bool:
    """Return whether a stream has market data or texts. Only their names have the form `TYPE/KEY`."""
    return "/" in stream


def rows_in_range(rows: list[StoredEvent], after: int, last: int) -> list[StoredEvent]:
    """Return the sorted rows whose positions are above `after`, and at most `last`."""
    return rows[bisect_right(rows, after, key=_position) : bisect_right(rows, last, key=_position)]
