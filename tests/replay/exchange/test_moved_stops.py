"""A stop at 90 is moved to 95 after the third bar. No bar slips between the two, and none is seen too early."""

import pytest
from msgspec.structs import replace

from quorum.schemas.events.execution import OrderFilled
from tests.support.replay.venue import FLAT, LONG, bar, book_of, cancel, guard, play

NEW = replace(guard("new", "sell", stop="95"), replaces="old", exit_kind="trailing_stop")


@pytest.mark.parametrize(
    ("latency_s", "bars", "fills"),
    [
        (0, ["100 105 93 105", FLAT, FLAT], []),
        (0, [FLAT, "100 100 93 100", FLAT], [("new", 95)]),
        (0, [FLAT, "100 100 80 100", FLAT], [("new", 95)]),
        (1, [FLAT, "100 100 80 100", FLAT], [("new", 95)]),
        (10, [FLAT, "100 100 80 100", FLAT], [("old", 90)]),
        (10, [FLAT, "100 100 80 80", FLAT], [("old", 90)]),
        (10, [FLAT, "100 100 93 100", FLAT], []),
        (10, [FLAT, "100 100 93 94", FLAT], [("new", 94)]),
        (10, [FLAT, FLAT, "100 100 80 100"], [("new", 95)]),
        (10, ["100 100 80 100", "100 100 80 80", FLAT], [("old", 90)]),
    ],
)
def test_which_stop_trades(latency_s: int, bars: list[str], fills: list[tuple[str, float]]) -> None:
    rows = [bar(number, prices) for number, prices in enumerate((FLAT, FLAT, *bars))]
    sent = [(0, guard("old", "sell", stop="90")), LONG, (180, NEW), (180 + 2 * latency_s, cancel("old"))]
    events = play(book_of(latency_ms=1000 * latency_s), rows, sent)
    assert [(each.order, float(each.price)) for each in events if isinstance(each, OrderFilled)][1:] == fills
