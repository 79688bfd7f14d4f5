"""What an executor owes to a position, as requirements: to protect, limit and close it as the orders say.

Each requirement uses only the fills, in the order in which they were read, so it applies at any price and any venue.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.common.money import ZERO, add, multiply, subtract
from quorum.agents.common.order import SIGN
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderFilled, OrderRejected, OrderRequested
from quorum.testkit.conformance.played import Breach, Case, Reply

CROSSING_NS = 1 * NS_PER_S
"""How long an entry may still fill after its stop or target has traded: such a fill crossed the cancel."""
SLIPPAGE, SLIPPAGE_TICKS = Decimal("0.005"), Decimal(2)
"""How far a fill may be from its trigger: this share of the price plus this many ticks."""


def closes_at_most_the_position(case: Case) -> Iterator[Breach]:
    """Find reduce-only orders that opened or reversed a position."""
    for order, reply, answer, position in case.steps():
        if isinstance(answer, OrderFilled) and order.reduce_only and position * SIGN[order.side] > ZERO:
            yield case.breach(order.id, f"a reduce-only {order.side} led to a position of {position}", reply)


def closes_at_most_its_entry(case: Case) -> Iterator[Breach]:
    """Find stops and targets that closed more than their entry had filled by then."""
    open_by_entry: dict[str, Decimal] = {}
    for order, reply, answer, _ in case.steps():
        if not isinstance(answer, OrderFilled):
            continue
        if not order.protects:
            open_by_entry[order.id] = add(open_by_entry.get(order.id, ZERO), answer.quantity)
            continue
        open_quantity = open_by_entry.get(order.protects, ZERO)
        open_by_entry[order.protects] = subtract(open_quantity, answer.quantity)
        if answer.quantity > open_quantity:
            text = f"closed {answer.quantity}, but only {open_quantity} of its entry was filled and still open"
            yield case.breach(order.id, text, reply)


def trades_at_its_trigger(case: Case) -> Iterator[Breach]:
    """Find stops and targets that traded short of their trigger, or had not traded when an exit did beyond it."""
    waiting: dict[str, OrderRequested] = {}
    for order, reply, answer, _ in case.steps():
        if order.order_type in ("stop", "take_profit"):
            if isinstance(answer, OrderAccepted):
                waiting[order.id] = order
                continue
            waiting.pop(order.id, None)
            if isinstance(answer, OrderFilled) and _passed(case, order, answer.price) < ZERO:
                text = f"traded at {answer.price}, short of its trigger at {_trigger(case, order)}"
                yield case.breach(order.id, text, reply)
        elif isinstance(answer, OrderFilled) and order.reduce_only:
            for late in waiting.values():
                if _passed(case, late, answer.price) > ZERO:
                    text = f"had not traded when an exit filled at {answer.price}, beyond its trigger at"
                    yield case.breach(late.id, f"{text} {_trigger(case, late)}", reply)


def _trigger(case: Case, order: OrderRequested) -> Decimal | None:
    """Return the price at which a stop or target must trade; None if its entry has not filled."""
    opened = case.fills(order.protects) if order.protects in case.orders else []
    if order.protects and not opened:
        return None
    if order.trigger_distance is None:
        return order.trigger_price
    return (add if _waits_above(order) else subtract)(opened[0].price, order.trigger_distance)


def _waits_above(order: OrderRequested) -> bool:
    return (order.order_type == "stop") == (order.side == "buy")


def _passed(case: Case, order: OrderRequested, price: Decimal) -> Decimal:
    """Return how far a price is beyond an order's trigger: negative if short of it, 0 within the tolerance."""
    trigger = _trigger(case, order)
    if trigger is None:
        return ZERO
    beyond = subtract(price, trigger) if _waits_above(order) else subtract(trigger, price)
    tick = case.played.book.instruments[0].tick_size
    return beyond if abs(beyond) > add(multiply(price, SLIPPAGE), multiply(tick, SLIPPAGE_TICKS)) else ZERO


def stays_until_all_is_closed(case: Case) -> Iterator[Breach]:
    """Find reduce-only orders that ended without a cancel while a position was left to close, or before it opened."""
    dropped: dict[str, Reply] = {}
    for order, reply, answer, position in case.steps():
        if isinstance(answer, OrderFilled) and not order.reduce_only:
            for other, end in dropped.items():
                closing = case.requested(other)
                if closing.side != order.side and case.orders[order.id].at <= case.orders[other].at:
                    text = "ended before the entry that it should close was filled"
                    yield case.breach(other, text, end)
        if not order.reduce_only or not isinstance(answer, OrderCanceled | OrderRejected):
            continue
        cancel = case.cancels.get(order.id)
        if cancel is not None and cancel.at <= reply.at:
            continue
        if position * SIGN[order.side] < ZERO:
            text = f"{type(answer).__name__} without a request left a position of {position} open"
            yield case.breach(order.id, text, reply)
        elif not case.filled(order.id):
            dropped[order.id] = reply


def cancels_the_rest_of_the_entry(case: Case) -> Iterator[Breach]:
    """Find entries that kept filling after their stop or target had traded."""
    traded_at: dict[str, int] = {}
    for order, reply, answer, _ in case.steps():
        if not isinstance(answer, OrderFilled):
            continue
        if order.protects:
            traded_at.setdefault(order.protects, answer.occurred_at)
        elif answer.occurred_at > traded_at.get(order.id, answer.occurred_at) + CROSSING_NS:
            yield case.breach(order.id, "kept filling after its stop or target had traded", reply)


def is_cut_short(case: Case) -> bool:
    """Return whether a stop or target has traded before its entry was completely filled."""
    return any(
        order.protects in case.orders
        and case.filled(order.id)
        and case.filled(order.protects) < case.requested(order.protects).quantity
        for order in map(case.requested, case.orders)
    )


def keeps_to_max_notional(case: Case) -> Iterator[Breach]:
    """Find entries whose position was worth more than their max_notional."""
    multiplier = case.played.book.instruments[0].multiplier
    filled: dict[str, Decimal] = {}
    for order, reply, answer, _ in case.steps():
        if order.max_notional is None or not isinstance(answer, OrderFilled):
            continue
        quantity = filled[order.id] = add(filled.get(order.id, ZERO), answer.quantity)
        notional = multiply(multiply(quantity, answer.price), multiplier)
        if notional > order.max_notional:
            text = f"{quantity} at {answer.price} are worth {notional}, more than max_notional {order.max_notional}"
            yield case.breach(order.id, text, reply)


def opens_nothing_beyond_its_stop(case: Case) -> Iterator[Breach]:
    """Find entries that filled where their own stop would close them at once."""
    for stop in _stops_at_a_price(case):
        for reply in case.replies_by_order[stop.protects]:
            if isinstance(reply.answer, OrderFilled) and _passed(case, stop, reply.answer.price) > ZERO:
                text = f"opened at {reply.answer.price}, but its stop was at {stop.trigger_price}"
                yield case.breach(stop.protects, text, reply)


def has_passed_a_stop(case: Case) -> bool:
    """Return whether an entry was canceled because of its stop."""
    return any(case.has_ended(stop.protects) and not case.filled(stop.protects) for stop in _stops_at_a_price(case))


def _stops_at_a_price(case: Case) -> list[OrderRequested]:
    orders = map(case.requested, case.orders)
    return [
        order
        for order in orders
        if order.order_type == "stop" and order.trigger_price is not None and order.protects in case.orders
    ]
