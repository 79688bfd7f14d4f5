"""Applies the log to the state. New events and a restart take the same path, so they cannot disagree.

A crash may cut the log after any event, even within one step. Every prefix is therefore a state to continue from.
"""

from decimal import Decimal
from typing import Any

from msgspec.structs import replace

from quorum.agents.executor.life import DONE, TRANSITIONS, Signal
from quorum.agents.executor.messages import Request
from quorum.agents.executor.state import (
    RECONCILE_NS,
    SEND_WITHIN_NS,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
    VenueLot,
    VenueMismatch,
)
from quorum.agents.executor.tasks import PlannedOrder
from quorum.ledger.corporate_actions import book_action, new_level, new_lots, restated
from quorum.ledger.money import UNLIMITED, ZERO, plain, total
from quorum.ledger.order_states import PROTECTIVE, SIGN
from quorum.ledger.position import BookedPosition, change_position
from quorum.schemas.base import NS_PER_DAY, Event, derived_id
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
from quorum.schemas.fields import as_name
from quorum.schemas.venue import Placement

MAX_SEEN = 4096
"""Number of order ids that are remembered. An older repeat is recognized by its `seq`."""
MAX_PAST = 256
"""Number of finished placements that are remembered per instrument, for late trades."""
_REDUCING: dict[OrderType, OrderRole] = {
    "market": "exit",
    "limit": "exit",
    "stop": "stop",
    "take_profit": "take_profit",
}


# Writing


def write(state: ExecutorState, kind: type[Event], event_id: str, key: str, at: int = 0, **fields: Any) -> None:  # noqa: ANN401
    """Queue an event for the log, and apply it to the executor's state. `at` is the venue's time, if it gave one."""
    now = state.now
    event = kind(id=event_id, key=key, book=state.book, occurred_at=min(at or now, now), observed_at=now, **fields)
    state.outbox.append(event)
    apply(state, event)


def start(state: ExecutorState, draft: PlannedOrder, name: str, send_by: int, partner: str = "") -> None:
    """Log that an order is about to be sent to the venue, under the client order id `name`."""
    request = draft.order.request
    write(
        state,
        PlacementStarted,
        name,
        request.instrument,
        cause=request.id,
        order=request.id,
        order_type=draft.order_type,
        quantity=plain(draft.quantity),
        time_in_force=draft.time_in_force,
        send_by=send_by,
        limit_price=draft.limit_price and plain(draft.limit_price),
        trigger_price=draft.trigger_price and plain(draft.trigger_price),
        partner=partner,
        stop=draft.stop.request.id if draft.stop else "",
        stop_price=draft.stop_price and plain(draft.stop_price),
    )


def accept(state: ExecutorState, order: RequestedOrder, venue_order: str = "") -> None:
    """Emit `OrderAccepted`, unless the order was accepted before or has ended."""
    if not (order.is_accepted or order.is_ended):
        name = order.request.id
        key = order.request.instrument
        write(state, OrderAccepted, f"{name}/accepted", key, cause=name, order=name, venue_order=venue_order)


def end(
    state: ExecutorState,
    order: RequestedOrder,
    kind: type[OrderCanceled | OrderRejected | OrderExpired],
    reason: str = "",
) -> None:
    """Log that one of the book's orders has been canceled, been rejected or expired, as the event class `kind` says.

    A rejection of an order that was already accepted is logged as a cancel.
    """
    if kind is OrderRejected and order.is_accepted:
        kind = OrderCanceled
    name = order.request.id
    why = {} if kind is OrderExpired else {"reason": as_name(reason)}
    write(state, kind, f"{name}/end", order.request.instrument, at=0, cause=name, order=name, **why)


def signal(
    state: ExecutorState, placed: Placed, what: Signal, venue_order: str = "", reason: str = "", **terms: object
) -> None:
    """Advance a placement's status by the table in `life.py`, and log any new status or venue order id.

    `terms` are further fields of that event, such as an amended quantity.
    """
    status = TRANSITIONS.get((placed.status, what), placed.status)
    name = placed.placement.id
    if venue_order in placed.venue_orders:
        venue_order = ""
    if status != placed.status or venue_order:
        write(
            state,
            PlacementChanged,
            f"{name}/{placed.changes}",
            placed.placement.instrument,
            at=0,
            cause=name,
            placement=name,
            status=status,
            filled=plain(max(placed.reported, placed.booked)),
            venue_order=venue_order,
            reason=as_name(reason),
            **terms,
        )


