"""What the ccxt adapters add to ccxt, and what is particular to Binance."""

import time
import traceback
from collections.abc import Iterator
from decimal import Decimal
from typing import Any
from unittest.mock import Mock

import ccxt
import msgspec
import pytest
import requests

from quorum.connectors.venues import ccxt_binance
from quorum.connectors.venues.ccxt_venue import CcxtVenue
from quorum.connectors.venues.credentials import Credentials
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import VenueError
from quorum.testkit.venue.server import HttpResponse
from tests.support.agents.executor.case import buy
from tests.support.agents.executor.invariants import check_agreement
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rig import Rig, account_at
from tests.support.connectors.venues.rigs import RIGS

spot = pytest.mark.parametrize("rig", ["binance"], indirect=True)
futures = pytest.mark.parametrize("rig", ["binanceusdm"], indirect=True)


@pytest.fixture(params=["binance", "binanceusdm"])
def rig(request: pytest.FixtureRequest) -> Iterator[Rig]:
    with RIGS[request.param]() as rig:
        rig.venue.markets()
        yield rig


def adapter(rig: Rig) -> CcxtVenue:
    assert isinstance(rig.venue, CcxtVenue)
    return rig.venue


def test_refusals_are_told_apart_and_only_open_orders_are_duplicates(rig: Rig) -> None:
    filled = rig.order()
    resting = rig.order(limit=4000, time_in_force="post_only")
    for order in (filled, filled, resting):
        rig.place(order)
    assert rig.engine.position(rig.instrument) == 4
    assert rig.refusal(resting) == "duplicate"
    assert rig.refusal(rig.order(limit=5001, time_in_force="post_only")) == "would_take"
    assert rig.refusal(rig.order("sell", stop=5000)) == "would_trigger"
    assert rig.refusal(rig.order(quantity="0.0001")) == "invalid"
    assert rig.place(rig.order(limit=4000, time_in_force="ioc")).status == "expired"


@spot
def test_unclear_answers_are_never_refusals(rig: Rig) -> None:
    for response in (
        HttpResponse(500, {"code": -2010, "msg": "?"}),
        HttpResponse(400, {"code": -1007, "msg": "?"}),
        HttpResponse(200, {"code": -77777, "msg": "?"}),
        HttpResponse(200, msgspec.Raw(b"<html>")),
        HttpResponse(200, {}),
    ):
        rig.dialect.answer = Mock(return_value=response)
        with pytest.raises(VenueError):
            rig.venue.place([rig.order()])
        assert rig.dialect.answer.call_count == 1
    adapter(rig)._client._transmit = Mock(side_effect=requests.exceptions.ContentDecodingError)
    with pytest.raises(VenueError, match="ExchangeError"):
        rig.venue.place([rig.order()])


@spot
def test_a_position_keeps_its_stop_while_the_key_is_rejected_and_is_closed_with_the_new_key(rig: Rig) -> None:
    world = World(rig.engine, rig.venue, rig.wait)
    world.run(2)
    buy(world)
    exits = set(rig.engine.resting)
    rig.dialect.key = "rotated"
    world.want("flat")
    world.run(30, 3)
    assert set(rig.engine.resting) == exits != set()
    adapter(rig).exchange.apiKey = "rotated"
    world.restart()
    world.run(30, 3)
    assert world.desk.instrument_list[0].position.quantity == 0
    assert not rig.engine.resting
    check_agreement(world)


@spot
def test_errors_contain_no_key_and_no_signature(rig: Rig) -> None:
    for response in (None, HttpResponse(401, {"code": -2014, "msg": f"bad key {rig.dialect.key}"})):
        rig.dialect.answer = Mock(return_value=response)
        with pytest.raises(VenueError) as raised:
            rig.venue.holdings()
        shown = "".join(traceback.format_exception(raised.value))
        assert rig.dialect.answer.call_args.args[0].params["signature"] not in shown
        assert rig.dialect.key not in shown


def test_access_checks_the_secret_and_the_right_to_withdraw(rig: Rig) -> None:
    rig.engine.can_withdraw = True
    assert rig.venue.access().can_withdraw
    rig.dialect.secret = "another"
    with pytest.raises(VenueError, match="-1022"):
        rig.venue.access()


def test_the_clock_is_set_again_after_it_was_refused(rig: Rig) -> None:
    for seconds in (30, -30):
        rig.faults.inject("skew", seconds=seconds)
        assert rig.refusal(rig.order()) == "busy"
        rig.place(rig.order())
        assert rig.venue.access().clock_skew_ms == seconds * 1000


def test_binance_drops_an_order_that_arrives_after_send_by(rig: Rig) -> None:
    order = rig.order()
    rig.faults.inject("delayed", seconds=5.01)
    with pytest.raises(VenueError):
        rig.venue.place([order])
    rig.wait(60)
    assert rig.venue.find(order) is None


