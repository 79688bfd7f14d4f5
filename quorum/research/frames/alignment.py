"""Turns a user's signals, weights and series into published series, and notes what makes them doubtful."""

from collections.abc import Iterator, Sequence

import numpy as np

from quorum.agents.goals.sizer import max_target_size
from quorum.market.frame import EVERY_INSTRUMENT, Floats, Ints, Published
from quorum.reports.measures.surprises import of_leverage
from quorum.research.frames.bars import ImportedBars
from quorum.research.frames.cells import Cells
from quorum.research.frames.placement import Placement
from quorum.runs.caveat import Caveat
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument_names import Names
from quorum.schemas.errors import BookError
from quorum.strategies.columns.answers import carried, unmeant_leverage
from quorum.strategies.columns.periods import KnownAt
from quorum.strategies.host.wants import sizes_up_to

NOISE = 1e-12
"""A smaller weight is what arithmetic or an optimizer has left of 0."""
FEWEST_FLAT_BARS = 20
MOST_FLAT_SHARE = 0.05
"""A shorter warm-up, or one that takes less of the run, hardly changes a figure."""
FEWEST_EVENTS = 5
MOST_EVENT_SHARE = 0.25
"""A signal may mark crossings, and not positions, if it is 0 in all but so many rows, and this share of them."""


class BarTimes:
    """The sorted, distinct timestamps of a user's bars, with which signals are aligned. A step is an index into them.

    All methods raise BookError.
    """

    def __init__(self, bars: ImportedBars, book: Book, known_at: KnownAt | None) -> None:
        self.names = Names([each.id for each in book.instruments])
        self._bars = bars
        rows, places, opened, closed, _ = bars.seen_by(book)
        _, firsts, steps = np.unique(bars.labels.utc[rows], return_index=True, return_inverse=True)
        self._closes = np.zeros((len(firsts), len(book.instruments)), np.int64)
        """When each instrument's bar closes; 0 if it has none."""
        self._closes[steps, places] = closed
        self._ends: Ints = self._closes.max(axis=1)
        self._largest = max_target_size(book.risk)
        self._placement = Placement(bars, rows[firsts], opened[firsts], self._ends, known_at)
        self._labels = self._placement.labels
        self.caveats = self._placement.caveats
        """Signs of look-ahead or of a mistake, and each way in which numbers did not simply meet their bars."""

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
        self.caveats += self._of_reversed_bars(name, values)
        self.caveats += self._confusion_of_zero_and_nan(values, name)
        self.caveats += self._of_flat_start(values, name)
        return self._at_closes(values, last)

    def column(self, cells: Cells, name: str) -> tuple[Published, Published, list[Caveat]]:
        """Convert the numbers of a column of the bars to two series: those with 0 in the gaps, and where the gaps are.

        Also return the caveats that apply if a strategy reads the column.
        """
        name = f"The column {name!r}"
        values = np.full(self._closes.shape, np.nan)
        doubts: list[Caveat] = []
        if len(cells.values):
            steps, is_used, doubts = self._placement.of_column(cells, name)
            _fill(values, cells, steps, is_used)

        has_bar = self._closes > 0
        numbers = np.where(has_bar, np.nan_to_num(values), np.nan)
        gaps = np.where(has_bar, np.isnan(values), np.nan)
        doubts = doubts or [*self._of_reversed_bars(name, values)]
        last = len(values) - 1
        return self._at_closes(numbers, last), self._at_closes(gaps, last), doubts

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
        self.caveats += self._of_reversed_bars(name, values)
        if mistake := unmeant_leverage(values):
            self.caveats.append(of_leverage(mistake, f"The {name}"))
        self.caveats += self._unlisted(values, name)
        self.caveats += self._of_flat_start(values, name)
        ends = np.broadcast_to(self._ends[:, None], values.shape)
        counts = _changes(np.where(has_row, has_row.cumsum(axis=0), np.nan), ends, last)
        return _changes(values, ends, last), counts._replace(instrument=counts.instrument + EVERY_INSTRUMENT)

    def series(self, found: Sequence[Cells], name: str) -> list[Published]:
        """Convert a user's external data to series in which each value has the time at which it becomes known."""
        parts = []
        for cells in found:
            known = self._placement.of_series(cells, name)
            columns = known, np.minimum(cells.labels.utc, known), cells.places, cells.values, known
            has_value = ~np.isnan(cells.values)
            parts.append(Published._make(each[has_value] for each in columns))
        return parts

    def _at_closes(self, values: Floats, last: int) -> Published:
        return _changes(values, np.where(self._closes > 0, self._closes, self._ends[:, None]), last)

    def _table(self, found: Sequence[Cells], name: str) -> tuple[Floats, int]:
        """Return numbers by step and instrument, with NaN in the gaps, and the step of the last label."""
        table = np.full(self._closes.shape, np.nan)
        last = 0
        is_even = self._placement.are_equal_shares(found, self._closes > 0)
        for cells in found:
            steps, is_used = self._placement.of_signal(cells, name, "label" if is_even else None)
            _fill(table, cells, steps, is_used)
            last = max(last, int(steps.max()))
        if np.isnan(table).all():
            raise BookError(
                f"{name}: its labels begin with {found[0].labels.first()}, and none with a number lies within the"
                f" bars, which begin with {self._labels.first()}; give it the times of bars"
            )
        return table, min(last, len(table) - 1)

    def _of_reversed_bars(self, name: str, values: Floats) -> Iterator[Caveat]:
        """Yield a refusal if the bars are newest first, and the numbers that come with them change."""
        is_reversed = np.sign(np.diff(self._bars.labels.utc)).sum() < 0
        if is_reversed and (np.abs(np.diff(carried(values), axis=0)) > 0).any():
            yield Caveat.of(
                "look_ahead",
                "{name} comes with bars that are newest first, and windows and shifts in that order look ahead",
                "sort the bars before you compute it",
                name=name,
            )

    def _confusion_of_zero_and_nan(self, positions: Floats, name: str) -> Iterator[Caveat]:
        if _looks_like_events(positions):
            yield Caveat.of(
                "as_written",
                "Every position of {name} lasts one bar. A signal is the position to hold, and 0 closes it",
                "If it marks when to buy and to sell, put NaN between those rows",
                name=name,
            )

        # One number and then NaN is a way to buy and hold. To repeat that number after a gap has no effect.
        is_stated = ~np.isnan(positions)
        is_gap = ~is_stated & (self._closes > 0) & (is_stated.cumsum(axis=0) > 0)
        is_repeated = (is_stated & (is_gap.cumsum(axis=0) > 0)).any()
        only = np.nanmax(positions)
        if only and only == np.nanmin(positions) and is_repeated:
            yield Caveat.of(
                "as_written",
                "{name} is only {only:g} or NaN, so it never exits, because NaN keeps the position",
                "To be flat in those rows, use `.fillna(0)`",
                name=name,
                only=only,
            )

    def _of_flat_start(self, values: Floats, name: str) -> Iterator[Caveat]:
        """Yield a caveat if numbers begin with far more zeros than they ever have again, as after a rolling window."""
        stated = np.flatnonzero(~np.isnan(values).all(axis=1))
        active = np.flatnonzero(np.nan_to_num(carried(values)).any(axis=1))
        if not len(active):
            return
        flat_bars = active[0] - stated[0]
        longest_pause = np.diff(active, append=stated[-1]).max()
        if flat_bars > max(longest_pause, MOST_FLAT_SHARE * (len(values) - stated[0]), FEWEST_FLAT_BARS):
            label = self._labels.at(active[:1]).first()
            yield Caveat.of(
                "flat_start",
                "{name} is 0 for its first {bars:,} bars, and the figures count that time, also those of buy and hold",
                f"If that is a warm-up, leave out the rows before {label}, or pass a function as `rule=`",
                name=name,
                bars=flat_bars,
                label=label,
            )

    def _unlisted(self, weights: Floats, name: str) -> Iterator[Caveat]:
        seen = np.cumsum(self._closes > 0, axis=0)
        is_unlisted = (self._closes == 0) & ((seen == 0) | (seen == seen[-1]))
        for step, place in np.argwhere(is_unlisted & (np.abs(weights) > 0))[:1]:
            yield Caveat.of(
                "unlisted_weight",
                "{name}: {symbol} has a weight on {label}, outside the time of its bars. Such weights cannot be traded,"
                " and do not go to the other instruments",
                name=name,
                symbol=self.names.symbols[place],
                label=self._labels.at(step[None]).first(),
            )


