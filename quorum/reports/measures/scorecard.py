"""Accuracy, profit factor and calibration of predictions, by model, instrument, timeframe and regime."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Literal

import msgspec
import numpy as np

from quorum.agents.state.scorecards import TIMEFRAMES, profit_factor
from quorum.market.frame import Floats
from quorum.reports.league.calls import REGIME_NAMES, Rows
from quorum.reports.league.entrants import Entrant
from quorum.reports.league.finding import shown_name
from quorum.reports.measures.calibration import DIGITS, Calibration, calibration_of
from quorum.reports.measures.confidence_intervals import effective_size, wilson

Table = Mapping[str, Rows] | Rows
"""Columns by their names."""
HEADINGS = (
    "n",
    "effective n",
    "right",
    "95% interval",
    "guessing",
    "profit factor",
    "best",
    "worst",
    "stated",
    "Brier",
)
CAUTION = (
    "Intervals are for the effective n, which counts overlapping horizons once. Among many rows, some beat guessing by"
    " chance. Best and worst are mean excursions. They and the profit factor are before costs, and have no interval."
)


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


class PredictionScore(msgspec.Struct, kw_only=True):
    """The accuracy, profit factor and calibration of one group of predictions, such as those of one model."""

    model: str
    group: dict[str, str]
    """Instrument, timeframe and regime, as far as the scorecard is split by them."""
    accuracy: HitRate
    calibration: Calibration

    def cells(self) -> tuple[str, ...]:
        """Return the table row as text: the model, the group, and a cell for each of `HEADINGS`."""
        hit = self.accuracy
        return (
            shown_name(self.model),
            *self.group.values(),
            f"{hit.predictions:,}",
            f"{hit.effective_predictions:,.0f}",
            f"{hit.rate:.1%}",
            f"{100 * hit.low:.1f} to {hit.high:.1%}",
            f"{hit.base_rate:.1%}",
            "-" if hit.profit_factor is None else f"{hit.profit_factor:.2f}",
            *("-" if move is None else f"{move:+.2f}%" for move in (hit.mean_best_pct, hit.mean_worst_pct)),
            f"{self.calibration.mean_confidence:.1%}",
            f"{self.calibration.brier:.3f}",
        )


def predicting(entrants: Iterable[Entrant]) -> list[Entrant]:
    """Return the entrants that state a confidence for each call: all but always-BUY and the voters on a portfolio."""
    return [each for each in entrants if each.kind != "baseline" and not (each.book and each.book.votes_on_weights)]


def calibrations(entrants: Iterable[Entrant]) -> dict[str, Calibration]:
    """Return how well each entrant's confidence matched its hit rate, by its name. The vote comes last."""
    return {each.model: each.calibration for each in scorecard(entrants, ())}


def scorecard(entrants: Iterable[Entrant], by: Collection[str]) -> list[PredictionScore]:
    """Score each entrant, the vote last. Those of the same name, from several runs, are pooled.

    `by` may contain `instrument`, `timeframe` and `regime`.
    """
    entrants = sorted(predicting(entrants), key=lambda each: (each.kind == "vote", each.name))
    symbols = sorted({symbol for each in entrants for symbol in each.symbols})
    pooled = defaultdict[str, list[Rows]](list)
    for each in (each for each in entrants if len(each.calls)):
        own = each.calls.copy()
        own["symbol"] = np.searchsorted(symbols, each.symbols)[own["symbol"]]
        pooled[each.name].append(own)

    names = {"instrument": symbols, "timeframe": TIMEFRAMES, "regime": REGIME_NAMES}
    scores = []
    for model, parts in pooled.items():
        own = np.concatenate(parts)
        codes = {"instrument": own["symbol"], "timeframe": own["timeframe"], "regime": own["regime"]}
        keys = np.ravel_multi_index([codes[name] * (name in by) for name in names], [*map(len, names.values())])
        order = np.lexsort((own["at"], keys))
        for rows in np.split(order, np.flatnonzero(np.diff(keys[order])) + 1):
            group = {name: names[name][codes[name][rows[0]]] for name in by}
            if hits := hit_rate(own[rows]):
                scores.append(
                    PredictionScore(model=model, group=group, accuracy=hits, calibration=calibrated(own[rows]))
                )
    return scores


def calibrated(calls: Table) -> Calibration:
    """Return how well the confidence of some calls matched their hit rate."""
    return calibration_of(np.stack((calls["confidence"], calls["side"] * calls["move"] > 0)).T)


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
