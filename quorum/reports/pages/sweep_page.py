"""The page of a sweep or an experiment: the significance, the charts, and the ranking."""

from collections.abc import Mapping, Sequence
from itertools import repeat
from pathlib import Path
from typing import NamedTuple

from quorum.display.formats import NOTHING, measured, number, percent
from quorum.reports.luck.significance import LIMITS, Significance, explained
from quorum.reports.measures.metrics import Metric
from quorum.reports.measures.sweep_outcomes import (
    HOW_PROVED,
    SweepOutcome,
    with_figures,
)
from quorum.reports.pages.figures import Chart
from quorum.reports.pages.run_report import write_page
from quorum.reports.pages.sweep import STOPPED, sweep_charts
from quorum.runs.remarks import Remarks

MAX_ROWS = 500
"""Maximum number of rows in the page's ranking. The files beside it have all."""


class Cell(NamedTuple):
    """A cell of a table: its text, the value by which it is sorted, and what a pointer on it shows."""

    text: str
    value: object = None
    hint: str = ""
    beam: float | None = None
    """Length and direction of a bar beside the text, from -1 to 1."""


class PageTable(NamedTuple):
    """A table under a heading. Each row has its cells by the heading of their column."""

    title: str
    caption: str
    rows: Sequence[Mapping[str, Cell]]


class SweepPage(NamedTuple):
    """What the page shows, from top to bottom."""

    title: str
    facts: Sequence[str]
    conclusions: Sequence[str]
    remarks: Remarks
    charts: Sequence[Chart]
    chart_caption: str
    significance: Significance | None
    tables: Sequence[PageTable]
    """The ranking is the last one."""
    failures: Mapping[str, int]
    """Numbers of failed rows, by reason."""

    def write(self, path: Path) -> None:
        """Write the page as one offline HTML file."""
        luck = list(explained(self.significance)) if self.significance else []
        write_page("sweep", path, self.charts, {"page": self, "luck": luck, "limits": LIMITS})


def sweep_page(
    rows: Sequence[SweepOutcome],
    ranking: Sequence[SweepOutcome],
    *,
    currency: str,
    objective: Metric,
    how_ranked: str,
    more_cells: Sequence[Mapping[str, Cell]] = (),
) -> SweepPage:
    """Return the charts of a sweep's rows and their ranking, without any conclusion. Failed rows are left out.

    `ranking` has the same rows, the best first, and `more_cells` has further columns for each of those.
    """
    done = [(row, dict(more)) for row, more in zip(ranking, more_cells or repeat({}), strict=False) if not row.error]
    shown = done[:MAX_ROWS]
    largest_pct = max((abs(row.metrics.get("total_return_pct") or 0) for row, _ in shown), default=0) or 1
    cells = [_cells(row, currency, largest_pct, objective) | more for row, more in shown]
    caption = f"{how_ranked} Click a heading to sort by it. {HOW_PROVED}"
    if len(shown) < len(done):
        caption += f" The first {len(shown)} are listed; sweep.csv has all."

    drawn = with_figures(rows)
    stopped = sum(not row.traded_to_the_end for row in drawn)
    return SweepPage(
        title=f"{len(rows):,} settings" + f", {stopped} of which did not trade to the end" * bool(stopped),
        facts=[],
        conclusions=[],
        remarks=Remarks.of("", []),
        charts=sweep_charts(drawn) if drawn else [],
        chart_caption=f"{STOPPED} The run stopped trading early, or never traded; the table says which."
        * bool(stopped),
        significance=None,
        tables=[PageTable("Ranking", caption, cells)] if done else [],
        failures={},
    )


def _cells(outcome: SweepOutcome, currency: str, largest_pct: float, objective: Metric) -> dict[str, Cell]:
    total_pct = outcome.metrics.get("total_return_pct") or 0
    drawdown_pct = outcome.metrics.get("max_drawdown_pct")
    win_rate_pct = outcome.metrics.get("win_rate_pct")
    sharpe = outcome.metrics.get("sharpe")
    pessimistic_pct = total_pct if outcome.pessimistic_return_pct is None else outcome.pessimistic_return_pct
    setting = {place: Cell(str(value), value) for place, value in outcome.setting.items()}
    figures = {
        "Return": Cell(percent(total_pct), total_pct, beam=round(total_pct / largest_pct, 3)),
        "Pessimistic fills": Cell(percent(pessimistic_pct), pessimistic_pct) if outcome.is_proved else Cell(NOTHING),
        f"End equity, {currency}": Cell(number(outcome.end_equity, 0), outcome.end_equity),
        "Max drawdown": Cell(measured(drawdown_pct, "%"), drawdown_pct),
        "Sharpe": Cell(number(sharpe), sharpe),
        "Fills": Cell(number(outcome.fills, 0), outcome.fills),
        "Win rate": Cell(measured(win_rate_pct, "%"), win_rate_pct),
        f"Fees, {currency}": Cell(number(outcome.fees, 0), outcome.fees),
    }
    if objective.name not in ("total_return_pct", "max_drawdown_pct", "sharpe", "fills", "win_rate_pct"):
        value = outcome.metrics.get(objective.name)
        figures = {objective.label: Cell(measured(value, objective.unit), value)} | figures
    if outcome.refusal:
        figures = dict.fromkeys(figures, Cell(NOTHING))
    proved = "yes" if outcome.is_proved else "no"
    return setting | figures | {"Traded": _traded(outcome), "Proved": Cell(proved, proved)}


def _traded(outcome: SweepOutcome) -> Cell:
    if outcome.refusal:
        return Cell(f"{STOPPED} refused", "refused", outcome.failure)
    if outcome.stopped:
        return Cell(f"{STOPPED} until {outcome.stopped.day}", outcome.stopped.at, outcome.stopped.why)
    if outcome.fills and outcome.excluded:
        return Cell(f"to the end, but {outcome.excluded}", outcome.excluded)
    return Cell("to the end", "to the end") if outcome.fills else Cell(f"{STOPPED} never")
