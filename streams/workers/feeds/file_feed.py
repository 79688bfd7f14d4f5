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
from quorum.connectors.feeds.tail import MAX_LINE_BYTES, FileTail, parse_row
from quorum.connectors.feeds.texts import TextPublisher, text_event
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import pick
from quorum.importers.files.raw_tables import ROW, record_table
from quorum.importers.files.settings import ImportSettings
from quorum.importers.files.text_keys import one_row_per_key
from quorum.importers.files.text_times import with_publication_times
from quorum.importers.files.texts import FirstKey, text_batch
from quorum.schemas.errors import ArchiveError, FeedError

ENDINGS = (".jsonl", ".ndjson", ".csv", ".tsv")
MAX_FILES = 500
"""Maximum number of files in a folder. Each is kept open."""
_POLL_MS = 1_000
"""Interval at which the files are checked without a notification, because a change may precede the watch."""
_PLACEHOLDER_KEY = "?"
_REMEMBERED_IDS = 100_000


@dataclass
class _OpenFile:
    """A file that is kept open."""

    path: Path
    tail: FileTail
    first_key_by_id: FirstKey = field(default_factory=dict)
    """The first subject under which each recent text was published. Under further ones, it gets another event id."""
    resent_bytes: int = 0
    """The number of leading bytes that may have been published before, by an earlier run or before a rewrite."""


