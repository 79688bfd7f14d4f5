"""SIGTERM ends a background `make kafka` together with its broker."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from deploy.kafka.broker import free_port, is_free, what_is_missing
from tests.support.integration.session import ROOT
from tests.support.patience import PATIENCE_S, wait_for

pytestmark = pytest.mark.nightly

PATCHED = """#!/bin/sh
exec {python} -c "
import sys
from pathlib import Path
from deploy.kafka import broker
broker.CACHE, broker.PORT = Path('{folder}'), {port}
sys.exit(broker.main())"
"""


def test_a_background_broker_ends_on_sigterm(tmp_path: Path) -> None:
    if reason := what_is_missing() or ("" if shutil.which("make") else "make not found"):
        pytest.skip(f"no Kafka: {reason}")
    port = free_port()
    python = tmp_path / "python"
    python.write_text(PATCHED.format(python=sys.executable, folder=tmp_path, port=port))
    python.chmod(0o755)
    # Without job control, a shell makes its background jobs ignore SIGINT.
    command = f"make --no-print-directory -o .venv/.ready kafka PY={python} & echo $!; wait"
    with subprocess.Popen(["sh", "-c", command], cwd=ROOT, stdout=subprocess.PIPE, text=True) as shell:
        assert shell.stdout is not None
        make = int(shell.stdout.readline())
        try:
            assert "topics created" in shell.stdout.readline()
            assert not is_free(port)
            os.kill(make, signal.SIGTERM)
            shell.wait(PATIENCE_S)
        finally:
            for pid in _children(make):
                os.kill(pid, signal.SIGKILL)
    wait_for(lambda: is_free(port))


def _children(pid: int) -> list[int]:
    """Return the descendants of a process that are still running, and the process itself if it is."""
    found = subprocess.run(["ps", "-eo", "pid=,ppid="], capture_output=True, text=True, check=True).stdout
    parents = {int(child): int(parent) for child, parent in map(str.split, found.splitlines())}
    children = [child for child, parent in parents.items() if parent == pid]
    return [each for child in children for each in [*_children(child), child]] + ([pid] if pid in parents else [])
