"""Servers that differ from OpenAI's own all vote without a setting. The refusals are from public bug reports."""

import json
import time
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest

from quorum.connectors.models import client, provider_of
from quorum.connectors.models.answers import FORM, grammar_schema, strict_schema
from quorum.connectors.models.chat import Chat, Function, Invocation, Message, OfferedTool, ToolCall
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import CallError, parameters_sha256, quotable
from quorum.connectors.voters.protocol import Failure, Opinion
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from tests.support.connectors.models.asking import KEY, USED_USD, Desk, keys, question, settings_of
from tests.support.connectors.models.faults import GOOD
from tests.support.connectors.models.servers import WIRES, Response, Server, Wire, made, serving
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.slow

__all__ = ["keys"]
BEDROCK, OPENAI, ANTHROPIC = WIRES
VOTES = OPENAI.votes(GOOD)
CHOSEN = {"temperature": 0.2, "seed": 7, "reasoning_effort": "low"}
NO_MAX_TOKENS = (
    "Unsupported parameter: 'max_tokens' is not supported with this model. Use 'max_completion_tokens' instead."
)
NO_SCHEMA = "This response_format type is unavailable now"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with serving() as made_server:
        yield made_server


@pytest.fixture(autouse=True)
def _soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "WAIT_S", 0.001)


def refuses(message: object, status: int = 400) -> Response:
    return made({"error": {"message": message, "type": "invalid_request_error"}}, status)


def says(content: object, stop: str = "stop", **usage: Any) -> Response:
    used = {"prompt_tokens": 500, "completion_tokens": 100} | usage
    return made({"choices": [{"message": {"content": content}, "finish_reason": stop}], "usage": used})


def desk_of(server: Server, *script: Response, **settings: Any) -> Desk:
    server.plays(script)
    return Desk(settings_of(OPENAI, server, **settings))


def votes(desk: Desk) -> bool:
    return isinstance(desk.ask(PATIENCE_S).said, Opinion)


def changes(server: Server) -> dict[str, Any]:
    """Return the fields in which the last request differs from the first; None for one that it lacks."""
    first = server.requests[0].body
    last = server.requests[-1].body
    return {name: last.get(name) for name in first | last if first.get(name) != last.get(name)}


JSON_MODE = {"response_format": {"type": "json_object"}}
MISTRAL = {"detail": [{"loc": ["body", "seed"], "msg": "Extra inputs are not permitted", "input": "temperature"}]}
STRICT = {"type": "json_schema", "json_schema": {"name": "vote", "strict": True, "schema": strict_schema()}}
REFUSALS: dict[str, tuple[Response, dict[str, Any]]] = {
    "GPT-5's limit": (refuses(NO_MAX_TOKENS), {"max_tokens": None, "max_completion_tokens": 3000}),
    "GPT-5's temperature": (refuses("Unsupported value: 'temperature' does not support 0.2"), {"temperature": None}),
    "DeepSeek": (refuses(NO_SCHEMA), JSON_MODE),
    "DeepSeek in plain text": (Response(b"response_format.type `json_schema` is unavailable now", 422, {}), JSON_MODE),
    "old Azure": (refuses("response_format value as json_schema is enabled only for later api versions"), JSON_MODE),
    "Azure's schemas": (
        refuses("Invalid schema for 'vote': 'maxLength' is not permitted"),
        {"response_format": STRICT},
    ),
    "Gemini": (
        made([{"error": {"code": 400, "message": 'Unknown name "seed": Cannot find field.'}}], 400),
        {"seed": None},
    ),
    "Mistral": (made({"object": "error", "message": MISTRAL}, 422), {"seed": None}),
    "Mistral's sampling": (refuses("top_p must be 1 when using greedy sampling."), {"top_p": 1}),
    "Grok": (made({"error": "Model does not support parameter reasoningEffort."}, 400), {"reasoning_effort": None}),
    "Ollama": (refuses('"llama3.2" does not support thinking'), {"reasoning_effort": None}),
    "Qwen": (
        refuses("parameter.enable_thinking must be set to false for non-streaming calls"),
        {"enable_thinking": False},
    ),
    "a gateway": (
        made({"error": {"code": 400, "message": "Provider error", "metadata": {"raw": NO_SCHEMA}}}),
        JSON_MODE,
    ),
}


