"""The books that a server shows: finished runs, loaded on demand, and live books, followed in their logs.

Timelines change on the event loop only, so a handler that does not await sees one consistent state.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from quorum.api.listing import ServedBook
from quorum.api.local_books import FRESH_S, LocalBooks
from quorum.api.run_folders import RunFolders
from quorum.runs.rundir import BOOK
from quorum.runtime.namesakes import Activity, most_active
from quorum.schemas.errors import ArchiveError, LogError, NotFoundError, QuorumError

if TYPE_CHECKING:
    from quorum.projection.timeline.timeline import Timeline
    from quorum.streams.event_log import EventLog
    from quorum.streams.ops.live_timelines import TimelineFollower

MAX_LOADED_RUNS = 4
HISTORY_S = 86_400.0
LIVE = "live:"
AMBIGUOUS = (
    "several logs have a book of this name; `quorum status` lists them, and a command or the server chooses"
    " one with --log"
)
log = logging.getLogger(__name__)


class FollowedLog(NamedTuple):
    """A log of live books, and what has been read from it."""

    event_log: EventLog
    follower: TimelineFollower
    book: str = ""
    """The name of its only book, if it is one of this machine's logs."""


class ServedBooks:
    """Finds books by id. Ids come from requests, so they are looked up and never turned into paths."""

    def __init__(
        self,
        runs: Sequence[Path] = (),
        event_log: EventLog | None = None,
        history_s: float = HISTORY_S,
        workspace: Path | None = None,
        only: str = "",
        folders: Sequence[Path] = (),
    ) -> None:
        """`runs` are run folders, or folders that contain some. Raises ArchiveError if one is neither.

        `event_log` is Kafka's, or that of the book in whose process the server runs. A workspace adds its own runs, and
        the books of this machine, or `only` the one of that name. `folders` are the embedded logs to show instead.
        """
        self.event_log = event_log
        self._history_s = history_s
        self._only = only
        self.workspace = workspace
        self.runs = RunFolders(runs, workspace)
        self.local = LocalBooks(history_s, only, folders) if workspace or folders else None
        self.follower: TimelineFollower | None = None
        self.problem = ""
        """Why the books of `event_log` are no longer updated; empty while they are."""
        self._loaded: dict[str, tuple[object, asyncio.Future[Timeline]]] = {}
        """The version of each loaded run, and its timeline. The one used last comes last."""
        self._loader = ThreadPoolExecutor(1, "runs")
        self._changed = asyncio.Event()

    def logs(self) -> list[FollowedLog]:
        """Return the logs of the live books. One of this machine is left out if its name means a book on Kafka."""
        local = list(self.local.books.items()) if self.local else []
        logs = [FollowedLog(*book, name) for name, book in local]
        shown = [logged for logged in logs if logged in self._logs_of(logged.book)]
        return [FollowedLog(self.event_log, self.follower), *shown] if self.event_log and self.follower else shown

    def log_of(self, source: ServedBook) -> FollowedLog | None:
        """Return the log of a live book, or None for a run."""
        return next(iter(self._logs_of(source.name)), None) if source.kind == "live" else None

    def ambiguous(self) -> set[str]:
        """Return the names that may mean several books. Such a name is not shown, and takes no command."""
        if self.local is None:
            return set()
        return self.local.ambiguous | {name for name in self.local.books if len(self._logs_of(name)) > 1}

    def _logs_of(self, name: str) -> list[FollowedLog]:
        """Return the logs that a book's name may mean, by the rule of commands."""
        logs = [FollowedLog(self.event_log, self.follower)] if self.event_log and self.follower else []
        if self.local and (book := self.local.books.get(name)):
            logs.append(FollowedLog(*book, name))
        logs = [logged for logged in logs if name in logged.follower.timelines]
        if len(logs) <= 1:
            return logs
        now = time.time_ns()
        return most_active(logs, lambda logged: Activity.in_state(logged.follower.overview.books[name].state(now)))

    def live(self) -> dict[ServedBook, Timeline]:
        """Return the live books, sorted by name."""
        timelines = {name: each for logged in self.logs() for name, each in list(logged.follower.timelines.items())}
        for name in self.ambiguous():
            timelines.pop(name, None)
        if self._only:  # a book that the page has started is among the local ones
            local = self.local.books if self.local else {}
            timelines = {name: timeline for name, timeline in timelines.items() if name == self._only or name in local}
        names = sorted(name for name, each in timelines.items() if each.last_seq)
        return {ServedBook(id=LIVE + name, kind="live", name=name): timelines[name] for name in names}

    def is_down(self, source: ServedBook) -> bool:
        """Return whether it is certain that no process runs a live book."""
        logged = self.log_of(source)
        return logged is not None and logged.follower.overview.books[source.name].is_down

    def all(self) -> list[ServedBook]:
        """Return the live books, then the runs."""
        return [*self.live(), *(each for each in self.runs.all() if not each.study)]

    def find(self, id: str) -> ServedBook:
        """Return the live book or the run with this id. Raises NotFoundError, or QuorumError if it is ambiguous.

        The digest in a run's id may be left out if no other run has that name.
        """
        if id.startswith(LIVE):
            if id.removeprefix(LIVE) in self.ambiguous():
                raise QuorumError(f"{id}: {AMBIGUOUS}")
            found = [each for each in self.live() if each.id == id]
        else:
            found = [exact] if (exact := self.runs.get(id)) else self.runs.named(id)
        if len(found) > 1:
            raise NotFoundError(f"{len(found)} runs are called {id}; /api/v1/books lists their folders and ids")
        if not found or found[0].study:
            raise NotFoundError(f"no book has the id {id[:80]!r}; /api/v1/books lists them")
        return found[0]

    def find_result(self, id: str) -> tuple[ServedBook, Path]:
        """Return a run or a study by its whole id, and its folder. Raises NotFoundError."""
        if (source := self.runs.get(id)) is None or source.folder is None:
            raise NotFoundError(f"no run or study has the id {id[:80]!r}; /api/v1/books lists them")
        return source, source.folder

    def add_run(self, folder: Path) -> ServedBook:
        """Serve a run or a study, wherever it is. Raises ArchiveError if it is neither."""
        return self.runs.add(folder)

    def remove(self, id: str) -> None:
        """Stop serving a run, and free its timeline."""
        self.runs.remove(id)
        self._loaded.pop(id, None)

    async def update(self, *ids: str) -> None:
        """Bring what has these ids up to date; without any, the books of this machine.

        A request about a run waits for no live book, and one about a live book for no folder of runs.
        """
        if results := [id for id in ids if not id.startswith(LIVE)]:
            await asyncio.to_thread(self.runs.refresh, results)
        if self.local and (not ids or len(results) < len(ids)):
            await self.local.update()
            for id in ids:
                await self.local.until_loaded(id.removeprefix(LIVE))

    async def all_live(self) -> dict[ServedBook, Timeline]:
        """Return the live books, once the history of each has been read."""
        if self.local:
            await self.local.update()
            await self.local.until_loaded()
        return self.live()

    async def open(self, id: str) -> Timeline:
        """Return a book's timeline. A run that was replaced since it was loaded is read again. Raises QuorumError."""
        from quorum.projection.timeline.run_loader import read_timeline  # noqa: PLC0415 - the first page does without

        source = self.find(id)
        if source.folder is None:
            return self.live()[source]
        id = source.id
        try:
            version = (source.folder / BOOK).stat().st_mtime_ns, source.written_at
        except OSError:
            raise NotFoundError(f"the folder of {id} is gone") from None
        loaded, loading = self._loaded.pop(id, (None, None))
        if loading is None or loaded != version:
            loading = asyncio.get_running_loop().run_in_executor(self._loader, read_timeline, source.folder)
        self._loaded[id] = version, loading
        for oldest in list(self._loaded)[:-MAX_LOADED_RUNS]:
            del self._loaded[oldest]
        try:
            return loading.result() if loading.done() else await asyncio.shield(loading)
        except QuorumError as error:
            message = str(error).replace(str(source.folder), id)
            raise ArchiveError(message, code=error.code, **error.facts) from None

    async def until(self, is_done: Callable[[], object], timeout_s: float) -> bool:
        """Wait for a condition, checking it whenever a live book changes. Return whether it came true."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not is_done():
                    with suppress(TimeoutError):
                        async with asyncio.timeout(FRESH_S if self.local else None):
                            await self._changed.wait()
                    await self.update()
        return bool(is_done())

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Follow the live books during the block. Raises LogError if `event_log` cannot be read."""
        async with self._following(), self.local.running() if self.local else nullcontext():
            yield

    @asynccontextmanager
    async def _following(self) -> AsyncIterator[None]:
        if self.event_log is None:
            yield
            return
        follower = self.event_log.follower(self._history_s)
        thread = ThreadPoolExecutor(1, "follower")
        loop = asyncio.get_running_loop()
        following = None
        try:
            await loop.run_in_executor(thread, follower.catch_up)
            following = asyncio.create_task(self._follow(follower, thread))
            self.follower = follower
            yield
        finally:
            if following is not None:
                following.cancel()
            await loop.run_in_executor(thread, follower.close)
            thread.shutdown()

    async def _follow(self, follower: TimelineFollower, thread: ThreadPoolExecutor) -> None:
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
