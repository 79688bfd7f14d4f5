"""What a book still wants after its orders have filled, have ended or were refused."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import DECLINED, NO_CASH, PASSED, OrderRole, PositionAdjusted
from quorum.schemas.events.targets import Leg, Unit
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, at, clock, kill, make_input, pause, resume
from tests.support.agents.mirrored import Mirrored, both_sides, trim
from tests.support.agents.scene import all_of
from tests.support.agents.stating import leg

pytestmark = both_sides
IN_PERCENT = {"order_quantity": None, "order_pct": 1}


def endings(book: Mirrored) -> list[str]:
    """Return the reasons for which the desk has logged that the strategy is flat."""
    return [x.reason for x in all_of(PositionWanted, book.emitted) if not x.position]


@pytest.mark.parametrize(
    ("role", "price", "why"),
    [("stop", 90, "its stop"), ("take_profit", 120, "take-profit"), ("exit", 110, "limit exit")],
)
def test_what_closes_a_position_ends_its_ladder_and_is_logged(side: int, role: OrderRole, price: int, why: str) -> None:
    book = Mirrored(side)
    book.hold(leg(0.5, stop=90, take_profit=120), leg(1, 95), trim(0, 110))
    book.fill(role, price)
    book.close(100)
    assert not book.orders()
    assert [why in reason for reason in endings(book)] == [True]


def test_a_stop_entry_on_the_other_side_outlives_the_stop(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(1, stop=95))
    book.want(leg(-1, trigger=90))
    book.fill("stop", 95)
    assert book.orders() == {"entry 10 at 90"}
    assert not endings(book)


def test_a_declined_reversal_still_leaves_at_its_trigger(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(1, stop=90))
    book.want(leg(-1, trigger=95))
    book.cancel(DECLINED)
    book.close(100)
    assert book.orders() == {"stop at 95"}


def test_the_stop_entry_that_fills_first_keeps_its_ladder_and_ends_the_other_side(side: int) -> None:
    book = Mirrored(side)
    book.want(leg(0.5, trigger=105, stop=98), leg(1, trigger=110), leg(-0.7, trigger=95))
    book.fill("entry", 105)
    assert book.orders() == {"entry 5 at 110", "stop at 98"}


@pytest.mark.parametrize(("price", "left"), [(95, set()), (90, {"entry 3 at 95"})])
def test_a_declined_step_takes_the_larger_ones_with_it(side: int, price: int, left: set[str]) -> None:
    book = Mirrored(side)
    book.hold(leg(0.2), leg(0.5, 95), leg(0.9, 90), leg(1, 85))
    book.cancel(DECLINED, price)
    book.close(100)
    assert book.orders() == left


@pytest.mark.parametrize(
    ("reason", "unit", "part", "orders", "why"),
    [
        ("", "fraction", None, {"entry 12.5"}, []),
        (PASSED, "fraction", None, set(), ["had passed"]),
        (PASSED, "weight", None, {"entry 12.5"}, []),
        (DECLINED, "fraction", None, set(), ["was rejected"]),
        (DECLINED, "fraction", "4", set(), []),
        (NO_CASH, "fraction", None, {"entry 12.5"}, []),
        (NO_CASH, "fraction", "4", set(), []),
    ],
)
def test_the_rest_of_a_market_entry_is_sized_again_or_dropped(
    side: int, reason: str, unit: Unit, part: str | None, orders: set[str], why: list[str]
) -> None:
    book = Mirrored(side, risk=IN_PERCENT)
    book.want(leg(1 if unit == "fraction" else 0.01), unit=unit)
    if part:
        book.fill("entry", 100, part)
    book.close(book.mirror(80))
    book.cancel(reason)
    book.close(book.mirror(80))
    assert book.orders() == orders
    assert all(words in logged for words, logged in zip(why, endings(book), strict=True))


@pytest.mark.parametrize("steps", [(leg(1),), (leg(1, 99),)])
def test_an_entry_that_the_balance_cut_short_counts_as_complete(side: int, steps: tuple[Leg, ...]) -> None:
    book = Mirrored(side)
    book.want(*steps, trim(0.25, 110))
    book.fill("entry", 99, "4")
    book.cancel(NO_CASH)
    assert book.total("exit") == 3

    book.want(*steps, trim(0.25, 111))
    assert book.orders() == {"exit 3 at 111"}


def test_a_resting_entry_that_the_venue_cancels_returns_with_its_quantity(side: int) -> None:
    book = Mirrored(side, risk=IN_PERCENT)
    book.want(leg(1, 70))
    before = book.orders()
    book.close(book.mirror(80))
    book.cancel()
    book.close(book.mirror(80))
    assert book.orders() == before != set()


def test_after_a_pause_an_unfilled_entry_is_sized_at_the_new_price(side: int) -> None:
    book = Mirrored(side, risk=IN_PERCENT)
    book.want(leg(1))
    book.play(pause(4))
    book.close(book.mirror(80))
    book.play(resume(5))
    assert book.orders() == {"entry 12.5"}


def test_a_ladder_that_the_kill_switch_closed_starts_again_from_its_first_step(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(0.2), leg(0.5, 95), leg(1, 90))
    book.fill("entry", 95)
    book.play(kill(4))
    book.fill("exit")
    book.play(resume(4))
    assert book.orders() == {"entry 2", "entry 3 at 95", "entry 5 at 90"}


@pytest.mark.parametrize("first", [leg(0.5), leg(0.5, trigger=105)])
def test_at_its_time_limit_a_target_closes_its_position_and_enters_no_more(side: int, first: Leg) -> None:
    book = Mirrored(side)
    book.want(first, leg(1, trigger=110), until=at(6))
    book.fill("entry", 105)
    book.play(clock(5.99))
    assert book.orders() == {"entry 5 at 110"}
    book.minute = 6
    book.play(clock(6))
    assert book.orders() == {"exit 5"}


def test_what_a_fee_in_the_coin_takes_is_not_bought_back(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(0.5), leg(1, 95), trim(0.25, 110))
    book.play(make_input(PositionAdjusted, 4, BTC, quantity=Decimal(-side), price=Decimal(100), reason="fee"))
    assert book.orders() == {"entry 5 at 95", "exit 2 at 110"}


def test_a_limit_exit_grows_with_each_part_of_the_entry(side: int) -> None:
    book = Mirrored(side)
    book.want(leg(0.8), trim(0.2, 110))
    for part, closes in ("3", 1), ("2", 3), ("3", 6):
        book.fill("entry", 100, part)
        assert book.total("exit") == closes


def test_a_limit_exit_sets_its_stop_once_it_has_filled_and_is_not_bought_back(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(1, stop=90), trim(0.6, 110, stop=95), trim(0.1, 120, stop=99))
    book.fill("exit", 110, "1")
    assert book.orders() == {"exit 3 at 110", "exit 5 at 120", "stop at 90"}
    book.fill("exit", 110)
    assert book.orders() == {"exit 5 at 120", "stop at 95"}


@pytest.mark.parametrize(("exit_leg", "price"), [(leg(0.5), 100), (trim(0.5, 110), 110)])
@pytest.mark.parametrize(("part", "closes"), [("2", 6), ("5", 3)])
def test_a_reduced_position_counts_as_what_is_left_of_it(
    side: int, exit_leg: Leg, price: int, part: str, closes: int
) -> None:
    book = Mirrored(side)
    book.hold(leg(1))
    book.want(exit_leg)
    book.fill("exit", price, part)
    book.want(trim(0.2, 120))
    assert book.total("exit") == closes


def test_a_position_whose_exit_has_begun_is_closed_before_its_side_is_entered_again(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(1))
    book.want(leg(0))
    book.fill("exit", 100, "4")
    book.want(leg(1))
    assert book.orders() == {"exit 6"}
    book.fill("exit")
    assert book.orders() == {"entry 10"}


def test_a_weight_that_returns_keeps_what_its_exit_has_left(side: int) -> None:
    book = Mirrored(side)
    book.want(leg(0.01), unit="weight")
    book.fill("entry")
    book.want(leg(0), unit="weight")
    book.fill("exit", 100, "4")
    book.want(leg(0.01), unit="weight")
    assert book.orders() == {"entry 4"}


@pytest.mark.parametrize(
    ("settings", "levels", "widest"),
    [
        ({}, {}, 80),
        ({"exits": {"stop_pct": 5}}, {}, 95),
        ({"strategy": {"stop_atr": 3}}, {}, 94),
        ({"strategy": {"stop_atr": 3}, "exits": {"stop_pct": 8}}, {}, 94),
        ({}, {"trail_pct": 4}, 96),
    ],
)
def test_a_rule_can_widen_its_stop_only_as_far_as_the_settings_and_its_trail_allow(
    side: int, settings: dict[str, Any], levels: dict[str, float], widest: int
) -> None:
    book = Mirrored(side, **settings)
    book.hold(leg(1, stop=98, **levels))
    assert book.orders() == {"stop at 98"}
    book.want(leg(1, stop=80))
    assert book.orders() == {f"stop at {widest}"}


def test_levels_in_percent_follow_the_average_price_after_an_add(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(0.5, stop_pct=10, take_profit_pct=20))
    book.want(leg(1, stop_pct=10, take_profit_pct=20))
    book.fill("entry", book.mirror(104))
    stop = book.mirror(102 - side * 10.2)
    take_profit = book.mirror(102 + side * 20.4)
    assert book.orders() == {f"stop at {stop:g}", f"take_profit at {take_profit:g}"}


@pytest.mark.parametrize("first", [leg(0.5), leg(0.5, stop=80)])
def test_the_stop_of_a_step_protects_the_whole_position_from_its_first_fill(side: int, first: Leg) -> None:
    book = Mirrored(side)
    book.hold(first, leg(1, 95, stop=90))
    book.fill("entry", 95, "1")
    assert book.orders() == {"entry 4 at 95", "stop at 90"}


def test_a_signal_that_has_recalled_an_exit_gets_its_own_entry_if_the_old_stop_fills(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(1, stop=90))
    book.want(leg(0))
    book.send(wants(4, side))
    book.fill("stop", 90)
    assert book.orders() == {"entry 10"}


@pytest.mark.parametrize(("wanted", "left"), [(0, "exit 6"), (0.5, "entry 4")])
def test_an_exit_that_fills_in_part_before_its_cancel_arrives_goes_on_only_if_it_was_to_close_everything(
    side: int, wanted: float, left: str
) -> None:
    book = Mirrored(side)
    book.hold(leg(1, stop=90))
    book.want(leg(wanted))
    book.send(wants(4, side))
    book.fill("exit", 100, "4")
    assert book.orders() == {left, "stop at 90"}


def test_a_position_that_a_reverse_split_pays_out_is_not_entered_again(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(0.05))
    book.play(make_input(CorporateActionTaken, 4, BTC, action="split", per_share=0.001))
    book.close(book.mirror(100_000))
    assert not book.orders()
    assert ["was closed" in reason for reason in endings(book)] == [True]


def test_a_step_that_risk_cuts_lowers_the_steps_above_it(side: int) -> None:
    book = Mirrored(side, risk={"max_order_notional": 300})
    book.want(leg(0.5), leg(0.7, trigger=105))
    assert book.orders() == {"entry 3", "entry 2 at 105"}
