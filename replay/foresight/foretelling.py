"""Finds look-ahead in a table of targets, by comparing them with the later prices.

A column foretells the prices if its values, or its changes, agree with later moves too well for both skill and luck.
Arrays are float64[bars, instruments].
"""

from collections.abc import Iterator
from functools import cached_property
from math import comb, sqrt
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from quorum.market.frame import Floats, Ints
from quorum.replay.foresight.crossovers import is_unfinished_crossover
from quorum.runs.look_ahead import FEWEST_CHANGES, Foretold
from quorum.schemas.base import NS_PER_DAY
from quorum.strategies.columns.answers import carried
from quorum.strategies.columns.periods import A_MONDAY_NS, LENGTHS_NS, WEEK_NS

MOST_OF_VALUES = 0.3
"""A forecast with this correlation is right five times in eight. Real ones of prices stay far below that."""
MOST_OF_CHANGES = 0.5
"""Trades with this correlation win three times in four. A signal for rare events may be better than a forecast."""
STANDARD_ERRORS = 5
"""Chance gets this far once in two million tries."""
FEWER_STANDARD_ERRORS = 4
"""For a test that is made only once. Chance gets this far once in 16,000 tries."""
ERRORS_AT_STARTS = 3.5
"""For a column that changes only as periods start, which is suspect in itself. Chance: once in 2,000 tries."""
MOST_AT_STARTS = 0.15
"""A smoothed column follows its period's move only weakly. But no real forecast of a period is this good."""
MOST_OF_MOMENTUM = 0.15
"""Prices whose own past has this correlation with their future have trends that an honest column can follow."""
FEW_CHANGES = range(FEWEST_CHANGES, 100)
"""So few changes cannot reach that bound, and are judged by `_of_few_changes`."""
NEARLY_ALL = 0.8
MOST_CHANCE = 5e-4
LAST_DAY_CHANCE = 0.07
"""Changes only as the last days of periods begin are suspect in themselves, so five that agree are enough."""
MOST_PERIODS = 3
FEWEST_MORE = 3
ALL_BUT_EDGES = 0.95
"""Most of a period that is shifted by a day is past, so it must explain more changes, and all but the outermost."""
LONGEST_NS = 31 * NS_PER_DAY
FEWEST_BARS = 12
OWN_LAGS = 2
"""Number of earlier moves from which a move is partly predictable, by a stale price or the bid-ask bounce."""
MOST_SIGMAS = 3


class _Grid(NamedTuple):
    """The bars, divided into periods of one length."""

    firsts: Ints
    lasts: Ints
    """The rows of each period's first and last bar."""
    rests: Floats
    """The move from each period's first close to its last, in standard deviations."""
    bars_ahead: int
    """The most bars that follow a period's first."""


