"""Applies the log to the state. New events and a restart take the same path, so they cannot disagree.

A crash may cut the log after any event, even within one step. Every prefix is therefore a state to continue from.
`booking.py` does the arithmetic of positions and cash.
"""

from msgspec.structs import replace

from quorum.agents.executor import booking
from quorum.agents.executor.constants import RECONCILE_NS, SEND_WITHIN_NS
from quorum.agents.executor.instrument import PendingAction, TradedInstrument, VenueLot
from quorum.agents.executor.life import DONE
from quorum.agents.executor.messages import Request
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO
from quorum.ledger.order_states import PROTECTIVE, SIGN
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import (
    EXTERNAL,
    CancelRequested,
    FundingPaid,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    OrderRole,
    OrderType,
    PositionAdjusted,
    ReleaseRequested,
)
from quorum.schemas.events.placements import (
    AccountReconciled,
    DifferenceFound,
    OtherHoldingChanged,
    PlacementChanged,
    PlacementStarted,
)
from quorum.schemas.venue import Placement

MAX_REMEMBERED_REQUESTS = 4096
"""This many request ids are remembered. An older repeat is recognized by its `seq`."""
MAX_REMEMBERED_ENDED = 256
"""This many ended placements, and as many ended stops, are remembered per instrument, for late trades."""
_REDUCE_ONLY_ROLES: dict[OrderType, OrderRole] = {
    "market": "exit",
    "limit": "exit",
    "stop": "stop",
    "take_profit": "take_profit",
}


def apply_request(state: ExecutorState, request: Request) -> None:
    """Add a record of the topic `orders` to the state: an order, a cancel, a write-off or a corporate action."""
    instrument = state.instruments.get(request.instrument)

    # A cancel may come before its order, if that was lost and is published again.
    if isinstance(request, CancelRequested):
        if instrument and request.order in instrument.orders:
            instrument.orders[request.order].cancel_reason = request.reason or "requested"
        elif instrument and request.order not in state.seq_by_request_id:
            instrument.early_cancel_reasons[request.order] = request.reason or "requested"
        return

    # A request may be published again. Only the newest ids are remembered, so a request also counts as a repeat if its
    # `seq` is no later than that of a forgotten one. A `seq` of 0 means that it has none.
    is_duplicate = request.id in state.seq_by_request_id or 0 < request.seq <= state.evicted_seq
    if is_duplicate or (instrument and request.id in instrument.orders):
        return

    state.seq_by_request_id[request.id] = request.seq
    if len(state.seq_by_request_id) > MAX_REMEMBERED_REQUESTS:
        oldest_seq = state.seq_by_request_id.pop(next(iter(state.seq_by_request_id)))
        state.evicted_seq = max(state.evicted_seq, oldest_seq)

    if isinstance(request, OrderRequested):
        _add_order(state, instrument, request)
    elif instrument and isinstance(request, ReleaseRequested):
        instrument.pending_write_offs[request.id] = request
    elif instrument and isinstance(request, CorporateActionApplied):
        _add_corporate_action(state, instrument, request)


def _add_corporate_action(state: ExecutorState, instrument: TradedInstrument, action: CorporateActionApplied) -> None:
    """Expect the cash of a corporate action, and queue a split or a delisting until the venue has made it too."""
    if action.cash:
        state.unpaid_actions.append(action)
    if action.action != "dividend":  # a dividend changes neither the position nor the orders
        instrument.pending_actions[action.id] = PendingAction(action, state.arrival_count)


def _add_order(state: ExecutorState, instrument: TradedInstrument | None, request: OrderRequested) -> None:
    """Add a new order to its instrument. One in an unknown instrument of this venue is kept only to be rejected."""
    state.arrival_count += 1
    role = _REDUCE_ONLY_ROLES[request.order_type] if request.reduce_only else "entry"
    order = RequestedOrder(request, role, state.arrival_count)

    if instrument:
        instrument.orders[request.id] = order
        instrument.schedule_split_check()  # after an unnoticed split, its quantity and prices would be wrong
        order.cancel_reason = instrument.early_cancel_reasons.pop(request.id, "")

        # The account's owner may have traded, so trades are read before an order that could run against what the owner
        # now holds. A spot entry cannot, since it only buys and nobody is short there.
        if role == "exit" or (role == "entry" and instrument.market.kind != "spot"):
            instrument.mark_position_stale()
    elif any(_venue_of(request.instrument) == _venue_of(instrument_id) for instrument_id in state.instruments):
        state.stray_orders[request.id] = order


