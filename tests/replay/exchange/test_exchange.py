"""Timing of the simulated exchange's responses, and its contract with the host."""

import pytest

from quorum.replay.exchange.simulated import REMEMBERED_ORDERS, SimulatedExchange
from quorum.schemas.base import NS_PER_MS, NS_PER_S, derived_id
from quorum.schemas.book.book import Instrument
from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import OrderAccepted, OrderFilled
from tests.support.replay.venue import (
    COIN,
    FLAT,
    bar,
    book_of,
    cancel,
    describe,
    frame_of,
    ns,
    order,
    play,
    quote,
    send,
    settle,
    trade,
)


def test_responses_arrive_after_the_latency_and_reference_their_order() -> None:
    rows = [bar(0, FLAT), bar(1, "100 100 100 101"), bar(2, FLAT)]
    answers = play(book_of(latency_ms=250), rows, [(70, order("a", "buy"))])
    assert [describe(e) for e in answers] == ["a accepted at 70.25s", "a filled 1 @ 101 as taker at 120s"]
    assert [e.observed_at for e in answers] == [ns(70.5), ns(120.25)]
    assert [e.id for e in answers] == [derived_id("a", "exchange", n) for n in (0, 1)]
    assert {(e.key, e.cause, e.book) for e in answers} == {(COIN, "a", "scene")}


@pytest.mark.parametrize(("other_s", "price"), [(60, 100), (60.5, 110)])
def test_a_newer_price_of_another_instrument_rules_out_the_open(other_s: float, price: int) -> None:
    book = book_of((Instrument(id=COIN), Instrument(id="LEAD/USD@sim")))
    rows = [bar(0, FLAT), trade(other_s, 7)._replace(instrument=1), bar(1, "100 110 100 110")]
    assert f"filled 1 @ {price} " in describe(play(book, rows, [(61, order("a", "buy"))])[-1])


def test_a_rejection_arrives_after_the_latency() -> None:
    (answer,) = play(book_of(latency_ms=250), [bar(0, FLAT)], [(30, order("a", "buy", "0.15"))])
    assert (answer.occurred_at, answer.observed_at) == (ns(30.25), ns(30.5))
    assert answer.id == derived_id("a", "exchange", 0)


def test_a_fill_is_not_observed_before_its_market_row() -> None:
    book = book_of(latency_ms=250)
    _, at_open = play(book, [bar(0, FLAT), bar(1, FLAT)], [(59.75, order("a", "buy"))])
    assert (at_open.occurred_at, at_open.observed_at) == (ns(60), ns(120))
    _, late = play(book, [trade(2, 100)._replace(late_s=3)], [(1, order("a", "buy"))])
    assert (late.occurred_at, late.observed_at) == (ns(2), ns(5))


def test_a_cancellation_is_due_after_the_round_trip() -> None:
    exchange = SimulatedExchange(book_of(latency_ms=250))
    exchange.on_row(frame_of([bar(-1, FLAT)]), 0)
    send(exchange, order("a", "buy", limit="95"), ns(8))
    assert send(exchange, cancel("a"), ns(10)) == []
    assert exchange.due == ns(10) + 500 * NS_PER_MS
    assert exchange.on_time(exchange.due - 1) == []
    (answer,) = exchange.on_time(exchange.due)
    assert (answer.occurred_at, answer.observed_at) == (ns(10.25), ns(10.5))
    assert exchange.on_time(ns(100)) == []


def test_an_order_expires_one_ns_after_its_expiry_time() -> None:
    exchange = SimulatedExchange(book_of(latency_ms=250))
    send(exchange, order("a", "buy", limit="95", expires_s=10), ns(0))
    assert exchange.due == ns(10) + 1 + 250 * NS_PER_MS
    (answer,) = settle(exchange, ns(11))
    assert (answer.occurred_at, answer.observed_at) == (ns(10) + 1, ns(10.25) + 1)


def test_no_row_matters_without_orders() -> None:
    exchange = SimulatedExchange(book_of())
    frame = frame_of([bar(0, FLAT), bar(1, FLAT)])
    assert exchange.next_touch(frame, 0, 2) == 2
    send(exchange, order("a", "buy"), ns(0))
    assert exchange.next_touch(frame, 0, 2) == 0
    exchange.on_row(frame, 0)
    assert exchange.next_touch(frame, 1, 2) == 2


