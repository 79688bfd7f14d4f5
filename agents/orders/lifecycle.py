"""Turns approvals into orders, and follows each order through one table of states, `common.order.TRANSITIONS`.

An entry is sent with its stop and its target, which become active on its first fill and rest until the position is
closed, even while an exit is working. An entry that is still filling is canceled when a breaker trips, an operator
pauses the book or changes its limits, or another side is called for.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal
from operator import attrgetter

import msgspec

from quorum.agents.common.authority import TOO_OLD, is_old
from quorum.agents.common.changes import limits_with
from quorum.agents.common.money import ZERO, add, magnitude, multiply, percent_of, subtract
from quorum.agents.common.order import (
    DONE,
    MAX_ATTEMPTS,
    OTHER,
    PROTECTIVE,
    SIGN,
    TOO_SMALL_ALONE,
    TRANSITIONS,
    Levels,
    Order,
)
from quorum.agents.common.position import sign
from quorum.agents.common.rejections import NO_LONGER_FITS, NO_MEMBER, VETOED
from quorum.agents.orders.agent import Orders
from quorum.agents.state.view import View
from quorum.agents.state.voting import vetoed_side
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    ClockTicked,
    KillSwitchPulled,
    RulesChanged,
    TradeWithdrawn,
    WriteOffRequested,
)
from quorum.schemas.events.decisions import BreakerTripped, ConsensusReached, TradeApproved
from quorum.schemas.events.execution import (
    PARTIAL_EXITS,
    OrderAccepted,
    OrderAnswer,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    ReleaseRequested,
    forced_by,
)
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised

MAX_DONE = 256
"""Number of finished orders that are remembered for late events, and one more for each working order."""
_PROTECTS = attrgetter("protects")


# Requests


def on_trade_approved(orders: Orders, event: TradeApproved) -> list[Event]:
    """Request an entry with stop and target, or request an exit and cancel the entries on the side that it closes.

    An exit's quantity excludes the unsent part of a scheduled entry. An entry with a style is left to `schedules`.
    """
    if not event.reduce_only:
        return [] if event.style else orders.enter(event, event)
    index, quantity, had_schedules = orders.index_of[event.instrument], event.quantity, bool(orders.state.schedules)
    side = OTHER[event.side]
    answers = [] if event.limit_price else orders.cancel_entries(event, "another side is called for", index, side)
    if had_schedules and not (quantity := min(quantity, orders.view.left_to_close(index, -SIGN[event.side]))):
        return answers
    order = Order(
        index=index,
        role="exit",
        side=event.side,
        quantity=quantity,
        approval=event.id,
        exit_kind=event.exit_kind,
        price=event.limit_price,
    )
    return [*answers, orders.request(event, order)]


def on_write_off_requested(orders: Orders, event: WriteOffRequested) -> Iterable[Event]:
    """Ask the executor to let go of a position. The book holds it until the executor has booked that."""
    key, k = event.instrument, orders.index_of.get(event.instrument)
    if k is None:
        return (orders.refusal(event, f"the book does not trade {key}; it trades {', '.join(orders.index_of)}"),)
    if not orders.book.accounts:
        return (orders.refusal(event, f"the book trades on paper; send one more price of {key} to close it there"),)
    if is_old(event):  # it could hit a position that was opened since
        return (orders.refusal(event, f"nothing was written off: {TOO_OLD}"),)
    release = orders.emit(ReleaseRequested, event, key, instrument=key, price=event.price)
    return (*orders.cancel_entries(event, "written off", k), release)


def on_book_resumed(orders: Orders, event: BookResumed) -> Iterator[Event]:
    """Request the stops that were given up, with a new count of attempts."""
    entries, orders.state.unprotected = orders.state.unprotected, []
    for entry_id in entries:
        if entry := orders.state.known(entry_id):
            entry.attempts = entry.attempts | {"stop": 0}
            yield from orders.protect(event, entry_id, entry)


# Cancels


def on_breaker_tripped(orders: Orders, event: BreakerTripped) -> list[Event]:
    """Cancel entries that are still filling, on the instrument of the breaker or on all, unless it only alerts."""
    if event.action == "alert":
        return []
    return orders.cancel_entries(event, f"breaker {event.rule}", orders.index_of.get(event.key))


def on_halted(orders: Orders, event: BookPaused | KillSwitchPulled) -> list[Event]:
    """Cancel all entries that are still filling."""
    return orders.cancel_entries(event, "paused" if type(event) is BookPaused else "kill switch", None)


def on_rules_changed(orders: Orders, event: RulesChanged) -> list[Event]:
    """Cancel all entries that are still filling, so that they are sized under the new limits.

    Limits that risk refuses change nothing.
    """
    try:
        limits_with(orders.book.risk, event.changes)
    except msgspec.ValidationError:
        return []
    return orders.cancel_entries(event, "new limits", None)


def on_book_changed(orders: Orders, event: BookChanged) -> list[Event]:
    """Cancel all entries that are still filling and all limit exits, so that they follow the new settings."""
    answers, working = orders.cancel_entries(event, "new settings", None), orders.state.working.items()
    return answers + [
        orders.cancel(event, key, each, "new settings") for key, each in working if each.price and not each.canceling
    ]


def on_trade_withdrawn(orders: Orders, event: TradeWithdrawn) -> list[Event]:
    """Cancel the entry of a manual trade. No other entry can be working on its instrument."""
    names = [name for name, trade in orders.view.strategy.manual.items() if trade.request == event.request]
    return [answer for name in names for answer in orders.cancel_entries(event, "withdrawn", orders.index_of[name])]


def cancel_leavers(orders: Orders, event: ClockTicked) -> list[Event]:
    """Cancel the entries in the instruments that have just left the universe."""
    left = [orders.index_of[name] for name in orders.view.leavers()]
    return [answer for k in left for answer in orders.cancel_entries(event, NO_MEMBER, k)]


def cancel_overruled(orders: Orders, event: Event) -> list[Event]:
    """Cancel the entries of a portfolio that new weights have just overruled. Manual trades go on."""
    strategy = orders.view.strategy
    own = [orders.index_of[name] for name in strategy.weights.overruled if name not in strategy.manual]
    return [answer for k in own for answer in orders.cancel_entries(event, "less is wanted", k)]


def on_consensus_reached(orders: Orders, event: ConsensusReached) -> list[Event]:
    """Cancel the entries that a vote vetoes. Manual trades go on."""
    side = vetoed_side(event, orders.book)
    if side is None or orders.view.is_left_alone(k := orders.index_of[event.instrument]):
        return []
    return [answer for each in orders.listings[k] for answer in orders.cancel_entries(event, VETOED, each, side)]


def cancel_oversized(orders: Orders, event: ClockTicked) -> list[Event]:
    """Cancel the entries that `risk.recheck` has just refused, because they no longer fit."""
    risk = orders.view.risk
    waiting = (each.instrument for each in risk.set_by("refusal"))
    names = [name for name in waiting if (wait := risk.failed_recheck(name)) and wait.since == event.observed_at]
    listings = (k for name in names for k in orders.listings[orders.index_of[name]])
    return [answer for k in listings for answer in orders.cancel_entries(event, NO_LONGER_FITS, k)]


def cancel_unhedged(orders: Orders, event: PositionChanged) -> list[Event]:
    """Cancel the entries in flight that only a hedge had kept within the limit on net exposure."""
    view, limit = orders.view, orders.view.risk.exact.get("max_net_exposure_pct")
    if limit is None or ((order := orders.state.known(event.order)) and order.role == "entry"):
        return []
    most, sides = percent_of(view.equity(), limit), [order.side] if order else list(SIGN)
    beyond = [side for side in sides if view.total(View.net_notional, SIGN[side]) > most]
    return [answer for side in beyond for answer in orders.cancel_entries(event, "max_net_exposure_pct", None, side)]


def _cancel_idle(orders: Orders, cause: Event, index: int, held: Decimal) -> list[Event]:
    """Cancel stops and targets that have nothing to close and whose entry is no longer working."""
    working = orders.state.working_in.get(index, {})
    return [
        orders.cancel(cause, order_id, order, "position closed")
        for order_id, order in working.items()
        if order.role in PROTECTIVE
        and not order.canceling
        and order.protects not in working
        and (sign(held) != -SIGN[order.side] or _is_unfilled_child(orders, order.protects))
    ]


def _is_unfilled_child(orders: Orders, entry_id: str) -> bool:
    entry = orders.state.known(entry_id)
    return bool(entry and entry.part_of and not entry.filled)


def _is_closed(orders: Orders, entry_id: str) -> bool:
    """Return whether an entry has ended and holds nothing any more, although others may."""
    entry = orders.state.done.get(entry_id)
    return bool(entry and (entry.part_of or entry.filled) and entry.closed >= entry.filled)


# Venue events


def _transition(orders: Orders, event: OrderAnswer, order: Order | None) -> Order | None:
    """Apply a venue event to its order. Return None if the table of transitions does not allow it.

    A fill counts even then, as it does in the accounts. Otherwise its stop would seem to protect nothing.
    """
    if order is None:
        return None
    if type(event) is OrderFilled:
        order.filled = add(order.filled, event.quantity)
        if order.protects and (entry := orders.state.known(order.protects)):
            entry.closed = add(entry.closed, event.quantity)
    if (status := TRANSITIONS.get((order.status, type(event)))) is None:
        return None
    if type(event) is OrderFilled and order.filled >= order.quantity:
        status = "filled"
    order.status = status
    if status in DONE and event.order in orders.state.working:
        _finish(orders, event.order)
    return order


def _unexpected_answer(orders: Orders, event: OrderAnswer) -> Event:
    order = orders.state.known(event.order)
    state = f"the order is {order.status}" if order else "the book knows no such order"
    text = f"{type(event).__name__} for order {event.order}: {state}; reconcile the executor"
    return orders.emit(AlertRaised, event, event.key, severity="critical", text=text)


def on_venue_answer(orders: Orders, event: OrderAccepted | OrderFilled) -> Iterable[Event]:
    """Update an order that was accepted or filled. `on_position_changed` handles the consequences of a fill."""
    known = orders.state.known(event.order)
    takes_over = known and known.moves_to and known.status == "requested"
    answers: list[Event] = []
    if type(event) is OrderFilled:
        if known and known.role == "entry" and not known.filled:
            known.first_price = event.price
            if known.protection:
                tick = orders.book.instruments[known.index].at(event.occurred_at).tick_size
                known.protection = {role: each.from_fill(event.price, tick) for role, each in known.protection.items()}
        order = _transition(orders, event, known)
        index, change = orders.index_of[event.key], add if event.side == "buy" else subtract
        orders.update_side(index, change(orders.view.portfolio.positions[index].quantity, event.quantity))
        if order and order.filled > order.quantity:
            text = f"order {event.order}: {order.filled} of {order.quantity} filled; reconcile the executor"
            answers.append(orders.emit(AlertRaised, event, event.key, severity="critical", text=text))
    else:
        order = _transition(orders, event, known)
    if order is None:
        return () if forced_by(event.order) else (_unexpected_answer(orders, event),)
    return answers + _take_over(orders, event, order) if takes_over else answers


def on_order_ended(orders: Orders, event: OrderRejected | OrderCanceled | OrderExpired) -> list[Event]:
    """Update an order that was rejected, canceled or expired.

    If it was an entry, cancel the stop and target that have nothing to close. If it was an exit, a stop or a
    target, and its position is still open, request it again. A schedule goes on after its child has expired, or
    was rejected as a post-only order.
    """
    order = _transition(orders, event, orders.state.known(event.order))
    if order is None:
        return [_unexpected_answer(orders, event)]
    index, held = order.index, orders.view.portfolio.quantity(order.index)
    orders.update_side(index, held)
    if order.role != "entry":
        return [] if order.price else _replace_ended(orders, event, order)
    answers = _cancel_idle(orders, event, index, held)
    if schedule := orders.state.schedules.get(order.approval):
        if type(event) is OrderExpired or (type(event) is OrderRejected and order.post_only):
            orders.wake(schedule)
        else:
            answers += orders.cancel_entries(event, f"the venue {order.status} an order", index, order.side)
    elif not order.canceling and (text := _missed(orders, order, held)):
        answers.append(orders.emit(AlertRaised, event, event.key, severity="warning", text=text))
    return answers


def _missed(orders: Orders, entry: Order, held: Decimal) -> str:
    """Return what an operator should know of an entry that the venue or the executor has ended, if anything."""
    key, has_expired = orders.view.instruments[entry.index], entry.status == "expired"
    if has_expired and key in orders.view.strategy.manual and held * SIGN[entry.side] <= ZERO:
        return f"the manual entry in {key} expired without a fill; request it again if you still want it"
    if entry.price or not orders.book.accounts:
        return ""
    if has_expired and not entry.filled:
        return f"the entry in {key} expired without a fill; check the executor, or raise `risk.max_order_delay_s`"
    if held and not entry.adds and ZERO < entry.filled < subtract(entry.quantity, entry.filled):
        return f"the entry in {key} ended at {entry.filled:f} of {entry.quantity:f}; the market may be too thin for it"
    return ""


def _replace_ended(orders: Orders, event: OrderRejected | OrderCanceled | OrderExpired, order: Order) -> list[Event]:
    """Replace an ended exit, stop or target that is still needed. If a replaced stop has traded, close the rest."""
    held, entry = orders.view.portfolio.quantity(order.index), orders.state.known(order.protects)
    if order.is_replaced and order.filled and multiply(held, SIGN[order.side]) < ZERO:
        return _close_together(orders, event, order, magnitude(held))
    others = orders.protection_of(order.protects, order.role).values()
    if others and any(stop.moves_to for stop in (order, *others)):
        return []
    if order.moves_to and entry and entry.closed >= entry.filled:
        return []
    if order.canceling or held * SIGN[order.side] >= ZERO or _is_closed(orders, order.protects):
        return []
    if type(event) is OrderCanceled and event.reason == TOO_SMALL_ALONE and order.role in PROTECTIVE:
        return _close_together(orders, event, order, magnitude(held))
    answers = _close_again(orders, event, order) if entry is None else orders.protect(event, order.protects, entry)
    if not answers and order.role != "target":
        text = f"the {order.role} of {event.key} ended ({type(event).__name__}), and the position is still open"
        severity = "warning" if order.exit_kind in PARTIAL_EXITS else "critical"
        answers.append(orders.emit(AlertRaised, event, event.key, severity=severity, text=text))
    return answers


def _close_together(orders: Orders, cause: Event, ended: Order, held: Decimal) -> list[Event]:
    """Request one exit for a position whose lots are each below the venue's minimum, unless it has one."""
    answers = orders.cancel_entries(cause, f"its {ended.role} has triggered", ended.index, OTHER[ended.side])
    exits = (each for each in orders.state.working_in.get(ended.index, {}).values() if each.closes_all)
    if all(each.quantity < add(each.filled, held) for each in exits):
        answers += _close_again(orders, cause, ended)
    return answers


