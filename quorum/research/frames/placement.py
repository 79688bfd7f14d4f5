"""Finds the bar at whose close each value of a signal, a weight or a series becomes known. See docs/python.md.

A step is an index into the sorted, distinct timestamps of the bars.
"""

from typing import NamedTuple

import numpy as np

from quorum.archive.column_checks import Mask
from quorum.market.frame import Ints
from quorum.research.frames.bars import ImportedBars
from quorum.research.frames.cells import Cells
from quorum.research.frames.tables import Labels
from quorum.runs.caveat import Caveat
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import BookError
from quorum.strategies.columns.periods import KnownAt, look_like_ends, period_ends, spacing, start_months

TWO_READINGS = "{name}: labels such as {label} start periods of several bars, so the values may look ahead"
CHOOSE = (
    'pass `known_at="period_end"` if a value uses its whole period, as after `.last()`, or `known_at="label"` if it is'
    ' known at its label, as after `.first()`, `.shift(1)` or `label="right"`'
)


class _Periods(NamedTuple):
    """The period that each label starts."""

    first: Ints
    last: Ints
    """The steps of its first and last bar. A period without bars has `last < first`."""
    length: Ints
    is_over: Mask
    """Whether it ends by the end of the bars."""


class Placement:
    """Places labels on the steps of a user's bars. All methods raise BookError."""

    def __init__(self, bars: ImportedBars, rows: Ints, opened: Ints, ends: Ints, known_at: KnownAt | None) -> None:
        """Take, for each step, a row of the bars' table, when that bar opens, and when the step's last bar closes."""
        self.caveats: list[Caveat] = []
        self.labels = bars.labels.at(rows)
        self._bars = bars
        self._ends = ends
        self._known_at = known_at
        self._is_intraday = bars.interval_ns < NS_PER_DAY
        is_dated = not (self._is_intraday or (opened % NS_PER_DAY).any())
        self._days = (opened + (0 if is_dated else self.labels.local - self.labels.utc)) // NS_PER_DAY
        """The local date on which each step's bars open."""
        self._found: tuple[Labels | None, _Periods | None] = None, None
        """The last result of `_periods`. The columns of a frame share their labels."""

    def of_signal(self, cells: Cells, name: str) -> tuple[Ints, Mask]:
        """Return the step of each value of a signal or a weight, and whether the value is used."""
        if cells.known_at:
            raise BookError(f"{name} is known at the close of its bar; remove `known_at`, or pass it in `series`")
        _refuse_repeats(cells, name)
        steps, is_bar = self._steps(cells, name)
        periods = self._periods(cells)
        if periods is None:
            return steps, self._used(cells, name, steps, is_bar)

        labels = cells.labels
        has_value = ~np.isnan(cells.values)
        if self._reading(cells, name) == "period_end":
            return periods.last, has_value & periods.is_over & (periods.first <= periods.last)

        # Such a date may also end its period, as in `resample("W-WED")`, and then stands for its whole day.
        may_end = labels.are_dates and periods.length.min() > NS_PER_DAY and not start_months(labels.local)
        if not may_end:
            steps = periods.first
        elif not look_like_ends(labels.local):
            steps = np.maximum(steps, periods.first)
        return steps, has_value & (np.minimum(steps, periods.last) >= 0) & (periods.first < len(self._ends))

    def of_column(self, cells: Cells, name: str) -> tuple[Ints, Mask, list[Caveat]]:
        """Return the step of each number in a column of the bars, whether it is used, and a doubt about that.

        A resampled series that is assigned to the bars has numbers only where its periods start.
        """
        steps = self.labels.utc.searchsorted(cells.labels.utc, "right") - 1
        is_used = self.labels.utc[steps] == cells.labels.utc
        periods = self._periods(cells)
        if periods is None or self._known_at == "label":
            return steps, is_used, []
        if self._known_at == "period_end":
            return periods.last, is_used & periods.is_over, []
        return steps, is_used, [Caveat.of("look_ahead", TWO_READINGS, CHOOSE, name=name, label=cells.labels.first())]

    def of_series(self, cells: Cells, name: str) -> Ints:
        """Return when each value of a series becomes known, in ns. A date has to end first."""
        if cells.known_at:
            return cells.known_at.utc + NS_PER_DAY * cells.known_at.are_dates
        _refuse_repeats(cells, name)
        labels = cells.labels
        steps, is_bar = self._steps(cells, name)
        closes = np.where(steps < 0, 0, self._ends[steps])
        known = labels.utc + NS_PER_DAY * labels.are_dates

        periods = self._periods(cells)
        are_days = periods is not None and labels.are_dates and periods.length.max() <= NS_PER_DAY
        if periods is not None and not are_days and self._reading(cells, name) == "period_end":
            last_closes = np.where(periods.last < 0, 0, self._ends[periods.last])
            period_closes: Ints = np.maximum(labels.utc + periods.length, last_closes)
            return period_closes
        if self._is_intraday:
            return np.where(is_bar | labels.are_dates, np.maximum(known, closes), known)

        known = np.where(is_bar, np.maximum(closes, (self._days[steps] + 1) * NS_PER_DAY), known)
        if (is_late := is_bar & (known > closes) & ~np.isnan(cells.values)).any():
            self.caveats.append(
                Caveat.of(
                    "late_series",
                    "{name} counts as known when its day has ended, so its value of {label} is read one bar later, as"
                    " are the others",
                    "If they are out by the close, give them a column `known_at`",
                    name=name,
                    label=labels.at(is_late).first(),
                )
            )
        return known

    def _reading(self, cells: Cells, name: str) -> KnownAt:
        """Return what the user has said about labels that start periods. Raises BookError if nothing."""
        if self._known_at is None:
            raise BookError(f"{TWO_READINGS.format(name=name, label=cells.labels.first())}; {CHOOSE}")
        return self._known_at

    def _periods(self, cells: Cells) -> _Periods | None:
        """Return the periods that the labels start, or None if they start none."""
        labels = cells.labels
        if self._found[0] is labels:
            return self._found[1]

        # With a time zone, pandas counts hours on the clock of UTC, and days on the local one.
        is_absolute = self._is_intraday and spacing(np.unique(labels.utc)) > spacing(np.unique(labels.local))
        is_absolute &= not labels.are_dates
        times, places = np.unique(labels.utc if is_absolute else labels.local, return_inverse=True)
        bars = self.labels.utc if is_absolute else self._starts_for(labels)

        periods = None
        bar_ns = self._bars.interval_ns
        if (ends := period_ends(times, bars, bar_ns, are_ends=cells.are_ends)) is not None:
            starts, ends = times[places], ends[places]
            is_over = ends <= bars[-1] + bar_ns
            periods = _Periods(bars.searchsorted(starts), bars.searchsorted(ends) - 1, ends - starts, is_over)
        self._found = labels, periods
        return periods

    def _starts_for(self, labels: Labels) -> Ints:
        """Return each step's time on the clock of some labels, or its date if the bars are daily or longer."""
        if not self._is_intraday:
            return self._days * NS_PER_DAY
        own = self.labels.in_zone(labels.zone) if labels.zone and self.labels.has_zone else self.labels
        return np.maximum.accumulate(own.local)  # an hour repeats when summer time ends

    def _steps(self, cells: Cells, name: str) -> tuple[Ints, Mask]:
        """Return the last step that begins by each label, or -1, and whether the label is that step's time or date."""
        theirs = cells.labels
        own = self.labels
        is_first_bar = (theirs.utc == own.utc[0]).all()  # as for a position that is bought once and held
        if theirs.are_dates and not (self._is_intraday and is_first_bar):
            days = self._starts_for(theirs) // NS_PER_DAY
            steps = days.searchsorted(theirs.local // NS_PER_DAY, "right") - 1
            return steps, (days[steps] == theirs.local // NS_PER_DAY) | (own.local[steps] == theirs.local)
        zoned = theirs if theirs.has_zone else own
        if self._is_intraday and theirs.has_zone != own.has_zone and (zoned.local != zoned.utc).any():
            has = "has a time zone, but bars has none" if theirs.has_zone else "has no time zone, but bars has one"
            raise BookError(f"{name}: the label {theirs.first()} {has}; give both a zone")
        steps = own.utc.searchsorted(theirs.utc, "right") - 1
        return steps, own.utc[steps] == theirs.utc

    def _used(self, cells: Cells, name: str, steps: Ints, is_bar: Mask) -> Mask:
        """Return which values are used. A date without a bar goes to the bar before it, unless that has its own."""
        labels = cells.labels
        has_value = ~np.isnan(cells.values)
        if is_bar[has_value].all():
            return has_value
        is_after = labels.local // NS_PER_DAY > self._days[-1] if labels.are_dates else labels.utc > self.labels.utc[-1]
        is_outside = has_value & ~is_bar & ((steps < 0) | is_after)
        is_moved = has_value & ~is_bar & ~is_outside
        is_used = has_value & ~is_outside
        is_crowded = np.zeros_like(is_used)
        is_crowded[is_used] = _are_repeated(steps[is_used], cells.places[is_used])
        is_stray = is_moved & (is_crowded | (not labels.are_dates))
        cells.refuse(
            is_stray & ~np.isin(labels.utc, self._bars.labels.utc),
            f"{name}: no bar has the label LABEL; remove it, or give its number the label of a bar",
        )
        for rows, code, what in (
            (is_outside, "unused_labels", "lie outside the time of the bars, and were not used"),
            (is_stray, "unused_labels", "are those of rows without valid prices, and were not used"),
            (is_moved & ~is_stray, "moved_labels", "are dates that no bar has; each counts from the close before it"),
        ):
            if rows.any():
                template = f"{{name}}: some labels {what} (the first is {{label}})"
                self.caveats.append(Caveat.of(code, template, name=name, label=labels.at(rows).first()))
        kept: Mask = is_used & ~is_stray
        return kept


def _are_repeated(*columns: Ints) -> Mask:
    """Return which rows equal another."""
    order = np.lexsort(columns)
    is_same = np.logical_and.reduce([np.diff(each[order]) == 0 for each in columns])
    is_repeated = np.zeros(len(order), np.bool_)
    is_repeated[order[1:][is_same]] = is_repeated[order[:-1][is_same]] = True
    return is_repeated


def _refuse_repeats(cells: Cells, name: str) -> None:
    is_repeated = _are_repeated(cells.labels.utc, cells.places) & ~np.isnan(cells.values)
    cells.refuse(is_repeated, f"{name} has the label LABEL twice; keep one, or add a column `symbol`")
