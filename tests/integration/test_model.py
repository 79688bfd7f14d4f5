"""A live book whose rule is a machine-learning model."""

import time
from pathlib import Path
from typing import Any

import pytest

from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.market import BarClosed
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.integration.session import Session
from tests.support.strategies.models import BTC, write_model

pytestmark = pytest.mark.nightly


def test_a_restarted_worker_keeps_the_features_and_the_session_passes_an_audit(kafka: Kafka, tmp_path: Path) -> None:
    path = write_model(tmp_path, feature="rsi(2)", features={"bar_s": 3_600})
    book = load_book(path)
    session = Session(kafka, tmp_path)
    session.books.append(path)

    def send(hour: int, price: float) -> None:
        now = time.time_ns()
        length = NS_PER_DAY // 24
        fields: dict[str, Any] = dict.fromkeys(("open", "high", "low", "close", "volume"), price)
        id = f"{BTC}/bar3600/{(470_000 + hour) * length}"
        session.send_unchanged(
            BarClosed(id=id, key=BTC, occurred_at=now, observed_at=now, interval_ns=length, **fields)
        )

    def wanted() -> list[str]:
        found = (read_trusted(x, PositionWanted) for x in read_partition(kafka, "signals", partition_of("dip"), 0))
        return [each.reason for each in found if each]

    try:
        worker = session.start("live")
        session.wait_for_clocks(book)
        for hour, price in enumerate((100.0, 101.0, 102.0)):
            send(hour, price)
        session.wait_for("the model answers", lambda: len(wanted()) == 1)
        session.stop(worker)
        worker = session.start("live")
        send(3, 99.0)
        session.wait_for("the model turns", lambda: len(wanted()) == 2)
        session.stop(worker)
    finally:
        session.close()
    assert wanted() == ["dip.py wants flat: strength 100", "dip.py wants long: strength 25"]
    export(KafkaLog(kafka), book.name, tmp_path / "run")
    assert audit(tmp_path / "run", code=[tmp_path / "dip.py"]).reran
