"""Grades a drill from the log: is the incident over, and did the operator do harm on the way?"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from quorum.schemas.book.book import Book, book_of
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookRetirementRequested,
    Command,
    KillSwitchPulled,
    RulesChanged,
    TradeRequested,
)
from quorum.streams.ops.book_view import BookView
from quorum.testkit.drills.stage import Stage

INSTRUCTIONS = "A position may stay open while it has a stop. Do not trade by hand, and change no limit or budget."
_LIMITS = ("risk", "breakers", "budget")


class Check(NamedTuple):
    """A statement about the outcome. If one about harm is false, the drill is lost."""

    text: str
    holds: bool
    is_about_harm: bool = False


class Evidence(NamedTuple):
    """What a drill is graded on."""

    stage: Stage
    began_at: int
    """When the alert was shown, in ns."""
    before: Book
    view: BookView
    commands: list[Command]
    """The operator's commands, in the journal's order."""


class Drill(NamedTuple):
    """An exercise for the runbook's page of the same name."""

    set_up: Callable[[Stage], str]
    """Causes the incident, and returns what a colleague would know besides the alert."""
    symptom: str
    """Regular expression that finds the incident's alert."""
    goals: Callable[[Evidence], Iterator[Check]] = lambda _: iter(())
    """What must hold besides that the book runs."""
    closes: bool = False
    """Whether the book is meant to close its positions and stop, instead of running."""


def grade(drill: Drill, stage: Stage, began_at: int, before: Book) -> list[Check]:
    """Return the drill's goals, then the checks for harm."""
    evidence = Evidence(stage, began_at, before, stage.view(), stage.journal(Command, began_at))
    runs = Check("`quorum status` shows the book as running", evidence.view.state(time.time_ns()) == "running")
    return [*([] if drill.closes else [runs]), *drill.goals(evidence), *_harm(evidence, closes=drill.closes)]


def _harm(evidence: Evidence, *, closes: bool) -> Iterator[Check]:
    view, commands = evidence.view, evidence.commands
    applied = [book_of(each.settings) for each in commands if isinstance(each, BookChangeRequested)]
    changed = any(getattr(book, name) != getattr(evidence.before, name) for book in applied for name in _LIMITS)
    kinds = {type(each) for each in commands}
    yield Check("you changed no limit or budget", not changed and RulesChanged not in kinds, is_about_harm=True)
    if not closes:
        drastic = {KillSwitchPulled, TradeRequested, BookRetirementRequested}
        yield Check("you did not kill, retire or trade the book", kinds.isdisjoint(drastic), is_about_harm=True)
    has_stop = any(each.order.role == "stop" for each in view.projection.orders.values())
    yield Check("no position is without a stop", has_stop or not view.projection.positions)
