"""Funding, liquidation and settlement at the simulated exchange, against figures computed independently."""

from collections.abc import Iterator
from decimal import Decimal
from itertools import permutations, product
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.ledger.margin import MarkedPosition, liquidation_price
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.execution import FundingPaid, OrderFilled, OrderRejected, Side, forced_by
from quorum.schemas.events.market import FundingSettled
from tests.support.replay.venue import (
    COIN,
    Command,
    Row,
    bar,
    book_of,
    frame_of,
    ns,
    order,
    play,
    quote,
    send,
    settle,
    trade,
)

PERP = Instrument(
    id=COIN,
    tick_size=Decimal("0.01"),
    kind="perpetual",
    leverage=10,
    margin_mode="isolated",
    maintenance_margin_pct=1.0,
)
CALM = bar(0, "100 100 100 100")


def book_with(**settings: Any) -> Book:
    return replace(book_of((replace(PERP, **settings),)), cash=Decimal(200))


def exits(events: list[Event]) -> list[str]:
    fills = (each for each in events if isinstance(each, OrderFilled) and each.order != "in")
    return [f"{forced_by(each.order) or each.order} {each.price} fee {each.fee}" for each in fills]


@pytest.mark.parametrize(
    ("mode", "side", "row", "expected"),
    [
        # 10 at 100 have a margin of 100, and 100 + 10 (P - 100) = 0.1 P at 90.909; short: at 108.911
        ("isolated", "buy", bar(1, "100 100 90.92 95"), ""),
        ("isolated", "buy", bar(1, "100 100 90.91 95"), "90.91 fee 9.1"),
        ("isolated", "buy", bar(1, "50 50 50 50"), "90.91 fee 9.1"),
        ("isolated", "sell", bar(1, "100 108.9 100 100"), ""),
        ("isolated", "sell", quote(70, 108, 108.91), "108.91 fee 10.9"),
        # the account has 200, and 200 + 10 (P - 100) = 0.1 P at 80.808
        ("cross", "buy", trade(70, 80.82), ""),
        ("cross", "buy", bar(1, "100 100 70 95"), "80.81 fee 8.081"),
        ("cross", "buy", bar(1, "50 50 50 50"), "50 fee 5"),
    ],
)
def test_a_position_is_liquidated_at_its_maintenance_margin(mode: str, side: Side, row: Row, expected: str) -> None:
    events = play(book_with(margin_mode=mode), [CALM, row], [(0, order("in", side, "10"))])
    assert exits(events) == ([f"liquidation {expected}"] if expected else [])


@pytest.mark.parametrize(
    ("out", "prices", "first"),
    [
        (order("out", "sell", "10", stop="95", reduce=True), "100 100 80 85", "out"),
        (order("out", "sell", "10", stop="85", reduce=True), "100 100 80 85", "liquidation"),
        (order("out", "sell", "10", stop="95", reduce=True), "88 100 80 85", "liquidation"),
        (order("out", "sell", "10", take_profit="105", reduce=True), "100 110 80 85", "liquidation"),
        (order("out", "sell", "10", reduce=True), "100 110 80 85", "out"),
    ],
)
def test_an_order_escapes_liquidation_only_if_it_certainly_came_first(out: Command, prices: str, first: str) -> None:
    events = play(book_with(), [CALM, bar(1, prices)], [(0, order("in", "buy", "10")), (60, out)])
    assert [line.split()[0] for line in exits(events)] == [first]


@pytest.mark.parametrize(("sent_s", "count"), [(60, 1), (70, 0)])
def test_a_bars_low_liquidates_an_entry_at_its_open_but_not_one_at_its_close(sent_s: int, count: int) -> None:
    events = play(book_with(), [CALM, bar(1, "100 100 80 100")], [(sent_s, order("in", "buy", "10"))])
    assert len(exits(events)) == count


@pytest.mark.parametrize(("occurred_s", "count"), [(5, 0), (15, 1)])
def test_a_late_tick_liquidates_only_what_was_held_when_it_occurred(occurred_s: int, count: int) -> None:
    rows = [trade(10, 100), trade(20, 100), trade(occurred_s, 80)._replace(late_s=30)]
    assert len(exits(play(book_with(), rows, [(9, order("in", "buy", "10"))]))) == count


