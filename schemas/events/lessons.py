"""Learning from closed trades: the steps of a review, and the life of a lesson, which is a rule to refuse entries."""

from typing import Annotated, Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.events.control import Command
from quorum.schemas.fields import FEW, Count, Label, Name, Note, Share, Time

Ending = Literal["expired", "dismissed", "turned off"]


class ReviewRequested(Command, frozen=True, kw_only=True):
    """A command to search the book's closed trades now for conditions under which it loses.

    The book must set `lessons.learn`.
    """


class LessonApproved(Command, frozen=True, kw_only=True):
    """A command to apply a proposed lesson, so that entries which meet its conditions are rejected."""

    lesson: Name
    """Id of the `LessonProposed`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class LessonDismissed(Command, frozen=True, kw_only=True):
    """A command to drop a lesson (a learned filter on entries), whether it is only proposed or already applied.

    The same lesson is not proposed again for `lessons.ttl_days`.
    """

    lesson: Name
    """Id of the `LessonProposed`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class TradesReviewed(Event, frozen=True, kw_only=True):
    """The book has counted its recent closed trades, to see whether there are enough to learn from."""

    trades: Count
    """Number of closed trades that were reviewed."""
    losses: Count
    """Number of losing trades among them."""
    missing: Count
    """Number of trades that must still close before the next search. If 0, `LossesSearched` follows."""


class LossesSearched(Event, frozen=True, kw_only=True):
    """The book has searched its trades for conditions under which it loses."""

    tried: Count
    """Number of conditions and pairs of conditions that matched enough of the earlier trades to be examined."""
    tested: Count
    """Number of examined conditions that lost notably, and were then tested out of sample on the later trades."""
    passed: Count
    """Number of conditions that passed the test on the later trades."""


class Sample(Record, frozen=True, kw_only=True):
    """The evidence for a lesson in one period: the results of trades that meet its conditions, and of all others."""

    start: Time
    """Start of the period."""
    end: Time
    """End of the period."""
    trades: Count
    """Number of trades that meet the conditions."""
    wins: Count
    """Number of winners among the trades that meet the conditions."""
    mean_pct: float
    """Mean return of the trades that meet the conditions, in percent, after fees and funding."""
    others: Count
    """Number of the period's other trades."""
    others_mean_pct: float
    """Mean return of the other trades, in percent."""


class LessonProposed(Event, frozen=True, kw_only=True):
    """The book proposes a lesson: to reject entries under conditions in which it has lost money.

    Such entries have also done worse than the book's other entries. Nothing is rejected until a `LessonApplied`
    follows.
    """

    conditions: Annotated[tuple[Name, ...], FEW]
    """The conditions, such as `regime=calm` and `side=long`. The lesson covers an entry that meets all of them."""
    samples: Annotated[tuple[Sample, ...], FEW]
    """The evidence: first the earlier trades in which the lesson was found, then the later trades on which it was
    tested."""
    p_value: Share
    """One-sided p-value on the later trades, multiplied by the number of lessons tested (Bonferroni correction)."""
    expires_at: Time
    """When the lesson ends, approved or not."""


class LessonApplied(Event, frozen=True, kw_only=True):
    """A lesson is now in force: the strategy's entries that meet its conditions are rejected."""

    lesson: Name
    """Id of the `LessonProposed`."""
    operator: Label = ""
    """Who approved the lesson; empty if `lessons.trust` applied it automatically."""


class LessonEnded(Event, frozen=True, kw_only=True):
    """A lesson (a learned filter on entries) has ended. It can no longer be approved, and rejects no entries."""

    lesson: Name
    """Id of the `LessonProposed`."""
    reason: Ending
    """Why the lesson ended."""
