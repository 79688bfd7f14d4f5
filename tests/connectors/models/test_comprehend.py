"""Amazon Comprehend through the real SDK: a call returns a score for every text or fails; and what it costs."""

import threading
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models.comprehend import Comprehend, ComprehendVoter, cost, readable
from quorum.connectors.models.http_errors import ABOUT_ACCOUNT
from quorum.connectors.models.provider import CallError
from quorum.replay.cassette.ask_models import Recording
from quorum.replay.cassette.find_questions import estimate_of
from quorum.runs.cassette import read_cassette
from quorum.schemas.book.parse import parse_book
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.connectors.models.asking import keys, question
from tests.support.connectors.models.comprehending import BAD, GOOD, batch_response, failed, scored
from tests.support.connectors.models.servers import Response, Server, made, serving
from tests.support.patience import PATIENCE_S, wait_for

__all__ = ["keys"]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    with serving() as made_server:
        monkeypatch.setenv("AWS_ENDPOINT_URL_COMPREHEND", made_server.url)
        yield made_server


def result(index: int, **scores: object) -> dict[str, object]:
    return {"Index": index, "Sentiment": "POSITIVE", "SentimentScore": {**GOOD, **scores}}


def test_scores_are_positive_minus_negative_in_the_order_of_the_texts(server: Server) -> None:
    good = result(1)
    bad = {**result(0), "SentimentScore": BAD}
    server.plays([batch_response([good, bad])])
    assert Comprehend().scores(["awful", "great"], PATIENCE_S) == pytest.approx([-0.6, 0.85])
    (request,) = server.requests
    assert request.headers["x-amz-target"] == "Comprehend_20171127.BatchDetectSentiment"
    assert request.headers["content-type"] == "application/x-amz-json-1.1"
    assert request.body == {"TextList": ["awful", "great"], "LanguageCode": "en"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "outcome", "is_free"),
    [
        (failed(400, "ThrottlingException"), "throttled", True),
        (failed(400, "TooManyRequestsException"), "throttled", True),
        (failed(400, "InvalidRequestException"), "unavailable", True),
        (failed(403, "AccessDeniedException"), "unavailable", True),
        (failed(500, "InternalServerException"), "unavailable", True),
        (failed(503, "ServiceUnavailable"), "unavailable", True),
        (failed(504, "GatewayTimeout"), "timeout", False),
        (batch_response([result(0)], [{"Index": 1, "ErrorCode": "TEXT_SIZE", "ErrorMessage": "m"}]), "refused", False),
        (batch_response([result(0)]), "unavailable", False),
        (batch_response([result(0), result(0)]), "unavailable", False),
        (batch_response([result(0), result(2)]), "unavailable", False),
        (batch_response([result(0), result(1), result(2)]), "unavailable", False),
        (batch_response([result(0), result(1, Positive=1.5)]), "unavailable", False),
        (batch_response([result(0), result(1, Positive="0.5")]), "unavailable", False),
        (batch_response([result(0), result(1, Positive=None)]), "unavailable", False),
        (batch_response([result(0), result(1, Positive=float("nan"))]), "unavailable", False),
        (batch_response([result(0), {"Index": 1, "Sentiment": "POSITIVE"}]), "unavailable", False),
        (batch_response("none"), "unavailable", False),
        (batch_response({"Index": 0}), "unavailable", False),
        (made({}), "unavailable", False),
        (made([1]), "unavailable", False),
        (made("text"), "unavailable", False),
        (Response(b"<html>"), "unavailable", False),
        (Response(b"{" * 100_000), "unavailable", False),
        (Response(b'{"ResultList": []}' * 9, cut=True), "unavailable", False),
        (Response(closed=True), "unavailable", False),
    ],
)
def test_an_error_or_incomplete_answer_fails_without_a_retry(
    server: Server, response: Response, outcome: str, is_free: bool
) -> None:
    server.plays([response])
    with pytest.raises(CallError) as caught:
        Comprehend().scores(["one", "two"], PATIENCE_S)
    assert (caught.value.outcome, caught.value.reply.prompt_tokens == 0) == (outcome, is_free)
    assert len(server.requests) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "response", [Response(silent=True), Response(b"{}" * 100_000, drip_s=0.1)], ids=["silent", "dripping"]
)
def test_a_slow_answer_times_out(server: Server, response: Response) -> None:
    """The server would take hours, so a client that waits for it runs into the timeout of the test."""
    server.plays([response])
    with pytest.raises(CallError, match="no whole answer within") as caught:
        Comprehend().scores(["one"], 0.5)
    assert caught.value.outcome == "timeout"
    wait_for(lambda: bool(server.requests))  # a late request would reach the next test


