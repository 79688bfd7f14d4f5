"""Decides who votes on a question. A candidate goes from shadow mode to a share of the questions to a full vote.

A candidate votes in place of another model, so the size of the vote never changes. Whichever of the two does not
vote is still asked: they are compared on the same questions, and a demotion gives the vote back at once.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from hashlib import sha256
from itertools import takewhile
from typing import Any, cast

import msgspec

from quorum.agents.common.snapshot import NEVER, Reindex, Timed
from quorum.agents.rollout.record import TrackRecord, objection
from quorum.agents.state.agent import Agent
from quorum.agents.state.view import Panel, View
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.rollout import (
    VOTING,
    DemotionRequested,
    ModelStageChanged,
    PromotionRequested,
    Stage,
)
from quorum.schemas.fields import as_name

NEXT: dict[Stage, Stage] = {"shadow": "share", "share": "full"}
_OPERATIONAL = frozenset(
    "latency_ms region api_key_env usd_per_million_prompt_tokens usd_per_million_reply_tokens batch max_concurrent"
    " max_calls_per_min code weights".split()
)
"""Settings of a model that do not change its answers. Of a file, `version_of` has the digest."""


class Question(msgspec.Struct):
    """One question of a round."""

    instrument: str
    deadline_at: int
    answers: dict[str, tuple[int, float]] = {}
    """By model: the side that it took on time, and the price by then. A slow model gains nothing from what it saw."""
    unstarted: dict[str, str] = {}
    """Models that answered at an old price and await the next one, by the verdict's id."""


class Round(msgspec.Struct, kw_only=True):
    """Questions by id. Those asked before `deadline_at`, the first one's, belong to the round."""

    incumbent: str
    deadline_at: int
    ends_at: int
    weight: float
    """Its share of an outcome. It is set before anybody answers, so abstaining cannot shift it between rounds."""
    questions: dict[str, Question] = {}
    due: int = 0
    """Time at which it closes: after the last deadline and, if anybody took a side, after the horizon."""


class Trial(msgspec.Struct, kw_only=True):
    """A candidate's stage and record."""

    version: str
    stage: Stage = "shadow"
    record: TrackRecord = msgspec.field(default_factory=TrackRecord)
    in_stage: float = 0.0
    """Outcomes since the stage began or the incumbent changed."""
    rounds: list[Round] = msgspec.field(default_factory=list)
    """Open rounds, oldest first. They close in that order."""
    asked_at: int = 0
    """Time at which the last round began."""
    is_announced: bool = False
    """Whether operators have been alerted that it may leave this stage."""
    is_held_back: bool = False
    """Whether an operator has demoted it, so that only an operator promotes it again."""
    restart: str = ""
    """Why new settings start the trial again. It is set only until their `BookChanged` is handled."""
    rival: str = ""
    """Name and version of the incumbent against which the record's lead was measured."""


class RolloutState(Timed, kw_only=True):
    """`due` is the time at which the next round closes."""

    trials: dict[str, Trial]


