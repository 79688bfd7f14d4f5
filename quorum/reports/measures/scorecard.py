"""Accuracy, profit factor and calibration of predictions, by model, instrument, timeframe and regime."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import count
from typing import Any, Literal

import msgspec
import numpy as np
from numpy.typing import NDArray

from quorum.agents.state.scorecards import REGIMES, TIMEFRAMES, profit_factor, timeframe_index
from quorum.market.frame import Floats
from quorum.reports.measures.calibration import DIGITS, Calibration, calibration_of
from quorum.reports.measures.confidence_intervals import effective_size, wilson
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.accounting import VOTE_NAME, OutcomeMeasured
from quorum.storage.spool import Column

Table = dict[str, NDArray[Any]]
OUTCOME = {"at": "i8", "until": "i8", "symbol": "i2", "timeframe": "i1", "regime": "i1", "buy": "?"}
OUTCOME |= {"confidence": "f8", "move": "f8", "correct": "?", "best": "f8", "worst": "f8"}
"""Columns of a table of outcomes. An excursion that was not measured is NaN."""
REGIME_NAMES = (*REGIMES, "unknown")
_RECORD = [*(OUTCOME | {"model": "i2", "hold": "?"}).items()]
_PACKED_ROWS = 1_024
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
            "the vote" if self.model == VOTE_NAME else self.model,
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


class Outcomes:
    """Collects how the price moved after each verdict, and scores the BUYs and SELLs among them."""

    def __init__(self, events: Iterable[OutcomeMeasured] = ()) -> None:
        self._symbols, self._models = (defaultdict[str, int](count().__next__) for _ in range(2))
        self._rows = list[tuple[Any, ...]]()
        self._packed = Column[int]("B")
        for event in events:
            self.on_outcome_measured(event)

    def on_outcome_measured(self, event: OutcomeMeasured) -> None:
        row = outcome_row(event, self._symbols[event.instrument])
        self._rows.append((*row, self._models[event.model], event.action == "HOLD"))
        if len(self._rows) >= _PACKED_ROWS:
            self._packed.extend(np.array(self._rows, _RECORD).tobytes())
            self._rows = []

    def _batches(self) -> Iterator[NDArray[Any]]:
        yield from (np.frombuffer(each, _RECORD) for each in self._packed.batches())
        yield np.array(self._rows, _RECORD)

    def _by_model(self) -> Iterator[tuple[str, NDArray[Any]]]:
        for name in sorted(self._models, key=lambda name: (name == VOTE_NAME, name)):
            own = np.concatenate([x[(x["model"] == self._models[name]) & ~x["hold"]] for x in self._batches()])
            if len(own):
                yield name, own

    def calibrations(self) -> dict[str, Calibration]:
        """Return how well each model's confidence matched its hit rate. The vote comes last, under `VOTE_NAME`."""
        return {name: _calibration(own) for name, own in self._by_model()}

    def scorecard(self, by: Collection[str]) -> list[PredictionScore]:
        """Score each model, the vote last. `by` may contain `instrument`, `timeframe` and `regime`."""
        names = {"instrument": sorted(self._symbols), "timeframe": TIMEFRAMES, "regime": REGIME_NAMES}
        ranks = np.argsort([self._symbols[each] for each in names["instrument"]])
        scores = []
        for model, own in self._by_model():
            codes = {"instrument": ranks[own["symbol"]], "timeframe": own["timeframe"], "regime": own["regime"]}
            keys = np.ravel_multi_index([codes[name] * (name in by) for name in names], [*map(len, names.values())])
            order = np.lexsort((own["at"], keys))
            for rows in np.split(order, np.flatnonzero(np.diff(keys[order])) + 1):
                group = {name: names[name][codes[name][rows[0]]] for name in by}
                if hits := hit_rate({name: own[name][rows] for name in OUTCOME}):
                    scores.append(
                        PredictionScore(model=model, group=group, accuracy=hits, calibration=_calibration(own[rows]))
                    )
        return scores

    def regimes(self, instrument: str) -> tuple[NDArray[np.int64], NDArray[np.object_]]:
        """Return the times of an instrument's predictions, ascending, and the regime at each."""
        symbol = self._symbols.get(instrument, -1)
        own = (x[(x["symbol"] == symbol) & (x["regime"] < len(REGIMES))] for x in self._batches())
        at, codes = np.hstack([np.stack((x["at"], x["regime"])) for x in own])
        order = np.lexsort((np.argsort(REGIMES).argsort()[codes], at))
        return at[order], np.array(REGIMES, object)[codes[order]]


def _calibration(records: NDArray[Any]) -> Calibration:
    return calibration_of(np.stack((records["confidence"], records["correct"])).T)


def outcome_row(outcome: OutcomeMeasured, symbol: int) -> tuple[Any, ...]:
    """Convert a prediction's outcome to a row with the columns of `OUTCOME`. `symbol` is its instrument's number."""
    return (
        outcome.observed_at - outcome.horizon_ms * NS_PER_MS,
        outcome.observed_at,
        symbol,
        timeframe_index(outcome.horizon_ms),
        REGIME_NAMES.index(outcome.regime or "unknown"),
        outcome.action == "BUY",
        outcome.confidence,
        outcome.return_pct,
        outcome.correct,
        outcome.best_pct,
        outcome.worst_pct,
    )


def table_of(rows: list[tuple[object, ...]], types: dict[str, str]) -> Table:
    """Return rows as columns, sorted by the column `at`."""
    records = np.array(rows, dtype=list(types.items()))
    order = np.argsort(records["at"], kind="stable")
    return {name: records[name][order] for name in types}


def hit_rate(outcomes: Table) -> HitRate | None:
    """Return how often the predictions in a table came true, or None if it is empty."""
    total = len(outcomes["at"])
    move = outcomes["move"]
    if not total:
        return None
    hits, buys, rose, fell = (
        int(np.count_nonzero(rows)) for rows in (outcomes["correct"], outcomes["buy"], move > 0, move < 0)
    )
    size = effective_size(outcomes["at"], outcomes["until"])
    low, high = (round(bound, DIGITS) for bound in wilson(hits / total, size))
    base = round((buys * rose + (total - buys) * fell) / total**2, DIGITS)
    gains, losses = (float(np.abs(move[rows]).sum()) for rows in (outcomes["correct"], ~outcomes["correct"]))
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
