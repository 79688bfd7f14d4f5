"""What the executor knows. Times are in ns by the local clock.

In each record, the first group of fields follows from the log and changes only in `log.py`. The second group holds
timers and what the venue last said. A restart loses these, and their defaults mean "ask now".
"""

from decimal import Decimal
from typing import Literal

from msgspec import Struct, field

from quorum.agents.executor.messages import Command, instrument_of
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import UNLIMITED, ZERO, total
from quorum.ledger.triggers import has_reached
from quorum.market.calendar import Calendar
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event, derived_id
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderRequested, OrderRole, ReleaseRequested, Side
from quorum.schemas.events.placements import DifferenceKind, PlacementStatus
from quorum.schemas.venue import Market, OrderReport, Placement, Quote, TradeReport

SEND_WITHIN_NS = 5 * NS_PER_S
FILL_WITHIN_NS = 5 * NS_PER_S
"""Time that an entry at the market gets to fill at a venue without immediate-or-cancel orders."""
POLL_NS = 10 * NS_PER_S
"""Interval for orders, trades and prices while something rests at the venue."""
WATCH_NS = 2 * NS_PER_S
"""Interval for prices while a trigger does not rest at the venue, and the age up to which a quote is used."""
RECONCILE_NS = NS_PER_MIN
FILTERS_NS = 15 * NS_PER_MIN
"""Interval for trading filters while nothing is refused. An exchange's list of markets takes seconds to load."""
OVERLAP_NS = 5 * NS_PER_MIN
"""Each read of trades or funding starts this long before the last one, for late records and clock skew."""
BALANCE_TOLERANCE = Decimal("0.0001")
"""Share of the account by which the balance may drift in a day, since venues round amounts in their own ways."""
MAX_FAILURES = 3
"""Number of failures in a row after which an order or a read is given up, or a stop closes its position."""
MAX_LOST = 2
"""Number of a closing order's placements that may go unplaced in a row before the stop no longer makes room at once."""
MAX_UNPLACED = 5
URGENT_TRIES = 60
"""Number of failures in a row for which a missing stop waits at most a second. Venues ban clients that never relent."""
WRITE_OFF_COMMAND = "`quorum control write-off BOOK INSTRUMENT --price PRICE`"
CLOSE_BY_HAND = f"Close it at the venue now. If the book still shows it then, run {WRITE_OFF_COMMAND}."
_SENDER_AT = 10
_NUMBER_AT = 18
_SEAL_AT = 24
"""An unlogged stop's id names the stop order and the sender, which together are its series, and then its number."""


def sealed(book: str, name: str) -> str:
    """Return a client order id with its last 8 digits replaced by a checksum.

    `sealed(book, name) == name` then tells the book's orders from its owner's, even if the log has lost them.
    """
    return name[:_SEAL_AT] + derived_id(name[:_SEAL_AT], book, 0)[_SEAL_AT:]


def series_of(name: str) -> str:
    """Return a client order id without its running number.

    Stops placed during an outage of the log share this prefix.
    """
    return name[:_NUMBER_AT]


def covered(position: Decimal, held: Decimal) -> Decimal:
    """Return how much of the book's signed `position` the venue's signed holding `held` backs, without a sign."""
    return max(min(abs(position), held if position > ZERO else -held), ZERO)