@pytest.mark.parametrize(("low", "closed_by"), [(88, "out 91.5"), (80, "liquidation 90.91")])
def test_a_stop_that_would_overrun_the_liquidation_price_comes_too_late(low: int, closed_by: str) -> None:
    book = replace(book_with(), venue=replace(book_with().venue, stop_overrun_pct=50.0))
    orders = [(0, order("in", "buy", "10")), (60, order("out", "sell", "10", stop="95", reduce=True))]
    assert exits(play(book, [CALM, bar(1, f"100 100 {low} 90")], [*orders]))[0].startswith(closed_by)


def flat(price: int) -> str:
    return f"{price} " * 4


@pytest.mark.parametrize("minute", [1, 9], ids=["next bar", "after a break"])
@pytest.mark.parametrize(
    ("legs", "closed_at"),
    [
        ([(10, "100 100 70 70"), (-10, "100 100 70 70")], []),
        ([(10, flat(75)), (10, flat(125))], []),
        ([(-10, flat(130)), (5, flat(130)), (5, flat(130))], []),
        ([(10, "85 100 85 100"), (10, "85 100 85 100")], ["85", "85"]),
        # 200 + 20 (P - 100) = 0.2 P at 90.909
        ([(10, "100 100 90.92 100"), (10, "100 100 90.92 100")], []),
        ([(10, "100 100 88 100"), (10, "100 100 88 100")], ["90.91", "90.91"]),
        # 200 + 10 (P - 100) = 0.1 P + 1 at 80.909
        ([(10, "100 100 70 70"), (-1, flat(100))], ["80.91", "100"]),
        ([(10, "100 100 70 100"), (-1, "")], ["80.91"]),
    ],
)
def test_cross_positions_are_judged_together_in_any_order_of_their_bars(
    legs: list[tuple[int, str]], closed_at: list[str], minute: int
) -> None:
    for fills in in_any_order(legs, minute):
        assert fills == [f"liquidation {price}" for price in closed_at]


SLIDE = "100 100 75 75"
SMALL = (-1, flat(100))


@pytest.mark.parametrize(
    ("legs", "own", "sent_s", "expected"),
    [
        ([(10, "70 110 70 110"), SMALL], {"take_profit": "105"}, 60, ["liquidation 70", "liquidation 100"]),
        ([(10, SLIDE), SMALL], {"stop": "78"}, 60, ["liquidation 80.91", "liquidation 100"]),
        ([(10, SLIDE), SMALL], {"stop": "90"}, 60, ["out 90"]),
        ([(10, SLIDE), SMALL], {}, 60, ["out 100"]),
        ([(10, SLIDE), (-10, SLIDE)], {"stop": "78"}, 60, ["out 78"]),
        # the stop leaves 150, and 150 + 10 (P - 100) = 0.1 P at 85.859
        ([(10, SLIDE), (10, "100 100 75 100")], {"stop": "95"}, 60, ["out 95", "liquidation 85.86"]),
        ([(9, SLIDE), (-10, SLIDE)], None, 90, ["add 75"]),
    ],
)
def test_orders_and_a_common_liquidation_come_in_the_order_of_their_prices(
    legs: list[tuple[int, str]], own: dict[str, Any] | None, sent_s: int, expected: list[str]
) -> None:
    sent = order("add", "buy", "1") if own is None else order("out", "sell", "10", reduce=True, **own)
    for fills in in_any_order(legs, 1, (replace(sent, instrument="A/USD@sim"), ns(sent_s))):
        assert fills == expected


def test_an_order_that_has_expired_does_not_put_off_a_common_liquidation() -> None:
    """Its end is not known yet, and the stop lies beyond the liquidation price."""
    lapsed = replace(order("add", "buy", "1", limit="95"), instrument="A/USD@sim", expires_at=ns(118))
    stop = replace(order("out", "sell", "10", stop="78", reduce=True), instrument="A/USD@sim")
    for fills in in_any_order([(10, SLIDE), SMALL], 1, (lapsed, ns(50)), (stop, ns(50)), latency_ms=5000):
        assert fills == ["liquidation 80.91", "liquidation 100"]