@spot
def test_reads_wait_for_the_rate_limit_and_orders_do_not(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    sleep = Mock()
    monkeypatch.setattr(time, "sleep", sleep)
    adapter(rig).exchange.enableRateLimit = True
    adapter(rig).exchange.rateLimit = 60_000
    rig.venue.holdings()
    order = rig.order(limit=4000)
    rig.venue.cancel(order, rig.place(order).venue_order)
    sleep.assert_not_called()
    rig.venue.holdings()
    sleep.assert_called_once()


@spot
def test_nothing_is_sent_during_retry_after_or_without_the_client_id(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    rig.faults.inject("rate_limit")
    assert rig.refusal(rig.order()) == "busy"
    rig.dialect.answer = Mock(return_value=None)
    assert rig.refusal(rig.order()) == "busy"
    rig.wait(4)
    monkeypatch.setattr(rig.venue, "_params", lambda _: {})
    assert rig.refusal(rig.order()) == "invalid"
    rig.dialect.answer.assert_not_called()


@spot
def test_any_address_goes_to_the_url(rig: Rig) -> None:
    assert "serverTime" in adapter(rig).exchange.fetch("https://elsewhere.invalid/api/v3/time")


@spot
def test_numbers_keep_more_digits_than_a_float(rig: Rig) -> None:
    rig.engine.account.post(0, "deposit", "BTC", Decimal("9876543210987.12345678"))
    rig.place(rig.order("sell", "9876543210987.12345"))
    assert rig.venue.trades(rig.instrument, rig.engine.now()) == rig.engine.fills
    assert rig.venue.holdings() == rig.engine.holdings()


def test_history_is_read_across_pages_and_time_windows(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ccxt_binance, "PAGE", 4)
    start = rig.engine.now()
    for hours in (0, 1, 1, 0, 1, 1, 200, 0, 1, 30):
        rig.engine.trade_manually(rig.instrument, "buy", Decimal(1))
        rig.engine.pay_funding(rig.instrument, Decimal("-0.0001"))
        rig.wait(hours * 3600)
    assert rig.venue.trades(rig.instrument, start) == rig.engine.fills
    assert rig.venue.funding(rig.instrument, start) == rig.engine.payments


@pytest.mark.parametrize(
    ("name", "fee_in", "fee"),
    [
        ("binance", "received", ("BTC", Decimal("0.002"), None)),
        ("binance", "BNB", ("BNB", Decimal("0.020004"), 500)),
        ("binanceusdm", "BNB", ("BNB", Decimal("0.020004"), 500)),
    ],
)
def test_fees_in_other_currencies(name: str, fee_in: str, fee: Any) -> None:
    with RIGS[name](fee_in=fee_in) as rig:
        rig.engine.account.post(0, "deposit", "BNB", Decimal(1))
        rig.place(rig.order())
        (trade,) = rig.venue.trades(rig.instrument, rig.engine.now())
        assert (trade.fee_currency, trade.fee, trade.fee_price) == fee


@spot
def test_a_pair_locks_the_coins_once_and_is_cancelled_together(rig: Rig) -> None:
    rig.place(rig.order())
    stop = rig.order("sell", stop=4900)
    target = rig.order("sell", limit=5100)
    assert rig.refusal(rig.order("sell", stop=5050), target) == "would_trigger"
    report = rig.place(target, stop)
    assert rig.engine.locked("BTC") == 2
    assert rig.refusal(rig.order("sell")) == "funds"
    rig.venue.cancel(target, report.venue_order)
    assert rig.state(stop) == ("canceled", 0)
    rig.faults.inject("forget")
    assert rig.venue.find(stop) is None


@futures
def test_a_short_is_liquidated_at_the_price_that_its_leverage_implies(rig: Rig) -> None:
    rig.venue.prepare(rig.venue.instruments[0])
    rig.place(rig.order("sell"))
    stop = rig.order(stop=7000, reduce_only=True)
    rig.place(stop)
    rig.venue.prepare(rig.venue.instruments[0])  # as after a restart
    rig.move(5976)
    holdings = rig.venue.holdings()
    assert holdings.positions == {rig.instrument: -2}
    assert holdings.liquidation_prices == {rig.instrument: round(6000 / Decimal("1.004"), 8)}
    rig.move(5999)
    assert rig.state(stop) == ("canceled", 0)
    assert rig.venue.holdings().balances == {"USDT": 1_000_000 - 2 * 1000 - 10 - 12}


@futures
def test_a_triggered_stop_reports_what_its_order_has_filled(rig: Rig) -> None:
    rig.place(rig.order())
    stop = rig.order("sell", 3, stop=4900, reduce_only=True)
    rig.place(stop)
    rig.move(4800, depth=1)
    assert rig.state(stop) == ("open", 1)
    rig.move(4800)
    assert rig.state(stop) == ("expired", 2)
    rig.dialect.is_hedged = True
    assert "hedge mode" in rig.venue.access().problems[0]


@pytest.mark.parametrize(("exchange", "words"), [("bitflyer", "by client id"), ("nowhere", "not supported by ccxt")])
def test_unsuitable_exchanges_are_refused(exchange: str, words: str) -> None:
    with pytest.raises(VenueError, match=words):
        CcxtVenue(account_at(exchange), [], Credentials())


@pytest.mark.parametrize("exchange", ["okx", "bybit"])
def test_other_exchanges_open_by_id(exchange: str) -> None:
    assert isinstance(CcxtVenue(account_at(exchange), [], Credentials()).exchange, getattr(ccxt, exchange))


def test_the_general_adapter_refuses_derivatives() -> None:
    with pytest.raises(VenueError, match="only spot"):
        CcxtVenue(account_at("okx"), [Instrument(id="BTC/USDT:USDT@okx", kind="perpetual")], Credentials())


def test_the_general_adapter_does_not_take_an_invalid_order_for_refused_once_it_was_sent() -> None:
    with RIGS["any-ccxt"]() as rig:
        exchange = adapter(rig).exchange
        create = exchange.create_order

        def time_out(*arguments: object) -> None:
            create(*arguments)
            raise ccxt.InvalidOrder("Order creation timeout")  # as for Bybit's 170146

        exchange.create_order = time_out
        with pytest.raises(VenueError, match="timeout"):
            rig.venue.place([rig.order()])
        assert rig.engine.fills
