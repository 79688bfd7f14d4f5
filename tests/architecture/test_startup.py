"""The command line starts fast: neither help nor a replay loads packages that it does not need."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from quorum.cli.commands import COMMANDS
from quorum.replay.software import this_software
from tests.architecture.tree import ROOT

SLOW = frozenset("jinja2 msgspec nltk numba numpy pandas plotly pyarrow rich textblob yaml".split())
"""Packages that are slow to import."""
NEEDED_LATER = SLOW | {"agents", "connectors", "replay", "streams"}
UNUSED = frozenset("aiohttp boto3 confluent_kafka faust nltk numba pandas prometheus_client unittest".split())
"""Packages that a local replay never needs, even with lexicons and a report."""
COMMAND_MODULES = frozenset(f"quorum.cli.{entry.target.partition(':')[0]}" for entry in COMMANDS.values())

PROBE = """
import sys
from quorum.cli.main import run
sys.argv = ["quorum", *sys.argv[1:]]
try:
    run()
finally:
    names = {name.removeprefix("quorum.").partition(".")[0] for name in sys.modules}
    names |= {name for name in sys.modules if name.startswith("quorum.cli.")}
    sys.stderr.write(" ".join(sorted(names)))
"""


def loaded(*args: str, prints: str = "Usage: quorum") -> frozenset[str]:
    """Run a command; return the packages, and the modules of the command line, that it has loaded by its end."""
    command = [sys.executable, "-c", PROBE, *args]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert prints in ended.stdout
    return frozenset(ended.stderr.split())


@pytest.mark.parametrize("args", ["--help", "replay --help", "data --help", "control --help", "ops --help"])
def test_help_loads_no_slow_packages(args: str) -> None:
    assert loaded(*args.split()) & NEEDED_LATER == frozenset()


def test_help_imports_no_command() -> None:
    assert loaded("--help") & COMMAND_MODULES == frozenset()


def test_a_replay_with_a_report_loads_no_unused_packages(tmp_path: Path) -> None:
    used = loaded("replay", "examples/btc.yaml", "--to", "2024-01-02", "--out", str(tmp_path), prints="report.html")
    assert used >= {"jinja2", "vaderSentiment"}
    assert used & UNUSED == frozenset()
    assert used & COMMAND_MODULES == {"quorum.cli.backtest.replay"}


def test_detects_slow_packages_that_are_loaded() -> None:
    probe = f"import sys; from quorum.replay import run; print(*({SLOW!r} & sys.modules.keys()))"
    ended = subprocess.run([sys.executable, "-c", probe], cwd=ROOT, capture_output=True, text=True, check=True)
    assert {"numpy", "pyarrow"} <= set(ended.stdout.split())


def test_the_version_is_the_one_that_audits_name_and_needs_no_numba() -> None:
    assert "numba" not in loaded("--version", prints=str(this_software()))
