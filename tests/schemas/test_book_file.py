"""A book's file: its JSON Schema agrees with the reader, and the defaults follow the bar length."""

from typing import Any

import pytest
from jsonschema import Draft7Validator

from quorum.books.docstrings import setting_docs
from quorum.files.strict_yaml import parse_yaml, read_yaml
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.jsonschema import book_schema, sections, settings_in
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from tests.support.architecture.tree import ROOT

SCHEMA = book_schema(setting_docs())
VALIDATOR = Draft7Validator(SCHEMA)


def book(more: str) -> dict[str, Any]:
    return {"name": "b", "instruments": [{"id": "A@x"}], **parse_yaml(more)}


def test_the_schema_is_valid_and_describes_every_setting() -> None:
    Draft7Validator.check_schema(SCHEMA)
    settings = [(path, name, each) for path, part in sections(SCHEMA) for name, each in settings_in(part).items()]
    assert len(settings) > 200
    assert [f"{path}.{name}" for path, name, each in settings if not each.get("description")] == []


def test_every_book_in_the_repository_matches_the_schema() -> None:
    files = [path for folder in ("examples", "docs", "tests/golden") for path in (ROOT / folder).rglob("*.yaml")]
    books = {path: data for path in files if {"name", "instruments"} <= (data := read_yaml(path)).keys()}
    assert len(books) >= 5
    assert [(path, error.message) for path, data in books.items() for error in VALIDATOR.iter_errors(data)] == []


@pytest.mark.parametrize(
    "text",
    [
        "cash: 1000.5",
        "cash: '1000.50'",
        "instruments: [{id: A@x, lot_size: 1e-8, tick_size: 1}]",
        "risk: {order_pct: 5, max_order_notional: null, hours: {x: {sessions: [09:30-16:00], holidays: [2024-12-25]}}}",
        "models: {m: {kind: trend}}\nanalysts: {models: [m]}\nconsensus: {agree: 1, weights: accuracy}",
        "breakers: {max_drawdown_pct: 5, responses: {drawdown: close}}",
        "rag: {}",
        "rag:",
        "venue: {slippage_bps: 0, maker_bps: -1}",
    ],
)
def test_schema_and_reader_accept_what_people_write(text: str) -> None:
    parse_book(book(text))
    VALIDATOR.validate(book(text))


@pytest.mark.parametrize(
    "text",
    [
        "csah: 1000",
        "cash: lots",
        "name: My Book",
        "defaults: recommended",
        "instruments: []",
        "instruments: [{id: A@x, lotsize: 1}]",
        "risk: {order_pc: 5}",
        "risk: {order_pct: -1}",
        "strategy: {mode: whim}",
        "models: {a: {kind: trend, latency: 1}}",
        "models: {a: {}}",
        "breakers: {responses: {drawdwn: close}}",
        "{features: {bar_s: long}}",
    ],
)
def test_schema_and_reader_refuse_mistakes(text: str) -> None:
    with pytest.raises(BookError):
        parse_book(book(text))
    assert not VALIDATOR.is_valid(book(text))


def test_defaults_follow_the_bars_and_yield_to_the_book() -> None:
    daily = "features: {bar_s: 86400}\nmodels: {a: {kind: trend}}\nanalysts: {models: [a]}\nconsensus: {agree: 1}\n"
    found = parse_book(book(daily + "mark_every_min: 5"))
    assert (found.analysts.every_min, found.models["a"].latency_ms, found.risk.max_price_age_s) == (1440, 0, 172_800)
    assert found.mark_every_min == 5
    assert not found.breakers.uses(BREAKERS)
