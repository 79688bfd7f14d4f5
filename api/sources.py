"""The books that a server shows: finished runs, loaded on demand, and live books, followed in their log.

Timelines change on the event loop only, so a handler that does not await sees one consistent state.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Callable, Container, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import msgspec

from quorum.reports.timeline.reading import read_timeline
from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.errors import ArchiveError, LogError, NotFoundError, QuorumError
from quorum.storage.rundir import BOOK, RunDir

if TYPE_CHECKING:
    from quorum.streams.eventlog import EventLog
    from quorum.streams.ops.following import Follower

MAX_LOADED_RUNS = 4
MAX_DEPTH = 3
"""How many folders deep runs are looked for."""
HISTORY_S = 86_400.0
log = logging.getLogger(__name__)


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """A run or a live book."""

    id: str
    kind: Literal["run", "live"]
    name: str
    """Name of the book."""
    folder: Path | None = None


class Sources:
    """Finds books by id. Ids come from requests, so they are looked up and never turned into paths."""

    def __init__(
        self, runs: Sequence[Path] = (), event_log: EventLog | None = None, history_s: float = HISTORY_S
    ) -> None:
        """`runs` are run folders, or folders that contain some. Raises ArchiveError if one is neither."""
        self.event_log, self._history_s, self._roots = event_log, history_s, runs
        self.follower: Follower | None = None
        self.problem = ""
        """Why live books are no longer updated; empty while they are."""
        self._runs: dict[str, Source] = {}
        self._loaded: dict[str, tuple[int, asyncio.Future[Timeline]]] = {}
        """When each loaded run was written, and its timeline. The one used last comes last."""
        self._loader = ThreadPoolExecutor(1, "runs")
        self._changed = asyncio.Event()
        self.skipped: list[str] = []
        """One sentence for each run in the served folders that cannot be read."""
        for root in runs:
            if (root / BOOK).is_file():
                self.add_run(root)
            elif not any(_runs_in(root, MAX_DEPTH)):
                raise ArchiveError(f"{root}: contains no run; name the --out folder of `quorum replay`")
        self._add_found(*_new_runs(runs, ()))

    def live(self) -> dict[Source, Timeline]:
        """Return the live books, sorted by name."""
        timelines = sorted(self.follower.timelines.items()) if self.follower else ()
        return {Source(id=f"live:{name}", kind="live", name=name): each for name, each in timelines if each.last_seq}

    def all(self) -> list[Source]:
        """Return the live books, then the runs."""
        return [*self.live(), *self._runs.values()]

    def find(self, id: str) -> Source:
        """Return a source. Raises NotFoundError."""
        for source in self.all():
            if source.id == id:
                return source
        raise NotFoundError(f"no book has the id {id[:80]!r}; /api/v1/books lists them")

    def add_run(self, folder: Path) -> Source:
        """Serve a run under the name of its folder. Raises ArchiveError if it is none."""
        folder = folder.resolve()
        return self._add(folder, RunDir(folder).book().name)

    def _add(self, folder: Path, book: str) -> Source:
        if known := next((each for each in self._runs.values() if each.folder == folder), None):
            return known
        name = folder.parent.name if folder.name == "run" else folder.name
        slug = re.sub(r"[^A-Za-z0-9_.=-]+", "-", name)[:60]
        ids = (f"run:{slug}" if n == 1 else f"run:{slug}-{n}" for n in count(1))
        id = next(each for each in ids if each not in self._runs)
        self._runs[id] = Source(id=id, kind="run", name=book, folder=folder)
        return self._runs[id]

    async def discover(self) -> None:
        """Add the runs in the served folders that are new. The folders are read in a thread."""
        self._add_found(*await asyncio.to_thread(_new_runs, self._roots, {each.folder for each in self._runs.values()}))

    def _add_found(self, books: dict[Path, str], skipped: list[str]) -> None:
        self.skipped = skipped
        for folder, book in books.items():
            self._add(folder, book)

    def remove(self, id: str) -> None:
        """Stop serving a run."""
        self._runs.pop(id, None)
        self._loaded.pop(id, None)

    async def open(self, id: str) -> Timeline:
        """Return a book's timeline. A run that was replaced since it was loaded is read again. Raises QuorumError."""
        source = self.find(id)
        if source.folder is None:
            return self.live()[source]
        try:
            written_at = (source.folder / BOOK).stat().st_mtime_ns
        except OSError:
            raise NotFoundError(f"the folder of {id} is gone") from None
        loaded_at, loading = self._loaded.pop(id, (0, None))
        if loading is None or loaded_at != written_at:
            loading = asyncio.get_running_loop().run_in_executor(self._loader, read_timeline, source.folder)
        self._loaded[id] = written_at, loading
        for oldest in list(self._loaded)[:-MAX_LOADED_RUNS]:
            del self._loaded[oldest]
        try:
            return loading.result() if loading.done() else await asyncio.shield(loading)
        except QuorumError as error:
            raise ArchiveError(str(error).replace(str(source.folder), id)) from None

    async def until(self, is_done: Callable[[], object], timeout_s: float) -> bool:
        """Wait until a change of something live makes a condition true, and return whether it is."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not is_done():
                    await self._changed.wait()
        return bool(is_done())

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Catch up with the live books, then follow them. Raises LogError if their log cannot be read."""
        if self.event_log is None:
            yield
            return
        follower, thread = self.event_log.follower(self._history_s), ThreadPoolExecutor(1, "follower")
        loop, following = asyncio.get_running_loop(), None
        try:
            await loop.run_in_executor(thread, follower.catch_up)
            self.follower, following = follower, asyncio.create_task(self._follow(follower, thread))
            yield
        finally:
            if following is not None:
                following.cancel()
            await loop.run_in_executor(thread, follower.close)
            thread.shutdown()

    async def _follow(self, follower: Follower, thread: ThreadPoolExecutor) -> None:
        try:
            while True:
                if messages := await asyncio.get_running_loop().run_in_executor(thread, follower.poll):
                    follower.apply(messages)
                    self._changed.set()
                    self._changed.clear()
        except Exception as error:  # records may be lost by now, so nothing later could be trusted
            log.exception("live books are no longer followed")
            reason = error if isinstance(error, LogError) else type(error).__name__
            self.problem = f"Live books are no longer updated ({reason}); restart the server."


def _new_runs(roots: Sequence[Path], known: Container[Path | None]) -> tuple[dict[Path, str], list[str]]:
    """Return the book's name of each run that is not known, and a sentence for each that cannot be read."""
    books, skipped = {}, []
    with suppress(OSError):
        for folder in (each.resolve() for root in roots for each in _runs_in(root, MAX_DEPTH)):
            try:
                if folder not in known:
                    books[folder] = RunDir(folder).book().name
            except ArchiveError as error:
                skipped.append(f"A run is not shown: {str(error).replace(str(folder), folder.name)}")
    return books, skipped


def _runs_in(folder: Path, depth: int) -> Iterator[Path]:
    if (folder / BOOK).is_file():
        yield folder
    elif depth and folder.is_dir():
        for child in sorted(folder.iterdir()):
            if not child.name.startswith(".") and not child.is_symlink():
                yield from _runs_in(child, depth - 1)
