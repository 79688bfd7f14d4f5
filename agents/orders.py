"""Turns approvals into orders, and follows each order through one table of states, `rules.order.TRANSITIONS`.

An entry is sent with its stop and its target, which become active on its first fill and rest until the position is
closed, even while an exit is working. An entry that is still filling is canceled when a breaker trips, an operator
pauses the book or changes its limits, or another side is called for.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from decimal import Decimal
from itertools import filterfalse

import msgspec

from quorum.agents.agent import Handler
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.money import ZERO, add, magnitude, negative, plain
from quorum.agents.rules.order import (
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
from quorum.agents.rules.sizing import limits_with
from quorum.agents.working import WorkingOrders
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, RulesChanged
from quorum.schemas.events.decisions import BreakerTripped, TradeApproved
from quorum.schemas.events.execution import (
    PARTIAL_EXITS,
    CancelRequested,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    OrderRole,
    OrderType,
    Side,
    forced_by,
)
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised

_ORDER_TYPE: dict[OrderRole, OrderType] = {"entry": "market", "exit": "market", "stop": "stop", "target": "take_profit"}
MAX_DONE = 256
"""Number of finished orders that are remembered, for late events."""


class Orders(WorkingOrders):
    """Requests, tracks, protects and cancels orders."""

    name = "orders"

    def __init__(self, book: Book, portfolio: Portfolio) -> None:
        """`portfolio` provides the positions."""
        super().__init__(book, portfolio)
        self._start()

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for approvals, venue events, and everything that blocks new risk."""
        return {
            TradeApproved: self.on_trade_approved,
            OrderAccepted: self.on_venue_answer,
            OrderFilled: self.on_venue_answer,
            OrderRejected: self.on_order_ended,
            OrderCanceled: self.on_order_ended,
            OrderExpired: self.on_order_ended,
            PositionChanged: self.on_position_changed,
            BreakerTripped: self.on_breaker_tripped,
            BookPaused: self.on_halted,
            KillSwitchPulled: self.on_halted,
            RulesChanged: self.on_rules_changed,
            BookChanged: self.on_book_changed,
        }

    def _start(self) -> None:
        self._done = self.state.done = OrderedDict(self.state.done)  # a dict pops its oldest key slowly

    def _restored(self) -> None:
        self._start()

    def adapt(self, before: Book) -> None:
        """Round stops and targets that may be requested again to the current tick sizes, or the venue rejects them."""
        ticks = {instrument.id: instrument.tick_size for instrument in before.instruments}
        for order in (*self.state.working.values(), *self.state.done.values()):
            instrument = self.book.instruments[order.index]
            if order.protection and ticks[instrument.id] != instrument.tick_size:
                order.protection = {
                    role: levels.on_tick(instrument.tick_size, SIGN[order.side] * (1 if role == "target" else -1))
                    for role, levels in order.protection.items()
                }

    # Requests

    def on_trade_approved(self, event: TradeApproved) -> list[Event]:
        """Request an exit and cancel entries on the side that it closes, or request an entry with stop and target."""
        if not event.reduce_only:
            return self._enter(event, event)
        index = self.index_of[event.instrument]
        order = Order(index=index, role="exit", side=event.side, quantity=event.quantity, approval=event.id)
        order.exit_kind = event.exit_kind
        answers = self.cancel_entries(event, "another side is called for", index, OTHER[event.side])
        return [*answers, self._request(event, order)]

    def _enter(self, cause: Event, terms: TradeApproved, part_of: Decimal = ZERO) -> list[Event]:
        """Request a stop, a target and their entry."""
        order = Order(
            index=self.index_of[terms.instrument],
            role="entry",
            side=terms.side,
            quantity=terms.quantity,
            approval=terms.id,
            part_of=add(terms.adds_to, part_of or terms.quantity) if terms.adds_to else part_of,
            adds=bool(terms.adds_to),
            post_only=terms.limit_price is not None and self.book.execution.style in ("post_only", "chase"),
        )
        levels: tuple[tuple[OrderRole, Levels], ...] = (
            ("stop", Levels(terms.stop_price, terms.stop_distance)),
            ("target", Levels(terms.target_price, terms.target_distance)),
        )
        order.protection = {role: at for role, at in levels if at.price is not None or at.distance is not None}
        entry = self._request(cause, order, approval=terms)
        return [*self._protect(cause, entry.id, order), entry]  # stop first: no reader sees an unprotected entry

    def _protect(self, cause: Event, entry_id: str, entry: Order) -> list[Event]:
        """Request the stop and the target of an entry, except those that are working and not being canceled."""
        answers: list[Event] = []
        for role, levels in entry.protection.items():
            if self._is_protected(entry_id, role):
                continue
            attempts = entry.attempts.get(role, 0)
            entry.attempts = entry.attempts | {role: min(attempts, MAX_ATTEMPTS) + 1}
            if attempts < MAX_ATTEMPTS:
                order = Order(
                    index=entry.index,
                    role=role,
                    side=OTHER[entry.side],
                    quantity=entry.quantity,
                    approval=entry.approval,
                    protects=entry_id,
                    exit_kind=levels.kind,
                )
                answers.append(self._request(cause, order, levels))
            elif role == "stop" and entry_id not in self.state.unprotected:
                self.state.unprotected.append(entry_id)
        return answers

    def _request(
        self, cause: Event, order: Order, levels: Levels | None = None, approval: TradeApproved | None = None
    ) -> OrderRequested:
        """Request an order. `approval` is given only for an entry, and limits its notional and its lifetime."""
        key, role = self.book.instruments[order.index].id, order.role
        limit = (approval.limit_price or approval.collar_price) if approval else None
        draft = OrderRequested(
            id="",
            key=key,
            occurred_at=0,
            observed_at=0,
            instrument=key,
            side=order.side,
            order_type=_ORDER_TYPE[role] if limit is None else "limit",
            quantity=plain(order.quantity),
            role=role,
            approval=order.approval,
            limit_price=limit,
            trigger_price=levels.price if levels else None,
            trigger_distance=levels.distance if levels else None,
            protects=order.protects,
            max_notional=approval.max_notional if approval else None,
            reduce_only=role != "entry",
            place_by=approval.place_by if approval else 0,
            expires_at=approval.expires_at if approval else 0,
            post_only=order.post_only,
            replaces=order.replaces,
            exit_kind=order.exit_kind,
        )
        request = self.derive(draft, cause)
        self.state.working[request.id] = order
        if role not in PROTECTIVE:
            self._turn(order.index, self._portfolio.quantity(order.index))
        return request

    # Cancels

    def on_breaker_tripped(self, event: BreakerTripped) -> list[Event]:
        """Cancel entries that are still filling, on the instrument of the breaker or on all, unless it only alerts."""
        if event.action == "alert":
            return []
        return self.cancel_entries(event, f"breaker {event.rule}", self.index_of.get(event.key))

    def on_halted(self, event: BookPaused | KillSwitchPulled) -> list[Event]:
        """Cancel all entries that are still filling."""
        return self.cancel_entries(event, "paused" if type(event) is BookPaused else "kill switch", None)

    def on_rules_changed(self, event: RulesChanged) -> list[Event]:
        """Cancel all entries that are still filling, so that they are sized under the new limits.

        Limits that risk refuses change nothing.
        """
        try:
            limits_with(self.book.risk, event.changes)
        except msgspec.ValidationError:
            return []
        return self.cancel_entries(event, "new limits", None)

    def on_book_changed(self, event: BookChanged) -> list[Event]:
        """Cancel all entries that are still filling, so that they are sized under the new settings."""
        return self.cancel_entries(event, "new settings", None)

    def cancel_entries(self, cause: Event, reason: str, index: int | None, side: Side | None = None) -> list[Event]:
        """Cancel the entries that are still filling. None stands for every instrument, or for both sides."""
        answers: list[Event] = [
            self._cancel(cause, order_id, order, reason)
            for order_id, order in self.state.working.items()
            if order.role == "entry"
            and not order.canceling
            and index in (None, order.index)
            and side in (None, order.side)
        ]
        for k in range(len(self.book.instruments)) if answers else ():
            self._turn(k, self._portfolio.quantity(k))
        return answers

    def _cancel_idle(self, cause: Event, index: int, held: Decimal) -> list[Event]:
        """Cancel stops and targets that have nothing to close and whose entry is no longer working."""
        working, sign = self.state.working, (held > ZERO) - (held < ZERO)
        return [
            self._cancel(cause, order_id, order, "position closed")
            for order_id, order in working.items()
            if order.index == index
            and order.role in PROTECTIVE
            and not order.canceling
            and order.protects not in working
            and (sign != -SIGN[order.side] or self._is_unfilled_child(order.protects))
        ]

    def _is_unfilled_child(self, entry_id: str) -> bool:
        entry = self.known(entry_id)
        return bool(entry and entry.part_of and not entry.filled)

    def _is_closed_child(self, entry_id: str) -> bool:
        """Return whether a child has ended and holds nothing any more, although its siblings may."""
        entry = self.state.done.get(entry_id)
        return bool(entry and entry.part_of and entry.closed >= entry.filled)

    def _cancel(self, cause: Event, order_id: str, order: Order, reason: str) -> Event:
        order.canceling = True
        key = self.book.instruments[order.index].id
        draft = CancelRequested(
            id="", key=key, occurred_at=0, observed_at=0, instrument=key, order=order_id, reason=reason
        )
        return self.derive(draft, cause)

    # Venue events

    def _move(self, event: Event, order_id: str) -> Order | None:
        """Apply a venue event to its order. Return None if the table of transitions does not allow it."""
        state, order = self.state, self.known(order_id)
        status = TRANSITIONS.get((order.status, type(event))) if order else None
        if order is None or status is None:
            return None
        if type(event) is OrderFilled:
            order.filled = add(order.filled, event.quantity)
            if order.protects and (entry := self.known(order.protects)):
                entry.closed = add(entry.closed, event.quantity)
            if order.filled >= order.quantity:
                status = "filled"
        order.status = status
        if status in DONE and order_id in state.working:
            self._done[order_id] = state.working.pop(order_id)
            self._forget_oldest()
        return order

    def _forget_oldest(self) -> None:
        """Forget finished orders beyond MAX_DONE, except entries whose stop or target is working or owed."""
        done, needed = self._done, {order.protects for order in self.state.working.values()}
        needed.update(self.state.unprotected)
        while len(done) > MAX_DONE and (oldest := next(filterfalse(needed.__contains__, done), "")):
            del done[oldest]

    def _broken_promise(self, event: Event, order_id: str) -> Event:
        order = self.known(order_id)
        state = f"the order is {order.status}" if order else "the book knows no such order"
        text = f"{type(event).__name__} for order {order_id}: {state}; reconcile the executor"
        return self.emit(AlertRaised, event, event.key, severity="critical", text=text)

    def on_venue_answer(self, event: OrderAccepted | OrderFilled) -> tuple[Event, ...]:
        """Update an order that was accepted or filled. `on_position_changed` handles the consequences of a fill."""
        order = self._move(event, event.order)
        if type(event) is OrderFilled:
            index = self.index_of[event.key]
            self._turn(index, add(self._portfolio.quantity(index), _signed(event.side, event.quantity)))
        if order is None:
            return () if forced_by(event.order) else (self._broken_promise(event, event.order),)
        if type(event) is OrderFilled and order.filled > order.quantity:
            text = f"order {event.order}: {order.filled} of {order.quantity} filled; reconcile the executor"
            return (self.emit(AlertRaised, event, event.key, severity="critical", text=text),)
        return ()

    def on_order_ended(self, event: OrderRejected | OrderCanceled | OrderExpired) -> list[Event]:
        """Update an order that was rejected, canceled or expired.

        If it was an entry, cancel the stop and target that have nothing to close. If it was an exit, a stop or a
        target, and its position is still open, request it again.
        """
        order = self._move(event, event.order)
        if order is None:
            return [self._broken_promise(event, event.order)]
        index, held = order.index, self._portfolio.quantity(order.index)
        self._turn(index, held)
        return self._cancel_idle(event, index, held) if order.role == "entry" else self._replace_ended(event, order)

    def _replace_ended(self, event: OrderRejected | OrderCanceled | OrderExpired, order: Order) -> list[Event]:
        held = self._portfolio.quantity(order.index)
        if order.canceling or held * SIGN[order.side] >= ZERO or self._is_closed_child(order.protects):
            return []
        if type(event) is OrderCanceled and event.reason == TOO_SMALL_ALONE and order.role in PROTECTIVE:
            return self._close_together(event, order, magnitude(held))
        entry = self.known(order.protects)
        answers = self._close_again(event, order) if entry is None else self._protect(event, order.protects, entry)
        if not answers and order.role != "target":
            text = f"the {order.role} of {event.key} ended ({type(event).__name__}), and the position is still open"
            severity = "warning" if order.exit_kind in PARTIAL_EXITS else "critical"
            answers.append(self.emit(AlertRaised, event, event.key, severity=severity, text=text))
        return answers

    def _close_together(self, cause: Event, ended: Order, held: Decimal) -> list[Event]:
        """Request one exit for a position whose lots are each below the venue's minimum, unless it has one."""
        answers = self.cancel_entries(cause, f"its {ended.role} has triggered", ended.index, OTHER[ended.side])
        exits = (each for each in self.state.working.values() if each.index == ended.index and each.closes_all)
        if all(each.quantity < add(each.filled, held) for each in exits):
            answers += self._close_again(cause, ended)
        return answers

    def _close_again(self, cause: Event, ended: Order) -> list[Event]:
        """Request another exit for what the last one has failed to close."""
        attempts, held = ended.attempts.get("exit", 1), magnitude(self._portfolio.quantity(ended.index))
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
        return [self._request(cause, order)]

    def on_position_changed(self, event: PositionChanged) -> list[Event]:
        """Request missing stops and targets for the position, and cancel those that have nothing left to close.

        Once a stop or a target has traded, the rest of the entry is canceled.
        """
        order, index = self.known(event.order), self.index_of[event.instrument]
        if event.reason:
            self._turn(index, event.quantity)
        answers: list[Event] = []
        if order is not None and order.role == "entry" and event.quantity:
            answers = self._protect(event, event.order, order)
        elif order is not None and order.protects in self.state.working:
            answers = self.cancel_entries(event, f"its {order.role} has traded", index, OTHER[order.side])
        if self.state.unprotected:
            self.state.unprotected = list(filter(self._is_held, self.state.unprotected))
        return answers + self._cancel_idle(event, index, event.quantity)

    def _is_held(self, entry_id: str) -> bool:
        entry = self.known(entry_id)
        is_on_its_side = entry is not None and self._portfolio.quantity(entry.index) * SIGN[entry.side] > ZERO
        return is_on_its_side and not self._is_closed_child(entry_id)


def _signed(side: Side, quantity: Decimal) -> Decimal:
    return quantity if side == "buy" else negative(quantity)