def report(state: ExecutorState, found: VenueMismatch) -> None:
    """Log a mismatch between the book and the venue, which then becomes an alert."""
    name = derived_id(f"{found.instrument}/{found.text}", state.book, state.now)
    text = as_name(found.text)
    write(
        state,
        DifferenceFound,
        name,
        found.instrument,
        about=found.kind,
        text=text,
        advice=found.advice,
        halts=found.halts,
    )


# Applying


def take(state: ExecutorState, request: Request) -> None:
    """Add a record of the topic `orders` to the state: an order, a cancel, a write-off or a corporate action."""
    instrument = state.instruments.get(request.instrument)

    # A cancel may come before its order, if that was lost and is published again.
    if isinstance(request, CancelRequested):
        if instrument and request.order in instrument.orders:
            instrument.orders[request.order].cancel_reason = request.reason or "requested"
        elif instrument and request.order not in state.seen:
            instrument.early_cancels[request.order] = request.reason or "requested"
        return

    # A request may be published again. One that is too old to be remembered is recognized by its `seq`.
    was_seen = request.id in state.seen or 0 < request.seq <= state.forgotten_seq
    if was_seen or (instrument and request.id in instrument.orders):
        return
    state.seen[request.id] = request.seq
    if len(state.seen) > MAX_SEEN:
        oldest_seq = state.seen.pop(next(iter(state.seen)))
        state.forgotten_seq = max(state.forgotten_seq, oldest_seq)

    if isinstance(request, OrderRequested):
        _take_order(state, instrument, request)
    elif instrument and isinstance(request, ReleaseRequested):
        instrument.releases[request.id] = request
    elif instrument and isinstance(request, CorporateActionApplied):
        state.payable += [request] if request.cash else []
        if request.action != "dividend":
            instrument.actions[request.id] = request, state.arrivals


def _take_order(state: ExecutorState, instrument: TradedInstrument | None, request: OrderRequested) -> None:
    """Add a new order to its instrument. One in an unknown instrument of this venue is kept only to be rejected."""
    state.arrivals += 1
    role = _REDUCING[request.order_type] if request.reduce_only else "entry"
    order = RequestedOrder(request, role, state.arrivals)

    if instrument:
        instrument.orders[request.id] = order
        instrument.count_again()
        order.cancel_reason = instrument.early_cancels.pop(request.id, "")
        if role == "exit" or (role == "entry" and instrument.market.kind != "spot"):
            instrument.doubt()  # the owner may have traded
    elif any(_venue_of(request.instrument) == _venue_of(key) for key in state.instruments):
        state.strays[request.id] = order


def _venue_of(instrument_id: str) -> str:
    _, _, venue = instrument_id.partition("@")
    return venue


def apply(state: ExecutorState, event: Event) -> None:
    """Update the executor's state with one of its own events, such as a fill or a change of an order's status."""
    instrument = state.instruments.get(event.key)
    if instrument is None:  # the event may end a stray: an order in an instrument that the executor does not trade
        state.strays.pop(getattr(event, "order", ""), None)
        return

    turn_day(state, event.observed_at)
    if isinstance(event, PlacementStarted | PlacementChanged | OrderFilled):
        state.buying_power_at = 0  # the broker's figure is out of date

    pnl_before = state.pnl_today
    _apply_to_instrument(state, instrument, event)
    if event.occurred_at // NS_PER_DAY < state.day:  # booked late, as after an outage
        state.pnl_today = pnl_before


