"""Stops that are amended, attached or repeated, so that a position is not left without one. Time is virtual."""

from copy import copy
from decimal import Decimal
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from quorum.agents.executor.core import unsafe_to_leave
from quorum.projection.resting_orders import RestingPlacement, resting, track
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.streams.workers.executor.live_executor import wind_down
from quorum.testkit.venue.faults import Fault
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, move_stop
from tests.support.agents.executor.invariants import check_agreement, is_protected
from tests.support.agents.executor.without_log import assert_logged, cut_off, fill, stand_by
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rigs import RIGS

D = Decimal
ATTACHING = ["okx", "hyperliquid", "alpaca"]


def covered(world: World) -> Decimal:
    return sum((each.left for each in world.engine.open_orders() if each.placement.order_type == "stop"), D(0))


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


@pytest.mark.parametrize("ability", ["amends_stops", "attaches_stops"])
def test_the_log_shows_which_stop_rests(ability: str) -> None:
    def shown() -> list[Decimal]:
        placements: dict[str, RestingPlacement] = {}
        for event in case.written(Event):
            if isinstance(event, PlacementStarted | PlacementChanged | OrderFilled):
                track(placements, event)
        return [resting(placements, order) for order in ("stop", "new")]

    case = Case().able(**{ability: True}).long()
    assert shown() == [2, 0]
    move_stop(case)
    case.run(5)
    assert shown() == [0, 2]


@pytest.mark.parametrize("is_hit", [False, True])
def test_an_amendment_that_the_log_lacks_sells_nothing_twice(is_hit: bool) -> None:
    case = Case("margin").able(amends_stops=True).long()
    case.dies_before = lambda event: isinstance(event, PlacementChanged) and bool(event.order)
    move_stop(case)
    case.move(94 if is_hit else 100)
    case.restart()
    assert_logged(case)
    assert (case.held(), case.stops()) == ((D(0), []) if is_hit else (D(2), [(2, 95)]))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["bybit", "bybit-spot", "kraken", "okx"])
def test_no_stop_is_taken_down_to_grow_or_to_move(name: str) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        orders = rig.engine.orders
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
        assert stops == [("open", D(size), D(at)) for size in (2, 1, 1)]


@pytest.mark.slow
@pytest.mark.parametrize("name", ATTACHING)
@pytest.mark.parametrize("filled", [2, 1])
def test_an_attached_stop_waits_for_its_entry_and_makes_way_for_the_exit(name: str, filled: int) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        engine = rig.engine
        world.run(1)
        world.want("short", max_quantity=D(2), stop_price=5100.0, limit_price=5050.0)
        world.run(30, 10)
        assert [each.stop_price for each in world.written(PlacementStarted)] == [5100]
        engine.fill(engine.orders[1], D(filled))
        world.run(30, 10)
        world.restart()
        world.run(30, 10)
        _, stop = engine.orders.values()
        assert (stop.status, stop.left, stop.placement.trigger_price) == ("open", D(filled), D(5100))
        world.want("flat")
        world.run(5)
        assert (engine.position(world.key), engine.resting) == (D(0), {})
        check_agreement(world)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ib", "metatrader"])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_broker_gets_a_delayed_stop_again_only_from_the_process_that_sent_it(name: str, restarts: bool) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        world.want("long", max_quantity=D(2), stop_price=4900.0, limit_price=4950.0, take_profit_price=5200.0)
        world.run(1)
        rig.move(4940)
        rig.faults.inject("delayed", "place")
        world.run(1)
        if restarts:
            world.restart()
        world.run(1)
        assert is_protected(world, world.key) != restarts
        world.run(20, 5)
        assert [each.placement.order_type for each in rig.engine.orders.values()].count("stop") == 1
        check_agreement(world)


@pytest.mark.slow
@pytest.mark.parametrize("name", ATTACHING)
def test_an_attached_stop_trades_while_no_executor_runs(name: str) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        world.want("long", max_quantity=D(2), stop_price=4900.0, limit_price=4950.0)
        world.run(1)
        rig.move(4940)
        rig.move(4890)
        assert (len(rig.engine.fills), rig.engine.position(world.key)) == (2, D(0))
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


