"""The state of a book after one journal record, as people and programs read it."""

from collections.abc import Iterable
from decimal import Decimal
from typing import Literal

import msgspec

from quorum.schemas.book.account import AccountSettings
from quorum.schemas.events.control import BookPaused, KillSwitchPulled
from quorum.schemas.events.decisions import (
    BreakerTripped,
    ConfirmationRequested,
    ConsensusFailed,
    ConsensusReached,
    NewsFlagged,
    PositionWanted,
    QuestionScreened,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import BookValue

Status = Literal["running", "halted", "paused", "closing", "killed", "stopped", "retired"]
PriceState = Literal["no prices", "stale prices", "market closed"]
Money = Literal["paper", "play", "real", "unknown"]
"""`paper`: the simulated exchange. `play`: a testnet or a broker's paper account. `unknown`: the user's executor."""
MONEY_WORDS: dict[Money, str] = {
    "paper": "paper",
    "play": "testnet",
    "real": "REAL MONEY",
    "unknown": "possibly REAL MONEY",
}
"""The terminal, the web UI and messages all use these words."""
State = Literal[Status, PriceState, "behind", "no worker", "no venue"]
QuestionEnd = ConsensusReached | ConsensusFailed | QuestionScreened


class WorkingOrder(msgspec.Struct, frozen=True, kw_only=True):
    """An order that the venue has not ended."""

    order: OrderRequested
    filled: Decimal = Decimal(0)
    is_accepted: bool = False
    is_canceling: bool = False
    level: Decimal | None = None
    """Its limit or trigger price. A trigger given as a distance has none until the entry fills."""
    resting: Decimal | None = None
    """Quantity that is confirmed to rest at a real venue. Null in a backtest, on paper, or with your own executor."""


class PendingQuestion(msgspec.Struct, frozen=True, kw_only=True):
    """A question whose vote has not ended."""

    request: str
    """Id of its first `QuestionAsked`."""
    instrument: str
    deadline_at: int
    waiting_for: tuple[str, ...]


class Margin(msgspec.Struct, frozen=True, kw_only=True):
    """The margin of a position in a perpetual or a future, by the book's settings. A real venue's may differ."""

    kind: str
    mode: str
    leverage: int
    initial: Decimal
    maintenance: Decimal
    liquidation_price: Decimal | None
    """Null if no price would liquidate the position."""
    expires_at: int | None


class InstrumentStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A book's position in one instrument, with its current signals."""

    instrument: str
    price: float | None
    priced_at: int | None
    """When the newest market event occurred at its source. It never decreases."""
    stale_from: int
    """When that price becomes older than `risk.max_price_age_s`; 0 without a price."""
    quantity: Decimal
    """Negative if short."""
    average_price: Decimal | None
    unrealised_pnl: Decimal | None
    position_event: str
    """Id of the last `PositionChanged`; empty if flat."""
    last_vote: QuestionEnd | None
    signal: ConsensusReached | None
    """The vote in force. It outlives votes that fail, until `strategy.bias_ttl_min` has passed."""
    wanted: PositionWanted | None
    """Last answer of the book's own rule."""
    refusal: TradeRejected | None
    """Last rejection since an entry was approved."""
    margin: Margin | None = None
    """Null if flat, and on spot."""
    rate: Decimal = Decimal(1)
    """What one unit of its currency is worth in the book's; 0 if that is not known."""
    is_delisted: bool = False


class BookState(msgspec.Struct, frozen=True, kw_only=True):
    """A book after journal record `seq`, including all that the entry led to. Times are in ns."""

    book: str
    seq: int
    at: int
    status: Status
    halt: BookPaused | KillSwitchPulled | None
    failure: str
    """Why the book has stopped; empty if it has not."""
    currency: str
    cash: Decimal
    balances: dict[str, Decimal] = {}
    """Cash by currency, once a book that has several has traded."""
    equity: Decimal
    """At the last prices, or as last marked if the price of a position is unknown."""
    pnl: Decimal
    """Since the book began, after fees."""
    pnl_today: Decimal
    """Since the equity mark at 00:00 UTC, after fees."""
    drawdown_pct: float
    """Fall from the highest equity since the book began or was last resumed, as its breaker measures it."""
    max_drawdown_pct: float | None
    model_cost_today_usd: Decimal
    """Cost of the verdicts journaled since 00:00 UTC."""
    model_budget_today_usd: Decimal | None
    max_price_age_ns: int
    changed_limits: dict[str, float]
    """Limits in `risk` that operators have changed."""
    instruments: list[InstrumentStatus]
    orders: list[WorkingOrder]
    catching_up_until: int
    """End of the backlog that the book is working through; 0 if it has none."""
    breakers: list[BreakerTripped]
    questions: list[PendingQuestion]
    confirmations: list[ConfirmationRequested]
    flagged: list[NewsFlagged]


class AccountKind(msgspec.Struct):
    """The settings of an account that say what kind of money it trades, whichever version wrote them."""

    kind: str = ""
    testnet: bool = False


def kind_of_money(accounts: Iterable[AccountSettings | AccountKind]) -> Money:
    """Return the riskiest kind of money among the accounts: `real`, then `unknown`, then `play` (a testnet).

    Without accounts, return `paper`. A user's own executor is `unknown`, because Quorum cannot see where it trades.
    """
    found = set()
    for account in accounts:
        if account.kind == "own":
            found.add("unknown")
        else:
            found.add("play" if account.testnet else "real")

    ranked: tuple[Money, ...] = "real", "unknown", "play"
    return next((each for each in ranked if each in found), "paper")


def price_state(value: BookValue | None) -> State:
    """Return a book's state judged by its prices alone: running, market closed, stale prices or no prices."""
    if value and value.stale:
        return "stale prices" if value.priced_at else "no prices"
    return "market closed" if value and value.opens_at else "running"
