"""What the executor relies on, checked for every adapter against the engine behind its wire format."""

from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_alpaca import AlpacaVenue
from quorum.connectors.venues.ccxt_hyperliquid import HyperliquidVenue
from quorum.schemas.errors import ThrottledError, VenueError
from quorum.schemas.venue import Refusal
from quorum.testkit.venue.broker import Broker
from quorum.testkit.venue.faults import Fault
from tests.support.connectors.venues.rig import Rig, ccxt_rig
from tests.support.connectors.venues.rigs import RIGS, TIERED

THROUGH_CCXT = [case for name, case in TIERED.items() if RIGS[name].func is ccxt_rig]
"""Only ccxt reports the rate limits of reads."""


@pytest.fixture(params=TIERED.values())
def rig(request: pytest.FixtureRequest) -> Iterator[Rig]:
    with RIGS[request.param]() as rig:
        rig.venue.markets()
        yield rig


def test_reading_the_account_places_nothing(rig: Rig) -> None:
    (market,) = rig.venue.markets()
    for name in ("instrument", "kind", "quote", "lot_size", "tick_size", "multiplier"):
        assert getattr(market, name) == getattr(rig.market, name)
    assert market.taker_bps in (None, rig.market.taker_bps)
    quote = rig.engine.quotes[rig.instrument]
    is_last_trade = isinstance(rig.venue, AlpacaVenue)
    read = rig.venue.quote(rig.instrument)
    assert (read.bid, read.ask) == (quote.bid, quote.bid if is_last_trade else quote.ask)
    assert (read.at or rig.engine.clock(), read.is_indicative) == (rig.engine.clock(), is_last_trade)
    assert not rig.venue.access().can_withdraw
    assert rig.venue.holdings().positions == {rig.instrument: 0}
    assert (rig.venue.open_orders(rig.instrument), rig.venue.find(rig.order()), rig.engine.orders) == ([], None, {})


def test_a_fill_is_reported_exactly(rig: Rig) -> None:
    start = rig.engine.now()
    order = rig.order(quantity=str(2 + rig.market.lot_size))
    rig.place(order)
    rig.move(5100)
    (trade,) = rig.venue.trades(rig.instrument, start)
    (fill,) = rig.engine.fills
    assert rig.state(order) == ("filled", order.quantity)
    assert trade.venue_order == rig.found(order).venue_order
    for name in ("instrument", "side", "quantity", "price", "fee", "fee_currency", "at"):
        assert getattr(trade, name) == getattr(fill, name)
    holdings = rig.venue.holdings()
    assert holdings.positions == rig.engine.holdings().positions
    cash = rig.engine.cash if isinstance(rig.engine, Broker) else rig.engine.account.balances[rig.market.quote]
    assert holdings.balances[rig.market.quote] == cash
    rig.wait(5)
    assert rig.venue.trades(rig.instrument, rig.engine.now()) == []


def test_a_limit_order_rests_fills_in_part_and_is_cancelled(rig: Rig) -> None:
    order = rig.order(limit=4900)
    report = rig.place(order)
    rig.move(4890, depth=1)
    assert [(each.id, each.filled) for each in rig.venue.open_orders(rig.instrument)] == [(order.id, Decimal(1))]
    for _ in range(2):
        rig.venue.cancel(order, report.venue_order)
        assert rig.state(order) == ("canceled", 1)
    assert rig.venue.open_orders(rig.instrument) == []


def test_a_stop_keeps_its_id_and_leads_to_its_trades(rig: Rig) -> None:
    start, first, stop = rig.engine.now(), *(rig.order("sell", stop=4900, reduce_only=True) for _ in range(2))
    rig.place(rig.order())
    if not rig.venue.markets()[0].has_stops:
        assert rig.refusal(stop) == "invalid"
        return
    rig.venue.cancel(first, rig.place(first).venue_order)
    assert rig.state(first) == ("canceled", 0)
    rig.place(stop)
    listed = rig.venue.open_orders(rig.instrument)
    assert [(each.id, each.trigger_price) for each in listed] == [(stop.id, stop.trigger_price)]
    rig.move(4899)
    assert rig.state(stop) == ("filled", 2)
    sales = [trade.venue_order for trade in rig.venue.trades(rig.instrument, start) if trade.side == "sell"]
    assert sales == [rig.found(stop).venue_order]


def test_one_order_of_a_pair_ends_the_other(rig: Rig) -> None:
    if not rig.venue.markets()[0].has_oco:
        return
    rig.place(rig.order())
    stop = rig.order("sell", stop=4900)
    target = rig.order("sell", stop=5100, order_type="take_profit")
    rig.place(stop, target)
    rig.move(5101)
    assert rig.state(target) == ("filled", 2)
    assert rig.state(stop) in (("expired", 0), ("canceled", 0))