def test_rows_are_skipped_until_a_resting_order_can_fill() -> None:
    """If a passive order woke the host at each row, replays of quotes would be slow."""
    exchange = SimulatedExchange(book_of())
    quotes = [quote(1 + i, 99 + i % 2 / 2, 101) for i in range(50)]
    quotes[49] = quote(50, 98, 99)
    frame = frame_of([*quotes, quote(60, 98, 98.5), quote(61, 97, 97.5)])
    send(exchange, order("a", "buy", limit="99"), ns(0))
    send(exchange, order("b", "sell", limit="101"), ns(0))
    send(exchange, order("c", "sell", stop="97"), ns(0))
    send(exchange, order("d", "buy", stop="101.5"), ns(0))
    assert exchange.next_touch(frame, 0, len(frame)) == 0
    assert exchange.on_row(frame, 0) == []
    assert exchange.next_touch(frame, 1, len(frame)) == 50
    assert [describe(e) for e in exchange.on_row(frame, 50)] == ["a filled 1 @ 99 as maker at 60s"]
    assert exchange.next_touch(frame, 51, len(frame)) == 51


def test_a_bar_that_closes_as_an_order_becomes_active_is_skipped() -> None:
    exchange = SimulatedExchange(book_of())
    frame = frame_of([bar(0, FLAT), bar(1, FLAT)])
    send(exchange, order("a", "buy"), ns(60))
    assert exchange.next_touch(frame, 0, 2) == 1


def test_overdue_expiries_are_reported_in_time_order() -> None:
    exchange = SimulatedExchange(book_of())
    for name, expires_s in (("a", 12.0), ("b", 10.0), ("c", 11.0)):
        send(exchange, order(name, "buy", limit="95", expires_s=expires_s), ns(0))
    assert [describe(e) for e in exchange.on_time(ns(60))] == [
        "b expired at 10s",
        "c expired at 11s",
        "a expired at 12s",
    ]


def test_remembers_only_the_latest_order_ids(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.replay.exchange.simulated.REMEMBERED_ORDERS", 2)
    exchange = SimulatedExchange(book_of())
    for name in ("a", "b", "c"):
        send(exchange, order(name, "buy", "0.15"), ns(0))
    assert send(exchange, order("b", "buy", "0.15"), ns(0)) == []
    assert len(send(exchange, order("a", "buy", "0.15"), ns(0))) == 1


def test_snapshot_size_does_not_grow_with_past_orders() -> None:
    """A live executor saves a snapshot every 30 seconds and handles no orders meanwhile."""
    exchange = SimulatedExchange(book_of())
    sizes = []
    for first in (0, REMEMBERED_ORDERS):
        for number in range(first, first + REMEMBERED_ORDERS):
            send(exchange, order(f"{number:032x}", "buy", "0.15"), ns(0))
        sizes.append(len(exchange.snapshot()))
    assert sizes[0] == sizes[1] < 500_000


def test_restores_into_another_book_only_if_it_keeps_instruments_with_positions() -> None:
    coin, other, new = (Instrument(id=f"{name}/USD@sim") for name in ("COIN", "OTHER", "NEW"))
    exchange = SimulatedExchange(book_of((coin, other)))
    frame = frame_of([bar(0, "100 105 95 101"), bar(1, "101 105 95 101")], (coin.id, other.id))
    send(exchange, order("a", "buy"), ns(0))
    [fill] = exchange.on_row(frame, 1)
    assert isinstance(fill, OrderFilled)
    moved = SimulatedExchange(book_of((new, coin)))
    moved.restore(exchange.snapshot())
    [accepted] = send(moved, order("b", "sell", reduce=True), ns(120))
    assert isinstance(accepted, OrderAccepted), "it knows the position"
    with pytest.raises(BookError, match=r"positions or orders in COIN/USD@sim, which the book does not trade"):
        SimulatedExchange(book_of((new, other))).restore(exchange.snapshot())


def test_a_bar_opens_one_interval_before_it_closes() -> None:
    hour = bar(0, "100 105 95 101")._replace(occurred_s=3600)
    hour = hour._replace(values=(*hour.values[:5], 3600.0 * NS_PER_S))
    assert [describe(e) for e in play(book_of(), [hour], [(0, order("a", "buy"))])][1:] == [
        "a filled 1 @ 100 as taker at 0s"
    ]


def test_responses_to_one_order_do_not_overtake_each_other() -> None:
    """If a feed delivers an older trade late, its fill is not observed before that of the newer trade."""
    rows = [trade(2, 100, 5), trade(1, 101, 5)._replace(late_s=1.5)]
    _, newer, older = play(book_of(latency_ms=800, max_volume_pct=10.0), rows, [(0, order("a", "buy"))])
    assert [describe(newer), describe(older)] == [
        "a filled 0.5 @ 100 as taker at 2s, 0.5 left",
        "a filled 0.5 @ 101 as taker at 1s",
    ]
    assert [newer.observed_at, older.observed_at] == [ns(2.8), ns(2.8)]
