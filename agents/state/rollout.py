"""What `rollout` remembers of the models that are on trial."""

from __future__ import annotations

import msgspec

from quorum.agents.state.snapshot import Timed
from quorum.agents.state.track_record import TrackRecord
from quorum.schemas.events.rollout import Stage


class TrialQuestion(msgspec.Struct):
    """A question put to a model on trial and to the model that it would replace, with their answers."""

    instrument: str
    deadline_at: int
    answers: dict[str, tuple[int, float]] = {}
    """By model: the side that it took on time, and the price by then. A slow model gains nothing from what it saw."""
    unstarted: dict[str, str] = {}
    """Models that answered at an old price and await the next one, by the verdict's id."""


class Round(msgspec.Struct, kw_only=True):
    """Questions asked at about the same time, on which a model on trial is scored as one observation.

    A question belongs to the round if it is asked before `deadline_at`, the deadline of the round's first question.
    """

    incumbent: str
    deadline_at: int
    ends_at: int
    weight: float
    """Its share of an outcome. It is set before anybody answers, so abstaining cannot shift it between rounds."""
    questions: dict[str, TrialQuestion] = {}
    due: int = 0
    """Time at which it closes: after the last deadline and, if anybody took a side, after the horizon."""


class Trial(msgspec.Struct, kw_only=True):
    """The rollout stage and the track record of a new model that must earn its vote."""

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
    rival: str = ""
    """Name and version of the incumbent against which the record's lead was measured."""


class RolloutState(Timed, kw_only=True):
    """The state of all models on trial. `due` is the time at which their answers are next scored."""

    trials: dict[str, Trial] = {}
