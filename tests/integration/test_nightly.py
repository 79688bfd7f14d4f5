"""`quorum nightly` and `quorum lessons` against a real broker, sequencer and desk."""

from __future__ import annotations

import json
from typing import Any

import pytest

from quorum.agents.memory.trades import Trades
from quorum.streams.kafka.settings import Kafka
from tests.agents.builders import make_book
from tests.agents.scenarios.test_lessons import LEARN, book_of, month, restored
from tests.cli.commands import quorum
from tests.integration.test_status import deciding, patiently, sequencing, wait_for_leaders


def test_a_live_book_proposes_a_lesson_and_obeys_its_operator(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", kafka.namespace)
    memory = restored(book_of(), month()).trades.snapshot()

    def experienced(*arguments: Any) -> Trades:  # a month of trades cannot be waited for
        trades = Trades(*arguments)
        trades.restore(memory)
        return trades

    def statuses() -> list[str]:
        return [each["status"] for each in json.loads(quorum("lessons", "show", "btc", "--json").out)["lessons"]]

    monkeypatch.setattr("quorum.agents.pipeline.Trades", experienced)
    wait_for_leaders(kafka)
    book = make_book(name="btc", models=0, lessons=LEARN)
    with sequencing(kafka, book), deciding(kafka, book):
        review = patiently("nightly", "btc")
        assert "hours=08-12: waiting" in review.out, review
        lesson = review.out.split()[-1]
        assert [patiently("lessons", "approve", "btc", lesson).code for _ in range(2)] == [0, 2]
        assert statuses() == ["in force"]
        assert patiently("lessons", "dismiss", "btc", lesson).code == 0
        assert statuses() == []
        assert "needs 9 more" in patiently("nightly", "btc").out
