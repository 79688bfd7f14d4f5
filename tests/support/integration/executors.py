"""Starts the example executors."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from tests.support.integration.session import ROOT


def environment_of(kafka: Kafka) -> dict[str, str]:
    """Return the environment in which a program finds a test's topics."""
    return {**os.environ, f"{ENVIRONMENT}BOOTSTRAP": kafka.bootstrap, f"{ENVIRONMENT}NAMESPACE": kafka.namespace}


def node_example(folder: Path) -> Path:
    """Copy the example and install its locked packages; skip the test if that is impossible."""
    missing = [name for name in ("node", "npm") if shutil.which(name) is None]
    if missing:
        pytest.skip(f"the example on Node.js was NOT tested: {' and '.join(missing)} not found")
    copy = folder / "node"
    shutil.copytree(ROOT / "examples" / "node", copy, ignore=shutil.ignore_patterns("node_modules"))
    installed = subprocess.run(
        ["npm", "ci", "--no-audit", "--no-fund"], cwd=copy, capture_output=True, text=True, check=False
    )
    if installed.returncode:
        reason = " ".join(installed.stderr.split())[-300:]
        pytest.skip(f"the example on Node.js was NOT tested: npm could not fetch its package: {reason}")
    return copy / "execute_orders.js"
