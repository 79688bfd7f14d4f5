"""Runs `quorum` commands in the workspace, without a shell. A job that fails or is canceled leaves no file behind.

Two things outlast a cancel on purpose: answers that were paid for, and the log of a book that has traded on paper.
"""

import asyncio
import json  # orjson refuses the lone surrogates of a path that is not UTF-8
import os
import secrets
import shlex
import shutil
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE, STDOUT
from tempfile import TemporaryDirectory
from typing import Any, Literal

import msgspec

from quorum.api.errors import shown_facts, without_paths
from quorum.api.served_books import ServedBooks
from quorum.api.work.workspace import Workspace
from quorum.books.files import book_digest
from quorum.runtime import job_records
from quorum.runtime.environment import VARIABLES
from quorum.runtime.import_path import safe_variables
from quorum.runtime.job_records import Estimated, Failed, Imported, JobRecord, Serving, Warned, WayOut
from quorum.schemas.book.book import Book
from quorum.schemas.errors import NotFoundError, QuorumError

Action = Literal["import", "download", "estimate", "replay", "sweep", "save", "paper"]
MAX_RUNNING = 2
"""Jobs of each action."""
MAX_LISTED = 30
MAX_LINES = 60
"""Of output; also the number of warnings, and of imported files, that a job lists."""
MAX_LINE_CHARS = 1_000
GRACE_S = 30
"""Time for a paper book or a sweep's workers to stop, or for paid calls to be recorded, before a job is killed."""


class JobPlan(msgspec.Struct, frozen=True):
    """The arguments of each command of a job, and the new paths that they write; the last is its result."""

    action: Action
    name: str
    commands: list[list[str]]
    creates: list[str]
    books: tuple[Book, ...] = ()
    """What was checked. The commands read their files again, and refuse any other book."""
    spends: bool = False
    extends: str = ""
    """The existing archive to which an import adds, or the sweep that is resumed, which then is its result."""
    form: dict[str, Any] = {}
    """The request that has asked for the job."""

    @property
    def text(self) -> str:
        """The commands as a person would type them in the workspace. RUN stands for a run's folder elsewhere."""
        shown = (["RUN" if word.startswith("/") else word for word in each] for each in self.commands)
        return "\n".join(shlex.join(["quorum", *each]) for each in shown)


class Job(msgspec.Struct):
    """A background task, such as a backtest or an import, that was started through the API."""

    id: str
    action: Action
    name: str
    command: str
    status: Literal["running", "done", "refused", "failed", "canceled"] = "running"
    """`refused` means that a caveat has shown the figures to be probably wrong."""
    form: dict[str, Any] = {}
    """The request that has started it."""
    progress: float | None = None
    """From 0 to 1, of the current step; null if it is unknown."""
    output: list[str] = []
    """The last lines that the commands printed."""
    error: str = ""
    code: str = ""
    """That of the caveat which has refused it, or of the error with which it has failed."""
    facts: dict[str, Any] = {}
    """The details of that error, by name."""
    ways_out: list[WayOut] = []
    install: str = ""
    """The command that installs what it has lacked."""
    warnings: list[str] = []
    imported: list[Imported] = []
    estimate: Estimated | None = None
    result: str = ""
    """The id of the new run or sweep, the new archive or book, or the address of a paper book's page."""


