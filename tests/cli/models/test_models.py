"""`quorum models`: listing and testing a book's models, with a confirmation before money is spent."""

from collections.abc import Mapping
from decimal import Decimal
from pathlib import Path

import pytest
import yaml

from quorum.books.files import load_book
from quorum.connectors.voters import Answer, Failure, Opinion, Voter
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.streams.hosting.process import model_api_keys
from tests.support.cli.commands import quorum, refusal
from tests.support.pinned import pinned

BOOK = """
name: b
instruments: [{id: A@x}]
models:
  words: {kind: vader}
  big: {kind: openai, model_id: large, usd_per_million_prompt_tokens: 2.50, usd_per_million_reply_tokens: 10}
  own: {kind: openai, model_id: mine, endpoint: "http://127.0.0.1:1/v1"}
analysts: {models: [words, big]}
strategy: {mode: advisory}
budget: {per_day_usd: 5, models: {big: {per_call_usd: 0.10, per_hour_usd: 1}}}
"""


class FixedVoter:
    """Fake model that always gives the same answer and records its requests."""

    def __init__(self, reply: Opinion | Failure) -> None:
        self._reply = reply
        self.asked: list[VerdictRequested] = []

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        self.asked.append(request)
        cost = Decimal("0.00125")
        return Answer(said=self._reply, model_version="large-7", prompt_tokens=1_300, reply_tokens=20, cost_usd=cost)


HOLD = Opinion(action="HOLD", confidence=0.0, reasoning="I am there.")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    file = tmp_path / "book.yaml"
    file.write_text(BOOK, "utf-8")
    return file


def answering(monkeypatch: pytest.MonkeyPatch, **replies: Opinion | Failure) -> dict[str, FixedVoter]:
    voters = {name: FixedVoter(each) for name, each in replies.items()}

    def model_clients(*_: object, **__: object) -> Mapping[str, Voter]:
        return voters

    monkeypatch.setattr("quorum.connectors.models.probe.own_book_clients", model_clients)
    return voters


def test_models_list_shows_kind_price_and_budget(path: Path) -> None:
    result = quorum("models", "list", path)
    assert (result.code, result.err) == (0, "")
    rows = [line.split() for line in result.out.splitlines()]
    assert rows[0] == "model kind model id price in/out caps parameters".split()
    assert rows[1] == "words vader - free - -".split()
    assert rows[2][:-1] == "big openai large $2.5/$10 $0.1 per call, $1 per hour".split()
    assert rows[3][:-1] == "own openai mine unknown -".split()
    assert len(rows[2][-1]) == 12
    assert rows[2][-1] != rows[3][-1]
    assert rows[4] == "all models together: $5 per day".split()


def test_models_test_reports_answer_tokens_and_cost(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = answering(monkeypatch, big=HOLD)
    result = quorum("models", "test", path, "--model", "big", "--yes")
    assert result.code == 0
    assert "this costs at most" in result.err
    assert "answers (HOLD, confidence 0)" in result.out
    assert "1,300/20" in result.out
    assert "$0.00125" in result.out
    assert "large-7" in result.out
    (request,) = asked["big"].asked
    assert (request.model, request.book, request.instrument) == ("big", "b", "A@x")


def test_models_test_exits_1_if_a_model_fails(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answering(monkeypatch, big=Failure(reason="unavailable", detail="503\x1b[2J"))
    result = quorum("models", "test", path, "--model", "big", "--yes")
    assert result.code == 1
    assert "failed: unavailable: 503\\u001b[2J" in result.out


def test_free_models_are_tested_without_confirmation(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answering(monkeypatch)
    result = quorum("models", "test", path, "--model", "words")
    assert (result.code, result.err) == (0, "")


def test_rejects_an_unknown_or_unpriced_model_in_one_sentence(path: Path, tmp_path: Path) -> None:
    assert (
        refusal("models", "test", path, "--model", "huge")
        == "there is no model 'huge'; the choices are: big, own, words"
    )
    assert "the price of openai model 'mine' is unknown" in refusal("models", "test", path)
    bare = tmp_path / "bare.yaml"
    bare.write_text("name: b\ninstruments: [{id: A@x}]\nstrategy: {mode: advisory}\n", "utf-8")
    assert refusal("models", "test", bare) == "book b has no models to test; define one under `models`"
    assert quorum("models", "list", bare).out == "b has no models\n"
    assert "no such file" in refusal("models", "list", tmp_path / "none.yaml")


@pytest.mark.slow
def test_live_refuses_a_book_whose_model_has_no_api_key(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:1")
    error = "book b: models.big: the key is missing: set the environment variable OPENAI_API_KEY"
    path.write_text(yaml.safe_dump(pinned(yaml.safe_load(BOOK))))
    assert refusal("live", path) == error
    monkeypatch.delenv("QUORUM_KAFKA_BOOTSTRAP")
    assert error in quorum("live", path).err


def test_an_unused_model_needs_no_api_key(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    path.write_text(
        BOOK.replace("[words, big]", "[words, words2]").replace("models:\n", "models:\n  words2: {kind: trend}\n", 1)
    )
    assert model_api_keys([load_book(path)]) == []


def test_api_keys_of_models_are_collected_for_log_redaction(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OPENAI_API_KEY", "sk-test-0123456789")
    path.write_text(BOOK.replace('/v1"}', '/v1", usd_per_million_prompt_tokens: 0, usd_per_million_reply_tokens: 0}'))
    assert model_api_keys([load_book(path)]) == ["sk-test-0123456789"]
