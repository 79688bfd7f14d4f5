"""How often a table of calls came true, with an interval that allows for their overlap."""

from collections.abc import Mapping
from typing import Literal

import msgspec
import numpy as np

from quorum.agents.state.scorecards import profit_factor
from quorum.market.frame import Floats
from quorum.reports.confidence_intervals import effective_size, wilson
from quorum.reports.league.calls import Rows

DIGITS = 6
Table = Mapping[str, Rows] | Rows
"""Columns by their names."""


class HitRate(msgspec.Struct, kw_only=True):
    """How often predictions came true."""

    predictions: int
    effective_predictions: float
    """Number of independent predictions that these are worth, given that their horizons overlap."""
    hits: int
    rate: float
    low: float
    """Lower bound of the 95% interval of `rate`, for the effective sample size."""
    high: float
    base_rate: float
    """Rate of guessing with the same mix of BUY and SELL."""
    always_buy_rate: float
    """Share of the horizons over which the price rose."""
    versus_base: Literal["better", "worse", "unclear"]
    """`unclear` if the interval contains the base rate."""
    profit_factor: float | None
    """Sum of the moves in the predicted direction over the sum of those against it; null if none was against it."""
    mean_return_pct: float
    """Mean move in the predicted direction, before costs."""
    mean_best_pct: float | None
    """Mean best excursion of the outcomes that have one; null if none has."""
    mean_worst_pct: float | None


def hit_rate(outcomes: Table) -> HitRate | None:
    """Return how often the predictions in a table came true, or None if it is empty."""
    total = len(outcomes["at"])
    move = outcomes["move"]
    if not total:
        return None
    is_right = outcomes["side"] * move > 0
    hits, buys, rose, fell = (int(np.count_nonzero(x)) for x in (is_right, outcomes["side"] > 0, move > 0, move < 0))
    size = effective_size(outcomes["began"], outcomes["until"])
    low, high = (round(bound, DIGITS) for bound in wilson(hits / total, size))
    base = round((buys * rose + (total - buys) * fell) / total**2, DIGITS)
    gains, losses = (float(np.abs(move[rows]).sum()) for rows in (is_right, ~is_right))
    factor = profit_factor(gains, losses)

    versus_base: Literal["better", "worse", "unclear"]
    if base < low:
        versus_base = "better"
    elif base > high:
        versus_base = "worse"
    else:
        versus_base = "unclear"
    return HitRate(
        predictions=total,
        effective_predictions=round(size, 1),
        hits=hits,
        rate=round(hits / total, DIGITS),
        low=low,
        high=high,
        base_rate=base,
        always_buy_rate=round(rose / total, DIGITS),
        versus_base=versus_base,
        profit_factor=factor and round(factor, DIGITS),
        mean_return_pct=round((gains - losses) / total, DIGITS),
        mean_best_pct=_mean(outcomes["best"]),
        mean_worst_pct=_mean(outcomes["worst"]),
    )


def _mean(values: Floats) -> float | None:
    known = values[~np.isnan(values)]
    return round(float(known.mean()), DIGITS) if len(known) else None
