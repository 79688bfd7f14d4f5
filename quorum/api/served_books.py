"""The books that a server shows: finished runs, loaded on demand, and live books, followed in their log.

Timelines change on the event loop only, so a handler that does not await sees one consistent state.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from secrets import token_hex
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Literal

import msgspec

from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, LogError, NotFoundError, QuorumError
from quorum.storage.label import Label
from quorum.storage.log import LogMode
from quorum.storage.rundir import BOOK, REPORT, SUMMARY, RunDir
from quorum.storage.study import STUDY, Study

if TYPE_CHECKING:
    from quorum.reports.timeline.timeline import Timeline
    from quorum.streams.event_log import EventLog
    from quorum.streams.ops.live_timelines import TimelineFollower

MAX_LOADED_RUNS = 4
MAX_DEPTH = 3
"""How many folders deep runs are looked for."""
LISTED_METRICS = "total_return_pct", "max_drawdown_pct", "sharpe", "sharpe_standard_error", "trades"
HISTORY_S = 86_400.0
log = logging.getLogger(__name__)


class RunSummary(msgspec.Struct, kw_only=True):
    """The headline figures of `summary.json`."""

    currency: str
    instruments: tuple[str, ...]
    start: str
    end: str
    days: float
    interrupted: bool
    log: LogMode
    end_equity: float
    pessimistic_return_pct: float | None = None
    caveats: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    stopped: dict[str, str | float] | None = None
    metrics: dict[str, float | None] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        self.metrics = {name: value for name, value in self.metrics.items() if name in LISTED_METRICS}


class StudySummary(msgspec.Struct, frozen=True):
    """A sweep, an experiment or an arena without its rows."""

    kind: str
    significance: str
    candidates: int
    label: Label
    written_at: int


class ServedBook(msgspec.Struct, frozen=True, kw_only=True):
    """One item that the server shows, with its summary: a backtest, a live book, or a set of backtests
    such as a sweep.
    """

    id: str = ""
    kind: Literal["run", "live"]
    name: str
    """Name of the book."""
    folder: Path | None = None
    written_at: int = 0
    """When its results were written, in ns; 0 if it has none."""
    rule: str = ""
    models: tuple[str, ...] = ()
    summary: RunSummary | None = None
    has_report: bool = False
    study: StudySummary | None = None
    label: Label = Label()
    sections: Mapping[str, Any] = MappingProxyType({})
    """The parts of a run's book by name, without the long lists of instruments and calendars."""

    def __hash__(self) -> int:
        return hash(self.id)


class ServedBooks:
    """Finds books by id. Ids come from requests, so they are looked up and never turned into paths."""

    def __init__(
        self,
        runs: Sequence[Path] = (),
        event_log: EventLog | None = None,
        history_s: float = HISTORY_S,
        workspace: Path | None = None,
    ) -> None:
        """`runs` are run folders, or folders that contain some. Raises ArchiveError if one is neither.

        The folders `runs` and `out` of a workspace are served too, once they exist.
        """
        self.event_log = event_log
        self._history_s = history_s
        self.workspace = workspace
        own = [workspace / x for x in ("runs", "out") if not (workspace / x).is_symlink()] if workspace else []
        self._roots = [str(each.resolve()) for each in (*runs, *own)]
        self.revision = token_hex(8)
        """Changes with the list of runs and studies."""
        self._ids: dict[str, str] = {}
        """By folder."""
        self.follower: TimelineFollower | None = None
        self.problem = ""
        """Why live books are no longer updated; empty while they are."""
        self._runs: dict[str, ServedBook] = {}
        self._loaded: dict[str, tuple[int, asyncio.Future[Timeline]]] = {}
        """When each loaded run was written, and its timeline. The one used last comes last."""
        self._loader = ThreadPoolExecutor(1, "runs")
        self._changed = asyncio.Event()
        self.skipped: list[str] = []
        """One sentence for each run in the served folders that cannot be read."""
        for root in runs:
            if (root / BOOK).is_file():
                self.add_run(root)
            elif not any(_runs_in(str(root), MAX_DEPTH)):
                raise ArchiveError(f"{root}: contains no run; name the --out folder of `quorum replay`")
        self._add_found(*_changes(self._roots, self._versions()))

    def live(self) -> dict[ServedBook, Timeline]:
        """Return the live books, sorted by name."""
        timelines = sorted(self.follower.timelines.items()) if self.follower else ()
        return {
            ServedBook(id=f"live:{name}", kind="live", name=name): each for name, each in timelines if each.last_seq
        }

    def all(self) -> list[ServedBook]:
        """Return the live books, then the runs."""
        return [*self.live(), *(each for each in list(self._runs.values()) if not each.study)]

    def studies(self) -> list[ServedBook]:
        """Return the sweeps, experiments and arenas."""
        return [each for each in list(self._runs.values()) if each.study]

    def find(self, id: str) -> ServedBook:
        """Return the live book or the run with this id. Raises NotFoundError."""
        for source in self.all():
            if source.id == id:
                return source
        raise NotFoundError(f"no book has the id {id[:80]!r}; /api/v1/books lists them")

    def find_result(self, id: str) -> tuple[ServedBook, Path]:
        """Return a run or a study, and its folder. Raises NotFoundError."""
        if (source := self._runs.get(id)) is None or source.folder is None:
            raise NotFoundError(f"no run or study has the id {id[:80]!r}; /api/v1/books lists them")
        return source, source.folder

    def add_run(self, folder: Path) -> ServedBook:
        """Serve a run under the name of its folder. Raises ArchiveError if it is none."""
        return self._add(_read(folder.resolve()))

    def _add(self, source: ServedBook) -> ServedBook:
        folder = Path(str(source.folder))
        name = folder.parent.name if folder.name == "run" else folder.name
        slug = f"{'study' if source.study else 'run'}:{re.sub(r'[^A-Za-z0-9_.=-]+', '-', name)[:60]}"
        ids = (slug if n == 1 else f"{slug}-{n}" for n in count(1))
        id = self._ids.setdefault(str(folder), next(each for each in ids if each not in self._runs))
        self._runs[id] = msgspec.structs.replace(source, id=id)
        self.revision = token_hex(8)
        return self._runs[id]

    def _versions(self) -> dict[str, int]:
        return {folder: self._runs[id].written_at for folder, id in self._ids.items()}

    async def discover(self) -> None:
        """Bring the list of runs up to date. The folders are read in a thread."""
        self._add_found(*await asyncio.to_thread(_changes, self._roots, self._versions()))

    def _add_found(self, found: list[ServedBook], gone: list[str], skipped: list[str]) -> None:
        self.skipped = skipped
        for folder in gone:
            self.remove(self._ids.get(folder, ""))
        for source in found:
            self._add(source)

    def remove(self, id: str) -> None:
        """Stop serving a run."""
        if source := self._runs.pop(id, None):
            del self._ids[str(source.folder)]
            self.revision = token_hex(8)
        self._loaded.pop(id, None)

    async def open(self, id: str) -> Timeline:
        """Return a book's timeline. A run that was replaced since it was loaded is read again. Raises QuorumError."""
        from quorum.reports.timeline.run_loader import read_timeline  # noqa: PLC0415 - the first page does without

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
        """Wait for a condition, checking it whenever a live book changes. Return whether it came true."""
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


