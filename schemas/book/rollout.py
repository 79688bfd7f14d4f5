"""The section of a book in which new models earn a vote. See docs/training.md."""

from typing import Annotated

from msgspec import Meta

from quorum.schemas.book.settings import Count, Section, within


class Candidate(Section, frozen=True, kw_only=True):
    """A new model that is on trial, and may replace one of the book's voters if it proves accurate."""

    model: str
    """Name of the model on trial, from the section `models`."""
    replaces: str
    """Name of the voter that the candidate may replace, from `analysts.models`."""


class RolloutSettings(Section, frozen=True, kw_only=True):
    """How a new model, called a candidate, is introduced in stages.

    A candidate starts in shadow mode, where its answers are scored but do not count. After a first promotion it votes
    on a share of the questions, and after a second promotion on all of them. Its answers are scored like all others,
    over `strategy.bias_ttl_min`.
    """

    candidates: Annotated[tuple[Candidate, ...], Meta(max_length=16)] = ()
    """The models on trial, oldest first. If several are entitled to replace the same voter, the last in this list
    votes."""
    min_accuracy: Annotated[float, within(0.5, 0.99)] = 0.5
    """Accuracy that a candidate must prove to be promoted. The lower end of the confidence interval of its accuracy
    must be above this value."""
    min_outcomes: Count = 50
    """Number of scored predictions that a candidate needs in each stage before it can be promoted."""
    share_pct: Annotated[int, within(1, 99)] = 20
    """Share of the questions on which a candidate votes after its first promotion, in percent."""
    max_drawdown: Annotated[int, within(2, 10_000)] = 30
    """How far a candidate's score may fall from its peak before it loses its vote, in scored predictions. Two scores
    are watched: right minus wrong answers, and the lead over the voter that the candidate replaces."""
    auto_promote: bool = False
    """Promote a candidate as soon as it qualifies, without an operator's command. A backtest has no operator, so it
    promotes only with this setting."""
