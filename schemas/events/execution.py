"""Orders to the venue and what became of them. Prices, quantities and fees are exact decimals.

`order` is the id of the `OrderRequested`.
"""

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
    Time,
    TimeOrZero,
)

Side = Literal["buy", "sell"]
OrderType = Literal["market", "limit", "stop", "take_profit"]
OrderRole = Literal["entry", "exit", "stop", "take_profit"]
Auction = Literal["open", "close"]
TimeInForce = Literal["gtc", "ioc", "post_only", "open", "close"]
"""With `open` or `close`, an order trades only in that auction."""
LAST_CALL_NS = 30 * NS_PER_S
"""How long before the close a venue without auctions gets the orders for it."""
ExitKind = Literal[
    "trailing_stop",
    "break_even_stop",
    "rule_stop",
    "rule_take_profit",
    "time_exit",
    "early_exit",
    "scale_out",
    "limit_exit",
    "rebalance",
]
PARTIAL_EXITS: tuple[ExitKind, ...] = ("scale_out", "limit_exit", "rebalance")
Overnight = Literal["borrowing", "swap", "interest", "assumed funding"]
PAYMENTS = ("funding", "dividend", *get_args(Overnight))
"""Reasons of a `PositionChanged` that follows a `FundingPaid`."""
EXTERNAL = "external/"
"""How the `order` of a fill begins if someone else has closed the book's position, or a part of it."""
LIQUIDATION = f"{EXTERNAL}liquidation"
SETTLEMENT = f"{EXTERNAL}settlement"
"""How the `order` of a fill begins if the venue closed the position itself."""
_TAKER: Literal["taker"] = "taker"

# These reasons for a cancel are codes, although they read like sentences. Users' executors write them, and stored
# journals contain them, so none may be reworded.
PASSED = "the price has passed its stop or take-profit"
"""Reason for which the simulated exchange cancels an entry that would be closed at once."""
AT_LIMIT = "the position would be worth more than max_notional"
"""Reason for which it cancels the rest of an entry whose price has risen."""
NO_CASH = "the cash pays for no more"
"""Reason for which it cancels the rest of a purchase that would need a loan."""
REMOVED = "the rule has removed it"
"""The only reason for which an executor cancels the last stop of an open position."""
NO_ROOM = "max_notional or the balance leaves no room for it"
"""Reason for which Quorum's executor cancels an entry of which it can send nothing."""
CUT_SHORT = AT_LIMIT, NO_CASH, NO_ROOM
"""The reasons after which an entry counts as complete with what it has filled."""
NO_POWER = "the account's buying power leaves no room for more"
"""Reason for which it cancels the rest of an entry that it has cut."""
DECLINED = "declined: "
"""How its reason begins if the account cannot take an entry at all. The book does not try that entry again."""
TAKEN_OVER = "/taken-over"
"""Ends the id of a fill that has moved a position from the account's owner to the book, without a trade."""
OPPOSED = "the book holds the other side"
"""Reason for which a stop entry is canceled when it triggers."""


def why_declined(reason: str) -> str | None:
    """Return the words for people that follow the code `DECLINED` in a cancel's reason, or None if it has another."""
    return reason.removeprefix(DECLINED) if reason.startswith(DECLINED) else None


class Trail(Record, frozen=True, kw_only=True):
    """The distance at which a trailing stop follows the best price."""

    distance: DecimalLevel
    """Distance of the stop from the best price."""
    in_percent: bool = False
    """Whether `distance` is in percent of the best price, and not in the quote currency."""
    after_gain: DecimalLevel | None = None
    """How far the price must move in the position's favor from the first fill before the stop starts to trail. With
    null, it trails from the start."""


