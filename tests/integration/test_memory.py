"""The largest memory on a real broker: it is saved, restored, and handed over to another release."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.replay.audit.live import spans_of
from quorum.replay.code_version import Software
from quorum.runs.rundir import RunDir
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.topics import BOOKS, SNAPSHOTS
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.desk import partition
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.snapshots import Snapshots
from tests.support.agents.memories import fill_memory
from tests.support.integration.desk import HISTORY, PARTITION, process_all, publish

pytestmark = pytest.mark.nightly


def test_a_new_release_takes_over_150_000_trades(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partition, "SNAPSHOT_EVERY_NS", 0)
    rag = RagSettings(max_trades=150_000, max_age_days=0.1)
    records = publish(kafka, HISTORY, 1)
    old = BookRunner(HISTORY.book.name, replace(HISTORY.book, rag=rag))
    old.feed(HISTORY.journal[: records[0]])
    assert old.running.desk
    fill_memory(old.running.desk, rag.max_trades, old.now)
    old.software, handed_over, snapshots = Software("0.0", "old"), old.running.snapshot(), Snapshots(kafka)
    snapshots.save(old.to_snapshot(), 1)
    snapshots.finish()

    desk = process_all(kafka, 1, rag=rag)
    desk.save_all_snapshots()
    old.feed(HISTORY.journal)
    assert desk.runners[old.name].running.snapshot() == old.running.snapshot()
    assert 4 <= sum(1 for _ in read_partition(kafka, SNAPSHOTS, PARTITION, 0)) < len(records) / 5

    (tmp_path / "log").mkdir()
    lines = [(message.value() or b"") + b"\n" for message in read_partition(kafka, BOOKS, PARTITION, 0)]
    (tmp_path / "log" / "books.jsonl").write_bytes(b"".join(lines))
    assert [span.began for span in spans_of(RunDir(tmp_path))] == [b"", handed_over]
