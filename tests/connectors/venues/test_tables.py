"""What the venues with a table add to the contract: strict reading, testnets, keys and margin modes."""

from decimal import Decimal
from itertools import chain, repeat
from pkgutil import resolve_name
from typing import Any
from unittest.mock import DEFAULT, Mock

import ccxt
import pytest
import requests
from msgspec.structs import replace
from typer.testing import CliRunner

from quorum.cli.main import app
from quorum.connectors.venues.adapter_choice import ADAPTERS
from quorum.connectors.venues.ccxt_hyperliquid import HyperliquidVenue
from quorum.connectors.venues.credentials import Credentials
from quorum.schemas.errors import SecretError, UnreadableError, VenueError
from quorum.schemas.events.execution import OrderFilled, OrderRejected
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, PlacementStarted
from quorum.testkit.venue.dialects import Hyperliquid
from quorum.testkit.venue.server import HttpResponse, ResponseError
from tests.support.agents.executor.case import buy, close
from tests.support.agents.executor.invariants import check_agreement, is_protected, owned
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rig import Rig, account_at
from tests.support.connectors.venues.rigs import RIGS

TESTNETS = {
    "alpaca": "//paper-api.",
    "binance": "//demo-api.",
    "binanceusdm": "//demo-fapi.",
    "bybit": "//api-demo.",
    "hyperliquid": "hyperliquid-testnet.",
    "okx": "'x-simulated-trading': '1'",
}


@pytest.mark.parametrize("name", [name for (_, name), each in ADAPTERS.items() if name and each.testnet])
@pytest.mark.parametrize("testnet", [False, True])
def test_one_setting_sends_private_requests_to_the_testnet(name: str, testnet: bool) -> None:
    adapter = resolve_name(f"quorum.connectors.venues.{ADAPTERS['ccxt', name].adapter}")
    venue = adapter(account_at(name, testnet=testnet), [], Credentials(Hyperliquid.key, Hyperliquid.secret, "x"))
    venue._client._transmit = transmit = Mock(side_effect=requests.ConnectionError)
    venue.exchange.markets = {}
    venue.exchange.load_markets = Mock()
    with pytest.raises(ccxt.NetworkError):
        venue._balances()
    assert (TESTNETS[name] in str(transmit.call_args)) == testnet


def test_the_list_says_what_is_unverified() -> None:
    lines = CliRunner().invoke(app, ["venue", "list"]).stdout.splitlines()
    assert next(line for line in lines if line.startswith("kraken")).endswith("UNVERIFIED")
    assert "No adapter has ever met its real venue" in lines[-1]


@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid", "alpaca"])
def test_an_answer_of_another_shape_is_never_read_as_nothing(name: str) -> None:
    with RIGS[name]() as rig:
        rig.venue.markets()
        rig.dialect.answer = Mock(return_value=HttpResponse(200, {"retCode": 0, "code": "0", "v6": rig.dialect.secret}))
        key = rig.instrument
        order = rig.order(limit=4000)
        calls: Any = {"find": [order], "place": [[order]], "open_orders": [key], "trades": [key, 0], "holdings": []}
        for call, arguments in calls.items():
            with pytest.raises(UnreadableError, match=r"v6\W+\*\*\*"):
                getattr(rig.venue, call)(*arguments)