class OrderRequested(Event, frozen=True, kw_only=True):
    """The book asks its executor to place an order.

    The event's `id` is the client order id.

    A stop or take-profit becomes a market order once it is triggered. If it protects an entry, it is active from the
    entry's first fill. It covers the quantity that the entry has filled, minus what the entry's stops and take-profits
    have already closed.

    A stop entry with a `limit_price` becomes a limit order when it is triggered. A stop entry is canceled if it
    triggers while the book holds a position on the opposite side.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    side: Side
    """Whether the book buys or sells."""
    order_type: OrderType
    """Type of the order."""
    quantity: DecimalSize
    """Quantity to trade, in shares, coins or contracts."""
    role: OrderRole
    """What the order is for. An `entry` opens or enlarges a position, and an `exit` reduces or closes it. `stop` is a
    stop-loss, and `take_profit` a take-profit."""
    approval: Name
    """Id of the `TradeApproved` that allows this order."""
    limit_price: DecimalLevel | None = None
    """Worst price at which the order may fill; null if it has no limit."""
    trigger_price: DecimalLevel | None = None
    """Price that triggers a stop or take-profit order."""
    trigger_distance: DecimalLevel | None = None
    """Alternative to `trigger_price` on an order that protects an entry: distance from the price of the entry's
    first fill."""
    trigger_pct: DecimalLevel | None = None
    """Alternative to `trigger_distance`: the distance in percent of the price of the entry's first fill. It is rounded
    to the nearest tick, half to even, and is at least one tick."""
    protects: Label = ""
    """For a stop-loss or take-profit: the id of the entry order whose position it closes."""
    max_notional: Notional | None = None
    """For an entry: the maximum notional of the resulting position, in the quote currency. The limit must hold at the
    price of every fill. It is null only if the book has neither limits nor an account."""
    max_cost: Notional | None = None
    """For a purchase that must not be paid with a loan: the most that it may cost with its fee, in the quote currency.
    This is its share of the book's cash, with the book's working sales counted at their last prices. The simulated
    exchange knows the real proceeds and the other purchases' prices, so it divides the cash by those instead."""
    reduce_only: bool = False
    """If true, the order may only reduce the position, and never open or reverse one."""
    place_from: TimeOrZero = 0
    """Earliest time to send the order to the venue; 0 means at once. It is set on entries and exits that wait for the
    market's next open or for an `auction`."""
    place_by: TimeOrZero = 0
    """Latest time to send the order to the venue; after it, the order expires unsent. 0 means no limit."""
    expires_at: TimeOrZero = 0
    """When the remaining quantity expires; 0 means good till canceled."""
    post_only: bool = False
    """Set on limit entries that must not take liquidity. The venue rejects the order if it would trade on arrival."""
    replaces: Label = ""
    """Id of the stop or take-profit that this order replaces. The book cancels the old order once the new order is
    accepted."""
    exit_kind: ExitKind | None = None
    """Which kind of exit the order carries out, if the rule or the book's `exits` call for it. A stop or take-profit
    with this field protects an entry that has already filled."""
    on_news: bool = False
    """True if news, a person or another program may have caused the order. Such an order may rest on information that
    is newer than the last price, so a backtest does not give it the current bar's open."""
    auction: Auction | None = None
    """The auction in which an entry or exit should trade; null for an ordinary order. The event is written about 15
    minutes before the auction. If the venue has auction orders, the executor sends one before the cut-off. Otherwise it
    sends an ordinary order at `place_from`, which is the open, or 30 seconds before the close."""
    trails: Annotated[tuple[Trail, ...], FEW] = ()
    """How a stop trails, if the book follows every tick. Only the simulated exchange uses this, to trail inside a bar.
    Other executors ignore it, because the book replaces the stop as prices move."""
    takeover_price: DecimalPrice | None = None
    """Set on an entry for a position that the account's owner already holds. Nothing is sent to a real venue: the
    executor reports a fill at this price. A user's own executor never gets such an order."""

    @property
    def auction_at(self) -> int:
        """Time of the order's opening or closing auction, in ns. It is meaningful only if `auction` is set."""
        return self.place_from + (LAST_CALL_NS if self.auction == "close" else 0)

    @property
    def purpose(self) -> str:
        """What the order is for, in words: its `exit_kind`, such as `trailing stop`, or else its `role`."""
        return (self.exit_kind or self.role).replace("_", " ")

    @property
    def is_stop_entry(self) -> bool:
        """Whether this is a stop order that opens or adds to a position when the price reaches its trigger."""
        return self.order_type == "stop" and self.role == "entry" and not self.reduce_only

    @property
    def counts_from_fill(self) -> bool:
        """Whether this order's trigger price is set relative to the first fill of the entry that it protects."""
        return self.trigger_distance is not None or self.trigger_pct is not None

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if the order lacks a field that its type needs, such as a limit price; else None."""
        if self.order_type == "limit" and self.limit_price is None:
            return "limit_price", "is missing on a limit order"
        if self.counts_from_fill and not self.protects:
            name = "trigger_distance" if self.trigger_distance else "trigger_pct"
            return "protects", f"must name the entry that {name} counts from"
        if self.order_type in ("stop", "take_profit") and self.trigger_price is None and not self.counts_from_fill:
            return "trigger_price", f"is missing on a {self.order_type} order"
        return None


class CancelRequested(Event, frozen=True, kw_only=True):
    """The book asks its executor to cancel the unfilled quantity of an order."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    order: Name
    """Id of the `OrderRequested`."""
    reason: Note
    """Why the book cancels the order."""


