"""Managed positions, one event at a time. Each starts with 100 units at 100, an ATR of 2 and a stop 10 away."""

from collections.abc import Iterable
from contextlib import AbstractContextManager
from decimal import Decimal
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import asdict

from quorum.agents.goals.exits import _exit_function
from quorum.agents.goals.moves import ANY_PRICE, NO_PRICE, Close, Move, OpenPosition, Tighten
from quorum.schemas.book.exits import EXITS, ExitSettings
from quorum.schemas.errors import BookError, StoppedError
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, TradeConfirmed, TradeDeclined
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import ConfirmationRequested, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import accepted, canceled, filled, rejected, vote
from tests.support.agents.builders import BTC, backlog, bar, clock, make_book, make_input
from tests.support.agents.position import TRAIL, Position, sent
from tests.support.agents.scene import all_of, cancels, only
from tests.support.agents.trading import orders_in, refuse_all


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("exits", "action", "prices", "orders"),
    [
        (TRAIL, "BUY", [100.49], []),
        (TRAIL, "BUY", [100.5], ["trailing stop 90.5"]),
        (TRAIL, "BUY", [100.51], ["trailing stop 90.51"]),
        (TRAIL, "BUY", [104, 96, 104.49, 105], ["trailing stop 94", "trailing stop 95"]),
        (TRAIL, "SELL", [99.51, 105], []),
        (TRAIL, "SELL", [99.5], ["trailing stop 109.5"]),
        (TRAIL | {"trail_after_atr": 2}, "BUY", [103.99], []),
        (TRAIL | {"trail_after_atr": 2}, "BUY", [104], ["trailing stop 94"]),
        (TRAIL | {"trail_pct": 5}, "BUY", [102], ["trailing stop 96.9"]),
        ({"trail_pct": 5}, "SELL", [98], ["trailing stop 102.9"]),
        ({"break_even_atr": 1}, "BUY", [101.99], []),
        ({"break_even_atr": 1}, "BUY", [102, 108], ["break even stop 100.2"]),
        ({"break_even_atr": 1}, "SELL", [97.99], ["break even stop 99.81"]),
        ({"break_even_atr": 0.01}, "BUY", [100.1], []),
        ({"max_hold_min": 2}, "BUY", [100], []),
        ({"max_hold_min": 2}, "BUY", [100] * 5, ["time exit 100"]),
    ],
)
def test_prices_in_orders_out(
    exits: dict[str, Any], action: str, prices: list[float], orders: list[str], *, restarts: bool
) -> None:
    position = Position(exits, action)
    found = []
    for price in prices:
        if restarts:
            position.restart()
        found += position.trade_at(price)
    assert found == orders
    assert not all_of(AlertRaised, position.emitted)


def test_the_desk_decides_at_the_first_close_that_reaches_a_level_and_at_no_high() -> None:
    bars = [bar(5 + i, close, 120.0, 99.0) for i, close in enumerate((100.0, 100.49, 100.5))]
    assert [*map(Position(TRAIL).is_quiet, bars)] == [True, True, False]


# Levels in percent


@pytest.mark.parametrize(
    ("exits", "action", "levels"),
    [
        ({"stop_pct": 5}, "BUY", {"stop": 95}),
        ({"stop_pct": 5}, "SELL", {"stop": 105}),
        ({"stop_pct": 20}, "BUY", {"stop": 90}),
        ({"take_profit_pct": 150}, "BUY", {"stop": 90, "take_profit": 250}),
        ({"take_profit_pct": 99}, "SELL", {"stop": 110, "take_profit": 1}),
        ({"take_profit_pct": 100}, "SELL", {"stop": 110}),
    ],
)
def test_levels_in_percent_count_from_the_fill_and_the_nearest_stop_wins(
    exits: dict[str, Any], action: str, levels: dict[str, int]
) -> None:
    orders = Position(exits, action).desk.instrument_list[0].orders.protective.values()
    assert {order.params.role: order.level.price for order in orders if order.level} == levels


def test_new_levels_leave_an_open_position_as_it_is_and_say_so() -> None:
    position = Position({"stop_pct": 5})
    answers = position.use(ExitSettings(stop_pct=1))
    assert (only(AlertRaised, answers).severity, sent(answers + position.at(100))) == ("warning", [])


# Replacing a stop


def test_the_old_stop_is_canceled_once_the_new_one_is_accepted_and_moves_wait_for_that() -> None:
    position = Position(TRAIL)
    new = only(OrderRequested, position.at(102) + position.at(104) + position.at(103))
    assert (new.replaces, cancels(position.emitted)) == (position.stop.id, set())
    answers = position.send(accepted(new, 7))
    assert (cancels(answers), sent(answers)) == ({position.stop.id}, ["trailing stop 94"])


