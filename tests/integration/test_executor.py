"""The paper executor on a real broker: when killed at any point, it neither loses nor repeats a fill."""

import json
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import KafkaException, Producer
from msgspec import structs

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.execution import OrderAccepted
from quorum.schemas.topics import ACCOUNTS, ORDERS, PAPER_FILLS, PROGRESS
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.paper.executor import PaperExecutor
from tests.support.integration.executor import canonical, fills, publish, recreate_topic, running, wait_for_fills
from tests.support.integration.fault_kinds import limit_snapshots
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.streams.papers import History, replayed

pytestmark = pytest.mark.topics_of("executor")

ROOT = Path(__file__).parents[2]
CHILD = """
import json, os, signal, sys, threading
from confluent_kafka import Producer
from msgspec import structs
from quorum.streams.transports.kafka import transactions
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.paper import executor
from tests.support.replay.market import book_of

arguments = json.loads(sys.argv[1])

class Mortal(Producer):
    # Dies before or after a given commit, once all records of the transaction are on the broker.
    def commit_transaction(self, *args):
        arguments["commits"] -= 1
        if arguments["commits"] == 0 and arguments["dies"] == "before":
            self.flush(10)
            os.kill(os.getpid(), signal.SIGKILL)
        super().commit_transaction(*args)
        if arguments["commits"] == 0:
            os.kill(os.getpid(), signal.SIGKILL)

transactions.Producer = Mortal
kafka = Kafka(bootstrap=arguments["bootstrap"], namespace=arguments["namespace"])
books = [structs.replace(book_of(), name=name) for name in arguments["books"]]
executor.PaperExecutor(kafka, arguments["partition"], books, snapshot_every_s=0.2).run(threading.Event())
"""


@pytest.fixture(scope="module")
def history() -> History:
    return replayed(1)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", [1, 2])
def test_a_killed_executor_neither_loses_nor_repeats_fills(kafka: Kafka, seed: int) -> None:
    rng = Random(seed)
    names = _neighbours("test")
    histories = [replayed(number, name=name) for number, name in enumerate(names, seed)]
    partition = partition_of("test")
    feeds = [
        threading.Thread(target=publish, args=(kafka, history, Random(seed + n)), kwargs={"pause_s": 0.3})
        for n, history in enumerate(histories)
    ]
    for feed in feeds:
        feed.start()
    arguments = {"bootstrap": kafka.bootstrap, "namespace": kafka.namespace, "partition": partition, "books": names}
    deaths = [("before", 1), ("after", 1), *((rng.choice(["before", "after"]), rng.randint(1, 5)) for _ in range(5))]
    for run, (dies, commits) in enumerate(deaths):
        arguments |= {"dies": dies, "commits": commits}
        child = subprocess.Popen([sys.executable, "-c", CHILD, json.dumps(arguments)], cwd=ROOT)
        try:
            child.wait(PATIENCE_S if run < 2 else rng.uniform(2.0, 5.0))  # later runs may have nothing left to commit
        except subprocess.TimeoutExpired:
            child.kill()
            assert run >= 2, "it has not died at its commit"
        assert child.wait() == -signal.SIGKILL
    for feed in feeds:
        feed.join()
    expected = [answer for history in histories for answer in history.answers]
    with running(PaperExecutor(kafka, partition, [history.book for history in histories])) as ended:
        found = wait_for_fills(kafka, partition, len(expected))
        time.sleep(0.5)
    assert not ended
    assert canonical(fills(kafka, partition)) == canonical(found) == canonical(expected)


def _neighbours(name: str) -> list[str]:
    """Return the names of two books in the same partition."""
    numbered = (f"{name}-{n}" for n in range(100))
    return [name, next(other for other in numbered if partition_of(other) == partition_of(name))]


def test_a_second_executor_fences_the_first(kafka: Kafka, history: History, monkeypatch: pytest.MonkeyPatch) -> None:
    partition = partition_of(history.book.name)
    old = PaperExecutor(kafka, partition, [history.book])
    monkeypatch.setattr(old, "_publish_due_answers", lambda: None)
    publish(kafka, history, Random(3))
    with running(old) as ended:
        wait_for(lambda: old.books["test"].seq == history.journal[-1].seq)
        assert fills(kafka, partition) == []
        with running(PaperExecutor(kafka, partition, [history.book])) as ended_too:
            wait_for_fills(kafka, partition, len(history.answers))
            monkeypatch.undo()
            wait_for(lambda: bool(ended))
        assert not ended_too
    assert isinstance(ended[0], KafkaException)
    assert canonical(fills(kafka, partition)) == canonical(history.answers)