def _changes(roots: Sequence[str], known: dict[str, int]) -> tuple[list[ServedBook], list[str], list[str]]:
    """Return what is new or was written again, the folders that are gone, and a sentence for each unreadable one."""
    folders = dict.fromkeys(each for root in roots for each in _runs_in(root, MAX_DEPTH))
    gone = [each for each in known if each not in folders and not any(_runs_in(each, 0))]
    found = []
    skipped = []
    for folder in folders:
        try:
            if known.get(folder) != _written_at(folder):
                found.append(_read(Path(folder)))
        except (ArchiveError, OSError) as error:
            gone.append(folder)
            reason = str(error).replace(folder, Path(folder).name)
            skipped.append(f"A run is not shown: {reason.encode(errors='replace').decode()}")  # a name may be any bytes
    return found, gone, skipped


def _read(folder: Path) -> ServedBook:
    written_at = _written_at(str(folder))
    summary = None
    if (folder / STUDY).exists() and not (folder / BOOK).exists():
        whole = Study.read(folder)
        study = StudySummary(whole.kind, whole.significance, len(whole.rows), Label.read(folder), written_at)
        return ServedBook(kind="run", name=folder.name, folder=folder, written_at=written_at, study=study)
    book = RunDir(folder).book()
    with suppress(OSError, *UNREADABLE):
        summary = msgspec.json.decode((folder / SUMMARY).read_bytes(), type=RunSummary)
    rule = book.strategy.code.file.removesuffix(".py") if book.strategy.code else str(book.strategy.rule)
    return ServedBook(
        kind="run",
        name=book.name,
        folder=folder,
        written_at=written_at,
        rule=rule,
        models=book.analysts.models,
        summary=summary,
        label=Label.read(folder),
        sections=msgspec.structs.asdict(book) | {"instruments": (), "calendars": {}},
        has_report=(folder / REPORT).is_file(),
    )


def _written_at(folder: str) -> int:
    for name in (SUMMARY, STUDY):
        with suppress(OSError):
            return os.lstat(f"{folder}/{name}").st_mtime_ns
    return 0


def _runs_in(folder: str, depth: int) -> Iterator[str]:
    """Yield the folders of runs and studies. Every open page asks for this often, and pathlib is too slow for it."""
    if os.access(f"{folder}/{BOOK}", os.F_OK):
        yield folder
        return
    if os.access(f"{folder}/{STUDY}", os.F_OK):
        yield folder
    if depth:
        with suppress(OSError), os.scandir(folder) as entries:
            for child in sorted(x.path for x in entries if x.name[0] != "." and x.is_dir(follow_symlinks=False)):
                yield from _runs_in(child, depth - 1)
