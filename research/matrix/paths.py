"""Judges the paths of an experiment: test windows, chained as if one account had traded them all.

A path is compared with buy and hold on its own days, and its edge is tested as `quorum explain` tests that of one run.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.formats import day, number, percent
from quorum.reports.measures.curves import returns_per_year
from quorum.reports.measures.outcome import Outcome
from quorum.reports.measures.trades import parse_iso
from quorum.research.luck import verdict
from quorum.research.matrix.experiment import Findings
from quorum.research.matrix.folds import Folds, Holdout
from quorum.research.matrix.runner import Runner
from quorum.research.matrix.scoring import Metrics, chained, winner
from quorum.schemas.base import NS_PER_DAY


class MedianPath(msgspec.Struct, frozen=True):
    """The path with the median return (the lower of two), against the market."""

    path: int
    """Its index in `paths`."""
    buy_and_hold: Metrics
    edge: verdict.Figures | None
    """With seed 0 and sample 0. None if the days or trades are too few."""


def median_path(folds: Folds, found: Findings, paths: Sequence[Metrics], periods_per_year: int) -> MedianPath | None:
    """Return the median of the measured `paths`, or None if there is none or rows failed."""
    if not paths or not all(paths):
        return None
    middle = sorted(range(len(paths)), key=lambda n: paths[n]["total_return_pct"] or 0.0)[(len(paths) - 1) // 2]
    tests = [found.tested[each][0] for each in folds.paths[middle]]
    own, market = np.concatenate([one.returns for one in tests]), np.concatenate([one.market for one in tests])
    # No choice has seen these days, so they are a single trial.
    yearly = returns_per_year([at for one in tests for at in one.days], periods_per_year)
    judged = verdict.judge(own[:, None], 0, 1, yearly, market, trades=sum(one.trades for one in tests))
    held = chained([replace(one, returns=one.market, metrics={}) for one in tests], periods_per_year)
    return MedianPath(middle, held, judged.figures)


def out_of_sample(paths: Sequence[Metrics], median: MedianPath | None) -> str:
    """Describe the result on unseen days, that of the market, and whether the edge is more than chance."""
    if not paths:
        return "Nothing was tested out of sample; add `validation` to the matrix."
    if median is None:
        return "The result out of sample is unknown, because rows failed."
    own = paths[median.path]
    text = f"Out of sample, choosing this way returned {_result(own)}"
    if (error := own["sharpe_standard_error"]) is not None:
        text += f" (standard error {number(error)})"
    text += f"; buy and hold on the same days returned {_result(median.buy_and_hold)}. {_edge(median.edge)}"
    if len(paths) > 1:
        returns = [path["total_return_pct"] or 0.0 for path in paths]
        text += (
            f" This is the median of {len(paths)} ways to chain the test windows, which returned"
            f" {percent(min(returns))} to {percent(max(returns))}."
        )
    return text


def _result(metrics: Metrics) -> str:
    text, sharpe = percent(metrics["total_return_pct"]), metrics["sharpe"]
    return text if sharpe is None else f"{text} with a Sharpe ratio of {number(sharpe)}"


def _edge(edge: verdict.Figures | None) -> str:
    if edge is None:
        return (
            f"The edge over the market cannot be told from zero: that takes at least {verdict.MIN_DAYS} days and"
            f" {verdict.MIN_TRADES} closed trades."
        )
    if edge.edge_sharpe <= 0:
        return "There is no edge over the market: holding the average position would have done as well."
    return (
        f"The edge over the market {'cannot' if edge.chance > verdict.LEVEL else 'can'} be told from zero: its Sharpe"
        f" ratio is {number(edge.edge_sharpe)}, and luck alone does as well {verdict.percent(edge.chance)} of the time."
    )


def restart_caveats(runner: Runner, folds: Folds, found: Findings) -> Iterator[str]:
    """Yield where a path differs from a book without restarts: it drops positions, and goes on after a stop."""
    if dropped := sum(found.tested[each][0].ends_open for path in folds.paths for each in path[:-1]):
        yield (
            f"Test windows that ended with an open position: {dropped:,}. The next one starts flat, so the book misses"
            " any gap before its first fill there, which buy and hold does not."
        )
    if stops := [stop for path in folds.paths if (stop := _first_stop(runner, found, path))]:
        at, growth = min(stops)
        where = f" in {len(stops)} of {len(folds.paths)} chains of test windows, first" if len(folds.paths) > 1 else ""
        yield (
            "Each test window resets the breakers and the peak for `max_drawdown_pct`. A book that ran without a break"
            f" would have stopped{where} by {day(at * NS_PER_DAY)}, at a return of {percent(100 * (growth - 1))}."
        )


def _first_stop(runner: Runner, found: Findings, path: Sequence[Holdout]) -> tuple[int, float] | None:
    """Return the day by whose close an unbroken run would have stopped, and its equity then; it starts at 1."""
    growth = peak = 1.0
    for holdout in path:
        test, limit = found.tested[holdout][0], _drawdown_limit_pct(runner, found, holdout)
        if test.failure:
            return None
        for at, change in zip(test.days, test.returns, strict=True):
            growth *= 1 + change
            peak = max(peak, growth)
            if _has_stopped(test, at) or (limit and 100 * (1 - growth / peak) > limit):
                return at, growth
    return None


def _has_stopped(test: Outcome, by_day: int) -> bool:
    return test.stopped is not None and parse_iso(test.stopped.at) <= (by_day + 1) * NS_PER_DAY


def _drawdown_limit_pct(runner: Runner, found: Findings, holdout: Holdout) -> float | None:
    """Return the drawdown that stops the book of a test window until an operator resumes it, if any does."""
    best = winner(found.training[holdout.split])
    if best is None:
        return None
    breakers = runner.books[runner.plan.rows(best.candidate, [holdout.window])[0]].breakers
    is_final = breakers.action("drawdown") != "alert" and breakers.reset("drawdown") == "operator"
    return breakers.max_drawdown_pct if is_final else None