def test_a_rejected_stop_leaves_the_old_one_and_is_tried_again_later() -> None:
    position = Position(TRAIL)
    refuse_all(position, position.at(102))
    assert only(AlertRaised, position.emitted).code == "level_not_moved"
    assert (sent(position.send(clock(5.03))), cancels(position.emitted)) == ([], set())
    assert only(OrderRequested, position.at(100)).replaces == position.stop.id


def test_the_stop_is_restored_if_both_end() -> None:
    position = Position(TRAIL)
    new = only(OrderRequested, position.at(102))
    assert position.send(canceled(position.stop, 5)) == []
    assert only(OrderRequested, position.send(rejected(new))).trigger_price == 92


def test_a_moved_stop_that_the_venue_cancels_returns_at_its_new_price() -> None:
    position = Position(TRAIL)
    new = only(OrderRequested, position.at(102))
    assert sent(position.send(accepted(new), canceled(new))) == ["trailing stop 92"]


def test_the_new_stop_is_canceled_if_the_old_one_wins_the_race() -> None:
    position = Position(TRAIL)
    new = only(OrderRequested, position.at(102))
    assert cancels(position.send(filled(position.stop, 90, minutes=5), accepted(new))) == {new.id}


def test_an_exit_closes_what_a_stop_left_when_its_cancel_interrupted_it() -> None:
    position = Position(TRAIL)
    position.trade_at(102)
    assert sent(position.send(filled(position.stop, 90, "30", 5), canceled(position.stop, 5))) == ["early exit 70"]


def test_a_trailing_stop_locks_its_side_until_the_next_vote() -> None:
    position = Position(TRAIL)
    new = only(OrderRequested, position.at(102))
    position.send(accepted(new), canceled(position.stop, 5), filled(new, 92))
    assert sent(position.at(100)) == []
    assert "entry 100" in sent(position.send(vote(6, "BUY")))


def test_a_vote_during_a_time_exit_does_not_enter_again() -> None:
    position = Position({"max_hold_min": 1})
    order = only(OrderRequested, position.at(100))
    assert sent(position.send(vote(5, "BUY"), filled(order, 100)) + position.at(100)) == []


# Parts and adds


def test_only_the_rest_of_a_part_is_requested_again() -> None:
    position = Position({})
    part = only(OrderRequested, position.resized(37.5))
    assert sent(position.send(filled(part, 100, "10"), canceled(part))) == ["scale out 15"]


def test_the_kill_switch_does_not_rely_on_a_partial_exit() -> None:
    position = Position({})
    part = only(OrderRequested, position.resized(37.5))
    assert sent(position.command(KillSwitchPulled)) == ["exit 75"]
    assert sent(position.send(rejected(part))) == ["exit 25"]


@pytest.mark.parametrize(("limit", "orders"), [(10, []), (11, ["stop 90", "entry 1"]), (17, ["stop 90", "entry 50"])])
def test_an_add_gets_only_the_room_that_the_position_leaves(limit: float, orders: list[str]) -> None:
    assert sent(Position({}, max_position_pct=limit).resized(75, 110)) == orders


def test_a_stop_that_trades_cancels_an_add() -> None:
    position = Position({})
    add = orders_in(position.resized(75))["entry"]
    assert add.id in cancels(position.send(filled(position.stop, 90, "1", 5)))


@pytest.mark.parametrize(("is_stopped", "orders"), [(False, ["stop 90", "entry 50"]), (True, [])])
def test_confirmation_counts_the_whole_position_and_lapses_with_it(orders: list[str], *, is_stopped: bool) -> None:
    position = Position({}, confirm_above_notional=12_000)
    asked = only(ConfirmationRequested, position.resized(75))
    position.send(*[filled(position.stop, 90, "1", 5)] * is_stopped)
    assert sent(position.command(TradeConfirmed, confirmation=asked.id)) == orders


def test_after_a_backlog_the_stop_follows_the_best_close() -> None:
    position = Position(TRAIL)
    position.send(backlog(4, 7))
    assert [*map(position.trade_at, (101, 110, 102))] == [[], [], ["trailing stop 100"]]


def test_a_halted_book_manages_its_position() -> None:
    position = Position(TRAIL | {"max_hold_min": 3})
    position.command(BookPaused)
    orders = [order for price in (101, 102, 102) for order in position.trade_at(price)]
    assert orders == ["trailing stop 91", "trailing stop 92", "time exit 100"]


