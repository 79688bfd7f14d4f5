"""Purchases wait for the sales that pay for them, when market data arrives row by row as in paper trading."""

from __future__ import annotations

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import Event
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.execution import NO_CASH, OrderCanceled, OrderFilled
from tests.support.replay.venue import Command, Row, bar, book_of, drive, frame_of, order, trade

BOUGHT = "A/USD@sim"
SOLD = "B/USD@sim"
NAMES = BOUGHT, SOLD
BOOK = replace(book_of(tuple(Instrument(id=name, lot_size=Decimal(1)) for name in NAMES)), cash=Decimal(1_000))
ROTATION: dict[int, list[Command]] = {
    2: [order("held", "buy", "10", instrument=SOLD)],
    4: [
        order("sale", "sell", "10", reduce=True, instrument=SOLD),
        replace(order("purchase", "buy", "10", instrument=BOUGHT), max_cost=Decimal(1_000)),
    ],
}
"""After four rows at 100, all of the cash is in B, and is to move to A."""


def flat_bar(number: int, price: int, name: str) -> Row:
    return bar(number, f"{price} " * 4)._replace(instrument=NAMES.index(name))


FIRST_BARS = [flat_bar(number, 100, name) for number in (0, 1) for name in NAMES]


def story(events: list[Event]) -> list[tuple[str, object]]:
    fills = [(each.order, each.quantity) for each in events if type(each) is OrderFilled and each.order != "held"]
    return [*fills, *((each.order, each.reason) for each in events if type(each) is OrderCanceled)]


@pytest.mark.parametrize("spans", [False, True])
def test_a_bar_waits_for_the_sale_whose_bar_comes_second(*, spans: bool) -> None:
    rows = [*FIRST_BARS, flat_bar(2, 110, BOUGHT), flat_bar(2, 88, SOLD)]
    events = drive(SimulatedExchange(BOOK), [frame_of(rows, NAMES)], ROTATION, spans=spans)
    assert story(events) == [("sale", 10), ("purchase", 8), ("purchase", NO_CASH)]


def test_a_waiting_bar_survives_a_restart() -> None:
    frame = frame_of([*FIRST_BARS, flat_bar(2, 110, BOUGHT), flat_bar(2, 88, SOLD)], NAMES)
    before = SimulatedExchange(BOOK)
    assert story(drive(before, [frame.cut(0, 5)], ROTATION)) == []
    after = SimulatedExchange(BOOK)
    after.restore(before.snapshot())
    assert story(after.on_row(frame, 5)) == [("sale", 10), ("purchase", 8), ("purchase", NO_CASH)]


def test_a_purchase_outlasts_a_missing_bar_of_the_sale() -> None:
    rows = [*FIRST_BARS, flat_bar(2, 100, BOUGHT), flat_bar(3, 125, BOUGHT), flat_bar(3, 100, SOLD)]
    events = drive(SimulatedExchange(BOOK), [frame_of(rows, NAMES)], ROTATION)
    assert story(events) == [("sale", 10), ("purchase", 8), ("purchase", NO_CASH)]


def test_on_ticks_a_purchase_waits_until_the_sale_has_filled() -> None:
    prices = [(BOUGHT, 100), (SOLD, 100)] * 2 + [(BOUGHT, 100), (SOLD, 90), (BOUGHT, 100)]
    rows = [trade(at_s, price)._replace(instrument=NAMES.index(name)) for at_s, (name, price) in enumerate(prices, 1)]
    events = drive(SimulatedExchange(BOOK), [frame_of(rows, NAMES)], ROTATION)
    assert story(events) == [("sale", 10), ("purchase", 9), ("purchase", NO_CASH)]
