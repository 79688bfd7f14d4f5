"""Turns a matrix's validation into time windows to replay.

Each unbroken run of days is its own replay. Slices of one long replay would be cheaper, but positions, breakers and
the memory of trades would carry what happened on test days into the training days after them. Indicators warm up on
earlier prices, but for the same reason never on a split's test or embargo days when it trains.
"""

from __future__ import annotations

from functools import reduce
from typing import NamedTuple

import numpy as np

from quorum.agents.frame import Ints
from quorum.experiments.matrix.plan import BookFile, Plan, Window
from quorum.experiments.matrix.spec import WalkForward
from quorum.experiments.splits import Leg, Split, combinatorial_paths, combinatorial_splits, walk_forward
from quorum.replay.archive.sources import open_archive
from quorum.schemas.base import NS_PER_DAY


class Holdout(NamedTuple):
    """Days to trade with what the split of this number chose."""

    split: int
    window: Window
    days: tuple[int, ...]


class Folds(NamedTuple):
    """The training windows of each split, and the paths through the test windows."""

    training: list[tuple[Window, ...]]
    paths: list[list[Holdout]]


def folds_of(plan: Plan) -> Folds:
    """Split the days on which all books have prices. Raises QuorumError if they are too few."""
    how, period = plan.matrix.validation, plan.periods[0]
    if how is None:
        return Folds([], [])
    days = reduce(np.intersect1d, (_priced_days(file, period) for file in plan.books.values()))
    count, purge = len(days), how.purge_days
    if isinstance(how, WalkForward):
        splits = walk_forward(count, how.train_days, how.test_days, purge=purge, anchored=how.anchored)
        paths = [[Leg(number, split.test) for number, split in enumerate(splits)]]
    else:
        splits = combinatorial_splits(count, how.groups, how.test_groups, purge=purge, embargo=how.embargo_days)
        paths = combinatorial_paths(count, how.groups, how.test_groups)

    def window(rows: Ints, warm_from: int = 0) -> Window:
        start, end = int(days[rows[0]]) * NS_PER_DAY, int(days[rows[-1]] + 1) * NS_PER_DAY
        return Window(max(start, period.start or start), min(end, period.end or end), warm_from)

    def training(split: Split) -> tuple[Window, ...]:
        runs = np.split(split.train, np.flatnonzero(np.diff(split.train) > 1) + 1)
        return tuple(
            window(run, int(days[run[0] - purge]) * NS_PER_DAY if run[0] > split.test[0] else 0) for run in runs
        )

    return Folds(
        list(map(training, splits)),
        [[Holdout(leg.split, window(leg.rows), tuple(days[leg.rows].tolist())) for leg in path] for path in paths],
    )


def _priced_days(file: BookFile, period: Window) -> Ints:
    days, last = np.empty(0, np.int64), 0
    for frame in open_archive(file.archive, file.build(file.data), period.start, period.end).frames():
        days, last = np.union1d(days, frame.observed_at // NS_PER_DAY), int(frame.observed_at[-1])
    return days if last % NS_PER_DAY else days[:-1]  # a last bar that closes at midnight begins no new day
