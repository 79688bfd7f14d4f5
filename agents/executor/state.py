"""What the executor knows. Times are in ns by the local clock.

In each record, the first group of fields follows from the log and changes only in `ledger.py`. The second group holds
timers and what the venue last said. A restart loses these, and their defaults mean "ask now".
"""

from __future__ import annotations

from decimal import Decimal

from msgspec import Struct, field

from quorum.agents.executor.messages import Command
from quorum.agents.rules.money import ZERO
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.account import Account
from quorum.schemas.events.execution import OrderRequested, OrderRole, Side
from quorum.schemas.events.placements import DifferenceKind, PlacementStatus
from quorum.schemas.venue import Market, Placement, Quote, TradeReport

SEND_WITHIN_NS = 5 * NS_PER_S
POLL_NS = 10 * NS_PER_S
"""Interval for orders, trades and prices while something rests at the venue."""
WATCH_NS = 2 * NS_PER_S
"""Interval for prices while a trigger does not rest at the venue, and the age up to which a quote is used."""
RECONCILE_NS = NS_PER_MIN
OVERLAP_NS = 5 * NS_PER_MIN
"""Each read of a ledger starts this long before the last one, for late entries and clock skew."""
MAX_FAILURES = 3
"""Number of failed placements in a row after which an order is given up, or a stop closes its position."""
MAX_UNPLACED = 5


class Order(Struct, eq=False):
    """One of the book's orders."""

    request: OrderRequested
    role: OrderRole
    """Follows from what the order can do, not from its label: whatever may open a position is an entry."""
    arrival: int
    filled: Decimal = ZERO
    placements: int = 0
    is_accepted: bool = False
    is_ended: bool = False
    cancel_reason: str = ""
    last_reason: str = ""
    """What the venue said about the latest placement."""
    is_triggered: bool = False
    """Whether a stop or target now closes at market. Set ahead of the log when the executor sees the trigger."""

    failures: int = 0
    unplaced: int = 0
    """Placements in a row that were lost, or refused for now. They are repeated, but a person must learn of it."""
    retry_at: int = 0
    passed_at: int = 0
    """Since when the price has been beyond the trigger; 0 if it is not."""
    is_reported: bool = False
    """Whether the operator has been told that its position is too small to close."""

    @property
    def left(self) -> Decimal:
        """Quantity that may still fill."""
        return max(self.request.quantity - self.filled, ZERO)

    @property
    def is_wanted(self) -> bool:
        """Whether the desk still wants it."""
        return not (self.is_ended or self.cancel_reason)

    @property
    def lot(self) -> str:
        """Id of the entry that a stop or target protects; for any other order, its own id."""
        return self.request.protects or self.request.id


class Placed(Struct, eq=False):
    """A placement and its progress."""

    placement: Placement
    order: Order
    partner: str
    status: PlacementStatus = "sent"
    venue_orders: tuple[str, ...] = ()
    """Its ids at the venue, the latest last."""
    changes: int = 0
    changed_at: int = 0
    booked: Decimal = ZERO
    """Sum of its trades."""

    reported: Decimal = ZERO
    """Quantity that the venue reports as filled."""
    find_at: int = 0
    cancel_at: int = 0
    found_at: int = 0
    found_turn: int = 0
    """Time and `State.turn` of the latest lookup."""

    @property
    def left(self) -> Decimal:
        """Quantity that has not been booked."""
        return self.placement.quantity - self.booked

    @property
    def is_steady(self) -> bool:
        """Whether it rests at the venue, with all known fills booked."""
        return self.status == "open" and self.reported <= self.booked


class Lot(Struct):
    """The part of a position that one entry has opened and that is still held."""

    first_price: Decimal
    quantity: Decimal = ZERO


class Sighting(Struct, frozen=True):
    """A trade that is not booked yet, and when it was first listed."""

    trade: TradeReport
    at: int
    turn: int