def _venue_of(instrument_id: str) -> str:
    """Return the venue in an id of the form `SYMBOL@VENUE`."""
    _, _, venue = instrument_id.partition("@")
    return venue


def apply_event(state: ExecutorState, event: Event) -> None:
    """Update the executor's state with one of its own events, such as a fill or a change of an order's status."""
    instrument = state.instruments.get(event.key)
    if instrument is None:
        # The executor does not trade this instrument. All that it does with an order there is to reject it, so an event
        # that names such an order ends it. Any other is ignored.
        state.stray_orders.pop(getattr(event, "order", ""), None)
        return

    reset_limits_if_new_day(state, event.observed_at)
    if isinstance(event, PlacementStarted | PlacementChanged | OrderFilled):
        state.buying_power_read_at = 0  # the broker's figure is out of date

    pnl_before = state.pnl_today
    _apply_to_instrument(state, instrument, event)

    # An earlier day's trade that is booked late, as after an outage, does not count towards today's loss limit.
    if event.occurred_at // NS_PER_DAY < state.day:
        state.pnl_today = pnl_before


def _apply_to_instrument(state: ExecutorState, instrument: TradedInstrument, event: Event) -> None:  # noqa: C901 # one case per event
    """Apply one of the executor's own events to the instrument that it concerns."""
    match event:
        case OrderAccepted() if event.order in instrument.orders:
            instrument.orders[event.order].is_accepted = True
        case OrderAccepted():
            instrument.has_lost_orders = True  # the log has its acceptance, but not its request
        case OrderCanceled() | OrderRejected() | OrderExpired():
            _remove_order(instrument, event.order, state.now)
        case PlacementStarted():
            _add_placement(state, instrument, event)
        case PlacementChanged():
            _update_placement(instrument, event)
        case OrderFilled():
            _apply_fill(state, instrument, event)
        case PositionAdjusted():
            booking.book_adjustment(state, instrument, event)
        case OtherHoldingChanged():
            instrument.booked_at_by_event_id[event.id] = event.occurred_at
            instrument.owner_holding += event.quantity
            if event.reason == "trade":  # the owner has traded, so the expected balance no longer holds
                state.expected_balance = None
            booking.restate_after_corporate_action(instrument, event.cause)  # only if the cause is a split or delisting
        case FundingPaid():
            instrument.booked_at_by_event_id[event.id] = event.occurred_at
            instrument.funding_booked_until = max(instrument.funding_booked_until, event.occurred_at)
            booking.book_payment(state, cash=event.amount, loss=event.amount)
        case DifferenceFound(about="trades", halts=False):  # a warning that some trades may not have been read
            instrument.may_lack_trades = True
        case AccountReconciled():
            booking.apply_agreement(state, instrument, event)

    # Lost orders matter only until the position is flat.
    instrument.has_lost_orders &= instrument.position != ZERO

    # The book and the owner divide a perpetual's funding payments by their positions, which may just have changed.
    booking.record_book_fraction_of_funding(instrument, event.occurred_at)


def reset_limits_if_new_day(state: ExecutorState, now: int) -> None:
    """Reset the day's count of entries and its PnL, if midnight UTC has passed."""
    if now // NS_PER_DAY > state.day:
        state.day = now // NS_PER_DAY
        state.entries_today = 0
        state.pnl_today = ZERO


def _remove_order(instrument: TradedInstrument, order_id: str, now: int) -> None:
    """Remove an order that has ended, and its lot if that is empty."""
    order = instrument.orders.pop(order_id, None)
    if order:
        order.is_ended = True

        # A stop is remembered, because a placement of it that the log lacks may still turn up at the venue.
        if order.role == "stop":
            instrument.ended_stops[order_id] = order

            # The earlier executor that opened this lot may still be running, cut off from the log. It then goes on
            # sending this stop, if the venue lets stops close only what the account holds. So the search for such
            # unlogged stops pauses, and runs once more when none can still be under way.
            is_lot_of_earlier_executor = order.lot_id in instrument.inherited_lot_ids
            if is_lot_of_earlier_executor and instrument.market.has_harmless_stops:
                instrument.final_search_at_by_stop[order] = now + SEND_WITHIN_NS
                order.series_to_search = []

        if len(instrument.ended_stops) > MAX_REMEMBERED_ENDED:
            oldest_stop = instrument.ended_stops.pop(next(iter(instrument.ended_stops)))
            instrument.final_search_at_by_stop.pop(oldest_stop, None)

    if order_id in instrument.lots and instrument.lots[order_id].quantity == ZERO:
        del instrument.lots[order_id]


