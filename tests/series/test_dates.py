"""A bar knows its place in the trading day, week and month."""

import numpy as np
import pytest

from quorum.market.bars import Candle
from quorum.market.calendar import calendar_of
from quorum.schemas.book.hours import TradingHours
from quorum.series.dates import BarMaker
from quorum.series.define import Bar, seconds_of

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
        (0, "2024-03-27T13:30", "5m", (3, 27, 5, 385, False, False, 1, 19, 1)),
        (0, "2024-03-27T13:00", "5m", (3, 27, -25, 415, False, False, 1, 19, 1)),
        (0, "2024-03-28T19:30", "1h", (3, 28, 390, 0, True, True, 4, 20, 0)),  # before Good Friday
        (0, "2024-11-29T17:58", "1m", (11, 29, 209, 1, True, True, 3, 21, 0)),
        (0, "2024-03-28", "1d", (3, 28, 390, 0, True, True, 4, 20, 0)),
        (0, "2024-04-29", "1w", (4, 29, 4 * 1440 + 390, 0, True, True, 3, 21, 0)),
        (0, "2024-02-01", "1mo", (2, 1, 28 * 1440 + 390, 0, True, True, 1, 1, 0)),
        (1, "2024-01-31T23:00", "1m", (2, 1, 1, 359, False, False, 1, 1, 20)),
        (2, "2024-03-29", "1d", (3, 29, 1440, 0, False, False, 1, 29, 2)),
        (2, "2024-03-31T22:00", "1h", (3, 31, 1380, 60, True, True, 1, 31, 0)),
    ],
)
def test_the_fields_follow_the_calendar(k: int, opened: str, length: str, expected: tuple[float, ...]) -> None:
    start = int(np.datetime64(opened, "s").astype(int))
    length_s = seconds_of(length)
    bar = BarMaker(CALENDARS[k], length_s).make(Candle(start, start + length_s, 1.0, 1.0, 1.0, 1.0, 1.0), k)
    assert bar[Bar._fields.index("month") :] == expected
