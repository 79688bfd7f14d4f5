"""Runs `quorum` commands in the workspace, without a shell. A job that fails or is canceled leaves no file behind.

Two things outlast a cancel on purpose: answers that were paid for, and the log of a book that has traded on paper.
"""

import asyncio
import json  # orjson refuses the lone surrogates of a path that is not UTF-8
import os
import re
import secrets
import shlex
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from subprocess import PIPE, STDOUT
from tempfile import TemporaryDirectory
from typing import Literal

import msgspec

from quorum.api.errors import without_paths
from quorum.api.served_books import ServedBooks
from quorum.api.work.workspace import Workspace
from quorum.books.files import book_digest
from quorum.runtime.environment import VARIABLES
from quorum.runtime.import_path import safe_variables
from quorum.schemas.book.book import Book
from quorum.schemas.errors import NotFoundError, QuorumError

Action = Literal["import", "download", "estimate", "replay", "sweep", "save", "paper"]
MAX_RUNNING = 2
"""Jobs of each action."""
MAX_LISTED = 30
MAX_LINES = 60
MAX_LINE_CHARS = 1_000
GRACE_S = 30
"""Time for a paper book or a sweep's workers to stop, or for paid calls to be recorded, before a job is killed."""
_MISSING_EXTRA = re.compile(r"(quorum: )?[\w.-]+ is not installed; ")


class JobPlan(msgspec.Struct, frozen=True):
    """The arguments of each command of a job, and the new paths that they write; the last is its result."""

    action: Action
    name: str
    commands: list[list[str]]
    creates: list[str]
    books: tuple[Book, ...] = ()
    """What was checked. The commands read their files again, and refuse any other book."""
    spends: bool = False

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
    status: Literal["running", "done", "failed", "canceled"] = "running"
    progress: float | None = None
    """From 0 to 1, of the current step; null if it is unknown."""
    output: list[str] = []
    """The last lines that the commands printed."""
    error: str = ""
    result: str = ""
    """The id of the new run or sweep, the new archive or book, or the address of a paper book's page."""


class Jobs:
    """The running jobs, and the latest that have ended."""

    def __init__(self, workspace: Workspace, sources: ServedBooks) -> None:
        self.workspace = workspace
        self._sources = sources
        self.listed: dict[str, Job] = {}
        self._running: dict[str, tuple[asyncio.Event, asyncio.Task[None]]] = {}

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
        job = Job(secrets.token_hex(8), plan.action, plan.name, plan.text)
        stopping = asyncio.Event()
        self.listed[job.id] = job
        self._running[job.id] = stopping, asyncio.create_task(self._run(job, plan, stopping))
        return job

    def _check_free(self, action: Action) -> None:
        if os.name != "posix":
            raise QuorumError("a page cannot start work on Windows; run its command in a terminal, or use WSL")
        if sum(self.listed[id].action == action for id in self._running) >= MAX_RUNNING:
            raise QuorumError(f"{MAX_RUNNING} such jobs are running; wait for one, or cancel it")

    async def cancel(self, *ids: str) -> None:
        """Stop jobs, and return once their processes and files are gone."""
        running = [self._running[id] for id in ids if id in self._running]
        for stopping, _ in running:
            stopping.set()
        await asyncio.shield(asyncio.gather(*(task for _, task in running)))

    async def _run(self, job: Job, plan: JobPlan, stopping: asyncio.Event) -> None:
        try:
            with TemporaryDirectory(prefix="quorum-job-", ignore_cleanup_errors=True) as scratch:
                await self._execute(job, plan, stopping, scratch)
            if not stopping.is_set() and plan.action not in ("estimate", "paper"):
                made = plan.creates[-1]
                is_served = plan.action in ("replay", "sweep")
                job.result = self._sources.add_run(self.workspace.root / made).id if is_served else made
        except (QuorumError, OSError) as error:
            job.error = self._shown(str(error))
        finally:
            if job.result:
                self.workspace.unfinished.difference_update(plan.creates)
            else:
                self.workspace.discard(plan.creates)
            if stopping.is_set():
                job.status = "canceled"
            elif job.error:
                job.status = "failed"
            else:
                job.status = "done"
            del self._running[job.id]

    def _shown(self, line: str) -> str:
        """Return a line without the server's paths, unless it is a command that installs an extra and needs them."""
        return line if _MISSING_EXTRA.match(line) else without_paths(line, self._sources)

    async def _execute(self, job: Job, plan: JobPlan, stopping: asyncio.Event, scratch: str) -> None:
        """Run the commands until they end or are stopped. Raises QuorumError with the sentence of one that fails."""
        work = json.dumps([plan.commands, list(map(book_digest, plan.books))])
        command = sys.executable, "-u", "-m", "quorum.cli.job", work
        variables = dict(VARIABLES) | safe_variables() | {"TMPDIR": scratch}
        root = self.workspace.root
        variables.pop("COLUMNS", None)  # the page reads the output's tables, so their headings must not wrap
        child = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, cwd=root, env=variables, start_new_session=True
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
            if plan.spends or plan.action in ("paper", "sweep"):
                await asyncio.wait([ended], timeout=GRACE_S)
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(child.pid, signal.SIGKILL)
            await ended
        if child.returncode and not stopping.is_set():
            if job.output and job.output[-1].startswith("quorum: "):
                raise QuorumError(job.output.pop().removeprefix("quorum: "))
            raise QuorumError(f"the command ended with exit code {child.returncode}; run it in a terminal")

    async def _follow(self, child: asyncio.subprocess.Process, job: Job, plan: JobPlan) -> None:
        from quorum.display.console import PROGRESS_MARK  # noqa: PLC0415 - slow to import

        assert child.stdout  # noqa: S101 - a pipe
        while not child.stdout.at_eof():
            with suppress(ValueError):  # a line of over 64 KiB
                line = (await child.stdout.readline()).decode(errors="replace").rstrip()
                if line.startswith(PROGRESS_MARK):
                    job.progress = float(line.removeprefix(PROGRESS_MARK))
                elif plan.action == "paper" and not job.result and line.startswith("Serving http://127.0.0.1:"):
                    job.result = f"http://127.0.0.1:{int(line.rpartition(':')[2])}"
                    self.workspace.unfinished.difference_update(plan.creates)
                    if self._sources.local:
                        self._sources.local.include(plan.name)
                elif line:
                    job.output = [*job.output, self._shown(line[:MAX_LINE_CHARS])][-MAX_LINES:]
        await child.wait()
