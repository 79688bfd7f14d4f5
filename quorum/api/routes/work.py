"""Starts and keeps work: data, books, replays, sweeps and paper books. Each job runs the commands that it shows."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from http import HTTPStatus
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

import msgspec
from fastapi import APIRouter, Depends, FastAPI, HTTPException, Query, Request
from msgspec.structs import replace
from pydantic import BaseModel, Field

from quorum.api.errors import problem_of
from quorum.api.problem import Problem
from quorum.api.route_helpers import Caller, Json, Served, require, returns
from quorum.api.routes.whatif import run_folder
from quorum.api.security.login import Granted
from quorum.api.served_books import LIVE, ServedBooks
from quorum.api.work.continuing import continuing_plan
from quorum.api.work.deleting import delete_result
from quorum.api.work.drafts import BookDraft, Planner, Word, check_name, free_name
from quorum.api.work.jobs import Job, JobPlan, Jobs
from quorum.api.work.sweep_rows import row_plan
from quorum.api.work.tickers import TickerRequest, ticker_models, ticker_plan
from quorum.api.work.workspace import ARCHIVES, UPLOADS, Workspace
from quorum.connectors.extras import command_for
from quorum.display.choices import one_of
from quorum.replay.difference.changes import Changeable
from quorum.reports.measures.metrics import METRICS
from quorum.runs.label import MAX_NOTE_CHARS, MAX_TITLE_CHARS, Label
from quorum.runs.rundir import BOOK, REPORT
from quorum.runs.study import STUDY
from quorum.schemas.errors import QuorumError

OnDraft = Literal["replay", "sweep", "estimate", "save", "paper"]


@asynccontextmanager
async def _lifespan(app: FastAPI) -> AsyncIterator[None]:
    workspace = app.state.sources.workspace
    app.state.jobs = jobs = Jobs(Workspace(workspace), app.state.sources) if workspace else None
    yield
    if jobs:
        await jobs.cancel(*jobs.listed)
        jobs.drop_upload()


async def _jobs(request: Request, caller: Caller) -> object:
    require(caller, "work")
    if request.app.state.jobs is None:
        raise QuorumError("this server keeps no work; start it with `quorum serve --workspace FOLDER`")
    return request.app.state.jobs


router = APIRouter(prefix="/api/v1", tags=["work"], lifespan=_lifespan)
Working = Annotated[Jobs, Depends(_jobs)]
WrittenAt = Annotated[float | None, Query(description="As listed. A result that was written since is not deleted.")]


class Bases(msgspec.Struct, frozen=True):
    """The archives and book files from which a new book can be created in the web UI."""

    archives: list[str]
    books: list[str]
    ticker_models: list[str]
    """The models that can vote on a ticker."""
    missing: str
    """The command that installs what language models need; empty if it is installed."""


class BookForm(msgspec.Struct):
    """The form for a new book: its options and, for each action, the commands that would run or why they cannot."""

    options: Changeable
    featured: list[str]
    """The settings to show first."""
    implied: dict[str, Any]
    """Values that follow from the chosen models, rule and timeframe."""
    name: str
    period: tuple[str, str]
    """The start and the end that apply unless the draft has its own; empty for those of the data."""
    instruments: list[str]
    """Those to choose from, if the base is an archive."""
    chosen: list[str]
    """Those that the book trades; empty for all."""
    has_portfolio: bool
    """Whether the base trades weights, whose size no vote changes."""
    swept: int = 0
    """The number of runs that a sweep would make."""
    measures: dict[str, str] = {}
    """The labels of the measures by which a sweep can rank, by name."""
    commands: dict[str, str] = {}
    errors: dict[str, str] = {}
    problems: dict[str, Problem] = {}
    """The same errors, each with its code and facts."""


class JobRequest(BookDraft):
    """A request to start a job: the book as drafted on the form, and an action such as backtesting or saving it."""

    action: OnDraft


class LabelRequest(BaseModel, extra="forbid", strict=True):
    """The name and the note of a run or a study. An empty title gives it the name of its folder again."""

    title: str = Field(default="", max_length=MAX_TITLE_CHARS, pattern=r"^[^\x00-\x1f]*$")
    note: str = Field(default="", max_length=MAX_NOTE_CHARS)


class Upload(BaseModel, extra="forbid"):
    """The files in a request's body, and the options of `quorum import`."""

    file: list[Word] = Field(min_length=1, max_length=200, description="Name of each file.")
    size: list[Annotated[int, Field(ge=0)]] = Field(default=[], description="Bytes of each file but the last.")
    name: Word = Field(default="", description="Of the new archive. Default: after the first file.")
    into: Word = Field(default="", description="An archive in `archives/` to add to, instead of a new one.")
    again: Word = Field(
        default="", description="The id of the last import, if it has failed: its files replace the body."
    )
    instrument: Word = ""
    tz: Word = ""
    interval: Word = ""
    time_format: Word = ""
    time_is: Word = ""
    decimal: Word = ""
    symbol: Word = ""
    key: Word = ""
    source: Word = ""
    max_lost_pct: Word = ""
    map: Word = Field(default="", description="OURS=THEIRS, separated by commas.")
    define: Word = Field(default="", description="FACT=VALUE, separated by spaces.")


