"""An arena's leaderboard: the content of `arena.json`, its table and its page.

docs/guides/arena.md defines the figures.
"""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec

from quorum.display.formats import NOTHING, number
from quorum.display.output import json_text
from quorum.reports.pages.figures import Line, ReturnsChart
from quorum.reports.pages.run_report import write_page
from quorum.storage.atomic_folder import NewFolder
from quorum.storage.study import STUDY_FILES, Ending, Study, StudyRow, publish_study

RESULT = "arena.json"
PAGE = "arena.html"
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
    " often chance does as well in so many trials; skill takes 0.05 or less in both, on the days after a model's"
    " training cut-off."
)
LIKENESS_HEADINGS = "voters", "questions", "same vote %", "by chance %", "kappa"
LIKENESS_LEGEND = "Kappa is 0 for independent voters, and 1 for copies, whose agreement adds nothing."


class Percentage(msgspec.Struct, frozen=True):
    """A percentage and its 95 % interval, which is None if the days are too few."""

    value: float
    low: float | None
    high: float | None

    def __str__(self) -> str:
        """Return the value, then any interval."""
        return number(self.value, 1) + (
            "" if self.low is None else f" ({number(self.low, 1)} to {number(self.high, 1)})"
        )


class LeaderboardRow(msgspec.Struct, frozen=True, kw_only=True):
    """One entrant's results on the leaderboard of an arena, a contest between models on the same data."""

    name: str
    is_baseline: bool
    ranks: tuple[int, int]
    return_pct: Percentage
    drawdown_pct: Percentage
    sample_returns_pct: list[float]
    accuracy_pct: Percentage | None = None
    failure_pct: float | None = None
    cost_usd: Decimal | None = None
    """Cost of one sample's answers, whenever they were recorded."""
    judged_days: int | None = None
    """Number of days behind the p-values and the finding: those after its models' cut-offs."""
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


class Likeness(msgspec.Struct, frozen=True):
    """How often two voters in an arena took the same side, compared with how often chance would have them agree."""

    voters: tuple[str, str]
    questions: int
    same_pct: float
    chance_pct: float
    """How often independent voters with the same shares of BUY, SELL and HOLD would agree."""
    kappa: float | None
    """Cohen's kappa; None if both always give one and the same vote."""

    def cells(self) -> list[str]:
        """Return the row under `LIKENESS_HEADINGS`."""
        shares = number(self.same_pct, 1), number(self.chance_pct, 1)
        return [" and ".join(self.voters), f"{self.questions:,}", *shares, number(self.kappa)]


class SecondRound(msgspec.Struct, frozen=True):
    """How a second round of voting, in which models see each other's reasons, changed the results on average."""

    changed_votes: float
    gain: float
    """In the book's currency, before the bill."""
    cost_usd: Decimal
    has_earned_cost: bool | None
    """None if the data cannot tell."""
    sentence: str


class Leaderboard(msgspec.Struct, frozen=True, kw_only=True):
    """The ranked results of an arena, a contest between models on the same data."""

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
    standings: list[LeaderboardRow]
    """By return, the highest first."""
    excluded: dict[str, str]
    """Why an entrant has no standing, by its name."""
    memory: list[Any]
    """The conclusions of the memory tests."""
    likeness: list[Likeness]
    second_round: SecondRound | None

    def write(self, folder: Path, curves: list[Line], ending: Ending) -> None:
        """Write the leaderboard into a folder, as an HTML page and as JSON. `curves` are the entrants' returns."""
        context = {
            "board": self,
            "headings": HEADINGS,
            "legend": LEGEND,
            "likeness_headings": LIKENESS_HEADINGS,
            "likeness_legend": LIKENESS_LEGEND,
        }
        rows = [each.row() for each in self.standings]
        with NewFolder(folder, STUDY_FILES["arena"]) as new:
            write_page("arena", new.path / PAGE, [ReturnsChart(curves)], context)
            Study("arena", self.conclusion, [*self.caveats, LEGEND], rows, ending=ending).write(new.path)
            (new.path / RESULT).write_text(json_text(self), "utf-8")
            publish_study(new)
