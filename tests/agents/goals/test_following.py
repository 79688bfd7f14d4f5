"""Which prices a trailing stop follows."""

from decimal import Decimal

import pytest

from quorum.schemas.events.execution import Trail
from tests.support.agents.builders import trade
from tests.support.agents.mirrored import Mirrored, both_sides
from tests.support.agents.stating import leg

pytestmark = both_sides


@pytest.mark.parametrize(
    ("follow", "filled_at", "stop"), [("closes", 4, 91), ("ticks", 4, 96), ("ticks", 4.1, 96), ("ticks", 4.11, 91)]
)
def test_a_bars_extreme_counts_with_ticks_if_the_position_was_held_from_about_its_open(
    side: int, follow: str, filled_at: float, stop: int
) -> None:
    book = Mirrored(side, exits={"stop_pct": 20, "trail_atr": 5, "follow": follow})
    book.minute = filled_at
    book.hold(leg(1, stop=90))
    book.minute = 4
    book.close(101, 106, 99)
    assert book.orders() == {f"stop at {stop}"}


@pytest.mark.parametrize(("follow", "stops"), [("closes", [90, 90, 90]), ("ticks", [92, 92, 92.5])])
def test_a_tick_moves_the_stop_only_if_the_book_follows_ticks(side: int, follow: str, stops: list[float]) -> None:
    book = Mirrored(side, exits={"stop_pct": 20, "trail_atr": 5, "follow": follow})
    book.hold(leg(1, stop=90))
    for number, (price, stop) in enumerate(zip((102, 102.49, 102.5), stops, strict=True), 1):
        book.minute += 0.1
        book.play(trade(book.minute, book.mirror(price), number))
        assert book.orders() == {f"stop at {stop}"}
    book.minute = 4
    book.close(102.5)
    assert book.orders() == {"stop at 92.5"}


@pytest.mark.parametrize(
    ("exits", "trail"),
    [
        ({"trail_atr": 3}, Trail(distance=Decimal(6))),
        ({"trail_atr": 3, "trail_after_atr": 2}, Trail(distance=Decimal(6), after_gain=Decimal(4))),
        ({"trail_pct": 7}, Trail(distance=Decimal(7), in_percent=True)),
        ({"trail_pct": 7, "trail_after_atr": 2}, Trail(distance=Decimal(7), in_percent=True, after_gain=Decimal(4))),
    ],
)
def test_a_stop_that_follows_ticks_states_each_of_its_trails(side: int, exits: dict[str, int], trail: Trail) -> None:
    book = Mirrored(side, exits={"stop_pct": 20, "follow": "ticks", **exits})
    book.want(leg(1, trail_pct=9))
    assert book.order("stop").trails == (Trail(distance=Decimal(9), in_percent=True), trail)
