"""Prints win rates, lessons and the steps of a review."""

from __future__ import annotations

import json
from collections.abc import Sequence

from quorum.agents.memory.search import search
from quorum.agents.memory.status import LessonEvent, lessons_in
from quorum.cli.lessons.sources import History
from quorum.cli.printing import print_table, say
from quorum.formats import day
from quorum.reports.explain.describe import describe
from quorum.reports.pages.lessons import CHANCE, HEADINGS, evidence, summary_of, win_rates
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.lessons import name_of


def print_history(history: History, *, with_rates: bool) -> None:
    """Print the lessons with their evidence, and before them the win rates if requested."""
    if with_rates:
        _print_rates(history)
    for conditions in history.book.lessons.avoid:
        _print(f"{name_of(conditions)}: in force (lessons.avoid)")
    for lesson in history.lessons:
        _print(*summary_of(lesson))
    if not history.lessons:
        _print("The book has no learned lessons.")


def print_review(steps: Sequence[Event]) -> None:
    """Print what a live book's review did."""
    for step in steps:
        if not isinstance(step, LessonEvent):
            _print(describe(step))
    for lesson in lessons_in(step for step in steps if isinstance(step, LessonEvent)):
        approve = f"To approve: quorum control approve {lesson.proposal.book} {lesson.proposal.id[:8]}"
        _print(*summary_of(lesson), *([approve] if lesson.status == "waiting" else []))


def print_search(history: History) -> None:
    """Search a run's latest trades as its book would. Print each candidate, and those that pass as settings."""
    settings = history.book.lessons
    cases = history.cases[-settings.window_trades :]
    _print_rates(history)
    if len(cases) < settings.fewest_trades:
        _print(f"Too few trades to learn from: {len(cases):,} of {settings.fewest_trades:,}. Backtest a longer period.")
        return
    tried, findings = search(cases, settings, settings.avoid)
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
    _print("lessons:", avoid, *(f"  - {json.dumps(conditions)}" for conditions in (*settings.avoid, *passed)))


def _print_rates(history: History) -> None:
    if not history.cases:
        _print("No trade has closed.")
        return
    print_table(HEADINGS, (row.cells for row in win_rates(history.book, history.cases)))
    say(CHANCE, "")


def _print(title: str, *details: str) -> None:
    say("\n  ".join((title, *details)))
