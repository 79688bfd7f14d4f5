"""Follows a file, or a folder of files, to which another program appends texts as JSON lines or CSV.

The reader is that of an import, and watchfiles reports changes. No position is kept across restarts: rows that are
read again keep their ids, and those more than an hour older than the newest published text are skipped.
"""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import watchfiles

from quorum.connectors.external_data import printable
from quorum.connectors.feeds.protocol import EVENT_TYPES, Since, Sink
from quorum.connectors.feeds.settings import FilesFeed
from quorum.connectors.feeds.tail import FileTail
from quorum.connectors.feeds.texts import TextPublisher, text_event
from quorum.importers.files.growing_rows import Rows
from quorum.importers.files.growing_texts import GrowingTexts
from quorum.importers.files.settings import ImportSettings, check_options
from quorum.schemas.errors import ArchiveError, FeedError

ENDINGS = (".jsonl", ".ndjson", ".csv", ".tsv")
MAX_FILES = 500
"""Maximum number of files in a folder. Each is kept open."""
_POLL_MS = 1_000
"""Interval at which the files are checked without a notification, because a change may precede the watch."""
OPEN_QUOTE_S = 2.0
"""How long a row waits for the line that closes its quotation mark."""
_PLACEHOLDER_KEY = "?"


@dataclass
class _OpenFile:
    """A file that is kept open."""

    path: Path
    tail: FileTail
    texts: GrowingTexts
    resent_bytes: int = 0
    """The number of leading bytes that may have been published before, by an earlier run or before a rewrite."""
    is_resending: bool = False
    """Whether the last block began among those bytes."""
    grew_at: float = 0.0
    """When the last block was read, in seconds of the monotonic clock."""


class Files:
    """A feed that follows JSON-lines or CSV files, and publishes their rows as tweets or news under the feed's keys."""

    def __init__(self, name: str, settings: FilesFeed) -> None:
        """Prepare to follow the file or folder in `settings`; nothing is opened yet. Raises FeedError.

        A text's subjects come from the keywords in `keys`, from the one fixed `key`, or else from the file.
        """
        self._name = name
        self._settings = settings
        self._path = Path(settings.path)
        key_without_keywords: dict[str, tuple[str, ...]] = {settings.key: ()} if settings.key else {}
        self._publisher = TextPublisher(EVENT_TYPES[settings.publish], settings.keys or key_without_keywords)
        self.streams = self._publisher.streams
        """Empty if the file tells the keys."""

        # The importer needs a key for each row. With keywords it gets a placeholder, as the publisher finds the keys.
        self._import_settings = ImportSettings(
            kind=settings.publish,
            key=_PLACEHOLDER_KEY if settings.keys else settings.key,
            source=settings.source,
            mapping=settings.map,
            symbol="*",
            tz=settings.tz,
            time_format=settings.time_format,
            encoding=settings.encoding,
        )
        _check(name, self._import_settings)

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
                    resent_bytes = tail.size if is_first_read else 0
                    files[file_id] = _OpenFile(path, tail, self._texts_in(path, sink), resent_bytes)
                present_ids.add(file_id)

        for file_id, file in list(files.items()):
            await self._publish_new_rows(sink, file)

            # A file that has gone is closed only now, after its last rows were read.
            if file_id not in present_ids:
                await self._publish_rows(sink, file, file.texts.rows.released())
                files.pop(file_id).tail.close()

    def _texts_in(self, path: Path, sink: Sink) -> GrowingTexts:
        def refuse(line_number: int, error: ArchiveError, row: bytes) -> None:
            sink.refuse(f"{path}:{line_number}: {_reason_of(error)}", printable(row.decode(errors="replace")))

        return GrowingTexts(path, self._import_settings, refuse)

    async def _publish_new_rows(self, sink: Sink, file: _OpenFile) -> None:
        """Publish the texts in the rows that a file has gained since it was last read."""
        # A rewritten file is read from its start, so all that it has now may have been published before. The publisher
        # skips such a text if it is over an hour older than the newest that it has published up to now.
        if file.tail.is_rewritten():
            self._publisher.remember_newest_times()
            file.resent_bytes = file.tail.size
            file.texts = self._texts_in(file.path, sink)  # so that rows which are read again get the same event ids

        for block in file.tail.blocks():
            file.is_resending = file.tail.offset - len(block) < file.resent_bytes
            await self._publish_rows(sink, file, file.texts.rows.completed_by(block))
            file.grew_at = time.monotonic()

        # A program that has paused after a line break has finished its row, whatever quotation mark is open.
        if file.texts.rows.may_release and time.monotonic() - file.grew_at >= OPEN_QUOTE_S:
            await self._publish_rows(sink, file, file.texts.rows.released())

    async def _publish_rows(self, sink: Sink, file: _OpenFile, rows: Rows) -> None:
        for texts in file.texts.texts_of(rows):
            for fields in texts:
                key = fields.pop("key")
                published_at = fields.pop("occurred_at")
                del fields["observed_at"]  # a live book knows a text when it reads it
                event = text_event(EVENT_TYPES[self._settings.publish], sink, published_at, **fields)

                # If the feed has keywords for its subjects, the publisher finds the subjects in the text.
                subjects = None if self._settings.keys else [key]
                self._publisher.publish(sink, event, subjects, is_resent=file.is_resending)
            await asyncio.sleep(0)  # so that a large file does not block the event loop


def _check(name: str, settings: ImportSettings) -> None:
    """Raise FeedError for a setting with which no row could be read."""
    try:
        check_options(settings)
        "a".encode(settings.encoding or "utf-8")
    except (ArchiveError, LookupError) as error:
        raise FeedError(f"feed {name}: {printable(str(error))}", code="wrong_setting") from None


def _reason_of(error: ArchiveError) -> str:
    """Return why the importer has refused a row, in the terms of a feed."""
    # The importer's remedies name command-line options, which are plain settings here.
    match error.code, error.facts:
        case "missing_option", {"option": option, "examples": examples}:
            remedy = f"set {option.replace('-', '_')}: {examples}"
        case "missing_column", {"column": column}:
            remedy = f"name it with map {column}=COLUMN"
        case "unknown_encoding", _:
            remedy = "set encoding"
        case "wrong_option", {"option": setting, "given": given}:
            return f"{setting} {given}: {error.problem}"
        case "no_row_fits", _:
            return error.problem
        case _:
            return str(error)
    return f"{error.problem}; {remedy}"