def _close_again(orders: Orders, cause: Event, ended: Order) -> list[Event]:
    """Request another exit for what the last one has failed to close."""
    attempts, held = ended.attempts.get("exit", 1), magnitude(orders.view.portfolio.quantity(ended.index))
    if attempts >= MAX_ATTEMPTS:
        return []
    order = Order(
        index=ended.index,
        role="exit",
        side=ended.side,
        quantity=min(held, ended.left) if ended.exit_kind in PARTIAL_EXITS else held,
        exit_kind=ended.exit_kind,
        approval=ended.approval,
        attempts={"exit": attempts + 1},
    )
    return [orders.request(cause, order)]


def on_position_changed(orders: Orders, event: PositionChanged) -> list[Event]:
    """Request missing stops and targets for the position, and cancel those that have nothing left to close.

    Once a stop or a target has traded, the rest of the entry is canceled.
    """
    order, index = orders.state.known(event.order), orders.index_of[event.instrument]
    if event.reason:
        orders.update_side(index, event.quantity)
    answers: list[Event] = []
    if order is not None and order.role == "entry" and event.quantity:
        answers = orders.protect(event, event.order, order)
    elif order is not None and order.protects in orders.state.working:
        answers = orders.cancel_entries(event, f"its {order.role} has traded", index, OTHER[order.side])
    if orders.state.unprotected:
        orders.state.unprotected = [entry for entry in orders.state.unprotected if _is_held(orders, entry)]
    if index in orders.state.working_in:
        answers += _cancel_idle(orders, event, index, event.quantity)
    return answers


