"""What a program that may trade gets to read.

No field here may contain a tweet, a model's answer, a venue's message or the reason that a caller gave: a language
model would read it with `create_order` at hand.
"""

from decimal import Decimal
from typing import Literal

import msgspec

from quorum.projection.state import Margin
from quorum.schemas.events.decisions import Breaker, Target
from quorum.schemas.events.execution import OrderRole, Side

OrderStatus = Literal["pending", "rejected", "awaiting_confirmation", "working", "canceling", "filled", "ended"]


class QuoteView(msgspec.Struct, frozen=True, omit_defaults=True):
    """The best bid and ask."""

    bid: float
    ask: float
    bid_size: float
    ask_size: float
    quoted_at: int
    depth: tuple[float, ...] = ()
    """The same four numbers for each further level, if the feed has any."""


class TickerView(msgspec.Struct, frozen=True, kw_only=True):
    """An instrument's last price and its trading filters."""

    instrument: str
    price: float | None
    priced_at: int | None
    is_stale: bool
    """Whether the price is older than `risk.max_price_age_s` by the server's clock. Always true for a run."""
    quote: QuoteView | None
    """Null if the book has no quote from the time of its last price."""
    lot_size: Decimal
    multiplier: Decimal
    taker_bps: float
    may_open: list[Target]
    """Sides that the instrument's settings and the breakers allow."""


class PositionView(msgspec.Struct, frozen=True, kw_only=True):
    """An open position. `quantity` and `notional` are negative if it is short."""

    instrument: str
    quantity: Decimal
    average_price: Decimal | None
    multiplier: Decimal
    notional: Decimal
    unrealised_pnl: Decimal | None
    is_stale: bool
    margin: Margin | None = None
    """Null on spot."""


class VenueOrder(msgspec.Struct, frozen=True, kw_only=True):
    """An order that the book has sent to its venue."""

    instrument: str
    role: OrderRole
    side: Side
    quantity: Decimal
    filled: Decimal
    level: Decimal | None
    """Its limit or trigger price."""


class OrderView(msgspec.Struct, frozen=True, kw_only=True):
    """A manual request, and what has come of it so far."""

    id: str
    instrument: str
    target: Target
    status: OrderStatus
    detail: str
    quantity: Decimal | None = None
    """What risk allows; null until it has sized the trade, or if it has rejected it."""
    expires_at: int | None = None
    """Until when a person can confirm it."""
    venue_orders: list[VenueOrder] = []
    """Its exit and its entry."""


class AccountView(msgspec.Struct, frozen=True, kw_only=True):
    """A book's money, prices, positions and open orders, by its own log. The venue is not asked."""

    book: str
    at: int
    status: str
    """As in `quorum status`, or `finished` for a run."""
    currency: str
    cash: Decimal
    equity: Decimal
    pnl: Decimal
    pnl_today: Decimal
    drawdown_pct: float
    leverage: float | None
    """Gross notional divided by equity; null without equity."""
    max_leverage: float | None
    """Null if the book has no limit on exposure."""
    slippage_bps: float
    accepts_orders: bool
    breakers: list[Breaker]
    tickers: list[TickerView]
    positions: list[PositionView]
    venue_orders: list[VenueOrder]
    open_orders: list[OrderView]
    real_money: bool = False
    """Whether this is a live book with a real account, or with an executor of your own, which may have one."""
    positions_known: bool = True
    """False if the positions shown are not the desk's, as after a loss of `portfolio`. Equity is then wrong too."""
