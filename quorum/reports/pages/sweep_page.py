"""The page of a sweep or an experiment: the significance, the charts, and the ranking."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from quorum.display.formats import NOTHING, measured, number, percent
from quorum.reports.luck.significance import LIMITS, Significance, explained
from quorum.reports.measures.assumptions import assumed_line
from quorum.reports.measures.sweep_outcomes import (
    HOW_PROVED,
    SweepOutcome,
    how_ranked,
    ranked,
    sweep_caveats,
    with_figures,
)
from quorum.reports.pages.figures import Chart
from quorum.reports.pages.run_report import write_page
from quorum.reports.pages.sweep import STOPPED, sweep_charts
from quorum.runs.remarks import Remarks
from quorum.schemas.book.book import Book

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


def ranking_table(
    title: str, how_ranked: str, rows: Sequence[tuple[dict[str, Cell], bool]], count: int, file: str
) -> PageTable:
    """Return the first rows of a ranking, given with whether each is proved. `file` has all `count` of them."""
    caption = f"{how_ranked} Click a heading to sort by it. {HOW_PROVED}"
    if len(rows) < count:
        caption += f" The first {len(rows)} are listed; {file} has all."
    proved = {True: Cell("yes", "yes"), False: Cell("no", "no")}
    return PageTable(title, caption, [cells | {"Proved": proved[is_proved]} for cells, is_proved in rows])


def write_sweep_page(book: Book, outcomes: Sequence[SweepOutcome], significance: Significance, path: Path) -> None:
    """Write the page of a sweep. Failed settings are counted and left out."""
    done = ranked(each for each in outcomes if not each.error)
    shown = done[:MAX_ROWS]
    largest_pct = max((abs(each.metrics.get("total_return_pct") or 0) for each in shown), default=0) or 1
    rows = [(_cells(each, book.currency, largest_pct), each.is_proved) for each in shown]
    stopped = sum(not each.traded_to_the_end for each in with_figures(outcomes))
    reasons = [each.error for each in outcomes if each.error]
    page = SweepPage(
        title=f"{len(outcomes)} settings" + f", {stopped} of which did not trade to the end" * bool(stopped),
        facts=["Quorum sweep", f"book {book.name}"],
        conclusions=[significance.sentence],
        remarks=Remarks.of(assumed_line(book), sweep_caveats(outcomes, significance.caveats)),
        charts=sweep_charts(with_figures(outcomes)) if done else [],
        chart_caption=f"{STOPPED} The run stopped trading early, or never traded; the table says which."
        * bool(stopped),
        significance=significance,
        tables=[ranking_table("Ranking", how_ranked(), rows, len(done), "sweep.csv")] if done else [],
        failures={why: reasons.count(why) for why in dict.fromkeys(reasons)},
    )
    page.write(path)


def _cells(outcome: SweepOutcome, currency: str, largest_pct: float) -> dict[str, Cell]:
    total_pct = outcome.metrics.get("total_return_pct") or 0
    drawdown_pct = outcome.metrics.get("max_drawdown_pct")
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
        f"Fees, {currency}": Cell(number(outcome.fees, 0), outcome.fees),
    }
    if outcome.refusal:
        figures = dict.fromkeys(figures, Cell(NOTHING))
    return setting | figures | {"Traded": _traded(outcome)}


def _traded(outcome: SweepOutcome) -> Cell:
    if outcome.refusal:
        return Cell(f"{STOPPED} refused", "refused", outcome.failure)
    if outcome.stopped:
        return Cell(f"{STOPPED} until {outcome.stopped.day}", outcome.stopped.at, outcome.stopped.why)
    return Cell("to the end", "to the end") if outcome.fills else Cell(f"{STOPPED} never")
