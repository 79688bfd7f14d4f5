"""Runs tasks on a Ray cluster. Ray reuses its worker processes, and repeats the tasks of a node that dies."""

import logging
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir
from itertools import islice
from typing import Any

import ray
from ray.exceptions import (
    AuthenticationError,
    NodeDiedError,
    ObjectLostError,
    OutOfMemoryError,
    RayError,
    WorkerCrashedError,
)

from quorum.replay.process_pool import safe_imports
from quorum.runtime.import_path import STANDARD_LIBRARY
from quorum.schemas.errors import QuorumError

RETRIES = 3
QUEUED_PER_CORE = 8
"""Keeps every core busy, and shows an autoscaler that there is more to do."""


class RayPool:
    """A pool of all cores of a running cluster."""

    def __init__(self, address: str) -> None:
        """Connect to the cluster at `address`, or with `auto` to this machine's. Raises QuorumError."""
        os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
        try:
            with safe_imports(), chdir(STANDARD_LIBRARY):  # Ray puts our working directory on every worker's path
                ray.init(address, logging_level=logging.ERROR, log_to_driver=False)
        except AuthenticationError:
            raise QuorumError(
                f"--ray {address}: the cluster's token is missing or wrong; run `ray get-auth-token` on its head node, "
                "and put the token in ~/.ray/auth_token or RAY_AUTH_TOKEN here"
            ) from None
        except (OSError, ValueError, RuntimeError, RayError) as error:
            raise QuorumError(f"--ray {address}: cannot connect ({error}); see docs/results.md") from None

    def run[Task, Result](
        self, work: Callable[[Task], Result], tasks: Sequence[Task]
    ) -> Iterator[tuple[int, Result | None]]:
        """Yield each task's index and result as it ends; None if its process died every time. Raises QuorumError."""
        remote = ray.remote(work).options(num_cpus=1, max_retries=RETRIES)
        waiting = enumerate(tasks)
        running: dict[Any, int] = {}
        queued = QUEUED_PER_CORE * max(1, int(ray.cluster_resources().get("CPU", 0)))
        for _ in tasks:
            running |= {remote.remote(task): index for index, task in islice(waiting, queued - len(running))}
            (done,), _rest = ray.wait(list(running))
            try:
                result = ray.get(done)
            except WorkerCrashedError, NodeDiedError, OutOfMemoryError, ObjectLostError:
                result = None
            except RayError as error:
                why = str(error).strip().splitlines()[-1]
                raise QuorumError(f"Ray cannot run a backtest ({why}); install this Quorum on every node") from None
            yield running.pop(done), result

    def close(self) -> None:
        """Disconnect, which ends the tasks. The cluster keeps running."""
        ray.shutdown()