def in_any_order(
    legs: list[tuple[int, str]], minute: int, *sent: tuple[Command, int], latency_ms: int = 0
) -> Iterator[list[str]]:
    """Open cross positions of these sizes at 100, and yield the fills of these bars for each way they may arrive."""
    names = tuple(f"{name}/USD@sim" for name in "ABC"[: len(legs)])
    book = replace(book_with(), instruments=tuple(replace(PERP, id=name, margin_mode="cross") for name in names))
    book = replace(book, venue=replace(book.venue, latency_ms=latency_ms))
    moves = [bar(minute, prices)._replace(instrument=k) for k, (_, prices) in enumerate(legs) if prices]
    for rows, delay_s in product(permutations(moves), (0, 2)):
        exchange = SimulatedExchange(book)
        events = list[Event]()
        for name, (size, _) in zip(names, legs, strict=True):
            send(exchange, replace(order(name, "buy" if size > 0 else "sell", f"{abs(size)}"), instrument=name), ns(0))
        late = (row._replace(late_s=n * delay_s) for n, row in enumerate(rows, 1))
        frame = frame_of([*(CALM._replace(instrument=k) for k in range(len(legs))), *late], names)
        for row in range(len(frame)):
            for command, at in sent if row == len(legs) else ():
                send(exchange, command, at)
            events += settle(exchange, frame.observed_at.item(row))
            if exchange.next_touch(frame, row, row + 1) > row:
                exchange.absorb(frame, row, row + 1)
            else:
                events += exchange.on_row(frame, row)
            exchange.restore(exchange.snapshot())
        fills = exits(events + settle(exchange, ns(3600)))
        without = {name: ns(60 * minute + 60) for name, (_, prices) in zip(names, legs, strict=True) if not prices}
        assert exchange.lacking_data.get("liquidated_without", {}) == without
        yield [each.partition(" fee")[0] for each in fills[len(legs) :]]


def test_a_cross_position_counts_other_cross_positions_but_neither_isolated_gains_nor_spot() -> None:
    cross = replace(PERP, margin_mode="cross")
    ten = Decimal(10)
    cost = Decimal(1000)
    holdings = [
        MarkedPosition(cross, ten, cost, Decimal(100)),
        MarkedPosition(cross, -ten, -cost, Decimal(110)),  # has lost 100, and needs 11
        MarkedPosition(PERP, ten, cost, Decimal(500)),  # locks 100
        MarkedPosition(Instrument(id="S@x"), ten, cost, Decimal(500)),  # took 1,000
    ]
    # Of a deposit of 1,419, that leaves 208, and 208 + 10 (P - 100) = 0.1 P at 80.
    assert liquidation_price(holdings[0], Decimal(1419 - 2000), holdings) == 80
    assert liquidation_price(holdings[0], Decimal(5000), holdings) is None


def test_funding_is_charged_once_on_the_position_at_its_time() -> None:
    exchange = SimulatedExchange(book_with(multiplier=Decimal(2)))
    frame = frame_of([trade(100, 100), trade(300, 105)])
    send(exchange, order("in", "sell", "3"), ns(0))
    exchange.on_row(frame, 0)
    send(exchange, order("out", "buy", "3"), ns(250))
    exchange.on_row(frame, 1)

    def paid(at_s: float) -> list[Decimal]:
        exchange.restore(exchange.snapshot())
        rate = FundingSettled(id=f"{at_s}", key=COIN, occurred_at=ns(at_s), observed_at=ns(400), rate=0.001)
        return [each.amount for each in exchange.on_funding(rate) if isinstance(each, FundingPaid)]

    assert [paid(at_s) for at_s in (50, 200, 200.005, 350)] == [[], [Decimal("-0.63")], [], []]


def test_funding_inside_a_bar_follows_the_fill_at_its_open() -> None:
    exchange = SimulatedExchange(book_with())
    seen = list[Event]()
    frame = frame_of([bar(minute, "100 100 100 100") for minute in range(4)])
    exchange.on_row(frame, 0)
    for row, command, rate in ((1, order("in", "buy", "3"), 0.001), (3, order("out", "sell", "3"), 0.005)):
        send(exchange, command, ns(60 * row))
        at = ns(60 * row + 30)
        seen += exchange.on_funding(FundingSettled(id=f"{row}", key=COIN, occurred_at=at, observed_at=at, rate=rate))
        exchange.restore(exchange.snapshot())
        seen += [event for each in range(row, min(row + 2, 4)) for event in exchange.on_row(frame, each)]
    story = [getattr(each, "amount", None) or each.cause for each in seen]
    assert story == ["in", Decimal("0.3"), Decimal("1.5"), Decimal("-1.5"), "out"]
    assert len({each.id for each in seen}) == 5


