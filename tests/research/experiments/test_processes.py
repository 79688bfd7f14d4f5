"""An experiment survives the death of a worker, of a Ray node and of its own process."""

import os
import re
import signal
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from quorum.replay.process_pool import LocalPool
from quorum.replay.settings import Sources
from quorum.research.experiments import worker
from quorum.research.experiments.outputs import RESULTS
from quorum.schemas.errors import QuorumError
from tests.support.cli.commands import ROOT, quorum
from tests.support.patience import wait_for
from tests.support.replay.fake_run import book_of
from tests.support.research.experiment import is_under_way, write_matrix

pytestmark = pytest.mark.slow


def test_a_task_that_kills_its_process_or_hangs_affects_no_other() -> None:
    job = worker.BacktestJob(book_of("A"), Sources(archive=""), "", "", timeout_s=1)

    def work(task: str) -> str:
        if task == "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        if task == "hang":
            with patch.object(worker, "code_digest", threading.Event().wait):
                worker.backtest(job)
        return task

    with closing(LocalPool(2)) as pool:
        assert dict(pool.run(work, ["crash", "hang", "a", "b"])) == {0: None, 1: None, 2: "a", 3: "b"}


@pytest.mark.nightly
def test_a_killed_experiment_leaves_no_workers_and_resumes_to_the_same_results(tmp_path: Path) -> None:
    command = ["sweep", str(write_matrix(tmp_path, 80, 6)), "--workers=1", "--out"]
    out = tmp_path / "out"
    with subprocess.Popen([sys.executable, "-m", "quorum.cli", *command, out], stderr=subprocess.PIPE) as process:
        wait_for(lambda: is_under_way(out))
        process.kill()
        process.communicate()  # returns once every process that shares the pipe has ended
    assert 0 < int(re.findall(r"(\d+) replayed now", quorum(*command, out).out)[0]) < 75
    assert quorum(*command, tmp_path / "whole").code == 0
    assert (out / RESULTS).read_bytes() == (tmp_path / "whole" / RESULTS).read_bytes()


def test_a_missing_ray_token_is_named() -> None:
    from ray.exceptions import AuthenticationError  # noqa: PLC0415 - slow to import

    from quorum.research.experiments.ray_cluster import RayPool  # noqa: PLC0415

    with patch("ray.init", side_effect=AuthenticationError("no")), pytest.raises(QuorumError, match="token is missing"):
        RayPool("auto")


@pytest.mark.nightly
def test_a_ray_cluster_that_loses_a_node_gives_the_results_of_one_process_in_a_strangers_folder(tmp_path: Path) -> None:
    (tmp_path / "msgspec.py").write_text("raise SystemExit('imported from the working directory')")
    command = [sys.executable, "-P", "-m", "benchmarks.experiment", "--quick", "--backtests=100", "--days=6"]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert re.search("one node killed.*identical", result.stdout), result.stderr
