"""Applies the log to the state. New events and a restart take the same path, so they cannot disagree.

A crash may cut the log after any event, even within one step. Every prefix is therefore a state to continue from.
"""

from __future__ import annotations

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
    write(state, kind, f"{name}/end", order.request.instrument, 0, cause=name, order=name, **why)


def signal(
    state: ExecutorState, placed: Placed, what: Signal, venue_order: str = "", reason: str = "", **terms: object
) -> None:
    """Advance the status of an order at the venue by its state machine, and log any new status or venue order id."""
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
            0,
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
    """Add an order request or a cancel request from the topic `orders` to the executor's state."""
    inst = state.instruments.get(request.instrument)
    if isinstance(request, CancelRequested):
        if inst and request.order in inst.orders:
            inst.orders[request.order].cancel_reason = request.reason or "requested"
        elif inst and request.order not in state.seen:
            inst.early_cancels[request.order] = request.reason or "requested"
        return
    if request.id in state.seen or 0 < request.seq <= state.forgotten_seq or (inst and request.id in inst.orders):
        return
    state.seen[request.id] = request.seq
    if len(state.seen) > MAX_SEEN:
        state.forgotten_seq = max(state.forgotten_seq, state.seen.pop(next(iter(state.seen))))
    if isinstance(request, OrderRequested):
        _take_order(state, inst, request)
    elif inst and isinstance(request, ReleaseRequested):
        inst.releases[request.id] = request
    elif inst and isinstance(request, CorporateActionApplied):
        state.payable += [request] if request.cash else []
        if request.action != "dividend":
            inst.actions[request.id] = request, state.arrivals


def _take_order(state: ExecutorState, inst: TradedInstrument | None, request: OrderRequested) -> None:
    state.arrivals += 1
    order = RequestedOrder(request, _REDUCING[request.order_type] if request.reduce_only else "entry", state.arrivals)
    if inst:
        inst.orders[request.id] = order
        inst.count_again()
        order.cancel_reason = inst.early_cancels.pop(request.id, "")
        if order.role == "exit" or (order.role == "entry" and inst.market.kind != "spot"):  # the owner may have traded
            inst.doubt()
    elif any(request.instrument.partition("@")[2] == key.partition("@")[2] for key in state.instruments):
        state.strays[request.id] = order


def apply(state: ExecutorState, event: Event) -> None:
    """Update the executor's state with one of its own events, such as a fill or a change of an order's status."""
    inst = state.instruments.get(event.key)
    if inst is None:
        state.strays.pop(getattr(event, "order", ""), None)
        return
    turn_day(state, event.observed_at)
    if isinstance(event, PlacementStarted | PlacementChanged | OrderFilled):
        state.buying_power_at = 0
    pnl_before = state.pnl_today
    _apply_to_instrument(state, inst, event)
    if event.occurred_at // NS_PER_DAY < state.day:  # booked late, as after an outage
        state.pnl_today = pnl_before


def _apply_to_instrument(state: ExecutorState, inst: TradedInstrument, event: Event) -> None:  # noqa: C901 # one case per event
    match event:
        case OrderAccepted() if event.order in inst.orders:
            inst.orders[event.order].is_accepted = True
        case OrderAccepted():
            inst.has_lost_orders = True
        case OrderCanceled() | OrderRejected() | OrderExpired():
            _close(state, inst, event.order)
        case PlacementStarted():
            _start(state, inst, event)
        case PlacementChanged():
            _change(inst, event)
        case OrderFilled():
            _fill(state, inst, event)
        case PositionAdjusted():
            _adjust(state, inst, event)
        case OtherHoldingChanged():
            inst.booked[event.id] = event.occurred_at
            inst.other += event.quantity
            state.balance = None if event.reason == "trade" else state.balance
            _follow(inst, event.cause)
        case FundingPaid():
            inst.booked[event.id] = event.occurred_at
            inst.funding_until = max(inst.funding_until, event.occurred_at)
            _pay(state, event.amount, event.amount)
        case DifferenceFound(about="trades", halts=False):
            inst.may_lack_trades = True
        case AccountReconciled():
            _agree(state, inst, event)
    inst.has_lost_orders &= bool(inst.position)
    _note_share(inst, event.occurred_at)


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
    return total(inst.cost for inst in state.instruments.values() if inst.market.kind == "perpetual")


