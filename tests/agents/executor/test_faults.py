"""Each fault that venues are known for, through every adapter and its real client library. Time is virtual."""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents import agenda
from quorum.schemas.events.execution import (
    REMOVED,
    CancelRequested,
    FundingPaid,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.schemas.events.targets import Levels
from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.testkit.venue.faults import Fault
from tests.support.agents.executor.case import buy, close, outwait
from tests.support.agents.executor.invariants import check_agreement, is_protected, owned
from tests.support.agents.executor.world import KilledError, World
from tests.support.connectors.venues.rig import Rig
from tests.support.connectors.venues.rigs import RIGS, TIERED


@pytest.fixture(params=[TIERED[name] for name in RIGS if not name.startswith("direct")])
def rig(request: pytest.FixtureRequest) -> Iterator[Rig]:
    with RIGS[request.param]() as rig:
        yield rig


@pytest.fixture
def world(rig: Rig) -> Iterator[World]:
    """Yield a reconciled world. After the test, a new executor reconciles twice, and book and venue must be equal."""
    world = World(rig.engine, rig.venue, rig.wait, risk={"max_order_delay_s": 250})
    world.run(1)
    yield world
    world.restart()
    world.run(20, 10)
    check_agreement(world)


def assert_long(world: World) -> None:
    assert owned(world, world.key) == 2
    assert is_protected(world, world.key) or not world.markets[world.key].has_stops


def assert_flat(world: World) -> None:
    assert (owned(world, world.key), world.engine.resting, world.working()) == (Decimal(0), {}, {})


@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "error_before", "error_after", "delayed"])
def test_an_entry_and_an_exit_without_an_answer_trade_once(rig: Rig, world: World, fault: Fault) -> None:
    for trade, check in ((buy, assert_long), (close, assert_flat)):
        rig.faults.inject(fault, "place")
        trade(world)
        outwait(world)
        check(world)
    assert rig.faults.struck[fault] == len(rig.engine.fills) == 2


def change_last_order(world: World, **fields: Any) -> None:
    world.orders[-1] = replace(world.orders[-1], **fields)
    world.run(2)


@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "delayed"])
def test_a_stop_entry_and_a_limit_exit_without_an_answer_trade_once(rig: Rig, world: World, fault: Fault) -> None:
    world.want("long", max_quantity=Decimal(2), stop_price=4900.0, take_profit_price=5200.0)
    change_last_order(world, order_type="stop", trigger_price=Decimal(5010), expires_at=0)
    assert not rig.engine.orders
    rig.faults.inject(fault, "place")
    rig.move(5010)
    outwait(world)
    world.want("flat")
    change_last_order(world, order_type="limit", limit_price=Decimal(5100))
    assert_long(world)
    rig.faults.inject(fault, "place")
    rig.move(5110)
    outwait(world)
    world.run(4)
    assert_flat(world)
    assert rig.faults.struck[fault] == len(rig.engine.fills) == 2


def test_a_limit_exit_rests_at_the_venue_if_there_is_no_stop(rig: Rig, world: World) -> None:
    buy(world)
    stop = next(each for each in world.written(OrderRequested) if each.role == "stop")
    world.desk.instrument_list[0].goal.pending_levels = Levels(stop=0.0)
    agenda.mark_all_dirty(world.desk)
    world.journal()
    assert [(each.order, each.reason) for each in world.written(CancelRequested)] == [(stop.id, REMOVED)]
    world.run(3)
    world.want("flat")
    change_last_order(world, order_type="limit", limit_price=Decimal(5100))
    rig.move(5110)
    rig.move(5000)
    world.run(20, 5)
    assert_flat(world)


def test_late_repeated_and_reordered_trades_are_booked_once(rig: Rig, world: World) -> None:
    rig.faults.inject("late_visibility", "place")
    rig.faults.inject("duplicate_trades", times=6)
    buy(world)
    world.run(8)
    assert_long(world)
    rig.faults.inject("reorder_trades", times=6)
    close(world)
    assert_flat(world)