def test_nothing_is_rounded_or_sent_late(rig: Rig) -> None:
    assert rig.refusal(rig.order(quantity=str(2 + rig.market.lot_size / 2))) == "invalid"
    assert rig.refusal(rig.order(limit=str(4900 + rig.market.tick_size / 2))) == "invalid"
    assert rig.refusal(rig.order(send_by=rig.engine.clock() - 1)) == "late"
    assert rig.refusal(rig.order(quantity=100_000)) == "funds"


def test_a_request_without_an_answer_is_unknown_and_not_repeated(rig: Rig) -> None:
    arrives: dict[Fault, bool] = {"lost_before": False, "lost_after": True, "error_before": False, "error_after": True}
    for fault, has_arrived in arrives.items():
        order = rig.order()
        before = len(rig.engine.orders)
        rig.faults.inject(fault, "place")
        with pytest.raises(VenueError):
            rig.venue.place([order])
        assert (rig.venue.find(order) is not None) == has_arrived
        assert len(rig.engine.orders) == before + has_arrived


def test_an_order_may_arrive_or_appear_late(rig: Rig) -> None:
    for fault in ("delayed", "late_visibility"):
        order = rig.order()
        rig.faults.inject(fault, "place", seconds=2)
        with suppress(VenueError):
            rig.place(order)
        rig.wait(3)
        assert rig.state(order) == ("filled", 2)
    assert len(rig.engine.orders) == 2


def test_a_repeated_stop_makes_one_order_where_the_market_says_so(rig: Rig) -> None:
    faults: tuple[Fault, ...] = ("lost_before", "lost_after", "delayed")
    for fault in faults if rig.dialect and rig.venue.markets()[0].has_unique_ids else ():
        rig.move(5000)
        rig.place(rig.order())
        stop = rig.order("sell", stop=4900)
        before = len(rig.engine.orders)
        rig.faults.inject(fault, "place", seconds=2)
        for bid in (5000, 5000, 4890, 5000):  # also after it has traded
            rig.move(bid)
            with suppress(VenueError):
                rig.venue.place([stop])
            rig.wait(1)
        assert (len(rig.engine.orders), rig.state(stop)) == (before + 1, ("filled", 2))


def test_a_failed_lookup_does_not_mean_not_found(rig: Rig) -> None:
    for fault in ("lost_before", "error_before", "maintenance"):
        rig.faults.inject(fault, "orders")
        with pytest.raises(VenueError):
            rig.venue.find(rig.order())


@pytest.mark.parametrize("rig", THROUGH_CCXT, indirect=True)
def test_a_rate_limit_is_told_from_other_failures(rig: Rig) -> None:
    rig.faults.inject("rate_limit", "orders")
    with pytest.raises(ThrottledError):
        rig.venue.open_orders(rig.instrument)


def test_a_busy_venue_takes_the_order_later(rig: Rig) -> None:
    for fault in ("rate_limit", "maintenance"):
        rig.faults.inject(fault, "place")
        with suppress(VenueError):
            answer = rig.venue.place([rig.order()])
            assert isinstance(answer, Refusal)
            assert answer.kind == "busy"
        rig.wait(4)
        rig.place(rig.order())
    assert len(rig.engine.orders) == 2


def test_a_cancel_can_lose_to_a_fill(rig: Rig) -> None:
    order = rig.order(limit=4900)
    rig.faults.inject("fill_during_cancel")
    rig.venue.cancel(order, rig.place(order).venue_order)
    assert rig.state(order) == ("filled", 2)


def test_trades_keep_their_ids_and_include_other_peoples(rig: Rig) -> None:
    start = rig.engine.now()
    rig.place(rig.order())
    rig.engine.trade_manually(rig.instrument, "sell", Decimal(1))
    trades = set(rig.venue.trades(rig.instrument, start))
    assert len({trade.id for trade in trades}) == len({trade.venue_order for trade in trades}) == 2
    for fault in ("duplicate_trades", "reorder_trades"):
        rig.faults.inject(fault)
        assert set(rig.venue.trades(rig.instrument, start)) == trades
        assert rig.faults.struck[fault] == 1
    rig.engine.pay_funding(rig.instrument, Decimal("0.0001"))
    payments = rig.engine.payments
    if isinstance(rig.venue, HyperliquidVenue):  # its payments have only a time
        payments = [replace(each, id=str(each.at // 10**6)) for each in payments]
    assert rig.venue.funding(rig.instrument, start) == payments
