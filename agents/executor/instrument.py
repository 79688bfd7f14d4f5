"""The executor's state for one instrument. Times are in ns by the local clock.

The *owner* is the person whose account the book trades in. The owner may hold and trade the same instrument, so the
account's *holding* is the book's position plus the owner's holding. A *one-sided* market takes no buy and sell at once.

The first group of fields follows from the log, and is written in `apply.py` and `booking.py`. The second group holds
timers and what the venue last said. A restart loses these, and their defaults mean "ask now".
"""

from decimal import Decimal
from typing import Literal, NamedTuple

from msgspec import Struct

from quorum.agents.executor.constants import POLL_NS
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement, series_of
from quorum.ledger.money import UNLIMITED, ZERO, total
from quorum.market.calendar import Calendar
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import ReleaseRequested, Side
from quorum.schemas.venue import Market, OrderReport, Placement, Quote, TradeReport


def backed_quantity(position: Decimal, holding: Decimal) -> Decimal:
    """Return how much of a signed `position` the account's signed `holding` covers, without a sign."""
    return max(min(abs(position), holding if position > ZERO else -holding), ZERO)


class VenueLot(Struct):
    """The quantity that one entry has opened and that is still held."""

    first_fill_price: Decimal
    quantity: Decimal = ZERO
    is_taken_over: bool = False
    """Whether it was the owner's holding, and not bought by the book."""


class UnbookedTrade(Struct, frozen=True):
    """A fill from the venue's trade list that is not in the log yet, and when the executor first read it."""

    trade: TradeReport
    read_at: int
    answer_number: int


class PendingAction(NamedTuple):
    """A split or a delisting that the book has applied, and the executor has not yet."""

    action: CorporateActionApplied
    last_arrival_number: int
    """Orders up to this `arrival_number` came before the action, and so are in old shares."""


class FundingFraction(NamedTuple):
    """The book's fraction of the account's perpetual position, and so of its funding, from some time on."""

    starts_at: int
    fraction: Decimal