class Rollout(Agent[RolloutState]):
    """Moves candidates between stages. `agents.rollout.rounds` measures them."""

    name = "rollout"

    def __init__(self, view: View) -> None:
        """Start every candidate in shadow mode."""
        super().__init__(view, RolloutState(trials={}))
        self._replaces = {each.model: each.replaces for each in self.book.rollout.candidates}
        self._start()

    def restored(self, reindex: Reindex) -> None:
        """Start the trials of new candidates."""
        self._start()

    def _start(self) -> None:
        for name in self._replaces:
            self.state.trials.setdefault(name, Trial(version=version_of(self.book, name)))
        self._follow_incumbents()

    def adapt(self, before: Book) -> None:
        """Mark the trials that start again, and drop rounds about instruments that have left the book."""
        trials, known = self.state.trials, [each.model for each in before.rollout.candidates]
        for name in self._replaces:
            if name not in known:
                trials[name].restart = "it was added to the book"
            elif terms_of(before, name) != terms_of(self.book, name):
                trials[name].restart = "the model, the model that it replaces, its prompt or the horizon has changed"
            elif _steering(before, rival := self.incumbent(name)) != _steering(self.book, rival):
                trials[name].rival = ""
        self._follow_incumbents()
        for trial in trials.values():
            trial.rounds = [
                each for each in trial.rounds if all(one.instrument in self.index_of for one in each.questions.values())
            ]

    def incumbent(self, model: str) -> str:
        """Return the model that a candidate must beat: the latest earlier one with a full vote in its place."""
        replaced, names = self._replaces[model], list(self._replaces)
        earlier = [name for name in names[: names.index(model)] if self._replaces[name] == replaced]
        return next((name for name in reversed(earlier) if self.state.trials[name].stage == "full"), replaced)

    def _follow_incumbents(self) -> None:
        """Start a comparison again if its incumbent has changed: a lead over one model says nothing about another."""
        for name in self._replaces:
            trial, incumbent = self.state.trials[name], self.incumbent(name)
            if trial.rival != (rival := f"{incumbent} {version_of(self.book, incumbent)}"):
                trial.rival, trial.in_stage, trial.is_announced = rival, 0.0, False
                trial.record.lead = trial.record.lag = 0.0

    def objection(self, model: str) -> str:
        """Return why a candidate cannot be promoted now, or an empty string."""
        trial = self.state.trials[model]
        if trial.stage not in NEXT:
            return "it has a full vote" if trial.stage == "full" else "it was stopped"
        return objection(trial.record, round(trial.in_stage), self.book.rollout)

    def reset_due(self) -> None:
        """Ask for a clock tick when the next round closes."""
        self.state.due = min([each.rounds[0].due for each in self.state.trials.values() if each.rounds], default=NEVER)

    def on_promotion_requested(self, event: PromotionRequested) -> list[Event]:
        """Promote a candidate by one stage, if its record allows it."""
        if reason := self._unknown(event.model) or self.objection(event.model):
            return [self.refusal(event, f"{event.model} cannot be promoted: {reason}")]
        stage = NEXT[self.state.trials[event.model].stage]
        return [self.move(event, event.model, stage, event.reason, event.operator)]

    def on_demotion_requested(self, event: DemotionRequested) -> list[Event]:
        """Return a candidate to shadow mode. It keeps its record."""
        trial = self.state.trials.get(event.model)
        if trial is None or trial.stage not in VOTING:
            reason = self._unknown(event.model) or "it has no vote"
            return [self.refusal(event, f"{event.model} cannot be demoted: {reason}")]
        return [self.move(event, event.model, "shadow", event.reason, event.operator)]

    def on_book_changed(self, event: BookChanged) -> Iterator[Event]:
        """End the trials of removed candidates, and restart those of changed ones: a record belongs to one version."""
        trials = self.state.trials
        for name, trial in list(trials.items()):
            if name not in self._replaces:
                yield self.move(event, name, "removed", "it is no longer among rollout.candidates")
                del trials[name]
            elif trial.restart:
                trials[name] = Trial(version=version_of(self.book, name))
                yield self.move(event, name, "shadow", trial.restart)
        self.reset_due()

    def move(self, cause: Event, name: str, stage: Stage, reason: str, operator: str = "") -> Event:
        """Put a candidate into a stage."""
        trial = self.state.trials[name]
        trial.stage, trial.in_stage, trial.is_announced = stage, 0.0, False
        trial.is_held_back = isinstance(cause, DemotionRequested)
        self._follow_incumbents()
        fields: dict[str, Any] = {"model": name, "version": trial.version, "performance": trial.record.performance()}
        return self.emit(ModelStageChanged, cause, **fields, stage=stage, reason=reason, operator=operator)

    def _unknown(self, model: str) -> str:
        return "" if model in self._replaces else "it is not among rollout.candidates"


def panel_of(view: View, question: str) -> Panel:
    """Return who votes on a question, and who else is asked."""
    book, trials = view.book, cast("RolloutState", view.states[Rollout.name]).trials
    replaces = {each.model: each.replaces for each in book.rollout.candidates}
    holders = {
        replaced: name for name, replaced in replaces.items() if _votes_on(book, name, trials[name].stage, question)
    }
    voters = tuple([holders.get(replaced, replaced) for replaced in book.analysts.models])
    asked = [name for name in book.analysts.models if name != book.analysts.screen]
    asked += [name for name in replaces if trials[name].stage != "stopped"]
    return Panel(voters, tuple(asked), tuple([name for name in (*replaces, *replaces.values()) if name not in voters]))


def _votes_on(book: Book, model: str, stage: Stage, question: str) -> bool:
    if stage != "share":
        return stage == "full"
    return int.from_bytes(sha256(f"{model}/{question}".encode()).digest()[:4]) % 100 < book.rollout.share_pct


def successor_of(book: Book, name: str, with_full_vote: Container[str]) -> str:
    """Return the later candidate that votes in a candidate's place on every question, or an empty string."""
    replaces = {each.model: each.replaces for each in book.rollout.candidates}
    later = takewhile(lambda other: other != name, reversed(replaces))
    return next((other for other in later if replaces[other] == replaces[name] and other in with_full_vote), "")


def version_of(book: Book, name: str) -> str:
    """Return what identifies a model: the digest of its file, or else its provider's name for it, or its kind."""
    model = book.models.get(name)
    if model is None:  # a program of the user's answers for it
        return name
    return model.file.sha256 if model.file else as_name(model.model_id or model.kind)


def _steering(book: Book, name: str) -> object:
    """Return the settings that a model's answers depend on, with those of the models that it calls."""
    if (model := book.models.get(name)) is None:
        return name
    own = [getattr(model, field) for field in model.__struct_fields__ if field not in _OPERATIONAL]
    return version_of(book, name), own, [_steering(book, each) for each in model.uses]


def terms_of(book: Book, name: str) -> tuple[object, ...]:
    """Return what a candidate's record depends on. If any of it changes, the record is void."""
    replaced = next(each.replaces for each in book.rollout.candidates if each.model == name)
    prompt = book.analysts.prompt, book.analysts.mask, book.features.bar_s
    return _steering(book, name), replaced, prompt, book.rollout.horizon_min
