"""Every number in a book's settings has bounds in its type. A new number without bounds fails here."""

from math import inf, isfinite, nan, nextafter
from typing import Any, cast

import pytest
from msgspec import convert, inspect, json, to_builtins

from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from tests.support.schemas.numbers import NUMBERS_OF_A_BOOK, Number

PROMPT = {"name": "p", "version": 1, "text": "Vote."}
LIMITS = ("max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss")
PLAIN: dict[str, Any] = {
    "name": "b",
    "instruments": [{"id": "X/USD@m"}],
    "accounts": {"m": {"kind": "ib", "contracts": {"m": {"type": "stock", "symbol": "X"}}} | dict.fromkeys(LIMITS, 1)},
    "strategy": {"mode": "advisory"},
    "analysts": {"models": ["m"], "prompt": PROMPT},
    "consensus": {"agree": 1},
    "models": {"m": {"kind": "trend"}},
    "budget": {"models": {"m": {}}},
    "text": {"source_weights": {"m": 1}},
}


def with_section_of(number: Number) -> dict[str, Any]:
    """Return the settings of a plain book, with the section that a number belongs to."""
    book = cast("dict[str, Any]", json.decode(json.encode(PLAIN)))
    if "fees" in number.path:  # both are required
        book["venue"] = {"fees": {"m": {"maker_bps": 1, "taker_bps": 1}}}
    if "documents" in number.path:
        book["documents"] = {"library": "/d"}
    if "positions" in number.path:
        book["holdings"] = {"positions": {"m": {"quantity": 1}}}
    if "prompt" in number.path:
        book["models"]["m"]["prompt"] = dict(PROMPT)
    if "groups" in number.path:
        book["risk"] = {"groups": {"m": {"instruments": ["X/USD"]}}}
    if "calendars" in number.path:
        book["calendars"] = {"m": {"sessions": ["09:30-16:00"]}}
        book["instruments"][0]["calendar"] = "m"
    if "hours" in number.path:
        book["risk"] = {"hours": {"m": {"sessions": ["09:30-16:00"]}}}
    if "price_limits_pct" in number.path:
        book["instruments"][0]["price_limits_pct"] = [1]
    if "trained" in number.path:
        weights = {"path": "/m", "sha256": "0", "trained": {"form": "f", "horizon_ms": 1, "data_until": 0}}
        code = to_builtins(Code.of("m.py", "")) | {"files": [weights]}
        files = {"strategy": {"rule": code}, "risk": {"code": code}}
        files["models"] = {"m": {"kind": "trend"} | ({"code": code} if "code" in number.path else {"weights": weights})}
        book[number.path[0]] = files[number.path[0]]
    return book


def with_number(number: Number, value: object) -> dict[str, Any]:
    """Return the settings of a plain book with one number changed."""
    book = with_section_of(number)
    node: Any = book
    for step, following in zip(number.path, number.path[1:], strict=False):
        node = node[step] if isinstance(node, list) else node.setdefault(step, [] if following == 0 else {})
    node["2024-01-01" if "utc_offsets" in number.path else number.path[-1]] = value
    return book


def test_finds_the_numbers_in_a_books_settings() -> None:
    assert {"cash", "instruments.0.lot_size", "budget.models.m.per_day_usd", "analysts.prompt.version"} <= set(
        map(str, NUMBERS_OF_A_BOOK)
    )
    assert len(NUMBERS_OF_A_BOOK) > 70


@pytest.mark.parametrize("number", NUMBERS_OF_A_BOOK, ids=str)
def test_every_number_has_bounds_that_are_enforced(number: Number) -> None:
    bounds = number.bounds
    assert bounds is not None, "give it a type of schemas.settings"
    assert isfinite(bounds.low)
    assert isfinite(bounds.high)
    wrong: list[object] = [10**30, -(10**30)]
    if number.kind is not inspect.IntType:
        wrong += [nan, inf, -inf, nextafter(bounds.high, inf) * 1.01]
        wrong += [5e-324] if bounds.low >= 0 and number.kind is inspect.FloatType else []
    if number.kind is inspect.DecimalType:
        wrong += ["NaN", "sNaN", "-Infinity", "1e999999999", "1e-999999999", "1" * 5_000]
    for value in wrong:
        with pytest.raises(BookError, match=r"between|finite|beyond|>=|<=|>|digits") as refused:
            parse_book(with_number(number, value))
        assert f"`{number.path[0]}" in str(refused.value)
        assert len(str(refused.value)) < 200


@pytest.mark.parametrize(
    ("section", "name", "value", "reason"),
    [
        ("venue", "taker_bps", -1e9, "-1000000000.0 is neither 0 nor between 0.000001 and 1,000, at `venue.taker_bps`"),
        ("venue", "maker_bps", -10.0, None),
        ("strategy", "stop_atr", -10.0, "-10.0 is not between 0.001 and 10,000, at `strategy.stop_atr`"),
        ("strategy", "stop_atr", 0.0, "0.0 is not between 0.001 and 10,000, at `strategy.stop_atr`"),
        ("venue", "slippage_bps", 0.0, None),
        ("venue", "slippage_bps", 1e-300, "neither 0 nor between 0.000001 and 1,000"),
    ],
)
def test_a_refusal_states_the_bounds_in_words(section: str, name: str, value: float, reason: str | None) -> None:
    book = PLAIN | {section: PLAIN.get(section, {}) | {name: value}}
    if reason is None:
        assert getattr(getattr(parse_book(book), section), name) == value
    else:
        with pytest.raises(BookError) as refused:
            parse_book(book)
        assert reason in str(refused.value)


def test_rejects_a_maker_rebate_larger_than_the_taker_fee() -> None:
    with pytest.raises(BookError, match=r"the maker rebate is larger than the taker fee; .*, at `venue\.maker_bps`"):
        parse_book(PLAIN | {"venue": {"maker_bps": -5.0, "taker_bps": 1.0}})


def test_saved_settings_out_of_bounds_are_refused() -> None:
    old = {"venue": {"taker_bps": -1e9}, "strategy": {"mode": "advisory", "stop_atr": 0.0}, "cash": "1e18"}
    settings = settings_of(convert(PLAIN | old, Book))
    with pytest.raises(BookError, match="`cash`"):
        book_of(settings)
    with pytest.raises(BookError):
        parse_book(json.decode(settings))
