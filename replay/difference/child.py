"""Runs a what-if in a process of its own, so that a server stays responsive and can bound what it costs.

The child reads a `Job` from standard input. If it refuses the job, it writes the reason to standard output.
"""

from __future__ import annotations

import asyncio
import os
import resource
import sys
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE

import msgspec

from quorum.replay.difference.changes import Change, changed_book
from quorum.replay.difference.whatif import same_inputs
from quorum.replay.report.compare import Finished
from quorum.replay.run import Run
from quorum.schemas.errors import QuorumError

MAX_S = 300
MAX_FILE_BYTES = 1 << 30
MAX_MEMORY_BYTES = 8 << 30
_UNBOUNDED = "`quorum whatif` has no such limit"


class Job(msgspec.Struct, frozen=True):
    """The folder of a run, a change, the folder for the result, and the child's resource limits."""

    run: str
    change: Change
    out: str
    limits: dict[int, int]


async def replay_in_child(run: Path, change: Change, out: Path) -> None:
    """Write a what-if to `out`. Raises QuorumError if it fails or exceeds a limit. Cancelling kills the child."""
    limits = {
        resource.RLIMIT_FSIZE: MAX_FILE_BYTES,
        resource.RLIMIT_DATA: MAX_MEMORY_BYTES,
        resource.RLIMIT_CPU: 2 * MAX_S,  # ends a child whose server was killed
        resource.RLIMIT_CORE: 0,
    }
    # -P keeps the working directory, which may be a stranger's run, off the import path.
    child = await asyncio.create_subprocess_exec(sys.executable, "-P", "-m", __name__, stdin=PIPE, stdout=PIPE)
    try:
        async with asyncio.timeout(MAX_S):
            reason, _ = await child.communicate(msgspec.json.encode(Job(str(run), change, str(out), limits)))
    except TimeoutError:
        raise QuorumError(f"the what-if was stopped after {MAX_S} s; {_UNBOUNDED}") from None
    finally:
        with suppress(ProcessLookupError):
            child.kill()
        await child.wait()
    if child.returncode:
        raise QuorumError(reason.decode(errors="replace") or "the what-if failed; `quorum whatif` shows why")


def _refusal(job: Job) -> str:
    """Run a job, and return why it failed, or an empty string."""
    os.nice(10)  # a live desk may share the machine
    for kind, limit in job.limits.items():
        with suppress(ValueError):  # the system's own limit is lower
            resource.setrlimit(kind, (limit, limit))
    try:
        run = Finished.read(Path(job.run))
        Run(changed_book(run.book, job.change), same_inputs(run, Path(job.out))).run(lambda _: None)
    except MemoryError:
        return f"the what-if needs more than {MAX_MEMORY_BYTES >> 30} GiB of memory; {_UNBOUNDED}"
    except (QuorumError, OSError) as error:
        return str(error)
    return ""


if __name__ == "__main__":
    refusal = _refusal(msgspec.json.decode(sys.stdin.buffer.read(), type=Job))
    sys.stdout.write(refusal)
    sys.exit(QuorumError.exit_code if refusal else 0)
