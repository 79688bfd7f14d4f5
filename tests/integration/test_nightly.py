"""`quorum control learn` and the answers to its lessons, against a real broker and `quorum live`."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from quorum.books.files import load_book
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.agents.builders import BTC
from tests.support.agents.lessons import LEARN
from tests.support.cli.commands import quorum
from tests.support.integration.experience import experienced
from tests.support.integration.session import Session
from tests.support.integration.threads import patiently

pytestmark = pytest.mark.nightly

PRELUDE = """
from quorum.agents import desk
from tests.integration.test_nightly import experienced
desk.Memory = experienced()
"""


def statuses() -> list[str]:
    return [each["status"] for each in json.loads(quorum("control", "pending", "btc", "--json").out)["lessons"]]


def test_a_live_book_proposes_a_lesson_and_obeys_its_operator(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", kafka.namespace)
    monkeypatch.setattr("quorum.agents.desk.Memory", experienced())
    path = tmp_path / "btc.yaml"
    path.write_text(json.dumps({"name": "btc", "instruments": [{"id": BTC}], "lessons": LEARN}))
    with closing(Session(kafka, tmp_path, PRELUDE)) as session:
        session.books = [path]
        session.start("live")
        session.wait_for_clocks(load_book(path))
        review = patiently("control", "learn", "btc")
        assert "hours=08-12: waiting" in review.out, review
        lesson = review.out.split()[-1]
        approval = patiently("control", "approve", "btc", lesson)
        assert (approval.code, statuses()) == (0, ["in force"]), approval
        assert "in force already" in patiently("control", "approve", "btc", lesson).err
        assert (patiently("control", "decline", "btc", lesson).code, statuses()) == (0, [])
        assert "needs 9 more" in patiently("control", "learn", "btc").out
