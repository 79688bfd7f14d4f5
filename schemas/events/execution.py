"""Orders to the venue and what became of them. Prices, quantities and fees are exact decimals.

`order` is the id of the `OrderRequested`.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated, Literal, get_args

import msgspec

from quorum.schemas.base import NS_PER_S, Event, Record
from quorum.schemas.fields import (
    FEW,
    MIN_SIZE,
    Amount,
    DecimalChange,
    DecimalLevel,
    DecimalPrice,
    DecimalPriceOrZero,
    DecimalSize,
    DecimalSizeOrZero,
    Label,
    Name,
    Note,
    Notional,
    TimeOrZero,
)

Side = Literal["buy", "sell"]
OrderType = Literal["market", "limit", "stop", "take_profit"]
OrderRole = Literal["entry", "exit", "stop", "target"]
Auction = Literal["open", "close"]
TimeInForce = Literal["gtc", "ioc", "post_only", "open", "close"]
"""With `open` or `close`, an order trades only in that auction."""
LAST_CALL_NS = 30 * NS_PER_S
"""How long before the close a venue without auctions gets the orders for it."""
ExitKind = Literal[
    "trailing_stop",
    "break_even_stop",
    "rule_stop",
    "rule_target",
    "time_exit",
    "early_exit",
    "partial_take_profit",
    "scale_out",
    "limit_exit",
    "rebalance",
]
PARTIAL_EXITS: tuple[ExitKind, ...] = ("partial_take_profit", "scale_out", "limit_exit", "rebalance")
Overnight = Literal["borrowing", "swap", "interest"]
PAYMENTS = ("funding", "dividend", *get_args(Overnight))
"""Reasons of a `PositionChanged` that follows a `FundingPaid`."""
EXTERNAL = "external/"
"""How the `order` of a fill begins if someone else has closed the book's position, or a part of it."""
LIQUIDATION, SETTLEMENT = f"{EXTERNAL}liquidation", f"{EXTERNAL}settlement"
"""How the `order` of a fill begins if the venue closed the position itself."""
_TAKER: Literal["taker"] = "taker"
PASSED = "the price has passed its stop or target"
"""Reason for which the simulated exchange cancels an entry that would be closed at once."""
AT_LIMIT = "the position would be worth more than max_notional"
"""Reason for which it cancels the rest of an entry whose price has risen."""
REMOVED = "the rule has removed it"
"""The only reason for which an executor cancels the last stop of an open position."""
NO_ROOM = "max_notional or the balance leaves no room for it"
"""Reason for which Quorum's executor cancels an entry of which it can send nothing."""
NO_POWER = "the account's buying power leaves no room for more"
"""Reason for which it cancels the rest of an entry that it has cut."""
DECLINED = "declined: "
"""How its reason begins if the account cannot take an entry at all. The book does not try that entry again."""
OPPOSED = "the book holds the other side"
"""Reason for which a stop entry is canceled when it triggers."""


class Trail(Record, frozen=True, kw_only=True):
    """How far behind the best price the book keeps a stop."""

    distance: DecimalLevel
    in_percent: bool = False
    """Whether `distance` is in percent of the best price, and not in the quote currency."""
    after_gain: DecimalLevel | None = None
    """Distance from the entry's first fill that the price must reach before the stop follows it."""


