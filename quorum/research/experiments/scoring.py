"""Scores each configuration of an experiment over all its backtests, and ranks the configurations."""

from collections.abc import Iterable, Sequence
from math import fsum
from typing import NamedTuple

import numpy as np

from quorum.reports.measures.curves import NO_DRAWDOWN, Curve, deepest_drawdown
from quorum.reports.measures.metrics import ACTIVITY_METRICS, CURVE_METRICS, measure
from quorum.reports.measures.sweep_goal import Goal
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.measures.swings import chained_depth, swing_rows
from quorum.reports.measures.trades import Activity
from quorum.reports.measures.trading_days import returns_per_year
from quorum.research.experiments.plan import Configuration, ExperimentPlan
from quorum.schemas.base import NS_PER_DAY

Metrics = dict[str, float | None]
DRAWDOWN = "max_drawdown_pct"
FAILED = "failed"


class CombinedScore(NamedTuple):
    """The combined metrics of one configuration over all its backtests in an experiment."""

    candidate: Configuration
    metrics: Metrics
    """Means over seeds and samples."""
    excluded: str = ""
    """Why it cannot win, if so."""
    merit: float | None = None
    """The metric to rank by, signed so that higher is better. None if it cannot win."""
    spread: tuple[float, float] | None = None
    """Lowest and highest value of that metric among seeds and samples."""
    is_proved: bool = True
    """Whether all its backtests ran in the full engine."""


def score(candidate: Configuration, repeats: Sequence[Sequence[SweepOutcome]], plan: ExperimentPlan) -> CombinedScore:
    """Score one configuration of an experiment. `repeats` has its backtests' results for each seed and sample.

    If any backtest stopped trading early, the configuration is excluded: stopping also stops losses, which would
    flatter it.
    """
    outcomes = [outcome for repeat in repeats for outcome in repeat]
    if refusal := next((outcome.refusal for outcome in outcomes if outcome.refusal), None):
        return CombinedScore(candidate, {}, f"refused: {refusal.code}")
    if any(outcome.failure for outcome in outcomes):
        return CombinedScore(candidate, {}, FAILED)

    goal = plan.goal
    name = goal.metric.name
    setting = candidate.setting
    by_repeat = [runs[0].metrics if len(runs) == 1 else chained(runs, plan.periods_per_year) for runs in repeats]
    by_repeat = [measures | {name: goal.value(setting, measures)} for measures in by_repeat]
    metrics = mean_of(by_repeat)
    merit = goal.merit(metrics)
    if stops := [outcome.stopped.at for outcome in outcomes if outcome.stopped]:
        return CombinedScore(candidate, metrics, f"stopped on {min(stops)[:10]}")
    if not all(any(outcome.fills for outcome in repeat) for repeat in repeats):
        return CombinedScore(candidate, metrics, "never traded")
    if (constraint := goal.broken(setting, metrics)) or merit is None:
        return CombinedScore(candidate, metrics, f"breaks {constraint.text}" if constraint else f"has no {name}")
    values = [measures[name] or 0.0 for measures in by_repeat]
    return CombinedScore(candidate, metrics, "", merit, (min(values), max(values)))


def ranked(scores: Iterable[CombinedScore], goal: Goal) -> list[CombinedScore]:
    """Sort scores: the best first, then the excluded, and last those without figures. Ties keep their order."""
    return sorted(scores, key=lambda one: (not one.metrics, bool(one.excluded), -(goal.merit(one.metrics) or 0.0)))


def winner(ranking: Sequence[CombinedScore]) -> CombinedScore | None:
    """Return the best score of a sorted ranking, or None if every configuration is excluded from winning."""
    return None if ranking[0].excluded else ranking[0]


def chained(outcomes: Sequence[SweepOutcome], periods_per_year: int) -> Metrics:
    """Measure runs as if each began with the equity at which the one before it ended."""
    daily, cash, market = np.hstack([(each.returns, each.cash_returns, each.market) for each in outcomes])
    yearly = returns_per_year([at for outcome in outcomes for at in outcome.days], periods_per_year)
    times = np.arange(len(daily) + 1) * (365 * NS_PER_DAY // yearly)
    values = np.cumprod(1 + np.append(0.0, daily))

    # Daily returns miss the highs and lows within a day, which each run knows.
    depth = chained_depth(np.vstack([swing_rows(each.swings, each.returns) for each in outcomes]))
    drawdown = (deepest_drawdown(times, values) or NO_DRAWDOWN)._replace(depth=depth)
    metrics = measure(CURVE_METRICS, Curve(times, values, daily, cash, market, yearly, drawdown))
    activities = [outcome.activity for outcome in outcomes if outcome.activity]
    return metrics | (measure(ACTIVITY_METRICS, _added_up(activities)) if activities else {})


def _added_up(runs: Sequence[Activity]) -> Activity:
    """Return the trading totals of consecutive runs. Amounts of money are those of runs that each start afresh."""
    span_ns = sum(run.span_ns for run in runs)
    traded = fsum(run.traded_notional for run in runs)
    return Activity(
        nets=[net for run in runs for net in run.nets],
        holding_ns=[held for run in runs for held in run.holding_ns],
        fees=fsum(run.fees for run in runs),
        traded_notional=traded,
        equity=[fsum(run.equity[0] * run.span_ns for run in runs) / (span_ns or 1)],
        exposure=fsum(run.exposure * run.span_ns for run in runs if run.span_ns) / (span_ns or 1),
        in_market_ns=sum(run.in_market_ns for run in runs),
        span_ns=span_ns,
        orders=sum(run.orders for run in runs),
        fills=sum(run.fills for run in runs),
        stop_cost=fsum(run.stop_cost for run in runs),
        stop_slippage=fsum(run.stop_slippage for run in runs),
        slippage=fsum(run.slippage for run in runs),
        slippage_bps=fsum(run.slippage_bps * run.traded_notional for run in runs) / (traded or 1),
    )


def mean_of(each: Sequence[Metrics]) -> Metrics:
    """Return the mean of each metric, or None for one that lacks a value anywhere."""
    if len(each) == 1:
        return each[0]
    known = {name: [value for one in each if (value := one[name]) is not None] for name in each[0]}
    return {name: round(fsum(all_) / len(each), 6) if len(all_) == len(each) else None for name, all_ in known.items()}
