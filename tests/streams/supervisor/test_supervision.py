"""A part that fails is restarted and ends no other, and a process in which something has crashed exits with 70."""

import subprocess
import sys
import threading
from asyncio import CancelledError
from collections.abc import Callable
from itertools import count
from unittest.mock import Mock

import pytest

from quorum.runtime import crashes
from quorum.schemas.errors import KafkaError
from quorum.streams.hosting.worker_process import Worker
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService, until_stopped
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.sequencer.registry import Registry, ServiceForBooks
from tests.support.patience import PATIENCE_S, wait_for

COMMAND = """
import sys, threading
from unittest.mock import Mock
from quorum.cli import main
from quorum.schemas.base import base_of
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import supervise, explain_expected_error

def part():
    services = Mock(side_effect=[ValueError(), Mock()])
    supervise(explain_expected_error, Health("w"), "archiver", services, threading.Event())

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
    monkeypatch.setattr("quorum.streams.supervisor.monitoring.health.FIRST_PAUSE_S", 0.0)
    stopping = threading.Event()
    health = Health("w")
    steady = Mock(run=Mock(side_effect=lambda _: stopping.wait()))
    failing = Mock()
    failures = iter([error, error])

    def fail_twice(_: threading.Event) -> None:
        for each in failures:
            raise each
        stopping.wait()

    failing.run.side_effect = fail_twice
    worker = Worker(
        Kafka(), Registry(KafkaLog(Kafka())), (), health, extra_services={"a": lambda: steady, "b": lambda: failing}
    )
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


class Counting(WorkerService):
    """Takes three turns, and is then stopped or fails."""

    def __init__(self, end: Callable[[], None]) -> None:
        self._end = end
        self.steps = list[object]()

    def turns(self) -> Turns:
        try:
            with until_stopped():
                for turn in count():
                    yield 0
                    self.steps.append(turn)
                    if turn == 2:
                        self._end()
            self.steps.append("saved")
        finally:
            self.steps.append("closed")


def test_a_part_stops_between_two_turns_and_then_saves() -> None:
    stopping = threading.Event()
    part = Counting(stopping.set)
    part.run(stopping)
    assert part.steps == [0, 1, 2, "saved", "closed"]


def test_a_part_that_fails_saves_nothing_and_its_owner_gets_the_error() -> None:
    part = Counting(Mock(side_effect=(error := KafkaError("gone"))))
    with Threads() as threads:
        threads.run_once("a", part)
        wait_for(lambda: bool(threads.failures))
    assert (threads.failures, part.steps) == ({"a": error}, [0, 1, 2, "closed"])


def test_the_gateway_is_stopped_and_rebuilt_only_if_a_book_with_models_changes() -> None:
    asking = Mock(asked=("m",))
    plain = Mock(asked=())
    made = list[Counting]()
    registry = Mock(books=(asking,))

    def make(_books: object) -> WorkerService:
        made.append(Counting(lambda: None))
        return made[-1]

    turns = ServiceForBooks(registry, lambda book: book.asked, make).turns()
    for books, parts in (((asking,), 1), ((asking, plain), 1), ((plain,), 1), ((asking,), 2)):
        registry.books = books
        next(turns)
        assert len(made) == parts
    assert made[0].steps == [0, "saved", "closed"]


@pytest.mark.slow
@pytest.mark.parametrize(("command", "name"), [("part", "archiver"), ("thread", "helper")])
def test_a_command_in_which_something_has_crashed_does_not_exit_with_0(command: str, name: str) -> None:
    ended = subprocess.run([sys.executable, "-c", COMMAND, command], capture_output=True, text=True, check=False)
    assert ended.returncode == crashes.CRASHED
    assert name in ended.stderr.splitlines()[-1]