def test_a_halted_book_adds_nothing() -> None:
    position = Position({})
    position.command(BookPaused)
    assert only(TradeRejected, position.resized(75)).adds


# A rule's changes


@pytest.mark.parametrize(
    ("percents", "low", "orders"),
    [
        ([50], 99.01, ["rule stop 90.01"]),
        ([60, 60], 99, ["stop 90", "entry 20"]),
        ([40, 40], 99, ["scale out 20"]),
        ([100, 25], 99, ["stop 90", "entry 100", "scale out 150"]),
        ([50], 99.5, ["rule stop 90.5"]),
        ([50], 95, []),
    ],
)
def test_the_book_follows_its_rule(percents: list[float], low: float, orders: list[str]) -> None:
    position = Position({})
    assert [o for each in percents for o in position.trade_at(100, low=float(low), volume=float(each))] == orders


def test_a_book_may_leave_out_small_resizes() -> None:
    position = Position({})
    position.use(ExitSettings(min_resize_pct=10))
    assert [position.trade_at(100, low=99.0, volume=each) for each in (59.9, 40.1, 40.0)] == [[], [], ["scale out 20"]]


def test_a_rule_that_wants_almost_nothing_keeps_the_smallest_position() -> None:
    position = Position({})
    position.trade_at(100, low=99.0, volume=1e-6)
    assert 0 < position.held() < 1


def test_a_declined_add_leaves_the_rules_position_open() -> None:
    position = Position({}, confirm_above_notional=12_000)
    asked = only(ConfirmationRequested, position.at(100, low=99.0, volume=100.0))
    assert sent(position.command(TradeDeclined, confirmation=asked.id)) == []


# Settings


def test_a_wider_trail_does_not_loosen_the_stop() -> None:
    position = Position(TRAIL)
    position.trade_at(104)
    assert sent(position.use(ExitSettings(trail_atr=8)) + position.at(110)) == []
    assert sent(position.at(111)) == ["trailing stop 95"]


def test_a_replacement_is_finished_after_exits_are_turned_off() -> None:
    position = Position(TRAIL)
    new = only(OrderRequested, position.at(104))
    position.use(ExitSettings())
    assert cancels(position.send(accepted(new))) == {position.stop.id}


def test_a_position_from_before_exits_keeps_its_stop_and_says_so() -> None:
    position = Position({"trail_atr": None})
    assert only(AlertRaised, position.use(ExitSettings(trail_atr=1))).code == "exits_apply_later"
    assert sent(position.at(110)) == []


@pytest.mark.parametrize(
    ("exits", "strategy", "advice"),
    [
        (TRAIL, {"stop_atr": None}, "set exits.stop_pct"),
        ({"trail_after_atr": 1}, {}, "no effect without a trailing stop"),
    ],
)
def test_contradictions_are_refused(exits: dict[str, Any], strategy: dict[str, Any], advice: str) -> None:
    with pytest.raises(BookError, match=advice):
        make_book(exits=exits, strategy={"stop_atr": 5} | strategy)


OWN = {"max_hold_min": 1}
"""The setting whose exit `own_exit` replaces."""


def own_exit(*moves: Move) -> AbstractContextManager[object]:
    """Replace an exit by one that yields these moves from the first price after the entry."""

    def own(current: OpenPosition, _: object) -> Iterable[Move]:
        return moves if current.now > current.position.opened_at else [Close(NO_PRICE, "", current.now + 1)]

    replaced = EXITS["max_hold_min"].function
    return mock.patch(
        "quorum.agents.goals.exits._exit_function", lambda path: own if path == replaced else _exit_function(path)
    )


@pytest.mark.parametrize("move", [Tighten(ANY_PRICE, Decimal(95)), Close(ANY_PRICE, "why")])
def test_no_order_has_an_unknown_kind_of_exit(move: Any) -> None:
    with own_exit(move._replace(kind="creeping")), pytest.raises(StoppedError, match="creeping"):
        Position(OWN).at(101)


def test_every_amount_that_an_exit_remembers_follows_a_split() -> None:
    position = Position(TRAIL)
    opened = position.desk.instrument_list[0].trade
    assert opened
    assert opened.exit_state
    before = {name: value for name, value in asdict(opened.exit_state).items() if isinstance(value, Decimal)}
    position.send(make_input(CorporateActionTaken, 4.5, BTC, action="split", per_share=2.0))
    for name, value in before.items():
        assert getattr(opened.exit_state, name) == value / 2 != 0, name