class Files:
    """A feed that follows JSON-lines or CSV files, and publishes their rows as tweets or news under the feed's keys."""

    def __init__(self, name: str, settings: FilesFeed) -> None:
        """Prepare to follow the file or folder in `settings`; nothing is opened yet.

        A text's subjects come from the keywords in `keys`, from the one fixed `key`, or else from a column of the file.
        """
        self._name = name
        self._settings = settings
        self._path = Path(settings.path)
        key_without_keywords: dict[str, tuple[str, ...]] = {settings.key: ()} if settings.key else {}
        self._publisher = TextPublisher(EVENT_TYPES[settings.publish], settings.keys or key_without_keywords)
        self.streams = self._publisher.streams
        """Empty if a column of the file contains the keys."""

        # The importer needs a key for each row. With keywords it gets a placeholder, as the publisher finds the keys.
        self._import_settings = ImportSettings(
            kind=settings.publish,
            key=_PLACEHOLDER_KEY if settings.keys else settings.key,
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
        files = dict[tuple[int, int], _OpenFile]()
        try:
            await self._publish_appended(sink, files, self._paths(is_folder=is_folder), is_first_read=True)

            # A single file is watched through its folder, so that a rotation is noticed.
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
                await self._publish_appended(sink, files, self._paths(is_folder=is_folder), is_first_read=False)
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
        paths = sorted(path for path in self._path.iterdir() if path.suffix.lower() in ENDINGS and path.is_file())
        if len(paths) > MAX_FILES:
            why = f"contains {len(paths):,} files, but at most {MAX_FILES} are followed; move finished files elsewhere"
            raise FeedError(f"feed {self._name}: {self._path}: {why}")
        return paths

    async def _publish_appended(
        self, sink: Sink, files: dict[tuple[int, int], _OpenFile], paths: list[Path], *, is_first_read: bool
    ) -> None:
        """Publish the rows appended to `paths` and to the open `files`, and keep `files` up to date.

        `is_first_read` marks the first call of a run, whose rows an earlier run may have published.
        """
        # A file is identified by its inode, so one that is renamed is not read again.
        present_ids = set()
        for path in paths:
            with suppress(FileNotFoundError):  # removed since the folder was listed
                stat = path.stat()
                file_id = stat.st_dev, stat.st_ino
                if file_id not in files:
                    tail = FileTail(path)
                    files[file_id] = _OpenFile(path, tail, resent_bytes=tail.size if is_first_read else 0)
                present_ids.add(file_id)

        for file_id, file in list(files.items()):
            await self._publish_new_lines(sink, file)

            # A file that has gone is closed only now, after its last rows were read.
            if file_id not in present_ids:
                files.pop(file_id).tail.close()

    async def _publish_new_lines(self, sink: Sink, file: _OpenFile) -> None:
        """Publish the texts in the lines that a file has gained since it was last read."""
        # A rewritten file is read from its start, so all that it has now may have been published before. The publisher
        # skips such a text if it is over an hour older than the newest that it has published up to now.
        if file.tail.is_rewritten():
            self._publisher.remember_newest_times()
            file.resent_bytes = file.tail.size
            file.first_key_by_id = {}  # so that rows which are read again get the same event ids as before

        block_offset = file.tail.offset
        for lines in file.tail.blocks():
            rows = dict(_parse_lines(sink, file, lines))
            if rows:
                self._publish_rows(sink, file, rows, is_resent=block_offset < file.resent_bytes)
            block_offset = file.tail.offset
            await asyncio.sleep(0)  # so that a large file does not block the event loop

    def _import_rows(self, file: _OpenFile, rows: dict[int, dict[str, Any]]) -> pa.Table:
        """Convert a file's rows, given by line number, into a table of texts, as an import of the file would.

        Raises ArchiveError, ArrowException or UnicodeEncodeError if a row cannot be converted.
        """
        report = ImportReport(source=file.path.name, kind=self._settings.publish)
        import_context = ImportBatch(self._import_settings, report)
        raw_table = record_table(list(rows.values()), list(rows))
        columns = pick(raw_table, import_context)  # selects the mapped columns, under the archive's names
        columns = with_publication_times(columns, import_context)
        if not self._import_settings.key:  # a column has the keys, perhaps several in a row
            columns = one_row_per_key(columns, import_context)

        # A text that comes again under another subject needs another event id, so each one's first subject is kept.
        return text_batch(columns, import_context, file.first_key_by_id).table

    def _publish_rows(self, sink: Sink, file: _OpenFile, rows: dict[int, dict[str, Any]], *, is_resent: bool) -> None:
        """Publish the texts of these rows, given by line. Rows that an import would drop are refused one by one."""
        try:
            texts = self._import_rows(file, rows)
        except (ArchiveError, pa.ArrowException, UnicodeEncodeError) as error:
            reason = _reason_of(error)
            for line_number, record in rows.items():
                if len(rows) > 1:  # retry row by row, so that one bad row does not affect the others
                    self._publish_rows(sink, file, {line_number: record}, is_resent=is_resent)
                else:
                    sink.refuse(f"{file.path}:{line_number}: {reason}", printable(str(record)))
            return

        for fields in texts.drop_columns("observed_at").to_pylist():
            line_number = fields.pop(ROW)
            fields["ts"] = fields.pop("occurred_at")  # a refusal names the column as the user's mapping does

            # A value that could not be read is null. A post has no column `title` at all.
            missing_columns = [name for name in ("key", "ts", "title") if name in fields and fields[name] is None]
            if missing_columns:
                reason = f"{missing_columns[0]} is missing or cannot be read"
                sink.refuse(f"{file.path}:{line_number}: {reason}", printable(str(rows[line_number])))
                continue

            # If the feed has keywords for its subjects, the publisher finds the subjects in the text.
            key = fields.pop("key")
            subjects = None if self._settings.keys else [key]
            occurred_at = fields.pop("ts")
            event = text_event(EVENT_TYPES[self._settings.publish], sink, occurred_at, **fields)
            self._publisher.publish(sink, event, subjects, is_resent=is_resent)

        # Forget the oldest ids, so that memory stays bounded.
        while len(file.first_key_by_id) > _REMEMBERED_IDS:
            del file.first_key_by_id[next(iter(file.first_key_by_id))]


def _reason_of(error: Exception) -> str:
    """Return why the importer has refused a row, in the terms of a feed."""
    if not isinstance(error, ArchiveError):
        return "a value is not valid text"

    # The importer's remedies name command-line options, which are plain settings here.
    match error.code, error.facts:
        case "missing_option", {"option": "time-format"}:  # a feed has no such setting
            return "ts is missing or cannot be read; write it as 2024-01-31T09:30:00Z"
        case "missing_option", {"option": setting, "examples": examples}:
            remedy = f"set {setting}: {examples}"
        case "missing_column", {"column": "key"}:
            remedy = "set key, as in key BTC, or map key=COLUMN"
        case "missing_column", {"column": column}:
            remedy = f"name it with map {column}=COLUMN"
        case "missing_source", _:
            remedy = "set source"
        case "wrong_option", {"option": setting, "given": given}:
            return f"{setting} {given}: {error.problem}"
        case _:
            return str(error)
    return f"{error.problem}; {remedy}"


def _parse_lines(
    sink: Sink, file: _OpenFile, lines: Sequence[tuple[int, bytes | None]]
) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the number and the record of each usable line, and refuse the others. None stands for an overlong line."""
    for line_number, text in lines:
        if text is None:
            sink.refuse(f"{file.path}:{line_number}: the line is longer than {MAX_LINE_BYTES:,} bytes")
            continue
        try:
            # `file.tail` knows the file's format and CSV header. Blank lines and the header itself give no row.
            if text.strip() and (record := parse_row(file.tail, text)) is not None:
                yield line_number, record
        except ValueError as error:  # includes UnicodeDecodeError
            reason = "not valid UTF-8" if isinstance(error, UnicodeDecodeError) else str(error)
            sink.refuse(f"{file.path}:{line_number}: {reason}", printable(text.decode("utf-8", "replace")))
