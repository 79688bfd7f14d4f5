"""Decides who votes on a question. A candidate goes from shadow mode to a share of the questions to a full vote.

A candidate votes in place of another model, so the size of the vote never changes. Whichever of the two does not
vote is still asked: they are compared on the same questions, and a demotion gives the vote back at once.
"""

from collections.abc import Container, Iterator
from hashlib import sha256
from itertools import takewhile
from typing import NamedTuple

from quorum.agents.desk import Desk
from quorum.agents.policy.ways_of_asking import version_of, way_of_asking
from quorum.agents.state.rollout import Trial
from quorum.agents.state.snapshot import NEVER
from quorum.agents.state.track_record import objection
from quorum.schemas.book.book import Book
from quorum.schemas.events.rollout import (
    VOTING,
    DemotionRequested,
    ModelStageChanged,
    PromotionRequested,
    Stage,
)

NEXT: dict[Stage, Stage] = {"shadow": "share", "share": "full"}


class Panel(NamedTuple):
    """The models that are asked one question: those that vote, and those whose answers are only measured."""

    voters: tuple[str, ...]
    """Who votes, in the order of `analysts.models`."""
    asked: tuple[str, ...]
    """Who is asked, apart from the screening model."""
    shadows: tuple[str, ...] = ()
    """Whose answers are only measured."""


def _replaces(desk: Desk) -> dict[str, str]:
    return {each.model: each.replaces for each in desk.book.rollout.candidates}


def trials_of(desk: Desk) -> dict[str, Trial]:
    """Return the state of each model on trial, by name.

    A new one starts in shadow mode: measured, but without a vote.
    """
    trials = desk.rollout.trials
    if new := [name for name in desk.derived(_replaces) if name not in trials]:
        trials |= {name: Trial(version=version_of(desk.book, name)) for name in new}
        _follow_incumbents(desk)
    return trials


def on_settings(desk: Desk, before: Book) -> Iterator[ModelStageChanged]:
    """Update model trials after a change of settings.

    A removed model's trial ends, and a changed model starts again.
    """
    book = desk.book
    trials = trials_of(desk)
    known = [each.model for each in before.rollout.candidates]

    for name, trial in list(trials.items()):
        # A round cannot be scored once one of its instruments has left the book.
        trial.rounds = [
            asked
            for asked in trial.rounds
            if all(question.instrument in desk.instruments for question in asked.questions.values())
        ]

        if name not in desk.derived(_replaces):
            yield move(desk, name, "removed", "it is no longer among rollout.candidates")
            del trials[name]
        elif name not in known:
            yield move(desk, name, "shadow", "it was added to the book")
        elif terms_of(before, name) != terms_of(book, name):
            trials[name] = Trial(version=version_of(book, name))
            reason = "the model, the model that it replaces, its prompt or the horizon has changed"
            yield move(desk, name, "shadow", reason)
        else:
            incumbent = incumbent_of(desk, name)
            if way_of_asking(before, incumbent) != way_of_asking(book, incumbent):
                trial.rival = ""  # `_follow_incumbents` then starts the comparison again

    _follow_incumbents(desk)
    reset_due(desk)


def incumbent_of(desk: Desk, model: str) -> str:
    """Return the model that a model on trial must beat: the one that currently holds the vote which it
    would take over.
    """
    replaces = desk.derived(_replaces)
    # A candidate listed earlier for the same vote may already have won it. The last such one is the incumbent.
    earlier = [name for name in takewhile(model.__ne__, replaces) if replaces[name] == replaces[model]]
    return next((name for name in reversed(earlier) if desk.rollout.trials[name].stage == "full"), replaces[model])


def _follow_incumbents(desk: Desk) -> None:
    """Start a comparison again if its incumbent has changed: a lead over one model says nothing about another."""
    for name in desk.derived(_replaces):
        trial = desk.rollout.trials[name]
        incumbent = incumbent_of(desk, name)
        rival = f"{incumbent} {version_of(desk.book, incumbent)}"
        if trial.rival != rival:
            trial.rival = rival
            trial.in_stage = 0.0
            trial.is_announced = False
            trial.record.lead = 0.0
            trial.record.lag = 0.0