@pytest.mark.parametrize("who", REFUSALS)
def test_a_refusal_changes_one_field_once_and_costs_nothing(who: str, server: Server) -> None:
    refusal, changed = REFUSALS[who]
    desk = desk_of(server, refusal, VOTES, **CHOSEN)
    assert [votes(desk), votes(desk)] == [True, True]
    assert (len(server.requests), changes(server), desk.budget.spent()) == (3, changed, 2 * USED_USD)


def test_one_question_learns_a_whole_dialect_and_keeps_its_retry(
    server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    complaints = (NO_MAX_TOKENS, "'temperature' is not supported", NO_SCHEMA, NO_SCHEMA, "System role not supported")
    assert votes(desk_of(server, *map(refuses, complaints), says("No."), VOTES, temperature=0))
    last = server.requests[-1].body
    assert last.keys() == {"model", "messages", "max_completion_tokens"}
    assert [(each["role"], FORM in each["content"]) for each in last["messages"]] == [("user", True)]
    assert ["temperature" in each.getMessage() for each in caplog.records if each.name == "quorum.models"] == [True]


@pytest.mark.parametrize(
    "message",
    [
        "'max_tokens' or 'max_completion_tokens' is too large: 1024. The maximum context length is 900 tokens",
        "The request has 5000 tokens; the context holds 4096.",
        "Unrecognized request argument supplied: top_k",
    ],
)
def test_other_refusals_change_nothing_and_are_quoted(message: str, server: Server) -> None:
    said = desk_of(server, refuses(message), extra_body={"top_k": 1}).ask(PATIENCE_S).said
    assert isinstance(said, Failure)
    assert (said.reason, message in said.detail, len(server.requests)) == ("unavailable", True, 1)


def test_no_lesson_overrides_the_extra_body(server: Server) -> None:
    refusal = REFUSALS["Qwen"][0]
    assert not votes(desk_of(server, refusal, refusal, VOTES, extra_body={"enable_thinking": True}))
    assert {each.body["enable_thinking"] for each in server.requests} == {True}


@pytest.mark.parametrize(
    "reply",
    [says("The server is busy.", prompt_tokens=0, completion_tokens=0), says('{"reasoning": "The', "length")],
    ids=["a gateway's notice", "a context that is too small"],
)
def test_a_fault_of_the_server_is_not_the_model_s_answer(reply: Response, server: Server) -> None:
    said = desk_of(server, reply, reply, max_reply_tokens=None).ask(PATIENCE_S).said
    assert isinstance(said, Failure)
    assert said.reason == "unavailable"


def test_anthropic_s_dialect_is_learned_too(server: Server) -> None:
    forced = refuses("Thinking may not be enabled when tool_choice forces tool use.")
    server.plays([refuses("`temperature` is deprecated for this model."), forced, ANTHROPIC.votes(GOOD)])
    assert votes(Desk(settings_of(ANTHROPIC, server, temperature=0.5)))
    assert changes(server) == {"temperature": None, "tool_choice": {"type": "auto", "disable_parallel_tool_use": True}}


@pytest.mark.parametrize("path", ["", "/chat/completions"])
def test_azure_gets_its_version_and_its_header(path: str, server: Server) -> None:
    assert votes(desk_of(server, VOTES, endpoint=f"{server.url}/deployments/d{path}?api-version=2025-01-01-preview"))
    [request] = server.requests
    assert request.path == "/deployments/d/chat/completions?api-version=2025-01-01-preview"
    assert request.headers["api-key"] == KEY


@pytest.mark.parametrize(
    "query", ["?key=abc", "?api-version=v1&key=abc", "?key=abc?api-version=v1", "?api-version=abc"]
)
def test_any_other_query_is_refused(query: str, server: Server) -> None:
    with pytest.raises(BookError, match="query"):
        desk_of(server, endpoint=f"{server.url}/v1{query}")


def test_a_grammar_gets_the_bounds_that_it_can_enforce() -> None:
    fields = grammar_schema()["properties"]
    assert (min(fields["confidence"]["enum"]), max(fields["confidence"]["enum"])) == (0, 1)
    assert all(f"- {name}: " in FORM for name in fields)


def test_a_grammar_describes_the_bounds_that_it_has() -> None:
    fields = grammar_schema()["properties"]
    factors = fields["key_factors"]
    assert f"up to {factors['maxItems']} phrases, each at most {factors['items']['maxLength']} " in str(factors)
    for text in fields["reasoning"], fields["risk_note"]:
        assert f"at most {text['maxLength']} characters" in text["description"]


def test_content_in_parts_is_read_without_its_thinking(server: Server) -> None:
    thinking = {"type": "thinking", "thinking": [{"type": "text", "text": GOOD.replace("BUY", "SELL")}]}
    desk = desk_of(server, says([thinking, {"type": "text", "text": GOOD[:20]}, {"type": "text", "text": GOOD[20:]}]))
    assert votes(desk)
    assert desk.ends[0].reply == GOOD


@pytest.mark.parametrize(
    "failure",
    [
        made({"error": {"message": "Upstream is busy.", "code": 429}}),
        made({"error": "Rate limit exceeded", "choices": []}),
        made({"choices": [{"error": {"code": "503"}}], "usage": {"prompt_tokens": 0, "completion_tokens": 0}}),
        says("", "error", prompt_tokens=0, completion_tokens=0),
        says(None, prompt_tokens=0, completion_tokens=0),
    ],
)
def test_an_error_inside_http_200_is_free_and_retried(failure: Response, server: Server) -> None:
    answer = desk_of(server, failure).ask(PATIENCE_S)
    assert isinstance(answer.said, Failure)
    assert (answer.said.reason, answer.cost_usd, len(server.requests)) == ("unavailable", Decimal(0), 2)
    assert votes(desk_of(server, failure, VOTES))


# Tokens


@pytest.mark.parametrize(
    ("usage", "reply_tokens"),
    [
        ({"total_tokens": 1500}, 1000),
        ({"completion_tokens_details": {"reasoning_tokens": 900}}, 1000),
        ({"completion_tokens": None, "total_tokens": 1500}, 1000),
        ({"completion_tokens_details": {"reasoning_tokens": 60}, "total_tokens": 600}, 100),
        ({"total_tokens": 1}, 100),
    ],
)
def test_every_token_is_billed_once(usage: dict[str, Any], reply_tokens: int, server: Server) -> None:
    answer = desk_of(server, says(GOOD, **usage)).ask(PATIENCE_S)
    assert (answer.reply_tokens, answer.cost_usd) == (reply_tokens, Decimal(500 + 10 * reply_tokens) / 10**6)


def test_an_answer_that_claims_no_tokens_costs_the_worst_case(server: Server) -> None:
    desk = desk_of(server, says(GOOD, prompt_tokens=0, completion_tokens=0))
    assert desk.ask(PATIENCE_S).cost_usd == desk.starts[0].worst_cost_usd


def test_thinking_beyond_the_limit_raises_what_later_calls_reserve(server: Server) -> None:
    desk = desk_of(server, says(GOOD, total_tokens=9_500))
    desk.model_client.answer(question(), PATIENCE_S)
    assert desk.ask(PATIENCE_S).cost_usd < desk.starts[0].worst_cost_usd


def limits(server: Server) -> list[int]:
    return [request.body["max_tokens"] for request in server.requests]


@pytest.mark.parametrize("content", ["", f"<think>{'Hm. ' * 1000}", GOOD[:50]], ids=["hidden", "shown", "begun"])
def test_a_model_that_thinks_up_its_limit_gets_a_higher_one(content: str, server: Server) -> None:
    desk = desk_of(server, says(content, "length", completion_tokens=1024), VOTES, max_reply_tokens=None)
    assert [votes(desk), votes(desk)] == [True, True]
    assert limits(server) == [1024, 16_384, 16_384]


def test_a_model_that_is_known_to_think_has_room_at_once(server: Server) -> None:
    assert votes(desk_of(server, VOTES, max_reply_tokens=None, reasoning_effort="medium"))
    assert limits(server) == [7000]


def test_a_higher_limit_uses_up_no_retry(server: Server) -> None:
    assert votes(desk_of(server, says("", "length"), made({}, 503), VOTES, max_reply_tokens=None))
    assert limits(server) == [1024, 16_384, 16_384]


def test_the_higher_limit_is_halved_until_the_server_takes_it(server: Server) -> None:
    too_large = refuses("Invalid max_tokens value, the valid range of max_tokens is [1, 8192]")
    assert votes(desk_of(server, says("", "length"), too_large, VOTES, max_reply_tokens=None))
    assert limits(server) == [1024, 16_384, 8192]


@pytest.mark.parametrize(
    ("limit", "content"), [(1024, ""), (None, '{"reasoning": "' + "and so on " * 400)], ids=["set", "rambling"]
)
def test_a_limit_stays_if_the_book_sets_it_or_the_model_rambles(
    limit: int | None, content: str, server: Server
) -> None:
    assert not votes(desk_of(server, says(content, "length"), max_reply_tokens=limit))
    assert limits(server) == [1024, 1024]


# Settings


def model_in_a_file(**settings: Any) -> ModelSettings:
    model = {"kind": "openai", "model_id": "x"} | settings
    book = {"name": "b", "instruments": [{"id": "X@m"}], "strategy": {"mode": "advisory"}, "models": {"m": model}}
    return parse_book(book).models["m"]


def test_a_file_s_hosted_model_has_the_automatic_limit() -> None:
    assert (model_in_a_file().max_reply_tokens, model_in_a_file(max_reply_tokens=64).most_reply_tokens) == (None, 64)


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.kind)
def test_extra_body_is_sent(wire: Wire, server: Server) -> None:
    server.plays([wire.votes(GOOD)])
    assert votes(Desk(settings_of(wire, server, extra_body={"thinking": {"type": "disabled"}})))
    assert '"thinking": {"type": "disabled"}' in json.dumps(server.requests[0].body)