class TradedInstrument(Struct):
    """The executor's state for one instrument: its trading rules, position, orders and polling timers."""

    market: Market
    orders: dict[str, RequestedOrder] = {}
    """These are the book's working orders by id, in the order of arrival."""
    ended_stops: dict[str, RequestedOrder] = {}
    """These are the latest stop orders to have ended. An unlogged or attached placement of theirs may still turn up."""
    working_placements: dict[str, TrackedPlacement] = {}
    """These placements, by client order id, may still trade or have trades to book."""
    ended_placements: dict[str, TrackedPlacement] = {}
    """These are the latest placements that have ended or are lost."""
    early_cancel_reasons: dict[str, str] = {}
    """These cancels, by order id, came before their order. A lost order may be published again behind its cancel."""
    lots: dict[str, VenueLot] = {}
    """The key is the id of the entry."""
    position: Decimal = ZERO
    cost: Decimal = ZERO
    last_price: Decimal = ZERO
    repriced_at: int = 0
    """The latest fill or split was at this time. An earlier price is not about the present position."""
    write_off_count: int = 0
    """The count keeps the ids of write-offs apart."""
    booked_at_by_event_id: dict[str, int] = {}
    """Recent fills, fees and funding payments are remembered, so that none is booked twice."""
    owner_holding: Decimal = ZERO
    """This signed quantity in the account is its owner's. It includes what the book has written off."""
    funding_fractions: list[FundingFraction] = []
    """These are the recent changes, oldest first."""
    pending_write_offs: dict[str, ReleaseRequested] = {}
    pending_actions: dict[str, PendingAction] = {}
    first_reconciled_at: int = 0
    """A reconciliation first found book and venue in agreement at this time. Nothing is placed before."""
    last_reconciled_at: int = 0
    trades_booked_until: int = 0
    funding_booked_until: int = 0
    """Reads advance both times ahead of the log."""
    may_lack_trades: bool = False
    """Whether a list of trades was reported as incomplete since book and venue agreed. A fill then does not show that
    the earlier ones are booked."""
    has_lost_orders: bool = False
    """Whether an order that the log lacks has been accepted or has filled since the position was last flat."""
    split_suspicion_threshold: Decimal = UNLIMITED
    """A larger change of the account's shares without a trade suggests a split; a smaller one is the owner's. It is 0
    if the book has held shares since it last agreed with the venue, and one lot size just after a split, since brokers
    differ in what they do with fractions."""

    calendar: Calendar | None = None
    """Outside its sessions no quote triggers an order, except a stop that cannot rest. The worker sets it."""
    entry_ban: str = ""
    """This says why the worker allows no entries in this instrument; it is empty if it does."""
    reads_failing_since: int = 0
    """Since this time, the venue has failed some read of each reconciliation for this instrument; 0 if it has not."""
    unbooked_trades: dict[str, UnbookedTrade] = {}
    """The key is the id that the fill's event will have."""
    client_id_by_venue_id: dict[str, str] = {}
    """This has the orders that are open or have traded, but match no placement."""
    client_id_read_at: int = 0
    is_position_stale: bool = True
    """Whether trades must be read before the position is relied on."""
    next_trades_read_at: int = 0
    trades_read_at: int = 0
    trades_answer_number: int = 0
    """The latest list of trades had this `ExecutorState.answer_number`."""
    has_announced_trade: bool = False
    """Whether the venue's stream has announced a trade since that list."""
    next_orders_read_at: int = 0
    orders_answer_number: int = -1
    """The latest list of open orders had this `ExecutorState.answer_number`."""
    inherited_lot_ids: set[str] = set()
    """An earlier executor has placed these entries."""
    final_search_at_by_stop: dict[RequestedOrder, int] = {}
    """An ended stop of an inherited lot is searched for once more at this time; `NEVER` once that search runs."""
    stops_sent_without_log: dict[str, Placement] = {}
    """This process has sent these stops, by client order id, and has not looked them up since."""
    stop_adopted_at: int = 0
    """At this time, a stop that the log lacked was last found at the venue and logged."""
    has_someone_else_acted: bool = False
    """Whether someone else has traded, canceled a stop or placed an order of the book's. Only `unlogged.py` asks."""
    unreadable_ban_until: int = 0
    """Entries are rejected until this time, because the adapter did not understand an answer."""
    account_holding: Decimal = ZERO
    """The venue last reported this signed quantity for the whole account."""
    holdings_answer_number: int = 0
    """That report had this `ExecutorState.answer_number`."""
    do_fresh_holdings_cover_position: bool = False
    """Whether holdings have shown, since the position last became stale, that the account still has all of it."""
    share_count_status: Literal["due", "agrees", "differs"] = "due"
    """This says how the broker's number of shares compares with the book's; see `share_count.py`."""
    shares_counted_at: int = 0
    unexplained_change: Decimal = ZERO
    """The last reconciliation found no trade for this change of the account's holding."""
    quote: Quote | None = None
    """This is the venue's latest price. `prices.py` says whether it may be acted on."""
    quote_read_at: int = 0
    priced_at: int = 0
    """The venue says that the price is of this time."""
    first_bid_after_split: Decimal | None = None
    """This is set only while the split is pending."""
    shortfall: Decimal = ZERO
    """The venue has twice reported that the account lacks this much of the position."""
    is_closable_quantity_known: bool = False
    """Whether holdings have shown what is left to close, since the start and since an order last vanished."""
    venue_open_orders: list[OrderReport] = []
    """This is the venue's latest list, with the owner's orders."""
    orders_missing_from_log: list[OrderReport] | None = None
    """An executor has placed these open orders, but the log lacks them. It is None until open orders are read."""
    owner_orders: list[OrderReport] = []
    coins_reserved_by_unknown_since: int = 0
    """Since this time, something that is no listed order has locked some of the coins; 0 if nothing does."""
    alerted_blocking_order_id: str = ""
    """An alert has been raised for the `blocking_owner_order` with this id at the venue."""
    has_alerted_day_stops: bool = False
    """Whether the operator has been told that the venue takes stops only as day orders."""

    def placements_of(self, order: RequestedOrder) -> list[TrackedPlacement]:
        """Return the working placements that carry out one of the book's orders."""
        return [placement for placement in self.working_placements.values() if placement.order is order]

    def find_placement(self, client_id: str) -> TrackedPlacement | None:
        """Return the working or recently ended placement with this client order id, or None."""
        return self.working_placements.get(client_id) or self.ended_placements.get(client_id)

    def filled_without_trades(self, placement: TrackedPlacement) -> Decimal:
        """Return the quantity that the venue reports as filled, but whose trades it has not yet listed."""
        unbooked_quantity = total(
            unbooked.trade.quantity
            for unbooked in self.unbooked_trades.values()
            if unbooked.trade.venue_order in placement.venue_order_ids
        )
        return max(placement.reported_filled - placement.booked_quantity - unbooked_quantity, ZERO)

    def mark_position_stale(self) -> None:
        """Mark the position as possibly out of date, so that the venue's trades are read before it is used."""
        self.is_position_stale = True
        self.do_fresh_holdings_cover_position = False
        self.next_trades_read_at = 0

    def schedule_split_check(self) -> None:
        """Have the broker's number of shares read, to rule out a split, before any order acts on the position.

        A count that is known to differ keeps that status, which already holds up orders.
        """
        if self.share_count_status == "agrees":
            self.share_count_status = "due"

    def schedule_stop_search(self) -> None:
        """Schedule lookups for the stops that any executor may have placed during an outage of the log.

        Such a stop's client id is a prefix, its *series*, and a running number. Each executor has its own series for
        each stop order. This lists, for each stop order, the series whose next id is to be looked up.
        """
        if not self.market.has_unlogged_stops:
            return

        for order in self.orders.values():
            if order.role == "stop":
                # The series of the executor that placed the entry can be derived. Others are known only from their ids.
                client_ids = (*self.client_id_by_venue_id.values(), *self.stops_sent_without_log)
                observed = (series_of(client_id) for client_id in client_ids if order.matches_unlogged_id(client_id))
                all_series = (order.unlogged_series(), *order.used_ids_by_series, *observed)
                order.series_to_search = list(dict.fromkeys(all_series))

    def use_up_unlogged_id(self, book: str, placement: TrackedPlacement) -> None:
        """Mark the client id of a stop that was placed during an outage of the log as used.

        Such an id is a prefix, its *series*, and a running number. If the placement has the next id of its series, the
        number advances to the first id that no known placement has. For any other placement, nothing changes.
        """
        stop = placement.order
        series = series_of(placement.params.id)
        has_next_id = stop.matches_unlogged_id(series) and placement.params.id == stop.next_unlogged_id(book, series)
        if has_next_id:
            while self.find_placement(stop.next_unlogged_id(book, series)):
                stop.used_ids_by_series[series] = stop.used_ids_by_series.get(series, 0) + 1

    def stops_to_search_for(self) -> list[RequestedOrder]:
        """Return the stops to search for at the venue, because they may have been placed without being logged."""
        stops = []
        for stop in (*self.orders.values(), *self.final_search_at_by_stop):
            if stop.series_to_search:  # some prefixes of its client ids have yet to be tried
                # A stop whose entry has not filled yet, and so has no lot, cannot have been placed. But if the stop has
                # been sent before or has ended, the lot may be missing because it is closed already.
                belongs_to_entry = bool(stop.request.protects)  # the entry's id, or empty
                awaits_entry_fill = belongs_to_entry and stop.lot_id not in self.lots
                if not awaits_entry_fill or stop.placement_count > 0 or stop.is_ended:
                    stops.append(stop)
        return stops

    def mark_triggered(self, order: RequestedOrder) -> None:
        """Mark a stop or a take-profit as triggered, so that it closes its quantity with a market order.

        Its retry delay is cleared. The venue's trades are read first, in case a resting order has filled already, and
        so is its number of shares, in case the price has only moved because of a split.
        """
        order.is_triggered = True
        order.failures = 0
        order.retry_at = 0
        self.mark_position_stale()
        self.schedule_split_check()

    def closable_quantity(self, side: Side) -> Decimal:
        """Return the quantity that orders on a side can trade without opening a position.

        That is the position, less the `shortfall` that the venue reports as missing from the account.
        """
        if side == "buy" and self.market.kind == "spot":  # a spot position is never short
            return ZERO
        return max((self.position if side == "sell" else -self.position) - self.shortfall, ZERO)

    def is_closed(self, now: int) -> bool:
        """Return whether the instrument has trading hours, and `now` is outside them."""
        return self.calendar is not None and not self.calendar.is_open(now)

    def awaits_open(self, now: int) -> bool:
        """Return whether nothing can trade before the next open. Coins trade on, whatever hours the book gives them."""
        return self.market.kind in ("margin", "future") and self.is_closed(now)

    def protects_holding(self, stop: RequestedOrder) -> bool:
        """Return whether a stop would sell what the book has taken over from the account's owner."""
        lots = (lot for lot_id, lot in self.lots.items() if stop.request.protects in ("", lot_id))
        return any(lot.is_taken_over for lot in lots)

    @property
    def orders_read_at(self) -> int:
        """When the venue's open orders were last read; negative if they must be read again at once."""
        # Each read schedules the next one `POLL_NS` later. Setting that time to 0 forces a read.
        return self.next_orders_read_at - POLL_NS

    @property
    def blocking_owner_order(self) -> OrderReport | None:
        """An order of the account's owner for which the venue would reject our stop and exit, or None."""
        if not self.owner_orders or self.position == ZERO or not self.market.is_one_sided:
            return None

        # An order in the position's direction opposes our closing orders, and the venue takes only one side at a time.
        for order in self.owner_orders:
            if (order.side == "buy") == (self.position > ZERO):
                return order

        # Closing orders for more than the owner's holding lock some of the book's shares.
        locked_quantity = total(order.quantity - order.filled for order in self.owner_orders)
        return self.owner_orders[0] if locked_quantity > abs(self.owner_holding) else None

    @property
    def orders_with_lost_close(self) -> list[RequestedOrder]:
        """The book's orders whose market or immediate-or-cancel exit was sent, but cannot be found at the venue."""
        return [placement.order for placement in self.working_placements.values() if placement.is_possibly_lost_close]

    @property
    def has_shares(self) -> bool:
        """Whether these are shares, which a corporate action can change. A stock market has the kind `margin`."""
        return self.market.kind == "margin"

    @property
    def is_listed_at_venue(self) -> bool:
        """Whether the venue has not delisted the instrument."""
        return self.market.status != "delisted"

    @property
    def is_reachable(self) -> bool:
        """Whether the venue lists the instrument, and the reconciliation's queries about it are not failing."""
        return self.is_listed_at_venue and self.reads_failing_since == 0

    @property
    def can_rely_on_reduce_only(self) -> bool:
        """Whether reduce-only keeps closing orders within the book's position, because the owner has none."""
        return self.market.has_reduce_only and self.owner_holding == ZERO

    @property
    def is_duplicate_stop_harmless(self) -> bool:
        """Whether a duplicate stop would be harmless, because it could close only its own entry's position."""
        if len(self.lots) != 1:  # with several lots, a duplicate could close another entry's
            return False
        return self.can_rely_on_reduce_only if self.market.has_reduce_only else self.are_stops_limited_to_book_position

    @property
    def are_stops_limited_to_book_position(self) -> bool:
        """Whether even a stop for more than the book's position could not reverse it or sell the owner's holding.

        That is so if the venue lets stops close only what the account holds, and the owner holds nothing tradable.
        """
        market = self.market
        owner_has_holding = abs(self.owner_holding) >= max(market.lot_size, market.min_quantity)
        if market.kind == "spot" and self.last_price != ZERO:  # fees in the coin leave dust after every round trip
            owner_has_holding &= self.owner_holding * self.last_price >= market.min_notional

        # The owner's holding is known only from the first reconciliation on.
        is_trading_and_reconciled = market.status == "trading" and self.first_reconciled_at != 0
        venue_caps_stops_at_holding = market.has_harmless_stops  # by reduce-only, or by locking the shares or coins
        return venue_caps_stops_at_holding and is_trading_and_reconciled and not owner_has_holding

    @property
    def may_have_unknown_closing_order(self) -> bool:
        """Whether an order of ours that is missing from the log may be open at the venue, and may close the position.

        A second closing order could then reverse the position. The result is False if reduce-only prevents that.
        """
        if self.can_rely_on_reduce_only:
            return False
        if self.orders_missing_from_log is None:  # the open orders have not been read yet
            return self.reads_failing_since == 0  # a list that cannot be read must not keep the position open
        return any(self.closable_quantity(report.side) > ZERO for report in self.orders_missing_from_log)

    @property
    def can_rely_on_position(self) -> bool:
        """Whether the position is known well enough that a closing order cannot open an opposite one."""
        if self.can_rely_on_reduce_only:  # the venue itself prevents that
            return True

        # The account's holdings must have shown the position at least once: the trade history alone is not enough,
        # because Interactive Brokers clears it at midnight. Spot needs no proof, as it cannot sell more than is there.
        was_confirmed_once = self.is_closable_quantity_known or self.market.kind == "spot"

        # If trades may have been missed since then, holdings must have been read again, and must still cover it.
        is_still_valid = self.do_fresh_holdings_cover_position or not self.is_position_stale
        is_current = is_still_valid and not self.unbooked_trades
        return was_confirmed_once and is_current and not self.may_have_unknown_closing_order

    @property
    def is_up_to_date(self) -> bool:
        """Whether the position is up to date: all known trades are booked, and no order is in flight or in doubt."""
        if self.is_position_stale or self.unbooked_trades:
            return False
        return all(placement.is_open_and_booked for placement in self.working_placements.values())
