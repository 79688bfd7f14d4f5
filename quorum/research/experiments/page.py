"""Fills the page that an experiment shares with a sweep."""

from collections.abc import Sequence

from quorum.display.formats import measured, number
from quorum.reports.measures.metrics import METRICS, Metric
from quorum.reports.measures.sweep_outcomes import how_ranked
from quorum.reports.pages.figures import Line, ReturnsChart
from quorum.reports.pages.sweep_page import MAX_ROWS, Cell, PageTable, SweepPage, ranking_table
from quorum.research.experiments.scoring import DRAWDOWN, Metrics
from quorum.research.experiments.summary import SUMMARY, ExperimentSummary, RankingLine, SplitResult
from quorum.runs.remarks import Remarks

_CHAINS = (
    "Each split chooses on its training days alone. Each test window starts without a position, with indicators warmed"
    " on earlier prices. A chain joins test windows as if one account had traded them in turn."
)
_SHARED_DAYS = " The chains share their days, so they are not independent evidence."
_FIRST_DRAW = (
    "The significance and the chart use seed 0 and sample 0. The tables show means over all seeds and samples."
)


def shown_metrics(summary: ExperimentSummary) -> list[Metric]:
    """Return the metrics that an experiment's ranking shows: the one ranked by, then return, drawdown and Sharpe."""
    return [METRICS[name] for name in dict.fromkeys((summary.matrix.rank_by, "total_return_pct", DRAWDOWN, "sharpe"))]


def page_of(summary: ExperimentSummary, lines: list[Line]) -> SweepPage:
    """Return the page of an experiment, whose chart has these lines."""
    metrics = shown_metrics(summary)
    is_repeated = summary.matrix.seeds * summary.matrix.samples > 1

    tables = []
    if summary.splits:
        chains = [{"Chain": Cell(str(n))} | _figures(path, metrics) for n, path in enumerate(summary.paths)]
        splits = [_split(n, split, metrics[0]) for n, split in enumerate(summary.splits)]
        tables.append(PageTable("Out of sample", _CHAINS + _SHARED_DAYS * (len(chains) > 1), chains))
        tables.append(PageTable("Splits", "", splits))
    ranks = enumerate(summary.ranking[:MAX_ROWS], start=1)
    rows = [(_entry(rank, entry, metrics, is_repeated=is_repeated), entry.is_proved) for rank, entry in ranks]
    rule = how_ranked(summary.matrix.rank_by)
    tables.append(ranking_table(f"In hindsight, by {metrics[0].label}", rule, rows, len(summary.ranking), SUMMARY))

    return SweepPage(
        title=f"{len(summary.ranking):,} candidates in {summary.rows:,} rows",
        facts=["Quorum experiment", summary.name, f"${number(float(summary.spent_usd))} spent on models"],
        conclusions=[summary.conclusion, summary.out_of_sample],
        remarks=Remarks.of(summary.assumed, summary.caveats),
        charts=[ReturnsChart(lines)] if lines else [],
        chart_caption=_FIRST_DRAW * is_repeated,
        significance=summary.significance,
        tables=tables,
        failures=summary.failures,
    )


def _figure(values: Metrics, metric: Metric) -> Cell:
    value = values.get(metric.name)
    return Cell(measured(value, metric.unit), value)


def _figures(values: Metrics, metrics: Sequence[Metric]) -> dict[str, Cell]:
    return {metric.label: _figure(values, metric) for metric in metrics}


def _split(n: int, split: SplitResult, by: Metric) -> dict[str, Cell]:
    chosen = split.chosen
    setting = "\n".join(f"{place} {value}" for place, value in chosen.setting.items()) if chosen else "nothing"
    return {
        "Split": Cell(str(n)),
        "Training": Cell("\n".join(split.train)),
        "Test": Cell("\n".join(split.test)),
        "Chosen": Cell(setting),
        f"{by.label} in training": _figure(chosen.metrics if chosen else {}, by),
        "in the test": _figure(split.out_of_sample, by),
    }


def _entry(rank: int, entry: RankingLine, metrics: Sequence[Metric], *, is_repeated: bool) -> dict[str, Cell]:
    cells = {"Rank": Cell(entry.excluded or str(rank), rank)}
    cells |= {place: Cell(str(value), value) for place, value in entry.setting.items()}
    cells |= _figures(entry.metrics, metrics)
    if is_repeated:
        by = metrics[0]
        spread = " to ".join(measured(each, by.unit) for each in entry.spread or ())
        cells[f"{by.label} over seeds and samples"] = Cell(spread, entry.spread and entry.spread[0])
    return cells
