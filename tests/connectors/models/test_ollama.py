"""Votes through Ollama's own API. `tests/local` repeats this with the real server."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.books.model_option import model_named
from quorum.connectors.models import provider_of
from quorum.connectors.models.keys import is_ollama
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import CallError, Reply, parameters_sha256
from quorum.schemas.book.book import ModelSettings
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from tests.support.connectors.models.faults import GOOD

CANDLES = "211.25,213.95,209.58,213.49,60.1\n" * 130


def settings_of(option: str, **more: object) -> ModelSettings:
    return msgspec.convert(model_named(option, Path())[1] | more, ModelSettings)


class Ollama:
    def __init__(self) -> None:
        self.url = ""
        self.bodies: list[Any] = []
        self.response = HttpResponse(200, self.counting(4_400))

    @staticmethod
    def counting(read: int) -> bytes:
        said = {"message": {"content": GOOD, "thinking": "Hm."}, "done_reason": "stop"}
        return json.dumps(said | {"prompt_eval_count": read, "eval_count": 100}).encode()

    def answer(self, request: HttpRequest) -> HttpResponse:
        assert request.path == "/api/chat"
        self.bodies.append(request.body if isinstance(request.body, dict) else json.loads(request.body))
        return self.response

    def vote(self, reply_tokens: int, **settings: object) -> Reply:
        provider = provider_of(settings_of(f"ollama:qwen3:8b@{self.url}/v1", **settings), 600)
        return provider.call(Rendered("Vote.", CANDLES), None, 600, reply_tokens)


@pytest.fixture
def ollama() -> Iterator[Ollama]:
    server = Ollama()
    with serve(server.answer) as server.url:
        yield server


@pytest.mark.parametrize(("reply_tokens", "context"), [(1_024, 8_192), (7_000, 16_384), (16_384, 32_768)])
def test_the_context_has_room_for_the_question_and_the_thoughts(
    ollama: Ollama, reply_tokens: int, context: int
) -> None:
    assert ollama.vote(reply_tokens).arguments == GOOD
    (body,) = ollama.bodies
    assert body["options"] == {"num_ctx": context, "num_predict": reply_tokens}
    assert (body["truncate"], body["shift"], "action" in body["format"]["properties"]) == (False, False, True)


def test_the_settings_of_a_model_reach_it(ollama: Ollama) -> None:
    ollama.vote(1_024, temperature=0, reasoning_effort="none", extra_body={"top_p": 0.9, "num_ctx": 6_000})
    (body,) = ollama.bodies
    assert (body["think"], body["options"]) == (
        False,
        {"num_ctx": 6_000, "temperature": 0, "top_p": 0.9, "num_predict": 1_024},
    )


@pytest.mark.parametrize(
    "response",
    [
        HttpResponse(400, b'{"error": "the input length exceeds the context length"}'),
        HttpResponse(200, Ollama.counting(8_150)),
    ],
)
def test_a_question_that_does_not_fit_gets_no_vote(ollama: Ollama, response: HttpResponse) -> None:
    ollama.response = response
    with pytest.raises(CallError, match="context"):
        ollama.vote(1_024)


def test_an_entry_for_its_openai_api_is_recognized_and_keeps_its_recorded_answers() -> None:
    by_port, by_path = settings_of("ollama:m"), settings_of("ollama:m@http://127.0.0.1:9")
    assert (by_port.endpoint, by_path.endpoint) == ("http://127.0.0.1:11434/v1", "http://127.0.0.1:9/api/chat")
    assert [is_ollama(each) for each in (by_port, by_path, settings_of("vllm:m"))] == [True, True, False]
    assert parameters_sha256(by_path) == parameters_sha256(settings_of("vllm:m"))