class OrderRequested(Event, frozen=True, kw_only=True):
    """Place an order. `id` is the client order id.

    A stop or take-profit becomes a market order once triggered. If it protects an entry, it is active from the entry's
    first fill and covers what that entry has filled, less what its stops and targets have closed.

    An entry of type `stop` becomes a limit order instead if it has a `limit_price`. It is canceled if it triggers while
    the book holds the other side.
    """

    instrument: Name
    side: Side
    order_type: OrderType
    quantity: DecimalSize
    role: OrderRole
    approval: Name
    """Id of the `TradeApproved` that allows this order."""
    limit_price: DecimalLevel | None = None
    trigger_price: DecimalLevel | None = None
    trigger_distance: DecimalLevel | None = None
    """Alternative to `trigger_price` on an order that protects an entry: distance from the price of the entry's
    first fill."""
    trigger_pct: DecimalLevel | None = None
    """Alternative to `trigger_distance`: percent of that price. The distance is rounded to the nearest tick, half to
    even, and is at least one."""
    protects: Label = ""
    """Id of the entry whose position this stop or target closes."""
    max_notional: Notional | None = None
    """Set on entries: maximum notional of the position in the quote currency, at the price of any of its fills.
    Only a book that has neither limits nor an account leaves it out."""
    reduce_only: bool = False
    place_from: TimeOrZero = 0
    """Set on entries and exits that wait for the market's next open, or for an `auction`. Hold it until then."""
    place_by: TimeOrZero = 0
    """Latest time to send the order to the venue; after it, the order expires unsent. 0 means no limit."""
    expires_at: TimeOrZero = 0
    """When the remaining quantity expires; 0 means good till canceled."""
    post_only: bool = False
    """Set on limit entries that must not take liquidity. The venue rejects the order if it would trade on arrival."""
    replaces: Label = ""
    """Id of the stop or target that this one takes over from. The desk cancels that once this one is accepted."""
    exit_kind: ExitKind | None = None
    """Set on orders that the rule or the book's `exits` call for. The entry of such a stop or target has filled."""
    on_news: bool = False
    """Set if news, a person or another program may have caused the order. It may know more than the last price."""
    auction: Auction | None = None
    """Set on an entry or an exit that is meant for the coming opening or closing auction, about 15 minutes before it.
    If the venue has such orders, send one before its cut-off. Otherwise hold it until `place_from` like any other:
    that is the open, or 30 s before the close."""
    trails: Annotated[tuple[Trail, ...], FEW] = ()
    """Set on a stop that follows ticks. Executors ignore it, because the book replaces the stop as prices move. The
    simulated exchange needs it where it has only bars."""

    @property
    def auction_at(self) -> int:
        """When its `auction` takes place, if it has one."""
        return self.place_from + (LAST_CALL_NS if self.auction == "close" else 0)

    @property
    def purpose(self) -> str:
        """The kind of exit, or else the role, in words."""
        return (self.exit_kind or self.role).replace("_", " ")

    @property
    def is_stop_entry(self) -> bool:
        """Whether it opens or adds to a position once the price reaches its trigger."""
        return self.order_type == "stop" and self.role == "entry" and not self.reduce_only

    @property
    def counts_from_fill(self) -> bool:
        """Whether its trigger depends on the price of its entry's first fill."""
        return self.trigger_distance is not None or self.trigger_pct is not None

    def contradiction(self) -> tuple[str, str] | None:
        """Refuse an order that lacks what its type needs."""
        if self.order_type == "limit" and self.limit_price is None:
            return "limit_price", "is missing on a limit order"
        if self.counts_from_fill and not self.protects:
            name = "trigger_distance" if self.trigger_distance else "trigger_pct"
            return "protects", f"must name the entry that {name} counts from"
        if self.order_type in ("stop", "take_profit") and self.trigger_price is None and not self.counts_from_fill:
            return "trigger_price", f"is missing on a {self.order_type} order"
        return None


class CancelRequested(Event, frozen=True, kw_only=True):
    """Cancel the remaining quantity of an order."""

    instrument: Name
    order: Name
    reason: Note


class ReleaseRequested(Event, frozen=True, kw_only=True):
    """A request to book a position as closed without a trade, because an operator has written it off.

    Cancel its orders as far as the venue allows. Then write a `PositionAdjusted` for the whole position, with the
    reason `write_off` and this id as its `order`, and end the orders.
    """

    instrument: Name
    price: DecimalPriceOrZero


class ExecutorRecord(Event, frozen=True, kw_only=True):
    """What an executor writes to `fills`."""

    signature: Label = ""
    """How Quorum's venue executor recognizes its own records on Kafka. Other executors leave it out."""