def objection_to(desk: Desk, model: str) -> str:
    """Return why a model on trial cannot advance to its next rollout stage now, or an empty string if it can."""
    trial = trials_of(desk)[model]
    if trial.stage not in NEXT:
        return "it has a full vote" if trial.stage == "full" else "it was stopped"
    return objection(trial.record, round(trial.in_stage), desk.book.rollout)


def reset_due(desk: Desk) -> None:
    """Set the timer for the next scoring of the models on trial."""
    oldest = [trial.rounds[0] for trial in desk.rollout.trials.values() if trial.rounds]
    desk.rollout.due = min([each.closes_at for each in oldest], default=NEVER)


def on_event(desk: Desk, event: PromotionRequested | DemotionRequested) -> Iterator[ModelStageChanged]:
    """Carry out an operator's request to promote or demote a model on trial.

    A promotion is by one stage, and only if the track record allows it. A demoted model loses its vote but keeps its
    record.
    """
    trial = trials_of(desk).get(event.model)
    is_promotion = type(event) is PromotionRequested
    if trial is None:
        refusal = "it is not among rollout.candidates"
    elif is_promotion:
        refusal = objection_to(desk, event.model)
    else:
        refusal = "" if trial.stage in VOTING else "it has no vote"

    if trial is None or refusal:
        verb = "promoted" if is_promotion else "demoted"
        desk.refuse(f"{event.model} cannot be {verb}: {refusal}")
        return

    stage: Stage = NEXT[trial.stage] if is_promotion else "shadow"
    yield move(desk, event.model, stage, event.reason, event.operator)
    # After an operator's demotion, only an operator promotes it again.
    trial.is_held_back = not is_promotion


def move(desk: Desk, name: str, stage: Stage, reason: str, operator: str = "") -> ModelStageChanged:
    """Move a model on trial to another rollout stage, such as shadow mode or a full vote, and log the change."""
    trial = desk.rollout.trials[name]
    trial.stage = stage
    trial.in_stage = 0.0
    trial.is_announced = False
    trial.is_held_back = False
    _follow_incumbents(desk)

    fields = {"model": name, "version": trial.version, "performance": trial.record.performance(), "stage": stage}
    return desk.emit(ModelStageChanged, desk.book.name, desk.cause, **fields, reason=reason, operator=operator)


def panel_of(desk: Desk, question: str) -> Panel:
    """Return which models are asked the question with this id, and which of them vote or are only scored.

    A model on trial takes over the vote of the model that it replaces on none, some or all questions, by its stage.
    """
    book = desk.book
    trials = trials_of(desk)
    replaces = desk.derived(_replaces)

    # If several candidates for one vote may vote on this question, the last in the list does.
    holders = {
        replaced: name for name, replaced in replaces.items() if _votes_on(book, name, trials[name].stage, question)
    }
    voters = tuple([holders.get(replaced, replaced) for replaced in book.analysts.models])

    asked = [name for name in book.analysts.models if name != book.analysts.screen]
    asked += [name for name in replaces if trials[name].stage != "stopped"]
    shadows = [name for name in (*replaces, *replaces.values()) if name not in voters]
    return Panel(voters, tuple(asked), tuple(shadows))


def _votes_on(book: Book, model: str, stage: Stage, question: str) -> bool:
    """Return whether a candidate votes on a question. A hash picks its share, so that a replay picks the same."""
    if stage != "share":
        return stage == "full"
    return int.from_bytes(sha256(f"{model}/{question}".encode()).digest()[:4]) % 100 < book.rollout.share_pct


def successor_of(book: Book, name: str, with_full_vote: Container[str]) -> str:
    """Return the newer trial model that has fully taken over this trial model's vote, or an empty string."""
    replaces = {each.model: each.replaces for each in book.rollout.candidates}
    later = takewhile(lambda other: other != name, reversed(replaces))
    return next((other for other in later if replaces[other] == replaces[name] and other in with_full_vote), "")


def terms_of(book: Book, name: str) -> tuple[object, ...]:
    """Return the settings behind a trial model's track record, such as its prompt.

    If any changes, the record is discarded.
    """
    replaced = next(each.replaces for each in book.rollout.candidates if each.model == name)
    return way_of_asking(book, name), replaced