def _add_placement(state: ExecutorState, instrument: TradedInstrument, event: PlacementStarted) -> None:
    """Start to track a new placement, and count an entry towards the day's limit and against the buying power."""
    order = instrument.orders.get(event.order) or instrument.ended_stops[event.order]
    attached_stop = instrument.orders.get(event.stop)
    params = _params_of(state.book, instrument, event, order, attached_stop)
    instrument.working_placements[event.id] = TrackedPlacement(
        params, order, event.partner, changed_at=event.observed_at, attached_stop=attached_stop
    )

    # An entry counts once towards the day's limit, however many placements it takes. Each of them uses buying power.
    if order.role == "entry" and order.placement_count == 0:
        state.entries_today += 1
    order.placement_count += 1
    if order.role == "entry" and state.buying_power is not None:
        price = event.limit_price or instrument.last_price
        state.buying_power -= event.quantity * price * instrument.market.multiplier

    # The position's stops are canceled for each try of a limit exit. So that they are placed again if this try does not
    # fill, the next one must wait for a new quote at the limit.
    if order.is_limit_exit:
        order.level_reached_at = 0
        instrument.quote_read_at = 0

    # A stop or a take-profit is sent as a market order only after its price has been reached.
    if order.role in PROTECTIVE and event.order_type == "market":
        order.is_triggered = True


def _params_of(
    book: str,
    instrument: TradedInstrument,
    event: PlacementStarted,
    order: RequestedOrder,
    attached_stop: RequestedOrder | None,
) -> Placement:
    """Return what the venue's adapter is given for a new placement of `order`, which may carry an `attached_stop`."""
    market = instrument.market

    # If this placement is itself an attached stop, its parent is the entry that has carried it.
    parent_id = ""
    if market.attaches_stops:
        placements = (*instrument.working_placements.values(), *reversed(instrument.ended_placements.values()))
        parent_id = next((entry.params.id for entry in placements if entry.params.stop_id == event.id), "")

    # The adapter is told that an order only reduces the position if the venue can enforce that, by a flag or by locking
    # the position.
    is_reduce_only = order.request.reduce_only and (market.has_reduce_only or market.locks_position)
    return Placement(
        id=event.id,
        instrument=event.key,
        side=order.request.side,
        order_type=event.order_type,
        quantity=event.quantity,
        limit_price=event.limit_price,
        trigger_price=event.trigger_price,
        time_in_force=event.time_in_force,
        reduce_only=is_reduce_only,
        stop_id=attached_stop.attached_stop_id(book) if attached_stop else "",
        stop_price=event.stop_price,
        parent=parent_id,
        is_unlogged=order.matches_unlogged_id(event.id),
        send_by=event.send_by,
    )


def _update_placement(instrument: TradedInstrument, event: PlacementChanged) -> None:
    """Apply a placement's new status, venue order id, quantity or trigger."""
    placement = instrument.find_placement(event.placement)
    if placement is None:
        return

    # These statuses show whether the order has arrived. "ending" means ended at the venue, with trades still to book.
    if event.status in ("open", "ending", "missing"):
        _record_whether_send_arrived(instrument, placement, event)

    placement.status = event.status
    placement.changed_at = event.observed_at
    placement.reported_filled = event.filled
    placement.change_count += 1
    if event.venue_order:
        placement.venue_order_ids += (event.venue_order,)

    # Only the amendment of a stop has a quantity. It may hand the placement to the order that replaces its own.
    if event.quantity:
        trigger_price = event.trigger_price or placement.params.trigger_price
        placement.params = replace(placement.params, quantity=event.quantity, trigger_price=trigger_price)
        placement.order = instrument.orders.get(event.order, placement.order)

    if event.status in ("open", "ending"):
        placement.order.has_reached_venue = True
    if event.reason:
        placement.order.last_venue_reason = event.reason

    # An "ended" placement is remembered for late trades, and a "lost" one because it may still turn up. A "refused" one
    # is forgotten: the venue rejected it, so it never existed there.
    if event.status in DONE:
        instrument.working_placements.pop(event.placement, None)
        if event.status != "refused":
            instrument.ended_placements[event.placement] = placement
    else:
        instrument.ended_placements.pop(event.placement, None)
        instrument.working_placements[event.placement] = placement
    if len(instrument.ended_placements) > MAX_REMEMBERED_ENDED:
        del instrument.ended_placements[next(iter(instrument.ended_placements))]


