"""The exits of a book move a stop in steps, and round it away from the market."""

import pytest

from tests.support.agents.mirrored import Mirrored
from tests.support.agents.stating import leg


@pytest.mark.parametrize(
    ("side", "exits", "close", "stop"),
    [
        (1, {"trail_pct": 10}, 100.55, 90),
        (1, {"trail_pct": 10}, 100.56, 90.5),
        (-1, {"trail_pct": 10}, 100.45, 90),
        (-1, {"trail_pct": 10}, 100.46, 90.5),
        (1, {"break_even_atr": 0.01}, 100.69, 90),
        (1, {"break_even_atr": 0.01}, 100.7, 100.2),
        (-1, {"break_even_atr": 0.01}, 100.68, 90),
        (-1, {"break_even_atr": 0.01}, 100.69, 100.19),
    ],
)
def test_a_stop_moves_once_there_is_room_for_a_quarter_of_an_atr(
    side: int, exits: dict[str, float], close: float, stop: float
) -> None:
    book = Mirrored(side, exits={"stop_pct": 20, **exits})
    book.hold(leg(1, stop=90))
    book.close(close)
    assert book.orders() == {f"stop at {stop}"}


@pytest.mark.parametrize(("close", "stop"), [(100.11, 90), (100.12, 90.1)])
def test_without_an_atr_a_stop_moves_by_a_thousandth_of_the_price_and_exits_in_atrs_wait(
    close: float, stop: float
) -> None:
    exits = {"stop_pct": 20, "trail_pct": 10, "trail_atr": 1, "break_even_atr": 0.01}
    book = Mirrored(1, exits=exits, features={"atr": 50})
    book.hold(leg(1, stop=90))
    book.close(close)
    assert book.orders() == {f"stop at {stop}"}
    assert len(book.alerts("atr_not_measured")) == 1