class ReleaseRequested(Event, frozen=True, kw_only=True):
    """An operator has written a position off, and the executor must record it as closed without trading.

    The executor first cancels the position's orders, as far as the venue allows. It then writes a `PositionAdjusted`
    for the whole position, with the reason `write_off` and this event's id as `order`. Finally it reports the orders as
    ended.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    price: DecimalPriceOrZero
    """Price at which the position is booked as closed; 0 if it is worthless."""


class ExecutorRecord(Event, frozen=True, kw_only=True):
    """The base class of the events that an executor writes to the topic `fills`, such as fills and rejections."""

    signature: Label = ""
    """A signature by which Quorum's venue executor recognizes its own records on Kafka. Other executors leave it
    out."""


class OrderAccepted(ExecutorRecord, frozen=True, kw_only=True):
    """The venue accepted the order."""

    order: Name
    """Id of the `OrderRequested`."""
    venue_order: Label = ""
    """The venue's own id of the order; empty if it is not known."""


class OrderRejected(ExecutorRecord, frozen=True, kw_only=True):
    """The venue rejected the order. Nothing was traded."""

    order: Name
    """Id of the `OrderRequested`."""
    reason: Note
    """Why the order was rejected."""


class OrderFilled(ExecutorRecord, frozen=True, kw_only=True):
    """An order was filled, partly or completely."""

    order: Name
    """Id of the `OrderRequested`."""
    side: Side
    """Whether the book buys or sells."""
    quantity: DecimalSize
    """Quantity of this fill alone, without the order's earlier fills."""
    price: DecimalPrice
    """Price of this fill."""
    fee: Decimal
    """Fee of this fill, in the quote currency. A negative fee is a rebate."""
    leaves_quantity: DecimalSizeOrZero
    """Quantity of the order that is still open. 0 ends the order."""
    liquidity: Literal["maker", "taker"] = _TAKER
    """`maker` if the order was resting in the order book, and `taker` if it took liquidity."""
    fee_currency: Label = ""
    """The currency in which the venue charged the fee, if it is a third currency such as BNB. `fee` is still stated in
    the quote currency."""
    market_price: Decimal | None = None
    """The market price before slippage and rounding to a tick. Only the simulated exchange sets it."""
    rate: Amount | None = None
    """Value of one unit of the quote currency in the book's currency, at the time of the fill. Only the simulated
    exchange sets it, and only if the currencies differ."""
    priced_at: Time | None = None
    """When the fill's price was made, in ns, if that is after `occurred_at`. The simulated exchange sets it for bars
    that have only a close: an order meets such a bar as it begins, and gets the price of its end."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.liquidity is not _TAKER and self.liquidity == _TAKER:
            msgspec.structs.force_setattr(self, "liquidity", _TAKER)

    @property
    def shown_at(self) -> int:
        """The time of the fill in tables and charts, which is that of its price."""
        return self.priced_at or self.occurred_at


class OrderCanceled(ExecutorRecord, frozen=True, kw_only=True):
    """The remaining quantity of the order was canceled."""

    order: Name
    """Id of the `OrderRequested`."""
    reason: Note = ""
    """Why the order was canceled."""


class OrderExpired(ExecutorRecord, frozen=True, kw_only=True):
    """The remaining quantity of the order expired."""

    order: Name
    """Id of the `OrderRequested`."""


class FundingPaid(ExecutorRecord, frozen=True, kw_only=True):
    """The account paid or received funding, a borrowing fee, a swap or interest.

    `key` is the instrument that was held. The payment changes cash and realized profit, and does not count as a fee.
    """

    amount: Decimal
    """The amount paid, in the quote currency; negative if the account received it."""
    reason: Overnight | None = None
    """Kind of payment. Null means the funding of a perpetual."""
    currency: Label = ""
    """For interest: the currency of the cash balance and of `amount`. `key` may then be any of the book's
    instruments."""


class PositionAdjusted(ExecutorRecord, frozen=True, kw_only=True):
    """The position in the instrument `key` changed without a trade.

    The change is booked like a fill at `price` without a fee.

    A fee that is charged in the traded coin takes two events. Suppose that the book buys 2 coins at 100 and the venue
    keeps 0.002 coins. `OrderFilled` reports the full quantity of 2 and an unrounded `fee` of 0.002 x 100 = 0.2. This
    event follows with a quantity of -0.002 at 100, which returns 0.2 to cash. The book then holds 1.998 coins, has paid
    200, and shows 0.2 in fees.

    Dust, a remainder that is too small to sell, is written off at a price of 0. Cash stays the same, and the cost of
    the dust becomes a realized loss. The coins remain at the venue but no longer belong to the book. An executor must
    write this event before the event that ends the order, or the book tries to sell the remainder again. An operator's
    write-off is booked in the same way, at the operator's price.
    """

    quantity: DecimalChange
    """Signed change of the position; it need not be a multiple of the lot size."""
    price: DecimalPriceOrZero
    """Price at which the change is booked."""
    reason: Literal["fee", "dust", "write_off"]
    """Why the position changed: a fee in the traded coin, dust, or an operator's write-off."""
    order: Label = ""
    """Id of the order whose fill caused the fee or left the dust. If that order is a stop, the strategy is told that
    its stop closed the position."""

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if the quantity is not zero but is below the smallest valid order size; else None."""
        is_too_small = self.quantity and abs(float(self.quantity)) < MIN_SIZE
        return ("quantity", f"{self.quantity} is less than any order could close") if is_too_small else None


Booking = OrderFilled | FundingPaid | PositionAdjusted
"""Events that change cash or a position."""
OrderEnd = OrderRejected | OrderFilled | OrderCanceled | OrderExpired
"""Events that can end an order. A fill does so if it leaves nothing."""
OrderAnswer = OrderAccepted | OrderEnd


def ends_order(answer: OrderAnswer) -> bool:
    """Return whether the order has ended with this answer from the venue."""
    if isinstance(answer, OrderFilled):
        return not answer.leaves_quantity
    return not isinstance(answer, OrderAccepted)


def forced_by(order: str) -> str:
    """Return `liquidation` or `settlement` if a fill's order id shows that the venue forced the trade; else ""."""
    return order.split("/")[1] if order.startswith((LIQUIDATION, SETTLEMENT)) else ""


def role_name(role: OrderRole) -> str:
    """Return an order's role as it is written in a sentence, such as "take-profit"."""
    return role.replace("_", "-")
