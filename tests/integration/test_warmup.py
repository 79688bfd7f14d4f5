"""A live book that warms up with the bars of an archive."""

import json
import time
from pathlib import Path

import pytest

from quorum.archive.layout import write
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.topics import PROGRESS
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, partition_of
from tests.support.cli.commands import quorum
from tests.support.integration.session import Session, write_live_book
from tests.support.replay.archives import DAY, bar, table

pytestmark = pytest.mark.nightly

INSTRUMENT = "BTC/USD@synthetic"


def test_archived_bars_shorten_the_warm_up_of_a_live_book(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT + "BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv(ENVIRONMENT + "NAMESPACE", kafka.namespace)
    now = (time.time_ns() - DAY) // NS_PER_MIN
    rows = [bar(INSTRUMENT, minute, 100 + minute % 7) for minute in range(now - 12, now)]
    write(tmp_path / "archive", "bars", table("bars", rows), "test")
    path = tmp_path / "btc.yaml"
    book = write_live_book(path, "btc")
    session = Session(kafka, tmp_path)
    session.books.append(path)

    def needed() -> list[int]:
        values = [message.value() or b"" for message in read_partition(kafka, PROGRESS, partition_of(book.name), 0)]
        desks = [event for event in map(json.loads, values) if event["key"] == book.name]
        return [event.get("bars_needed", 0) for event in desks]

    try:
        session.start("live", "--warm-up", str(tmp_path / "archive"))
        session.wait_for("the history counts", lambda: needed()[-1:] == [3])
        assert needed()[0] in (15, 3)
        shown = "btc needs 3 more bars before it trades, until about "
        session.wait_for("the status says so", lambda: shown in quorum("status", "--once").out)
    finally:
        session.close()
