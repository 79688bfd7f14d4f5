"""The section of a book in which new models earn a vote. See docs/guides/training.md."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from quorum.schemas.book.settings import Count, Section, within


class Candidate(Section, frozen=True, kw_only=True):
    """A model on trial to replace a voter."""

    model: str
    """Name of the candidate, from `models`."""
    replaces: str
    """Name of the voter that it may replace, from `analysts.models`."""


class RolloutSettings(Section, frozen=True, kw_only=True):
    """Models that start in shadow mode, and what they must show to vote."""

    candidates: Annotated[tuple[Candidate, ...], Meta(max_length=16)] = ()
    """Models on trial, oldest first. If several may replace the same voter, the last one votes."""
    horizon_min: Annotated[int, within(1, 10_080)] = 60
    """Trading time after which a BUY or SELL is measured, in minutes, whatever horizon the model names. At
    least one bar."""
    min_accuracy: Annotated[float, within(0.5, 0.99)] = 0.5
    """Accuracy that a candidate's whole confidence interval must exceed for a promotion."""
    min_outcomes: Count = 50
    """Number of outcomes that a candidate needs in each stage."""
    share_pct: Annotated[int, within(1, 99)] = 20
    """Share of the questions on which a candidate votes after its first promotion, in percent."""
    max_drawdown: Annotated[int, within(2, 10_000)] = 30
    """Number of outcomes by which a candidate may fall below its best score before it loses its vote. The scores are
    right minus wrong answers, and its lead over the voter that it replaces."""
    auto_promote: bool = False
    """Promote without an operator, as a backtest must."""
