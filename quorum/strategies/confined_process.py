"""Runs a stranger's code in a process that has none of the user's variables, and limits on time and memory.

The child may lie, so it answers in JSON, never with a pickle, and what it prints passes through the parent. This is no
sandbox: ordinary Python can still open whatever its user can.
"""

from __future__ import annotations

import os
import pickle
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from select import select
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO, Literal, cast

import msgspec

from quorum.files.user_folders import cache_folder
from quorum.runtime.import_path import safe_variables
from quorum.schemas.errors import BookError, DivergedError, QuorumError
from quorum.strategies.host.errors import described

if sys.platform != "win32":
    import resource

MAX_MEMORY_BYTES = 4 << 30
MAX_FILE_BYTES = 4 << 30
MAX_OUTPUT_BYTES = 1 << 16
GRACE_CPU_S = 3.0
"""Processor time for which code may ignore the end of its time, as a built-in function does, before it is killed."""
TOO_SLOW = "it takes too long, and would stall a live book; shorten its loops"
_INHERITED = """
    HOME LANG LC_ALL LC_CTYPE LD_LIBRARY_PATH NUMBA_CACHE_DIR NUMBA_DISABLE_JIT OMP_NUM_THREADS PATH PYTHONHOME
    PYTHONUSERBASE TZ XDG_CACHE_HOME
    """.split()
"""Variables that say where programs and caches are."""
_Message = tuple[Literal["line", "end", "diverged", "refused"], str]
Work = Callable[[], Iterable[str]]


def confined(work: Work, what: str, within_s: float) -> Iterator[str]:
    """Run untrusted `work` in a child process with limits on memory and time, and yield the lines that it yields.

    It is stopped after `within_s` seconds. `what` names its code in errors. Raises DivergedError if `work` does, and
    BookError if it fails otherwise, exceeds a limit, or ends its process.
    """
    if sys.platform == "win32":
        raise BookError(f"{what}: cannot be checked on Windows, which lacks the limits for unknown code; use WSL")
    until = time.monotonic() + within_s
    with _child(work, within_s) as (child, pipe):
        for kind, text in _messages(pipe, until):
            if kind == "end":
                return
            if kind != "line":
                raise DivergedError(text) if kind == "diverged" else BookError(text)
            yield text
    if time.monotonic() >= until:
        raise BookError(f"{what}: was stopped after {within_s:g} s; if it is only slow, raise --within")
    if child.returncode == -signal.SIGPROF:
        raise BookError(f"{what}: {TOO_SLOW}")
    raise BookError(f"{what}: crashed or ended its process (exit code {child.returncode}); do not trade it")


@contextmanager
def _child(work: Work, within_s: float) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """Yield the child, which runs in an empty folder, and its pipe. At the end, kill it and all that it started."""
    with TemporaryDirectory(prefix="quorum-") as folder, TemporaryFile() as task, TemporaryFile() as printed:
        variables = {name: os.environ[name] for name in _INHERITED if name in os.environ} | safe_variables()
        variables |= {"QUORUM_CACHE_DIR": str(cache_folder().absolute()), "TMPDIR": folder}
        pickle.dump((work, within_s), task)
        task.seek(0)
        command = [sys.executable, "-u", "-m", __name__]
        pipe = subprocess.PIPE
        with subprocess.Popen(  # noqa: S603 - our own module
            command, stdin=task, stdout=pipe, stderr=printed, cwd=folder, env=variables, start_new_session=True
        ) as child:
            try:
                yield child, cast("IO[bytes]", child.stdout).fileno()
            finally:
                with suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for one that ended
                    os.killpg(child.pid, signal.SIGKILL)
                printed.seek(0)
                sys.stderr.write(printed.read(MAX_OUTPUT_BYTES).decode(errors="replace"))


def _messages(pipe: int, until: float) -> Iterator[_Message]:
    """Yield the child's messages until it closes the pipe, sends something else, or the time is up."""
    rest = b""
    with suppress(msgspec.DecodeError, UnicodeDecodeError):
        while (left_s := until - time.monotonic()) > 0:
            if select([pipe], [], [], left_s)[0]:
                if not (read := os.read(pipe, MAX_OUTPUT_BYTES)) or len(rest) > MAX_OUTPUT_BYTES:
                    return
                *lines, rest = (rest + read).split(b"\n")
                yield from (msgspec.json.decode(line, type=_Message) for line in lines)


@contextmanager
def bounded(cpu_s: float) -> Iterator[None]:
    """Raise ValueError inside the block after this much processor time, and end the process if the block goes on."""

    def interrupt(*_: object) -> None:
        raise ValueError(TOO_SLOW)

    handler = signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, cpu_s, 0.1)  # again, because the host goes on to the next instrument's rule
    signal.setitimer(signal.ITIMER_PROF, cpu_s + GRACE_CPU_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, handler)


def limit(memory_bytes: int, file_bytes: int, cpu_s: int | None = None) -> None:
    """Limit the resources of this process for good, and let it dump no core. Windows has no such limits."""
    if sys.platform == "win32":
        return
    limits = {resource.RLIMIT_DATA: memory_bytes, resource.RLIMIT_FSIZE: file_bytes, resource.RLIMIT_CORE: 0}
    for kind, most in (limits | ({resource.RLIMIT_CPU: cpu_s} if cpu_s else {})).items():
        with suppress(ValueError):  # the system's own limit is lower
            resource.setrlimit(kind, (most, most))


def _answers(work: Work, within_s: float) -> Iterator[_Message]:
    limit(MAX_MEMORY_BYTES, MAX_FILE_BYTES)
    signal.setitimer(signal.ITIMER_REAL, 2 * within_s)  # ends a child whose parent was killed
    try:
        for line in work():
            yield "line", line
    except QuorumError as error:
        yield "diverged" if isinstance(error, DivergedError) else "refused", str(error)[:1_000]
    except MemoryError as error:
        yield "refused", described(error)
    else:
        yield "end", ""


def _serve() -> None:
    to_parent = os.fdopen(os.dup(1), "wb", buffering=0)
    os.dup2(2, 1)  # a user's model may print
    for kind, text in _answers(*pickle.load(sys.stdin.buffer)):  # noqa: S301 - from our own parent
        to_parent.write(msgspec.json.encode((kind, text.encode(errors="replace").decode())) + b"\n")


if __name__ == "__main__":
    _serve()
