"""Finds the bar at whose close each value of a signal, a weight or a series becomes known. See docs/python.md.

A step is an index into the sorted, distinct timestamps of the bars.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from quorum.archive.column_checks import Mask
from quorum.importers.files.dated_periods import (
    may_start_weeks,
    period_closed_by,
    period_lengths,
    period_started_by,
    publication_lag_ns,
)
from quorum.market.frame import EVERY_INSTRUMENT, Ints
from quorum.reports.measures.caveats.data import late_labels, late_periods
from quorum.research.frames.bars import ImportedBars
from quorum.research.frames.cells import Cells
from quorum.research.frames.tables import Labels
from quorum.runs.caveat import Caveat
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import BookError
from quorum.schemas.known_times import known_from
from quorum.strategies.columns.periods import (
    KnownAt,
    evident_reading,
    look_like_ends,
    never_change,
    period_ends,
    spacing,
    start_months,
)

TWO_READINGS = "{name}: labels such as {label} start periods of several bars, so the values may look ahead"
CHOOSE = (
    'pass `known_at="period_end"` if a value uses its whole period, as after `.last()`, `known_at="period_start"` if'
    ' it uses only earlier ones, as after `.shift(1)` or `label="right"`, or `known_at="label"` after `.first()`'
)


class _Periods(NamedTuple):
    """The period that each label starts."""

    first: Ints
    last: Ints
    """The steps of its first and last bar. A period without bars has `last < first`."""
    length: Ints
    has_begun: Mask
    is_over: Mask
    """Whether it begins, and whether it ends, by the end of the bars."""
    reading: KnownAt | None
    """When the values are known, if the labels show that."""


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

    def of_signal(self, cells: Cells, name: str, default: KnownAt | None = None) -> tuple[Ints, Mask]:
        """Return the step of each value of a signal or a weight, and whether the value is used.

        `default` is the reading of labels that start periods if nothing else tells.
        """
        if cells.known_at:
            raise BookError(f"{name} is known at the close of its bar; remove `known_at`, or pass it in `series`")
        _refuse_repeats(cells, name)
        steps, is_bar = self._steps(cells, name)
        periods = self._periods(cells)
        if periods is None:
            return steps, self._used(cells, name, steps, is_bar)

        labels = cells.labels
        has_value = ~np.isnan(cells.values)
        reading = self._reading(cells, periods) or default
        if reading is None:  # either mistake would give a wrong figure: foresight, or trades that are a period late
            raise BookError(f"{TWO_READINGS.format(name=name, label=labels.first())}; {CHOOSE}")
        if reading == "period_end":
            return periods.last, has_value & periods.is_over & (periods.first <= periods.last)
        if reading == "period_start":
            return np.maximum(periods.first - 1, 0), has_value & periods.has_begun & (periods.last >= 0)
        self._note_first_closes(cells, periods, name)

        # Such a date may also end its period, as in `resample("W-WED")`, and then stands for its whole day.
        may_end = labels.are_dates and periods.length.min() > NS_PER_DAY and not start_months(labels.local)
        if not may_end:
            steps = periods.first
        elif not look_like_ends(labels.local):
            steps = np.maximum(steps, periods.first)
        return steps, has_value & (np.minimum(steps, periods.last) >= 0) & (periods.first < len(self._ends))

    def are_equal_shares(self, found: Sequence[Cells], has_bars: Mask) -> bool:
        """Return whether each period's row has one number for all instruments with a bar, and nothing for the others.

        Such weights change only with listings, which are known on the day. `has_bars` is by step and instrument.
        """
        table = np.zeros(has_bars.shape)
        is_stated = np.zeros(len(table), np.bool_)
        for cells in found:
            periods = self._periods(cells)
            if periods is None or EVERY_INSTRUMENT in cells.places:
                return False
            has_bar = periods.first <= periods.last
            table[periods.first[has_bar], cells.places[has_bar]] = np.nan_to_num(cells.values[has_bar])
            is_stated[periods.first[has_bar]] = True

        rows = np.flatnonzero(is_stated)
        if not len(rows):
            return False
        listed = has_bars[rows]
        return np.allclose(table[rows], table[rows[0]].sum() * listed / listed.sum(axis=1, keepdims=True))

    def of_column(self, cells: Cells, name: str) -> tuple[Ints, Mask, list[Caveat]]:
        """Return the step of each number in a column of the bars, whether it is used, and a doubt about that.

        A resampled series that is assigned to the bars has numbers only where its periods start.
        """
        steps = self.labels.utc.searchsorted(cells.labels.utc, "right") - 1
        is_used = self.labels.utc[steps] == cells.labels.utc
        periods = self._periods(cells)
        reading = periods and self._reading(cells, periods)
        if periods is None or reading == "label":
            return steps, is_used, []
        if reading == "period_start":
            return np.maximum(periods.first - 1, 0), is_used, []
        if reading == "period_end":
            return periods.last, is_used & periods.is_over, []
        return steps, is_used, [Caveat.of("look_ahead", TWO_READINGS, CHOOSE, name=name, label=cells.labels.first())]

    def of_series(self, cells: Cells, name: str) -> Ints:
        """Return when each value of a series becomes known, in ns. A date has to end first."""
        if cells.known_at:
            return known_from(cells.known_at.utc, is_date=cells.known_at.are_dates)
        _refuse_repeats(cells, name)
        labels = cells.labels
        steps, is_bar = self._steps(cells, name)
        closes = np.where(steps < 0, 0, self._ends[steps])
        known = known_from(labels.utc, is_date=labels.are_dates)

        # Unless pandas or the user tells, dates are read as in a file: by the later of their meanings.
        is_untold = labels.are_dates and cells.are_ends is None and not self._known_at
        if is_untold and (published := self._when_published(cells, name)) is not None:
            return published

        periods = self._periods(cells)
        if periods is not None and (at_bounds := self._at_bounds_of_periods(cells, periods, name)) is not None:
            return at_bounds
        if self._is_intraday:
            return np.where(is_bar | labels.are_dates, np.maximum(known, closes), known)

        known = np.where(is_bar, np.maximum(closes, known_from(self._days[steps] * NS_PER_DAY, is_date=True)), known)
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

    def _when_published(self, cells: Cells, name: str) -> Ints | None:
        """Return when figures of quarters or years, or of weeks dated at a weekend, are known; None for others."""
        labels = cells.labels
        dates, places = np.unique(labels.local, return_inverse=True)
        lengths = period_lengths(dates)
        longest = period_closed_by(labels.local, cells.places) if lengths is None else period_started_by(dates, lengths)
        lag_ns = publication_lag_ns(longest)
        if not (lag_ns or (lengths is not None and may_start_weeks(dates))) or _never_change(cells):
            return None

        self.caveats.append(
            Caveat.of(
                "late_series",
                "{name}: labels such as {label} do not say when the values were published, so each counts as known"
                " {when}",
                'Add a column `known_at`, or pass `known_at="label"` if each is known when its date has ended',
                name=name,
                label=labels.first(),
                when=f"{lag_ns // NS_PER_DAY} days after its period" if lag_ns else "after the week that it starts",
            )
        )
        ends: Ints = known_from(labels.utc, is_date=True) if lengths is None else labels.utc + lengths[places]
        return ends + lag_ns

    def _at_bounds_of_periods(self, cells: Cells, periods: _Periods, name: str) -> Ints | None:
        """Return when the values of a series are known if that is as their periods start or end, in ns."""
        labels = cells.labels
        reading = self._reading(cells, periods)
        if reading == "period_start":
            earlier_closes: Ints = np.where(periods.first > 0, self._ends[periods.first - 1], labels.utc)
            return np.where(periods.has_begun, earlier_closes, labels.utc)
        if labels.are_dates and periods.length.max() <= NS_PER_DAY:  # any date has to end
            return None
        if reading == "label":
            self._note_first_closes(cells, periods, name)
            return None

        if reading is None:
            self.caveats.append(late_periods(name, labels.first()))
        last_closes = np.where(periods.last < 0, 0, self._ends[periods.last])
        period_closes: Ints = np.maximum(labels.utc + periods.length, last_closes)
        return period_closes

    def _reading(self, cells: Cells, periods: _Periods) -> KnownAt | None:
        """Return when values whose labels start periods are known, or None if nothing tells."""
        return self._known_at or periods.reading or ("label" if _never_change(cells) else None)

    def _note_first_closes(self, cells: Cells, periods: _Periods, name: str) -> None:
        """Warn that `known_at="label"` waits for a bar, unless that is evidently right or changes nothing."""
        if self._known_at and periods.reading != "label" and not _never_change(cells):
            self.caveats.append(late_labels(name))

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
            reading = evident_reading(times, ends, bars)
            starts, ends = times[places], ends[places]
            periods = _Periods(
                first=bars.searchsorted(starts),
                last=bars.searchsorted(ends) - 1,
                length=ends - starts,
                has_begun=starts <= bars[-1] + bar_ns,
                is_over=ends <= bars[-1] + bar_ns,
                reading=reading,
            )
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


def _never_change(cells: Cells) -> bool:
    return never_change(cells.labels.utc, cells.places, cells.values)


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
