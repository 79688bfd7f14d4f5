"""A worker with child processes behaves as one process: in its pages, its signals and its exit code."""

import itertools
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from prometheus_client import generate_latest

from quorum.schemas.errors import QuorumError
from quorum.schemas.topics import PARTITIONS
from quorum.streams.hosting.worker_process import ROLES, Role, spread, useful_processes
from quorum.streams.supervisor import child_processes
from quorum.streams.supervisor.child_processes import Child, ChildJob
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Threads, explain_expected_error, supervise
from tests.support.architecture.tree import ROOT
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.streams.children import SECRET, work

PARENT = """
import pathlib, sys, threading, functools
from quorum.streams.supervisor.child_processes import Child, Health, ChildJob
from tests.support.streams.children import work
job = ChildJob(functools.partial(work, pathlib.Path(sys.argv[1])), "w", [], False)
Child("desk", job, Health("w")).run(threading.Event())
"""


@pytest.mark.parametrize("roles", [ROLES, ROLES[:3], ("desk",), ("sequencer",), ()])
@pytest.mark.parametrize("count", [1, 2, 3, 5, 64])
def test_every_role_runs_once_and_only_those_with_a_desk_more_often(roles: tuple[Role, ...], count: int) -> None:
    own, children = spread(roles, count)
    assert sorted(own + [role for group, suffix in children if not suffix for role in group]) == sorted(roles)
    assert len(set(children)) == len(children) < count
    assert {group for group, suffix in children if suffix} <= {("desk",), ("sequencer", "strategy")}
    assert all(("sequencer" in each) == ("strategy" in each) for each, _ in children)


def test_no_role_has_more_processes_than_there_are_partitions() -> None:
    assert len(spread(["desk"], 64)[1]) == PARTITIONS - 1


@pytest.mark.parametrize(
    ("books", "cores", "count"), [(200, 1, 1), (1, 2, 2), (200, 2, 3), (0, 64, 4), (50, 64, 4), (51, 64, 6)]
)
def test_processes_follow_cores_and_books(books: int, cores: int, count: int) -> None:
    assert useful_processes(ROLES, books, cores) == count


@pytest.fixture
def crashes(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    found = set[str]()
    monkeypatch.setattr(child_processes, "CRASHES", found)
    return found


@contextmanager
def supervised(folder: Path) -> Iterator[Health]:
    health = Health("w")
    job = ChildJob(partial(work, folder), "w", [SECRET], has_metrics=True)
    with Threads() as threads:
        threads.start(
            "desk", partial(supervise, explain_expected_error, health, "desk", partial(Child, "desk", job, health))
        )
        wait_for(lambda: health.state()[1] == {"desk/journal": "behind"})
        yield health


def pids(folder: Path, state: str = "started") -> list[int]:
    return [int(each.stem) for each in folder.glob(f"*.{state}")]


@pytest.mark.slow
def test_a_child_is_on_the_pages_and_is_stopped_only_by_its_parent(
    tmp_path: Path, crashes: set[str], capfd: pytest.CaptureFixture[str]
) -> None:
    with supervised(tmp_path) as health:
        (pid,) = pids(tmp_path)
        os.kill(pid, signal.SIGINT)
        os.kill(pid, signal.SIGTERM)
        assert health.state()[0].keys() == {"desk", "desk/part"}
        page = generate_latest(metrics.AllProcesses()).decode()
    assert 'quorum_desk_seq{book="b",process="desk"} 7.0' in page
    assert page.count("# TYPE quorum_desk_seq ") == 1
    assert b"process=" not in generate_latest(metrics.AllProcesses())
    assert (pids(tmp_path, "saved"), crashes) == ([pid], {"at the end"})
    assert "the key is ***" in capfd.readouterr().err


@pytest.mark.slow
def test_a_killed_child_is_replaced_and_counts_as_a_crash(tmp_path: Path, crashes: set[str]) -> None:
    with supervised(tmp_path) as health:
        os.kill(pids(tmp_path)[0], signal.SIGKILL)
        wait_for(lambda: len(pids(tmp_path)) == 2)
        assert (health.state()[0]["desk"].restarts, crashes) == (1, {"desk"})


@pytest.mark.slow
def test_a_child_that_hangs_is_killed(tmp_path: Path, crashes: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    with supervised(tmp_path) as health:
        pid = pids(tmp_path)[0]
        os.kill(pid, signal.SIGSTOP)
        monkeypatch.setattr(child_processes, "HUNG_S", 0.0)
        wait_for(lambda: health.state()[0]["desk"].restarts > 0)
    assert "desk" in crashes
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.slow
@pytest.mark.usefixtures("crashes")
@pytest.mark.parametrize(("reports", "limit_s"), [(0, 120), (1, 30)])
def test_only_a_child_that_is_starting_may_be_silent_for_long(
    reports: int, limit_s: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    polls = itertools.count()
    monkeypatch.setattr(Child, "_receive", lambda *_: next(polls) < reports)
    with pytest.raises(QuorumError, match=f"has not answered for {limit_s} s"):
        list(Child("desk", ChildJob(partial(work, tmp_path), "w", [], has_metrics=False), Health("w")).turns())
    assert next(polls) * child_processes.POLL_S == pytest.approx(limit_s, abs=1)


@pytest.mark.slow
def test_a_child_ends_with_its_killed_parent_and_saves_nothing(tmp_path: Path) -> None:
    parent = subprocess.Popen([sys.executable, "-c", PARENT, tmp_path], cwd=ROOT, stdout=subprocess.PIPE)
    try:
        wait_for(lambda: bool(pids(tmp_path)))
    finally:
        parent.kill()
    parent.communicate(timeout=PATIENCE_S)  # the child has the same output, which stays open until it ends
    assert not pids(tmp_path, "saved")
