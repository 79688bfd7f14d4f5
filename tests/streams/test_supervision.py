"""A part that fails is restarted and ends no other, and a process in which something has crashed exits with 70."""

from __future__ import annotations

import subprocess
import sys
import threading
from asyncio import CancelledError
from unittest.mock import Mock

import pytest

from quorum import crashes
from quorum.schemas.errors import KafkaError
from quorum.streams.journal.registry import Registry
from quorum.streams.kafka.settings import Kafka
from quorum.streams.live import Worker
from quorum.streams.monitoring.health import Health
from tests.patience import PATIENCE_S, wait_for

COMMAND = """
import sys, threading
from unittest.mock import Mock
from quorum.cli import main
from quorum.schemas.base import base_of
from quorum.streams.monitoring.health import Health
from quorum.streams.supervision import supervise

def part():
    supervise(None, Health("w"), "archiver", Mock(side_effect=[ValueError(), Mock()]), threading.Event())

def thread():
    helper = threading.Thread(target=base_of, args=(None,), name="helper")
    helper.start()
    helper.join()

main.app = lambda **_: globals()[sys.argv[1]]()
main.run()
"""


@pytest.mark.parametrize("error", [KafkaError("gone"), ValueError("bug"), SystemExit(0), CancelledError()], ids=repr)
def test_a_failing_role_is_restarted_while_the_others_run(
    error: BaseException, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(crashes, "CRASHES", set())
    monkeypatch.setattr("quorum.streams.monitoring.health.FIRST_PAUSE_S", 0.0)
    stopping, health = threading.Event(), Health("w")
    steady, failing = Mock(run=Mock(side_effect=lambda _: stopping.wait())), Mock()
    failures = iter([error, error])

    def fail_twice(_: threading.Event) -> None:
        for each in failures:
            raise each
        stopping.wait()

    failing.run.side_effect = fail_twice
    worker = Worker(Kafka(), Registry(Kafka()), (), health, extra_roles={"a": lambda: steady, "b": lambda: failing})
    thread = threading.Thread(target=worker.run, args=(stopping,), daemon=True)
    thread.start()
    wait_for(lambda: stopping.is_set() or (failing.run.call_count, steady.run.call_count) == (3, 1))
    assert not stopping.is_set()
    parts = health.healthz()[1]["parts"]
    assert isinstance(parts, dict)
    assert [(parts[name]["state"], parts[name]["restarts"]) for name in "ab"] == [("running", 0), ("running", 2)]
    stopping.set()
    thread.join(PATIENCE_S)
    assert bool(crashes.CRASHES) != isinstance(error, KafkaError)


@pytest.mark.slow
@pytest.mark.parametrize(("command", "name"), [("part", "archiver"), ("thread", "helper")])
def test_a_command_in_which_something_has_crashed_does_not_exit_with_0(command: str, name: str) -> None:
    ended = subprocess.run([sys.executable, "-c", COMMAND, command], capture_output=True, text=True, check=False)
    assert ended.returncode == crashes.CRASHED
    assert name in ended.stderr.splitlines()[-1]