def _apply_to_instrument(state: ExecutorState, instrument: TradedInstrument, event: Event) -> None:  # noqa: C901 # one case per event
    """Apply one of the executor's own events to the instrument that it concerns."""
    match event:
        case OrderAccepted() if event.order in instrument.orders:
            instrument.orders[event.order].is_accepted = True
        case OrderAccepted():
            instrument.has_lost_orders = True  # the log has its acceptance, but not its request
        case OrderCanceled() | OrderRejected() | OrderExpired():
            _remove_order(state, instrument, event.order)
        case PlacementStarted():
            _add_placement(state, instrument, event)
        case PlacementChanged():
            _update_placement(instrument, event)
        case OrderFilled():
            _book_fill(state, instrument, event)
        case PositionAdjusted():
            _book_adjustment(state, instrument, event)
        case OtherHoldingChanged():
            instrument.booked[event.id] = event.occurred_at
            instrument.other += event.quantity
            if event.reason == "trade":  # the owner has traded, so the expected balance no longer holds
                state.balance = None
            _restate_after_action(instrument, event.cause)
        case FundingPaid():
            instrument.booked[event.id] = event.occurred_at
            instrument.funding_until = max(instrument.funding_until, event.occurred_at)
            _pay(state, event.amount, event.amount)
        case DifferenceFound(about="trades", halts=False):
            instrument.may_lack_trades = True
        case AccountReconciled():
            _apply_agreement(state, instrument, event)

    # Lost orders matter only until the position is flat. Any event may change the book's share of the funding.
    instrument.has_lost_orders &= bool(instrument.position)
    _note_share(instrument, event.occurred_at)


def turn_day(state: ExecutorState, now: int) -> None:
    """Reset the daily limits at midnight UTC."""
    if now // NS_PER_DAY > state.day:
        state.day = now // NS_PER_DAY
        state.entries_today = 0
        state.pnl_today = ZERO


def margined_cost(state: ExecutorState) -> Decimal:
    """Return the total entry cost of the open perpetual positions.

    The book deducts that cost from its cash and the venue does not, so their cash balances differ by this amount.
    """
    return total(instrument.cost for instrument in state.instruments.values() if instrument.market.kind == "perpetual")


def _apply_agreement(state: ExecutorState, instrument: TradedInstrument, event: AccountReconciled) -> None:
    """Note that book and venue have agreed, and take the venue's figures as the new reference."""
    at = event.occurred_at
    instrument.opened_at = instrument.opened_at or at
    instrument.agreed_at = at
    instrument.may_lack_trades = False
    instrument.trades_until = max(instrument.trades_until, at)
    instrument.funding_until = max(instrument.funding_until, at)

    # While the book has shares, a change of the holding without a trade may be a split. Otherwise it is the owner's.
    instrument.leeway = ZERO if instrument.position else UNLIMITED

    if event.balance is not None:
        state.balance = event.balance - margined_cost(state)
    if event.other_holding is not None:
        instrument.other = event.other_holding


def _note_share(instrument: TradedInstrument, at: int) -> None:
    """Remember each change of the book's share in the account's perpetual position, by which funding is divided."""
    if instrument.market.kind == "perpetual":
        held = instrument.position + instrument.other
        share = instrument.position / held if instrument.other and held else Decimal(1)
        _, last_share = instrument.shares[-1] if instrument.shares else (0, 1)
        if share != last_share:
            instrument.shares.append((at, share))


def _remove_order(state: ExecutorState, instrument: TradedInstrument, order_id: str) -> None:
    """Remove an order that has ended, and its lot if nothing of that is held."""
    if order := instrument.orders.pop(order_id, None):
        order.is_ended = True

        # A stop is remembered, because an unlogged or attached placement of it may still turn up.
        if order.role == "stop":
            instrument.ended_stops[order_id] = order
            if order.lot in instrument.inherited and instrument.market.has_harmless_stops:
                # An earlier executor may still be sending it, so the venue is searched once more after that time.
                instrument.bygone[order] = state.now + SEND_WITHIN_NS
                order.unsought = []
        if len(instrument.ended_stops) > MAX_PAST:
            oldest = instrument.ended_stops.pop(next(iter(instrument.ended_stops)))
            instrument.bygone.pop(oldest, None)

    if order_id in instrument.lots and not instrument.lots[order_id].quantity:
        del instrument.lots[order_id]


