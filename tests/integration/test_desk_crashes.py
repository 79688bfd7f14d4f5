"""A failed desk ends even if Faust hangs, so that it never decides beside its successor."""

import asyncio
import json
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from confluent_kafka import Producer
from faust.transport.consumer import Consumer

from quorum.runtime.crashes import CRASHED
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import JOURNAL
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.hosting.agent_services import DeskService
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.patience import PATIENCE_S, is_reached

pytestmark = pytest.mark.nightly

ROOT = Path(__file__).parents[2]
STUCK = """
import json, sys, threading, time
import faust
from quorum.streams.hosting.agent_services import DeskService
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.transports.kafka.faust import running as fausthost
from quorum.streams.transports.kafka.settings import Kafka

def process(desk, partition, records):
    raise OSError("planned")

async def stop(app):
    time.sleep(1_000)  # as Faust does: it waits for a thread, and no event loop runs meanwhile

DeskRole.handle_fetch = process
faust.App.stop = stop
fausthost.FINISH_S = 0.2
DeskService(Kafka(**json.loads(sys.argv[1])), "").run(threading.Event())
"""


def publish(kafka: Kafka) -> None:
    producer = Producer(kafka.producer())
    producer.produce(kafka.name(JOURNAL), partition=0, value=b"")
    assert producer.flush(PATIENCE_S) == 0


def test_a_crashed_desk_ends_even_if_faust_waits_for_a_commit(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    """The committing thread may end before the crash is noticed. Faust then waits forever for its reply."""

    def process(*_: object) -> None:
        raise KafkaError("planned")

    async def commit_and_end_transactions(_: Consumer) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(DeskRole, "handle_fetch", process)
    monkeypatch.setattr("quorum.streams.transports.kafka.faust.fetching.COMMIT_S", 0.2)
    monkeypatch.setattr(Consumer, "commit_and_end_transactions", commit_and_end_transactions)
    publish(kafka)
    raised: list[KafkaError] = []

    def run() -> None:
        try:
            DeskService(kafka, "").run(threading.Event())
        except KafkaError as error:
            raised.append(error)

    earlier = set(threading.enumerate())
    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    thread.join(PATIENCE_S)
    assert "planned" in str(raised[0])
    consumers = [each for each in set(threading.enumerate()) - earlier if type(each).__name__ == "WorkerThread"]
    assert is_reached(lambda: not any(each.is_alive() for each in consumers)), "its consumer has ended too"


def test_a_desk_that_hangs_at_shutdown_ends_the_process(kafka: Kafka) -> None:
    publish(kafka)
    connection = json.dumps({"bootstrap": kafka.bootstrap, "namespace": kafka.namespace})
    ended = subprocess.run(
        [sys.executable, "-c", STUCK, connection],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )
    assert ended.returncode == CRASHED, ended.stderr[-2000:]
    assert "a Faust application hangs" in ended.stderr
