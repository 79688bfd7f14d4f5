"""Time one experiment on one process, on two, and on a local Ray cluster: `python -m benchmarks.experiment`.

The cluster has two nodes of one core each, on the loopback interface. In the last run, one node is killed. Each time
covers the whole command, its start included. Exits 1 unless all runs write the same files, byte for byte.
"""

import argparse
import os
import secrets
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from quorum.research.experiments.outputs import PAGE, RESULTS, RETURNS
from quorum.research.experiments.summary import SUMMARY
from tests.support.research.experiment import STOPS, is_under_way, write_matrix

PRIVATE = {"RAY_USAGE_STATS_ENABLED": "0", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}
"""Despite its name, the second keeps Ray on the loopback interface on Linux too."""


def timed(matrix: Path, option: str, disturb: Callable[[], None] | None = None) -> tuple[float, list[bytes]]:
    """Run the experiment in a new folder, and return the seconds and its files. Call `disturb` once it is under way."""
    with TemporaryDirectory(dir=matrix.parent) as folder:
        out = Path(folder)
        began = time.perf_counter()
        command = [sys.executable, "-m", "quorum.cli", "sweep", str(matrix), "--out", folder, option]
        environment = os.environ | {"QUORUM_TRIAL_LOG": str(out / "trials")}
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:  # noqa: S603
            while disturb and process.poll() is None:
                if is_under_way(out):
                    disturb()
                    disturb = None
                time.sleep(0.01)
            printed, _ = process.communicate()
        if process.returncode or disturb:
            raise SystemExit(f"experiment: {option} failed, or ended before a node could be killed\n{printed}")
        return time.perf_counter() - began, [(out / name).read_bytes() for name in (RESULTS, RETURNS, SUMMARY, PAGE)]


@contextmanager
def two_nodes() -> Iterator[tuple[str, Callable[[], None]]]:
    """Start a cluster, and yield its address and a function that kills its second node."""
    node = {"num_cpus": 1, "node_ip_address": "127.0.0.1", "object_store_memory": 100 << 20}
    with TemporaryDirectory(dir="/tmp") as folder:  # paths of sockets must be short
        # Without a token, Ray would write one to the user's home.
        os.environ.update(PRIVATE, RAY_TMPDIR=folder, RAY_AUTH_MODE="token", RAY_AUTH_TOKEN=secrets.token_hex())
        from ray import cluster_utils  # noqa: PLC0415 - it reads the environment on import

        cluster: Any = cluster_utils.Cluster()
        try:
            cluster.add_node(**node, include_dashboard=False)
            second = cluster.add_node(**node)
            yield cluster.address, lambda: cluster.remove_node(second, allow_graceful=False)
        finally:
            cluster.shutdown()


def runs(matrix: Path, *, is_quick: bool) -> Iterator[tuple[str, float, list[bytes]]]:
    """Yield the name, seconds and files of each run."""
    yield "one process", *timed(matrix, "--workers=1")
    if not is_quick:
        yield "two processes", *timed(matrix, "--workers=2")
    with two_nodes() as (address, kill):
        if not is_quick:
            yield "Ray, two nodes", *timed(matrix, f"--ray={address}")
        yield "Ray, one node killed", *timed(matrix, f"--ray={address}", kill)


def main() -> None:
    """Measure, and print one line per run."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--backtests", type=int, default=1000)
    parser.add_argument("--days", type=int, default=10, help="days of one-minute bars in each backtest")
    parser.add_argument("--quick", action="store_true", help="only the first and the last run")
    arguments = parser.parse_args()
    with TemporaryDirectory(prefix="quorum-experiment-") as folder, TemporaryDirectory() as warm:
        if not arguments.quick:  # cold caches would flatter the speed-up
            timed(write_matrix(Path(warm), len(STOPS), 5), "--workers=1")
        matrix = write_matrix(Path(folder), arguments.backtests, arguments.days)
        first = None
        for name, seconds, files in runs(matrix, is_quick=arguments.quick):
            first = first or (seconds, files)
            if files != first[1]:
                raise SystemExit(f"experiment: the results of '{name}' differ from those of one process")
            sys.stdout.write(f"{name:22}{seconds:7.1f} s  speed-up {first[0] / seconds:.2f}  identical\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
