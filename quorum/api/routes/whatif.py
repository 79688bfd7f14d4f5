"""Compares two runs, and replays a run with a change. A what-if is served as a run until newer ones displace it."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import cached_property, partial
from http import HTTPStatus
from itertools import count
from pathlib import Path
from shutil import rmtree
from tempfile import TemporaryDirectory
from typing import Annotated

import msgspec
from fastapi import APIRouter, FastAPI, HTTPException, Query
from pydantic import BaseModel

from quorum.api.route_helpers import Json, Served, held, needs, returns
from quorum.api.served_books import ServedBooks
from quorum.api.work.drafts import WhatIfRequest
from quorum.replay.difference.changes import Changeable, WhatIfChange, changeable, changed_book
from quorum.replay.difference.child_process import in_child
from quorum.replay.difference.comparison import PAGE, RunComparison, compare_runs
from quorum.replay.difference.rerun import FROM_LIVE
from quorum.replay.difference.whatif import AnswerCounts, answers_of, replay_changed
from quorum.replay.frictions.table import Frictions, frictions_of
from quorum.reports.pages.compare import Finished
from quorum.schemas.errors import QuorumError

MAX_RUNNING = 2
MAX_KEPT = 8
MAX_KEPT_BYTES = 2 << 30
MAX_COMPARISONS = 8


class NoOptions(BaseModel, extra="forbid"):
    """The body of a request that takes none. A setting that is sent anyway is refused, not ignored."""


class WhatIf(msgspec.Struct, frozen=True):
    """A finished what-if. `book` is the id of the new run, which is B in the comparison."""

    book: str
    answers: list[AnswerCounts]
    comparison: RunComparison


def _versions(*folders: Path) -> object:
    """Return a key that changes when a new run replaces the one in any of the folders."""
    return tuple((folder, folder.exists() and folder.stat().st_mtime_ns) for folder in folders)


class WhatIfs:
    """Runs a few what-ifs at a time, and keeps the latest in a temporary folder, and recent comparisons in memory."""

    def __init__(self, opened: ExitStack, sources: ServedBooks) -> None:
        self._opened = opened
        self._sources = sources
        self._comparing = asyncio.Lock()
        self._comparisons: dict[object, RunComparison] = {}
        self._numbers = count(1)
        self._running: list[Path] = []
        """The runs that are being replayed."""
        self._kept: dict[str, tuple[Path, int]] = {}
        """Folder and bytes by id, oldest first."""

    @cached_property
    def _root(self) -> Path:
        """Created by the first what-if, so that a live book that is killed leaves no folder behind."""
        folder = TemporaryDirectory(prefix="quorum-what-if-", ignore_cleanup_errors=True)
        return Path(self._opened.enter_context(folder)).resolve()

    async def compare(self, a: Path, b: Path) -> RunComparison:
        """Compare two runs. One comparison is computed at a time, so requests for the same one share the work."""
        key = _versions(a, b)
        if key not in self._comparisons:
            async with self._comparing:
                if key not in self._comparisons:
                    self._remember(key, await in_child(partial(compare_runs, a, b)))
        return self._comparisons[key]

    def _remember(self, key: object, comparison: RunComparison) -> None:
        self._comparisons = dict([*self._comparisons.items(), (key, comparison)][-MAX_COMPARISONS:])

    @contextmanager
    def _replaying(self, run: Path) -> Iterator[None]:
        if len(self._running) >= MAX_RUNNING:
            raise HTTPException(HTTPStatus.TOO_MANY_REQUESTS, f"{MAX_RUNNING} what-ifs are running; try again shortly")
        self._running.append(run)
        try:
            yield
        finally:
            self._running.remove(run)

    async def frictions(self, run: Path) -> Frictions:
        """Measure how fees, slippage and other frictions changed a run's return. The backtests count as one what-if."""
        with self._replaying(run):
            finished = await asyncio.to_thread(Finished.read, run)
            return await in_child(partial(frictions_of, finished))

    async def run(self, original: Path, change: WhatIfChange) -> WhatIf:
        """Repeat a run with a change, add the new run to those that the server shows, and return the comparison."""
        with self._replaying(original):
            out = self._root / f"what-if-{next(self._numbers)}"
            try:
                comparison = await in_child(partial(replay_changed, original, change, out))
                self._remember(_versions(original, out), comparison)
                answers = answers_of(Finished.read(out))
                return WhatIf(await self._keep(out), answers, comparison.page())
            except BaseException:
                await asyncio.to_thread(rmtree, out, ignore_errors=True)
                raise

    async def _keep(self, out: Path) -> str:
        """Remove the oldest results that are not in use until a new one fits, serve it, and return its id."""
        size = await asyncio.to_thread(_bytes_in, out)
        kept = self._kept
        while len(kept) >= MAX_KEPT or size + sum(each for _, each in kept.values()) > MAX_KEPT_BYTES:
            oldest = next((id for id, (folder, _) in kept.items() if folder not in self._running), None)
            if oldest is None:
                break
            self._sources.remove(oldest)
            await asyncio.to_thread(rmtree, kept.pop(oldest)[0], ignore_errors=True)
        id = self._sources.add_run(out).id
        kept[id] = out, size
        return id


def _bytes_in(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*"))


def run_folder(sources: ServedBooks, book: str) -> Path:
    """Return the folder of a run. Raises QuorumError for any other id."""
    folder = sources.find(book).folder
    if folder is None:
        raise QuorumError(f"{book} is live, and this needs a finished run; {FROM_LIVE}")
    return folder


@asynccontextmanager
async def _lifespan(app: FastAPI) -> AsyncIterator[None]:
    with ExitStack() as opened:
        app.state.what_ifs = WhatIfs(opened, app.state.sources)
        yield


router = APIRouter(prefix="/api/v1", tags=["what if"], lifespan=_lifespan)
Replays = Annotated[WhatIfs, held("what_ifs")]


@router.get("/compare", **returns(RunComparison))
async def compare(
    what_ifs: Replays,
    sources: Served,
    a: str,
    b: str,
    offset: Annotated[int, Query(ge=0)] = 0,
    limit: Annotated[int, Query(ge=1, le=500)] = PAGE,
) -> Json:
    """Compare two runs, given by id. `offset` and `limit` page through the decisions that differ."""
    return Json((await what_ifs.compare(run_folder(sources, a), run_folder(sources, b))).page(offset, limit))


@router.get("/books/{book}/what-if", **returns(Changeable))
async def what_if_options(sources: Served, book: str) -> Json:
    """List the settings, models and rules that a what-if of this run may change, with their values in the run."""
    folder = run_folder(sources, book)
    return Json(await asyncio.to_thread(lambda: changeable(Finished.read(folder).book)))


@router.post("/books/{book}/what-if", dependencies=[needs("replay")], **returns(WhatIf))
async def what_if(what_ifs: Replays, sources: Served, book: str, body: WhatIfRequest) -> Json:
    """Replay a run's inputs with a change, and answer when that is done. Calls no paid model. Needs `replay`."""
    folder = run_folder(sources, book)
    change = WhatIfChange(**body.model_dump())
    await asyncio.to_thread(lambda: changed_book(Finished.read(folder).book, change))  # refuses without a process
    return Json(await what_ifs.run(folder, change))


@router.post("/books/{book}/frictions", dependencies=[needs("replay")], **returns(Frictions))
async def frictions(what_ifs: Replays, sources: Served, book: str, _: NoOptions | None = None) -> Json:
    """Return a run's return without frictions, and what each took or added. Calls no paid model. Needs `replay`."""
    return Json(await what_ifs.frictions(run_folder(sources, book)))
