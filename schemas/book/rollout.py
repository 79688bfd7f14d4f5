"""The section of a book in which new models earn a vote. See docs/training.md."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from quorum.schemas.book.settings import Count, Section, within


class Candidate(Section, frozen=True, kw_only=True):
    """A model on trial for the seat of a voter."""

    model: str
    """Name from `models`."""
    replaces: str
    """Name from `analysts.models`."""


class RolloutSettings(Section, frozen=True, kw_only=True):
    """Models that start in shadow mode, and what they must show to vote."""

    candidates: Annotated[tuple[Candidate, ...], Meta(max_length=16)] = ()
    """Oldest first. If several may vote in one seat, the last one does."""
    horizon_min: Annotated[int, within(1, 10_080, always=True)] = 60
    """Time after which a BUY or SELL is measured, whatever horizon the model names."""
    min_accuracy: Annotated[float, within(0.5, 0.99, always=True)] = 0.5
    """A promotion needs the whole interval of the candidate's accuracy above this."""
    min_outcomes: Count = 50
    """Outcomes that a candidate needs in each stage."""
    share_pct: Annotated[int, within(1, 99, always=True)] = 20
    """Share of the questions on which a candidate votes after its first promotion."""
    max_drawdown: Annotated[int, within(2, 10_000, always=True)] = 30
    """A candidate loses its vote once it is this many outcomes below its best: wrong more often than right, or
    behind the incumbent."""
    auto_promote: bool = False
    """Promote without an operator, as a backtest must."""
