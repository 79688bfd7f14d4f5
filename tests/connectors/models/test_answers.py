"""Parsing of model answers: every field is checked against its bounds, and nothing is guessed."""

import json
from typing import Any, get_type_hints

import jsonschema
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.connectors.models.answers import (
    ANSWER_SCHEMA,
    FORM,
    OPTIONAL,
    AnswerError,
    grammar_schema,
    parse,
    strict_schema,
)
from quorum.connectors.models.prices import MARGIN_TOKENS
from quorum.connectors.models.prompts import render
from quorum.connectors.models.provider import CallError, corrected, quotable
from quorum.connectors.voters.protocol import Answer, Failure, Opinion
from quorum.replay.cassette.gateway import answered
from quorum.schemas.checks import check
from quorum.schemas.events.verdicts import Action
from quorum.schemas.fields import MAX_ITEMS, MAX_NOTE_CHARS, MAX_TEXT_CHARS
from tests.support.connectors.models.asking import question
from tests.support.connectors.models.servers import PROSE, VOTE

LEAST = {"reasoning": "So.", "action": "HOLD", "confidence": 0}


def test_a_complete_answer_parses_into_an_opinion() -> None:
    assert parse(json.dumps(VOTE)) == Opinion(**{**VOTE, "key_factors": ("trend", "news")})


def test_optional_fields_may_be_omitted_and_optional_numbers_may_be_null() -> None:
    least = Opinion(action="HOLD", confidence=0.0, reasoning="So.")
    assert parse(json.dumps(LEAST).encode()) == least
    assert parse(json.dumps({**LEAST, **dict.fromkeys(OPTIONAL)})) == least


@pytest.mark.parametrize(
    ("field", "value", "message"),
    [
        ("action", "STRONG BUY", "BUY, SELL or HOLD"),
        ("action", "buy", "BUY, SELL or HOLD"),
        ("action", None, "action"),
        ("confidence", 1.7, "1.7 is not between 0 and 1"),
        ("confidence", -0.1, "-0.1 is not between 0 and 1"),
        ("confidence", "0.7", "confidence"),
        ("confidence", True, "confidence"),
        ("confidence", None, "confidence"),
        ("size_hint", 2, "2.0 is not between 0 and 1"),
        ("size_hint", "half", "size_hint"),
        ("reasoning", "x" * (MAX_TEXT_CHARS + 1), f"at most {MAX_TEXT_CHARS} characters"),
        ("reasoning", "\x1b[31m", "U+001B"),
        ("reasoning", ["So."], "reasoning"),
        ("order", "BUY 5 BTC", "`order`"),
    ],
)
def test_rejects_an_invalid_field_and_explains_why(field: str, value: Any, message: str) -> None:
    with pytest.raises(AnswerError) as refused:
        parse(json.dumps({**VOTE, field: value}))
    assert message in str(refused.value)


@pytest.mark.parametrize("action", ["BUY", "SELL", "HOLD"])
@pytest.mark.parametrize("field", ["stop_price", "target_price", "horizon_ms"])
@pytest.mark.parametrize("value", [0, -5, 10**19, "none", [], True, float("nan")], ids=str)
def test_an_invalid_stop_target_or_horizon_costs_only_that_field(action: str, field: str, value: Any) -> None:
    vote = {**VOTE, "action": action}
    assert parse(json.dumps(vote | {field: value})) == parse(json.dumps(vote | {field: None}))


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("risk_note", "x" * (MAX_NOTE_CHARS + 1)),
        ("risk_note", 5),
        ("risk_note", "\x1b[31m"),
        ("key_factors", ["x"] * (MAX_ITEMS + 1)),
        ("key_factors", ["x", 3]),
        ("key_factors", '["orders", "margin"]'),
    ],
)
def test_an_invalid_note_costs_only_that_field(field: str, value: Any) -> None:
    without = {name: each for name, each in VOTE.items() if name != field}
    assert parse(json.dumps(VOTE | {field: value})) == parse(json.dumps(without))


def test_an_invalid_size_voids_only_a_vote_that_would_trade() -> None:
    assert parse(json.dumps({**VOTE, "action": "HOLD", "size_hint": 50})).size_hint is None
    with pytest.raises(AnswerError, match="size_hint"):
        parse(json.dumps({**VOTE, "action": "SELL", "size_hint": -0.5}))


@pytest.mark.parametrize("field", ANSWER_SCHEMA["required"])
def test_names_the_missing_required_field(field: str) -> None:
    with pytest.raises(AnswerError, match=field):
        parse(json.dumps({name: value for name, value in VOTE.items() if name != field}))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "  \n",
        PROSE,
        f"```json\n{json.dumps(VOTE)}\n```",
        f"{json.dumps(VOTE)} So I say BUY.",
        f"{json.dumps(VOTE)}{json.dumps(VOTE)}",
        json.dumps([VOTE]),
        json.dumps(json.dumps(VOTE)),
        "null",
        json.dumps(VOTE)[:-1],
        json.dumps(VOTE).replace('"BUY"', "BUY"),
        json.dumps(VOTE).replace("0.7", "NaN"),
        json.dumps(VOTE).replace("0.7", "1e999"),
        json.dumps(VOTE).replace("0.7", "0." + "7" * 300_000),
        json.dumps(VOTE).replace("3600000", "3" * 5_000),
        json.dumps(VOTE).replace('"SELL"', "").replace('"action"', '"action": "SELL", "action"'),
        json.dumps(VOTE).replace("The", "\\ud800"),
        '{"key_factors":' + "[" * 100_000,
        "\ufeff" + json.dumps(VOTE),
        "\ud800",
    ],
)
def test_rejects_text_that_is_not_exactly_one_valid_json_object(text: str) -> None:
    with pytest.raises(AnswerError):
        parse(text)


