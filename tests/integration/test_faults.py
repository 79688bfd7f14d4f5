"""Faults do not change the outcome: a few runs of `benchmarks.faults`, which covers many more."""

import logging
import threading
import time
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest
from confluent_kafka import KafkaException

from deploy.kafka.broker import Broker
from quorum.schemas.base import market_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.control import ClockTicked
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka.membership import Membership
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.workers.desk.partition import DeskPartition
from tests.support.integration.fault_kinds import limit_snapshots
from tests.support.integration.faults import Result, SessionRunner
from tests.support.integration.session import write_live_book
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.nightly

PLANS = (("kill-all", 1), ("kill-desk", 2), ("broker-SIGKILL", 3), ("producer", 4))


@pytest.mark.nightly
def test_faults_cause_no_loss_duplicates_or_divergence(make_broker: Callable[..., Broker], tmp_path: Path) -> None:
    results: list[Result] = []
    SessionRunner(tmp_path, make_broker()).run(PLANS, results.extend)
    assert [(result.fault, result.seed) for result in results] == list(PLANS)
    assert [complaint for result in results for complaint in result.complaints] == []
    assert not any(result.lost or result.doubled or result.diverged for result in results)
    assert all(result.orders for result in results), "a run without orders proves little"


def test_a_worker_replaced_by_its_namesake_fails_instead_of_hanging(kafka: Kafka) -> None:
    stopping = threading.Event()
    joined = threading.Event()
    raised: list[BaseException] = []

    def join() -> None:
        def make(_partition: int) -> Mock:
            joined.set()
            return Mock()

        try:
            Membership(kafka, "sequencer", "journal", make, worker="one", health=Health("one")).run(stopping)
        except KafkaException as error:
            raised.append(error)

    first = threading.Thread(target=join)
    first.start()
    assert joined.wait(PATIENCE_S)
    second = threading.Thread(target=join)
    second.start()
    first.join(PATIENCE_S)
    stopping.set()
    second.join(PATIENCE_S)
    assert len(raised) == 1


def test_a_desk_logs_a_failed_snapshot_and_continues(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("quorum.streams.workers.desk.partition.SNAPSHOT_EVERY_NS", 0)
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    limit_snapshots(kafka, 10)
    desk = DeskPartition(kafka, partition_of(book.name), [book], KafkaPublisher(kafka))
    before = _unsaved(book)
    with caplog.at_level(logging.ERROR):
        for seq in range(1, round(PATIENCE_S / 0.1)):
            decide_on(desk, [_record(book, seq)])
            if _unsaved(book) > before:
                break
            time.sleep(0.1)
    assert _unsaved(book) > before
    assert "state not saved" in caplog.text
    processed = desk.runners[book.name].seq
    decide_on(desk, [_record(book, processed + 1)])
    assert desk.runners[book.name].seq == processed + 1


def _record(book: Book, seq: int) -> JournalFrame:
    headers = frame_headers(SequencerCheckpoint({book.name: seq}), 1)
    return JournalFrame(partition_of(book.name), seq - 1, encode(_clock(book, seq)), headers)


def _unsaved(book: Book) -> float:
    return metrics.REGISTRY.get_sample_value("quorum_snapshot_failures_total", {"book": book.name}) or 0.0


def _clock(book: Book, seq: int) -> ClockTicked:
    now = time.time_ns()
    name = market_id(book.name, "clock", now)
    return ClockTicked(id=name, key=book.name, occurred_at=now, observed_at=now, book=book.name, seq=seq)
