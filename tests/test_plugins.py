"""The plugins of these tests: a test that hangs fails and leaves nothing running, and servers run on their own."""

import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.architecture.tree import ROOT
from tests.support.patience import wait_for

HANGING = """
import pathlib, signal, subprocess, time
from tests.support import timeouts

timeouts.GRACE_S = {grace_s}
signal.pthread_sigmask(signal.SIG_BLOCK, {blocked})
server = subprocess.Popen(["sleep", "3600"], start_new_session=True)
pathlib.Path("pid").write_text(str(server.pid))

def test_hangs():
    time.sleep(3_600)
"""
WITH_SERVER = """
import pytest

@pytest.fixture
def seaweedfs():
    pass

def test_stores(seaweedfs):
    pass
"""


def run_tests(folder: Path, source: str, *options: str) -> subprocess.CompletedProcess[str]:
    """Run a file of tests with the plugins, and without a tier."""
    (folder / "test_file.py").write_text(source)
    plugins = [
        "-p",
        "tests.support.tiers",
        "-p",
        "tests.support.timeouts",
        "-p",
        "pytest_timeout",
        "-p",
        "xdist.plugin",
    ]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "QUORUM_TIER": ""}
    command = [sys.executable, "-m", "pytest", *plugins, *options]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def is_running(pid: str) -> bool:
    with suppress(OSError):
        return bool(Path("/proc", pid, "cmdline").read_bytes())  # that of a zombie is empty
    return False


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the environments of processes")
@pytest.mark.parametrize(
    ("blocked", "grace_s"), [("[]", 3_600), ("[signal.SIGALRM]", 1)], ids=["interrupted", "cannot be interrupted"]
)
def test_a_hanging_test_fails_with_its_stack_and_its_server_is_killed(
    tmp_path: Path, blocked: str, grace_s: int
) -> None:
    source = HANGING.format(blocked=blocked, grace_s=grace_s)
    ended = run_tests(tmp_path, source, "--timeout=1", "-n1", "--max-worker-restart=0")
    assert ended.returncode == pytest.ExitCode.TESTS_FAILED
    assert "Timeout (" in ended.stdout + ended.stderr
    assert re.search(r'test_file.py(:|", line )\d', ended.stdout + ended.stderr)
    wait_for(lambda: not is_running((tmp_path / "pid").read_text()))


def test_a_test_that_the_run_with_servers_would_not_find_fails_in_the_other(tmp_path: Path) -> None:
    ended = run_tests(tmp_path, WITH_SERVER, "--servers=without")
    assert ended.returncode == pytest.ExitCode.TESTS_FAILED
    assert "MIXED_FILES" in ended.stdout
