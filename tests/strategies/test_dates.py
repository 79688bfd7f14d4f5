"""A bar knows its place in the trading day, week and month."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from quorum.agents.common.calendar import calendar_of
from quorum.agents.series import bars as b
from quorum.agents.series.dates import FIELDS, Dates
from quorum.agents.series.define import Bar, indicator, seconds_of
from quorum.agents.series.evaluate import SHOWN, Interpreter
from quorum.agents.series.graph import table_graph
from quorum.agents.series.loading import graph_of
from quorum.schemas.book.hours import TradingHours
from quorum.strategies.compile import Compiled
from quorum.strategies.load import load
from tests.strategies.rules import rule_file
from tests.strategies.test_equal import book_with

NEW_YORK = calendar_of(
    TradingHours(
        zone="America/New_York",
        sessions=("09:30-16:00",),
        holidays=("2024-03-29",),
        early_closes={"2024-11-29": "13:00"},
    )
)
SYDNEY = calendar_of(TradingHours(zone="Australia/Sydney", sessions=("10:00-16:00",)))
CALENDARS = NEW_YORK, SYDNEY, None


@pytest.mark.parametrize(
    ("k", "opened", "length", "expected"),
    [
        (0, "2024-03-27T13:30", "5m", (3, 27, 5, 385, False, False, 1)),
        (0, "2024-03-27T13:00", "5m", (3, 27, -25, 415, False, False, 1)),
        (0, "2024-03-28T19:30", "1h", (3, 28, 390, 0, True, True, 4)),  # before Good Friday
        (0, "2024-11-29T17:58", "1m", (11, 29, 209, 1, True, True, 3)),
        (0, "2024-03-28", "1d", (3, 28, 390, 0, True, True, 4)),
        (0, "2024-04-29", "1w", (4, 29, 4 * 1440 + 390, 0, True, True, 3)),
        (0, "2024-02-01", "1mo", (2, 1, 28 * 1440 + 390, 0, True, True, 1)),
        (1, "2024-01-31T23:00", "1m", (2, 1, 1, 359, False, False, 1)),
        (2, "2024-03-29", "1d", (3, 29, 1440, 0, False, False, 1)),
        (2, "2024-03-31T22:00", "1h", (3, 31, 1380, 60, True, True, 1)),
    ],
)
def test_the_fields_follow_the_calendar(k: int, opened: str, length: str, expected: tuple[float, ...]) -> None:
    bars = np.zeros((1, b.WIDTH))
    bars[0, b.TIME], bars[0, b.INSTRUMENT] = np.datetime64(opened, "s").astype(int), k
    assert tuple(Dates(CALENDARS, [seconds_of(length)])(bars)[0]) == expected


@pytest.mark.parametrize("field", ["close", *FIELDS])
def test_they_are_computed_only_for_a_file_that_names_one(field: str) -> None:
    code = rule_file(f"return bar.{field} > 0")
    assert graph_of(book_with(code), code, load(code)).reads_dates == (field != "close")


@indicator
def mixed(bar: Bar, last: float) -> float:
    flags = 0.5 * bar.is_last_of_week + 0.25 * bar.is_last_of_month + bar.days_to_next_session / 32
    return bar.month + 16.0 * bar.day + 1e3 * bar.minutes_since_open + 1e7 * bar.minutes_to_close + flags


@pytest.mark.slow
def test_compiled_code_sees_the_same() -> None:
    graph, n = replace(table_graph({"all": mixed()}, "abc", 3600), calendars=CALENDARS), np.arange(2000)
    bars, compiled = np.zeros((len(n), b.WIDTH)), Compiled(graph)
    bars[:, b.TIME], bars[:, b.INSTRUMENT], bars[:, b.STEP] = (474_000 + n) * 3600, n % 3, n
    assert not compiled.compile()
    for evaluate in (compiled, Interpreter(graph)):
        found = evaluate(bars, graph.initial()).table[:, SHOWN]
        np.testing.assert_array_equal(found, graph.dates(bars) @ (1, 16, 1e3, 1e7, 0.5, 0.25, 1 / 32))