class Foresight:
    """Tests columns against the later moves of the closes."""

    def __init__(self, closes: Floats, starts: Ints) -> None:
        """`closes` has NaN in its gaps. `starts` has each row's time on the local clock, in ns."""
        self._starts = starts
        in_a_month = starts.searchsorted(starts + LONGEST_NS, "right") - np.arange(len(starts))
        self._most_bars = min(int(in_a_month.max()), len(closes) // 4)
        self._moves = np.column_stack([_surprises(each, self._most_bars) for each in closes.T])
        """The move from each row to the next, in standard deviations; 0 if it is unknown."""
        returns = np.diff(np.log(carried(np.where(closes > 0, closes, np.nan))), axis=0, prepend=np.nan)
        self._levels = np.nan_to_num(returns).cumsum(axis=0) * self._moves.any(axis=0)

    def of(self, column: Floats) -> Foretold | None:
        """Return what a column foretells, or None if it is not suspect. NaN keeps the value before it."""
        held = carried(column)
        steps = np.nan_to_num(np.diff(held, axis=0, prepend=np.nan))
        changes = np.sign(steps)
        if not (changes.any() and self._moves.any()):
            return None
        is_stated = ~np.isnan(held)
        means = np.nansum(held, axis=0) / np.maximum(is_stated.sum(axis=0), 1)
        values = np.where(is_stated, held - means, 0.0)
        values /= np.abs(values).max()
        found = [*self._of_single_bars(changes), *self._of_periods(changes), *self._of_few_changes(changes)]
        if not found:
            over_spans = [*self._of_holding(changes, values), *self._of_spans(changes, values), *self._of_starts(steps)]
            found = [each for each in over_spans if each.bars == 1 or not self._has_trends]
        found = found or [*self._of_crossovers(held, changes)]
        best = max(found, key=lambda each: abs(each.correlation), default=None)
        return best and replace(best, correlation=round(best.correlation, 2))  # the last bits depend on the machine

    @cached_property
    def _has_trends(self) -> bool:
        """Whether the move over some span of bars, up to the longest horizon, foretells that over the next span."""
        past = np.vstack([np.zeros_like(self._moves[0]), self._moves[:-1]])
        spans = [1 << power for power in range(1, self._most_bars.bit_length() + 1)]
        found = (_correlation(_rolling_sums(past, span), self._moves, span=1, least_errors=3) for span in spans)
        return any(abs(each) * sqrt(span) > MOST_OF_MOMENTUM for span, each in zip(spans, found, strict=True))

    def _of_single_bars(self, changes: Floats) -> Iterator[Foretold]:
        """Yield the later bar whose direction the changes follow, as those of a column after `shift(-5)` do."""
        directions = np.sign(self._moves)
        agreements = _lagged_sums(changes, directions, self._most_bars)
        lag = int(np.abs(agreements).argmax())

        # Instruments move together, so a row counts as one observation.
        counts = np.abs(changes * directions).sum(axis=1)
        if abs(agreements[lag]) > max(MOST_OF_CHANGES * counts.sum(), STANDARD_ERRORS * sqrt(_squares(counts)), 1):
            yield Foretold(lag + 1, float(np.clip(agreements[lag] / max(counts.sum(), 1), -1, 1)))

    def _of_few_changes(self, changes: Floats) -> Iterator[Foretold]:
        """Yield the column's own next step if its changes follow nearly all such moves, and more than earlier ones.

        That step is one bar, or the period of a coarser column. With so few horizons to try, less evidence will do.
        """
        rows = np.flatnonzero(changes.any(axis=1))
        for bars in sorted({1, int(np.diff(rows).min())}) if len(rows) in FEW_CHANGES else ():
            later = self._agreeing(changes, rows, rows, rows + bars)
            if _is_plain(later, len(rows)) and later > self._agreeing(changes, rows, rows - bars, rows):
                yield Foretold(bars, 2 * later / len(rows) - 1)

    def _of_periods(self, changes: Floats) -> Iterator[Foretold]:
        """Yield the end of an unfinished period whose move the changes follow, if they come only where periods meet.

        Resampled values that are filled forward change on a period's first bar or, after "ME", as its last day begins.
        """
        rows = np.flatnonzero(changes.any(axis=1))
        days = self._starts // NS_PER_DAY
        for periods in self._calendars() if len(rows) > 1 else ():
            firsts = periods.searchsorted(periods[rows])
            lasts = periods.searchsorted(periods[rows], "right") - 1
            is_last_day = (rows > firsts) & (rows == days.searchsorted(days[lasts]))
            if ((rows == firsts) | is_last_day).all():
                break
        else:
            return

        # Each change belongs to the end of a period nearby, and is compared with the periods around that.
        ends = np.flatnonzero(np.diff(periods, append=periods[-1] + 1))
        nearest = ends.searchsorted(rows) - ~is_last_day

        def bounds(offset: int) -> Ints:
            found: Ints = ends[np.clip(nearest + offset, 0, len(ends) - 1)]
            return found

        agreeing = {n: self._agreeing(changes, rows, bounds(n - 1), bounds(n)) for n in range(-1, MOST_PERIODS + 1)}
        best = max(agreeing, key=agreeing.__getitem__)
        bars = int((bounds(best) - rows).max())
        most_chance = MOST_CHANCE if best else LAST_DAY_CHANCE
        if bars > 0 and _is_plain(agreeing[best], len(rows), most_chance):
            yield Foretold(bars, 2 * agreeing[best] / len(rows) - 1)

        # A week of `resample("W-MON", label="left")` includes the Monday after it.
        since, until = (days.searchsorted(days[np.minimum(bounds(n) + 1, len(days) - 1)], "right") - 1 for n in (-1, 0))
        a_day_later = self._agreeing(changes, rows, since, until)
        bars = int((until - rows).max())
        explains_more = a_day_later >= max(ALL_BUT_EDGES * len(rows), agreeing[best] + FEWEST_MORE)
        if bars > 0 and explains_more and _is_plain(a_day_later, len(rows)):
            yield Foretold(bars, 2 * a_day_later / len(rows) - 1)

    def _of_starts(self, steps: Floats) -> Iterator[Foretold]:
        """Yield the periods whose remaining move the column follows on their first bars, however weakly.

        This finds a coarse column that was smoothed before it was filled forward, or combined with a finer one after.
        """
        count = np.count_nonzero(steps)
        for grid in self._grids:
            at_starts = steps[grid.firsts]
            is_coarse = np.count_nonzero(at_starts) == count
            least_errors = ERRORS_AT_STARTS if is_coarse else FEWER_STANDARD_ERRORS

            # The newest close has little part in an average's step, but much in how that step differs from the last.
            views = [at_starts]
            if is_coarse:
                views.append(np.diff(at_starts, axis=0, prepend=0) * (at_starts != 0))
            for view in views:
                correlation = _correlation(np.sign(view), grid.rests, span=1, least_errors=least_errors, is_sparse=True)
                if abs(correlation) > MOST_AT_STARTS:
                    yield Foretold(grid.bars_ahead, correlation, is_filled_forward=True)

    def _of_crossovers(self, held: Floats, changes: Floats) -> Iterator[Foretold]:
        """Yield the period on whose closes the column is a crossover of averages. Its busiest instrument is tested."""
        place = np.count_nonzero(changes, axis=0).argmax()
        count = np.count_nonzero(changes[:, place])
        grid = next((each for each in self._grids if np.count_nonzero(changes[each.firsts, place]) == count), None)
        if grid and is_unfinished_crossover(np.exp(self._levels[grid.lasts, place]), held[grid.firsts, place]):
            yield Foretold(grid.bars_ahead, 1.0, is_filled_forward=True)

    @cached_property
    def _grids(self) -> list[_Grid]:
        """The bars in months, weeks, days and so on, longest first."""
        sums = np.vstack([np.zeros_like(self._moves[0]), self._moves.cumsum(axis=0)])
        grids = []
        for periods in self._calendars():
            lasts = np.flatnonzero(np.diff(periods, append=periods[-1] + 1))
            firsts = np.append(0, lasts[:-1] + 1)
            later_bars = lasts - firsts
            rests = (sums[lasts] - sums[firsts]) / np.sqrt(np.maximum(later_bars, 1))[:, None]
            if later_bars.any():
                grids.append(_Grid(firsts, lasts, rests, int(later_bars.max())))
        return grids

    def _calendars(self) -> Iterator[Ints]:
        """Yield the number of each step's month, week, day and so on, for the periods that have several bars."""
        step = np.median(np.diff(self._starts))
        if step < WEEK_NS:
            yield self._starts.astype("datetime64[ns]").astype("datetime64[M]").astype(np.int64)
        yield from ((self._starts - A_MONDAY_NS) // length for length in LENGTHS_NS if length > step)

    def _agreeing(self, changes: Floats, rows: Ints, since: Ints, until: Ints) -> int:
        """Return how many of the changes in `rows` go with the move between two closes, or against it if more do."""
        first, last = (self._levels[each.clip(0, len(self._levels) - 1)] for each in (since, until))
        signs = np.sign((changes[rows] * (last - first)).sum(axis=1))
        return int(max((signs > 0).sum(), (signs < 0).sum()))

    def _of_holding(self, changes: Floats, values: Floats) -> Iterator[Foretold]:
        """Yield how long the column keeps a value if, as a position, it earns too much in that time."""
        bars = min(int(np.count_nonzero(self._moves) // np.count_nonzero(changes)), self._most_bars)
        correlation = _correlation(values, self._moves, span=1, least_errors=FEWER_STANDARD_ERRORS) * sqrt(bars)
        if bars > 1 and abs(correlation) > MOST_OF_CHANGES:
            yield Foretold(bars, float(np.clip(correlation, -1, 1)))

    def _of_spans(self, changes: Floats, values: Floats) -> Iterator[Foretold]:
        """Yield the spans of bars whose move the column follows, as a day's close does on that day's first bar."""
        moves = self._moves
        stride = 1
        spans: tuple[int, ...] = 1, 2, 3, 4, 6
        while stride * spans[0] <= self._most_bars:
            for span in spans:
                for numbers, most in ((values, MOST_OF_VALUES), (changes, MOST_OF_CHANGES)):
                    correlation = _correlation(numbers, moves, span=span, is_sparse=numbers is changes)
                    if abs(correlation) > most:
                        yield Foretold(stride * span, correlation)

            # Longer spans are tested on bars of twice the length, so that all of them take linear time.
            whole = (len(moves) - 1) // 2 * 2
            moves = (moves[1:whole:2] + moves[2 : whole + 1 : 2]) / sqrt(2)
            changes = changes[0:whole:2] + changes[1:whole:2]
            values = values[1:whole:2]
            stride *= 2
            spans = 4, 6


def _is_plain(agreeing: int, count: int, most_chance: float = MOST_CHANCE) -> bool:
    """Return whether so many of some changes agree with a move that neither skill nor chance explains it."""
    if agreeing < NEARLY_ALL * count or count >= FEW_CHANGES.stop:
        return agreeing >= NEARLY_ALL * count
    return bool(2 * sum(comb(count, k) for k in range(agreeing, count + 1)) < most_chance * 2**count)


def _correlation(
    numbers: Floats, moves: Floats, *, span: int, least_errors: float = STANDARD_ERRORS, is_sparse: bool = False
) -> float:
    """Return the correlation of numbers with the sum of the next `span` moves, or 0 if chance could explain it.

    If `is_sparse`, only the cells with a number other than 0 count.
    """
    # Holding each number for `span` bars earns independent amounts in each bar, although the spans overlap.
    gains = np.einsum("ij,ij->i", _rolling_sums(numbers, span), moves)
    if abs(gains.sum()) <= least_errors * sqrt(_squares(gains)):
        return 0.0
    cells = np.count_nonzero(numbers if is_sparse else moves)
    return float(np.clip(gains.sum() / sqrt(span * cells * _squares(numbers)), -1, 1))


def _squares(numbers: Floats) -> float:
    return float(np.square(numbers).sum())  # `@` would start threads, which costs far more than the sum


def _rolling_sums(numbers: Floats, span: int) -> Floats:
    sums = numbers.cumsum(axis=0)
    sums[span:] = sums[span:] - sums[:-span]
    return sums


def _surprises(closes: Floats, most_bars: int) -> Floats:
    """Return the part of each row's next move that its last moves do not explain, in standard deviations.

    All are 0 if the prices foretell themselves, as a line or a wave does. Honest columns then foretell them too.
    """
    surprises = np.zeros(len(closes))
    rows = np.flatnonzero(closes > 0)
    if len(rows) < FEWEST_BARS:
        return surprises

    # One crash must not decide the test.
    moves = np.diff(np.log(closes[rows]))
    moves = np.clip(moves, -MOST_SIGMAS * moves.std() + moves.mean(), MOST_SIGMAS * moves.std() + moves.mean())
    earlier = [np.append(np.full(lag, moves.mean()), moves[:-lag]) for lag in range(1, OWN_LAGS + 1)]
    known = np.column_stack([np.ones(len(moves)), *earlier])
    rest = moves - known @ np.linalg.lstsq(known, moves, rcond=None)[0]
    if _squares(rest) <= _squares(moves) / 2:
        return surprises

    echoes = _lagged_sums(rest[:, None], rest[:, None], min(most_bars, len(rest) - 1) + 1)
    if np.abs(echoes[1:]).max() <= echoes[0] * max(MOST_OF_VALUES, STANDARD_ERRORS / sqrt(len(rest))):
        surprises[rows[1:] - 1] = rest / rest.std()
    return surprises


def _lagged_sums(first: Floats, second: Floats, lags: int) -> Floats:
    """Return the sum of the products of `first` with `second` some rows later, for each number of rows below `lags`."""
    size = 1 << (len(first) + lags).bit_length()
    spectrum = np.fft.rfft(first, size, axis=0).conj() * np.fft.rfft(second, size, axis=0)
    sums: Floats = np.fft.irfft(spectrum.sum(axis=1), size)[:lags]
    return sums
