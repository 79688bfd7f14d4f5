"""Answers of a machine-learning model that is a book's rule. They differ between machines, so they are inputs."""

from __future__ import annotations

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.fields import Name, Note, Score, TimeOrZero

LATENCY_NS = 50 * NS_PER_MS
"""Time from a bar to its answer in a replay."""


class PositionPredicted(Event, frozen=True, kw_only=True):
    """The book's `@model` answered for a bar of the instrument `key`.

    `cause` is the market event that closed the bar, and `occurred_at` is when that was observed. A live journal has an
    answer for every bar; that of a replay only those that change what is wanted.
    """

    model_sha256: Name
    """Digest of the model's source, files and settings. A book ignores the answers of any other model."""
    position: Score | None = None
    """From -1 (a full short position) to 1 (a full long one); none until all features have a value."""
    features: Note = ""
    """The values that the model received, rounded."""
    expires_at: TimeOrZero = 0
    """From then on, nothing is opened on this answer. 0 in a replay, where no answer can go missing."""


class PredictionFailed(Event, frozen=True, kw_only=True):
    """The book's `@model` could not be loaded, raised an exception, gave an invalid answer, or looked ahead."""

    model_sha256: Name
    error: Note


class PredictionExpired(Event, frozen=True, kw_only=True):
    """The model's last answer for the instrument `key` is too old to open a position on. An open position stays."""


Prediction = PositionPredicted | PredictionFailed
