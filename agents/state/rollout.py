"""The state of the models on trial (the candidates), each measured against the one it would replace (its incumbent)."""

import msgspec
from msgspec import field

from quorum.agents.state.snapshot import NEVER, Timed
from quorum.agents.state.track_record import TrackRecord
from quorum.schemas.events.rollout import Stage


class TrialQuestion(msgspec.Struct):
    """A question put to a model on trial and to the model that it would replace, with their answers."""

    instrument: str
    deadline_at: int
    side_by_model: dict[str, int] = field(default_factory=dict, name="sides")
    """By model, this has the side of each answer that came on time. A HOLD is 0."""
    price_direction_by_model: dict[str, int] = field(default_factory=dict, name="moves")
    """By model, this says how the price moved over its call: 1 for up and -1 for down."""
    unscored_calls: dict[str, str] = field(default_factory=dict, name="running")
    """This maps the id of each call that awaits its outcome to its model."""


class Round(msgspec.Struct, kw_only=True):
    """Questions asked at about the same time, on which a model on trial is scored as one observation."""

    incumbent: str
    first_deadline_at: int = field(name="deadline_at")
    """A question belongs to the round if it is asked before this deadline of the round's first question."""
    weight: float
    """The round counts as this share of an outcome. It is set before anybody answers, so abstaining cannot shift it."""
    questions: dict[str, TrialQuestion] = {}
    last_deadline_at: int = field(default=0, name="due")

    @property
    def closes_at(self) -> int:
        """When the round can be scored: at its last deadline, or `NEVER` while a call still awaits its outcome."""
        if any(question.unscored_calls for question in self.questions.values()):
            return NEVER
        return self.last_deadline_at


class Trial(msgspec.Struct, kw_only=True):
    """The rollout stage and the track record of a new model that must earn its vote."""

    version: str
    stage: Stage = "shadow"
    record: TrackRecord = field(default_factory=TrackRecord)
    weighted_outcomes_in_rollout_stage: float = field(default=0.0, name="in_stage")
    """This counts the outcomes since the stage began or the incumbent changed."""
    open_rounds: list[Round] = field(default_factory=list, name="rounds")
    """The oldest comes first, and they close in this order."""
    last_round_at: int = field(default=0, name="asked_at")
    is_announced_promotable: bool = field(default=False, name="is_announced")
    """Operators have been alerted that the model may leave this stage."""
    is_demoted_by_operator: bool = field(default=False, name="is_held_back")
    """If so, only an operator promotes the model again."""
    compared_with: str = field(default="", name="rival")
    """The record's lead was measured against the incumbent with this name and version."""


class RolloutState(Timed, kw_only=True):
    """The state of all models on trial. Its timer is set for the next scoring of their answers."""

    trials: dict[str, Trial] = {}
