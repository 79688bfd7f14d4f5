"""Moves a hostile scenario into other currencies, whose rates jump, pause and begin late."""

from __future__ import annotations

from decimal import Decimal
from random import Random

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Instrument
from tests.simulation.hostile import START, Row, Scenario, Walk, _rows, frame_of

PAIRS = {"EUR/USD@x": 1.1, "USD/CHF@x": 0.9, "EUR/GBP@x": 0.8}


def rows_of(scenario: Scenario) -> list[Row]:
    frame = scenario.frame
    columns = frame.observed_at, frame.kind, frame.instrument, frame.number, frame.occurred_at, frame.values
    return [Row(*row) for row in zip(*(column.tolist() for column in columns), strict=True)]


def with_currencies(scenario: Scenario) -> Scenario:
    """Return a scenario with instruments that are converted directly, inversely and through a cross."""
    random, book, rows = Random(f"{scenario.seed}/currencies"), scenario.book, rows_of(scenario)
    currency = {symbol: random.choice(("EUR", "CHF", "GBP", "")) for symbol in "ABCD"}
    instruments = [replace(each, currency=currency[each.id[0]]) for each in book.instruments]
    interval_ns = book.features.bar_s * NS_PER_S
    bars = (rows[-1].occurred_at - START) // interval_ns
    for name, price in PAIRS.items():
        rows += [*_rows(random, len(instruments), Walk(random, price, 1e-5), bars, interval_ns, 0)][
            random.choice((0, 9)) :
        ]
        instruments.append(Instrument(id=name, tick_size=Decimal("0.00001"), traded=random.random() < 0.3))
    frame = frame_of(rows, tuple(each.id for each in instruments))
    return scenario._replace(book=replace(book, instruments=tuple(instruments)), frame=frame)
