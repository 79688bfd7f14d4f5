"""Makes a stop rest at the venue with the right quantity, as its entry fills and its position shrinks.

A stop is enlarged by an additional order at the venue, a *slice*, and not replaced. So what is protected stays so.
"""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor.calls import PlannedOrder, Priority, VenueCall
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import Amendment, TrackedPlacement
from quorum.agents.executor.overlap import (
    after_fresh_reads,
    blocked_by_entries_until,
    closing_placements,
    resend_if_safe,
    reserves_position,
    unreserved_quantity,
)
from quorum.agents.executor.protective_orders import ProtectiveOrder, is_stop_irreplaceable, tradable_quantity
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
    order = stop.order
    market = instrument.market
    side = order.request.side
    slices = [
        placement
        for placement in closing_placements(instrument, side)
        if placement.order.role in PROTECTIVE and placement.order.lot_id == order.lot_id
        if reserves_position(instrument, placement)
    ]

    # Two kinds of slice are not waited for: those of a replaced stop under reduce-only, and those that may be lost and
    # may be repeated. If a lost one turns up, one slice is canceled.
    replaced = []
    if order.request.replaces and instrument.is_capped_by_reduce_only:
        replaced = [placement for placement in slices if placement.order is not order]
    slices = [placement for placement in slices if placement not in replaced]
    lost = [placement for placement in slices if placement.is_possibly_lost_stop and instrument.may_repeat_stop]
    slices = [placement for placement in slices if placement not in lost]
    disregarded = replaced + lost
    yield from _repair_calls(instrument, stop, state.now)

    uncovered = stop.quantity - total(placement.remaining for placement in slices)  # negative if too much rests
    if uncovered >= ZERO:
        uncovered = floor_to_step(uncovered, market.lot_size)
        if uncovered == ZERO:  # a stop in an older, finer lot size stays
            return
    uncovered = min(uncovered, market.max_quantity or uncovered)

    # Add a slice if that is possible. Without the log, a broker's stop is never canceled, so it takes any number.
    is_entry_working = order.lot_id in instrument.orders
    max_slices = MAX_SLICES if is_entry_working else MAX_SLICES + 1
    has_max_slices = len(slices) >= max_slices and not (state.log_outage_since != 0 and market.has_fence)
    if uncovered < ZERO or has_max_slices or tradable_quantity(instrument, uncovered, stop.trigger_price) == ZERO:
        yield from _resize_smallest_slice(instrument, stop, slices, uncovered)
    elif uncovered <= unreserved_quantity(instrument, side) + total(placement.remaining for placement in disregarded):
        retry_at = order.retry_resting_at if order.is_triggered else order.retry_at
        due_at = max(retry_at, _repeat_lost_stop_at(lost), blocked_by_entries_until(instrument))
        call = VenueCall(Priority.PROTECT, _plan_slice(market, stop, oco_candidates, uncovered), due_at)
        if any(placement.status == "open" for placement in disregarded):  # the old stop may have filled
            yield from after_fresh_reads(state, instrument, call)
        else:
            yield call


def _resize_smallest_slice(
    instrument: TradedInstrument, stop: ProtectiveOrder, slices: list[TrackedPlacement], change: Decimal
) -> Iterator[VenueCall]:
    """Yield the cancel or amendment of a stop's smallest order at the venue, so that it changes by a signed quantity.

    After a cancel, a later step places it again in its new size.
    """
    if not slices or not all(placement.is_open_and_booked for placement in slices):
        return

    # A slice that must never be canceled comes last.
    smallest = min(slices, key=lambda placement: (placement.next_cancel_at == NEVER, placement.remaining))
    new_quantity = tradable_quantity(instrument, max(smallest.remaining + change, ZERO), stop.trigger_price)

    # Nothing protects its quantity in between, so a slice is enlarged only for a notable gain. An excess always goes.
    is_notable_gain = new_quantity >= smallest.remaining * (1 + MIN_GROWTH)
    if change < ZERO or (is_notable_gain and not is_stop_irreplaceable(instrument)):
        has_room = change <= max(unreserved_quantity(instrument, stop.order.request.side), ZERO)
        may_amend = new_quantity > ZERO and smallest.order is stop.order and has_room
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
    """Return when to repeat a stop. Each wait is a second longer, since all may arrive and must be looked up."""
    return lost[-1].changed_at + (len(lost) - 1) * NS_PER_S if len(lost) > 1 else 0


def _repair_calls(instrument: TradedInstrument, stop: ProtectiveOrder, now: int) -> Iterator[VenueCall]:
    """Send a stop again that may be lost. Cancel one that was attached to its entry for another fill price."""
    for placement in instrument.placements_of(stop.order):
        was_attached = bool(placement.params.parent)
        if placement.is_possibly_lost_stop:
            yield from resend_if_safe(instrument, placement, now)
        elif was_attached and placement.params.trigger_price != stop.trigger_price:
            yield VenueCall(Priority.CANCEL, placement)
