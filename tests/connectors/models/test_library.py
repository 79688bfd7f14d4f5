"""Requests that pydantic-ai writes, and streams: a server counts that each request has been reserved and booked."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from decimal import Decimal
from typing import Any

import pytest

from quorum.connectors.models import client, transport
from quorum.connectors.models.chat import Chat, Function, Invocation, Message, OfferedTool, ToolCall
from quorum.connectors.voters.protocol import Failure, Opinion
from quorum.schemas.errors import BookError
from tests.support.connectors.models.asking import KEY, USED_USD, Desk, keys, question, settings_of
from tests.support.connectors.models.faults import GOOD, vote
from tests.support.connectors.models.servers import VOTE, WIRES, Response, Server, Wire, made, serving
from tests.support.connectors.models.streaming import (
    GEMINI,
    RESPONSES,
    STREAMING,
    STREAMS,
    THROUGH_LIBRARY,
    Streamed,
    events_of,
    label_of,
    stream_of,
)
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.slow

__all__ = ["keys"]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with serving() as made_server:
        yield made_server


def votes(desk: Desk) -> bool:
    return isinstance(desk.ask(PATIENCE_S).said, Opinion)


def votes_at_the_worst_case(desk: Desk, server: Server, response: Response) -> bool:
    """Return whether a response is a vote, after checking that it took one request, booked at its worst case."""
    server.plays([response])
    is_vote = votes(desk)
    assert (len(server.requests), [end.cost_usd for end in desk.ends]) == (1, [desk.starts[0].worst_cost_usd])
    return is_vote


@pytest.mark.parametrize("wire", STREAMING, ids=label_of)
def test_a_stream_that_breaks_anywhere_is_one_request_at_the_worst_case(wire: Wire, server: Server) -> None:
    desk = Desk(settings_of(wire, server, stream=True))
    events = events_of(wire, wire.votes(GOOD))
    for count in range(len(events)):
        lacks_only_usage = wire.kind == "openai" and count == len(events) - 1
        begun = events[:count]
        longer = stream_of(events[: count + 1])
        for ended in (stream_of(begun), replace(longer, body=longer.body[:-9])):
            assert votes_at_the_worst_case(desk, server, ended) == lacks_only_usage
        assert not votes_at_the_worst_case(desk, server, replace(longer, cut=True))
        for status in (400, 429, 500):
            assert not votes_at_the_worst_case(desk, server, stream_of([*begun, json.loads(wire.error(status).body)]))


@pytest.mark.parametrize("wire", [*THROUGH_LIBRARY, *STREAMS], ids=label_of)
def test_a_response_is_read_only_up_to_its_bound(wire: Wire, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "MAX_STREAM_BYTES" if isinstance(wire, Streamed) else "MAX_BODY_BYTES", 100)
    assert not votes_at_the_worst_case(Desk(settings_of(wire, server)), server, wire.votes(GOOD))


def test_counts_from_the_middle_of_a_stream_are_not_the_bill(server: Server) -> None:
    events = events_of(GEMINI, GEMINI.votes(GOOD))
    del events[-1]["usageMetadata"]
    assert votes_at_the_worst_case(Desk(settings_of(GEMINI, server, stream=True)), server, stream_of(events))


@pytest.mark.parametrize("stream", [False, True])
def test_google_s_sdk_cannot_continue_a_reply_by_itself(stream: bool, server: Server) -> None:
    body = json.loads(GEMINI.votes(GOOD, stop="CONTINUATION").body)
    body["candidates"][0]["continuationToken"] = "bW9yZQ=="
    desk = Desk(settings_of(GEMINI, server, stream=stream))
    assert not votes_at_the_worst_case(desk, server, stream_of([body]) if stream else made(body))
    assert "cut off" in desk.ends[0].detail  # so the SDK has tried


@pytest.mark.parametrize(
    "ending", [{"status": "queued", "background": True}, {"status": "failed", "error": {"code": "server_error"}}]
)
def test_an_unfinished_response_is_neither_polled_nor_free(ending: dict[str, Any], server: Server) -> None:
    body = json.loads(RESPONSES.votes(GOOD).body) | ending
    assert not votes_at_the_worst_case(Desk(settings_of(RESPONSES, server)), server, made(body))


@pytest.mark.parametrize("wire", [*WIRES, *THROUGH_LIBRARY, *STREAMS], ids=label_of)
def test_parallel_questions_and_their_retries_stay_within_a_cap(
    wire: Wire, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "WAIT_S", 0.001)
    script = [wire.error(500), wire.votes(vote(confidence=7)), wire.error(429), replace(wire.votes(GOOD), cut=True)]
    server.plays(script)
    desk = Desk(settings_of(wire, server, max_reply_tokens=1024), per_run_usd=Decimal("0.1"))
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: desk.model_client.answer(question(id=f"q{n}"), PATIENCE_S), range(20)))
    assert len(script) < len(server.requests) == len(desk.starts) == len(desk.ends) < 20
    may_be_billed = USED_USD + (len(server.requests) - 3) * min(each.worst_cost_usd for each in desk.starts)
    assert may_be_billed <= desk.budget.spent() <= Decimal("0.1")


def test_gemini_gets_the_settings_and_no_extra_field_lifts_its_limit(server: Server) -> None:
    server.plays([GEMINI.votes(GOOD)])
    for extra in (None, {"topK": 3}):
        chosen: dict[str, Any] = {"temperature": 0.2, "seed": 7, "reasoning_effort": "low", "max_reply_tokens": 300}
        assert votes(Desk(settings_of(GEMINI, server, extra_body={"generationConfig": extra}, **chosen)))
        assert server.requests[-1].body["generationConfig"]["maxOutputTokens"] == 300
    request = server.requests[-1]
    config = request.body["generationConfig"]
    assert (request.path, request.headers["x-goog-api-key"]) == (GEMINI.path, KEY)
    assert (config["temperature"], config["seed"], config["topK"]) == (0.2, 7, 3)
    assert 2048 in config["thinkingConfig"].values()
    assert list(config["responseJsonSchema"]["properties"]) == list(VOTE)


def test_the_responses_api_gets_the_settings_and_stores_nothing(server: Server) -> None:
    server.plays([RESPONSES.votes(GOOD)])
    azure = f"{server.url}/v1/responses?api-version=preview"
    assert votes(Desk(settings_of(RESPONSES, server, endpoint=azure, reasoning_effort="low", max_reply_tokens=300)))
    [request] = server.requests
    body = request.body
    assert (request.path, request.headers["api-key"]) == ("/v1/responses?api-version=preview", KEY)
    assert (body["max_output_tokens"], body["reasoning"]["effort"], body["store"]) == (300, "low", False)
    assert (body["text"]["format"]["strict"], body["text"]["format"]["schema"]["required"]) == (True, list(VOTE))


@pytest.mark.parametrize(
    "settings",
    [
        {"model_id": "gemini-2.5-flash-lite/../gemini-2.5-pro"},
        *({"extra_body": {name: "x"}} for name in ("generation_config", "cachedContent", "previous_response_id")),
    ],
)
def test_a_setting_that_could_cost_more_than_is_reserved_is_refused(settings: dict[str, Any], server: Server) -> None:
    with pytest.raises(BookError, match=next(iter(settings))):
        Desk(settings_of(GEMINI, server, **settings))


@pytest.mark.parametrize(
    ("wire", "complaint", "field"),
    [
        (RESPONSES, "Unsupported parameter: 'temperature' is not supported with this model.", "temperature"),
        (RESPONSES, "Unsupported parameter: 'reasoning.effort' is not supported with this model.", "effort"),
        (RESPONSES, "'text.format' of type 'json_schema' is not supported with this model.", "json_schema"),
        (GEMINI, "JSON mode is not enabled for this model", "responseJsonSchema"),
        (GEMINI, "Developer instruction is not enabled for this model", "systemInstruction"),
        (GEMINI, "Thinking level is not supported for this model.", "thinkingConfig"),
        (STREAMS[2], "Unknown parameter: 'stream_options'.", "stream_options"),
    ],
)
def test_a_dialect_is_learned_once_and_for_free(wire: Wire, complaint: str, field: str, server: Server) -> None:
    server.plays([made({"error": {"message": complaint}}, 400), wire.votes(GOOD)])
    desk = Desk(settings_of(wire, server, temperature=0.2, reasoning_effort="low"))
    assert [votes(desk), votes(desk), desk.budget.spent()] == [True, True, 2 * USED_USD]
    assert [f'"{field}"' in json.dumps(each.body) for each in server.requests] == [True, False, False]


@pytest.mark.parametrize("wire", [*THROUGH_LIBRARY, *STREAMS], ids=label_of)
@pytest.mark.parametrize("choice", [None, "required", OfferedTool(Function("news"))])
def test_a_conversation_is_sent_with_its_tools_and_results(wire: Wire, choice: Any, server: Server) -> None:
    server.plays([wire.votes(text="Done.")])
    called = Message("assistant", tool_calls=[ToolCall("a", Invocation("news", '{"about": "chips"}'))])
    turns = [Message("system", "Be brief."), Message("user", "Well?"), called, Message("tool", "Calm.", None, "a")]
    chat = Chat(model="m", messages=turns, tools=[OfferedTool(Function("news", "Finds texts."))], tool_choice=choice)
    model = Desk(settings_of(wire, server)).model_client
    call = model.chat(question(), chat, client.CallPosition(), 1, time.monotonic() + PATIENCE_S)
    assert (call.result, call.reply.text, call.cost_usd) == (None, '{"content":"Done."}', USED_USD)
    [request] = server.requests
    assert all(each in str(request.body) for each in ("Be brief.", "Well?", "chips", "Calm.", "Finds texts."))
    assert bool(request.body.get("stream") or "alt=sse" in request.path) == isinstance(wire, Streamed)


@pytest.mark.parametrize("wire", [GEMINI, STREAMS[0]], ids=label_of)
def test_a_prompt_that_gemini_blocks_is_a_refusal(wire: Wire, server: Server) -> None:
    body = {"promptFeedback": {"blockReason": "PROHIBITED_CONTENT"}, "usageMetadata": {"promptTokenCount": 1000}}
    server.plays([stream_of([body]) if isinstance(wire, Streamed) else made(body)])
    answer = Desk(settings_of(wire, server)).ask(PATIENCE_S)
    assert isinstance(answer.said, Failure)
    assert (answer.said.reason, answer.cost_usd) == ("refused", Decimal("0.001"))