def _add_placement(state: ExecutorState, instrument: TradedInstrument, event: PlacementStarted) -> None:
    """Add a new placement to those at the venue, and count it towards the day's entries and the buying power."""
    order = instrument.orders.get(event.order) or instrument.ended_stops[event.order]
    stop = instrument.orders.get(event.stop)

    # If this is an attached stop, its parent is the entry that has carried it.
    earlier = (
        (*instrument.live.values(), *reversed(instrument.past.values())) if instrument.market.attaches_stops else ()
    )
    parent = next((each.placement.id for each in earlier if each.placement.stop_id == event.id), "")
    placement = Placement(
        id=event.id,
        instrument=event.key,
        side=order.request.side,
        order_type=event.order_type,
        quantity=event.quantity,
        limit_price=event.limit_price,
        trigger_price=event.trigger_price,
        time_in_force=event.time_in_force,
        reduce_only=order.request.reduce_only
        and (instrument.market.has_reduce_only or instrument.market.locks_position),
        stop_id=stop.attached_id(state.book) if stop else "",
        stop_price=event.stop_price,
        parent=parent,
        is_unlogged=order.is_unlogged(event.id),
        send_by=event.send_by,
    )
    instrument.live[event.id] = Placed(placement, order, event.partner, changed_at=event.observed_at, stop=stop)

    if order.role == "entry" and not order.placements:
        state.entries_today += 1
    order.placements += 1
    if order.role == "entry" and state.buying_power is not None:
        state.buying_power -= (
            event.quantity * (event.limit_price or instrument.last_price) * instrument.market.multiplier
        )

    if order.is_limit_exit:  # the stops return before it is tried again
        order.passed_at = 0
        instrument.quoted_at = 0
    if order.role in PROTECTIVE and event.order_type == "market":
        order.is_triggered = True


def _update_placement(instrument: TradedInstrument, event: PlacementChanged) -> None:
    """Apply a placement's new status, venue order id or terms."""
    placed = instrument.known(event.placement)
    if placed is None:
        return
    if event.status in ("open", "ending", "missing"):
        _count_outcome(instrument, placed, event)

    placed.status = event.status
    placed.changed_at = event.observed_at
    placed.reported = event.filled
    placed.changes += 1
    if event.venue_order:
        placed.venue_orders += (event.venue_order,)

    # An amendment gives a stop new terms, and may hand it to the order that replaces its own.
    if event.quantity:
        trigger = event.trigger_price or placed.placement.trigger_price
        placed.placement = replace(placed.placement, quantity=event.quantity, trigger_price=trigger)
        placed.order = instrument.orders.get(event.order, placed.order)

    if event.status in ("open", "ending"):
        placed.order.has_reached_venue = True
    placed.order.last_reason = event.reason or placed.order.last_reason

    # A finished placement is remembered for late trades, and a lost one may return. A refused one never existed.
    if event.status in DONE:
        instrument.live.pop(event.placement, None)
        if event.status != "refused":
            instrument.past[event.placement] = placed
    else:
        instrument.past.pop(event.placement, None)
        instrument.live[event.placement] = placed
    if len(instrument.past) > MAX_PAST:
        del instrument.past[next(iter(instrument.past))]


def _count_outcome(instrument: TradedInstrument, placed: Placed, event: PlacementChanged) -> None:
    """Update an order's count of placements in a row that never arrived, now that one was found or missed.

    Either way, an unlogged stop's id is used up: the venue may have had the order and forgotten it.
    """
    instrument.pass_over(event.book, placed)
    if placed.status == "sent" and event.status == "missing":
        placed.order.unplaced += not placed.is_overtaken
    elif placed.status == "sent" and not placed.is_fallback:
        placed.order.unplaced = 0

    # Once a stop rests, it is no failure if another stop for the same order is lost.
    if (placed.status, event.status, placed.placement.order_type) == ("sent", "open", "stop"):
        for other in instrument.placed(placed.order):
            other.is_overtaken = other is not placed and not other.is_immediate


