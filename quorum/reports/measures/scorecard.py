"""Accuracy, profit factor and calibration of predictions, by model, instrument, timeframe and regime."""

from collections import defaultdict
from collections.abc import Collection, Iterable

import msgspec
import numpy as np

from quorum.agents.state.scorecards import TIMEFRAMES
from quorum.reports.league.calls import REGIME_NAMES, Rows
from quorum.reports.league.entrants import Entrant
from quorum.reports.league.finding import shown_name
from quorum.reports.league.hit_rate import HitRate, Table, hit_rate
from quorum.reports.measures.calibration import Calibration, calibration_of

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
    return calibration_of(np.stack((calls["confidence"], calls["side"] * calls["move"] > 0), dtype=np.float64).T)
