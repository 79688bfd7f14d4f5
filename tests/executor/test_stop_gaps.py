"""Stops that are amended, attached or repeated, so that a position is not left without one. Time is virtual."""

from __future__ import annotations

from decimal import Decimal
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.placements import PlacementChanged
from quorum.testkit.venue.faults import Fault
from tests.agents.builders import BTC
from tests.connectors.venues.rigs import RIGS
from tests.executor.invariants import check_agreement
from tests.executor.test_duties import Case
from tests.executor.test_moved_stops import move_stop
from tests.executor.test_without_log import assert_logged, cut_off, fill
from tests.executor.world import World

D = Decimal


@pytest.mark.parametrize(
    ("fault", "orders"), [(None, 2), ("lost_after", 2), ("lost_before", 3), ("delayed", 3), ("rate_limit", 3)]
)
def test_a_stop_moves_in_place_or_else_is_replaced(fault: Fault | None, orders: int) -> None:
    case = Case().able(amends_stops=True).long()
    if fault:
        case.faults.inject(fault, "place")
    move_stop(case)
    case.run(5)
    case.cancel("stop", "moved")
    case.restart()
    case.run(2)
    assert (case.stops(), len(case.engine.orders)) == ([(2, 95)], orders)
    case.move(94)
    assert_logged(case)
    assert case.last("new") == "OrderFilled"


@pytest.mark.parametrize("is_hit", [False, True])
def test_an_amendment_that_the_log_lacks_sells_nothing_twice(is_hit: bool) -> None:
    case = Case("margin").able(amends_stops=True).long()
    case.dies_before = lambda event: isinstance(event, PlacementChanged) and bool(event.order)
    move_stop(case)
    case.move(94 if is_hit else 100)
    case.restart()
    assert_logged(case)
    assert (case.held(), case.stops()) == ((0, []) if is_hit else (2, [(2, 95)]))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["bybit", "bybit-spot", "kraken", "okx"])
def test_no_stop_is_taken_down_to_grow_or_to_move(name: str) -> None:
    with RIGS[name]() as rig:
        world, orders = World(rig.engine, rig.venue, rig.wait), rig.engine.orders
        world.run(1)
        world.want("long", max_quantity=D(6), stop_price=4900.0, limit_price=4950.0)
        world.run(1)
        for _ in range(4):
            rig.engine.fill(orders[1], D(1))
            world.run(20, 10)
        check_agreement(world)
        if rig.market.kind == "spot":
            old = next(each for each in world.written(OrderRequested) if each.role == "stop")
            world.orders.append(replace(old, id="new", replaces=old.id, trigger_price=D(4920)))
            world.execute()
        at = 4920 if rig.market.kind == "spot" else 4900
        stops = [(each.status, each.left, each.placement.trigger_price) for each in list(orders.values())[1:]]
        assert stops == [("open", 2, at), ("open", 1, at), ("open", 1, at)]


@pytest.mark.slow
def test_an_attached_stop_trades_while_no_executor_runs() -> None:
    with RIGS["okx"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        world.want("long", max_quantity=D(2), stop_price=4900.0, limit_price=4950.0)
        world.run(1)
        rig.move(4940)
        rig.move(4890)
        assert (len(rig.engine.fills), rig.engine.position(world.key)) == (2, 0)
        world.restart()
        world.run(30, 5)
        check_agreement(world)


@pytest.mark.parametrize("event", ["nothing", "partial fill", "moved", "not attached"])
def test_an_entry_with_an_attached_stop_ends_up_with_the_right_one(event: str) -> None:
    case = Case("perpetual").able(attaches_stops=True)
    cut_off(case)
    case.restart()
    entry = case.engine.orders[1]
    assert entry.placement.stop_price == 90
    if event == "partial fill":
        fill(case, "0.5")
    elif event == "moved":
        move_stop(case)
        case.cancel("stop", "moved")
    elif event == "not attached":
        entry.placement = replace(entry.placement, stop_id="")
    case.run(12)
    case.engine.fill(entry)
    assert_logged(case)
    assert case.stops() == [(2, 95 if event == "moved" else 90)]


def test_no_stop_is_attached_that_could_close_another_entrys_position() -> None:
    case = Case("perpetual").able(attaches_stops=True).long()
    case.stop("near", 95, "second")
    case.order("second", limit_price=D(99))
    assert not case.engine.orders[3].placement.stop_id


@pytest.mark.parametrize(("kind", "coins"), [("margin", 0), ("spot", 5)])
def test_a_stop_is_not_repeated_where_two_could_both_trade(kind: str, coins: int) -> None:
    case = Case(kind, coins, other_holdings={BTC: D(coins)}).able()
    case.order()
    case.faults.inject("delayed", "place")
    case.stop()
    assert_logged(case)
    assert len(case.engine.orders) == 2


def test_a_stop_that_locks_the_coins_unseen_closes_nothing() -> None:
    case = Case()
    case.order()
    case.faults.inject("lost_after", "place")
    vars(case.venue)["find"], case.engine.hide_ns = Mock(return_value=None), 9 * 10**9
    case.stop()
    case.run(8)
    del vars(case.venue)["find"]
    assert_logged(case)
    assert (case.held(), case.stops()) == (2, [(2, 90)])


@pytest.mark.parametrize(("kind", "left"), [("spot", [(2, 90)]), ("perpetual", [])])
def test_an_exit_takes_the_repeated_stop_down_only_when_it_can_trade(kind: str, left: list[tuple[int, int]]) -> None:
    case = Case(kind)
    case.order()
    case.faults.inject("lost_before", "place")
    case.stop()
    case.run(1)
    case.exit()
    assert (case.stops(), bool(case.held())) == (left, bool(left))
    assert_logged(case)
    assert not case.held()
