"""What the archiver buffers, and how it stops, with a consumer that always has more."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from itertools import count, islice
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest
from confluent_kafka import Message, TopicPartition

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving import archiver, segments
from quorum.lake.archiving.archiver import Archiver
from quorum.lake.archiving.lake_group import LakeGroup
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.integration.lakes import in_lake
from tests.support.patience import PATIENCE_S

PARTITIONS = 50


class Backlog:
    """Stands in for Kafka: `PARTITIONS` partitions of records whose size is in their headers."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.record_count = 0
        self.header_bytes = 10
        self.is_writable = threading.Event()
        self._numbers = count()
        self.reader = MagicMock()
        self.reader().client.consume = self._consume
        self.reader().subscribe = self._subscribe
        monkeypatch.setattr(archiver, "Reader", self.reader)
        monkeypatch.setattr(archiver, "archive_unless_recreated", self._archive)
        monkeypatch.setattr(archiver, "topic_ids", lambda *_: {})
        monkeypatch.setattr(archiver, "bounds_of", lambda _, places: dict.fromkeys(places, (0, 0)))
        monkeypatch.setattr(LakeGroup, "renew_if_shared", lambda *_: False)
        monkeypatch.setattr(archiver, "LAST_READ_S", 0)

    def _subscribe(self, _topics: object, *, on_assign: Any, **_: object) -> None:
        on_assign(Mock(), [TopicPartition("news", number) for number in range(PARTITIONS)])

    def _consume(self, _count: int, _wait_s: float) -> list[Message]:
        self.record_count += 1
        offset, partition = divmod(next(self._numbers), PARTITIONS)
        return [Message("news", partition, offset, b"k", b"v", [("h", bytes(self.header_bytes))], timestamp=(1, 1))]

    def _archive(self, _kafka: Kafka, _topic: str, *arguments: Any) -> Any:
        self.is_writable.wait(PATIENCE_S)
        return segments.archive(*arguments)


@pytest.fixture
def backlog(monkeypatch: pytest.MonkeyPatch) -> Iterator[Backlog]:
    stand_in = Backlog(monkeypatch)
    yield stand_in
    stand_in.is_writable.set()


def run_turns(lake: Path, turn_count: int) -> None:
    with closing(Archiver(Kafka(), FolderStore(lake), health=Health("test"), every_s=1e9).turns()) as turns:
        list(islice(turns, turn_count))


def test_a_stop_writes_every_record_that_was_read(backlog: Backlog, tmp_path: Path) -> None:
    backlog.is_writable.set()
    run_turns(tmp_path, 12)
    assert sum(len(in_lake(FolderStore(tmp_path), "news", n)) for n in range(PARTITIONS)) == backlog.record_count > 0


def test_a_store_that_hangs_stops_the_reading_but_not_the_shutdown(
    backlog: Backlog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(archiver, "FLUSH_S", 0)
    monkeypatch.setattr(archiver, "JOB_WAIT_S", 0)
    backlog.header_bytes = 1 << 18
    run_turns(tmp_path, 1_000)
    assert backlog.record_count * backlog.header_bytes <= 32 << 20
    assert backlog.reader.call_args.kwargs["queued_max_messages_kbytes"] <= 4 << 10
    assert "stopped before all was archived" in caplog.text


def test_a_job_that_hangs_does_not_keep_the_process_alive() -> None:
    script = (
        "import threading; from quorum.lake.archiving.daemon_pool import DaemonPool; began = threading.Event();"
        " DaemonPool(1, 'test').submit(lambda: began.set() or threading.Event().wait()); began.wait()"
    )
    subprocess.run([sys.executable, "-c", script], check=True, timeout=PATIENCE_S)


def test_a_named_worker_with_other_topics_is_another_member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archiver, "Cluster", lambda _: Mock(partition_counts=lambda: {"news": 4, "tweets": 4}))

    def member(*topics: str) -> str:
        return Archiver(Kafka(), FolderStore(tmp_path), health=Health("test"), topics=topics, worker="a")._member()

    assert member("news") != member("tweets")
    assert member("news", "tweets") == member("tweets", "news")
