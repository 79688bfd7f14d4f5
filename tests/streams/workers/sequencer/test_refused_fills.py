"""Which books a refused record on a topic of fills halts, and what they learn of it."""

import json

import pytest
from msgspec.structs import replace

from quorum.schemas.checks import check
from quorum.schemas.errors import RefusedError
from quorum.streams.transports.raw_records import RawRecord, dead_letter
from quorum.streams.workers.sequencer.refused_fills import halts_after
from tests.support.agents.builders import BTC, at, make_book

LIMITS = {"max_order_notional": 1e6, "max_position_notional": 1e6, "max_orders_per_day": 9, "max_daily_loss": 1e6}
OWN = replace(make_book(models=0, accounts={BTC.partition("@")[2]: {"kind": "own", **LIMITS}}), name="own")
PAPER = replace(make_book(models=0), name="paper")
FILL = {"type": "OrderFilled", "id": "a", "key": BTC, "book": "own", "side": "sell", "quantity": "3"}


def halts(value, topic="fills", code="invalid"):
    payload = value if isinstance(value, bytes) else json.dumps(value).encode()
    letter = dead_letter(
        RawRecord(topic, 0, 0, 0, payload),
        RefusedError("OrderFilled", "price", "is not a price", "a", code=code),
        at(1),
    )
    events = halts_after(letter, [OWN, PAPER], {"own", "paper", "elsewhere"}, {"own": at(0), "paper": at(0)})
    for event in events:
        check(event)
    return [(event.book, event.key, event.unbooked) for event in events]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, [("own", BTC, -3)]),
        ({"book": "paper"}, [("paper", BTC, -3)]),
        ({"book": "typo"}, [("own", BTC, -3)]),
        ({"book": None}, [("own", BTC, -3)]),
        ({"book": "elsewhere"}, []),
        ({"book": "typo", "key": "OTHER@venue"}, []),
        ({"key": "OTHER@venue"}, [("own", "own", None)]),
        ({"type": "Typo"}, [("own", BTC, -3)]),
        ({"type": "OrderCanceled"}, []),
        ({"type": "PositionAdjusted", "quantity": -0.5}, [("own", BTC, -0.5)]),
    ],
)
def test_the_book_that_it_names_halts_or_else_those_whose_own_executor_may_have_sent_it(changes, expected) -> None:
    assert halts(FILL | changes) == expected


@pytest.mark.parametrize("field", list(FILL))
@pytest.mark.parametrize("value", [None, "NaN", "1e999999", "-1", 1e30, [], {"a": 1}, True, "\x00" * 900])
def test_no_value_of_a_field_makes_an_invalid_halt(field, value) -> None:
    assert [book for book, _, _ in halts(FILL | {field: value})] == ["own"]


@pytest.mark.parametrize("value", [b"", b"\xff", b"[1]", b"{", pytest.param(b"[" * 100_000, id="deep")])
def test_an_unreadable_record_halts_only_books_with_an_own_executor(value) -> None:
    assert halts(value) == [("own", "own", None)]


def test_a_duplicate_and_other_topics_halt_nothing() -> None:
    assert halts(FILL, code="duplicate") == []
    assert halts(FILL, "paper-fills") == halts(FILL, "ticks") == []
    assert halts(FILL | {"book": "paper"}, "paper-fills") == [("paper", BTC, -3)]
