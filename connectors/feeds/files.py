"""Follows a file, or a folder of files, to which another program appends texts as JSON lines or CSV.

The formats are those of an import, and watchfiles reports changes. No position is kept across restarts: rows that are
read again keep their ids, and those more than an hour older than the newest published text are skipped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa
import watchfiles

from quorum.connectors.feeds.protocol import Since, Sink, Stream
from quorum.connectors.feeds.settings import FilesFeed
from quorum.connectors.feeds.tail import MAX_LINE_BYTES, Tail, record_of
from quorum.connectors.feeds.texts import TextEvent, TextPublisher, news, tweet
from quorum.connectors.importers.mapping import one_row_per_key
from quorum.connectors.importers.raw import ROW, record_table
from quorum.connectors.importers.report import Report, printable
from quorum.connectors.importers.settings import Settings
from quorum.connectors.importers.texts import FirstKey, text_batch
from quorum.schemas.errors import ArchiveError, FeedError
from quorum.schemas.events.texts import NewsPublished, TweetPosted

ENDINGS = (".jsonl", ".ndjson", ".csv", ".tsv")
MAX_FILES = 500
"""Maximum number of files in a folder. Each is kept open."""
_POLL_MS = 1_000
"""Interval at which the files are checked without a notification, because a change may precede the watch."""
_ANY_KEY = "?"
_REMEMBERED_IDS = 100_000
_KINDS: dict[str, type[TextEvent]] = {"tweets": TweetPosted, "news": NewsPublished}


@dataclass
class _File:
    """A file that is kept open."""

    path: Path
    tail: Tail
    first_key: FirstKey = field(default_factory=dict)
    resent_size: int = 0
    """Size of the part that may have been published before, by an earlier run or before the file was rewritten."""


class Files:
    """Publishes the rows of the files that match the feed's keys."""

    def __init__(self, name: str, settings: FilesFeed) -> None:
        self.name = name
        self._settings, self._path = settings, Path(settings.path)
        self._is_folder = False
        self._publisher = TextPublisher(
            _KINDS[settings.tell], settings.keys or ({settings.key: ()} if settings.key else {})
        )
        self._import = Settings(
            kind=settings.tell,
            key=_ANY_KEY if settings.keys else settings.key,
            source=settings.source,
            mapping=settings.map,
            time_unit=settings.time_unit,
            tz=settings.tz,
        )

    @property
    def streams(self) -> Sequence[Stream]:
        """Texts under each key in the settings; empty if a column of the file contains the keys."""
        return self._publisher.streams

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish the existing rows, then new ones as they are appended."""
        self._publisher.resume(since)
        if not self._path.exists():
            raise FeedError(f"feed {self.name}: {self._path}: there is no such file or folder")
        self._is_folder = self._path.is_dir()
        folder = self._path if self._is_folder else self._path.parent
        open_files = _OpenFiles(self, sink)
        try:
            await open_files.poll(is_first=True)
            async for _ in watchfiles.awatch(
                folder,
                watch_filter=None,
                debounce=100,
                step=20,
                rust_timeout=_POLL_MS,
                yield_on_timeout=True,
                recursive=False,
                force_polling=self._settings.polling,
            ):
                await open_files.poll()
        except OSError as error:
            where = f"feed {self.name}: {error.filename or self._path}"
            raise FeedError(f"{where}: cannot be read: {error.strerror or error}") from None
        except RuntimeError as error:  # raised by watchfiles
            raise FeedError(f"feed {self.name}: {self._path}: cannot be watched: {printable(str(error))}") from None
        finally:
            open_files.close()

    def paths(self) -> list[Path]:
        """Return the files to read now, sorted by name."""
        if not self._is_folder:  # the file may be missing during a rotation
            return [self._path] if self._path.is_file() else []
        found = sorted(path for path in self._path.iterdir() if path.suffix.lower() in ENDINGS and path.is_file())
        if len(found) > MAX_FILES:
            why = f"contains {len(found):,} files, but at most {MAX_FILES} are followed; move finished files elsewhere"
            raise FeedError(f"feed {self.name}: {self._path}: {why}")
        return found

    def mark(self) -> None:
        """Treat everything published so far as the past, in case a file is read again."""
        self._publisher.mark()

    def publish(self, sink: Sink, file: _File, rows: Sequence[tuple[int, dict[str, Any]]], *, is_resent: bool) -> None:
        """Publish the texts of these rows. Rows that an import would drop are refused one by one."""
        report = Report(source=file.path.name, path="", source_sha256="", kind=self._settings.tell)
        try:
            table = record_table([record for _, record in rows], [number for number, _ in rows])
            table = table if self._import.key else one_row_per_key(table, self._import, report)
            batch = text_batch(file.path, table, self._import, report, file.first_key)
        except (ArchiveError, pa.ArrowException, UnicodeEncodeError) as error:
            if len(rows) > 1:  # retry row by row, so that one bad row does not affect the others
                for row in rows:
                    self.publish(sink, file, [row], is_resent=is_resent)
            else:
                reason = (
                    str(error).replace("--", "") if isinstance(error, ArchiveError) else "a value is not valid text"
                )
                sink.refuse(f"{file.path}:{rows[0][0]}: {reason}", printable(str(rows[0][1])))
            return
        records = dict(rows)
        for row in batch.table.to_pylist():
            missing = [name for name in ("key", "occurred_at", "text", *self._title) if row[name] is None]
            if missing:
                name = missing[0].replace("occurred_at", "ts")
                reason = f"{file.path}:{row[ROW]}: {name} is missing or cannot be read"
                sink.refuse(reason, printable(str(records[row[ROW]])))
                continue
            self._publisher.publish(
                sink, self._event(sink, row), None if self._settings.keys else [row["key"]], is_resent=is_resent
            )
        while len(file.first_key) > _REMEMBERED_IDS:
            del file.first_key[next(iter(file.first_key))]

    @property
    def _title(self) -> tuple[str, ...]:
        return ("title",) if self._settings.tell == "news" else ()

    def _event(self, sink: Sink, row: dict[str, Any]) -> TextEvent:
        named = {name: row[name] for name in ("id", "text", "url")}
        if self._settings.tell == "news":
            return news(sink, **named, source=row["source"] or "", title=row["title"], published_at=row["occurred_at"])
        counts = {name: row[name] for name in ("followers", "retweets", "is_retweet")}
        return tweet(sink, **named, **counts, author=row["author"] or "", posted_at=row["occurred_at"])


class _OpenFiles:
    """The open files and the read position of each."""

    def __init__(self, feed: Files, sink: Sink) -> None:
        self._feed, self._sink = feed, sink
        self._open: dict[tuple[int, int], _File] = {}

    def close(self) -> None:
        for file in self._open.values():
            file.tail.close()

    async def poll(self, *, is_first: bool = False) -> None:
        """Publish what has been appended, also to files that have been renamed or removed, and close the latter."""
        present: set[tuple[int, int]] = set()
        for path in self._feed.paths():
            try:
                state = path.stat()
                file_id = (state.st_dev, state.st_ino)
                if file_id not in self._open:
                    self._open[file_id] = file = _File(path, Tail(path))
                    file.resent_size = file.tail.size if is_first else 0
            except FileNotFoundError:  # removed since the folder was listed
                continue
            present.add(file_id)
        for file_id, file in list(self._open.items()):
            if file.tail.is_rewritten():
                self._feed.mark()
                file.first_key.clear()
                file.resent_size = file.tail.size
            await self._publish_new_rows(file)
            if file_id not in present:
                file.tail.close()
                del self._open[file_id]

    async def _publish_new_rows(self, file: _File) -> None:
        begin = file.tail.offset
        for lines in file.tail.blocks():
            if rows := list(self._rows(file, lines)):
                self._feed.publish(self._sink, file, rows, is_resent=begin < file.resent_size)
            begin = file.tail.offset
            await asyncio.sleep(0)

    def _rows(self, file: _File, lines: Sequence[tuple[int, bytes | None]]) -> Iterator[tuple[int, dict[str, Any]]]:
        for number, text in lines:
            if text is None:
                self._sink.refuse(f"{file.path}:{number}: the line is longer than {MAX_LINE_BYTES:,} bytes")
                continue
            if not text.strip():
                continue
            try:
                record = record_of(file.tail, text)
            except ValueError as error:  # includes UnicodeDecodeError
                reason = "not valid UTF-8" if isinstance(error, UnicodeDecodeError) else str(error)
                self._sink.refuse(f"{file.path}:{number}: {reason}", printable(text.decode("utf-8", "replace")))
                continue
            if record is not None:
                yield number, record