def test_an_order_refused_as_a_duplicate_is_looked_up(rig: Rig, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    if rig.engine.unique_ids == "none":
        return  # this venue refuses no duplicates
    place = rig.venue.place

    def twice(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        place(placements)
        return place(placements)

    monkeypatch.setattr(rig.venue, "place", twice)
    buy(world, limit_price=4950.0)
    assert [event.status for event in world.written(PlacementChanged)] == ["open"]


def test_a_lost_entry_is_not_sent_again_once_it_is_stale(rig: Rig, world: World) -> None:
    rig.faults.inject("lost_before", "place")
    buy(world)
    world.advance(250)
    outwait(world)
    assert (len(world.written(OrderExpired)), rig.engine.orders) == (1, {})


def test_an_order_that_the_venue_forgot_is_not_sent_again(rig: Rig, world: World) -> None:
    buy(world, limit_price=4950.0)
    rig.engine.cancel(rig.engine.orders[1])
    rig.engine.forget()
    world.restart()
    outwait(world)
    assert_flat(world)
    assert (len(rig.engine.orders), len(world.written(OrderCanceled))) == (1, 3)


def test_a_cancel_loses_to_a_fill(rig: Rig, world: World) -> None:
    buy(world, limit_price=4950.0)
    rig.faults.inject("lost_before", "cancel")
    rig.faults.inject("fill_during_cancel", "cancel")
    close(world)
    world.run(6)
    assert_flat(world)
    assert len(rig.engine.fills) == 2


def test_a_fee_in_the_coin_leaves_no_position(rig: Rig, world: World, request: pytest.FixtureRequest) -> None:
    if request.node.callspec.id.endswith(
        ("binance", "any-ccxt", "-spot")
    ):  # the others charge fees in the quote currency
        rig.engine.fee_in = "received"
    world.want("long", max_quantity=2 + rig.market.lot_size, stop_price=4900.0)
    world.run(2)
    assert owned(world, world.key)
    close(world)
    assert_flat(world)


def test_an_order_off_the_lot_size_is_rejected_instead_of_rounded(rig: Rig, world: World) -> None:
    world.want("long", max_quantity=Decimal(2), stop_price=4900.0)
    entry = world.orders.pop()
    assert isinstance(entry, OrderRequested)
    world.orders.append(replace(entry, quantity=2 - rig.market.lot_size / 2))
    world.run(2)
    assert (len(world.written(OrderRejected)), rig.engine.orders) == (1, {})


def test_a_price_beyond_the_stop_closes_the_position(rig: Rig, world: World) -> None:
    buy(world, limit_price=4950.0)
    rig.move(4800)
    world.run(24)
    assert_flat(world)
    assert len(rig.engine.fills) == 2


@pytest.mark.parametrize("fault", ["rate_limit", "maintenance", "skew"])
def test_trading_goes_on_after_the_venue_has_turned_requests_away(rig: Rig, world: World, fault: Fault) -> None:
    rig.faults.inject(fault, "place", seconds=8)
    buy(world)
    outwait(world)
    assert_long(world)


def test_a_liquidation_or_a_close_by_hand_is_booked_as_external(rig: Rig, world: World) -> None:
    world.has_outsiders = True
    buy(world)
    if rig.market.kind == "spot":
        for order in rig.engine.open_orders():
            rig.engine.cancel(order)
        rig.engine.trade_manually(rig.instrument, "sell", Decimal(2))
    rig.engine.liquidate(rig.instrument)
    world.run(30, 5)
    assert world.written(OrderFilled)[-1].order.startswith("external/")


@pytest.mark.parametrize("price", [4899, 5201])
def test_a_restart_finds_what_happened_meanwhile(rig: Rig, world: World, price: int) -> None:
    buy(world)
    rig.engine.pay_funding(rig.instrument, Decimal("0.0001"))
    rig.venue.close()  # as when a gateway restarts
    rig.wait(600)
    rig.move(price)
    rig.wait(600)
    world.restart()
    world.run(5 * world.markets[world.key].has_fence)  # it shuts its predecessor out first
    world.run(4)
    assert_flat(world)
    assert len(world.written(FundingPaid)) == (rig.market.kind == "perpetual")


def test_a_kill_between_request_and_response_leaves_one_order(world: World) -> None:
    world.dies_before = lambda _: bool(world.engine.orders)
    buy(world)
    world.dies_before = lambda _: False
    world.restart()
    world.run(5 * world.markets[world.key].has_fence)  # it shuts its predecessor out first
    world.run(2)
    assert_long(world)


def test_an_executor_that_was_presumed_dead_places_nothing(rig: Rig, world: World) -> None:
    zombie = world.driver
    assert zombie
    world.dies_after = lambda event: isinstance(event, PlacementStarted)
    buy(world)
    world.dies_after = lambda _: False
    world.restart()
    outwait(world)
    (unsent,) = zombie.state.instruments[world.key].working_placements.values()
    assert rig.refusal(unsent.params) == "late"
    with pytest.raises(KilledError):
        all(zombie.work() for _ in range(20))
    assert_long(world)