class Line(Struct):
    """Everything about one instrument."""

    market: Market
    orders: dict[str, Order] = {}
    """Open orders, in the order of arrival."""
    live: dict[str, Placed] = {}
    past: dict[str, Placed] = {}
    """The latest placements that have ended or are lost."""
    lots: dict[str, Lot] = {}
    position: Decimal = ZERO
    cost: Decimal = ZERO
    last_price: Decimal = ZERO
    dust: Decimal = ZERO
    """Quantity that the book has written off and the account still holds."""
    booked: dict[str, int] = {}
    """Ids of recent fills, fees and funding payments, to their times."""
    opened_at: int = 0
    """When book and venue first agreed. Nothing is placed before."""
    agreed_at: int = 0
    trades_until: int = 0
    funding_until: int = 0
    """These ledgers are booked up to here. Reads advance both times ahead of the log."""

    unbooked: dict[str, Sighting] = {}
    is_stale: bool = True
    """Whether trades must be read before the position is relied on."""
    trades_at: int = 0
    quote: Quote | None = None
    quoted_at: int = 0
    shortfall: Decimal = ZERO
    """Part of the position that the venue has twice reported not to hold."""
    is_confirmed: bool = False
    """Whether holdings have shown what is left to close, since the start and since an order last vanished."""
    forgotten: set[Side] | None = None
    """Sides of the open orders that an executor has placed and the log lacks. None until the orders are listed."""

    def placed(self, order: Order) -> list[Placed]:
        """Return the live placements of an order."""
        return [placed for placed in self.live.values() if placed.order is order]

    def known(self, placement: str) -> Placed | None:
        """Return a live or recent placement by its client order id."""
        return self.live.get(placement) or self.past.get(placement)

    def doubt(self) -> None:
        """Have the trades read before anything relies on the position."""
        self.is_stale, self.trades_at = True, 0

    def closable(self, side: Side) -> Decimal:
        """Return the quantity that orders on a side can trade without opening a position."""
        return max((self.position if side == "sell" else -self.position) - self.shortfall, ZERO)

    def price(self, side: Side, now: int) -> Decimal | None:
        """Return the price at which a market order would trade, or None without a fresh quote."""
        if self.quote is None or now - self.quoted_at >= WATCH_NS:
            return None
        return self.quote.ask if side == "buy" else self.quote.bid

    @property
    def has_unknown_closer(self) -> bool:
        """Whether an order that the log lacks may close the position, so that another could reverse it."""
        return not self.market.has_reduce_only and (self.forgotten is None or any(map(self.closable, self.forgotten)))

    @property
    def may_close(self) -> bool:
        """Whether a closing order cannot open a position. Trades alone do not prove it: IB forgets them at midnight."""
        is_held = self.is_confirmed or self.market.kind == "spot"
        return self.market.has_reduce_only or (
            is_held and not (self.is_stale or self.unbooked or self.has_unknown_closer)
        )

    @property
    def is_steady(self) -> bool:
        """Whether nothing is under way that could change the position unnoticed."""
        return not (self.is_stale or self.unbooked) and all(placed.is_steady for placed in self.live.values())


class Difference(Struct, frozen=True):
    """Something on which book and venue disagree, and what to do about it."""

    kind: DifferenceKind
    instrument: str
    text: str
    advice: str


class Backoff(Struct):
    """Failures in a row, and the time until which to wait."""

    failures: int = 0
    until: int = 0


class State(Struct):
    """The executor of one book at one venue."""

    book: str
    account: Account
    lines: dict[str, Line]
    strays: dict[str, Order] = {}
    """Unanswered orders in instruments of this venue that are not allowed."""
    seen: dict[str, int] = {}
    """Ids of the latest orders, to their `seq`."""
    forgotten_seq: int = 0
    arrivals: int = 0
    balance: Decimal | None = None
    """Expected balance in the book's currency, counting the full cost of positions as paid."""
    day: int = 0
    entries_today: int = 0
    pnl_today: Decimal = ZERO

    now: int = 0
    asked_at: int = 0
    """When the last command was given. Its answer may describe any moment since."""
    turn: int = 0
    """Number of answers so far. It orders answers that have the same time."""
    outbox: list[Event] = []
    is_read_only: bool = False
    entry_ban: str = ""
    """Why the worker allows no entries; empty if it does."""
    pause: Backoff = field(default_factory=Backoff)
    backoffs: dict[object, Backoff] = {}
    orders_at: int = 0
    round: list[Command] = []
    """Reads that the current reconciliation still needs."""
    reconcile_at: int = 0
    reconciled_at: int = 0
    foreign_orders: list[Difference] = []
    differences: dict[Difference, int] = {}
    """To the number of reconciliations in a row that found them."""

    def again_at(self, since: int) -> int:
        """Return when to ask again about something that has been pending since a time: soon at first, then rarely."""
        return self.now + min(max((self.now - since) // 2, NS_PER_S // 2), POLL_NS)
