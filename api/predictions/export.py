"""The models' scores as CSV: for each model one row of totals, then one row per period."""

from __future__ import annotations

import csv
import io

from msgspec.structs import asdict

from quorum.agents.common.money import plain
from quorum.api.predictions.scores import Latency, ModelScore, ModelScores
from quorum.reports.measures.scorecard import HitRate
from quorum.reports.measures.trades import iso
from quorum.reports.pages.tables import inert

HEADER = (
    *("book", "symbol", "timeframe", "regime", "model", "row", "start", "end"),
    *HitRate.__struct_fields__,
    *("brier", "answers", "errors", "cost_usd"),
    *(f"latency_{name}" for name in Latency.__struct_fields__),
)


def scores_csv(scores: ModelScores) -> str:
    """Return the table, with ISO times. Names that a spreadsheet would run as a formula are quoted."""
    text, wanted = io.StringIO(), scores.filter
    writer = csv.DictWriter(text, HEADER, lineterminator="\n")
    writer.writeheader()
    whole = _times(wanted.start or scores.options.start, wanted.end or scores.options.end)
    for score in scores.models:
        names = {"book": scores.book, "symbol": wanted.symbol, "timeframe": wanted.timeframe, "model": score.model}
        names["regime"] = wanted.regime
        labels = {column: inert(name or "all") for column, name in names.items()}
        writer.writerow({**labels, "row": "total", **whole, **_totals(score)})
        for period in score.over_time:
            times = _times(period.start, period.start + scores.period_ns)
            writer.writerow({**labels, "row": "period", **times, **asdict(period.accuracy)})
    return text.getvalue()


def _times(start: int | None, end: int | None) -> dict[str, str]:
    return {"start": iso(start), "end": iso(end)} if start and end else {}


def _totals(score: ModelScore) -> dict[str, object]:
    latency = asdict(score.latency) if score.latency else {}
    return {
        **(asdict(score.accuracy) if score.accuracy else {}),
        **{f"latency_{name}": value for name, value in latency.items()},
        "brier": score.calibration.brier if score.calibration else None,
        "answers": score.answers,
        "errors": sum(score.errors.values()),
        "cost_usd": format(plain(score.cost_usd), "f"),
    }
