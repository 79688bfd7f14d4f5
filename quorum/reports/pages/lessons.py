"""Tables of win rates by condition and of the evidence for lessons, for the report and the console."""

from collections.abc import Iterator, Sequence
from math import fsum
from typing import Any

import msgspec

from quorum.agents.memory.conditions import case_of
from quorum.agents.memory.search import TradeCase
from quorum.agents.memory.status import LESSON_EVENTS, lessons_in
from quorum.agents.state.memory import Lesson
from quorum.display.formats import day, percent
from quorum.reports.confidence_intervals import wilson
from quorum.runs.rundir import RunDir
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import known_conditions, name_of
from quorum.schemas.events.lessons import LessonProposed, Sample
from quorum.schemas.events.trades import TradeClosed
from quorum.schemas.topics import TOPIC_OF

CHANCE = (
    "Returns are net of fees; times are those of the entry's proposal, in UTC. One interval in twenty misses by chance,"
    " and more if trades overlap: a row that stands out is not yet a lesson."
)


class WinRate(msgspec.Struct, frozen=True):
    """Win rate and mean return of the trades under one condition. `low` and `high` are the rate's 95 % interval."""

    condition: str
    trades: int
    rate: float
    low: float
    high: float
    mean_pct: float

    @property
    def cells(self) -> tuple[str, ...]:
        """The row as text, under `HEADINGS`."""
        interval = f"{self.low * 100:.0f} to {self.high * 100:.0f} %"
        return self.condition, f"{self.trades:,}", f"{self.rate * 100:.0f} %", interval, percent(self.mean_pct, 3)


HEADINGS = "Condition", "Trades", "Won", "95 % interval", "Mean return"


def win_rates(book: Book, cases: Sequence[TradeCase]) -> list[WinRate]:
    """Return the win rate of all closed trades, and that under each entry condition, such as a side or a weekday."""
    returns: dict[str, list[float]] = {condition: [] for condition in ("all", *known_conditions(book.asked))}
    for case in cases:
        for condition in ("all", *case.conditions):
            returns.setdefault(condition, []).append(case.return_pct)
    return [_win_rate(condition, values) for condition, values in returns.items() if values]


def _win_rate(condition: str, returns: list[float]) -> WinRate:
    count = len(returns)
    rate = sum(each > 0 for each in returns) / count
    return WinRate(condition, count, rate, *wilson(rate, count), fsum(returns) / count)


def evidence(samples: Sequence[Sample], p_value: float) -> Iterator[str]:
    """Yield the evidence for a lesson, line by line."""
    for verb, each in zip(("Found", "Tested"), samples, strict=False):
        yield (
            f"{verb} on {day(each.start)} to {day(each.end)}: {each.wins:,} of {each.trades:,} trades won, mean"
            f" {percent(each.mean_pct, 3)}; the other {each.others:,} made {percent(each.others_mean_pct, 3)}"
        )
    if len(samples) > 1:
        yield f"p = {p_value:.2g} in the test, corrected for the number of candidates"


def summary_of(lesson: Lesson) -> list[str]:
    """Return a line with a lesson's conditions, status and id, followed by its evidence."""
    proposal = lesson.proposal
    status = f"{lesson.status} until {day(proposal.expires_at)}" if lesson.is_open else lesson.status
    title = f"{name_of(proposal.conditions)}: {status} (lesson {proposal.id})"
    return [title, *evidence(proposal.samples, proposal.p_value)]


def read_cases(run: RunDir) -> list[TradeCase]:
    """Return the closed trades of a run; none if its book kept no memory."""
    return [case_of(trade) for trade in run.events(TOPIC_OF[TradeClosed], TradeClosed)]


def read_lessons(run: RunDir) -> list[Lesson]:
    """Return the lessons of a run, each with its status at the end."""
    return lessons_in(run.events(TOPIC_OF[LessonProposed], *LESSON_EVENTS))


def lessons_section(run: RunDir, book: Book) -> dict[str, Any]:
    """Return what the template `lessons.html` shows."""
    return {
        "headings": HEADINGS,
        "rates": win_rates(book, read_cases(run)) if book.keeps_trades else [],
        "chance": CHANCE,
        "summaries": [summary_of(lesson) for lesson in read_lessons(run)] if book.lessons.learn else [],
    }