def test_the_new_settings_are_sent_and_keep_their_answers_apart(server: Server) -> None:
    assert votes(desk_of(server, VOTES, **CHOSEN))
    assert CHOSEN.items() <= server.requests[0].body.items()
    others: list[dict[str, Any]] = [{}, {"seed": 0}, {"reasoning_effort": "low"}, {"extra_body": {"top_k": 1}}]
    assert len({parameters_sha256(model_in_a_file(**each)) for each in others}) == len(others)


@pytest.mark.parametrize(
    "body",
    [
        {"model": "dearer"},
        {"Messages": []},
        {"max_tokens": 10**6},
        {"max_completion_tokens": 10**6},
        {"n": 8},
        {"n_predict": -1},
        {"options": {"num_predict": -1}},
        {"google": [{"generationConfig": {"maxOutputTokens": 10**6}}]},
    ],
    ids=str,
)
def test_extra_body_cannot_touch_the_model_the_messages_or_the_limits(body: dict[str, Any], server: Server) -> None:
    with pytest.raises(BookError, match=r"models\.m\.extra_body"):
        model_in_a_file(extra_body=body)
    with pytest.raises(BookError, match="extra_body"):
        provider_of(settings_of(OPENAI, server, extra_body=body), 1.0)


def test_a_setting_that_cannot_be_sent_is_refused() -> None:
    with pytest.raises(BookError, match=r"models\.m\.extra_body"):
        model_in_a_file(extra_body={"a": {1j}})


