"""The calendars that come with Quorum have the sessions of exchange_calendars, on every day."""

import msgspec
import numpy as np
import pytest

from quorum.archive.calendars import stored
from quorum.market.calendar import Calendar
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.settings import bounded

generator = pytest.importorskip("deploy.calendars", reason="run `make crosscheck`")
EXCHANGES = generator.EXCHANGES
library_calendar = generator.library_calendar
ALWAYS = ("XNYS", "CMES", "XTKS", "XSAU")


@pytest.mark.parametrize("name", [x if x in ALWAYS else pytest.param(x, marks=pytest.mark.nightly) for x in EXCHANGES])
def test_every_day_opens_and_closes_as_in_the_library(name: str) -> None:
    ours = Calendar(bounded(msgspec.convert(stored(name), TradingHours)))
    theirs = library_calendar(name)
    known = (theirs.sessions_nanos[0] <= ours.days) & (ours.days <= theirs.sessions_nanos[-1])
    np.testing.assert_array_equal(ours.days[known], theirs.sessions_nanos)
    np.testing.assert_array_equal(ours.day_opens[known], theirs.opens_nanos)
    np.testing.assert_array_equal(ours.day_closes[known], theirs.closes_nanos)
    has_break = (theirs.opens_nanos < theirs.break_starts_nanos) & (theirs.break_ends_nanos < theirs.closes_nanos)
    assert np.isin(theirs.break_ends_nanos[has_break], ours.opens).all()
