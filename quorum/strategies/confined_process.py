"""Runs a stranger's code in a process that has none of the user's variables, and limits on time and memory.

What the child prints passes through the parent. This is no sandbox: ordinary Python can still open whatever its user
can.
"""

import os
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Literal

from quorum.files.user_folders import cache_folder
from quorum.runtime.background import in_background
from quorum.runtime.child_process import ChildProcess, reply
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
    with _child(work, within_s) as child, suppress(EOFError, TimeoutError):
        while (left_s := until - time.monotonic()) > 0:
            # A thread receives, because the child may stop in the middle of a message.
            message = in_background(lambda: child.receive(_Message, MAX_OUTPUT_BYTES))
            kind, text = message.result(left_s)
            if kind == "end":
                return
            if kind != "line":
                raise DivergedError(text) if kind == "diverged" else BookError(text)
            yield text
    if time.monotonic() >= until:
        raise BookError(f"{what}: was stopped after {within_s:g} s; if it is only slow, raise --within")
    if child.wait() == -signal.SIGPROF:
        raise BookError(f"{what}: {TOO_SLOW}", code="too_slow")
    raise BookError(f"{what}: crashed or ended its process (exit code {child.wait()}); do not trade it")


@contextmanager
def _child(work: Work, within_s: float) -> Iterator[ChildProcess]:
    """Yield the child, which runs in an empty folder. At the end, kill it and show what it has printed."""
    with TemporaryDirectory(prefix="quorum-") as folder, TemporaryFile() as printed:
        variables = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        variables |= {"QUORUM_CACHE_DIR": str(cache_folder().absolute()), "TMPDIR": folder}
        child = ChildProcess("check", _serve, work, within_s, environment=variables, folder=folder, output=printed)
        try:
            yield child
        finally:
            child.close()
            printed.seek(0)
            sys.stderr.write(printed.read(MAX_OUTPUT_BYTES).decode(errors="replace"))


class TooSlowError(ValueError):
    """A user's function has used up its processor time."""


@contextmanager
def bounded(cpu_s: float) -> Iterator[None]:
    """Raise TooSlowError inside the block after this much processor time, and end the process if the block goes on."""

    def interrupt(*_: object) -> None:
        raise TooSlowError(TOO_SLOW)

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
    signal.setitimer(signal.ITIMER_REAL, 2 * within_s)  # ends an orphan even inside a built-in function
    try:
        for line in work():
            yield "line", line
    except QuorumError as error:
        yield "diverged" if isinstance(error, DivergedError) else "refused", str(error)[:1_000]
    except MemoryError as error:
        yield "refused", described(error)
    else:
        yield "end", ""


def _serve(pipe: Connection, work: Work, within_s: float) -> None:
    for kind, text in _answers(work, within_s):
        reply(pipe, (kind, text.encode(errors="replace").decode()))
