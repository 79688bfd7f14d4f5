"""Skips a test whose model server is not installed, unless the servers are required."""

import os
import shutil

import pytest


def require(program: str) -> None:
    if shutil.which(program) is None:
        stop = pytest.fail if os.environ.get("QUORUM_REQUIRE_MODEL_SERVERS") == "1" else pytest.skip
        stop(f"no model server: `{program}` is not on the PATH")