def test_a_setting_that_a_kind_does_not_take_is_left_out() -> None:
    assert model_in_a_file(kind="anthropic", seed=1).seed is None
    assert not model_in_a_file(kind="trend", extra_body={"a": 1}).extra_body


@pytest.mark.parametrize(
    "name",
    [
        "max_completion_tokens",
        "claude-sonnet-4-5-20250929",
        "deepseek-ai/DeepSeek-R1-Distill-Qwen-32B",
        "HuggingFaceTB/SmolLM2-135M-Instruct",
    ],
)
def test_error_messages_keep_long_names(name: str) -> None:
    assert quotable(f"no {name} here") == f"no {name} here"


@pytest.mark.parametrize(
    "key", ["123e4567-e89b-12d3-a456-426614174000", "gsk_Zx81kQpT0vLm3NcYw7Ra", "wJalrXUtnFEMI/K7MDENG/bPxRfiCY"]
)
def test_error_messages_still_hide_keys(key: str) -> None:
    assert quotable(f"no {key} here") == "no (hidden) here"


def bad_generation(text: str) -> Response:
    return made(
        {"error": {"message": "Failed to generate JSON.", "code": "json_validate_failed", "failed_generation": text}},
        400,
    )


@pytest.mark.parametrize(
    "first", [says("Okay, let me think. " * 200, "length"), bad_generation("max completion tokens reached")]
)
def test_thinking_without_a_tag_gets_more_room(server: Server, first: Response) -> None:
    assert votes(desk_of(server, first, VOTES, max_reply_tokens=None))
    assert limits(server) == [1024, 16_384]