def _is_held(orders: Orders, entry_id: str) -> bool:
    entry = orders.state.known(entry_id)
    is_on_its_side = entry is not None and orders.view.portfolio.quantity(entry.index) * SIGN[entry.side] > ZERO
    return is_on_its_side and not _is_closed(orders, entry_id)


def _finish(orders: Orders, order_id: str) -> None:
    """Move an order to the finished ones. Forget the oldest, but no entry that has or may get a stop or a target."""
    state = orders.state
    done, index = state.done, state.working_in
    order = done[order_id] = state.working.pop(order_id)
    del index[order.index][order_id]
    if not index[order.index]:
        del index[order.index]
    for _ in range(min(2, len(done) - MAX_DONE - len(state.working) - len(state.unprotected))):
        entry = done.pop(oldest := next(iter(done)))
        position = orders.view.strategy.exits.positions.get(orders.view.instruments[entry.index])
        is_needed = oldest in state.unprotected or (position and oldest in position.entries)
        if is_needed or oldest in map(_PROTECTS, index.get(entry.index, {}).values()):
            done[oldest] = entry


def _take_over(orders: Orders, cause: Event, moved: Order) -> list[Event]:
    """Record a moved stop or target on its entry once the executor has accepted it, and cancel the old order."""
    entry, role = orders.state.known(moved.protects), moved.role
    if entry is None or entry.is_emptied:
        return []
    tick = orders.book.instruments[moved.index].at(cause.observed_at).tick_size
    levels = Levels(moved.moves_to, None, moved.exit_kind).on_tick(
        tick, SIGN[moved.side if role == "stop" else entry.side]
    )
    entry.protection = entry.protection | {role: levels}
    old = orders.protection_of(moved.protects, role).get(moved.replaces)
    if old is None:
        return []
    old.is_replaced = True
    return [orders.cancel(cause, moved.replaces, old, f"the {role} has moved")]


def close_surplus(orders: Orders, event: PositionChanged) -> Iterable[Event]:
    """Close what exceeds the approval, after an executor has reported a cancel and only later its order's fill."""
    child = orders.state.known(event.order)
    if child is None or not child.part_of:
        return ()
    surplus, side = subtract(multiply(event.quantity, SIGN[child.side]), child.part_of), OTHER[child.side]
    for order in orders.state.in_flight(child.index):
        if order.role == "exit" and order.side == side and not order.price:
            surplus = subtract(surplus, order.left)
    if surplus <= ZERO:
        return ()
    order = Order(index=child.index, role="exit", side=side, quantity=surplus, approval=child.approval)
    return (orders.request(event, order),)
