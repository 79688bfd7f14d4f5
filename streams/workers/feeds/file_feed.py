"""Follows a file, or a folder of files, to which another program appends texts as JSON lines or CSV.

The formats are those of an import, and watchfiles reports changes. No position is kept across restarts: rows that are
read again keep their ids, and those more than an hour older than the newest published text are skipped.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa
import watchfiles

from quorum.archive.import_report import ImportReport
from quorum.connectors.external_data import printable
from quorum.connectors.feeds.protocol import EVENT_TYPES, Since, Sink
from quorum.connectors.feeds.settings import FilesFeed
from quorum.connectors.feeds.tail import MAX_LINE_BYTES, FileTail, record_of
from quorum.connectors.feeds.texts import TextPublisher, text_event
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import pick
from quorum.importers.files.raw_tables import ROW, record_table
from quorum.importers.files.settings import ImportSettings
from quorum.importers.files.text_keys import one_row_per_key
from quorum.importers.files.texts import FirstKey, text_batch
from quorum.importers.files.timestamps import with_times
from quorum.schemas.errors import ArchiveError, FeedError

ENDINGS = (".jsonl", ".ndjson", ".csv", ".tsv")
MAX_FILES = 500
"""Maximum number of files in a folder. Each is kept open."""
_POLL_MS = 1_000
"""Interval at which the files are checked without a notification, because a change may precede the watch."""
_ANY_KEY = "?"
_REMEMBERED_IDS = 100_000


@dataclass
class _File:
    """A file that is kept open."""

    path: Path
    tail: FileTail
    first_key: FirstKey = field(default_factory=dict)
    resent_size: int = 0
    """Size of the part that may have been published before, by an earlier run or before the file was rewritten."""


class Files:
    """A feed that follows JSON-lines or CSV files, and publishes their rows as tweets or news under the feed's keys."""

    def __init__(self, name: str, settings: FilesFeed) -> None:
        self._name = name
        self._settings = settings
        self._path = Path(settings.path)
        self._publisher = TextPublisher(
            EVENT_TYPES[settings.publish], settings.keys or ({settings.key: ()} if settings.key else {})
        )
        self.streams = self._publisher.streams
        """Empty if a column of the file contains the keys."""
        self._import = ImportSettings(
            kind=settings.publish,
            key=_ANY_KEY if settings.keys else settings.key,
            source=settings.source,
            mapping=settings.map,
            tz=settings.tz,
        )

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish the existing rows, then new ones as they are appended."""
        self._publisher.resume(since)
        if not self._path.exists():
            raise FeedError(f"feed {self._name}: {self._path}: there is no such file or folder")
        is_folder = self._path.is_dir()
        files = dict[tuple[int, int], _File]()
        try:
            await self._poll(sink, files, self._paths(is_folder=is_folder), is_first=True)
            async for _ in watchfiles.awatch(
                self._path if is_folder else self._path.parent,
                watch_filter=None,
                debounce=100,
                step=20,
                rust_timeout=_POLL_MS,
                yield_on_timeout=True,
                recursive=False,
                force_polling=self._settings.polling,
            ):
                await self._poll(sink, files, self._paths(is_folder=is_folder), is_first=False)
        except OSError as error:
            where = f"feed {self._name}: {error.filename or self._path}"
            raise FeedError(f"{where}: cannot be read: {error.strerror or error}") from None
        except RuntimeError as error:  # raised by watchfiles
            raise FeedError(f"feed {self._name}: {self._path}: cannot be watched: {printable(str(error))}") from None
        finally:
            for file in files.values():
                file.tail.close()

    def _paths(self, *, is_folder: bool) -> list[Path]:
        """Return the files to read now, sorted by name."""
        if not is_folder:  # the file may be missing during a rotation
            return [self._path] if self._path.is_file() else []
        found = sorted(path for path in self._path.iterdir() if path.suffix.lower() in ENDINGS and path.is_file())
        if len(found) > MAX_FILES:
            why = f"contains {len(found):,} files, but at most {MAX_FILES} are followed; move finished files elsewhere"
            raise FeedError(f"feed {self._name}: {self._path}: {why}")
        return found

    async def _poll(
        self, sink: Sink, files: dict[tuple[int, int], _File], paths: list[Path], *, is_first: bool
    ) -> None:
        """Publish what has been appended, also to open files that have been renamed or removed, and close those."""
        present = set()
        for path in paths:
            with suppress(FileNotFoundError):  # removed since the folder was listed
                state = path.stat()
                if (file_id := (state.st_dev, state.st_ino)) not in files:
                    tail = FileTail(path)
                    files[file_id] = _File(path, tail, resent_size=tail.size if is_first else 0)
                present.add(file_id)
        for file_id, file in list(files.items()):
            if file.tail.is_rewritten():
                self._publisher.mark()
                file.resent_size = file.tail.size
                file.first_key = {}
            begin = file.tail.offset
            for lines in file.tail.blocks():
                if rows := dict(_rows(sink, file, lines)):
                    self._publish(sink, file, rows, is_resent=begin < file.resent_size)
                begin = file.tail.offset
                await asyncio.sleep(0)
            if file_id not in present:
                files.pop(file_id).tail.close()

    def _publish(self, sink: Sink, file: _File, rows: dict[int, dict[str, Any]], *, is_resent: bool) -> None:
        """Publish the texts of these rows, given by line. Rows that an import would drop are refused one by one."""
        batch = ImportBatch(self._import, ImportReport(source=file.path.name, kind=self._settings.publish))
        try:
            picked = pick(record_table(list(rows.values()), list(rows)), batch)
            picked = picked if self._import.key else one_row_per_key(picked, batch)
            text_batch(with_times(picked, batch), batch, file.first_key)
        except (ArchiveError, pa.ArrowException, UnicodeEncodeError) as error:
            reason = str(error).replace("--", "") if isinstance(error, ArchiveError) else "a value is not valid text"
            for number, record in rows.items():
                if len(rows) > 1:  # retry row by row, so that one bad row does not affect the others
                    self._publish(sink, file, {number: record}, is_resent=is_resent)
                else:
                    sink.refuse(f"{file.path}:{number}: {reason}", printable(str(record)))
            return
        for row in batch.table.drop_columns("observed_at").to_pylist():
            number = row.pop(ROW)
            row["ts"] = row.pop("occurred_at")
            if missing := [name for name in ("key", "ts", "title") if row.get(name, "") is None]:
                sink.refuse(
                    f"{file.path}:{number}: {missing[0]} is missing or cannot be read", printable(str(rows[number]))
                )
            else:
                key = row.pop("key")
                at = row.pop("ts")
                event = text_event(EVENT_TYPES[self._settings.publish], sink, at, **row)
                self._publisher.publish(sink, event, None if self._settings.keys else [key], is_resent=is_resent)
        while len(file.first_key) > _REMEMBERED_IDS:
            del file.first_key[next(iter(file.first_key))]


def _rows(sink: Sink, file: _File, lines: Sequence[tuple[int, bytes | None]]) -> Iterator[tuple[int, dict[str, Any]]]:
    for number, text in lines:
        if text is None:
            sink.refuse(f"{file.path}:{number}: the line is longer than {MAX_LINE_BYTES:,} bytes")
            continue
        try:
            if text.strip() and (record := record_of(file.tail, text)) is not None:
                yield number, record
        except ValueError as error:  # includes UnicodeDecodeError
            reason = "not valid UTF-8" if isinstance(error, UnicodeDecodeError) else str(error)
            sink.refuse(f"{file.path}:{number}: {reason}", printable(text.decode("utf-8", "replace")))
