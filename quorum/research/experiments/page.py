"""Adds to the page of a sweep what only some have: tests out of sample, and repeats with other seeds and samples."""

from collections.abc import Sequence

from quorum.display.formats import measured, number
from quorum.reports.measures.metrics import METRICS, Metric
from quorum.reports.pages.figures import Line, ReturnsChart
from quorum.reports.pages.sweep_page import Cell, PageTable, SweepPage, sweep_page
from quorum.research.experiments.plan import ExperimentPlan
from quorum.research.experiments.scoring import DRAWDOWN, Metrics
from quorum.research.experiments.summary import Experiment, SplitResult
from quorum.runs.remarks import Remarks

_CHAINS = (
    "Each split chooses on its training days alone. Each test window starts without a position, with indicators warmed"
    " on earlier prices. A chain joins test windows as if one account had traded them in turn."
)
_SHARED_DAYS = " The chains share their days, so they are not independent evidence."
_FIRST_DRAW = (
    "The significance and the chart use seed 0 and sample 0. The tables show means over all seeds and samples."
)


def page_of(plan: ExperimentPlan, experiment: Experiment, lines: list[Line]) -> SweepPage:
    """Return the page of a sweep. The returns in `lines` are drawn if it has no grid of settings to show instead."""
    summary = experiment.summary
    objective = plan.goal.metric
    is_repeated = plan.matrix.seeds * plan.matrix.samples > 1
    spreads = [_spread(line.spread, objective) if is_repeated else {} for line in summary.ranking]
    page = sweep_page(
        experiment.rows,
        experiment.ranking,
        currency=experiment.currency,
        objective=objective,
        how_ranked=plan.goal.in_words(),
        more_cells=spreads,
    )
    spent = [f"${number(float(summary.spent_usd))} spent on models"] if summary.spent_usd else []
    page = page._replace(
        title=f"Interrupted: {page.title}" if experiment.findings.is_interrupted else page.title,
        facts=[f"Quorum {plan.kind}", summary.name, *spent],
        conclusions=[*filter(None, (summary.conclusion, summary.out_of_sample))],
        remarks=Remarks.of(summary.assumed, summary.caveats),
        significance=summary.significance,
        failures=summary.failures,
    )
    if summary.splits or plan.matrix.search or not page.charts:
        page = page._replace(charts=[ReturnsChart(lines)] if lines else [], chart_caption=_FIRST_DRAW * is_repeated)
    if not summary.splits:
        return page

    metrics = [*dict.fromkeys((objective, *(METRICS[name] for name in ("total_return_pct", DRAWDOWN, "sharpe"))))]
    chains = [{"Chain": Cell(str(n))} | _figures(path, metrics) for n, path in enumerate(summary.paths)]
    tested = (
        PageTable("Out of sample", _CHAINS + _SHARED_DAYS * (len(chains) > 1), chains),
        PageTable("Splits", "", [_split(n, split, objective) for n, split in enumerate(summary.splits)]),
    )
    in_hindsight = [table._replace(title=f"In hindsight, by {objective.label}") for table in page.tables]
    return page._replace(tables=[*tested, *in_hindsight])


def _spread(spread: tuple[float, float] | None, objective: Metric) -> dict[str, Cell]:
    text = " to ".join(measured(value, objective.unit) for value in spread or ())
    return {f"{objective.label} over seeds and samples": Cell(text, spread and spread[0])}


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
