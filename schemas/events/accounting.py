"""Positions, equity, and how predictions turned out.

Money is exact decimals in the book's currency.
"""

from decimal import Decimal
from typing import Annotated, Literal

from quorum.schemas.base import Event, Record
from quorum.schemas.events.verdicts import Action
from quorum.schemas.fields import (
    FEW,
    Amount,
    Label,
    Name,
    NonNegativeFloat,
    NonPositiveFloat,
    PositiveInt,
    Regime,
    Share,
    Time,
    TimeOrZero,
)

Booked = Literal[
    "funding",
    "assumed funding",
    "borrowing",
    "swap",
    "interest",
    "fee",
    "dust",
    "write_off",
    "split",
    "dividend",
    "delisting",
]
VOTE_NAME = "consensus"
"""The `model` of an outcome that measures the vote as a whole."""
Timeframe = Literal["1m", "5m", "15m", "30m", "1h", "4h", "1d", "1w"]
"""Class of a measured horizon, named after its lower bound: `1h` is from one hour to just under four."""


class PositionChanged(Event, frozen=True, kw_only=True):
    """A position or the book's cash has changed.

    `cause` is the fill, adjustment, payment or corporate action that was booked.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    order: Name
    """Id of the order that was filled. If no order was involved, the same as `cause`."""
    quantity: Decimal
    """The position after the change; negative if short."""
    average_price: Amount
    """Average entry price of the open position; 0 when flat."""
    realised_pnl: Decimal
    """Profit or loss realized by this fill, before its fee."""
    fee: Decimal
    """Fee of this fill."""
    cash: Decimal
    """The book's cash after the change."""
    total_realised_pnl: Decimal
    """Realized profit or loss of the whole book since its start, before fees."""
    total_fees: Decimal
    """All fees that the book has paid since its start."""
    reason: Booked | None = None
    """What was booked; null for an ordinary fill."""
    rate: Amount | None = None
    """Exchange rate used: the value of one unit of the payment's currency in the book's currency. Null if the two
    currencies are the same."""
    balances: dict[Name, Decimal] | None = None
    """Cash by currency; null if the book has only one. `cash` is their total at the latest exchange rates."""
    entry_rate: Amount | None = None
    """Average exchange rate at which cash was converted to buy the open position; null if no cash was converted."""


class EquityMarked(Event, frozen=True, kw_only=True):
    """The book's equity at current prices, at a multiple of `mark_every_min`.

    A live book publishes every one. A backtest may leave out those before which nothing was booked, because they follow
    from the previous mark and the prices.
    """

    equity: Decimal
    """Cash plus the market value of all positions."""
    cash: Decimal
    """The book's cash."""
    unrealised_pnl: Decimal
    """Profit or loss of the open positions. It includes exchange-rate gains and losses on realized profits that are
    still held in another currency."""
    realised_pnl: Decimal
    """Realized profit or loss since the book's start, before fees."""
    fees: Decimal
    """All fees since the book's start."""
    gross_exposure: Amount
    """Sum of the absolute notional of all positions."""


class OutcomeMeasured(Event, frozen=True, kw_only=True):
    """A BUY or SELL was compared with the price move that followed.

    The move runs from the first price that could be traded after the answer, over the horizon that the question named.
    Of several answers by one model before the same start, only the last is measured.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    prediction: Name
    """Id of the `VerdictGiven` or `ConsensusReached`."""
    model: Name
    """Name of the model; `consensus` for the vote as a whole."""
    action: Action
    """The model's answer."""
    confidence: Share
    """How sure the model says it is, from 0 to 1."""
    horizon_ms: PositiveInt
    """Time from the answer to the end of the move."""
    return_pct: float
    """Change of the instrument's price over the horizon, in percent, with dividends and before costs."""
    correct: bool
    """True if the price rose after a BUY or fell after a SELL."""
    best_pct: NonNegativeFloat | None = None
    """Largest move in the predicted direction during the horizon, in percent. This field, `worst_pct`, `timeframe` and
    `regime` are null if the book asks no voters."""
    worst_pct: NonPositiveFloat | None = None
    """Largest move against the prediction during the horizon, in percent; zero or negative."""
    timeframe: Timeframe | None = None
    """Bucket of the horizon, after rounding up to minutes. `1h` covers one hour to just under four hours."""
    regime: Regime | None = None
    """State of the instrument's market when the prediction was made."""
    question: Label = ""
    """Id of the question. Like `started_at` and `ended_at`, it may be missing in an old log."""
    started_at: TimeOrZero = 0
    """Time of the price at which the move began."""
    ended_at: TimeOrZero = 0
    """Time of the price at which it ended."""
    revises: Label = ""
    """Id of an earlier outcome of the same prediction, which late data has changed. Count only the newest."""


class DayOpen(Record, frozen=True, kw_only=True):
    """Where a move stood at the first price of a day in UTC."""

    at: Time
    """Time of that price."""
    return_pct: float
    """Change of the price since the move began, in percent, with dividends."""


class MoveMeasured(Event, frozen=True, kw_only=True):
    """The price move after a question was measured, as for a BUY that came with the question's first answer.

    It shows what a HOLD has passed up, and what always buying would have made.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    question: Name
    """Id of the question."""
    started_at: Time
    """Time of the price at which the move began. Questions before the same open share it."""
    ended_at: Time
    """Time of the price at which it ended."""
    return_pct: float
    """Change of the instrument's price, in percent, with dividends and before costs."""
    opens: Annotated[tuple[DayOpen, ...], FEW] = ()
    """The days of the move after its first, as many as fit. They tell how much overlapping moves have in common."""
    revises: Label = ""
    """Id of an earlier measurement for the same question, which late data has changed. Count only the newest."""


class PredictionsScored(Event, frozen=True, kw_only=True):
    """A weekly summary of one model's predictions for one instrument, horizon and market regime.

    Returns are before costs.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    model: Name
    """The model's name in the book."""
    timeframe: Timeframe
    """Bucket of the predictions' horizons, as in `OutcomeMeasured`."""
    regime: Regime
    """State of the market when the predictions were made."""
    since: Time
    """When the first of these outcomes was measured."""
    until: Time
    """End of the period, inclusive."""
    predictions: PositiveInt
    """Number of predictions. Their horizons overlap, so they are not independent samples."""
    accuracy: Share
    """Share of the predictions that were right."""
    gains_pct: NonNegativeFloat
    """Sum of the price moves in the predicted direction, in percent."""
    losses_pct: NonNegativeFloat
    """Sum of the price moves against the predictions, in percent."""
    profit_factor: NonNegativeFloat | None = None
    """`gains_pct` divided by `losses_pct`; null if there were no losses."""
    mean_confidence: Share
    """Mean confidence that the model stated. For a well-calibrated model, it equals `accuracy`."""
    brier: Share
    """Brier score: the mean of (confidence - outcome)^2, where the outcome is 1 if right and 0 if wrong."""