_values = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20) | st.lists(st.text(max_size=5))
_fields = st.sampled_from([*VOTE, "order"])


@given(changes=st.dictionaries(_fields, _values, max_size=4), dropped=st.sets(_fields, max_size=3))
def test_any_answer_object_becomes_a_valid_verdict_event(changes: dict[str, Any], dropped: set[str]) -> None:
    fields = {name: value for name, value in {**VOTE, **changes}.items() if name not in dropped}
    try:
        opinion = parse(json.dumps(fields))
    except AnswerError as unfit:
        check(answered(question(), Answer(said=Failure(reason="unparsable", detail=str(unfit))), 5))
    else:
        check(answered(question(), Answer(said=opinion), 5))


@given(st.binary(max_size=200) | st.text(max_size=200))
def test_rejects_random_bytes_and_text(text: bytes | str) -> None:
    with pytest.raises(AnswerError):
        parse(text)


_TYPES: tuple[dict[str, Any], ...] = ({"action": "LONG"}, {"confidence": "0.7"}, {"order": "now"})
_BOUNDS: tuple[dict[str, Any], ...] = ({"confidence": 1.7}, {"size_hint": -1})


@pytest.mark.parametrize(
    ("schema", "wrong"), [(ANSWER_SCHEMA, _TYPES + _BOUNDS), (strict_schema(), _TYPES)], ids=["tool", "strict"]
)
def test_the_parser_rejects_what_the_json_schema_rejects(
    schema: dict[str, Any], wrong: tuple[dict[str, Any], ...]
) -> None:
    jsonschema.Draft202012Validator.check_schema(schema)
    form = jsonschema.Draft202012Validator(schema)
    assert form.is_valid(VOTE)
    for changes in wrong:
        assert not form.is_valid({**VOTE, **changes})
        with pytest.raises(AnswerError):
            parse(json.dumps({**VOTE, **changes}))


def test_the_answer_schema_has_the_fields_of_an_opinion() -> None:
    assert set(ANSWER_SCHEMA["properties"]) == set(Opinion.__struct_fields__) - {"weights", "keeps"}
    assert ANSWER_SCHEMA["properties"]["action"]["enum"] == list(get_type_hints(Opinion)["action"].__args__)
    assert Action == get_type_hints(Opinion)["action"]


def test_the_strict_schema_requires_every_field_and_allows_null_numbers() -> None:
    schema = strict_schema()
    assert schema["required"] == list(schema["properties"])
    form = jsonschema.Draft202012Validator(schema)
    assert form.is_valid({**VOTE, **dict.fromkeys(OPTIONAL)})
    assert not form.is_valid(LEAST)
    assert parse(json.dumps({**VOTE, **dict.fromkeys(OPTIONAL)})).stop_price is None


def test_schema_tool_text_and_correction_fit_in_the_token_margin() -> None:
    rendered = render(question())
    longest = "x" * 1_000  # longer than any AnswerError message
    added = (
        len(json.dumps(grammar_schema())) + len(FORM) + len(corrected(rendered, CallError("unparsable", longest)).user)
    )
    assert added - len(rendered.user) < MARGIN_TOKENS
    with pytest.raises(AnswerError) as unfit:
        parse(json.dumps({**VOTE, "x" * 10_000: 1}))
    assert len(str(unfit.value)) < len(longest)


def test_a_correction_is_appended_to_the_user_prompt() -> None:
    rendered = render(question())
    again = corrected(rendered, CallError("unparsable", "Be brief."))
    assert corrected(rendered, None) is rendered
    assert again == rendered._replace(user=again.user)
    assert again.user.startswith(rendered.user)
    assert "Be brief." in again.user
    assert render(replace(question(), id="another")) == rendered


@pytest.mark.parametrize(
    "message",
    [
        "Incorrect API key: sk-proj-abc",
        "key hunter2 is wrong",
        "Authorization: Bearer abc.def",
        "token 0123456789abcdef0123456789 expired",
        "sk-te****ret is wrong",
    ],
)
def test_quoted_errors_hide_anything_that_looks_like_a_key(message: str) -> None:
    quote = quotable(message, "hunter2")
    assert "(hidden)" in quote
    assert not any(secret in quote for secret in ("abc", "hunter2", "0123", "sk-te"))


def test_quoted_errors_are_short_and_on_one_line() -> None:
    assert quotable("`temperature` is\n deprecated\x07 for it.") == "`temperature` is deprecated for it."
    assert len(quotable("a word " * 1000)) <= 300
    assert quotable({"message": 1}) == ""
