"""The executor's records of the book's orders and of their placements at the venue, and their client order ids.

In each record, the first group of fields follows from the log, and is written in `apply.py`. The second group holds
timers and what the venue last said. A restart loses these, and their defaults mean "ask now".

An *unlogged* stop is one that was sent during an outage of the log; see `unlogged.py`. Its client order id has four
sections: the stop order, the executor that sent it, a running number and a checksum. The first two are its *series*.
"""

from decimal import Decimal

from msgspec import Struct

from quorum.agents.executor.constants import FAST_POLL_NS
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO
from quorum.schemas.base import NS_PER_S, derived_id
from quorum.schemas.events.execution import OrderRequested, OrderRole
from quorum.schemas.events.placements import PlacementStatus
from quorum.schemas.venue import OrderReport, Placement

_IOC_ENTRY_LIFETIME_NS = 5 * NS_PER_S
"""An entry at the market gets this long to fill at a venue without immediate-or-cancel orders."""
_SENDER_SECTION_START = 10
_NUMBER_SECTION_START = 18
_CHECKSUM_SECTION_START = 24
"""The sections of a client order id start at these characters."""


def with_checksum(book: str, client_id: str) -> str:
    """Return a client order id with its last 8 digits replaced by a checksum that depends on the book's name."""
    return (
        client_id[:_CHECKSUM_SECTION_START]
        + derived_id(client_id[:_CHECKSUM_SECTION_START], book, 0)[_CHECKSUM_SECTION_START:]
    )


def is_order_of_book(book: str, client_id: str) -> bool:
    """Return whether an order is the book's and not the account owner's. This works even if the log has lost it."""
    return with_checksum(book, client_id) == client_id


def series_of(client_id: str) -> str:
    """Return the prefix that an unlogged stop's id shares with the others of the same stop order and executor."""
    return client_id[:_NUMBER_SECTION_START]


