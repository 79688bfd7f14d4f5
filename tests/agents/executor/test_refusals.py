"""What the executor does about a venue that keeps refusing, and about limits that need a price first."""

from decimal import Decimal

from msgspec.structs import replace

from quorum.schemas.events.execution import OrderRejected
from quorum.schemas.venue import Refusal
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.executor.case import Case
from tests.support.agents.executor.world import ACCOUNT, Clock, World, market_of


def test_a_stop_that_is_put_off_again_and_again_is_reported_and_still_placed() -> None:
    case = Case("margin")
    place = case.venue.place
    busy = Refusal(kind="busy", reason="trading is switched off")
    vars(case.venue)["place"] = lambda placements: busy if placements[0].side == "sell" else place(placements)
    case.long().run(60)
    assert (case.differences(), case.stops()) == (["stop"], [])
    del vars(case.venue)["place"]
    case.run(20)
    assert case.stops() == [(2, 90)]


def test_no_position_is_opened_that_one_market_order_could_not_close() -> None:
    case = Case()
    vars(case.venue)["markets"] = lambda: [market_of("spot", max_quantity=Decimal(1))]
    case.restart()
    assert case.long().last().endswith("largest market order is 1")


def test_a_restart_does_not_hide_the_open_loss_of_another_instrument() -> None:
    clock = Clock()
    markets = [market_of("perpetual", base) for base in ("BTC", "ETH")]
    engine = MatchingEngine(markets, {"USDT": Decimal(10**6)}, clock)
    losing, other = (each.instrument for each in markets)
    for key in (losing, other):
        engine.set_price(key, Decimal(1000))
    world = World(engine, DirectVenue(engine), clock.advance, replace(ACCOUNT, max_daily_loss=Decimal(100)))
    world.run(3)
    world.want("long", losing, max_quantity=Decimal(10), stop_price=900.0)
    world.run(5)
    engine.set_price(losing, Decimal(950))
    world.run(30)
    world.want("long", other, max_quantity=Decimal(10), stop_price=900.0)
    world.restart()
    world.run(5)
    [rejected] = world.written(OrderRejected)
    assert "max_daily_loss" in rejected.reason
