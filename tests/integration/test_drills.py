"""Each drill fails if nothing is done, and passes if its page is followed.

A drill starts four or five workers, so only two run by default. `QUORUM_DRILLS=all`, or names, selects others.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorum.streams.kafka.cluster import Cluster
from quorum.streams.kafka.settings import Kafka
from quorum.testkit.drills.incidents import DRILLS
from tests.integration.session import ROOT, settings_of
from tests.patience import PATIENCE_S, is_reached
from tests.testkit.drills import REMEDIES

pytestmark = pytest.mark.nightly

CHOSEN = os.environ.get("QUORUM_DRILLS", "stopped-book")
AT_ONCE = "from quorum.testkit.drills import running; running.SETTLE_S = 0; from quorum.cli.main import run; run()"
REAL_KEY = "QUORUM_VENUE_BINANCE_KEY"


class Operator:
    """Someone with a second shell in a running drill."""

    def __init__(self, drill: subprocess.Popen[bytes], output: Path, environment: dict[str, str]) -> None:
        self.drill, self.output, self._environment = drill, output, environment
        is_reached(lambda: "The clock is running" in output.read_text() or drill.poll() is not None, 2 * PATIENCE_S)
        found = re.search(r"^    \. (\S+)$", output.read_text(), re.MULTILINE)
        assert found, output.read_text()
        self.enter = Path(found[1])

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-ec", f". {self.enter}\n{script}"]
        environment = self._environment | {"BRIEFING": str(self.output), "QUORUM_KERNELS": "interpreted"}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def finish(self) -> str:
        """Ask for the grade until the drill ends, and return its output."""
        answers = []

        def is_over() -> bool:
            answers.append(self.run("quorum ops drill done"))
            return "Not over yet" not in answers[-1].stdout and answers[-1].returncode != 2

        assert is_reached(is_over), (answers[-1], self.run("tail -n 8 logs/*").stdout)
        assert self.drill.wait(PATIENCE_S) == answers[-1].returncode
        return self.output.read_text()


@contextmanager
def on_call(name: str, broker: Kafka, folder: Path) -> Iterator[Operator]:
    environment = os.environ | settings_of(broker) | {REAL_KEY: "real", "PYTHONPATH": str(ROOT)}
    with (folder / "output").open("wb") as output:
        command = [sys.executable, "-c", AT_ONCE, "ops", "drill", name]
        with subprocess.Popen(command, env=environment, stdout=output, stderr=output) as drill:
            try:
                operator = Operator(drill, folder / "output", environment)
                yield operator
            finally:
                drill.send_signal(signal.SIGTERM)
    namespace = operator.output.read_text().partition("namespace ")[2].split()[0]
    assert not operator.enter.parent.exists()
    assert [topic for topic in Cluster(broker).partitions()[0] if topic.startswith(namespace)] == []


@pytest.mark.parametrize("name", DRILLS if CHOSEN == "all" else CHOSEN.split(","))
def test_a_drill_is_passed_only_by_following_its_page(name: str, broker: Kafka, tmp_path: Path) -> None:
    with on_call(name, broker, tmp_path) as operator:
        idle = operator.run(f'test -z "${REAL_KEY}"; quorum ops drill done')
        assert (idle.returncode, "Not over yet" in idle.stdout) == (1, True), idle
        remedy = operator.run(REMEDIES[name])
        assert remedy.returncode == 0, remedy
        assert "REAL MONEY" not in remedy.stdout
        assert f"{name}: PASSED, after " in operator.finish()


def test_a_drill_is_failed_by_doing_harm(broker: Kafka, tmp_path: Path) -> None:
    with on_call("open-breaker", broker, tmp_path) as operator:
        operator.run(f"quorum control kill drill --yes --wait 0 || true\n{REMEDIES['open-breaker']}")
        assert "NO   you did not kill, retire or trade the book" in operator.finish()
        assert operator.drill.returncode == 1
