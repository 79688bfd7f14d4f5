"""What is peculiar to Kraken and Coinbase, through ccxt and the test venue."""

import base64
from decimal import Decimal
from typing import Any, cast

import ccxt
import pytest

from quorum.connectors.venues.ccxt_venue import CcxtVenue
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import VenueError
from quorum.testkit.venue.server import HttpResponse
from tests.support.agents.executor.case import buy
from tests.support.agents.executor.invariants import check_agreement
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rig import Rig
from tests.support.connectors.venues.rigs import RIGS

both = pytest.mark.parametrize("name", ["kraken", "coinbase"])


def exchange_of(rig: Rig) -> Any:
    return cast("CcxtVenue", rig.venue).exchange


@both
def test_permissions_are_read_and_signatures_are_checked(name: str) -> None:
    with RIGS[name]() as rig:
        rig.engine.can_withdraw = True
        assert rig.venue.access().can_withdraw
        exchange_of(rig).secret = base64.b64encode(bytes(64)).decode()
        with pytest.raises(VenueError, match="AuthenticationError"):
            rig.venue.access()


@both
def test_orders_and_trades_are_found_beyond_the_first_page(name: str) -> None:
    with RIGS[name]() as rig:
        start = rig.engine.now()
        order = rig.order()
        rig.place(order)
        for _ in range(120):
            rig.engine.trade_manually(rig.instrument, "buy", Decimal("0.01"))
        assert len(rig.venue.trades(rig.instrument, start)) == 121
        assert rig.state(order) == ("filled", 2)


@both
def test_a_request_cannot_take_effect_after_its_time_in_flight(name: str) -> None:
    with RIGS[name]() as rig:
        in_flight_s = rig.venue.markets()[0].in_flight_s
        rig.faults.inject("delayed", "place", seconds=in_flight_s)
        with pytest.raises(VenueError):
            rig.venue.place([rig.order()])
        rig.wait(in_flight_s)
        rig.engine.catch_up()
        assert rig.engine.orders == {}


@both
def test_a_jump_of_the_clock_costs_one_attempt(name: str) -> None:
    with RIGS[name]() as rig:
        rig.venue.markets()
        for skew_s in (300, -300):
            rig.engine.skew_ns = skew_s * NS_PER_S
            assert rig.refusal(rig.order()) == "busy"
            rig.place(rig.order())


@both
def test_ccxts_unified_methods_work_for_other_programs(name: str) -> None:
    with RIGS[name]() as rig:
        assert rig.refusal(rig.order(limit=5001, time_in_force="post_only")) == "would_take"
        exchange = exchange_of(rig)
        exchange.number = float
        assert "BTC" in exchange.fetch_currencies()
        assert exchange.fetch_ticker("BTC/USD")["bid"] == exchange.fetch_trades("BTC/USD")[-1]["price"] == 5000
        rig.move(4990)
        assert exchange.fetch_ohlcv("BTC/USD")[-1][1:5] == [5000, 5000, 4990, 4990]
        number = exchange.create_order("BTC/USD", "market", "buy", 1, 5001)["id"]
        assert exchange.fetch_order(number)["filled"] == exchange.fetch_my_trades("BTC/USD")[0]["amount"]


def test_kraken_compares_ids_only_among_open_orders_and_trades_a_passed_stop() -> None:
    with RIGS["kraken"]() as rig:
        order = rig.order(limit=4900)
        report = rig.place(order)
        assert rig.refusal(order) == "duplicate"
        with pytest.raises(ccxt.BadRequest, match="userref"):
            exchange_of(rig).fetch_order(report.venue_order, params={"clientOrderId": order.id})
        rig.move(4890)
        rig.place(order)
        rig.place(rig.order("sell", 3, stop=4950))
        assert rig.engine.position(rig.instrument) == 1


def test_kraken_drops_an_order_that_a_later_nonce_has_overtaken() -> None:
    with RIGS["kraken"]() as rig:
        order = rig.order()
        rig.faults.inject("delayed", "place", seconds=1)
        with pytest.raises(VenueError):
            rig.venue.place([order])
        assert rig.venue.find(order) is None
        rig.wait(2)
        assert rig.venue.find(order) is None


def test_coinbase_returns_the_first_order_for_an_id_and_its_stops_can_be_jumped() -> None:
    with RIGS["coinbase"]() as rig:
        order = rig.order()
        stop = rig.order("sell", stop=4000)
        assert rig.place(order) == rig.place(order)
        assert rig.refusal(rig.order("sell", stop=5050)) == "would_trigger"
        rig.place(stop)
        rig.move(3799)
        assert rig.state(stop) == ("open", 0)
        rig.move(3800)
        assert rig.engine.position(rig.instrument) == 0


@pytest.mark.parametrize(
    ("name", "body"),
    [
        ("kraken", {"error": ["EService:Deadline elapsed"]}),
        ("kraken", {"error": [], "result": {}}),
        ("coinbase", {"success": False, "error_response": {"error": "UNKNOWN_FAILURE_REASON"}}),
        ("coinbase", {"success": False}),
    ],
)
def test_a_failure_without_a_reason_is_not_a_refusal(name: str, body: object) -> None:
    with RIGS[name]() as rig:
        rig.venue.markets()
        rig.dialect.answer = lambda _: HttpResponse(200, body)
        with pytest.raises(VenueError):
            rig.venue.place([rig.order(limit=4900)])


def test_coins_in_krakens_rewards_cover_the_position_and_staked_ones_do_not() -> None:
    def balances(params: Any) -> object:
        rows = usual(params)
        held = rows.pop("XXBT")
        earning = {"balance": str(Decimal(held["balance"]) - Decimal("0.5")), "hold_trade": "0"}
        return rows | {"XXBT": held | {"balance": "0.5"}, "XBT.F": earning, "XBT.B": earning}

    with RIGS["kraken"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(2)
        buy(world)
        usual = rig.dialect._balances
        rig.dialect._routes["POST /0/private/BalanceEx"] = "account", balances
        world.run(120, 3)
        assert [order.left for order in rig.engine.resting.values()] == [2]
        assert rig.venue.holdings().positions == {rig.instrument: 2}
        check_agreement(world)


@pytest.mark.parametrize("mode", ["cancel_only", "post_only", "limit_only"])
def test_a_restricted_market_at_kraken_is_busy(mode: str) -> None:
    with RIGS["kraken"]() as rig:
        rig.venue.markets()
        rig.dialect.answer = lambda _: HttpResponse(200, {"error": [f"EService:Market in {mode} mode"]})
        assert rig.refusal(rig.order("sell")) == "busy"
