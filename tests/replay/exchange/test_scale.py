"""An order costs the simulated exchange the same, however many other instruments have positions and orders."""

import sys
from types import FrameType
from typing import Any

from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled
from tests.support.replay.venue import FLAT, bar, book_of, cancel, frame_of, ns, order, send, settle


def names_of(count: int) -> tuple[str, ...]:
    return tuple(f"N{n}/USD@sim" for n in range(count))


def lines_run_by_a_trade(count: int) -> int:
    """Return the lines of Python that a fill and a cancel run while every instrument has a position and a stop."""
    names = names_of(count)
    exchange = SimulatedExchange(book_of(tuple(Instrument(id=name) for name in names)))
    frame = frame_of([*(bar(0, FLAT)._replace(instrument=k) for k in range(count)), bar(1, FLAT)], names)
    for k, name in enumerate(names):
        send(exchange, order(f"in{k}", "buy", instrument=name), ns(0))
        send(exchange, order(f"stop{k}", "sell", stop="50", reduce=True, instrument=name), ns(0))
    for row in range(count):
        exchange.on_row(frame, row)
    lines: list[int] = []

    def trace(called: FrameType, *_: object) -> Any:
        if "/exchange/" not in called.f_code.co_filename:
            return None
        lines.append(called.f_lineno)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        send(exchange, order("out", "sell", reduce=True, instrument=names[0]), ns(60))
        send(exchange, cancel("stop0", names[0]), ns(60))
        events = settle(exchange, ns(60)) + exchange.on_row(frame, count)
    finally:
        sys.settrace(before)
    assert [type(event) for event in events] == [OrderCanceled, OrderFilled]
    return len(lines)


def test_a_trade_runs_the_same_lines_among_150_and_600_instruments() -> None:
    """Both frames are long enough for the tape to index them."""
    assert lines_run_by_a_trade(150) == lines_run_by_a_trade(600) > 0


def test_orders_of_several_instruments_expire_by_time_then_by_arrival() -> None:
    names = names_of(4)
    exchange = SimulatedExchange(book_of(tuple(Instrument(id=name) for name in names)))
    for k, expires_s in ((3, 20), (0, 30), (2, 10), (1, 20)):
        send(exchange, order(f"o{k}", "buy", limit="50", expires_s=expires_s, instrument=names[k]), ns(0))
    assert exchange.due == ns(10) + 1
    assert [each.order for each in exchange.on_time(ns(25)) if isinstance(each, OrderExpired)] == ["o2", "o3", "o1"]
    assert (exchange.due, exchange.working) == (ns(30) + 1, 1)