def test_a_fill_waits_for_its_time_across_a_restart(kafka: Kafka, history: History) -> None:
    partition = partition_of(history.book.name)
    accepted = [answer for answer in history.answers if isinstance(answer, OrderAccepted)]
    late = accepted[len(accepted) // 2]
    known = next(order.seq for order in history.orders if order.id == late.order)
    at = history.journal[known - 1].observed_at
    before = sum(answer.observed_at <= at for answer in history.answers)
    now = [at]
    publish(kafka, history, Random(4), end=known)
    first = PaperExecutor(kafka, partition, [history.book], clock=lambda: now[0])
    with running(first) as ended:
        wait_for(lambda: first.books["test"].seq == known)
        assert len(wait_for_fills(kafka, partition, before)) == before
    assert not ended
    second = PaperExecutor(kafka, partition, [history.book], clock=lambda: now[0])
    with running(second) as ended:
        wait_for(lambda: second.books["test"].due == late.observed_at)
        time.sleep(0.5)
        assert len(fills(kafka, partition)) == before
        now[0] = late.observed_at
        wait_for_fills(kafka, partition, before + 1)
        now[0] = NEVER - 1
        publish(kafka, history, Random(4), lo=known)
        wait_for_fills(kafka, partition, len(history.answers))
    assert not ended
    assert canonical(fills(kafka, partition)) == canonical(history.answers)


@pytest.mark.sample(2)
@pytest.mark.parametrize("topic", [ORDERS, PROGRESS, PAPER_FILLS])
def test_a_recreated_topic_causes_no_lost_or_repeated_fills(
    kafka: Kafka, history: History, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.streams.workers.paper.executor.LOST_AFTER_S", 1.0)
    partition = partition_of(history.book.name)
    third = len(history.journal) // 3
    publish(kafka, history, Random(8), end=third)
    first = PaperExecutor(kafka, partition, [history.book])
    with running(first) as ended:
        wait_for(lambda: first.books["test"].seq == third and first.fills > 0)
    before = wait_for_fills(kafka, partition, first.fills)
    assert not ended
    publish(kafka, history, Random(8), lo=third, end=2 * third)  # unread when the topic is lost
    recreate_topic(kafka, topic)
    publish(kafka, history, Random(8), lo=2 * third, end=3 * third - 1)
    with running(PaperExecutor(kafka, partition, [history.book])) as ended:
        publish(kafka, history, Random(8), lo=3 * third - 1)
        after = wait_for_fills(kafka, partition, len(history.answers) - (len(before) if topic == PAPER_FILLS else 0))
        time.sleep(0.5)
    assert not ended
    retained = before if topic == PAPER_FILLS else []
    assert canonical(retained + fills(kafka, partition)) == canonical(retained + after) == canonical(history.answers)


def test_falls_back_to_the_previous_snapshot_if_the_newest_is_damaged(kafka: Kafka, history: History) -> None:
    partition = partition_of(history.book.name)
    publish(kafka, history, Random(5))
    with running(PaperExecutor(kafka, partition, [history.book])):
        wait_for_fills(kafka, partition, len(history.answers))
    (*_, newest) = read_partition(kafka, ACCOUNTS, partition, 0)
    saved = decode(newest.value() or b"")
    torn = encode(structs.replace(saved, state=b"torn"))
    producer = Producer(kafka.producer())
    for value in (torn, b"no event at all", None):
        producer.produce(kafka.name(ACCOUNTS), partition=partition, key=newest.key(), value=value)
    producer.flush()
    again = PaperExecutor(kafka, partition, [history.book])
    with running(again) as ended:
        wait_for(lambda: again.books["test"].seq == history.journal[-1].seq)
    assert not ended
    assert again.books["test"].offsets.journal > 0
    assert canonical(fills(kafka, partition)) == canonical(history.answers)


def test_a_late_snapshot_of_a_replaced_executor_repeats_no_fills(
    kafka: Kafka, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    partition = partition_of(history.book.name)
    late = PaperExecutor(kafka, partition, [history.book])
    monkeypatch.setattr(late, "_publish_due_answers", lambda: None)
    publish(kafka, history, Random(6))
    with running(late) as ended_late:
        wait_for(lambda: late.books["test"].seq == history.journal[-1].seq)
        with running(PaperExecutor(kafka, partition, [history.book])) as ended:
            wait_for_fills(kafka, partition, len(history.answers))
        assert not ended
        saved = len(list(read_partition(kafka, ACCOUNTS, partition, 0)))
    assert not ended_late
    assert len(list(read_partition(kafka, ACCOUNTS, partition, 0))) > saved, "its state is the newest"
    with running(PaperExecutor(kafka, partition, [history.book])) as ended:
        time.sleep(3)
    assert not ended
    assert canonical(fills(kafka, partition)) == canonical(history.answers)


def test_an_executor_logs_rejected_snapshots_and_continues(
    kafka: Kafka, history: History, caplog: pytest.LogCaptureFixture
) -> None:
    partition = partition_of(history.book.name)
    limit_snapshots(kafka, 10)
    publish(kafka, history, Random(7))
    executor = PaperExecutor(kafka, partition, [history.book], snapshot_every_s=0.1)
    before = _unsaved("test")
    with running(executor) as ended:
        wait_for(lambda: _unsaved("test") > before)
        wait_for_fills(kafka, partition, len(history.answers))
        refused = _unsaved("test")
        wait_for(lambda: _unsaved("test") > refused)
    assert not ended
    assert "state not saved" in caplog.text
    assert canonical(fills(kafka, partition)) == canonical(history.answers)
    again = PaperExecutor(kafka, partition, [history.book])
    with running(again) as ended:
        wait_for(lambda: again.books["test"].seq == history.journal[-1].seq)
        time.sleep(0.5)
    assert not ended
    assert canonical(fills(kafka, partition)) == canonical(history.answers)


def _unsaved(book: str) -> float:
    return metrics.REGISTRY.get_sample_value("quorum_snapshot_failures_total", {"book": book}) or 0.0