class RequestedOrder(Struct, eq=False):
    """An order that the book has requested, with its progress.

    The executor may need several venue orders to carry it out.
    """

    request: OrderRequested
    role: OrderRole
    """Follows from what the order can do, not from its label: whatever may open a position is an entry."""
    arrival: int
    filled: Decimal = ZERO
    placements: int = 0
    unlogged: dict[str, int] = {}
    """By series, the number of its ids for placements without the log that are used up; see `unlogged.py`."""
    is_accepted: bool = False
    has_reached_venue: bool = False
    is_ended: bool = False
    cancel_reason: str = ""
    last_reason: str = ""
    """What the venue said about the latest placement."""
    is_triggered: bool = False
    """Whether a stop or take-profit now closes at market. Set ahead of the log when the executor sees the trigger."""
    unplaced: int = 0
    """Placements in a row that were lost or, since the last restart, refused for now. A person must learn of many."""

    failures: int = 0
    retry_at: int = 0
    passed_at: int = 0
    """Since when the price has been beyond the trigger, or an exit's limit; 0 if it is not."""
    rest_at: int = 0
    """When a triggered stop may next try to rest. `retry_at` times its market order, so neither delays the other."""
    refused_cancel: str = ""
    """Reason of a cancel that waits, because this is the last stop of an open position."""
    is_reported_small: bool = False
    is_reported_inactive: bool = False
    """Whether the operator has been told that it cannot close its position: that is too small, or it is inactive."""
    is_reported_binding: bool = False
    """Whether the operator has been told that it is too late to take it out of its auction."""
    skips_auction: bool = False
    """Whether a price ahead of its auction has ruled an entry out. It is judged again at its `place_from`."""
    lacks_power: bool = False
    """Whether the buying power was too low for an entry when that was last sized."""
    stops_wait_until: int = 0
    """For an add in a one-sided market: until when the position's stops stay off the venue for it; 0 before that."""
    unsought: list[str] = []
    """The series in which the venue may have an order with its next `unlogged_id`."""

    def series(self, sender: int = 0) -> str:
        """Return the prefix of the client ids for this stop when it is placed during an outage of the log.

        Each executor (`sender`) has its own prefix. 0 stands for the executor that placed the entry.
        """
        first = derived_id(self.request.id, "unlogged", 0)
        own = derived_id(self.request.id, "unlogged", sender)
        return first[:_SENDER_AT] + own[_SENDER_AT:_NUMBER_AT]

    def unlogged_id(self, book: str, series: str) -> str:
        """Return the next unused client id with this prefix, for a stop placed during an outage of the log."""
        return sealed(book, f"{series}{self.unlogged.get(series, 0):06x}")

    def attached_id(self, book: str) -> str:
        """Return the client order id that this stop has when it is sent attached to its entry order."""
        return sealed(book, derived_id(self.request.id, "attached", 0))

    def is_unlogged(self, name: str) -> bool:
        """Return whether a client order id is one that this stop would get during an outage of the log."""
        return self.role == "stop" and name.startswith(self.series()[:_SENDER_AT])

    @property
    def left(self) -> Decimal:
        """Quantity that may still fill."""
        return max(self.request.quantity - self.filled, ZERO)

    @property
    def is_wanted(self) -> bool:
        """Whether the order has neither ended nor been marked for canceling."""
        return not (self.is_ended or self.cancel_reason)

    @property
    def may_rest(self) -> bool:
        """Whether this stop may be placed at the venue: it has not triggered, or the price is not past its trigger."""
        return not self.is_triggered or not self.passed_at

    @property
    def is_market_exit(self) -> bool:
        """Whether this is a market order to reduce the position. Stops and take-profits do not count."""
        return self.role == "exit" and self.request.order_type == "market"

    @property
    def is_limit_exit(self) -> bool:
        """Whether this is a limit order to reduce the position. Stops and take-profits do not count."""
        return self.role == "exit" and self.request.order_type == "limit"

    @property
    def place_by(self) -> int:
        """The deadline for sending this entry to the venue, in ns.

        It is `NEVER` for other orders, for an entry without a deadline, and for a stop entry that was accepted.
        """
        is_timed = self.role == "entry" and not (self.request.is_stop_entry and self.is_accepted)
        return (is_timed and self.request.place_by) or NEVER

    @property
    def lot(self) -> str:
        """Id of the entry that a stop or take-profit protects; for any other order, its own id."""
        return self.request.protects or self.request.id


class Amendment(Struct, frozen=True):
    """A new quantity and trigger price for a stop at the venue, and the book's order that asks for them."""

    order: RequestedOrder
    quantity: Decimal
    trigger_price: Decimal