@router.get("/workspace", **returns(Bases))
def list_bases(jobs: Working) -> Json:
    """List the archives and books of the workspace. Needs `work`, as do uploads and jobs."""
    missing = "" if find_spec("genai_prices") else command_for("genai_prices")
    return Json(Bases(jobs.workspace.archives(), list(jobs.workspace.books()), ticker_models(), missing))


@router.post("/tickers", **returns(Job))
async def download_ticker(jobs: Working, body: TickerRequest) -> Json:
    """Download the data of a stock or a coin, and write a book for it. No model is called."""
    plan = await asyncio.to_thread(ticker_plan, body, jobs.workspace)
    return Json(await jobs.start(replace(plan, form=body.model_dump())))


@router.post("/archives", **returns(Job))
async def upload(request: Request, jobs: Working, sent: Annotated[Upload, Query()]) -> Json:
    """Import the files in the body, one after the other and at most 512 MiB in all, into an archive."""
    from quorum.importers.files.file_names import ENDINGS  # noqa: PLC0415 - slow to import

    for file in sent.file:
        if not re.fullmatch(r"[\w^@][\w .,'()=+^@&!-]*", file) or file.lower() in (BOOK, STUDY):
            raise QuorumError(f"{file!r} cannot be the name of a data file; rename it, with letters and digits")
        if not ENDINGS.search(file):
            raise QuorumError(f"{file} is no data file; choose a CSV, Excel, JSON, Parquet or zip file")
    if len(sent.size) != len(sent.file) - 1:
        raise QuorumError("give `size` once for each file but the last")
    places = UPLOADS + "/{}", ARCHIVES + "/{}"
    name = check_name(sent.name or free_name(sent.file[0].partition(".")[0], jobs.workspace, *places))
    folder, archive = (each.format(name) for each in places)
    creates = [folder, archive]
    if sent.into:
        extensible = [each for each in jobs.workspace.archives() if each.startswith(f"{ARCHIVES}/")]
        archive = one_of(extensible, sent.into, "archive to add to")
        creates = [folder]
    options = [*sent.model_dump(exclude={"file", "size", "name", "into", "again", "map", "define"}).items()]
    options += [("map", each.strip()) for each in sent.map.split(",")]
    options += [("define", each) for each in sent.define.split()]
    command = ["import", *(f"{folder}/{file}" for file in sent.file), "--into", archive]
    command += [f"--{option.replace('_', '-')}={value}" for option, value in options if value]
    plan = JobPlan("import", name, [command], creates, extends=sent.into, form=sent.model_dump(exclude_defaults=True))
    place = jobs.workspace.root / folder
    if sent.again:
        return Json(await jobs.start(plan, partial(jobs.restore_upload, sent.again, place)))
    return Json(await jobs.start(plan, partial(_store, request.stream(), sent, jobs.workspace, place)))


async def _store(body: AsyncIterator[bytes], sent: Upload, workspace: Workspace, folder: Path) -> None:
    """Split a body into its files. Raises QuorumError if it is too short or cannot be written."""
    rest = b""
    try:
        await asyncio.to_thread(folder.mkdir, parents=True)
        for name, size in zip(sent.file, [*sent.size, None], strict=True):
            with (folder / name).open("xb") as file:
                while file.tell() != size and (rest := rest or await anext(body, b"")):
                    workspace.check_room()
                    rest = rest[file.write(rest if size is None else rest[: size - file.tell()]) :]
                if size not in (None, file.tell()):
                    raise QuorumError(f"{name} is shorter than its `size`; send it again")
    except OSError as error:
        raise QuorumError(f"the upload cannot be stored: {error.strerror}") from None


def _planner(draft: BookDraft, jobs: Jobs | None, sources: ServedBooks) -> Planner:
    run = run_folder(sources, draft.base) if draft.base.startswith(("run:", "live:")) else None
    return Planner(draft, jobs.workspace if jobs else None, run)


@router.post("/drafts", **returns(BookForm))
def check_draft(request: Request, caller: Caller, sources: Served, draft: BookDraft) -> Json:
    """Return what a draft may change, and the commands that a job would run for it. Changes nothing."""
    if "work" not in caller.scopes:
        require(caller, "replay")
    planner = _planner(draft, request.app.state.jobs if "work" in caller.scopes else None, sources)
    implied = planner.implied() | planner.derived()
    form = BookForm(
        planner.options,
        planner.featured(),
        implied,
        planner.name,
        planner.period,
        planner.instruments,
        planner.chosen,
        planner.has_portfolio,
        measures={name: metric.label for name, metric in METRICS.items()},
    )
    with suppress(QuorumError):  # it is also the error of the action `sweep`
        form.swept = planner.swept
    for action in get_args(OnDraft):
        try:
            form.commands[action] = planner.plan(action, is_preview=True).text
        except QuorumError as error:
            form.problems[action] = problem_of(error, sources)
            form.errors[action] = form.problems[action].detail
    return Json(form)


