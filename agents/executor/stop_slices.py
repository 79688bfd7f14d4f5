"""Makes a stop rest at the venue with the right quantity, as its entry fills and its position shrinks.

A stop is enlarged by an additional order at the venue, a *slice*, and not replaced. So what is protected stays so.
"""

from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.executor.calls import PlannedOrder, Priority, VenueCall
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import Amendment, RequestedOrder, TrackedPlacement
from quorum.agents.executor.overlap import (
    after_fresh_reads,
    blocked_by_entries_until,
    closing_placements,
    resend_if_safe,
    reserves_position,
    unreserved_quantity,
)
from quorum.agents.executor.protective_orders import ProtectiveOrder, is_stop_replacement_blocked, tradable_quantity
from quorum.agents.executor.state import ExecutorState
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, floor_to_step, total
from quorum.ledger.order_states import PROTECTIVE
from quorum.schemas.base import NS_PER_S
from quorum.schemas.venue import Market

MAX_SLICES = 3
"""A stop has up to this many slices while its entry is filling, and one more afterwards. Binance allows five stop
orders per spot market."""
MIN_GROWTH = Decimal("0.1")
"""A slice is taken down only for one that is larger by this fraction, since nothing protects it in between."""


def resting_stop_calls(
    state: ExecutorState, instrument: TradedInstrument, stop: ProtectiveOrder, oco_candidates: list[ProtectiveOrder]
) -> Iterator[VenueCall]:
    """Yield the venue calls that make a stop rest at the venue with its right quantity.

    A stop is enlarged by an additional order, a slice, so that what is protected stays protected. A new slice may form
    an OCO order with a take-profit among `oco_candidates`.
    """
    market = instrument.market
    slices, replaced, lost = _slices_of(instrument, stop.order)
    yield from _resend_lost_and_cancel_mispriced(instrument, stop, state.now)

    uncovered = stop.quantity - total(placement.remaining for placement in slices)  # negative if too much rests
    if uncovered >= ZERO:
        uncovered = floor_to_step(uncovered, market.lot_size)
        if uncovered == ZERO:  # less than one lot size is missing, as for a stop in an older, finer lot size
            return
    uncovered = min(uncovered, market.max_quantity or uncovered)

    # An existing slice is resized if too much rests, or if the venue would take no further slice of this size.
    has_max_slices = _has_max_slices(state, instrument, stop.order, len(slices))
    if uncovered < ZERO or has_max_slices or tradable_quantity(instrument, uncovered, stop.trigger_price) == ZERO:
        yield from _resize_smallest_slice(instrument, stop, slices, uncovered)
        return

    # A new slice must fit into the position beside the other closing orders. It may overlap replaced and lost slices.
    order = stop.order
    overlapped = replaced + lost
    overlapped_quantity = total(placement.remaining for placement in overlapped)
    if uncovered > unreserved_quantity(instrument, order.request.side) + overlapped_quantity:
        return

    # A triggered stop closes at the market, but rests again while that order keeps failing. Each has its own timer.
    retry_at = order.retry_resting_at if order.is_triggered else order.retry_at
    due_at = max(retry_at, _repeat_lost_stop_at(lost), blocked_by_entries_until(instrument))
    call = VenueCall(Priority.PROTECT, _plan_slice(market, stop, oco_candidates, uncovered), due_at)
    if any(placement.status == "open" for placement in overlapped):  # the old stop may have filled
        yield from after_fresh_reads(state, instrument, call)
    else:
        yield call


class _Slices(NamedTuple):
    """The protective orders at the venue for one lot, by whether they count towards its stop's quantity."""

    covering: list[TrackedPlacement]
    replaced: list[TrackedPlacement]
    lost: list[TrackedPlacement]


def _slices_of(instrument: TradedInstrument, stop: RequestedOrder) -> _Slices:
    """Return the protective orders at the venue for a stop's lot, in three groups.

    The `covering` ones count towards the stop's quantity, so that less is left to place. The `replaced` and the `lost`
    ones do not: a new slice may be sent for the same quantity.
    """
    placements = [
        placement
        for placement in closing_placements(instrument, stop.request.side)
        if placement.order.role in PROTECTIVE and placement.order.lot_id == stop.lot_id
        if reserves_position(instrument, placement)  # leaves out a lost market order that may overlap the stops
    ]

    # Under reduce-only, two stops cannot reverse the position. So a moved stop need not wait for the old one's cancel.
    may_overlap_old_stop = bool(stop.request.replaces) and instrument.can_rely_on_reduce_only
    slices = _Slices(covering=[], replaced=[], lost=[])
    for placement in placements:
        if may_overlap_old_stop and placement.order is not stop:
            slices.replaced.append(placement)
        elif (
            placement.is_possibly_lost_stop and instrument.is_duplicate_stop_harmless
        ):  # if it turns up, one slice is canceled
            slices.lost.append(placement)
        else:
            slices.covering.append(placement)
    return slices


