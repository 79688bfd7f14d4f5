"""An arena's leaderboard: the content of `arena.json`, its table and its page. docs/arena.md defines the figures."""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec

from quorum.connectors.files.atomic_writes import atomic_write
from quorum.display.formats import NOTHING, number
from quorum.display.output import json_text
from quorum.reports.pages.run_report import write_page
from quorum.storage.study import Study, StudyRow

RESULT, PAGE = "arena.json", "arena.html"
HEADINGS = (
    "entrant",
    "rank",
    "return %",
    "drawdown %",
    "accuracy %",
    "failed %",
    "USD",
    "p votes",
    "p profit",
    "finding",
)
LEGEND = (
    "Figures are means over the samples, with 95 % intervals. The rank is the range that the data allow. Each p is how"
    " often chance does as well in so many trials; skill takes 0.05 or less in both."
)


class Figure(msgspec.Struct, frozen=True):
    """A percentage and its 95 % interval, which is None if the days are too few."""

    value: float
    low: float | None
    high: float | None

    def __str__(self) -> str:
        """Return the value, then any interval."""
        return number(self.value, 1) + (
            "" if self.low is None else f" ({number(self.low, 1)} to {number(self.high, 1)})"
        )


class Standing(msgspec.Struct, frozen=True, kw_only=True):
    """How an entrant did."""

    name: str
    is_baseline: bool
    ranks: tuple[int, int]
    return_pct: Figure
    drawdown_pct: Figure
    sample_returns_pct: list[float]
    accuracy_pct: Figure | None = None
    failure_pct: float | None = None
    cost_usd: Decimal | None = None
    """Cost of one sample's answers, whenever they were recorded."""
    votes_p_value: float | None = None
    profit_p_value: float | None = None
    luck: str = ""
    """The verdict on the sample with the median return."""
    finding: str = ""

    def cells(self) -> list[str]:
        """Return the row under `HEADINGS`."""
        figures = (str(each or NOTHING) for each in (self.return_pct, self.drawdown_pct, self.accuracy_pct))
        chances = (number(p if p is None else max(p, 0.001), 3) for p in (self.votes_p_value, self.profit_p_value))
        ranks = " to ".join(map(str, dict.fromkeys(self.ranks)))
        return [self.name, ranks, *figures, number(self.failure_pct, 1), number(self.cost_usd), *chances, self.finding]

    def row(self) -> StudyRow:
        """Return the row for the web UI."""
        metrics = {"total_return_pct": self.return_pct.value, "max_drawdown_pct": self.drawdown_pct.value}
        return StudyRow({"entrant": self.name}, dict(metrics), cells=dict(zip(HEADINGS, self.cells(), strict=True)))


class Leaderboard(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an arena."""

    name: str
    start: str
    end: str
    days: int
    samples: int
    trials: int
    conclusion: str
    caveats: list[str]
    spent_usd: Decimal
    """Cost of all calls since the arena first ran, failed ones included."""
    standings: list[Standing]
    """By return, the highest first."""
    excluded: dict[str, str]
    """Why an entrant has no standing, by its name."""
    memory: list[Any]
    """The conclusions of the memory tests."""

    def write(self, folder: Path, curves: list[dict[str, Any]]) -> None:
        """Write the page with these traces of returns, and then the result."""
        layout = {"xaxis": {"type": "date"}, "yaxis": {"title": {"text": "return %"}}, "hovermode": "x"}
        context = {"board": self, "headings": HEADINGS, "legend": LEGEND}
        with atomic_write(folder / PAGE) as path:
            write_page("arena", path, {"traces": curves, "layout": layout}, context, script_of="sweep")
        Study("arena", self.conclusion, [*self.caveats, LEGEND], [each.row() for each in self.standings]).write(folder)
        with atomic_write(folder / RESULT) as path:
            path.write_text(json_text(self), "utf-8")
