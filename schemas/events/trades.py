"""Closed trades, the situations in which they were opened, and what the book recalls of them."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated, Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.fields import FEW, Blob, Count, Name, PositiveInt, Regime, Share, Time

Direction = Literal["long", "short"]
Pattern = Literal["overbought", "oversold", "against_trend", "extended", "chasing_jump", "fading_jump"]


class Situation(Record, frozen=True, kw_only=True):
    """The market as the book saw it when an entry was proposed."""

    regime: Regime
    hour: Count
    """0 to 23, in UTC."""
    weekday: Count
    """0 is Monday, in UTC."""
    models: Annotated[tuple[Name, ...], FEW]
    """Models that voted for the entry's side."""
    patterns: Annotated[tuple[Name, ...], FEW]
    """Labels from the indicators, such as `overbought` or `against_trend`."""
    vector: Blob
    """Side, indicators, regime and texts as signed bytes."""


class TradeClosed(Event, frozen=True, kw_only=True):
    """A position that began with a proposal was closed or reversed. Only books that learn from trades emit this."""

    instrument: Name
    number: PositiveInt
    """Counts the book's closed trades from 1."""
    side: Direction
    proposal: Name
    opened_at: Time
    """Time of the first fill."""
    pnl: Decimal
    """After fees and funding. The trade won if this is above zero."""
    return_pct: float
    """`pnl` as a percentage of the position's largest notional at cost."""
    situation: Situation


class Neighbour(Record, frozen=True, kw_only=True):
    """A closed trade that was opened in a similar situation."""

    number: PositiveInt
    """The `number` of its `TradeClosed`."""
    instrument: Name
    closed_at: Time
    return_pct: float
    similarity: Share
    weight: Share
    """Its similarity, discounted by its age."""


class TradesRecalled(Event, frozen=True, kw_only=True):
    """The closed trades that are most similar to a proposed entry, nearest first. `cause` is the proposal."""

    instrument: Name
    neighbours: Annotated[tuple[Neighbour, ...], FEW]
    win_rate: Share | None = None
    """The winners' share of the weight; null if there are fewer neighbours than `rag.min_similar_trades`."""