def _looks_like_events(positions: Floats) -> bool:
    """Return whether a table of steps and instruments has few positions, each of which the next row ends."""
    is_open = np.abs(positions[:-1]) > 0
    following = positions[1:][is_open]
    is_kept = np.isnan(following) | (following == positions[:-1][is_open])
    most = MOST_EVENT_SHARE * np.count_nonzero(~np.isnan(positions))
    return bool(FEWEST_EVENTS <= len(following) <= most and not is_kept.any())


def _fill(table: Floats, cells: Cells, steps: Ints, is_used: np.ndarray) -> None:
    """Write values into a table of steps and instruments. Of several for one cell, the latest label's stays."""
    used = np.flatnonzero(is_used)
    used = used[cells.labels.utc[used].argsort(kind="stable")]
    for_all = used[cells.places[used] == EVERY_INSTRUMENT]
    own = used[cells.places[used] >= 0]
    table[steps[for_all]] = cells.values[for_all, None]
    table[steps[own], cells.places[own]] = cells.values[own]


def _changes(values: Floats, times: Ints, last: int) -> Published:
    """Return where the columns of a table change. Each is repeated in the row `last`, or it would seem to end early."""
    held = carried(values)
    is_new = np.diff(held, axis=0, prepend=np.nan) != 0
    is_new[last] = True
    steps, places = np.nonzero(is_new & ~np.isnan(held))
    at = times[steps, places]
    return Published(at, at, places, held[steps, places], at)