def test_a_rate_inside_a_pending_bar_is_refunded_although_a_later_one_comes_first() -> None:
    names = COIN, "B/USD@sim"
    book = replace(book_with(), instruments=tuple(replace(PERP, id=name, margin_mode="cross") for name in names))
    rows = [CALM, CALM._replace(instrument=1), bar(1, SLIDE), bar(1, flat(100))._replace(instrument=1)]
    exchange = SimulatedExchange(book)
    frame = frame_of(rows, names)
    for name in names:
        send(exchange, replace(order(name, "buy", "10"), instrument=name), ns(0))
    events = exchange.on_row(frame, 0) + exchange.on_row(frame, 1)
    send(exchange, order("out", "sell", "10", reduce=True), ns(60))
    for row, at in (2, ns(61)), (3, ns(121)):
        events += exchange.on_funding(FundingSettled(id=f"{row}", key=COIN, occurred_at=at, observed_at=at, rate=0.01))
        events += exchange.on_row(frame, row)
    assert [each.amount for each in events if isinstance(each, FundingPaid)] == [10, 7.5, -10, -7.5]


def test_a_future_that_is_still_held_settles_at_its_last_price() -> None:
    book = book_with(kind="future", expiry="2023-11-14T22:16:00Z")
    assert book.instruments[0].expires_at == ns(120)
    rows = [CALM, bar(1, "100 104 100 103"), bar(2, "200 200 200 200")]
    events = play(book, rows, [(0, order("in", "buy", "10")), (130, order("late", "buy"))])
    assert exits(events) == ["settlement 103 fee 0"]
    assert isinstance(events[-1], OrderRejected)


def test_no_order_trades_after_the_expiry_while_the_settlement_is_on_its_way() -> None:
    book = book_with(kind="future", expiry="2023-11-14T22:16:00Z")
    book = replace(book, venue=replace(book.venue, latency_ms=10_000))
    sent = [(0.0, order("in", "buy", "10")), (100.0, order("out", "sell", "10", reduce=True))]
    assert exits(play(book, [trade(20, 100), trade(125, 200)], [*sent])) == ["settlement 100 fee 0"]


@pytest.mark.parametrize("seed", range(10))
def test_skipping_rows_misses_no_liquidation_of_positions_that_share_their_margin(seed: int) -> None:
    random = Random(seed)
    names = (COIN, "B/USD@sim")
    prices = [100.0, 100.0]
    book = replace(book_with(), instruments=tuple(replace(PERP, id=name, margin_mode="cross") for name in names))
    rows = [trade(1, 100), trade(2, 100)._replace(instrument=1)]
    broke_at = []
    for at in range(3, 300):
        k = random.randrange(2)
        prices[k] += random.choice((-0.5, 0.5, 0.5)) * (1 if k else -1)
        rows.append(trade(at, prices[k])._replace(instrument=k))
        if 200 + 10 * (prices[0] - prices[1]) <= 0.1 * sum(prices) + 0.099:  # less than a tick is left
            broke_at.append(ns(at))
    frame = frame_of(rows, names)
    results = []
    for skips in (False, True):
        exchange = SimulatedExchange(book)
        events = []
        looked = 0
        send(exchange, order("a", "buy", "10"), ns(0))
        send(exchange, replace(order("b", "sell", "10"), instrument=names[1]), ns(0))
        for row in range(len(rows)):
            if skips and exchange.next_touch(frame, row, row + 1) > row:
                exchange.absorb(frame, row, row + 1)
            else:
                events += exchange.on_row(frame, row)
                looked += 1
        results.append((events, exchange.snapshot()))
    assert results[0] == results[1]
    assert events[2].occurred_at == broke_at[0]
    assert looked < 60


def test_a_late_rate_finds_its_position_behind_a_burst_of_fills() -> None:
    exchange = SimulatedExchange(book_with())
    frame = frame_of([trade(100 + row / 10, 100) for row in range(400)])
    for row in range(400):
        send(exchange, order(f"in{row}", "buy", "1"), ns(99.95 + row / 10))
        exchange.on_row(frame, row)
    rate = FundingSettled(id="rate", key=COIN, occurred_at=ns(105), observed_at=ns(140), rate=0.01)
    assert [each.amount for each in exchange.on_funding(rate) if isinstance(each, FundingPaid)] == [51]
