"""Turns a matrix's validation into time windows to replay.

Each unbroken run of days is its own replay. Slices of one long replay would be cheaper, but positions, breakers and
the memory of trades would carry what happened on test days into the training days after them. Indicators warm up on
earlier prices, but for the same reason never on a split's test or embargo days when it trains.

Every bar belongs to exactly one window. A bar that closes at midnight belongs to the day that it ends, and a window's
replay begins with the last price before its days, which earns nothing there: it is what the first bar is measured from.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from quorum.archive.reader.archive import NoMarketDataError
from quorum.market.frame import Ints
from quorum.research.experiments.matrix_schema import WalkForward
from quorum.research.experiments.plan import BookFile, ExperimentPlan, Window
from quorum.research.splits import Split, TrackPart, combinatorial_paths, combinatorial_splits, walk_forward
from quorum.schemas.base import NS_PER_DAY


class Holdout(NamedTuple):
    """An out-of-sample period, and the number of the train/test split whose winner is traded in it."""

    split: int
    window: Window
    days: tuple[int, ...]


class Folds(NamedTuple):
    """The training periods of each train/test split, and the chains of test periods that form out-of-sample tracks."""

    training: list[tuple[Window, ...]]
    paths: list[list[Holdout]]


def folds_of(plan: ExperimentPlan) -> Folds:
    """Build an experiment's train/test splits from the days on which all its books have prices.

    The result is empty if the experiment has no `validation`. Raises QuorumError if the days are too few.
    """
    how = plan.matrix.validation
    period = plan.periods[0]
    if how is None:
        return Folds([], [])
    priced = [_last_prices(file, period) for file in plan.books.values()]
    shared = sorted(set.intersection(*(set(each.by_day) for each in priced)))
    days = np.array(shared, np.int64)
    starts = [max(each.start for each in priced) or min(each.first for each in priced)]
    last_end = min((each.end for each in priced if each.end), default=0)
    starts += [min(each.by_day[at] for each in priced) for at in shared]
    count = len(days)
    purge = how.purge_days
    if isinstance(how, WalkForward):
        splits = walk_forward(count, how.train_days, how.test_days, purge=purge, anchored=how.anchored)
        paths = [[TrackPart(number, split.test) for number, split in enumerate(splits)]]
    else:
        splits = combinatorial_splits(count, how.groups, how.test_groups, purge=purge, embargo=how.embargo_days)
        paths = combinatorial_paths(count, how.groups, how.test_groups)

    def window(rows: Ints, warm_from: int = 0) -> Window:
        first = shared[rows[0] - 1] + 1 if rows[0] else shared[0]
        last = shared[rows[-1]]
        end = _start_of(last + 1)
        return Window(max(starts[rows[0]], warm_from), min(end, last_end or end), warm_from, (first, last))

    def training(split: Split) -> tuple[Window, ...]:
        runs = np.split(split.train, np.flatnonzero(np.diff(split.train) > 1) + 1)
        return tuple(window(run, _start_of(shared[run[0] - purge]) if run[0] > split.test[0] else 0) for run in runs)

    return Folds(
        list(map(training, splits)),
        [[Holdout(leg.split, window(leg.rows), tuple(days[leg.rows].tolist())) for leg in path] for path in paths],
    )


def joined(periods: Sequence[Window], books: Sequence[BookFile]) -> tuple[Window, ...]:
    """Adjust the sorted periods of an experiment so that no bar's return is lost where two of them meet.

    The earlier period includes the bar that closes at the boundary, and the later one starts at the last price of the
    earlier one.
    """
    found = list(periods)
    for n, (before, after) in enumerate(pairwise(periods)):
        if before.end is not None and before.end == after.start:
            whole = before._replace(end=before.end + 1)
            with suppress(NoMarketDataError, ValueError):  # `check_periods` names a period without prices
                start = min(max(_last_prices(file, whole).by_day.values()) for file in books)
                found[n : n + 2] = found[n]._replace(end=whole.end), after._replace(start=start)
    return tuple(found)


class _LastPrices(NamedTuple):
    """Times in ns of a period's first price, and of the last price of each day that has a later one."""

    first: int
    by_day: dict[int, int]
    start: int
    end: int
    """The period itself, which may be the book's. Either is 0 if it is that of the data."""


def _last_prices(file: BookFile, period: Window) -> _LastPrices:
    first = 0
    by_day = dict[int, int]()
    book = file.build(file.data)
    sources = file.sources(book, (period.start, period.end))
    for frame in sources.opened(book).frames():
        first = first or int(frame.observed_at[0])
        times = frame.observed_at[frame.observed_at > first][::-1]
        days, places = np.unique((times - 1) // NS_PER_DAY, return_index=True)
        by_day.update(zip(days.tolist(), times[places].tolist(), strict=True))
    return _LastPrices(first, by_day, sources.start_ns or 0, sources.end_ns or 0)


def _start_of(day: int) -> int:
    """Return the first time in ns that belongs to a day."""
    return day * NS_PER_DAY + 1
