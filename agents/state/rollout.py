"""What `rollout` remembers of the models that are on trial."""

import msgspec

from quorum.agents.state.snapshot import NEVER, Timed
from quorum.agents.state.track_record import TrackRecord
from quorum.schemas.events.rollout import Stage


class TrialQuestion(msgspec.Struct):
    """A question put to a model on trial and to the model that it would replace, with their answers."""

    instrument: str
    deadline_at: int
    sides: dict[str, int] = {}
    """By model, the side that it took on time."""
    moves: dict[str, int] = {}
    """By model, how the price moved over its call: 1 for up and -1 for down."""
    running: dict[str, str] = {}
    """The models whose calls await their outcomes, by the verdict's id."""


class Round(msgspec.Struct, kw_only=True):
    """Questions asked at about the same time, on which a model on trial is scored as one observation.

    A question belongs to the round if it is asked before `deadline_at`, the deadline of the round's first question.
    """

    incumbent: str
    deadline_at: int
    weight: float
    """Its share of an outcome. It is set before anybody answers, so abstaining cannot shift it between rounds."""
    questions: dict[str, TrialQuestion] = {}
    due: int = 0
    """The last deadline of its questions. It closes after that, once all its calls have their outcomes."""

    @property
    def closes_at(self) -> int:
        """When it can be closed, as far as that is known."""
        return NEVER if any(each.running for each in self.questions.values()) else self.due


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