def _agree(state: ExecutorState, inst: TradedInstrument, event: AccountReconciled) -> None:
    at = event.occurred_at
    inst.opened_at = inst.opened_at or at
    inst.agreed_at = at
    inst.may_lack_trades = False
    inst.trades_until = max(inst.trades_until, at)
    inst.funding_until = max(inst.funding_until, at)
    inst.leeway = ZERO if inst.position else UNLIMITED
    if event.balance is not None:
        state.balance = event.balance - margined_cost(state)
    if event.other_holding is not None:
        inst.other = event.other_holding


def _note_share(inst: TradedInstrument, at: int) -> None:
    if inst.market.kind == "perpetual":
        held = inst.position + inst.other
        share = inst.position / held if inst.other and held else Decimal(1)
        if share != (inst.shares[-1][1] if inst.shares else 1):
            inst.shares.append((at, share))


def _close(state: ExecutorState, inst: TradedInstrument, order_id: str) -> None:
    if order := inst.orders.pop(order_id, None):
        order.is_ended = True
        if order.role == "stop":
            inst.ended_stops[order_id] = order
            if order.lot in inst.inherited and inst.market.has_harmless_stops:
                inst.bygone[order] = state.now + SEND_WITHIN_NS
                order.unsought = []
        if len(inst.ended_stops) > MAX_PAST:
            inst.bygone.pop(inst.ended_stops.pop(next(iter(inst.ended_stops))), None)
    if order_id in inst.lots and not inst.lots[order_id].quantity:
        del inst.lots[order_id]


def _start(state: ExecutorState, inst: TradedInstrument, event: PlacementStarted) -> None:
    order = inst.orders.get(event.order) or inst.ended_stops[event.order]
    stop = inst.orders.get(event.stop)
    earlier = (*inst.live.values(), *reversed(inst.past.values())) if inst.market.attaches_stops else ()
    placement = Placement(
        id=event.id,
        instrument=event.key,
        side=order.request.side,
        order_type=event.order_type,
        quantity=event.quantity,
        limit_price=event.limit_price,
        trigger_price=event.trigger_price,
        time_in_force=event.time_in_force,
        reduce_only=order.request.reduce_only and (inst.market.has_reduce_only or inst.market.locks_position),
        stop_id=stop.attached_id(state.book) if stop else "",
        stop_price=event.stop_price,
        parent=next((each.placement.id for each in earlier if each.placement.stop_id == event.id), ""),
        is_unlogged=order.is_unlogged(event.id),
        send_by=event.send_by,
    )
    inst.live[event.id] = Placed(placement, order, event.partner, changed_at=event.observed_at, stop=stop)
    state.entries_today += order.role == "entry" and not order.placements
    order.placements += 1
    if order.role == "entry" and state.buying_power is not None:
        state.buying_power -= event.quantity * (event.limit_price or inst.last_price) * inst.market.multiplier
    if order.is_limit_exit:  # the stops return before it is tried again
        order.passed_at = inst.quoted_at = 0
    if order.role in PROTECTIVE and event.order_type == "market":
        order.is_triggered = True


def _change(inst: TradedInstrument, event: PlacementChanged) -> None:
    placed = inst.known(event.placement)
    if placed is None:
        return
    if event.status in ("open", "ending", "missing"):
        _count_outcome(inst, placed, event)
    placed.status = event.status
    placed.changed_at = event.observed_at
    placed.reported = event.filled
    placed.changes += 1
    if event.venue_order:
        placed.venue_orders += (event.venue_order,)
    if event.quantity:
        trigger = event.trigger_price or placed.placement.trigger_price
        placed.placement = replace(placed.placement, quantity=event.quantity, trigger_price=trigger)
        placed.order = inst.orders.get(event.order, placed.order)
    if event.status in ("open", "ending"):
        placed.order.has_reached_venue = True
    placed.order.last_reason = event.reason or placed.order.last_reason
    source, target = (inst.live, inst.past) if event.status in DONE else (inst.past, inst.live)
    source.pop(event.placement, None)
    if event.status != "refused":
        target[event.placement] = placed
    if len(inst.past) > MAX_PAST:
        del inst.past[next(iter(inst.past))]


