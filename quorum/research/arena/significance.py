"""The statistics of an arena. Arrays have one row per sample, and one column per day.

The day is the unit of evidence. Instruments move together and all samples see the same market, so both are combined
within a day before anything is tested. `python -m benchmarks.arena` measures the error rates.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from math import sqrt

import numpy as np

from quorum.market.frame import Floats, Ints
from quorum.reports.luck.selection import NOISE
from quorum.reports.luck.sharpe import NORMAL, independent_periods
from quorum.reports.luck.significance import LEVEL
from quorum.reports.measures.bootstrap import interval_of, stationary_indices
from quorum.reports.measures.sweep_outcomes import VoteDay
from quorum.reports.pages.arena import Percentage

MIN_DAYS = 30
"""With fewer days, a bootstrap interval is too narrow."""


def total_return(returns: Floats) -> Percentage:
    """Return the total return, averaged over repeated runs, with its interval. `returns` has the shape (runs, days)."""
    return _figure(returns.shape[1], lambda days: np.mean([np.prod(1 + each[days], axis=1) for each in returns], 0) - 1)


def drawdown(returns: Floats) -> Percentage:
    """Return the maximum drawdown of daily equity, averaged over repeated runs, with its interval."""

    def deepest(daily: Floats) -> Floats:
        equity = np.cumprod(1 + daily, axis=1)
        depth: Floats = 1 - (equity / np.maximum(np.maximum.accumulate(equity, axis=1), 1)).min(axis=1)
        return depth

    return _figure(returns.shape[1], lambda days: np.mean([deepest(each[days]) for each in returns], axis=0))


def share(part: Floats, whole: Floats) -> Percentage | None:
    """Return the sum of `part` over the sum of `whole`, with its interval.

    Days on which `whole` is 0 are ignored. The result is None if no day is left.
    """
    part, whole = (each.sum(axis=0)[whole.any(axis=0)] for each in (part, whole))
    return _figure(len(whole), lambda days: part[days].sum(axis=1) / whole[days].sum(axis=1)) if len(whole) else None


def _figure(count: int, statistic: Callable[[Ints], Floats]) -> Percentage:
    """Return a statistic of so many days in percent, with its 95 % interval. It maps rows of day numbers to values."""
    drawn = [np.round(100 * statistic(days), 4) for days in _resampled(count)]
    lows, highs = zip(*map(interval_of, drawn), strict=True)
    return Percentage(float(drawn[0][0]), *((min(lows), max(highs)) if count >= MIN_DAYS else (None, None)))


@lru_cache(maxsize=2)
def _resampled(count: int) -> list[Ints]:
    """Return the days and their resamples, in blocks and singly. In a short period, blocks alone vary too little."""
    return [np.vstack((np.arange(count), stationary_indices(count, block=block))) for block in (None, 1)]


def columns(samples: Sequence[Sequence[VoteDay]] | Floats) -> dict[str, Floats]:
    """Split daily vote statistics into one array for each field of `VoteDay`, with the shape (runs, days)."""
    table = np.array(samples).reshape(len(samples), -1, len(VoteDay._fields))
    return dict(zip(VoteDay._fields, np.moveaxis(table, 2, 0), strict=True))


def votes_p_value(votes: dict[str, Floats], trials: int) -> float | None:
    """Return the p-value of "this voter has no skill", corrected for `trials` voters tried; None with too few days.

    `votes` is the result of `columns`. Two tests must pass: the votes must earn something, and more than holding their
    average position would. The first test alone would pass a voter that always buys in a rising market. The second
    alone would pass one that buys when the price is low, because any random walk returns to its own average (Stambaugh
    1999).
    """
    count, stake, move, earned = (votes[name].mean(axis=0) for name in ("questions", "stake", "move", "earned"))
    if np.count_nonzero(votes["staked"].any(axis=0)) < MIN_DAYS:
        return None
    usual_stake = stake.sum() / count.sum()
    usual_move = move.sum() / count.sum()
    timing = earned - usual_stake * move - usual_move * (stake - usual_stake * count)
    return min(1.0, trials * max(chance_of(earned), chance_of(timing)))


def rank_ranges(returns: Sequence[Floats]) -> list[tuple[int, int]]:
    """Return the best and worst rank that the data allow for each entrant; all hold together with 95 % confidence.

    Every pair is compared day by day, with Bonferroni's correction (after Mogstad, Romano, Shaikh and Wilhelm 2024).
    """
    growth = [np.log(np.maximum(1 + each, NOISE)).mean(axis=0) for each in returns]
    count = len(returns)
    beats = np.array(
        [[chance_of(one - other) * count * max(count - 1, 1) <= LEVEL for other in growth] for one in growth]
    )
    return [(1 + int(beats[:, k].sum()), count - int(beats[k].sum())) for k in range(count)]


def chance_of(gains: Floats) -> float:
    """Return the p-value of "the daily gains are no more than 0 on average".

    Their sum is scaled by the root of their squares, so that one wild day proves nothing (Efron 1969).
    """
    if len(gains) < MIN_DAYS or gains.std() <= NOISE:
        return 1.0
    return NORMAL.cdf(-gains.sum() * sqrt(independent_periods(gains) / len(gains) / (gains @ gains)))