class OrderAccepted(ExecutorRecord, frozen=True, kw_only=True):
    """The venue accepted the order."""

    order: Name
    venue_order: Label = ""


class OrderRejected(ExecutorRecord, frozen=True, kw_only=True):
    """The venue rejected the order. Nothing was traded."""

    order: Name
    reason: Note


class OrderFilled(ExecutorRecord, frozen=True, kw_only=True):
    """The order was filled, partly or completely. `leaves_quantity` is the quantity still open."""

    order: Name
    side: Side
    quantity: DecimalSize
    price: DecimalPrice
    fee: Decimal
    """In the quote currency; a negative fee is a rebate."""
    leaves_quantity: DecimalSizeOrZero
    liquidity: Literal["maker", "taker"] = _TAKER
    fee_currency: Label = ""
    """Set if the venue took the fee from a third currency, such as BNB. `fee` is its value in the quote currency."""
    market_price: Decimal | None = None
    """Set by the simulated exchange: the price that the order met, before slippage and rounding to a tick."""
    rate: Amount | None = None
    """Set by the simulated exchange if the quote currency is not the book's: what a unit of it was worth then."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.liquidity is not _TAKER and self.liquidity == _TAKER:
            msgspec.structs.force_setattr(self, "liquidity", _TAKER)


class OrderCanceled(ExecutorRecord, frozen=True, kw_only=True):
    """The remaining quantity of the order was canceled."""

    order: Name
    reason: Note = ""


class OrderExpired(ExecutorRecord, frozen=True, kw_only=True):
    """The remaining quantity of the order expired."""

    order: Name


class FundingPaid(ExecutorRecord, frozen=True, kw_only=True):
    """The account paid or was paid for holding `key`, or cash. It changes cash and realized PnL, not fees."""

    amount: Decimal
    """In the quote currency; negative if the account received it."""
    reason: Overnight | None = None
    """Null for the funding of a perpetual."""
    currency: Label = ""
    """Set on interest: the currency of the cash and of `amount`. `key` is then any of the book's instruments."""


class PositionAdjusted(ExecutorRecord, frozen=True, kw_only=True):
    """The position in `key` changed without a trade. It is booked like a fill at `price` that has no fee.

    A fee in the traded coin takes two events. `OrderFilled` has the full quantity, and as its `fee` the coins charged
    times its price, unrounded. This event follows with minus those coins at the same price, which returns that amount
    to cash. After buying 2 at 100 for a fee of 0.002 coins, the book holds 1.998, has paid 200, and has 0.2 in fees.

    Dust, a remainder too small to sell, is written off at price 0: cash stays the same and its cost is a realized loss.
    The coins remain at the venue but are no longer the book's. Write this before the event that ends the order, or the
    book tries to sell the remainder again. An operator's write-off is booked in the same way, at the operator's price.
    """

    quantity: DecimalChange
    """Signed change of the position; it need not be a multiple of the lot size."""
    price: DecimalPriceOrZero
    reason: Literal["fee", "dust", "write_off"]
    order: Label = ""
    """The order whose fill cost the fee or left the dust. A rule learns from it that its stop closed the position."""

    def contradiction(self) -> tuple[str, str] | None:
        """Refuse a quantity that no order could close."""
        is_too_small = self.quantity and abs(float(self.quantity)) < MIN_SIZE
        return ("quantity", f"{self.quantity} is less than any order could close") if is_too_small else None


Booking = OrderFilled | FundingPaid | PositionAdjusted
"""Events that change cash or a position."""
OrderAnswer = OrderAccepted | OrderRejected | OrderFilled | OrderCanceled | OrderExpired


def ends_order(answer: OrderAnswer) -> bool:
    """Return whether the order has ended with this answer from the venue."""
    if isinstance(answer, OrderFilled):
        return not answer.leaves_quantity
    return not isinstance(answer, OrderAccepted)


def forced_by(order: str) -> str:
    """Return `liquidation` or `settlement` if that is what a fill's `order` names, else an empty string."""
    return order.split("/")[1] if order.startswith((LIQUIDATION, SETTLEMENT)) else ""