class Placed(Struct, eq=False):
    """One order sent to the venue (a placement), with its status and filled quantity."""

    placement: Placement
    order: RequestedOrder
    partner: str
    status: PlacementStatus = "sent"
    venue_orders: tuple[str, ...] = ()
    """Its ids at the venue, the latest last."""
    changes: int = 0
    changed_at: int = 0
    booked: Decimal = ZERO
    """Sum of its trades."""
    stop: RequestedOrder | None = None
    """The stop that is attached to it."""
    is_overtaken: bool = False
    """Whether it is a stop, and the venue has taken another for its order meanwhile. Its loss is then no failure."""

    reported: Decimal = ZERO
    """Quantity that the venue reports as filled."""
    find_at: int = 0
    cancel_at: int = 0
    cancels: int = 0
    unlisted_at: int = 0
    """Since when the lists of open orders have lacked it; 0 if the latest has it."""
    found_at: int = 0
    found_turn: int = 0
    """Time and `ExecutorState.turn` of the latest lookup."""
    amendment: Amendment | None = None
    """What the venue has been asked for, as long as no cancel has followed."""
    altered: OrderReport | None = None
    """The latest report of a resting stop, if that shows other terms than were sent."""
    is_repeated: bool = False
    """Whether it has been sent again under the same id, or may have been before a restart."""
    seems_refused: bool = False
    """Whether it is a stop that may be repeated, and whose answer was not understood. It has failed once a lookup
    misses it, but is still looked up until it can no longer arrive."""

    @property
    def is_unseen(self) -> bool:
        """Whether the order was sent, but the venue has not replied and a lookup has not found it."""
        return self.status == "sent" and self.found_at > self.changed_at

    @property
    def may_be_lost(self) -> bool:
        """Whether this is a stop that was sent, but that the venue has neither confirmed nor shown."""
        return self.placement.order_type == "stop" and self.is_unseen

    @property
    def is_close(self) -> bool:
        """Whether this is a market or immediate-or-cancel order that reduces the position, outside an auction."""
        return self.is_immediate and self.order.role != "entry"

    @property
    def is_lost_close(self) -> bool:
        """Whether this is a market or immediate-or-cancel exit that was sent, but that the venue shows no record of."""
        return self.is_close and (self.is_unseen or self.status == "missing")

    @property
    def is_fallback(self) -> bool:
        """Whether this stop protects the position while the market order that should close it keeps failing."""
        return self.order.is_triggered and self.placement.order_type == "stop"

    @property
    def left(self) -> Decimal:
        """The order's quantity minus the fills that have been booked so far."""
        return self.placement.quantity - self.booked

    @property
    def is_immediate(self) -> bool:
        """Whether the order never rests: it is immediate-or-cancel, or a market order outside an auction."""
        is_market = self.placement.order_type == "market" and not self.is_in_auction
        return is_market or self.placement.time_in_force == "ioc"

    @property
    def lapses_at(self) -> int:
        """When an open immediate-or-cancel order is to be canceled, if the venue does not do that itself."""
        if (self.status, self.placement.time_in_force) != ("open", "ioc"):
            return NEVER
        return self.changed_at + (WATCH_NS if self.is_close else FILL_WITHIN_NS)  # a close keeps the stop out

    @property
    def is_in_auction(self) -> bool:
        """Whether the order is for the opening or the closing auction."""
        return self.placement.is_for_auction

    @property
    def is_steady(self) -> bool:
        """Whether the order is open at the venue, and every fill that the venue has reported for it is booked."""
        return self.status == "open" and self.reported <= self.booked


class VenueLot(Struct):
    """The part of a position that one entry has opened and that is still held."""

    first_price: Decimal
    quantity: Decimal = ZERO


class Sighting(Struct, frozen=True):
    """A fill from the venue's trade list that is not booked yet, with the time at which the executor first saw it."""

    trade: TradeReport
    at: int
    turn: int


