"""Positions, equity, and how predictions turned out.

Money is exact decimals in the book's currency.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Literal

from quorum.schemas.base import Event
from quorum.schemas.events.verdicts import Action
from quorum.schemas.fields import Amount, Name, NonNegativeFloat, NonPositiveFloat, PositiveInt, Regime, Share, Time

Booked = Literal[
    "funding", "borrowing", "swap", "interest", "fee", "dust", "write_off", "split", "dividend", "delisting"
]
VOTE_NAME = "consensus"
"""The `model` of an outcome that measures the vote as a whole."""
Timeframe = Literal["1m", "5m", "15m", "30m", "1h", "4h", "1d", "1w"]
"""Class of a measured horizon, named after its lower bound: `1h` is from one hour to just under four."""


class PositionChanged(Event, frozen=True, kw_only=True):
    """A fill, an adjustment, a payment or a corporate action was booked; `cause` is that event. A short is negative."""

    instrument: Name
    order: Name
    """Id of the order that was filled. If no order was involved, the same as `cause`."""
    quantity: Decimal
    average_price: Amount
    """Average entry price of the open position; 0 when flat."""
    realised_pnl: Decimal
    """Profit or loss realized by this fill, before its fee."""
    fee: Decimal
    cash: Decimal
    total_realised_pnl: Decimal
    """Profit or loss of the whole book since its start, before fees."""
    total_fees: Decimal
    reason: Booked | None = None
    """What was booked, if it was not a fill."""
    rate: Amount | None = None
    """What one unit of the currency that was paid was worth in the book's; null if they are the same."""
    balances: dict[Name, Decimal] | None = None
    """Cash by currency, if the book has several. `cash` is their sum at the last rates."""
    entry_rate: Amount | None = None
    """Average rate at which cash was exchanged to buy the open position; null if none was."""


class EquityMarked(Event, frozen=True, kw_only=True):
    """The book's equity at current prices, sampled at regular intervals."""

    equity: Decimal
    cash: Decimal
    unrealised_pnl: Decimal
    """Includes what profits in other currencies have gained or lost since they were realized."""
    realised_pnl: Decimal
    fees: Decimal
    gross_exposure: Amount
    """Sum of the absolute notional of all positions."""


class OutcomeMeasured(Event, frozen=True, kw_only=True):
    """How a prediction turned out. `cause` is the `ClockTicked` that ended its horizon."""

    instrument: Name
    prediction: Name
    """Id of the `VerdictGiven` or `ConsensusReached`."""
    model: Name
    """Name of the model; `consensus` for the vote as a whole."""
    action: Action
    confidence: Share
    horizon_ms: PositiveInt
    """Time from the prediction to this measurement."""
    return_pct: float
    """Change of the instrument's price over that time, before costs."""
    correct: bool
    """True if the price rose after a BUY or fell after a SELL."""
    best_pct: NonNegativeFloat | None = None
    """Furthest move in the predicted direction. Like the next three, it is null if the book asks no voters."""
    worst_pct: NonPositiveFloat | None = None
    """Furthest move against the prediction."""
    timeframe: Timeframe | None = None
    """Class of `horizon_ms` rounded up to minutes, named after its lower bound."""
    regime: Regime | None = None
    """Regime of the instrument when the prediction was made."""


class PredictionsScored(Event, frozen=True, kw_only=True):
    """One week's outcomes of a model, for one instrument, timeframe and regime. Returns are before costs."""

    instrument: Name
    model: Name
    timeframe: Timeframe
    regime: Regime
    since: Time
    """When the first of these outcomes was measured."""
    until: Time
    """End of the period, inclusive."""
    predictions: PositiveInt
    """Horizons overlap, so this is not a number of independent samples."""
    accuracy: Share
    gains_pct: NonNegativeFloat
    """Sum of the moves in the predicted direction."""
    losses_pct: NonNegativeFloat
    """Sum of the moves against it."""
    profit_factor: NonNegativeFloat | None = None
    """Gains over losses; null without losses."""
    mean_confidence: Share
    """Equals `accuracy` if the model is calibrated."""
    brier: Share
    """Mean of (confidence - outcome)^2, with an outcome of 1 or 0."""
