"""A book of `quorum paper` switches to Kafka as docs/live.md says: it goes flat, retires and starts anew."""

from contextlib import closing
from pathlib import Path

import pytest

from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.topics import JOURNAL
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.sequencer.registry import loaded_registry
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.integration.session import Session
from tests.support.patience import PATIENCE_S

FILE = str(EXAMPLES / "live.yaml")


def has_traded(log: EmbeddedLog) -> bool:
    return log.store.exists and any(isinstance(entry, OrderFilled) for entry in log.events(JOURNAL, log.book))


def test_a_book_starts_on_kafka_only_under_a_new_name(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable in ("QUORUM_KAFKA_BOOTSTRAP", "QUORUM_KAFKA_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    embedded = EmbeddedLog.of("live")
    with closing(Session(kafka, tmp_path)) as session, closing(embedded.store):
        paper = session.spawn("paper", FILE, "--port", "0")
        session.wait_for("it trades", lambda: has_traded(embedded))

        twin = session.spawn("live", FILE)
        assert twin.wait(PATIENCE_S) == 2
        assert "quorum books retire live" in session.log_of(twin)

        for command in (("control", "kill", "live", "--yes"), ("books", "retire", "live")):
            result = quorum(*command, "--wait", str(PATIENCE_S))
            assert result.code == 0, result
        assert paper.wait(PATIENCE_S) == 0

    with closing(Session(kafka, tmp_path)) as session:
        session.spawn("live", FILE, "--set", "name=live-2")
        session.wait_for("it runs on Kafka", lambda: bool(loaded_registry(KafkaLog(kafka)).books))

    for arguments in (("books", "export", "live", "--out", tmp_path / "run"), ("audit", tmp_path / "run")):
        result = quorum(*arguments)
        assert result.code == 0, result