class Jobs:
    """The running jobs, and the latest that have ended."""

    def __init__(self, workspace: Workspace, sources: ServedBooks) -> None:
        self.workspace = workspace
        self._sources = sources
        self.listed: dict[str, Job] = {}
        self._running: dict[str, tuple[asyncio.Event, asyncio.Task[None]]] = {}
        self._unimported: tuple[str, TemporaryDirectory[str]] | None = None
        """The id of the last import that has failed, and its files. They wait outside the workspace for another try."""

    def find(self, id: str) -> Job:
        """Return a job. Raises NotFoundError."""
        if id not in self.listed:
            raise NotFoundError("there is no such job; /api/v1/jobs lists them")
        return self.listed[id]

    async def start(self, plan: JobPlan, prepare: Callable[[], Awaitable[None]] | None = None) -> Job:
        """Reserve a plan's output paths, start its commands in the background, and return the job.

        `prepare` is awaited in between, for example to save an upload. Raises QuorumError.
        """
        self._check_free(plan.action)
        self.workspace.claim(plan.creates)
        try:
            if prepare:
                await prepare()
                self._check_free(plan.action)
        except BaseException:
            self.workspace.discard(plan.creates)
            raise
        for ended in [id for id in self.listed if id not in self._running][:-MAX_LISTED]:
            del self.listed[ended]
        job = Job(secrets.token_hex(8), plan.action, plan.name, plan.text, form=plan.form)
        stopping = asyncio.Event()
        self.listed[job.id] = job
        self._running[job.id] = stopping, asyncio.create_task(self._run(job, plan, stopping))
        return job

    def _check_free(self, action: Action) -> None:
        if os.name != "posix":
            raise QuorumError("a page cannot start work on Windows; run its command in a terminal, or use WSL")
        names = [self.listed[id].name for id in self._running if self.listed[id].action == action]
        if len(names) < MAX_RUNNING:
            return
        listed = " and ".join(names)
        if action == "paper":
            advice = "stop one, or run `quorum paper BOOK.yaml` in a terminal"
            raise QuorumError(f"a page runs at most {MAX_RUNNING} paper books at once ({listed}); {advice}")
        raise QuorumError(f"a page runs at most {MAX_RUNNING} such jobs at once ({listed}); wait for one, or cancel it")

    async def restore_upload(self, id: str, folder: Path) -> None:
        """Put the files of an import that has failed into a new folder. Raises QuorumError if they are gone."""
        if self._unimported is None or self._unimported[0] != id:
            raise QuorumError("the server no longer has the files of that import; drop them again")
        try:
            await asyncio.to_thread(shutil.copytree, Path(self._unimported[1].name, "files"), folder)
        except OSError:
            raise QuorumError("the files of that import cannot be restored; drop them again") from None

    async def _set_upload_aside(self, job: Job, folder: Path) -> None:
        aside = TemporaryDirectory(prefix="quorum-upload-", ignore_cleanup_errors=True)
        self.drop_upload()
        self._unimported = job.id, aside
        await asyncio.to_thread(shutil.move, folder, Path(aside.name, "files"))

    def drop_upload(self) -> None:
        """Delete the files of the last import that has failed."""
        if self._unimported:
            self._unimported[1].cleanup()
            self._unimported = None

    async def cancel(self, *ids: str) -> None:
        """Stop jobs, and return once their processes and files are gone."""
        running = [self._running[id] for id in ids if id in self._running]
        for stopping, _ in running:
            stopping.set()
        await asyncio.shield(asyncio.gather(*(task for _, task in running)))

    async def _run(self, job: Job, plan: JobPlan, stopping: asyncio.Event) -> None:
        failed = None
        try:
            with TemporaryDirectory(prefix="quorum-job-", ignore_cleanup_errors=True) as scratch:
                failed = await self._execute(job, plan, stopping, scratch)
            if failed and plan.action == "import":
                with suppress(OSError):  # another try then asks for the files
                    await self._set_upload_aside(job, self.workspace.root / plan.creates[0])
            elif not (failed or stopping.is_set()) and plan.action not in ("estimate", "paper"):
                made = plan.extends or plan.creates[-1]
                is_served = plan.action in ("replay", "sweep")
                job.result = self._sources.add_run(self.workspace.root / made).id if is_served else made
        except QuorumError as error:
            failed = Failed(str(error), error.code, error.facts)
        except OSError as error:
            failed = Failed(str(error))
        finally:
            if failed:
                self._note_failure(job, plan, failed)
            if job.result:
                self.workspace.unfinished.difference_update(plan.creates)
            else:
                self.workspace.discard(plan.creates)
            if stopping.is_set():
                job.status = "canceled"
            elif failed:
                job.status = "refused" if failed.is_refusal else "failed"
            else:
                job.status = "done"
            del self._running[job.id]

    def _shown(self, text: str) -> str:
        return without_paths(text[:MAX_LINE_CHARS], self._sources)

    def _note_failure(self, job: Job, plan: JobPlan, failed: Failed) -> None:
        job.error = self._shown(failed.sentence)
        job.code = failed.code
        job.facts = shown_facts(failed.facts, self._sources)
        job.install = failed.install  # with its paths, without which it would not work
        job.ways_out = [way for each in failed.ways_out if (way := _for_form(each, plan))]

    async def _execute(self, job: Job, plan: JobPlan, stopping: asyncio.Event, scratch: str) -> Failed | None:
        """Run the commands until they end or are stopped. If one fails, return why."""
        work = json.dumps([plan.commands, list(map(book_digest, plan.books))])
        command = sys.executable, "-u", "-m", "quorum.cli.job", work
        variables = dict(VARIABLES) | safe_variables() | {"TMPDIR": scratch}
        root = self.workspace.root
        child = await asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=STDOUT,
            cwd=root,
            env=variables,
            start_new_session=True,
            limit=job_records.MAX_RECORD_BYTES,
        )
        assert child.stdin  # noqa: S101 - a pipe
        ended = asyncio.create_task(self._follow(child, job, plan))
        stopped = asyncio.create_task(stopping.wait())
        try:
            while not (await asyncio.wait([ended, stopped], timeout=1, return_when=asyncio.FIRST_COMPLETED))[0]:
                if plan.action != "paper":
                    self.workspace.check_room()
        finally:
            stopped.cancel()
            child.stdin.close()  # which it takes for Ctrl-C
            if plan.spends or plan.extends or plan.action in ("paper", "sweep"):
                await asyncio.wait([ended], timeout=GRACE_S)
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(child.pid, signal.SIGKILL)
            await ended
        failed = ended.result()
        if not child.returncode or stopping.is_set():
            return None
        return failed or Failed(f"the command ended with exit code {child.returncode}; its output may say why")

    async def _follow(self, child: asyncio.subprocess.Process, job: Job, plan: JobPlan) -> Failed | None:
        """Keep the job up to date until its process ends, and return the last failure that this has reported."""
        from quorum.display.console import PROGRESS_MARK  # noqa: PLC0415 - slow to import

        assert child.stdout  # noqa: S101 - a pipe
        failed = None
        while not child.stdout.at_eof():
            with suppress(ValueError):  # a line that is too long
                line = (await child.stdout.readline()).decode(errors="replace").rstrip()
                if line.startswith(PROGRESS_MARK):
                    job.progress = float(line.removeprefix(PROGRESS_MARK))
                elif line.startswith(job_records.RECORD_MARK):
                    record = job_records.received(line)
                    failed = record if isinstance(record, Failed) else failed
                    self._note(job, plan, record)
                elif line:
                    job.output = [*job.output, self._shown(line)][-MAX_LINES:]
        await child.wait()
        return failed

    def _note(self, job: Job, plan: JobPlan, record: JobRecord) -> None:
        if isinstance(record, Warned):
            job.warnings = [*job.warnings, self._shown(record.sentence)][:MAX_LINES]
        elif isinstance(record, Imported):
            job.imported = [*job.imported, record][:MAX_LINES]
        elif isinstance(record, Estimated):
            job.estimate = record
        elif isinstance(record, Serving) and plan.action == "paper" and not job.result:
            job.result = record.url
            self.workspace.unfinished.difference_update(plan.creates)
            if self._sources.local:
                self._sources.local.include(plan.name)


def _for_form(way: WayOut, plan: JobPlan) -> WayOut | None:
    """Return a way out with the `settings` of a draft that it changes; None if there are none."""
    section, _, setting = way.name.partition(".")
    if way.kind == "confirmation":
        paths = [f"allow.{way.name}"]
    elif way.kind != "setting":
        return way
    elif section == "instruments":
        ids = [each.id for book in plan.books[:1] for each in book.instruments]
        paths = [f"instruments.{n}.{setting}" for n, id in enumerate(ids) if id in way.instruments]
    else:
        paths = [way.name]
    return msgspec.structs.replace(way, settings=tuple(paths)) if paths else None