def test_sends_nothing_if_no_time_is_left(server: Server) -> None:
    with pytest.raises(CallError, match="no time is left") as caught:
        Comprehend().scores(["one"], 0.0)
    assert (caught.value.outcome, caught.value.reply.prompt_tokens, server.requests) == ("timeout", 0, [])


def test_a_refused_connection_costs_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL_COMPREHEND", "http://127.0.0.1:9")
    with pytest.raises(CallError, check=lambda error: error.code == "no_connection") as caught:
        Comprehend().scores(["one"], PATIENCE_S)
    assert caught.value.reply.prompt_tokens == 0


@pytest.mark.parametrize(
    ("missing", "message"),
    [
        (["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], "set AWS_ACCESS_KEY_ID"),
        (["AWS_SECRET_ACCESS_KEY"], "AWS_SECRET_ACCESS_KEY"),
        (["AWS_DEFAULT_REGION"], "set AWS_REGION"),
    ],
)
def test_missing_aws_settings_are_named_before_any_call(
    monkeypatch: pytest.MonkeyPatch, missing: list[str], message: str
) -> None:
    for name in (*missing, "AWS_REGION"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(BookError, match=message):
        Comprehend()


@pytest.mark.parametrize("code", ["AccessDeniedException", "ExpiredTokenException", "UnrecognizedClientException"])
def test_an_error_about_the_account_is_recognized_despite_its_status(server: Server, code: str) -> None:
    server.plays([failed(400, code)])
    with pytest.raises(CallError) as caught:
        Comprehend().scores(["one"], PATIENCE_S)
    assert caught.value.code in ABOUT_ACCOUNT


def test_rejects_an_invalid_endpoint_url(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL_COMPREHEND", "here")
    with pytest.raises(BookError, match="correct the AWS settings"):
        Comprehend()


def test_a_long_text_is_truncated_at_a_character_boundary(server: Server) -> None:
    server.plays([scored(GOOD)])
    assert readable("é" * 2500) == "é" * 2500
    assert readable("a" + "é" * 2500) == "a" + "é" * 2499
    Comprehend().scores(["a" + "é" * 2500], PATIENCE_S)
    assert server.requests[0].body["TextList"] == ["a" + "é" * 2499]


def test_each_text_costs_at_least_three_units_and_partial_units_count_fully() -> None:
    unit = Decimal("0.0001")
    assert cost(["a"]) == cost(["a" * 300]) == 3 * unit
    assert cost(["a" * 301]) == 4 * unit
    assert cost(["a", "a" * 401]) == 8 * unit
    assert cost(["a" * 9000]) == 50 * unit
    assert cost([]) == 0


@pytest.mark.slow
def test_as_a_voter_it_pays_for_a_text_once_and_stops_at_the_budget(server: Server, tmp_path: Path) -> None:
    voting = {"models": {"m": {"kind": "comprehend"}}, "analysts": {"models": ["m"]}, "consensus": {"agree": 1}}
    book = parse_book(
        {"name": "book", "instruments": [{"id": "BTC/USD@x"}], "budget": {"per_run_usd": "0.0006"}, **voting}
    )
    *head, news = question().prompt
    texts = enumerate(("throttled", "great", "great", "awful", "too dear"))
    asked = [question(id=str(n), prompt_sha256=str(n), prompt=(*head, replace(news, text=x))) for n, x in texts]
    server.plays([failed(400, "ThrottlingException"), scored(GOOD), scored(BAD)])
    with Recording(book, tmp_path, "run") as recording:
        recording.ask(asked, lambda _: None, threading.Event())
    votes = [(x.action, x.confidence) for _, x in read_cassette(tmp_path) if isinstance(x, VerdictGiven)]
    assert votes == [("BUY", 0.85), ("BUY", 0.85), ("SELL", 0.6)]
    assert [each.reason for each in recording.asked.failed.values()] == ["unavailable", "over_budget"]
    assert recording.asked.calls["m"] == len(server.requests) == 3
    assert (
        recording.paid() == estimate_of(book, "m", asked[1:4], recording.asked.recorded).likely_usd == Decimal("0.0006")
    )


def test_a_voter_without_time_for_a_call_was_not_asked(server: Server) -> None:
    server.plays([failed(400, "ThrottlingException")])
    voter = ComprehendVoter("m", "", CappedBudget(BudgetSettings()), lambda _: None, lambda: 0)
    assert [voter.answer(question(), within_s).was_asked for within_s in (0, PATIENCE_S)] == [False, True]