class RequestedOrder(Struct, eq=False):
    """An order that the book has requested, with its progress. It may take several placements at the venue."""

    request: OrderRequested
    role: OrderRole
    """The role follows from what the order can do, not from its label: whatever may open a position is an entry."""
    arrival_number: int
    """Orders are numbered as they reach the executor."""
    filled: Decimal = ZERO
    placement_count: int = 0
    used_ids_by_series: dict[str, int] = {}
    """This counts the client order ids that unlogged placements of a stop have used up."""
    is_accepted: bool = False
    has_reached_venue: bool = False
    is_ended: bool = False
    cancel_reason: str = ""
    """This is empty unless the order is to be canceled."""
    last_venue_reason: str = ""
    """This is what the venue said about the latest placement."""
    is_triggered: bool = False
    """Whether a stop or take-profit now closes at market. Set ahead of the log when the executor sees the trigger."""
    undelivered_tries: int = 0
    """This counts the placements in a row that were lost or, since the last restart, were throttled or too late."""

    failures: int = 0
    refusals_while_closed: int = 0
    """The venue has refused this stop so often outside trading hours. These are no `failures`."""
    retry_at: int = 0
    level_reached_at: int = 0
    """The price has been at or beyond the trigger, or an exit's limit, since this time; 0 if it is not."""
    retry_resting_at: int = 0
    """A triggered stop may next try to rest at this time. `retry_at` times its market order, so neither waits."""
    deferred_cancel_reason: str = ""
    """This is the reason of a cancel that waits, because the order is the last stop of an open position."""
    has_alerted_too_small: bool = False
    """Whether the operator has been told that the position is too small for this order to close."""
    has_alerted_inactive: bool = False
    """Whether the operator has been told that the venue lists this order as inactive."""
    has_alerted_unprotected: bool = False
    """Whether the operator has been told that the holding which this stop protects has none at the venue."""
    has_alerted_past_cutoff: bool = False
    """Whether the operator has been told that it is too late to take this order out of its auction."""
    skips_auction: bool = False
    """Whether a price ahead of its auction has ruled an entry out. It is judged again at its `place_from`."""
    lacks_buying_power: bool = False
    """Whether the buying power was too low for an entry when that was last sized."""
    stops_lifted_until: int = 0
    """In a one-sided market, the position's stops stay off the venue for this add until then; 0 before they leave."""
    series_to_search: list[str] = []
    """In each of these series, the venue may have an unlogged placement of this stop under the next id."""

    def unlogged_series(self, sender: int = 0) -> str:
        """Return the prefix of the client ids for this stop when it is placed during an outage of the log.

        Each executor has a prefix of its own. `sender` is its start time, or 0 for the executor that placed the entry.
        """
        # The prefix is the id's first two sections, each cut from a hash. The first is the same for all executors, so
        # that each can tell which stop order an id belongs to. The second tells the executors apart.
        order_hash = derived_id(self.request.id, "unlogged", 0)
        sender_hash = derived_id(self.request.id, "unlogged", sender)
        order_section = order_hash[:_SENDER_SECTION_START]
        sender_section = sender_hash[_SENDER_SECTION_START:_NUMBER_SECTION_START]
        return order_section + sender_section

    def next_unlogged_id(self, book: str, series: str) -> str:
        """Return the next unused client id with this prefix, for a stop placed during an outage of the log."""
        return with_checksum(book, f"{series}{self.used_ids_by_series.get(series, 0):06x}")

    def attached_stop_id(self, book: str) -> str:
        """Return the client order id that this stop has when it is sent attached to its entry order."""
        return with_checksum(book, derived_id(self.request.id, "attached", 0))

    def matches_unlogged_id(self, client_id: str) -> bool:
        """Return whether a client order id is one that this stop would get during an outage of the log."""
        return self.role == "stop" and client_id.startswith(self.unlogged_series()[:_SENDER_SECTION_START])

    @property
    def remaining(self) -> Decimal:
        """The quantity that may still fill."""
        return max(self.request.quantity - self.filled, ZERO)

    @property
    def is_wanted(self) -> bool:
        """Whether the order has neither ended nor been marked for canceling."""
        return not (self.is_ended or self.cancel_reason)

    @property
    def may_rest(self) -> bool:
        """Whether this stop may be placed at the venue as a stop order.

        A triggered stop closes at market. A stop order still protects the position while that fails, but cannot be
        placed while the price is past its trigger.
        """
        is_price_past_trigger = self.level_reached_at != 0
        return not (self.is_triggered and is_price_past_trigger)

    @property
    def is_market_exit(self) -> bool:
        """Whether this is a market order to reduce the position. Stops and take-profits do not count."""
        return self.role == "exit" and self.request.order_type == "market"

    @property
    def is_limit_exit(self) -> bool:
        """Whether this is a limit order to reduce the position. Stops and take-profits do not count."""
        return self.role == "exit" and self.request.order_type == "limit"

    @property
    def send_deadline(self) -> int:
        """The time by which this entry must be sent to the venue, or `NEVER`.

        A closing order that is being sent has none. Nor has an accepted stop entry, which waits for its trigger.
        """
        awaits_trigger = self.request.is_stop_entry and self.is_accepted
        if self.role != "entry" or awaits_trigger:
            return NEVER
        return self.request.place_by or NEVER

    @property
    def lot_id(self) -> str:
        """The id of the entry that a stop or take-profit protects; for any other order, its own id."""
        return self.request.protects or self.request.id


class Amendment(Struct, frozen=True):
    """A new quantity and trigger price for a stop at the venue, and the book's order that asks for them."""

    order: RequestedOrder
    quantity: Decimal
    trigger_price: Decimal


