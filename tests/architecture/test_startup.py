"""The command line starts fast: neither help nor a replay loads packages that it does not need."""

import subprocess
import sys
from pathlib import Path

import pytest

from quorum.cli.commands import COMMANDS
from quorum.replay.code_version import this_software
from tests.support.architecture.tree import ROOT

SLOW = frozenset("jinja2 msgspec numpy pandas plotly pyarrow rich yaml".split())
"""Packages that are slow to import."""
NEEDED_LATER = SLOW | {
    "agents",
    "connectors",
    "indicators",
    "ledger",
    "market",
    "replay",
    "series",
    "reports",
    "streams",
}
UNUSED = frozenset(
    """
    aiohttp boto3 confluent_kafka cryptography faust loky pandas plotly.graph_objs prometheus_client
    pyarrow.acero pyarrow.dataset unittest
    api connectors.models importers.checks replay.audit research streams testkit
    """.split()
)
"""What a short replay of a book with the default rule does not need, even with lexicons and a report."""
COMMAND_MODULES = frozenset(f"cli.{entry.target.partition(':')[0]}" for entry in COMMANDS.values())

PROBE = """
import sys
from quorum.cli.main import run
sys.argv = ["quorum", *sys.argv[1:]]
try:
    run()
finally:
    sys.stderr.write(" ".join(sys.modules).replace("quorum.", ""))
"""


def loaded(*args: str, prints: str = "Usage: quorum") -> frozenset[str]:
    """Run a command; return the modules that it has loaded by its end, ours without `quorum.`."""
    command = [sys.executable, "-c", PROBE, *args]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert prints in ended.stdout
    return frozenset(ended.stderr.split())


@pytest.mark.parametrize("args", ["--help", "replay --help", "data --help", "control --help", "ops --help"])
def test_help_loads_no_slow_packages(args: str) -> None:
    assert loaded(*args.split()) & NEEDED_LATER == frozenset()


def test_help_imports_no_command() -> None:
    assert loaded("--help") & COMMAND_MODULES == frozenset()


@pytest.mark.slow
def test_a_short_replay_with_a_report_loads_nothing_unused(tmp_path: Path) -> None:
    used = loaded("replay", "examples/btc.yaml", "--to=2024-01-01T03:00", "--out", str(tmp_path), prints="report.html")
    assert used >= {"agents.step", "jinja2", "vaderSentiment"}
    assert used & UNUSED == frozenset()
    assert used & COMMAND_MODULES == {"cli.backtest.replay"}


@pytest.mark.slow
def test_the_demo_loads_no_live_system_and_no_client_of_a_model(tmp_path: Path) -> None:
    used = loaded("demo", "--out", str(tmp_path), prints="Try next")
    assert used & (UNUSED | {"openai", "genai_prices"}) == {"connectors.models", "replay.audit"}


@pytest.mark.slow
def test_detects_slow_packages_that_are_loaded() -> None:
    probe = f"import sys; from quorum.replay import run; print(*({SLOW!r} & sys.modules.keys()))"
    ended = subprocess.run([sys.executable, "-c", probe], cwd=ROOT, capture_output=True, text=True, check=True)
    assert {"numpy", "pyarrow"} <= set(ended.stdout.split())


@pytest.mark.slow
def test_the_server_starts_without_what_only_its_jobs_need() -> None:
    probe = "import sys, quorum.api.app as app; assert not {'numpy', 'pyarrow'} & sys.modules.keys(); "
    probe += "[__import__(f'quorum.api.{name}') for name in app.LATER]; "
    probe += "assert not {'jinja2', 'rich'} & sys.modules.keys()"
    subprocess.run([sys.executable, "-c", probe], cwd=ROOT, check=True)


def test_a_replay_or_a_sweep_starts_without_arrow_functions() -> None:
    sweep = "quorum.research.experiments.shared_data, quorum.research.experiments.model_answers"
    probe = f"import sys, quorum.replay.run, {sweep}; "
    subprocess.run([sys.executable, "-c", probe + "assert 'pyarrow.compute' not in sys.modules"], cwd=ROOT, check=True)


def test_the_version_is_the_one_that_audits_name() -> None:
    assert loaded("--version", prints=str(this_software()))