def _has_max_slices(state: ExecutorState, instrument: TradedInstrument, stop: RequestedOrder, slice_count: int) -> bool:
    """Return whether a stop that rests at the venue as `slice_count` orders may get no further one."""
    # During an outage of the log, a stop at a broker that fences off other executors is never canceled to be resized.
    # It can only grow by further orders, so it may have any number.
    if state.log_outage_since != 0 and instrument.market.has_fence:
        return False

    # One extra slice is allowed once the entry has ended, since only then is the stop's final quantity known.
    entry_id = stop.lot_id  # a lot has the id of the entry that opened it
    is_entry_working = entry_id in instrument.orders
    return slice_count >= (MAX_SLICES if is_entry_working else MAX_SLICES + 1)


def _resize_smallest_slice(
    instrument: TradedInstrument, stop: ProtectiveOrder, slices: list[TrackedPlacement], change: Decimal
) -> Iterator[VenueCall]:
    """Yield the call that changes a stop's quantity by the signed `change`, through the smallest of its `slices`.

    The slices are the orders at the venue that protect the stop's lot. Some may belong to an earlier stop that this one
    replaces. The smallest is amended if possible. Otherwise it is canceled, and a later step places it in its new size.
    """
    # The quantities are reliable only while all slices rest at the venue, and their fills are booked.
    if not slices or not all(placement.is_open_and_booked for placement in slices):
        return

    # A slice that must never be canceled is chosen only if there is no other.
    smallest = min(slices, key=lambda placement: (placement.next_cancel_at == NEVER, placement.remaining))
    new_quantity = tradable_quantity(instrument, max(smallest.remaining + change, ZERO), stop.trigger_price)

    # An excess is always removed. But a cancel leaves a slice's quantity unprotected for a moment, so it is enlarged
    # only for a notable gain, and only if the venue would take a new stop.
    is_notable_gain = new_quantity >= smallest.remaining * (1 + MIN_GROWTH)
    if change >= ZERO and (not is_notable_gain or is_stop_replacement_blocked(instrument)):
        return

    # An amendment takes effect at once, so it must not make the closing orders add up to more than the position.
    fits_position = change <= max(unreserved_quantity(instrument, stop.order.request.side), ZERO)
    is_slice_of_this_stop = smallest.order is stop.order
    may_amend = new_quantity > ZERO and is_slice_of_this_stop and fits_position
    amendment = Amendment(stop.order, new_quantity, stop.trigger_price) if may_amend else None
    yield VenueCall(Priority.CANCEL, smallest, amendment=amendment)


def _plan_slice(
    market: Market, stop: ProtectiveOrder, oco_candidates: list[ProtectiveOrder], quantity: Decimal
) -> list[PlannedOrder]:
    """Return a new stop order for `quantity`, with its entry's take-profit if the two can form an OCO order."""
    planned_orders = [PlannedOrder(stop.order, "stop", quantity, trigger_price=stop.trigger_price)]
    if market.has_oco and stop.order.failures == 0:  # after a failure, the stop is tried alone
        for candidate in oco_candidates:
            order = candidate.order
            is_same_lots_take_profit = order.role == "take_profit" and order.lot_id == stop.order.lot_id
            if is_same_lots_take_profit and not order.is_triggered and candidate.quantity >= stop.quantity:
                take_profit = PlannedOrder(order, "take_profit", quantity, trigger_price=candidate.trigger_price)
                planned_orders.append(take_profit)
    return planned_orders


def _repeat_lost_stop_at(lost: list[TrackedPlacement]) -> int:
    """Return when to send a stop again whose earlier placements, oldest first in `lost`, seem not to have arrived.

    The first repeat goes at once, which is 0. Each further one waits a second longer, because all of them may still
    arrive and must be looked up.
    """
    if len(lost) <= 1:
        return 0
    return lost[-1].changed_at + (len(lost) - 1) * NS_PER_S


def _resend_lost_and_cancel_mispriced(
    instrument: TradedInstrument, stop: ProtectiveOrder, now: int
) -> Iterator[VenueCall]:
    """Yield the calls that resend a stop's placements which may be lost, and cancel those at the wrong price.

    A stop that was attached to its entry got its trigger before the fill price was known, so that trigger may be wrong.
    """
    for placement in instrument.placements_of(stop.order):
        was_attached = bool(placement.params.parent)
        if placement.is_possibly_lost_stop:
            yield from resend_if_safe(instrument, placement, now)
        elif was_attached and placement.params.trigger_price != stop.trigger_price:
            yield VenueCall(Priority.CANCEL, placement)
