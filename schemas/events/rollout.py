"""How a new model earns a vote and loses it: its measured record, and each change of its stage."""

from __future__ import annotations

from typing import Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.events.control import Command
from quorum.schemas.fields import Count, Label, Name, NonNegativeFloat, Note, Share

Stage = Literal["shadow", "share", "full", "stopped", "removed"]
VOTING: tuple[Stage, ...] = ("share", "full")


class PromotionRequested(Command, frozen=True, kw_only=True):
    """Move a candidate to its next stage. The book refuses unless the candidate's record allows it."""

    model: Name
    reason: Note = ""


class DemotionRequested(Command, frozen=True, kw_only=True):
    """Take a candidate's vote away. It returns to shadow mode."""

    model: Name
    reason: Note = ""


class Performance(Record, frozen=True, kw_only=True):
    """A candidate's record. An outcome is one horizon's worth of rounds in which it said BUY or SELL."""

    outcomes: Count
    accuracy: Share
    low: Share
    """With `high`: a 95 % interval of `accuracy` that holds however often one looks."""
    high: Share
    one_sided: Share
    """Accuracy of always BUY or always SELL on the same outcomes, whichever is higher in each instrument."""
    lead: float
    """Right minus wrong answers of the candidate, less those of its present incumbent on the same questions, halved."""
    drawdown: NonNegativeFloat
    """How far right minus wrong answers have fallen from their peak."""
    lag: NonNegativeFloat
    """How far `lead` has fallen from its peak."""
    rounds: Count
    """Rounds in which the candidate or the incumbent answered."""
    missed: Count
    """Those of them in which the candidate failed or was late."""


class CandidateScored(Event, frozen=True, kw_only=True):
    """A round of questions to a candidate and its incumbent has been measured."""

    model: Name
    incumbent: Name
    stage: Stage
    performance: Performance
    objection: Note = ""
    """Why it cannot be promoted now; empty if it can."""


class ModelStageChanged(Event, frozen=True, kw_only=True):
    """A candidate was added, promoted, demoted, stopped or removed. The stage applies from the next question."""

    model: Name
    version: Label
    """SHA-256 of its file, or else its provider's name for it, or its kind."""
    stage: Stage
    reason: Note
    operator: Label = ""
    """Who asked for it; empty if the book's rules did."""
    performance: Performance
    """The record that led to the change."""