def test_an_attached_stop_that_locks_the_position_before_the_last_trade_is_listed_closes_nothing() -> None:
    case = Case("margin").able(attaches_stops=True, locks_position=True, is_one_sided=True)
    cut_off(case)
    fill(case, "1")
    fill(case, "1")
    # Alpaca's id is not ours.
    late = case.engine.fills.pop()
    vars(case.venue)["open_orders"] = Mock(return_value=[])
    case.restart()
    case.run(8)
    case.engine.fills.append(late)
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])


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
    vars(case.venue)["find"] = Mock(return_value=None)
    case.engine.hide_ns = 9 * 10**9
    case.stop()
    case.run(8)
    del vars(case.venue)["find"]
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["binance", "hyperliquid", "alpaca", "ib", "metatrader"])
def test_a_stop_whose_request_hangs_is_repeated_without_a_pause(name: str) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        world.want("long", max_quantity=D(2), stop_price=4900.0, limit_price=4950.0)
        world.run(1)
        rig.move(4940, depth=1)
        rig.hang_next_stop(is_timed=False)
        world.execute()
        assert world.driver
        assert world.driver.failure
        assert covered(world) == 1
        world.run(30, 10)
        check_agreement(world)


@pytest.mark.parametrize("kind", ["spot", "spot with OCO", "perpetual"])
@pytest.mark.parametrize("moves", [False, True])
def test_a_lost_stop_holds_up_neither_an_exit_nor_a_move(kind: str, moves: bool) -> None:
    case = Case(kind)
    case.order()
    case.faults.inject("lost_before", "place")
    case.stop()
    case.run(1)
    move_stop(case) if moves else case.exit()
    assert (case.stops(), case.held()) == (([(2, 95)], D(2)) if moves else ([], D(0)))
    assert_logged(case)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["binance", "binanceusdm", "kraken", "coinbase", "bybit", *ATTACHING])
def test_a_successors_unlogged_stop_is_found_by_its_trade(name: str) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        world.want("long", max_quantity=D(2), stop_price=4900.0, limit_price=4950.0)
        world.run(1)
        world.restart()
        world.run(1)
        rig.engine.fill(rig.engine.orders[1], D(1))
        rig.engine.cancel(rig.engine.orders[1])
        assert world.driver
        stand_by(world, world.driver.standby)
        rig.move(4890)
        assert not rig.engine.position(world.key)
        world.restart()
        world.run(30, 10)
        check_agreement(world)


@pytest.mark.parametrize("kind", ["spot", "spot with OCO", "perpetual", "margin"])
@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "delayed", "late_visibility"])
@pytest.mark.parametrize("price", [100, 89])
def test_the_stop_returns_beside_an_exit_in_doubt_unless_both_could_trade(kind: str, fault: Fault, price: int) -> None:
    case = Case(kind).long()
    case.faults.inject(fault, "place")
    case.exit()
    case.run(1)
    if case.held():
        assert covered(case) == (0 if kind == "margin" else 2)
    case.move(price)
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(0), [])


@pytest.mark.parametrize("lots", [1, 2])
def test_the_stop_returns_beside_a_lost_target_unless_it_could_close_another_entry(lots: int) -> None:
    case = Case("perpetual").long()
    if lots == 2:
        case.order("second")
    case.exit("take_profit", role="take_profit", order_type="take_profit", trigger_price=D(110), protects="entry")
    case.faults.inject("lost_before", "place")
    case.engine.set_price(BTC, D(111))
    case.run(5)
    assert (case.held(), covered(case)) == ((D(2), D(2)) if lots == 1 else (D(4), D(0)))
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(2 * lots - 2), [])


def test_no_stop_returns_beside_a_lost_exit_if_it_could_sell_the_owners_coins() -> None:
    case = Case(coins=5, other_holdings={BTC: D(5)}).long()
    case.faults.inject("lost_before", "place")
    case.exit()
    case.run(5)
    assert (case.held(), case.stops()) == (D(7), [])


def shut_down(case: Case) -> list[str]:
    def poll(wait_s: float) -> tuple[()]:
        case.advance(wait_s)
        return ()

    assert case.driver
    wind_down(case.driver, Mock(poll=poll), case.engine.clock)
    return unsafe_to_leave(case.driver.state)


@pytest.mark.parametrize("kind", ["spot", "perpetual", "margin"])
@pytest.mark.parametrize("fault", [None, "lost_before", "fill_during_cancel"])
def test_a_shutdown_leaves_no_entry_and_a_stop_for_all_that_has_filled(kind: str, fault: Fault | None) -> None:
    case = Case(kind)
    case.stop()
    case.order(limit_price=D(99))
    fill(case, "0.5")
    if fault:
        case.faults.inject(fault, "cancel")
    assert not shut_down(case)
    assert case.engine.orders[1].status != "open"
    assert sum(left for left, _ in case.stops()) == case.held()
    case.restart()
    assert_logged(case)