def _count_outcome(inst: TradedInstrument, placed: Placed, event: PlacementChanged) -> None:
    """Count a placement that was found or missed. Either way its id is used up: the venue may have forgotten it."""
    inst.pass_over(event.book, placed)
    if placed.status == "sent" and event.status == "missing":
        placed.order.unplaced += not placed.is_overtaken
    elif placed.status == "sent" and not placed.is_fallback:
        placed.order.unplaced = 0
    if (placed.status, event.status, placed.placement.order_type) == ("sent", "open", "stop"):
        for other in inst.placed(placed.order):
            other.is_overtaken = other is not placed and not other.is_immediate


def _fill(state: ExecutorState, inst: TradedInstrument, event: OrderFilled) -> None:
    if not (event.cause or event.order in inst.orders or event.order.startswith(EXTERNAL)):
        return  # no executor writes this
    inst.booked[event.id] = event.occurred_at
    inst.last_price = event.price
    inst.leeway = ZERO
    others = (placed for placed in inst.live.values() if placed.placement.id != event.cause)
    if not (inst.may_lack_trades or any(placed.reported > placed.booked for placed in others)):
        inst.trades_until = max(inst.trades_until, event.occurred_at)
    placed = inst.known(event.cause)
    order = placed.order if placed else inst.orders.get(event.order)
    if placed:
        placed.booked += event.quantity
    if order:
        order.filled += event.quantity
        order.is_triggered |= order.role in PROTECTIVE
        if order.role == "entry":
            inst.lots.setdefault(event.order, VenueLot(event.price))
            if state.now and state.now < event.occurred_at + RECONCILE_NS and inst.count == "due":
                inst.count = "agrees"  # holdings may lag behind a fresh fill, and its stop must not wait for them
    elif event.cause:
        inst.has_lost_orders = True
    _trade(state, inst, SIGN[event.side] * event.quantity, event.price, order.lot if order else "")
    _pay(state, ZERO if event.fee_currency else event.fee, event.fee)
    if not event.leaves_quantity:
        _close(state, inst, event.order)


def _adjust(state: ExecutorState, inst: TradedInstrument, event: PositionAdjusted) -> None:
    inst.booked[event.id] = event.occurred_at
    if event.reason != "fee":
        inst.write_offs += 1
        inst.other -= event.quantity
    if inst.releases.pop(event.order, None):  # whatever these placements still do is the owner's
        inst.live = {}
        inst.past = {}
        inst.shortfall = ZERO
        inst.leeway = UNLIMITED
    order = inst.orders.get(event.order)
    _trade(state, inst, event.quantity, event.price, order.lot if order else event.order)


def _follow(inst: TradedInstrument, cause: str) -> None:
    """Restate the position, and the orders from before a corporate action. A restart has read the later ones too."""
    if cause not in inst.actions:
        return
    action, last = inst.actions.pop(cause)
    position = BookedPosition(quantity=inst.position, cost=inst.cost)
    book_action(position, action)
    inst.position = position.quantity
    inst.cost = position.cost
    inst.last_price = action.price
    inst.live = {}
    inst.shortfall = ZERO
    inst.leeway = action.lot_size if inst.position else UNLIMITED
    inst.count = "due"
    left = abs(inst.position)
    for lot in inst.lots.values():
        lot.first_price, lot.quantity = (
            new_level(lot.first_price, action) or ZERO,
            min(new_lots(lot.quantity, action), left),
        )
        left -= lot.quantity
    for order in inst.orders.values():
        if order.arrival <= last:
            order.request, order.filled = restated(order.request, order.filled, action)


def _trade(state: ExecutorState, inst: TradedInstrument, change: Decimal, price: Decimal, own_lot: str) -> None:
    """Change the position. What it closes comes out of `own_lot` first, then out of the oldest lots."""
    closed = min(abs(change), abs(inst.position)) if change * inst.position < ZERO else ZERO
    opened = abs(change) - closed
    for name in (own_lot, *inst.lots):
        if lot := inst.lots.get(name):
            taken = min(lot.quantity, closed)
            lot.quantity = lot.quantity - taken
            closed = closed - taken
    if own_lot in inst.lots:
        inst.lots[own_lot].quantity += opened
    inst.lots = {name: lot for name, lot in inst.lots.items() if lot.quantity or name in inst.orders}
    position = BookedPosition(quantity=inst.position, cost=inst.cost)
    notional = change * price * inst.market.multiplier
    _pay(state, notional, -change_position(position, change, notional))
    inst.position = position.quantity
    inst.cost = position.cost


def _pay(state: ExecutorState, cash: Decimal, loss: Decimal) -> None:
    state.pnl_today -= loss
    if state.balance is not None:
        state.balance -= cash
