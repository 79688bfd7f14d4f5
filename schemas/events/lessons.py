"""Learning from closed trades: the steps of a review, and the life of a lesson, which is a rule to refuse entries."""

from __future__ import annotations

from typing import Annotated, Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.events.control import Command
from quorum.schemas.fields import FEW, Count, Label, Name, Note, Share, Time

Ending = Literal["expired", "dismissed", "turned off"]


class ReviewRequested(Command, frozen=True, kw_only=True):
    """Learn from the closed trades now. Needs `lessons.learn`."""


class LessonApproved(Command, frozen=True, kw_only=True):
    """Put a proposed lesson in force."""

    lesson: Name
    """Id of the `LessonProposed`."""
    reason: Note = ""


class LessonDismissed(Command, frozen=True, kw_only=True):
    """End a lesson, whether it waits or is in force. It is not proposed again for `lessons.ttl_days`."""

    lesson: Name
    """Id of the `LessonProposed`."""
    reason: Note = ""


class TradesReviewed(Event, frozen=True, kw_only=True):
    """The book has read the latest closed trades in its memory."""

    trades: Count
    losses: Count
    missing: Count
    """Number of trades that must still close before the next search. If 0, `LossesSearched` follows."""


class LossesSearched(Event, frozen=True, kw_only=True):
    """The book has searched its trades for conditions under which it loses."""

    tried: Count
    """Number of conditions and pairs of conditions with enough of the earlier trades."""
    tested: Count
    """Number of those that stood out, and were tested on the later trades."""
    passed: Count


class Sample(Record, frozen=True, kw_only=True):
    """The trades of a period that meet a lesson's conditions, compared with the other trades."""

    start: Time
    end: Time
    trades: Count
    wins: Count
    mean_pct: float
    """Mean return, net of fees and funding."""
    others: Count
    others_mean_pct: float


class LessonProposed(Event, frozen=True, kw_only=True):
    """Entries under these conditions have lost money, and more than other entries. Nothing is refused yet."""

    conditions: Annotated[tuple[Name, ...], FEW]
    """All must hold, such as `regime=calm` and `side=long`."""
    samples: Annotated[tuple[Sample, ...], FEW]
    """The earlier trades, on which it was found, and the later ones, on which it was tested."""
    p_value: Share
    """One-sided, on the later trades, multiplied by the number of lessons that were tested on them."""
    expires_at: Time
    """When the lesson ends, approved or not."""


class LessonApplied(Event, frozen=True, kw_only=True):
    """Risk refuses the strategy's entries under a lesson's conditions from now on."""

    lesson: Name
    """Id of the `LessonProposed`."""
    operator: Label = ""
    """Who approved it; empty if the book trusts its lessons."""


class LessonEnded(Event, frozen=True, kw_only=True):
    """A lesson no longer waits, and refuses nothing."""

    lesson: Name
    """Id of the `LessonProposed`."""
    reason: Ending