@pytest.mark.slow
def test_an_unknown_status_stops_entries_keeps_the_stop_and_is_quoted_in_an_alert() -> None:
    with RIGS["okx"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        buy(world)
        rig.dialect.algo = lambda order, algo=rig.dialect.algo: algo(order) | {"state": "hibernating"}
        world.run(50, 5)
        (alert,) = world.written(AlertRaised)
        assert (alert.severity, "'state': 'hibernating'" in alert.text) == ("critical", True)
        assert (list(rig.engine.resting), len(rig.engine.orders)) == ([2], 2)
        del rig.dialect.algo
        world.run(30, 5)
        close(world)
        buy(world)
        assert "not understood" in world.written(OrderRejected)[-1].reason
        world.run(1200, 300)
        buy(world)
        assert owned(world, world.key) == 2


@pytest.mark.slow
def test_alpacas_entry_makes_way_for_the_stop_of_a_partial_fill() -> None:
    with RIGS["alpaca"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        buy(world, limit_price=4950.0)
        rig.move(4940, depth=1)
        world.run(2)
        assert (owned(world, world.key), is_protected(world, world.key)) == (Decimal(1), True)
        check_agreement(world)
        assert rig.refusal(rig.order("sell", limit=6000, time_in_force="post_only")) == "invalid"


def test_hyperliquid_takes_only_an_agent_of_the_account() -> None:
    for address in (ccxt.Exchange.eth_get_address_from_private_key(Hyperliquid.secret).upper(), "nonsense"):
        with pytest.raises(SecretError, match="API wallet"):
            HyperliquidVenue(account_at("hyperliquid"), [], Credentials(address, Hyperliquid.secret))
    with RIGS["hyperliquid"]() as rig:
        assert not rig.venue.access().problems
        vars(rig.venue)["_agent"] = "another wallet"
        assert "API wallet" in rig.venue.access().problems[0]


def test_hyperliquids_stop_above_a_power_of_ten_keeps_five_digits() -> None:
    with RIGS["hyperliquid"]() as rig:
        rig.place(rig.order(stop=1, trigger_price=Decimal("10050.7")))
        assert rig.engine.orders[1].placement.trigger_price == 10050


@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid"])
def test_leverage_is_set_and_a_short_is_negative(name: str) -> None:
    with RIGS[name]() as rig:
        rig.venue.prepare(rig.venue.instruments[0])
        rig.place(rig.order("sell"))
        assert (rig.dialect.position.leverage, rig.venue.holdings().positions[rig.instrument]) == (
            Decimal(5),
            Decimal(-2),
        )
        if name == "bybit":
            with pytest.raises(VenueError, match="does not use cross margin"):
                rig.venue.prepare(replace(rig.venue.instruments[0], margin_mode="cross"))


@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid"])
def test_every_funding_payment_of_a_long_pause_is_read(name: str) -> None:
    with RIGS[name]() as rig:
        rig.place(rig.order())
        for _ in range(120):
            rig.wait(3600)
            rig.engine.pay_funding(rig.instrument, Decimal("0.0001"))
        assert [each.at for each in rig.venue.funding(rig.instrument, 0)] == [each.at for each in rig.engine.payments]


def test_an_order_that_bybit_is_still_processing_is_not_refused() -> None:
    with RIGS["bybit-spot"]() as rig:
        rig.venue.markets()
        answer = {"retCode": 170035, "retMsg": "Submitted to the system for processing!"}
        rig.dialect.answer = Mock(return_value=HttpResponse(200, answer))
        with pytest.raises(VenueError, match="170035"):
            rig.venue.place([rig.order()])


@pytest.mark.parametrize("field", ["account_number", "account_id", "uid", "hash"])
def test_neither_an_alert_nor_a_recording_identifies_the_account(field: str) -> None:
    with RIGS["alpaca"]() as rig:
        rig.venue.markets()
        vars(rig.venue)["_client"].note = note = Mock()
        rig.dialect.answer = Mock(return_value=HttpResponse(200, [{field: "PA4711"}]))
        for call in (rig.venue.holdings, lambda: rig.venue.open_orders(rig.instrument)):
            with pytest.raises(UnreadableError, match=field) as raised:
                call()
            assert "PA4711" not in f"{raised.value} {note.call_args}"


def test_a_recording_has_the_ids_of_alpacas_orders_but_not_of_its_account() -> None:
    with RIGS["alpaca"]() as rig:
        vars(rig.venue)["_client"].note = note = Mock()
        rig.venue.holdings()
        rig.place(rig.order())
        assert rig.dialect.account({})["id"] not in str(note.call_args_list)
        assert note.call_args.args[0]["answer"]["id"].endswith("-000000000001")


def test_a_passed_spot_stop_is_not_sent_to_bybit() -> None:
    with RIGS["bybit-spot"]() as rig:
        rig.place(rig.order())
        rig.dialect.submit = submit = Mock(wraps=rig.dialect.submit)
        for side, level in (("sell", 5100), ("sell", 5000), ("buy", 4900)):
            assert rig.refusal(rig.order(side, 1, stop=level)) == "would_trigger"
        submit.assert_not_called()
        assert rig.place(rig.order("sell", 1, stop=4999)).status == "open"


@pytest.mark.parametrize("is_listed", [False, True])
def test_an_unmatched_order_at_hyperliquid_expires_and_is_not_refused(is_listed: bool) -> None:
    with RIGS["hyperliquid"]() as rig:
        rig.venue.markets()
        order = rig.order("sell", limit=6000, time_in_force="ioc")
        error = {"error": "Order could not immediately match against any resting orders. asset=0"}
        row = {"coin": "BTC", "oid": 7, "cloid": f"0x{order.id}", "side": "A", "origSz": "2", "sz": "2"}
        found: Any = {"status": "order", "order": {"order": row, "status": "iocCancelRejected"}}
        placed = HttpResponse(200, {"status": "ok", "response": {"data": {"statuses": [error]}}})
        rig.dialect.answer = Mock(
            side_effect=[placed, HttpResponse(200, found if is_listed else {"status": "unknownOid"})]
        )
        report = rig.place(order)
        assert (report.status, report.filled, report.venue_order) == ("expired", Decimal(0), "7" * is_listed)


@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid"])
def test_an_isolated_position_is_liquidated_when_its_own_margin_is_gone(name: str) -> None:
    with RIGS[name]() as rig:
        rig.venue.prepare(rig.venue.instruments[0])
        rig.place(rig.order())
        assert round(rig.venue.holdings().liquidation_prices[rig.instrument]) == 4017  # 5001 * (1 - 1 / 5) / 0.996
        rig.move(4016)
        assert not rig.engine.position(rig.instrument)


def test_alpaca_names_an_order_that_comes_without_a_client_id() -> None:
    with RIGS["alpaca"]() as rig:
        order = {"symbol": rig.market.base, "side": "buy", "qty": "1", "limit_price": "4000", "time_in_force": "gtc"}
        for _ in range(2):
            rig.dialect.place(dict(order))
        assert len({each.id for each in rig.venue.open_orders(rig.instrument)}) == 2


def shrink_closing_orders(rig: Rig) -> None:
    """Let Hyperliquid cut `sz` of a reduce-only order down to the position, and keep `origSz`."""

    def row(order: Any) -> Any:
        if order.placement.reduce_only:
            sizes[order.number] = min(order.left, sizes.get(order.number, order.left))
            if order.status == "open":
                sizes[order.number] = min(sizes[order.number], abs(rig.engine.position(rig.instrument)))
        return usual(order) | {"sz": sizes.get(order.number, order.left)}

    usual = rig.dialect.row
    sizes = dict[int, Decimal]()
    rig.dialect.row = row


def test_what_hyperliquid_cuts_off_a_closing_order_has_not_filled() -> None:
    with RIGS["hyperliquid"]() as rig:
        shrink_closing_orders(rig)
        rig.place(rig.order())
        order = rig.order("sell", 5, limit=5100, reduce_only=True)
        report = rig.place(order)
        assert report.filled == rig.venue.open_orders(rig.instrument)[0].filled == 0
        rig.engine.fill(rig.engine.orders[2], Decimal(1))
        assert rig.state(order) == ("open", 1)
        rig.venue.cancel(order, report.venue_order)
        rig.wait(15)  # until then, more trades may be listed
        assert rig.state(order) == ("canceled", 1)


def test_a_filled_exit_at_hyperliquid_counts_before_its_trades_are_listed() -> None:
    with RIGS["hyperliquid"]() as rig:
        rig.place(rig.order())
        rig.dialect.trades = Mock(return_value=[])
        assert rig.place(rig.order("sell", reduce_only=True)).filled == 2


def test_a_position_can_be_closed_after_hyperliquid_has_cut_its_stop() -> None:
    with RIGS["hyperliquid"]() as rig:
        shrink_closing_orders(rig)
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(2)
        buy(world)
        rig.engine.trade_manually(rig.instrument, "sell", Decimal(1))
        world.run(90, 3)
        assert is_protected(world, world.key)
        close(world)
        world.run(90, 3)
        assert not rig.engine.position(rig.instrument)
        assert not [each.text for each in world.written(AlertRaised) if "add up" in each.text]


UPGRADE = {"error": "Only post-only orders allowed immediately after network upgrade"}


@pytest.mark.parametrize(
    ("name", "answer"),
    [
        ("hyperliquid", {"status": "ok", "response": {"data": {"statuses": [UPGRADE]}}}),
        ("hyperliquid", {"status": "err", "response": UPGRADE["error"].replace("after", "after a")}),
        ("bybit-spot", {"retCode": 170005, "retMsg": "Too many new orders"}),
    ],
)
def test_a_passing_refusal_of_the_stop_does_not_cost_the_position(name: str, answer: object) -> None:
    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(2)
        usual = rig.dialect.submit
        rig.dialect.submit = Mock(wraps=usual, side_effect=chain([DEFAULT], repeat(ResponseError(200, answer))))
        buy(world)
        world.run(20)
        rig.dialect.submit = usual
        world.run(40)
        assert rig.engine.position(rig.instrument) > 1
        assert is_protected(world, world.key)
        check_agreement(world)


@pytest.mark.parametrize(("state", "parts"), [("effective", ["2", "3"]), ("partially_failed", ["2"])])
def test_the_trades_of_a_stop_that_okx_has_split_are_booked(state: str, parts: list[str]) -> None:
    with RIGS["okx"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        usual = rig.dialect.algo
        world.run(2)
        buy(world)
        stop = rig.engine.orders[2]
        stop.placement = replace(stop.placement, quantity=Decimal(1))
        rig.dialect.algo = lambda order: usual(order) | ({"state": state, "ordIdList": parts} if order is stop else {})
        rig.move(4890)
        for _ in parts[1:]:
            rig.engine.trade_manually(rig.instrument, "sell", Decimal(1))
        world.run(30)
        assert not rig.engine.position(rig.instrument)
        assert sum(fill.quantity for fill in world.written(OrderFilled) if fill.side == "sell") == 2


def test_a_stock_that_alpaca_trades_only_by_day_orders_gets_its_stop_and_can_be_closed() -> None:
    def submit(placements: Any, *, for_the_day: bool) -> Any:
        if not for_the_day:
            raise ResponseError(422, {"code": 42210000, "message": "only day orders are allowed"})
        return usual(placements, for_the_day=for_the_day)

    with RIGS["alpaca"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        usual = rig.dialect.engine.submit
        rig.dialect.engine.submit = submit
        buy(world)
        world.run(30, 2)
        assert [each.placement.trigger_price for each in rig.engine.open_orders()] == [4900]
        world.want("flat")
        world.run(4)
        assert [each.side for each in rig.engine.fills] == ["buy", "sell"]


def test_an_exit_outlasts_a_trading_halt_at_alpaca() -> None:
    def submit(placements: Any, *, for_the_day: bool) -> Any:
        if placements[0].order_type == "market":
            raise ResponseError(422, {"code": 42210000, "message": "market order rejected due to trading halt"})
        return usual(placements, for_the_day=for_the_day)

    with RIGS["alpaca"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        usual = rig.dialect.engine.submit
        buy(world)
        world.run(3)
        rig.dialect.engine.submit = submit
        close(world)
        world.run(120, 3)
        rig.dialect.engine.submit = usual
        world.run(30, 3)
        assert [each.side for each in rig.engine.fills] == ["buy", "sell"]


@pytest.mark.parametrize("how", ["cut", "in two trades", "in part"])
def test_a_stop_whose_trades_hyperliquid_lists_late_is_neither_repeated_nor_missed(how: str) -> None:
    with RIGS["hyperliquid"]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        engine = rig.engine
        world.run(2)
        world.want("long", max_quantity=Decimal(2), stop_price=4900.0)
        world.run(3)
        stop = engine.orders[2]
        usual = rig.dialect.row
        if how == "cut":
            engine.trade_manually(rig.instrument, "sell", Decimal(1))
        else:
            engine.fill(stop, Decimal(1))
        if how == "in part":
            engine.end(stop, "canceled")
        else:
            engine.fill(stop)
            stop.status = "filled"
            rig.dialect.row = lambda order: usual(order) | {"sz": 0}
        late = engine.fills.pop()
        world.run(12)
        engine.fills.append(late)
        world.run(150, 5)
        sent = [each.quantity for each in world.written(PlacementStarted)[2:]]
        assert sent == ([1] if how == "in part" else [])
        assert not world.written(DifferenceFound)
