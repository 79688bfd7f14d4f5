"""Finds the books of this machine, whenever they were started, and follows their logs.

Logs are read when somebody asks, and otherwise only twice a minute, so a server without visitors stays idle.
"""

import asyncio
import logging
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from quorum.files.user_folders import BOOK_LOG, books_folder, is_books_folder_stated, log_folders
from quorum.runtime.namesakes import most_active, outranking
from quorum.schemas.errors import QuorumError
from quorum.streams.transports.embedded.activity import activity_in_folder

if TYPE_CHECKING:
    from quorum.streams.transports.embedded.log import EmbeddedFollower, EmbeddedLog

FRESH_S = 0.25
"""Age up to which what was read counts as the present."""
IDLE_S = 30.0
"""Interval of reads while nobody asks, which keeps the next visitor's wait short. Also that of retries."""
PATIENCE_S = 1.0
"""How long a request waits for a read. A log that hangs must not delay the kill of another book."""
log = logging.getLogger(__name__)


class LocalBook(NamedTuple):
    """A book's log, and what has been read from it."""

    event_log: EmbeddedLog
    follower: EmbeddedFollower


class LocalBooks:
    """The books of this user that have embedded logs, in any folder. Only the event loop may use it."""

    def __init__(self, history_s: float, only: str = "", folders: Sequence[Path] = ()) -> None:
        """`only` is the name of the one book to follow. With `folders`, no other logs are looked for."""
        self._folders = folders
        self._history_s = history_s
        self._only = {only} if only else None
        self.books: dict[str, LocalBook] = {}
        self.loading: dict[str, asyncio.Task[None]] = {}
        self.failures: dict[str, str] = {}
        """Why a book's log cannot be read."""
        self._inodes: dict[str, int] = {}
        """Of each log that was found. Another one means that the log was deleted and begun again, or restored."""
        self.ambiguous: set[str] = set()
        """Names that are not followed, because they may mean several books."""
        self._reader = ThreadPoolExecutor(1, "books")
        self._loader = ThreadPoolExecutor(1, "loader")
        self._reading: asyncio.Task[None] | None = None
        self._read_at_s = -inf
        self._retried_at_s = time.monotonic()

    def include(self, name: str) -> None:
        """Follow a book, even if the server was started for another one."""
        if self._only:
            self._only.add(name)

    async def update(self) -> None:
        """Look for books and read their new records, unless that has just been done."""
        if self._reading is None or (self._reading.done() and time.monotonic() - self._read_at_s >= FRESH_S):
            self._reading = asyncio.create_task(self._read())
        if not self._reading.done():
            await asyncio.wait([self._reading], timeout=PATIENCE_S)

    async def until_loaded(self, name: str = "") -> None:
        """Wait until the history of a book, or of every book that was found, has been read."""
        if tasks := [task for book, task in self.loading.items() if name in ("", book)]:
            await asyncio.wait(tasks)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Keep up with the books during the block."""

        async def keep_up() -> None:
            while True:
                await self.update()
                await asyncio.sleep(IDLE_S)

        keeping_up = asyncio.create_task(keep_up())
        try:
            yield
        finally:
            for task in filter(None, (keeping_up, self._reading)):
                task.cancel()
            for name in list(self._inodes):
                self._drop(name)

    async def _read(self) -> None:
        self._read_at_s = time.monotonic()
        self._discover()
        for book in list(self.books.values()):
            with self._failing(book.event_log.store.folder):
                await self._catch_up(book.follower)

    async def _catch_up(self, follower: EmbeddedFollower) -> None:
        while True:
            follower.apply(await asyncio.get_running_loop().run_in_executor(self._reader, follower.read))
            if not follower.is_behind:
                return

    def _discover(self) -> None:
        """Drop the logs that are gone, and start to load new ones."""
        if time.monotonic() - self._retried_at_s >= IDLE_S:
            self._retried_at_s = time.monotonic()
            for name in self.failures:
                self._inodes[name] = 0

        logs = {folder.name: (folder, status) for folder, status in _with_status(self._meant_folders())}
        for name in [name for name in self._inodes if name not in logs]:
            self._drop(name)
            self.failures.pop(name, None)

        for name in sorted(logs, key=lambda name: -logs[name][1].st_mtime):  # those that are running come first
            folder, status = logs[name]
            if self._inodes.get(name) != status.st_ino:
                self._drop(name)
                self._inodes[name] = status.st_ino
                self.loading[name] = asyncio.create_task(self._load(folder))

    def _meant_folders(self) -> list[Path]:
        """Return the folder that each name means, as for a command. Note the names that may mean several."""
        by_name = defaultdict(list)
        for folder in self._folders or log_folders():
            if not self._only or folder.name in self._only:
                by_name[folder.name].append(folder)
        meant = {name: _meant_among(folders) for name, folders in by_name.items()}
        self.ambiguous = {name for name, folders in meant.items() if len(folders) > 1}
        return [folders[0] for name, folders in meant.items() if name not in self.ambiguous]

    async def _load(self, folder: Path) -> None:
        name = folder.name
        with self._failing(folder):
            loop = asyncio.get_running_loop()
            self.books[name] = await loop.run_in_executor(self._loader, _loaded, folder, self._history_s)
            self.failures.pop(name, None)
        del self.loading[name]

    def _drop(self, name: str) -> None:
        self._inodes.pop(name, None)
        if loading := self.loading.pop(name, None):
            loading.cancel()
        if book := self.books.pop(name, None):
            book.event_log.store.close()

    @contextmanager
    def _failing(self, folder: Path) -> Iterator[None]:
        """Set a book aside if the block fails, since records may be lost by then. The other books go on."""
        name = folder.name
        try:
            yield
        except Exception as error:
            reason = str(error) if isinstance(error, QuorumError) else type(error).__name__
            reason = reason.replace(f"{folder.parent}{os.sep}", "")
            if reason != self.failures.get(name) and not isinstance(error, QuorumError):
                log.exception("book is no longer followed", extra={"book": name})
            self.failures[name] = reason
            if book := self.books.pop(name, None):
                book.event_log.store.close()


def _meant_among(folders: list[Path]) -> list[Path]:
    """Return the folders that a name may mean. A remembered one never stands in for that in QUORUM_PAPER_DIR."""
    if len(folders) == 1:
        return folders
    stated = [folder for folder in folders if is_books_folder_stated() and folder.parent == books_folder().resolve()]
    if stated:
        return [*stated, *outranking(stated, folders, activity_in_folder)]
    return most_active(folders, activity_in_folder)


def _with_status(folders: Sequence[Path]) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield each folder whose log still exists, and the status of its file."""
    for folder in folders:
        with suppress(OSError):
            yield folder, os.stat(f"{folder}/{BOOK_LOG}")  # noqa: PTH116 - pathlib is slow


def _loaded(folder: Path, history_s: float) -> LocalBook:
    """Read a book's log up to now. Raises LogError."""
    from quorum.streams.transports.embedded.log import EmbeddedLog  # noqa: PLC0415 - serving runs does without

    event_log = EmbeddedLog(folder)
    follower = event_log.follower(history_s)
    follower.catch_up()
    return LocalBook(event_log, follower)
