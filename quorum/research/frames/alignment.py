"""Aligns a user's signals and series with the bars, and works out when a backtest may first see each value."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from quorum.agents.goals.sizer import largest_size
from quorum.agents.policy.sizing import MAX_LEVERAGE
from quorum.archive.column_checks import Mask
from quorum.market.frame import EVERY_INSTRUMENT, Floats, Ints, Published
from quorum.research.frames.bars import ImportedBars
from quorum.research.frames.cells import Cells, Names
from quorum.research.frames.foresight import implausible_correlation
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.strategies.host.wants import sizes_up_to

NOISE = 1e-12
"""A smaller weight is what arithmetic or an optimizer has left of 0."""
FEWEST_EVENTS = 5
MOST_EVENT_SHARE = 0.25
"""A signal may mark crossings, and not positions, if it is 0 in all but so many rows, and this share of them."""


class BarTimes:
    """The sorted, distinct timestamps of a user's bars, with which signals are aligned. A step is an index into them.

    All methods raise BookError.
    """

    def __init__(self, bars: ImportedBars, book: Book) -> None:
        self.caveats: list[str] = []
        """A sentence for each way in which numbers did not simply meet the bars of their labels."""
        self.names = Names([each.id for each in book.instruments])
        self._bars = bars
        rows, places, opened, closed, prices = bars.seen_by(book)
        _, firsts, steps = np.unique(bars.labels.utc[rows], return_index=True, return_inverse=True)
        self._labels = bars.labels.at(rows[firsts])
        self._is_intraday = bars.interval_ns < NS_PER_DAY
        is_dated = not (self._is_intraday or (opened % NS_PER_DAY).any())
        self._days = (opened[firsts] + (0 if is_dated else self._labels.local - self._labels.utc)) // NS_PER_DAY
        """The local date on which each step's bars open."""
        self._closes = np.zeros((len(firsts), len(book.instruments)), np.int64)
        """When each instrument's bar closes; 0 if it has none."""
        self._closes[steps, places] = closed
        self._ends: Ints = self._closes.max(axis=1)
        self._prices = np.full(self._closes.shape, np.nan)
        self._prices[steps, places] = prices
        self._largest = largest_size(book.risk)

    def periods(self) -> tuple[Ints, Ints]:
        """Return two arrays with an entry for each distinct timestamp of the bars.

        The first has when its last bar closes, in ns. The second has its local date, in days since 1970.
        """
        return self._ends, self._labels.local // NS_PER_DAY

    def signal(self, found: Sequence[Cells], name: str) -> Published:
        """Convert a user's signal to a series of wanted positions, each known when its bar closes.

        Only the bars at which the value changes are kept, and the signal's last bar. `found` is the signal as
        `Reader.cells` returns it, and `name` is what messages call it.
        """
        for cells in found:
            problem = f"{name} is out of range at LABEL; it must be {sizes_up_to(self._largest)}"
            cells.refuse(np.abs(cells.values) > self._largest, problem)
        values, last = self._table(found, name)
        self._note_foresight(values, name)
        self._note_confusion_of_zero_and_nan(values, name)
        return self._at_closes(values, last)

    def _note_confusion_of_zero_and_nan(self, positions: Floats, name: str) -> None:
        if _looks_like_events(positions):
            self.caveats.append(
                f"Every position of {name} lasts one bar. A signal is the position to hold, and 0 closes it. If it"
                " marks when to buy and to sell, put NaN between those rows."
            )

        # One number and then NaN is a way to buy and hold. To repeat that number after a gap has no effect.
        is_stated = ~np.isnan(positions)
        is_gap = ~is_stated & (self._closes > 0) & (is_stated.cumsum(axis=0) > 0)
        is_repeated = (is_stated & (is_gap.cumsum(axis=0) > 0)).any()
        only = np.nanmax(positions)
        if only and only == np.nanmin(positions) and is_repeated:
            self.caveats.append(
                f"{name} is only {only:g} or NaN, so it never exits, because NaN keeps the position. To be flat in"
                " those rows, use `.fillna(0)`."
            )

    def column(self, found: Sequence[Cells], name: str) -> Published:
        """Convert a column of numbers to a series in which each value is known when its instrument's bar closes.

        Only the bars at which the value changes are kept, and the column's last bar. `found` is the column as
        `Reader.cells` returns it, and `name` is what messages call it.
        """
        return self._at_closes(*self._table(found, name))

    def _at_closes(self, values: Floats, last: int) -> Published:
        return _changes(values, np.where(self._closes > 0, self._closes, self._ends[:, None]), last)

    def _note_foresight(self, positions: Floats, name: str) -> None:
        if correlation := implausible_correlation(positions, self._prices):
            self.caveats.append(
                f"{name} foretells the next bar implausibly well (correlation {correlation:.2f}), so it probably looks"
                " ahead, as `shift(-1)` does. To find out, pass the function that computes it as `rule`."
            )
        if np.sign(np.diff(self._bars.labels.utc)).sum() < 0:
            self.caveats.append(
                f"The bars are newest first. If {name} was computed in that order, its windows and shifts look ahead;"
                " sort the bars before you compute it."
            )

    def weights(self, found: Sequence[Cells], name: str) -> tuple[Published, Published]:
        """Convert a user's portfolio weights to two series: the weights where they change, and a count of rebalances.

        A row becomes known when the last bar with its timestamp closes. `found` is the table as `Reader.cells` returns
        it, and `name` is what messages call it.
        """
        if self.names.symbols[1:] and any(EVERY_INSTRUMENT in cells.places for cells in found):
            raise BookError(f"{name} needs a column for each instrument, named like {self.names.symbols[0]}")
        values, last = self._table(found, name)
        has_row = ~np.isnan(values).all(axis=1, keepdims=True)
        values = np.where(has_row, np.where(np.abs(values) > NOISE, values, 0.0), np.nan)
        self._note_foresight(values, name)
        if (largest := np.nanmax(np.abs(values))) > MAX_LEVERAGE:
            self.caveats.append(f"{name}: the largest is {largest:g} times the equity; for 60 %, write 0.6.")
        seen = np.cumsum(self._closes > 0, axis=0)
        is_unlisted = (self._closes == 0) & ((seen == 0) | (seen == seen[-1]))
        for step, place in np.argwhere(is_unlisted & (np.abs(values) > 0))[:1]:
            self.caveats.append(
                f"{name}: {self.names.symbols[place]} has a weight on {self._labels.at(step[None]).first()}, outside"
                " the time of its bars. Such weights cannot be traded, and do not go to the other instruments."
            )
        ends = np.broadcast_to(self._ends[:, None], values.shape)
        counts = _changes(np.where(has_row, has_row.cumsum(axis=0), np.nan), ends, last)
        return _changes(values, ends, last), counts._replace(instrument=counts.instrument + EVERY_INSTRUMENT)

    def series(self, cells: Cells, name: str) -> Published:
        """Convert a user's external data to a series in which each value has the time at which it becomes known.

        That is its `known_at`, or else the end of its day or of the bar with its timestamp. NaN is left out.
        """
        labels = cells.known_at or cells.labels
        known = labels.utc + NS_PER_DAY * labels.are_dates
        if not cells.known_at:
            _refuse_repeats(cells, name)
            if not (labels.are_dates and self._is_intraday):
                steps, is_bar = self._steps(cells, name)
                days_end = (self._days[steps] + 1) * NS_PER_DAY
                ends = self._ends[steps] if self._is_intraday else np.maximum(self._ends[steps], days_end)
                known = np.where(is_bar, ends, known)
                if (is_late := is_bar & (known > self._ends[steps]) & ~np.isnan(cells.values)).any():
                    self.caveats.append(
                        f"{name} counts as known when its day has ended, so its value of {labels.at(is_late).first()}"
                        " is read one bar later, as are the others. If they are out by the close, give `known_at`."
                    )
        columns = known, np.minimum(cells.labels.utc, known), cells.places, cells.values
        return Published._make(each[~np.isnan(cells.values)] for each in columns)

    def _steps(self, cells: Cells, name: str) -> tuple[Ints, Mask]:
        """Return the last step that begins by each label, or -1, and whether that step has this very label."""
        theirs = cells.labels
        own = self._labels
        if theirs.are_dates and not (self._is_intraday and np.isin(theirs.utc, own.utc).all()):
            days = theirs.local // NS_PER_DAY
            steps = self._days.searchsorted(days, "right") - 1
            is_bar = (self._days[steps] == days) | (own.local[steps] == theirs.local)
            return steps, is_bar & (not self._is_intraday)
        zoned = theirs if theirs.has_zone else own
        if self._is_intraday and theirs.has_zone != own.has_zone and (zoned.local != zoned.utc).any():
            has = "has a time zone, but bars has none" if theirs.has_zone else "has no time zone, but bars has one"
            raise BookError(f"{name}: the label {theirs.first()} {has}; give both a zone")
        steps = own.utc.searchsorted(theirs.utc, "right") - 1
        return steps, own.utc[steps] == theirs.utc

    def _table(self, found: Sequence[Cells], name: str) -> tuple[Floats, int]:
        """Return numbers by step and instrument, with NaN in the gaps, and the step of the last label."""
        table = np.full(self._closes.shape, np.nan)
        last = 0
        for cells in found:
            if cells.known_at:
                raise BookError(f"{name} is known at the close of its bar; remove `known_at`, or pass it in `series`")
            _refuse_repeats(cells, name)
            steps, is_used = self._placed(cells, name)
            used = np.flatnonzero(is_used)
            for place in np.unique(cells.places[used]):
                own = used[cells.places[used] == place]
                columns = slice(None) if place == EVERY_INSTRUMENT else slice(place, place + 1)
                table[steps[own], columns] = cells.values[own, None]
            last = max(last, int(steps.max()))
        if np.isnan(table).all():
            raise BookError(
                f"{name}: its labels begin with {found[0].labels.first()}, and none with a number lies within the"
                f" bars, which begin with {self._labels.first()}; give it the times of bars"
            )
        return table, last

    def _placed(self, cells: Cells, name: str) -> tuple[Ints, Mask]:
        """Return each number's step, and whether it is used. A date without a bar may go to a bar beside it."""
        labels = cells.labels
        has_value = ~np.isnan(cells.values)
        steps, is_bar = self._steps(cells, name)
        if is_bar[1:].any() and labels.are_dates and self._is_intraday:
            self.caveats.append(
                f"{name}: labels such as {labels.first()} are taken as the first bars of their days. If the numbers"
                " use whole days, they look ahead; add `.shift(1)`, or give them the labels of the last bars."
            )
        dates = labels.local.astype("datetime64[ns]")
        way = "the last close by the end of its day"
        are_firsts = self._bars.interval_ns <= NS_PER_DAY and (dates == dates.astype("datetime64[M]")).all()
        if are_firsts and np.diff(labels.local).any():
            self.caveats.append(
                f"{name}: the labels are firsts of months, and count as known then. Numbers from"
                ' `resample("MS").last()` or `.mean()` look a month ahead; use "ME" for those.'
            )
        if is_bar[has_value].all():
            return steps, has_value
        if are_firsts:
            # `resample("MS").first()` has Monday's number under Saturday the first.
            days = self._days[np.minimum(self._days.searchsorted(labels.local // NS_PER_DAY), len(self._days) - 1)]
            is_in_month = days.astype("datetime64[D]").astype("datetime64[M]") == dates
            steps = np.where(is_in_month, self._days.searchsorted(days, "right") - 1, steps)
            way = "the close of its month's first trading day"
        is_after = (
            labels.local // NS_PER_DAY > self._days[-1] if labels.are_dates else labels.utc > self._labels.utc[-1]
        )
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
        for rows, what in (
            (is_outside, "lie outside the time of the bars, and were not used"),
            (is_stray, "are those of rows without valid prices, and were not used"),
            (is_moved & ~is_stray, f"are dates that no bar has; each counts from {way}"),
        ):
            if rows.any():
                self.caveats.append(f"{name}: some labels {what} (the first is {labels.at(rows).first()}).")
        return steps, is_used & ~is_stray


def _looks_like_events(positions: Floats) -> bool:
    """Return whether a table of steps and instruments has few positions, each of which the next row ends."""
    is_open = np.abs(positions[:-1]) > 0
    following = positions[1:][is_open]
    is_kept = np.isnan(following) | (following == positions[:-1][is_open])
    most = MOST_EVENT_SHARE * np.count_nonzero(~np.isnan(positions))
    return bool(FEWEST_EVENTS <= len(following) <= most and not is_kept.any())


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


def _changes(values: Floats, times: Ints, last: int) -> Published:
    """Return where the columns of a table change. Each is repeated in the row `last`, or it would seem to end early."""
    newest = np.maximum.accumulate(np.where(np.isnan(values), 0, np.arange(len(values))[:, None]))
    held = np.take_along_axis(values, newest, axis=0)
    is_new = np.diff(held, axis=0, prepend=np.nan) != 0
    is_new[last] = True
    steps, places = np.nonzero(is_new & ~np.isnan(held))
    return Published(times[steps, places], times[steps, places], places, held[steps, places])