def test_a_shutdown_leaves_an_entry_that_has_no_stop_and_sends_no_other() -> None:
    case = Case()
    case.order("plain", limit_price=D(98))
    case.stop()
    case.order(limit_price=D(99))
    case.order("later", place_from=case.engine.clock() + 10**9)
    case.faults.inject("lost_before", "cancel")
    assert not shut_down(case)
    assert [each.status for each in case.engine.orders.values()] == ["open", "canceled"]


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
@pytest.mark.parametrize("fault", [None, "lost_before", "fill_during_cancel"])
def test_a_shutdown_needs_no_log(kind: str, fault: Fault | None) -> None:
    case = Case(kind)
    standby = cut_off(case)
    fill(case, "0.5")
    stand_by(case, standby)
    assert standby.unsafe_to_leave() == [BTC]
    if fault:
        case.faults.inject(fault, "cancel")
    standby.is_stopping = True
    stand_by(case, standby, 8)
    assert (standby.unsafe_to_leave(), covered(case)) == ([], case.held())
    assert case.engine.orders[1].status != "open"
    case.restart()
    assert_logged(case)


def test_a_shutdown_gives_up_on_a_venue_that_is_down() -> None:
    case = Case()
    case.stop()
    case.order(limit_price=D(99))
    case.faults.inject("maintenance", seconds=600)
    assert shut_down(case) == [BTC]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ib", "metatrader"])
@pytest.mark.parametrize("then", ["nothing", "hit", "successor"])
def test_a_broker_gets_stops_without_the_log_until_another_executor_may_have_come(name: str, then: str) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait, risk={"order_quantity": "6"})
        engine = rig.engine
        world.run(1)
        world.want("long", max_quantity=D(6), stop_price=4900.0, limit_price=4950.0)
        world.run(1)
        assert world.driver
        if then == "successor":
            other = copy(rig.venue)
            vars(other)["_session"] = "other"
            rig.dialect.restart() if name == "ib" else other.holdings()
        for _ in range(5):
            engine.fill(engine.orders[1], rig.market.lot_size)
            stand_by(world, world.driver.standby, 1)
            assert covered(world) == engine.position(world.key) * (then != "successor")
        stand_by(world, world.driver.standby)
        assert engine.orders[1].status == "canceled"
        rig.move(4890 if then == "hit" else 5000)
        world.restart()
        world.run(30, 5)
        assert covered(world) == engine.position(world.key) == 5 * rig.market.lot_size * (then != "hit")
        check_agreement(world)


@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "delayed", "late_visibility"])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("exits", [False, True])
def test_an_unlogged_stop_in_doubt_gets_no_twin_at_a_broker(fault: Fault, restarts: bool, exits: bool) -> None:
    case = Case("future with OCO").able(has_fence=True)
    driver = case.driver
    standby = cut_off(case)
    fill(case)
    case.faults.inject(fault, "place")
    while not case.faults.struck:
        stand_by(case, standby, 1)
    case.faults.inject("lost_before", "orders", times=7 * (fault == "lost_after"))
    case.driver = driver
    if restarts:
        case.restart()
    if exits:
        case.exit()
    for _ in range(60):
        case.run(1)
        assert sum(left for left, _ in case.stops()) <= case.held()
    assert_logged(case)
    assert case.stops() == ([] if exits else [(2, 90)])


def test_a_pushed_fill_gets_its_stop_before_a_reconciliation_that_is_due() -> None:
    case = Case()
    case.stop()
    case.order(limit_price=D(99))
    case.run(1)
    assert case.driver
    case.engine.fill(case.engine.orders[1])
    case.advance(1)
    case.driver.state.next_reconcile_at = 0
    vars(case.venue)["pushed"] = Mock(side_effect=[(BTC,), ()])
    case.driver.work()
    case.driver.work()
    assert covered(case) == 2


def test_a_lost_stop_is_repeated_before_the_markets_are_downloaded() -> None:
    case = Case()
    case.order()
    case.run(70, 10)
    vars(case.venue)["markets"] = markets = Mock(wraps=case.venue.markets)
    case.faults.inject("lost_before", "place")
    case.stop()
    case.run(1)
    assert (covered(case), markets.call_count) == (D(2), 0)
    case.run(3)
    assert markets.call_count == 1