def _book_fill(state: ExecutorState, instrument: TradedInstrument, event: OrderFilled) -> None:
    """Book a fill: update its placement and its order, the position and the balance."""
    # A fill's `cause` is the id of its placement. It has none if no known order has made the trade.
    if not (event.cause or event.order in instrument.orders or event.order.startswith(EXTERNAL)):
        return  # no executor writes this
    instrument.booked[event.id] = event.occurred_at
    instrument.last_price = event.price
    instrument.leeway = ZERO

    # Trades are booked up to this one, unless an earlier one may still be missing.
    others = (placed for placed in instrument.live.values() if placed.placement.id != event.cause)
    if not (instrument.may_lack_trades or any(placed.reported > placed.booked for placed in others)):
        instrument.trades_until = max(instrument.trades_until, event.occurred_at)

    placed = instrument.known(event.cause)
    order = placed.order if placed else instrument.orders.get(event.order)
    if placed:
        placed.booked += event.quantity
    if order:
        order.filled += event.quantity
        order.is_triggered |= order.role in PROTECTIVE
        if order.role == "entry":
            instrument.lots.setdefault(event.order, VenueLot(event.price))
            if state.now and state.now < event.occurred_at + RECONCILE_NS and instrument.count == "due":
                instrument.count = "agrees"  # holdings may lag behind a fresh fill, and its stop must not wait for them
    elif event.cause:  # a placement of the book's has filled, but the log lacks its order
        instrument.has_lost_orders = True

    # A fee in a third currency is a loss, but does not come out of the balance.
    _change_position(state, instrument, SIGN[event.side] * event.quantity, event.price, order.lot if order else "")
    _pay(state, ZERO if event.fee_currency else event.fee, event.fee)
    if not event.leaves_quantity:
        _remove_order(state, instrument, event.order)


def _book_adjustment(state: ExecutorState, instrument: TradedInstrument, event: PositionAdjusted) -> None:
    """Book a change of the position without a trade: a fee in the traded coin, or a write-off."""
    instrument.booked[event.id] = event.occurred_at
    if event.reason != "fee":  # what is written off stays in the account, as the owner's
        instrument.write_offs += 1
        instrument.other -= event.quantity
    if instrument.releases.pop(event.order, None):  # whatever these placements still do is the owner's
        instrument.live = {}
        instrument.past = {}
        instrument.shortfall = ZERO
        instrument.leeway = UNLIMITED

    order = instrument.orders.get(event.order)
    _change_position(state, instrument, event.quantity, event.price, order.lot if order else event.order)


def _restate_after_action(instrument: TradedInstrument, cause: str) -> None:
    """Restate the position and its orders after the split or delisting with the id `cause`, if that is pending.

    Orders that came after the action are in new shares already, and stay as they are.
    """
    if cause not in instrument.actions:
        return
    action, last_arrival = instrument.actions.pop(cause)

    position = BookedPosition(quantity=instrument.position, cost=instrument.cost)
    book_action(position, action)
    instrument.position = position.quantity
    instrument.cost = position.cost
    instrument.last_price = action.price
    instrument.live = {}
    instrument.shortfall = ZERO
    instrument.leeway = action.lot_size if instrument.position else UNLIMITED
    instrument.count = "due"

    # However they are rounded, the lots must not add up to more than the position.
    left = abs(instrument.position)
    for lot in instrument.lots.values():
        lot.first_price = new_level(lot.first_price, action) or ZERO
        lot.quantity = min(new_lots(lot.quantity, action), left)
        left -= lot.quantity

    for order in instrument.orders.values():
        if order.arrival <= last_arrival:
            order.request, order.filled = restated(order.request, order.filled, action)


def _change_position(
    state: ExecutorState, instrument: TradedInstrument, change: Decimal, price: Decimal, own_lot: str
) -> None:
    """Change the position by a signed quantity at `price`, and book the cash and the realized PnL.

    A lot is the part that one entry has opened. What is closed comes out of `own_lot` first, then out of the oldest.
    """
    closed = min(abs(change), abs(instrument.position)) if change * instrument.position < ZERO else ZERO
    opened = abs(change) - closed

    for name in (own_lot, *instrument.lots):
        if lot := instrument.lots.get(name):
            taken = min(lot.quantity, closed)
            lot.quantity -= taken
            closed -= taken
    if own_lot in instrument.lots:
        instrument.lots[own_lot].quantity += opened
    instrument.lots = {name: lot for name, lot in instrument.lots.items() if lot.quantity or name in instrument.orders}

    position = BookedPosition(quantity=instrument.position, cost=instrument.cost)
    notional = change * price * instrument.market.multiplier
    realized = change_position(position, change, notional)
    _pay(state, notional, -realized)
    instrument.position = position.quantity
    instrument.cost = position.cost


def _pay(state: ExecutorState, cash: Decimal, loss: Decimal) -> None:
    """Take `cash` out of the expected balance, and `loss` out of the day's result."""
    state.pnl_today -= loss
    if state.balance is not None:
        state.balance -= cash
