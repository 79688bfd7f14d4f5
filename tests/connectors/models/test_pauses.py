"""A provider's wait is read wherever it is stated, and holds for every question to that model."""

import threading
import time
from unittest.mock import Mock

import pytest

from quorum.connectors.models import client
from quorum.connectors.models.chat import Chat, Message
from quorum.connectors.models.http_errors import refusal_in
from quorum.connectors.models.pause import Pause
from quorum.connectors.voters.protocol import Failure, Opinion
from quorum.replay.cassette.ask_models import FailingModelError, ModelQueue
from quorum.replay.cassette.gateway import failed
from tests.support.connectors.models.asking import Desk, question
from tests.support.connectors.models.client import GOOD_REPLY, SETTINGS, Stub


@pytest.mark.parametrize(
    ("error", "headers", "wait_s"),
    [
        ({"details": [{"links": []}, {"retryDelay": "8.2s"}]}, {}, 8.2),
        ({"message": "Rate limit reached. Please try again in 250ms. Visit our site."}, {}, 0.25),
        ({"message": "Please try again in 1m2.5s. Need 5 more?"}, {}, 62.5),
        ({"message": "Please retry after 6 seconds."}, {}, 6),
        ({"message": "Please wait 2 minutes before retrying."}, {}, 120),
        ({"message": "Try again in 999h."}, {}, 86_400),
        ({"message": "The limit is 3 per 60s. Try again in 2 months."}, {}, 0),
        ({}, {"retry-after-ms": "1500", "Retry-After": "2"}, 1.5),
        ({"code": "insufficient_quota"}, {"Retry-After": "2"}, 0),
    ],
)
def test_a_wait_is_read_from_headers_details_and_words(error: object, headers: dict[str, str], wait_s: float) -> None:
    assert refusal_in([{"error": error}], 429, headers).retry_after_s == wait_s


def test_a_guessed_wait_doubles_up_to_a_minute_until_a_call_succeeds() -> None:
    pause = Pause(10.0)
    limited = refusal_in({}, 429)
    waits_s = []
    for now in range(0, 500, 100):
        if now == 400:
            pause.learn(None, now)
        for _ in range(16):
            pause.learn(limited, now)
        waits_s.append(pause.until - now)
    assert waits_s == [10, 20, 40, 60, 10]


def test_no_question_or_conversation_calls_during_a_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    slept_s: list[float] = []
    monkeypatch.setattr(client, "time", Mock(wraps=time, monotonic=lambda: sum(slept_s), sleep=slept_s.append))
    stub = Stub(refusal_in({}, 429, {"Retry-After": "40"}), GOOD_REPLY)
    desk = Desk(SETTINGS, stub)
    detail = "the provider limits the rate of calls (HTTP 429); calls wait for 40 s"
    held = Failure(reason="unavailable", detail=detail, code="rate_limit", http_status=429)
    assert [desk.ask(30).said, desk.ask(41).said] == [held, held]
    call = desk.model_client.chat(
        question(), Chat(model="m", messages=[Message("user", "?")]), client.CallPosition(), 1, 30
    )
    assert (str(call.result), len(stub.corrections), slept_s) == (held.detail, 1, [])
    assert isinstance(desk.ask(600).said, Opinion)
    assert slept_s == [40]


def test_a_recording_keeps_a_question_through_pauses_but_does_not_wait_for_hours() -> None:
    pause_s = Mock()
    queue = ModelQueue(SETTINGS, pause_s)
    asked = question()
    queue.left.append(asked)
    for _ in range(5):
        pause_s.return_value = 0.0
        assert queue.get(threading.Event()) == asked
        pause_s.return_value = 60.0
        assert not queue.ended(asked, failed(asked, "unavailable", 0))
        queue.check_pause("m")
    pause_s.return_value = 7_200.0
    with pytest.raises(FailingModelError, match=r"7,200 s.*models\.m\.max_calls_per_min"):
        queue.check_pause("m")
