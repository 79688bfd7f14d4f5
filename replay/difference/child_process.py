"""Runs a what-if or a comparison in a process of its own, so that a server stays responsive and can bound the cost.

Parent and child exchange pickles over private pipes. Nothing from a run's folder or a request is ever unpickled.
"""

import asyncio
import os
import pickle
import sys
from collections.abc import Callable
from contextlib import suppress
from subprocess import PIPE

from quorum.runtime.environment import VARIABLES
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.import_path import safe_variables
from quorum.schemas.errors import QuorumError
from quorum.strategies.confined_process import limit
from quorum.strategies.host.errors import described, own_traceback

MAX_S = 300
MAX_FILE_BYTES = 1 << 30
MAX_MEMORY_BYTES = 8 << 30
_INSTEAD = "use `quorum replay RUN`, `quorum explain RUN` or `quorum compare RUN OTHER`, which have no limits"


async def in_child[T](work: Callable[[], T]) -> T:
    """Call `work` in a child process with limits on time, memory and file size, and return its result.

    Raises QuorumError if it fails or exceeds a limit. Cancelling kills the child.
    """
    limits = MAX_MEMORY_BYTES, MAX_FILE_BYTES, 2 * MAX_S  # the last ends a child whose server was killed
    command = sys.executable, "-m", __name__
    child = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, env=dict(VARIABLES) | safe_variables()
    )
    try:
        async with asyncio.timeout(MAX_S):
            answer, _ = await child.communicate(pickle.dumps((work, limits)))
    except TimeoutError:
        raise QuorumError(f"the work was stopped after {MAX_S} s; {_INSTEAD}") from None
    finally:
        with suppress(ProcessLookupError):
            child.kill()
        await child.wait()
    if child.returncode:
        raise QuorumError(f"the work ended with exit code {child.returncode}, see the server's output; {_INSTEAD}")
    result: T | QuorumError = pickle.loads(answer)  # noqa: S301 - from our own child
    if isinstance(result, QuorumError):
        raise result
    return result


def _result(work: Callable[[], object], limits: dict[int, int]) -> object:
    limit(*limits)
    try:
        return work()
    except MemoryError:
        return QuorumError(f"the work needs more than {MAX_MEMORY_BYTES >> 30} GiB of memory; {_INSTEAD}")
    except Exception as error:
        if own_traceback(error):
            return QuorumError(" ".join((*getattr(error, "__notes__", ())[:1], described(error))))
        if isinstance(error, QuorumError | OSError):
            return QuorumError(str(error))
        raise


if __name__ == "__main__":
    with gc_paused(), os.fdopen(os.dup(1), "wb") as to_parent:
        os.dup2(2, 1)  # a user's model may print
        pickle.dump(_result(*pickle.load(sys.stdin.buffer)), to_parent)  # noqa: S301 - from our own parent
