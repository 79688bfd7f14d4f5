"""The parts that a question has only if its prompt shows them. The built-in voters read none of them."""

from __future__ import annotations

from typing import Annotated, Literal

from quorum.schemas.base import Record
from quorum.schemas.fields import FEW, Count, Label, Name, Note, PositiveInt, Share, Time, TimeOrZero

Action = Literal["BUY", "SELL", "HOLD"]
SIDES: dict[Action, int] = {"BUY": 1, "SELL": -1, "HOLD": 0}
PASSAGE_CHARS = 700
"""Maximum length of a passage. MiniLM reads about that much of a text with many numbers."""
Period = Literal["quarter", "year", "unstated", "balance", "economy"]
Column = Annotated[tuple[float, ...], FEW]


class CitingPart(Record, frozen=True, kw_only=True, tag_field="part"):
    """A part that reflects events."""

    cites: Name
    """Id of the latest event that it reflects."""
    observed_at: Time


class TermsPart(CitingPart, frozen=True, kw_only=True, tag="terms"):
    """What a vote is for. A field that the prompt does not show is left out, so that it cannot change the hash."""

    bar_s: Count = 0
    periods: Annotated[tuple[PositiveInt, ...], FEW] = ()
    """Of the fast EMA, the slow EMA, the RSI and the ATR, in bars."""
    horizon_min: Count = 0
    """Trading time for which a vote is in force, and after which it is scored unless it names another."""
    every_min: Count = 0
    round_trip_bps: float | None = None
    """Fees, spread and taxes of buying and selling at the market, without slippage or a minimum fee."""
    shortable: bool = False
    rule: Literal["long", "short", "flat", "undecided"] | None = None
    """What the book's rule wants."""
    name: Label = ""
    """The instrument's name. A masked question has none."""
    asked_at: TimeOrZero = 0
    """The minute of the question. Ages count up to it."""
    opens_in_min: Count = 0
    """Time until the market opens; 0 while it is open."""
    zone: Label = ""
    """Time zone in which the question's date is shown. A masked question has none, and shows no date."""


class CandlesPart(CitingPart, frozen=True, kw_only=True, tag="candles"):
    """The latest candles of an instrument, oldest first, adjusted for splits and dividends like the indicators."""

    slot: Name
    """The slot of the prompt that it fills."""
    instrument: Name
    bar_s: PositiveInt
    last_price: float
    opened_s: Annotated[tuple[Count, ...], FEW] = ()
    """When each candle opened, in seconds since 1970. A masked question has no times."""
    days: Annotated[tuple[Count, ...], FEW] = ()
    """The first trading day of each candle of a day or more, in days since 1970, if the question shows dates."""
    open: Column = ()
    high: Column = ()
    low: Column = ()
    close: Column = ()
    volume: Column = ()
    is_forming: bool = False
    """Whether the last candle lacks some of the book's bars, because its period has not ended."""


class ValuePart(CitingPart, frozen=True, kw_only=True, tag="value"):
    """An indicator or a published series."""

    slot: Name
    value: float | None = None
    """None while it has none."""
    masked: float | None = None
    """The indicator on masked candles."""
    about: TimeOrZero = 0
    """The time that a published number is about."""


class ReturnsPart(CitingPart, frozen=True, kw_only=True, tag="returns"):
    """The returns of the instrument and of its market up to their last closed bars, as fractions."""

    market: Label = ""
    """The instrument that stands for the market; empty if that is the mean of `peers` others, or masked."""
    peers: Count = 0
    bars: Annotated[tuple[PositiveInt, ...], FEW]
    """Number of the book's bars that each return spans."""
    own: Column
    of_market: Column


class FigurePart(CitingPart, frozen=True, kw_only=True, tag="figure"):
    """The latest known value of a figure from a company's statements, or about the economy. A mask removes it."""

    label: Name
    period: Period
    about: Time
    """The end of the period, or the figure's date."""
    value: float
    year_before: float | None = None


class VotePart(CitingPart, frozen=True, kw_only=True, tag="vote"):
    """An earlier vote on the instrument. Only the model that gave it sees it."""

    model: Name
    action: Action
    confidence: Share
    return_pct: float | None = None
    """The instrument's return over the vote's horizon; None until it is measured."""


class AccountPart(CitingPart, frozen=True, kw_only=True, tag="account"):
    """The position and the account, at the cited price. A masked question has no quantity, equity or currency."""

    position_pct: float
    """Signed notional of the position, in percent of equity."""
    cash_pct: float
    positions: Count
    """Number of instruments in which the book has a position."""
    entry_price: float | None = None
    quantity: float | None = None
    equity: float | None = None
    currency: Label = ""


class Passage(CitingPart, frozen=True, kw_only=True, tag="passage"):
    """A piece of a document, always quoted. `observed_at` is when the document became known."""

    source: Label
    title: Label
    text: Note
