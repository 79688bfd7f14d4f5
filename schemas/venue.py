"""What an executor sends to a venue and reads from it, the same for every venue.

Instruments are the book's ids, quantities are in the book's units (contracts for a derivative), times are in ns by the
venue's clock. These records are not events: the executor decides which events follow from them.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import Literal

import msgspec

from quorum.schemas.base import Record
from quorum.schemas.events.execution import OrderType, Side, TimeInForce

IN_FLIGHT_S = 70


class Market(Record, frozen=True, kw_only=True):
    """The venue's trading filters for one instrument."""

    instrument: str
    kind: Literal["spot", "margin", "perpetual", "future"]
    """On `spot` the position is the balance of `base`, and resting orders lock it. The others report positions."""
    base: str
    quote: str
    lot_size: Decimal
    tick_size: Decimal
    min_quantity: Decimal = Decimal(0)
    max_quantity: Decimal = Decimal(0)
    """Of a market order; 0 if there is no limit."""
    min_notional: Decimal = Decimal(0)
    multiplier: Decimal = Decimal(1)
    maker_bps: Decimal | None = None
    taker_bps: Decimal | None = None
    price_band: Decimal = Decimal("0.01")
    """Share above the ask that a market buy's limit may be. Venues refuse limits that are far away."""
    has_stops: bool = True
    has_only_day_orders: bool = False
    """Whether the venue says that its stops end at each close. A running executor renews any stop that has ended."""
    has_ioc: bool = True
    """Whether it cancels the rest of an immediate-or-cancel order itself. If not, that is sent as a day order."""
    has_oco: bool = False
    has_reduce_only: bool = False
    has_auctions: bool = False
    """Whether it takes market and limit orders for the opening and the closing auction of a US exchange."""
    locks_position: bool = False
    """Whether closing orders lock the position, as on spot, so that it refuses one for more than is left."""
    has_unique_ids: bool = False
    """Whether a placement that one process sends twice before its `send_by` makes one order at most."""
    reuses_ids: bool = False
    """Whether that holds only while the first order is open, so that one which trades at once must not be repeated."""
    has_fence: bool = False
    """Whether an unlogged stop is refused if another executor may have used the account since the last logged order."""
    amends_stops: bool = False
    """Whether a resting stop can get another quantity and trigger, and keeps its ids."""
    attaches_stops: bool = False
    """Whether an entry can carry a stop, which rests once the entry has filled completely."""
    is_one_sided: bool = False
    """Whether it refuses a stop while an order on the other side is open, as a possible wash trade."""
    status: Literal["trading", "suspended", "delisted"] = "trading"
    """A suspended market takes at most cancels; one that takes only closing orders is `trading`.
    Nothing can be asked about a delisted one."""
    in_flight_s: int = IN_FLIGHT_S
    """Time after which a request that was sent can no longer take effect, and an order that exists is visible."""
    lookup_s: float = 0
    """Interval at which the rate limit lets the account look up one resting entry; 0 if it has no room for that."""

    @property
    def has_harmless_stops(self) -> bool:
        """Whether stops rest at the venue, and can only close what the account holds."""
        return self.has_stops and (self.has_reduce_only or self.locks_position or self.kind == "spot")

    @property
    def has_unlogged_stops(self) -> bool:
        """Whether an executor may place stops in this market while its log is unreachable."""
        return self.has_harmless_stops or self.has_fence

    def objection(self, placements: Sequence[Placement]) -> str:
        """Return why the venue would refuse an order, or an OCO pair of orders; an empty string if no reason is found.

        The lot size, the tick size and the order type are checked, and that both orders of a pair have the same side
        and quantity.
        """
        for placement in placements:
            if placement.quantity % self.lot_size:
                return f"the quantity {placement.quantity:f} is not a multiple of the lot size {self.lot_size:f}"
            for price in (placement.limit_price, placement.trigger_price):
                if price and price % self.tick_size:
                    return f"the price {price:f} is not a multiple of the tick size {self.tick_size:f}"
            if (placement.trigger_price and not self.has_stops) or (len(placements) > 1 and not self.has_oco):
                return f"{self.instrument} does not take this type of order"
            if (placement.quantity, placement.side) != (placements[0].quantity, placements[0].side):
                return "the orders of an OCO pair must have the same side and quantity"
        return ""