@router.post("/jobs", **returns(Job))
async def start_job(jobs: Working, caller: Caller, sources: Served, body: JobRequest) -> Json:
    """Replay or sweep a draft, estimate the cost of its questions, save it as a book, or start it on paper.

    With `max_usd`, models are asked, which needs `spend`. A paper book needs `operate`, and stops with the server.
    With the id of a paper book that is down as `base`, the action `paper` continues it. With the `name` of an
    interrupted sweep, as in its `resumption`, the action `sweep` resumes it.
    """
    if body.action == "paper":
        require(caller, "operate")
    if body.action == "paper" and body.base.startswith(LIVE):
        plan = await continuing_plan(body.base, sources, jobs.workspace)
    else:
        plan = await asyncio.to_thread(lambda: _planner(body, jobs, sources).plan(body.action))
    if plan.spends:
        require(caller, "spend")
    return Json(await jobs.start(replace(plan, form=body.model_dump())))


@router.post("/studies/{study}/rows/{rank}", **returns(Job))
async def open_row(jobs: Working, sources: Served, study: str, rank: int) -> Json:
    """Replay a row of a sweep as a full run; the best row is 1. No paid model is called.

    The job fails unless the run has the row's result. If that run already exists, the job is done at once.
    """
    found = await asyncio.to_thread(row_plan, sources.find_result(study)[1], rank, jobs.workspace)
    if isinstance(found, JobPlan):
        return Json(await jobs.start(found))
    return Json(Job("", "replay", found.name, "", "done", result=sources.add_run(found).id))


@router.put("/results/{result}/label", **returns(Label))
async def label_result(jobs: Working, sources: Served, result: str, body: LabelRequest) -> Json:
    """Name and annotate a run or a study in the workspace. Its id, its folder and its log stay as they are."""
    return Json(_relabel(jobs, sources, result, body.model_dump()))


@router.patch("/results/{result}/label", **returns(Label))
async def change_label(jobs: Working, sources: Served, result: str, body: LabelRequest) -> Json:
    """Change only the name or only the note. What the request leaves out stays as it is."""
    return Json(_relabel(jobs, sources, result, body.model_dump(exclude_unset=True)))


def _relabel(jobs: Jobs, sources: ServedBooks, result: str, changes: dict[str, str]) -> Label:
    _, folder = sources.find_result(result)
    jobs.workspace.check_own(folder)
    label = replace(Label.read(folder), **{field: text.strip() for field, text in changes.items()})
    label.write(folder)
    label.show_in(folder / REPORT)
    sources.add_run(folder)
    return label


class Deleted(msgspec.Struct):
    """A run or a study that has been deleted."""

    id: str
    kept: list[str]
    """What is still in its folder, because it was no part of the result. A subfolder stands for its content."""


@router.delete("/results/{result}", **returns(Deleted))
async def remove_result(jobs: Working, sources: Served, result: str, written_at: WrittenAt = None) -> Json:
    """Delete a finished run or study in the workspace, and name the other files in its folder, which stay.

    Its book, its data and paid answers are kept, and the significance test still counts it as an attempt.
    """
    source, folder = sources.find_result(result)
    if written_at not in (None, float(source.written_at)):
        raise HTTPException(HTTPStatus.CONFLICT, f"{result} has been replaced by a newer one; look at it first")
    jobs.workspace.check_own(folder)
    kept = await asyncio.to_thread(delete_result, folder)
    sources.remove(result)
    return Json(Deleted(result, kept))


@router.get("/jobs", **returns(list[Job]))
async def list_jobs(jobs: Working) -> Json:
    """List the jobs that are running or have recently ended, the newest first."""
    return Json(list(reversed(jobs.listed.values())))


@router.delete("/jobs/{job}", **returns(Job))
async def cancel_job(jobs: Working, caller: Caller, job: str) -> Json:
    """Stop a job and remove what it has written. Paid answers and the log of a paper book are kept."""
    found = jobs.find(job)
    if found.action == "paper":
        require(caller, "operate")
    await jobs.cancel(job)
    return Json(found)


@router.post("/jobs/{job}/link", **returns(str))
async def paper_link(jobs: Working, caller: Caller, access: Granted, job: str) -> Json:
    """Return a link that logs the caller's browser in to a paper book's page, with no more rights or time than here."""
    found = jobs.find(job)
    if caller.kind != "session":
        raise HTTPException(HTTPStatus.FORBIDDEN, "only a browser gets a link; a token works there as it is")
    if (found.action, found.status) != ("paper", "running") or not found.result:
        raise QuorumError("this job has no page")
    return Json(access.credentials.link(found.result, caller.name, caller.scopes, caller.signs_as, caller.expires_s))
