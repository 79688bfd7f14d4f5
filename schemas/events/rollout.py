"""How a new model earns a vote and loses it: its measured record, and each change of its stage."""

from typing import Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.events.control import Command
from quorum.schemas.fields import Count, Label, Name, NonNegativeFloat, Note, Share

Stage = Literal["shadow", "share", "full", "stopped", "removed"]
VOTING: tuple[Stage, ...] = ("share", "full")


class PromotionRequested(Command, frozen=True, kw_only=True):
    """A command to move a model on trial to its next stage: voting on some questions, and then on all.

    The book refuses unless the model's track record meets the requirements in the section `rollout`.
    """

    model: Name
    """The model's name in the book."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class DemotionRequested(Command, frozen=True, kw_only=True):
    """A command to return a model on trial to shadow mode, where its answers are scored but do not count."""

    model: Name
    """The model's name in the book."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class Performance(Record, frozen=True, kw_only=True):
    """The track record of a candidate, which is a model on trial to replace a voter (the incumbent)."""

    outcomes: Count
    """Number of scored predictions. Overlapping BUY or SELL answers count as one outcome per horizon."""
    accuracy: Share
    """Share of the outcomes in which the candidate was right."""
    low: Share
    """Lower end of a 95 % confidence interval of `accuracy`. The interval stays valid however often it is checked."""
    high: Share
    """Upper end of the confidence interval."""
    one_sided: Share
    """Baseline accuracy: that of always answering BUY or always SELL, whichever did better in each instrument."""
    lead: float
    """The candidate's lead over the incumbent on the same questions. Each scores its right minus its wrong answers, and
    the lead is half of the difference between the scores."""
    drawdown: NonNegativeFloat
    """How far the candidate's score (right minus wrong answers) has fallen from its peak."""
    lag: NonNegativeFloat
    """How far `lead` has fallen from its peak."""
    rounds: Count
    """Number of rounds of questions in which the candidate or the incumbent answered."""
    missed: Count
    """Number of rounds in which the candidate failed or answered late."""


class CandidateScored(Event, frozen=True, kw_only=True):
    """The track record of a model on trial (a candidate) was updated after a round of questions."""

    model: Name
    """The model's name in the book."""
    incumbent: Name
    """Name of the voter that the candidate may replace."""
    stage: Stage
    """The candidate's current stage, as in `ModelStageChanged`."""
    performance: Performance
    """The updated track record."""
    objection: Note = ""
    """Why the candidate cannot be promoted now; empty if it can."""


class ModelStageChanged(Event, frozen=True, kw_only=True):
    """A model on trial was added, promoted, demoted, stopped or removed, with effect from the next question."""

    model: Name
    """The model's name in the book."""
    version: Label
    """Identifies the model: the SHA-256 of its file, or else its provider's name for it, or else its kind."""
    stage: Stage
    """The new stage. In `shadow`, the model is scored but has no vote. In `share` it votes on some questions, and in
    `full` on all."""
    reason: Note
    """Why the stage changed."""
    operator: Label = ""
    """Who asked for the change; empty if the book made it automatically."""
    performance: Performance
    """The track record that led to the change."""
