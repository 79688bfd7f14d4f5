"""Runs the tools that `make infra` installs. Without QUORUM_INFRA=1, which it sets, these tests are skipped."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.infra.tools import Tool


@pytest.fixture(scope="session")
def tool() -> Tool:
    """Return a function that runs a command, asserts its exit code, and returns what it printed."""
    if os.environ.get("QUORUM_INFRA") != "1":
        pytest.skip("Terraform and the Helm chart are checked by `make infra`")

    def run(*command: str | Path, code: int = 0, **environment: str) -> str:
        done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout[-4000:] + done.stderr[-8000:]
        return done.stderr if code else done.stdout

    return run
