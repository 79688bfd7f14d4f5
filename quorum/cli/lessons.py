"""Reads closed trades and lessons from a run, a new backtest or a live book, and prints them."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import orjson
from msgspec.structs import replace

from quorum.agents.memory.lessons import trades_in_window
from quorum.agents.memory.search import TradeCase, find_losing_patterns
from quorum.agents.memory.status import LessonEvent, lessons_in
from quorum.agents.state.memory import Lesson
from quorum.books.files import load_book
from quorum.cli.backtest.replay_summary import completed
from quorum.cli.live_connection import running_desk
from quorum.cli.log_search import log_of
from quorum.cli.printing import print_table, say, tell
from quorum.display.formats import day
from quorum.projection.wording.describe import describe
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.lessons import CHANCE, HEADINGS, evidence, read_cases, read_lessons, summary_of, win_rates
from quorum.runs.rundir import open_run
from quorum.runs.time_span import parse_span
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import name_of
from quorum.schemas.errors import ArchiveError, QuorumError
from quorum.schemas.events.lessons import LessonProposed
from quorum.schemas.topics import TOPIC_OF


class TradesAndLessons(NamedTuple):
    """A book's closed trades and its lessons, oldest first."""

    book: Book
    cases: list[TradeCase]
    lessons: list[Lesson]


def of_run(folder: Path) -> TradesAndLessons:
    """Read a run's closed trades and lessons. Raises ArchiveError if the folder has no run, or no trade records."""
    run = open_run(folder)
    book = run.book()
    cases = read_cases(run)
    if not cases and not book.lessons.learn:
        raise ArchiveError(
            f"{folder}: recorded no trade's conditions; replay with `lessons.learn: true`, or run"
            " `quorum control learn` on the BOOK.yaml"
        )
    return TradesAndLessons(book, cases, read_lessons(run))


def of_backtest(
    path: Path, overrides: list[str] | None, archive: str | None, start: str | None, end: str | None
) -> TradesAndLessons:
    """Backtest a book file, print the run's caveats, and return its closed trades for a search for lessons.

    The backtest records each trade's conditions, but does not review them while it runs.
    """
    book = load_book(path, overrides, archive)
    span = parse_span(start, end)
    book = replace(book, lessons=replace(book.lessons, learn=True, every_hours=None, trust=False))
    with TemporaryDirectory() as folder:
        settings = BacktestOptions.of(
            book, path, archive, span, None, out=Path(folder) / "run", report=False, log="decisions"
        )
        tell(*completed(book, settings).caveats)
        return of_run(settings.out)


def of_live(name: str) -> TradesAndLessons:
    """Return a live book's latest trades and open lessons. Raises QuorumError if it does not run or keeps no trades."""
    desk = running_desk(name)
    if desk is None or not desk.book.keeps_trades:
        raise QuorumError(f"{name} does not record its trades; set `lessons.learn: true`")
    return TradesAndLessons(desk.book, trades_in_window(desk), list(desk.memory.lessons.open_lessons.values()))


def print_history(history: TradesAndLessons, *, with_rates: bool) -> None:
    """Print the lessons with their evidence, and before them the win rates if requested."""
    if with_rates:
        _print_rates(history)
    for conditions in history.book.lessons.avoid:
        _print(f"{name_of(conditions)}: in force (lessons.avoid)")
    for lesson in history.lessons:
        _print(*summary_of(lesson))
    if not history.lessons:
        _print("The book has no learned lessons.")


def print_review(book: str, seq: int) -> None:
    """Print the lessons that a live book found in a review of its trades. `seq` is the command's journal record."""
    from quorum.streams.ops.commands import emitted_at

    steps = list(emitted_at(log_of(book), TOPIC_OF[LessonProposed], book, seq))
    for step in steps:
        if not isinstance(step, LessonEvent):
            _print(describe(step))
    for lesson in lessons_in(step for step in steps if isinstance(step, LessonEvent)):
        approve = f"To approve: quorum control approve {lesson.proposal.book} {lesson.proposal.id[:8]}"
        _print(*summary_of(lesson), *([approve] if lesson.status == "waiting" else []))


def print_search(history: TradesAndLessons) -> None:
    """Search a run's latest trades for conditions under which it lost, as a live book's review would.

    Print each candidate lesson with its evidence, and then those that pass as YAML to paste into the book.
    """
    settings = history.book.lessons
    cases = history.cases[-settings.window_trades :]
    _print_rates(history)
    if len(cases) < settings.fewest_trades:
        _print(f"Too few trades to learn from: {len(cases):,} of {settings.fewest_trades:,}. Backtest a longer period.")
        return
    tried, findings = find_losing_patterns(cases, settings, settings.avoid)
    _print(f"Searched the last {len(cases):,} trades under {tried:,} conditions and pairs; {len(findings)} stood out.")
    for conditions, samples, p_value, objection in findings:
        verdict = f"not proposed, because {objection}" if objection else "proposed"
        _print(f"{name_of(conditions)}: {verdict}", *evidence(samples, p_value))
    passed = [finding.conditions for finding in findings if not finding.objection]
    if not passed:
        _print("No lesson is proposed.")
        return
    _print("\nTo apply, put this list in the book. A backtest on the trades that taught it looks too good.\n")
    avoid = f"avoid:  # judge these with --from {day(cases[-1].closed_at + NS_PER_DAY)}"
    _print(
        "lessons:", avoid, *(f"  - {orjson.dumps(conditions).decode()}" for conditions in (*settings.avoid, *passed))
    )


def _print_rates(history: TradesAndLessons) -> None:
    if not history.cases:
        _print("No trade has closed.")
        return
    print_table(HEADINGS, (row.cells for row in win_rates(history.book, history.cases)))
    say(CHANCE, "")


def _print(title: str, *details: str) -> None:
    say("\n  ".join((title, *details)))
