"""Reports how the models on trial fared in a run: as text for the terminal and the report, and as a
chart of accuracy.
"""

from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from quorum.agents.rollout.trials import ensure_trials, incumbent_of, promotion_objection, successor_of
from quorum.agents.state.track_record import TrackRecord, describe_accuracy
from quorum.display.formats import moment
from quorum.projection.wording.describe import STAGES, describe
from quorum.runs.rundir import RunDir
from quorum.schemas.book.book import Book
from quorum.schemas.events.rollout import VOTING, CandidateScored, ModelStageChanged, Performance, Stage
from quorum.schemas.topics import TOPIC_OF

if TYPE_CHECKING:
    from quorum.agents.desk import Desk

WIDTH = 600
HEIGHT = 200


class Status(msgspec.Struct, kw_only=True):
    """The rollout stage and track record of a model on trial, at one moment."""

    model: str
    incumbent: str
    stage: Stage = "shadow"
    performance: Performance = TrackRecord().performance()
    objection: str = "it has no outcomes yet"
    successor: str = ""
    """The later candidate that votes in its place."""
    changes: list[ModelStageChanged] = msgspec.field(default_factory=list)

    def lines(self) -> list[str]:
        """Return a title and its details."""
        now = self.performance
        side = "behind" if self.performance.lead < 0 else "ahead of"
        lines = [f"{self.model} {STAGES[self.stage]}"]
        if self.successor and self.stage in VOTING:
            lines = [f"{self.model} does not vote while {self.successor} votes in its place"]
        if now.outcomes:
            lines += [
                (
                    f"It has {describe_accuracy(now)} in {now.outcomes:,} outcomes."
                    f" A constant answer has {now.one_sided:.1%}."
                ),
                f"On the same questions, it is {abs(now.lead):.1f} outcomes {side} {self.incumbent}.",
                f"It is {max(now.drawdown, now.lag):.1f} outcomes below its best.",
            ]
        if now.missed:
            lines.append(f"It gave no answer in {now.missed:,} of {now.rounds:,} rounds.")
        if self.stage in ("shadow", "share"):
            lines.append(f"It cannot be promoted: {self.objection}." if self.objection else "It may be promoted.")
        return lines + [f"{moment(each.observed_at)} UTC: {describe(each)}" for each in self.changes]


class TrialHistory(NamedTuple):
    """The final status of a model on trial, and how its track record developed during the run."""

    status: Status
    scores: list[CandidateScored]


def read_candidates(run: RunDir, book: Book) -> list[TrialHistory]:
    """Read from a run's log how each model on trial has fared."""
    found = {
        each.model: TrialHistory(Status(model=each.model, incumbent=each.replaces), [])
        for each in book.rollout.candidates
    }
    events: Any = run.events(TOPIC_OF[CandidateScored], CandidateScored, ModelStageChanged)
    for event in events:
        status, scores = found.setdefault(event.model, TrialHistory(Status(model=event.model, incumbent=""), []))
        status.stage = event.stage
        status.performance = event.performance
        if isinstance(event, CandidateScored):
            status.incumbent = event.incumbent
            status.objection = event.objection
            scores.append(event)
        else:
            status.objection = "it has no outcomes in this stage yet"
            status.changes.append(event)
    full = {name for name, each in found.items() if each.status.stage == "full"}
    for each in book.rollout.candidates:
        found[each.model].status.successor = successor_of(book, each.model, full)
    return list(found.values())


def rollout_section(run: RunDir, book: Book) -> list[dict[str, Any]]:
    """Return what the template `rollout.html` shows."""
    histories = read_candidates(run, book) if book.rollout.candidates else []
    return [{"lines": each.status.lines(), "chart": _chart(each, book) if each.scores else None} for each in histories]


def _chart(history: TrialHistory, book: Book) -> dict[str, Any]:
    first = history.scores[0].observed_at
    last = history.scores[-1].observed_at
    least = book.rollout.min_accuracy
    shown = [*history.scores[:: 1 + len(history.scores) // WIDTH], history.scores[-1]]

    def x_of(at: int) -> int:
        return round(WIDTH * (at - first) / max(1, last - first))

    def points(field: str) -> list[str]:
        return [f"{x_of(each.observed_at)},{_y_of(getattr(each.performance, field))}" for each in shown]

    return {
        "band": " ".join([*points("low"), *reversed(points("high"))]),
        "accuracy": " ".join(points("accuracy")),
        "bar": " ".join(f"{x_of(each.observed_at)},{_y_of(max(least, each.performance.one_sided))}" for each in shown),
        "changes": [(x_of(each.observed_at), each.stage) for each in history.status.changes],
        "first": first,
        "last": last,
    }


def _y_of(accuracy: float) -> int:
    return round(HEIGHT * (1 - accuracy))


def live_candidates(desk: Desk) -> list[Status]:
    """Return the rollout stage and track record of each model on trial in a live book."""
    trials = ensure_trials(desk)
    full = {model for model, trial in trials.items() if trial.stage == "full"}
    return [
        Status(
            model=model,
            incumbent=incumbent_of(desk, model),
            stage=trial.stage,
            performance=trial.record.performance(),
            objection=str(promotion_objection(desk, model) or ""),
            successor=successor_of(desk.book, model, full),
        )
        for model, trial in trials.items()
    ]
