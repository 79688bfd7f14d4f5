"""Closed trades, the situations in which they were opened, and what the book recalls of them."""

from decimal import Decimal
from typing import Annotated, Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.fields import FEW, Blob, Count, Name, PositiveInt, Regime, Share, Time

Direction = Literal["long", "short"]
Pattern = Literal["overbought", "oversold", "against_trend", "extended", "chasing_jump", "fading_jump"]


class Situation(Record, frozen=True, kw_only=True):
    """The market as the book saw it when an entry was proposed."""

    regime: Regime
    """State of the instrument's market."""
    hour: Count
    """Hour of the day in UTC, from 0 to 23."""
    weekday: Count
    """Day of the week in UTC, from 0 (Monday) to 6."""
    models: Annotated[tuple[Name, ...], FEW]
    """Models that voted for the entry's side."""
    patterns: Annotated[tuple[Name, ...], FEW]
    """Labels from the indicators, such as `overbought` or `against_trend`."""
    vector: Blob
    """Feature vector by which similar trades are found. It encodes side, indicators, regime and texts as signed
    bytes."""


class TradeClosed(Event, frozen=True, kw_only=True):
    """A round trip has ended: a position that the book had opened was closed or reversed.

    Only books that use their closed trades, for `rag`, `lessons` or Kelly sizing, write this event.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    number: PositiveInt
    """Serial number among the book's closed trades, starting at 1."""
    side: Direction
    """Side of the position."""
    proposal: Name
    """Id of the `TradeProposed` that opened the position."""
    opened_at: Time
    """Time of the first fill."""
    pnl: Decimal
    """Profit or loss after fees and funding. The trade counts as a win if this is above zero."""
    return_pct: float
    """`pnl` as a percentage of the position's largest notional at cost."""
    situation: Situation
    """The market conditions at the entry."""


class Neighbour(Record, frozen=True, kw_only=True):
    """A closed trade that was opened in market conditions similar to the present ones."""

    number: PositiveInt
    """The `number` of its `TradeClosed`."""
    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    closed_at: Time
    """When the trade was closed."""
    return_pct: float
    """The trade's return after fees and funding, in percent."""
    similarity: Share
    """How similar the conditions were; 1 means identical."""
    weight: Share
    """The trade's weight in the win rate: its similarity, discounted by its age."""


class TradesRecalled(Event, frozen=True, kw_only=True):
    """The book has looked up the closed trades that are most similar to a proposed entry.

    `cause` is the `TradeProposed`.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    neighbours: Annotated[tuple[Neighbour, ...], FEW]
    """The similar trades, most similar first."""
    win_rate: Share | None = None
    """Weighted win rate of the similar trades; null if there are fewer than `rag.min_similar_trades`."""