class TradedInstrument(Struct):
    """The executor's state for one instrument: its trading rules, position, orders and polling timers."""

    market: Market
    orders: dict[str, RequestedOrder] = {}
    """Open orders, in the order of arrival."""
    ended_stops: dict[str, RequestedOrder] = {}
    """The latest stop orders that have ended. An unlogged or attached placement of theirs may still turn up."""
    live: dict[str, Placed] = {}
    past: dict[str, Placed] = {}
    """The latest placements that have ended or are lost."""
    early_cancels: dict[str, str] = {}
    """Reasons of cancels, by the id of an order that is unknown. A lost order may be repeated behind its cancel."""
    lots: dict[str, VenueLot] = {}
    position: Decimal = ZERO
    cost: Decimal = ZERO
    last_price: Decimal = ZERO
    write_offs: int = 0
    """Number of write-offs so far. It keeps their ids apart."""
    booked: dict[str, int] = {}
    """Ids of recent fills, fees and funding payments, to their times."""
    other: Decimal = ZERO
    """Signed quantity in the account that is its owner's, including what the book has written off."""
    shares: list[tuple[int, Decimal]] = []
    """For funding: the book's share of the account's position, from each of the recent times on."""
    releases: dict[str, ReleaseRequested] = {}
    """Write-offs that are not carried out yet."""
    actions: dict[str, tuple[CorporateActionApplied, int]] = {}
    """Splits and delistings that are not followed yet, each with the `arrival` of the last order before it."""
    opened_at: int = 0
    """When book and venue first agreed. Nothing is placed before."""
    agreed_at: int = 0
    trades_until: int = 0
    funding_until: int = 0
    """Trades and funding are booked up to here. Reads advance both times ahead of the log."""
    may_lack_trades: bool = False
    """Whether a list of trades was reported as incomplete since book and venue agreed. A fill then does not show that
    the earlier ones are booked."""
    has_lost_orders: bool = False
    """Whether an order that the log lacks has been accepted or has filled since the position was last flat."""
    leeway: Decimal = UNLIMITED
    """Largest change of shares without a trade that counts as the owner's: none if the book has held some since it
    last agreed with the venue, and a lot just after a split, since brokers differ in what they do with fractions."""

    calendar: Calendar | None = None
    """Outside its sessions no quote triggers an order, except a stop that cannot rest. The worker sets it."""
    entry_ban: str = ""
    """Why the worker allows no entries in this instrument; empty if it does."""
    failing_since: int = 0
    """Since when the venue has not answered all of a reconciliation's questions about it; 0 if it has."""
    unbooked: dict[str, Sighting] = {}
    client_ids: dict[str, str] = {}
    attributed_at: int = 0
    """Client ids of unknown orders that have traded, by the venue's id, and when the last one was read."""
    is_stale: bool = True
    """Whether trades must be read before the position is relied on."""
    trades_at: int = 0
    traded_at: int = 0
    traded_turn: int = 0
    """Time and `ExecutorState.turn` of the latest list of trades."""
    is_pushed: bool = False
    """Whether the venue has announced a trade since."""
    orders_at: int = 0
    listed_turn: int = -1
    """`ExecutorState.turn` of the latest list of open orders."""
    inherited: set[str] = set()
    """Ids of the entries that an earlier executor has placed."""
    bygone: dict[RequestedOrder, int] = {}
    """Stop orders of those entries that have just ended, to the time of their last search; `NEVER` once it runs."""
    unrecorded: dict[str, Placement] = {}
    """Stops that this process has sent without the log, and has not looked up since."""
    adopted_at: int = 0
    """When an unlogged stop was last found."""
    is_contested: bool = False
    """Whether someone else has traded, canceled a stop or placed an order of the book's. Only `unlogged.py` asks."""
    unreadable_until: int = 0
    """Time up to which entries are rejected, because the adapter did not understand an answer."""
    held: Decimal = ZERO
    held_turn: int = 0
    """The account's holding, and the `ExecutorState.turn` in which it was read."""
    is_counted: bool = False
    """Whether holdings have shown, since the last doubt, that the account still has the whole position."""
    count: Literal["due", "agrees", "differs"] = "due"
    counted_at: int = 0
    """Result and time of the latest count of shares; see `share_count.py`."""
    unexplained: Decimal = ZERO
    """Change of the holding that the last reconciliation found no trade for."""
    quote: Quote | None = None
    quoted_at: int = 0
    first_bid: Decimal | None = None
    """The first bid since the split that is waiting."""
    shortfall: Decimal = ZERO
    """Part of the position that the venue has twice reported not to hold."""
    is_confirmed: bool = False
    """Whether holdings have shown what is left to close, since the start and since an order last vanished."""
    listing: list[OrderReport] = []
    """The latest list of open orders."""
    forgotten: list[OrderReport] | None = None
    """Open orders that an executor has placed and the log lacks. None until the orders are listed."""
    foreign: list[OrderReport] = []
    """The owner's open orders."""
    locked_at: int = 0
    """Since when something that is not listed has locked some of the coins; 0 if nothing does."""
    reported_blocker: str = ""
    """The venue's id of the `blocker` for which an alert has been raised."""

    def placed(self, order: RequestedOrder) -> list[Placed]:
        """Return the unfinished venue orders that carry out one of the book's orders."""
        return [placed for placed in self.live.values() if placed.order is order]

    def known(self, placement: str) -> Placed | None:
        """Return the open or recently ended venue order whose client order id is `placement`, or None."""
        return self.live.get(placement) or self.past.get(placement)

    def unlisted(self, placed: Placed) -> Decimal:
        """Return the quantity that the venue reports as filled, but whose trades it has not yet listed."""
        waiting = (seen.trade for seen in self.unbooked.values() if seen.trade.venue_order in placed.venue_orders)
        return max(placed.reported - placed.booked - total(trade.quantity for trade in waiting), ZERO)

    def doubt(self) -> None:
        """Mark the position as possibly out of date, so that the venue's trades are read before it is used."""
        self.is_stale = True
        self.is_counted = False
        self.trades_at = 0

    def count_again(self) -> None:
        """Require a fresh share count from the broker before any order acts on the position."""
        if self.count == "agrees":
            self.count = "due"

    def seek(self) -> None:
        """Schedule lookups for stops that any executor may have placed during an outage of the log."""
        if not self.market.has_unlogged_stops:
            return

        # The search covers the first series, those that are in use, and any other whose ids have been seen.
        for stop in (each for each in self.orders.values() if each.role == "stop"):
            names = (*self.client_ids.values(), *self.unrecorded)
            seen = (series_of(name) for name in names if stop.is_unlogged(name))
            stop.unsought = list(dict.fromkeys((stop.series(), *stop.unlogged, *seen)))

    def pass_over(self, book: str, placed: Placed) -> None:
        """Mark the client id of a stop that was placed during an outage of the log as used.

        Such ids are numbered in sequence. If `placed` has the next one, the counter advances past all that are known.
        """
        stop = placed.order
        series = series_of(placed.placement.id)
        if stop.is_unlogged(series) and placed.placement.id == stop.unlogged_id(book, series):
            while self.known(stop.unlogged_id(book, series)):
                stop.unlogged[series] = stop.unlogged.get(series, 0) + 1

    def unsought(self) -> list[RequestedOrder]:
        """Return the stops to search for at the venue, because they may have been placed without being logged."""
        stops = (order for order in (*self.orders.values(), *self.bygone) if order.unsought)
        # A stop whose entry has not filled yet cannot have been placed.
        return [
            stop
            for stop in stops
            if stop.lot in self.lots or stop.placements or stop.is_ended or not stop.request.protects
        ]

    def trigger(self, order: RequestedOrder) -> None:
        """Mark a stop or a take-profit as triggered, so that it closes its quantity with a market order.

        Its retry delay is cleared, and the position is checked at the venue again.
        """
        order.is_triggered = True
        order.failures = 0
        order.retry_at = 0
        self.doubt()
        self.count_again()

    def watch(self, order: RequestedOrder, level: Decimal, now: int) -> bool:
        """Return whether a fresh quote has reached `level`, which is an order's trigger or limit price.

        Quotes outside trading hours do not count, except for a stop at a venue that has no stop orders.
        `order.passed_at` records since when the level has been reached. When it is first reached, the position is
        checked at the venue again.
        """
        calendar = None if order.role == "stop" and not self.market.has_stops else self.calendar
        if calendar and any(calendar.opens_at(at) > at for at in (now, self.quoted_at)):
            order.passed_at = 0
            return False

        price = self.price(order.request.side, now)
        if price is None:
            return False
        if not has_reached(order.request, level, price):
            order.passed_at = 0
        elif not order.passed_at:
            order.passed_at = self.quoted_at
            self.doubt()
            self.count_again()
        return bool(order.passed_at)

    def closable(self, side: Side) -> Decimal:
        """Return the quantity that orders on a side can trade without opening a position."""
        if side == "buy" and self.market.kind == "spot":
            return ZERO
        return max((self.position if side == "sell" else -self.position) - self.shortfall, ZERO)

    def price(self, side: Side, now: int) -> Decimal | None:
        """Return the price at which a market order would trade, or None without a fresh quote."""
        if self.quote is None or now - self.quoted_at >= WATCH_NS:
            return None
        return self.quote.ask if side == "buy" else self.quote.bid

    @property
    def listed_at(self) -> int:
        """When the venue's open orders were last fetched, in ns; negative if they must be fetched again at once."""
        return self.orders_at - POLL_NS

    @property
    def blocker(self) -> OrderReport | None:
        """An order of the account's owner that blocks our stop and exit, by opposing them or locking shares."""
        if not (self.foreign and self.position and self.market.is_one_sided):
            return None
        opposed = (order for order in self.foreign if (order.side == "buy") == (self.position > ZERO))
        is_locked = total(order.quantity - order.filled for order in self.foreign) > abs(self.other)
        return next(opposed, self.foreign[0] if is_locked else None)

    @property
    def lost_closers(self) -> list[RequestedOrder]:
        """The book's orders whose market or immediate-or-cancel exit was sent, but cannot be found at the venue."""
        return [placed.order for placed in self.live.values() if placed.is_lost_close]

    @property
    def has_shares(self) -> bool:
        """Whether a corporate action could change the holding. Coins, perpetuals and futures have none."""
        return self.market.kind == "margin"

    @property
    def is_listed(self) -> bool:
        """Whether the venue knows the instrument."""
        return self.market.status != "delisted"

    @property
    def is_reachable(self) -> bool:
        """Whether the venue lists the instrument, and the reconciliation's queries about it are not failing."""
        return self.is_listed and not self.failing_since

    @property
    def is_guarded(self) -> bool:
        """Whether reduce-only keeps closing orders within the book's position, because the owner has none."""
        return self.market.has_reduce_only and not self.other

    @property
    def may_repeat_stop(self) -> bool:
        """Whether a duplicate stop would be harmless, because it could close only its own entry's position."""
        return len(self.lots) == 1 and (self.is_guarded if self.market.has_reduce_only else self.takes_unlogged_stops)

    @property
    def takes_unlogged_stops(self) -> bool:
        """Whether stops may be placed during an outage of the log.

        That requires that a duplicate stop could neither open a position nor sell the account owner's other holdings.
        """
        market = self.market
        owner_has_some = abs(self.other) >= max(market.lot_size, market.min_quantity)
        if market.kind == "spot" and self.last_price:  # fees in the coin leave dust after every round trip
            owner_has_some &= self.other * self.last_price >= market.min_notional

        return market.has_harmless_stops and market.status == "trading" and bool(self.opened_at) and not owner_has_some

    @property
    def has_unknown_closer(self) -> bool:
        """Whether an order of ours that is missing from the log may be open at the venue, and may close the position.

        A second closing order could then reverse the position. The result is False if reduce-only prevents that.
        """
        if self.forgotten is None:  # a list that cannot be read must not keep the position open
            return not (self.is_guarded or self.failing_since)
        return not self.is_guarded and any(self.closable(order.side) for order in self.forgotten)

    @property
    def may_close(self) -> bool:
        """Whether the position is known well enough that a closing order cannot open an opposite one.

        The trade history alone does not prove that, because Interactive Brokers clears it at midnight.
        """
        is_held = self.is_confirmed or self.market.kind == "spot"
        is_known = (self.is_counted or not self.is_stale) and not self.unbooked
        return self.is_guarded or (is_held and is_known and not self.has_unknown_closer)

    @property
    def is_steady(self) -> bool:
        """Whether the position is up to date: all known trades are booked, and no order is in flight or in doubt."""
        return not (self.is_stale or self.unbooked) and all(placed.is_steady for placed in self.live.values())