@pytest.mark.parametrize("reply", [bad_generation("{"), made({}, 524), says(json.dumps(GOOD), completion_tokens=0)])
def test_a_model_that_has_run_without_a_count_is_charged_the_worst_case(server: Server, reply: Response) -> None:
    assert desk_of(server, reply, reply).ask(PATIENCE_S).cost_usd > USED_USD


CANDLES = "211.25,213.95,209.58,213.49,60.1\n" * 600
COUNTS = {
    "Ollama's default context": (CANDLES, says(GOOD, prompt_tokens=2050), True),
    "a token for each digit": (CANDLES[:4200], says(GOOD, prompt_tokens=2050), True),
    "that count by chance": (CANDLES[:3380], says(GOOD, prompt_tokens=2050), False),
    "and an empty reply": (CANDLES, says("", prompt_tokens=2050), True),
    "a gateway's guess": (CANDLES, says(GOOD, prompt_tokens=len(CANDLES) // 4), False),
    "a placeholder": (CANDLES, says(GOOD, prompt_tokens=1), False),
    "cached apart": (CANDLES, says(GOOD, prompt_tokens=2050, prompt_tokens_details={"cached_tokens": 9000}), False),
    "long tokens": (("-" * 64 + " " * 64) * 600, says(GOOD, prompt_tokens=2050), False),
}


@pytest.mark.parametrize("case", COUNTS)
def test_a_reply_to_a_cut_prompt_is_paid_but_is_no_answer(case: str, server: Server) -> None:
    text, response, is_cut = COUNTS[case]
    model = desk_of(server, response).model_client
    until = time.monotonic() + PATIENCE_S
    answer = model.vote(question(), Rendered("Vote.", text), until, client.CallPosition())
    call = model.chat(question(), Chat(model="m", messages=[Message("user", text)]), client.CallPosition(), 1, until)
    assert isinstance(answer.said, Failure) == isinstance(call.result, CallError) == is_cut
    if isinstance(answer.said, Failure):
        assert (answer.said.reason, answer.cost_usd) == ("unavailable", Decimal("0.00305"))
        assert "only 2,050 tokens" in answer.said.detail


@pytest.mark.parametrize("least_s", [client.MIN_CALL_S, -PATIENCE_S], ids=["in the queue", "while its start is logged"])
def test_a_question_that_runs_out_of_time_before_its_call_was_not_asked(
    least_s: float, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "MIN_CALL_S", least_s)
    desk = desk_of(server, refuses("No."))
    assert (desk.ask(0).was_asked, desk.ask(PATIENCE_S).was_asked, len(server.requests)) == (False, True, 1)


def test_bedrock_s_dialect_is_learned_too(server: Server) -> None:
    complaints = "`temperature` may only be set to 1", "Thinking may not be enabled when tool_choice forces tool use."
    server.plays([*(made({"message": each}, 400) for each in complaints), BEDROCK.votes(GOOD)])
    assert votes(Desk(settings_of(BEDROCK, server, temperature=0)))
    changed = changes(server)
    assert (list(changed["inferenceConfig"]), changed["toolConfig"]["toolChoice"]) == (["maxTokens"], {"auto": {}})


NO_TOOLS = made({"message": "This model doesn't support tool use."}, 400)
NO_SYSTEM = made({"message": "This model doesn't support system messages."}, 400)


@pytest.mark.parametrize("refusals", [[NO_TOOLS], [NO_TOOLS, NO_SYSTEM], [NO_SYSTEM, NO_TOOLS]])
def test_a_bedrock_model_without_tools_votes_in_text(refusals: list[Response], server: Server) -> None:
    server.plays([*refusals, BEDROCK.votes(text=GOOD)])
    desk = Desk(settings_of(BEDROCK, server))
    assert (votes(desk), votes(desk), len(server.requests)) == (True, True, len(refusals) + 2)
    sent = server.requests[-1].body
    assert ("toolConfig" in sent, "system" in sent) == (False, NO_SYSTEM not in refusals)
    assert json.dumps(FORM)[1:-1] in json.dumps(sent)


@pytest.mark.parametrize(
    ("model", "choice"), [("amazon.nova-lite-v1:0", "tool"), ("mistral.mistral-large-2402-v1:0", "any")]
)
def test_a_bedrock_model_that_cannot_be_forced_is_offered_the_tool(model: str, choice: str, server: Server) -> None:
    refusal = made({"message": f"This model doesn't support the toolConfig.toolChoice.{choice} field."}, 400)
    server.plays([refusal, BEDROCK.votes(GOOD)])
    assert votes(Desk(settings_of(BEDROCK, server, model_id=model)))
    assert [each.body["toolConfig"]["toolChoice"].popitem()[0] for each in server.requests] == [choice, "auto"]


@pytest.mark.parametrize(("limit", "sent"), [(None, [1024, 16_384]), (1024, [1024])])
def test_the_automatic_limit_makes_room_for_a_thinking_budget(
    limit: int | None, sent: list[int], server: Server
) -> None:
    server.plays([refuses("`max_tokens` must be greater than `thinking.budget_tokens`."), ANTHROPIC.votes(GOOD)])
    assert votes(Desk(settings_of(ANTHROPIC, server, max_reply_tokens=limit))) == (limit is None)
    assert limits(server) == sent


@pytest.mark.parametrize("effort", [None, "high"])
def test_thinking_is_turned_off_only_where_functions_demand_it(
    effort: str | None, server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    refusal = refuses("To use function tools, use /v1/responses or set reasoning_effort to 'none'.")
    desk = desk_of(server, refusal, VOTES, reasoning_effort=effort)
    tools = [OfferedTool(Function("news"))]
    for offered in (tools, tools, None):
        chat = Chat(model="m", messages=[Message("user", "Well?")], tools=offered)
        desk.model_client.chat(question(), chat, client.CallPosition(), 1, time.monotonic() + PATIENCE_S)
    assert votes(desk)
    assert [each.body.get("reasoning_effort") for each in server.requests] == [effort, "none", effort, effort]
    assert "calls tools only with reasoning_effort: none" in caplog.text


@pytest.mark.parametrize(
    ("effort", "tried"), [(None, [None, "none"]), ("none", ["none", None]), ("high", ["high", "none", None])]
)
def test_a_model_that_must_think_is_not_asked_with_a_refused_effort_again(
    effort: str | None, tried: list[str | None], server: Server
) -> None:
    wants_none = refuses("To use function tools, use /v1/responses or set reasoning_effort to 'none'.")
    must_think = refuses("Unsupported value: 'reasoning_effort' does not support 'none' with this model.")
    script = (must_think if each == "none" else wants_none for each in tried)
    desk = desk_of(server, *script, reasoning_effort=effort)
    chat = Chat(model="m", messages=[Message("user", "Well?")], tools=[OfferedTool(Function("news"))])
    until = time.monotonic() + PATIENCE_S
    attempts = client.Attempts(until)
    for attempt in attempts:
        error = desk.model_client.chat(question(), chat, client.CallPosition(), attempt, until).result
        assert isinstance(error, CallError)
        if not attempts.allow_another(error):
            break
    assert [each.body.get("reasoning_effort") for each in server.requests] == tried
    assert "kind: openai-responses" in desk.ends[-1].detail


@pytest.mark.parametrize(
    ("error", "limit"),
    [({"message": "The max_tokens or model output limit was reached."}, 16_384), ({"code": "tool_use_failed"}, 1024)],
)
def test_a_bad_reply_sent_as_a_bad_request_is_paid_and_retried(error: object, limit: int, server: Server) -> None:
    desk = desk_of(server, made({"error": error}, 400), VOTES, max_reply_tokens=None)
    assert votes(desk)
    assert (limits(server), desk.ends[0].cost_usd) == ([1024, limit], desk.starts[0].worst_cost_usd)


@pytest.mark.parametrize(
    "reply",
    [
        says(GOOD, "content_filter: RECITATION"),
        says(None, "content_filter: PROHIBITED_CONTENT"),
        refuses("Content Exists Risk"),
        made({"error": {"code": "data_inspection_failed"}}, 400),
    ],
    ids=["Gemini's reply", "Gemini's prompt", "DeepSeek", "Qwen"],
)
def test_a_content_filter_is_a_refusal(reply: Response, server: Server) -> None:
    said = desk_of(server, reply).ask(PATIENCE_S).said
    assert isinstance(said, Failure)
    assert (said.reason, len(server.requests)) == ("refused", 1)


@pytest.mark.parametrize(
    ("usage", "usd"),
    [
        ({"cost": 0.2, "cost_details": {"upstream_inference_cost": 0.2}}, Decimal("0.2")),
        ({"cost": 0.01, "is_byok": True, "cost_details": {"upstream_inference_cost": 0.2}}, Decimal("0.21")),
        *(({"cost": cost}, USED_USD) for cost in (0, 1e300, "much")),
    ],
)
def test_a_router_s_higher_charge_is_booked_and_then_reserved(
    usage: dict[str, Any], usd: Decimal, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert desk_of(server, says(GOOD, **usage)).ask(PATIENCE_S).cost_usd == USED_USD
    monkeypatch.setattr("quorum.connectors.models.openai.ROUTER", server.url, raising=False)
    desk = desk_of(server, says(GOOD, **usage))
    assert desk.model_client.answer(question(), PATIENCE_S).cost_usd == usd
    assert desk.ask(PATIENCE_S).cost_usd <= desk.starts[0].worst_cost_usd


@pytest.mark.parametrize(("host", "is_router"), [("eu.openrouter.ai", True), ("openrouter.ai.example.com", False)])
def test_openrouter_s_charge_counts_at_its_regional_addresses(host: str, is_router: bool, server: Server) -> None:
    provider: Any = provider_of(settings_of(OPENAI, server, endpoint=f"https://{host}/api/v1"), PATIENCE_S)
    assert provider._reply(says(GOOD, cost=0.5).body).charged_usd == (Decimal("0.5") if is_router else 0)


def test_one_charge_above_the_daily_cap_blocks_only_its_day(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.connectors.models.openai.ROUTER", server.url)
    server.plays([says(GOOD, cost=6), VOTES])
    desk = Desk(settings_of(OPENAI, server), per_day_usd=Decimal(5))
    voted = []
    for day in (20_000, 20_000, 20_001):
        monkeypatch.setattr(desk.model_client, "_clock", lambda day=day: day * NS_PER_DAY)
        voted.append(isinstance(desk.model_client.answer(question(), PATIENCE_S).said, Opinion))
    assert voted == [True, False, True]


@pytest.mark.parametrize(
    ("complaint", "thinking", "signature"),
    [
        ("The `reasoning_content` in the thinking mode must be passed back to the API.", " ", None),
        ("Function call is missing a thought_signature", None, "skip_thought_signature_validator"),
    ],
    ids=["DeepSeek", "Gemini"],
)
def test_a_server_that_wants_its_thinking_back_gets_a_placeholder(
    complaint: str, thinking: str | None, signature: str | None, server: Server
) -> None:
    called = Message("assistant", tool_calls=[ToolCall("a", Invocation("news", "{}"))])
    turns = [Message("assistant", "Hello."), Message("user", "Well?"), called, Message("tool", "[]", tool_call_id="a")]
    model = desk_of(server, refuses(complaint)).model_client
    until = time.monotonic() + PATIENCE_S
    errors = [
        model.chat(question(), Chat(model="m", messages=turns), client.CallPosition(), n, until).result for n in (1, 2)
    ]
    assert [isinstance(each, CallError) and each.is_reworded for each in errors] == [True, False]
    first, last = (each.body["messages"] for each in server.requests)
    assert "_content" not in str(first)
    assert [each.get("reasoning_content") for each in last] == [thinking, None, thinking, None]
    assert last[2]["tool_calls"][0].get("extra_content") == (signature and {"google": {"thought_signature": signature}})


@pytest.mark.parametrize(
    ("message", "stop", "is_vote"),
    [
        ({"content": "", "reasoning_content": GOOD}, "stop", True),
        ({"content": None, "reasoning": GOOD}, "stop", True),
        ({"reasoning": GOOD}, "length", False),
        ({"reasoning": f"A draft: {GOOD}"}, "stop", False),
        ({"content": "I cannot say.", "reasoning": GOOD}, "stop", False),
    ],
)
def test_an_answer_filed_as_thinking_counts_only_if_it_is_the_whole_reply(
    message: object, stop: str, is_vote: bool, server: Server
) -> None:
    assert votes(desk_of(server, made({"choices": [{"message": message, "finish_reason": stop}]}))) == is_vote