class Placement(Record, frozen=True, kw_only=True):
    """One order at the venue. One of the book's orders may need several, as when a stop grows with its position."""

    id: str
    """Client order id: 32 hexadecimal digits."""
    instrument: str
    side: Side
    order_type: OrderType
    quantity: Decimal
    limit_price: Decimal | None = None
    trigger_price: Decimal | None = None
    time_in_force: TimeInForce = "gtc"
    reduce_only: bool = False
    stop_id: str = ""
    stop_price: Decimal | None = None
    """Client order id and trigger of the stop that is attached to an entry."""
    parent: str = ""
    """Of an attached stop: the client order id of its entry. Alpaca knows it by nothing else."""
    is_unlogged: bool = False
    """Whether it is a stop that is sent before it is recorded."""
    is_repeatable: bool = False
    """Whether it is a stop whose answer need not be waited for, since a second one could do no harm."""
    send_by: int
    """The adapter must not send it later, by the local clock, and passes the limit on if the venue takes one."""

    @property
    def is_for_auction(self) -> bool:
        """Whether the order trades only in the opening or the closing auction."""
        return self.time_in_force in ("open", "close")

    @property
    def attached(self) -> Placement:
        """The stop-loss order that is sent together with this entry. It is meaningful only if `stop_id` is set."""
        return Placement(
            id=self.stop_id,
            instrument=self.instrument,
            side="sell" if self.side == "buy" else "buy",
            order_type="stop",
            quantity=self.quantity,
            trigger_price=self.stop_price,
            reduce_only=True,
            parent=self.id,
            send_by=self.send_by,
        )


class OrderReport(Record, frozen=True, kw_only=True):
    """An order as the venue lists it. A triggered stop keeps its `id`, even if the venue makes a new order of it."""

    id: str
    """Client order id; anything, or empty, on an order that someone else placed."""
    venue_order: str
    """The id that its trades carry. It may change when a stop triggers."""
    instrument: str
    side: Side
    quantity: Decimal
    filled: Decimal
    status: Literal["open", "filled", "canceled", "expired", "rejected"]
    reason: str = ""
    trigger_price: Decimal | None = None
    """Of a resting stop. Without it, an edit of the trigger goes unnoticed."""
    expires_at: int | None = None
    """When the venue will end an open order by itself; None if it will not, or does not say."""
    is_inactive: bool = False
    """Whether the venue holds an open order back. It may still trade, or never."""
    is_estimate: bool = False
    """Whether `filled` of an ended order is the venue's best figure so far, which a later lookup may lower."""


class Refusal(Record, frozen=True, kw_only=True):
    """The result of a request that the venue has definitely not carried out, with the reason. A timeout is not one."""

    kind: Literal["duplicate", "would_trigger", "would_take", "funds", "forbidden", "busy", "late", "invalid"]
    """`busy`: rate limit, maintenance or clock skew; it may be repeated. `late`: not sent, because of `send_by`.
    `forbidden`: the account may not make this trade today, such as a short sale of a stock that cannot be borrowed."""
    reason: str
    retry_after_s: float = 0.0


class TradeReport(Record, frozen=True, kw_only=True):
    """One fill in the venue's records."""

    id: str
    """Stable, and unique within the instrument."""
    venue_order: str
    """Most venues do not repeat the client order id on trades."""
    instrument: str
    side: Side
    quantity: Decimal
    price: Decimal
    fee: Decimal
    fee_currency: str
    fee_price: Decimal | None = None
    """Price of a third currency in which the fee was charged, in the quote currency; null if unknown."""
    is_maker: bool = False
    at: int


class FundingReport(Record, frozen=True, kw_only=True):
    """A funding payment in the venue's records, in the quote currency. Positive if the account paid."""

    id: str
    instrument: str
    amount: Decimal
    at: int


class Holdings(Record, frozen=True, kw_only=True):
    """What the account owns."""

    balances: dict[str, Decimal]
    """Totals by currency, including what orders lock and excluding unrealized profit."""
    positions: dict[str, Decimal]
    """Signed quantity by instrument. On spot, the balance of the base currency."""
    locked: dict[str, Decimal] = msgspec.field(default_factory=dict)
    """Part of a spot position that open orders lock, if the venue tells."""
    liquidation_prices: dict[str, Decimal] = msgspec.field(default_factory=dict)
    buying_power: Decimal | None = None
    """What further positions may cost if they are held overnight, net of open orders; null if it is not stated."""


class Quote(Record, frozen=True, kw_only=True):
    """The venue's latest price: its best bid and ask, or a last trade as both."""

    instrument: str
    bid: Decimal
    ask: Decimal
    at: int | None = None
    """The time that the venue gives for it, converted to the local clock. None if it gives none, as for a live order
    book: the price then counts as of the answer."""
    is_indicative: bool = False
    """Whether it is a last trade, or the quote of one exchange among many, and so not what an order would trade at."""


class Access(Record, frozen=True, kw_only=True):
    """An API key's permissions at a venue, and any problems with the account; None where the venue does not say."""

    can_trade: bool | None
    can_withdraw: bool | None
    clock_skew_ms: int | None
    problems: tuple[str, ...] = ()
    """Account settings that rule out trading, such as hedge mode, each with its remedy."""