class TrackedPlacement(Struct, eq=False):
    """One order that was sent to the venue, with its status and its fills. `life.py` explains the statuses."""

    params: Placement
    """This is what was sent: the client order id, the side, the quantity and the prices."""
    order: RequestedOrder
    """This is the book's order that the placement carries out."""
    oco_partner_id: str
    """This is the client order id of the other half of an OCO order, or empty."""
    status: PlacementStatus = "sent"
    venue_order_ids: tuple[str, ...] = ()
    """The venue has given it these ids, the latest last. A stop may get a new one when it triggers."""
    change_count: int = 0
    changed_at: int = 0
    booked_quantity: Decimal = ZERO
    """This is the sum of its trades that are in the log."""
    attached_stop: RequestedOrder | None = None
    is_superseded: bool = False
    """Whether the venue has taken another stop for the same order meanwhile. Losing this one is then no failure."""

    reported_filled: Decimal = ZERO
    """The venue's order reports show this quantity as filled. Its trades may be listed later."""
    next_lookup_at: int = 0
    next_cancel_at: int = 0
    cancels_sent: int = 0
    absent_from_open_orders_since: int = 0
    """The venue's lists of open orders have lacked it since this time; 0 if the latest has it."""
    looked_up_at: int = 0
    lookup_answer_number: int = 0
    """The latest lookup was sent at that time, and had this `ExecutorState.answer_number`."""
    expires_at: int = NEVER
    """The venue will end this stop by itself at this time."""
    pending_amendment: Amendment | None = None
    """The venue has been asked for this amendment, and no cancel has followed."""
    altered_report: OrderReport | None = None
    """This is the latest report of a resting stop, if that shows another quantity or trigger than was sent."""
    is_resent: bool = False
    """Whether it has been sent again under the same id, or may have been before a restart."""
    seems_rejected: bool = False
    """Whether it is a stop that may be repeated, and whose answer was not understood. It has failed once a lookup
    misses it, but is still looked up until it can no longer arrive."""

    @property
    def is_missed_by_lookup(self) -> bool:
        """Whether the order was sent, but the venue has not replied and a lookup has not found it."""
        return self.status == "sent" and self.looked_up_at > self.changed_at

    @property
    def is_possibly_lost_stop(self) -> bool:
        """Whether this is a stop that was sent, but that the venue has neither confirmed nor shown."""
        return self.params.order_type == "stop" and self.is_missed_by_lookup

    @property
    def is_immediate_close(self) -> bool:
        """Whether this is a market or immediate-or-cancel order that reduces the position, outside an auction."""
        return self.is_immediate and self.order.role != "entry"

    @property
    def is_possibly_lost_close(self) -> bool:
        """Whether this is a market or immediate-or-cancel exit that was sent, but that the venue shows no record of."""
        return self.is_immediate_close and (self.is_missed_by_lookup or self.status == "missing")

    @property
    def is_fallback_stop(self) -> bool:
        """Whether this stop protects the position while the market order that should close it keeps failing."""
        return self.order.is_triggered and self.params.order_type == "stop"

    @property
    def remaining(self) -> Decimal:
        """The order's quantity minus the fills that have been booked so far."""
        return self.params.quantity - self.booked_quantity

    @property
    def is_immediate(self) -> bool:
        """Whether the order never rests: it is immediate-or-cancel, or a market order outside an auction."""
        is_market = self.params.order_type == "market" and not self.is_in_auction
        return is_market or self.params.time_in_force == "ioc"

    @property
    def ioc_expires_at(self) -> int:
        """When an open immediate-or-cancel order is to be canceled, if the venue does not do that itself."""
        if self.status != "open" or self.params.time_in_force != "ioc":
            return NEVER
        # A closing order gets less time, because the position's stop is off the venue while it is open.
        return self.changed_at + (FAST_POLL_NS if self.is_immediate_close else _IOC_ENTRY_LIFETIME_NS)

    @property
    def is_in_auction(self) -> bool:
        """Whether the order is for the opening or the closing auction."""
        return self.params.is_for_auction

    @property
    def is_open_and_booked(self) -> bool:
        """Whether the order is open at the venue, and every fill that the venue has reported for it is booked."""
        return self.status == "open" and self.reported_filled <= self.booked_quantity
