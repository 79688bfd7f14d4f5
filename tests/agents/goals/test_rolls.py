"""A futures roll moves the position with its prices, and ends if the position would have ended in between."""

from typing import Any

import pytest

from quorum.schemas.events.targets import Leg
from tests.support.agents.builders import bar, clock, pause, resume
from tests.support.agents.derivatives import FAR, NEAR, future
from tests.support.agents.mirrored import Mirrored, both_sides, trim
from tests.support.agents.stating import leg
from tests.support.agents.trading import LOOSE_LIMITS

pytestmark = both_sides


def closing(side: int, *legs: Leg, multiplier: int = 50, adds: int = 0, **sections: Any) -> Mirrored:
    """Return a book whose roll has just begun, in minute 20. The next contract costs 103 and the old one 100."""
    contracts = [future(NEAR, 30, roll_to=FAR), future(FAR, 900, multiplier=multiplier)]
    book = Mirrored(side, contracts, risk=LOOSE_LIMITS | {"order_pct": None}, **sections)
    book.hold(*legs)
    for _ in range(adds):
        book.fill("entry")
    book.minute = 20
    book.play(bar(19, 100.0, key=NEAR), bar(19, book.mirror(103), key=FAR), clock(19), clock(20))
    book.key = FAR
    return book


@pytest.mark.parametrize(("multiplier", "times"), [(50, 1), (25, 2)])
def test_a_roll_keeps_the_value_of_a_ladder_and_moves_its_prices_by_the_spread(
    side: int, multiplier: int, times: int
) -> None:
    book = closing(side, leg(1, stop=90, take_profit=120), trim(0.4, 110, stop=99), multiplier=multiplier)
    assert book.orders("exit") == {"exit 4", "exit 6"}, "the trim's 6 are sent when its cancel has been answered"
    book.fill("exit")
    book.fill("exit")
    book.fill("entry", 103)
    assert book.orders() == {"stop at 93", "take_profit at 123", f"exit {6 * times} at 113"}
    book.fill("exit", 113)
    assert book.orders() == {"stop at 102", "take_profit at 123"}


def test_a_stop_in_percent_counts_from_the_first_entry_plus_the_spread(side: int) -> None:
    book = closing(side, leg(1))
    book.fill("exit")
    book.fill("entry", 108)
    book.want(leg(1, stop_pct=10))
    assert book.orders() == {f"stop at {book.mirror(book.mirror(103) * (1 - side / 10)):g}"}


@pytest.mark.parametrize(("extreme", "entered"), [(93, 0), (93.01, 10), (123, 0), (122.99, 10)])
def test_a_waiting_roll_ends_if_a_bar_touches_the_stop_or_the_take_profit(
    side: int, extreme: float, entered: int
) -> None:
    book = closing(side, leg(1, stop=90, take_profit=120))
    book.play(pause(20))
    book.fill("exit")
    book.close(103, extreme)
    book.close(103)
    book.play(resume(22))
    assert book.total("entry") == entered


@pytest.mark.parametrize("minute", [19.5, 20])
def test_a_bar_from_before_the_roll_does_not_end_it(side: int, minute: float) -> None:
    book = closing(side, leg(1, stop=90))
    book.minute = minute - 1
    book.close(103, 80)
    book.minute = 20
    book.fill("exit")
    assert book.total("entry") == 10


@pytest.mark.parametrize(("minutes", "entered"), [(18, 0), (19, 10)])
def test_a_waiting_roll_ends_at_the_time_limit_of_its_position(side: int, minutes: int, entered: int) -> None:
    book = closing(side, leg(1), exits={"max_hold_min": minutes})
    book.play(pause(20))
    book.fill("exit")
    book.minute = 22
    book.play(resume(22))
    assert book.total("entry") == entered


def test_a_position_that_a_limit_order_opened_is_rolled_at_the_market_and_its_ladder_goes_on(side: int) -> None:
    book = closing(side, leg(0.4, 100), leg(1, 90), multiplier=25)
    book.fill("exit")
    assert book.orders() == {"entry 8", "entry 6 at 93"}


def test_an_add_after_a_roll_is_averaged_with_the_first_entry_plus_the_spread(side: int) -> None:
    book = closing(side, leg(0.5))
    book.fill("exit")
    book.fill("entry", 108)
    book.want(leg(1))
    book.fill("entry", 107)
    book.want(leg(1, stop_pct=10))
    assert book.orders() == {f"stop at {book.mirror(book.mirror(105) * (1 - side / 10)):g}"}


@pytest.mark.parametrize("fills", [["10"], ["4", "6"]])
def test_a_position_with_an_add_keeps_its_entry_price_however_its_roll_fills(side: int, fills: list[str]) -> None:
    book = closing(side, leg(0.5), leg(1, 100), adds=1)
    book.fill("exit")
    for quantity in fills:
        book.fill("entry", 108, quantity)
    assert book.desk.instruments[FAR].entry_price() == book.mirror(103)


def test_a_roll_that_has_entered_in_part_counts_as_that_part(side: int) -> None:
    book = closing(side, leg(1), trim(0.4, 110))
    book.fill("exit")
    book.fill("exit")
    book.fill("entry", 103, "5")
    assert book.orders("exit") == {"exit 1 at 113"}
