"""Builds dates from their three parts. The order of day, month and year follows from the whole column, or is asked."""

from typing import NamedTuple

import numpy as np

from quorum.archive.column_checks import Ints, Mask
from quorum.connectors.external_data import printable
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.time_spellings import DateForm

FIRST_YEAR = 1678
LAST_YEAR = 2261
"""The years that nanoseconds since 1970 can count in 64 bits."""
MONTHS_PER_YEAR = 12
MANY_DATES = 20
"""Number of different dates from which being sorted is no chance."""
FORMATS = {"ymd": "%Y/%m/%d", "dmy": "%d/%m/%Y", "mdy": "%m/%d/%Y"}


class Days(NamedTuple):
    """Dates as days since 1970."""

    first: Ints
    length: Ints
    """1 for a date, more for a month, a quarter or a year, and 0 if there is no such date."""

    @property
    def exist(self) -> Mask:
        """Which of the dates exist."""
        return self.length > 0


def days_of(parts: tuple[Ints, Ints, Ints], form: DateForm, told: str, example: str) -> tuple[Days, str]:
    """Return the dates that have one form, and their order if it had to be chosen among equals.

    `told` is the order that the user or the vendor states, or "". Raises MissingOptionError, which quotes `example`, if
    the dates leave the order open.
    """
    if form.months:
        return _periods(parts[0], np.maximum(parts[1], form.months == MONTHS_PER_YEAR), form.months), ""

    # Year, day and month is no country's order, so it needs the user's word.
    orders = [told] if told in form.orders else [order for order in form.orders if order in FORMATS]
    readings = {order: _days(*(parts[order.index(role)] for role in "ymd")) for order in orders}
    if len(orders) == 1:
        order = orders[0]
    elif form.has_custom:
        order = _unless_disproved(readings)
    else:
        order = _only_plausible(readings, example)
    return readings[order], "" if form.has_custom or order == "ymd" else order


def _unless_disproved(readings: dict[str, Days]) -> str:
    """Return the customary order, which is the first, unless the dates clearly have the other."""
    (usual, as_usual), (other, otherwise) = readings.items()
    if not otherwise.exist.all():
        return usual
    is_telling = len(np.unique(otherwise.first)) >= MANY_DATES
    if as_usual.exist.mean() < 3 / 4 or (is_telling and _are_sorted(otherwise) and not _are_sorted(as_usual)):
        return other
    return usual


def _only_plausible(readings: dict[str, Days], example: str) -> str:
    """Return the one order that fits all dates. Raises MissingOptionError if none or several do."""
    are_dates = np.logical_or.reduce([days.exist for days in readings.values()])
    fitting = {order: days for order, days in readings.items() if days.exist[are_dates].all()}
    for is_plausible in (_begin_months, _are_sorted):
        if len(fitting) > 1:
            fitting = {order: days for order, days in fitting.items() if is_plausible(days)} or fitting

    if len({days.first[are_dates].tobytes() for days in fitting.values()}) == 1:
        return next(iter(fitting))
    problem = "can be read in several ways" if fitting else "do not all fit one order of day and month"
    formats = " or ".join(FORMATS[order] for order in fitting or readings)
    raise MissingOptionError(f"dates such as {printable(example)} {problem}", "time_format", formats)


def _begin_months(days: Days) -> bool:
    """Return whether these are the first days of more than a year of months. Otherwise they would all be in January."""
    dates = np.unique(days.first[days.exist]).astype("datetime64[D]")
    return len(dates) > MONTHS_PER_YEAR and bool((dates == dates.astype("datetime64[M]")).all())


def _are_sorted(days: Days) -> bool:
    steps = np.diff(days.first[days.exist])
    return bool((steps >= 0).all() or (steps <= 0).all())


def _days(year: Ints, month: Ints, day: Ints) -> Days:
    months = _periods(_gregorian(year), month, 1)
    exists = (day >= 1) & (day <= months.length)
    return Days((months.first + day - 1) * exists, exists.astype(np.int64))


def _periods(year: Ints, number: Ints, months: int) -> Days:
    """Return the periods of so many months that have these numbers within their years."""
    exists = (year >= FIRST_YEAR) & (year <= LAST_YEAR) & (number >= 1) & (number * months <= MONTHS_PER_YEAR)
    start = ((year - 1970) * MONTHS_PER_YEAR + (number - 1) * months) * exists
    first, after = (
        each.astype("datetime64[M]").astype("datetime64[D]").astype(np.int64) for each in (start, start + months)
    )
    return Days(first, (after - first) * exists)


def _gregorian(year: Ints) -> Ints:
    """Complete years of two digits to 1970-2069, and convert those of Taiwan (2024 is 113) and Thailand (2567)."""
    if 100 <= year.max(initial=0) < 150:  # noqa: PLR2004
        return year + 1911
    shifts: Ints = np.select([year < 70, year < 100, year // 100 == 25], [2000, 1900, -543], 0)  # noqa: PLR2004
    return year + shifts