def _record_whether_send_arrived(
    instrument: TradedInstrument, placement: TrackedPlacement, event: PlacementChanged
) -> None:
    """Update how many of an order's placements in a row never arrived, now that the venue has or lacks this one."""
    # If this is an unlogged stop, its numbered client id must not be used again, even if the venue lacks the stop: the
    # venue may have had it and forgotten it.
    instrument.use_up_unlogged_id(event.book, placement)
    if placement.status != "sent":  # its delivery has been counted before
        return

    # An arrival resets the count, with one exception. A triggered stop closes with a market order, and falls back on a
    # resting stop order while that keeps failing. The count is then the market order's, and the fallback leaves it.
    if event.status == "missing":
        if not placement.is_superseded:
            placement.order.undelivered_tries += 1
    elif not placement.is_fallback_stop:
        placement.order.undelivered_tries = 0

    # A stop that rests supersedes the other stops that were sent for its order: losing one of those is no failure.
    if event.status == "open" and placement.params.order_type == "stop":
        for sibling in instrument.placements_of(placement.order):
            sibling.is_superseded = sibling is not placement and not sibling.is_immediate


def _apply_fill(state: ExecutorState, instrument: TradedInstrument, fill: OrderFilled) -> None:
    """Update a fill's placement and its order, the position and the balance."""
    client_id = fill.cause  # empty if no known placement has made the trade

    # An `EXTERNAL` fill is a trade by the account's owner, or a liquidation, that has reduced the book's position.
    if not (client_id or fill.order in instrument.orders or fill.order.startswith(EXTERNAL)):
        return  # no executor writes such a fill
    instrument.booked_at_by_event_id[fill.id] = fill.occurred_at
    instrument.last_price = fill.price
    instrument.repriced_at = max(instrument.repriced_at, fill.occurred_at)
    _advance_trades_booked_until(instrument, client_id, fill.occurred_at)

    # The book has had shares now, which a split would change. So if the account's holding changes without a trade, even
    # by a little, that can no longer be put down to the owner.
    instrument.split_suspicion_threshold = ZERO

    placement = instrument.find_placement(client_id)
    order = placement.order if placement else instrument.orders.get(fill.order)
    if placement:
        placement.booked_quantity += fill.quantity
    if order:
        _add_fill_to_order(instrument, order, fill, state.now)
    elif client_id:  # a placement of the book's has filled, but the log lacks its order
        instrument.has_lost_orders = True

    lot_id = order.lot_id if order else ""
    booking.book_position_change(state, instrument, SIGN[fill.side] * fill.quantity, fill.price, lot_id)

    # A takeover moves shares from the owner to the book, and nothing at the venue.
    if order and order.request.takeover_price:
        instrument.owner_holding -= SIGN[fill.side] * fill.quantity
        state.expected_balance = None

    # A fee in a third currency is a loss, but does not come out of the balance.
    booking.book_payment(state, cash=ZERO if fill.fee_currency else fill.fee, loss=fill.fee)
    if not fill.leaves_quantity:
        _remove_order(instrument, fill.order, state.now)


def _advance_trades_booked_until(instrument: TradedInstrument, client_id: str, filled_at: int) -> None:
    """Let later reads of the venue's trades start from a fill of the placement `client_id`, if no earlier one is due.

    One may still be due if a list of trades was incomplete, or another placement has reported more than is booked.
    """
    others = (other for other in instrument.working_placements.values() if other.params.id != client_id)
    if not (instrument.may_lack_trades or any(other.reported_filled > other.booked_quantity for other in others)):
        instrument.trades_booked_until = max(instrument.trades_booked_until, filled_at)


def _add_fill_to_order(instrument: TradedInstrument, order: RequestedOrder, fill: OrderFilled, now: int) -> None:
    """Count a fill towards its order. A stop or a take-profit is then triggered, and an entry has opened its lot."""
    order.filled += fill.quantity
    order.is_triggered |= order.role in PROTECTIVE
    if order.role != "entry":
        return
    instrument.lots.setdefault(fill.order, VenueLot(fill.price, is_taken_over=bool(order.request.takeover_price)))

    # Orders normally wait until the broker's count of the shares rules out a split. But that count may lag behind a
    # fresh fill, whose stop must not wait. `now` is 0 while a restart replays the log, and then no fill is fresh.
    is_fresh = 0 < now < fill.occurred_at + RECONCILE_NS
    if is_fresh and instrument.share_count_status == "due":
        instrument.share_count_status = "agrees"