class VenueMismatch(Struct, frozen=True):
    """Something on which book and venue disagree, and what to do about it."""

    kind: DifferenceKind
    instrument: str
    text: str
    advice: str
    halts: bool = True


class VenueInventory(Struct, frozen=True):
    """Descriptions of the holdings and open orders seen at the venue, divided into the book's and other people's."""

    at: int = 0
    """When the first of its reads was due."""
    books: tuple[str, ...] = ()
    """What is or may be the book's."""
    others: tuple[str, ...] = ()


class CallBackoff(Struct):
    """Failures in a row, and the time until which to wait."""

    failures: int = 0
    until: int = 0
    put_off_at: int = 0
    """Since when every failure has been a rate limit or a busy venue; 0 if the last was not."""


class ExecutorState(Struct):
    """The whole state of the executor, which sends one book's orders to one venue."""

    book: str
    account: AccountSettings
    instruments: dict[str, TradedInstrument]
    strays: dict[str, RequestedOrder] = {}
    """Unanswered orders in instruments of this venue that are not allowed."""
    seen: dict[str, int] = {}
    """Ids of the latest orders, to their `seq`."""
    forgotten_seq: int = 0
    arrivals: int = 0
    balance: Decimal | None = None
    """Expected balance in the book's currency, counting the full cost of positions as paid."""
    payable: list[CorporateActionApplied] = []
    """Corporate actions whose cash the book has counted. The account gets it on a pay date that nobody here knows."""
    day: int = 0
    entries_today: int = 0
    pnl_today: Decimal = ZERO

    started_at: int = 0
    now: int = 0
    asked_at: int = 0
    """When the last command was given. Its answer may describe any moment since."""
    turn: int = 0
    """Number of answers so far. It orders answers that have the same time."""
    outbox: list[Event] = []
    is_read_only: bool = False
    is_stopping: bool = False
    """Whether the process is about to end, and must leave no entry that needs a stop."""
    cut_off_at: int = 0
    """In the copy that works without the log: since when. Otherwise 0."""
    entry_ban: str = ""
    """Why the worker allows no entries; empty if it does."""
    buying_power: Decimal | None = None
    """The broker's latest figure, less the entries that were sent since; None if it states none."""
    buying_power_at: int = 0
    """When it was read; 0 if an order has changed since."""
    paused_at: int = 0
    """When an operator last paused the book."""
    killed_at: int = 0
    """When an operator last pulled the kill switch."""
    pause: CallBackoff = field(default_factory=CallBackoff)
    backoffs: dict[object, CallBackoff] = {}
    throttled_until: int = 0
    """Until when all calls are taken to share a rate limit, because a read or a cancel has met one."""
    queue_until: int = 0
    """Until when reads and entries queue behind a more urgent call that was put off."""
    has_jumped_queue: bool = False
    """Whether the last command went ahead of such a call."""
    markets_at: int = NEVER
    markets_read_at: int = 0
    """When a refusal or a failure calls for the trading filters, and when they were last read."""
    round: list[Command] = []
    round_at: int = 0
    """Reads that the current reconciliation still needs, and when it began."""
    inventory: VenueInventory = VenueInventory()
    failed_reads: int = 0
    skipped: set[str] = set()
    """Failures of the round's next read, and the instruments that the round has given up on."""
    reconcile_at: int = 0
    reconciled_at: int = 0
    differences: dict[VenueMismatch, int] = {}
    """To the number of reconciliations in a row that found them."""

    @property
    def lasting(self) -> list[VenueMismatch]:
        """The mismatches between the book and the venue that the last two or more reconciliations have all found."""
        return [each for each, rounds in self.differences.items() if rounds > 1]

    def is_known_to_fail(self, command: Command) -> bool:
        """Return whether a venue call concerns an instrument that the venue does not list, or whose queries fail."""
        instrument = self.instruments.get(instrument_of(command))
        return instrument is not None and not instrument.is_reachable

    def times_put_off(self, call: type, name: str) -> int:
        """Return how often in a row a call has failed, if the last cause was a rate limit or a busy venue; else 0."""
        backoff = self.backoffs.get((call, name))
        return backoff.failures if backoff and backoff.put_off_at else 0

    def recheck_markets(self, after_ns: int = 0) -> None:
        """Schedule a new fetch of the venue's lot sizes, ticks and minimums, at most `after_ns` after the last one."""
        self.markets_at = min(self.markets_at, self.markets_read_at + after_ns)

    def again_at(self, since: int) -> int:
        """Return when to poll the venue again for something that has been pending since `since`, in ns.

        The wait is half of the time that it has been pending, but at least half a second and at most `POLL_NS`.
        """
        return self.now + min(max((self.now - since) // 2, NS_PER_S // 2), POLL_NS)
