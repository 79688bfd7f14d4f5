"""The owner of the working orders: how an order is requested, protected and canceled."""

from __future__ import annotations

from collections import OrderedDict
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.common.money import ZERO, add, plain
from quorum.agents.common.order import MAX_ATTEMPTS, OTHER, PROTECTIVE, SIGN, Levels, Order
from quorum.agents.common.position import sign
from quorum.agents.common.snapshot import NEVER, Reindex
from quorum.agents.state.agent import Agent
from quorum.agents.state.orders import OrdersState, Schedule
from quorum.agents.state.view import View
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import ScheduleEnded, TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderRequested, OrderRole, OrderType, Side

_ORDER_TYPE: dict[OrderRole, OrderType] = {"entry": "market", "exit": "market", "stop": "stop", "target": "take_profit"}


class Orders(Agent[OrdersState]):
    """Requests, protects and cancels orders."""

    name = "orders"

    def __init__(self, view: View) -> None:
        """Start without orders."""
        super().__init__(view, OrdersState(sides=[0] * len(view.instruments), done=OrderedDict()))

    def restored(self, reindex: Reindex) -> None:
        """Keep the finished orders in a map that is quick to drop its oldest key."""
        self.state.done = OrderedDict(self.state.done)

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

    def enter(self, cause: Event, terms: TradeApproved, part_of: Decimal = ZERO) -> list[Event]:
        """Request a stop, a target and their entry."""
        order = Order(
            index=self.index_of[terms.instrument],
            role="entry",
            side=terms.side,
            quantity=terms.quantity,
            approval=terms.id,
            part_of=add(terms.adds_to, part_of or terms.quantity) if terms.adds_to else part_of,
            adds=bool(terms.adds_to),
        )
        if terms.limit_price or terms.trigger_price:
            order.post_only = not terms.trigger_price and self.book.execution.style == "post_only"
            order.price = None if part_of else terms.trigger_price or terms.limit_price
            order.has_trigger = terms.trigger_price is not None
        for other in self.state.in_flight(order.index) if order.adds else ():
            if other.role == "entry" and other.side == order.side:  # they may fill in any order
                other.part_of = max(other.part_of, order.part_of)
        if terms.stop_price is not None or terms.stop_distance is not None:
            order.protection["stop"] = Levels(terms.stop_price, terms.stop_distance, None, terms.stop_pct)
        if terms.target_price is not None or terms.target_distance is not None:
            order.protection["target"] = Levels(terms.target_price, terms.target_distance, None, terms.target_pct)
        entry = self.request(cause, order, approval=terms)
        return [*self.protect(cause, entry.id, order), entry]  # stop first: no reader sees an unprotected entry

    def protect(self, cause: Event, entry_id: str, entry: Order) -> list[Event]:
        """Request the stop and the target of an entry, except those that are working and not being canceled."""
        if not entry.protection:
            return []
        working = self.state.working_in.get(entry.index, {}).values()
        covered = [order.role for order in working if order.protects == entry_id and not order.canceling]
        answers: list[Event] = []
        for role, levels in entry.protection.items():
            if role in covered:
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
                answers.append(self.request(cause, order, levels))
            elif role == "stop" and entry_id not in self.state.unprotected:
                self.state.unprotected.append(entry_id)
        return answers

    def request(
        self, cause: Event, order: Order, levels: Levels | None = None, approval: TradeApproved | None = None
    ) -> OrderRequested:
        """Request an order. `approval` is given only for an entry, and limits its notional and its lifetime."""
        key, role = self.book.instruments[order.index].id, order.role
        draft = OrderRequested(
            id="",
            key=key,
            occurred_at=0,
            observed_at=0,
            instrument=key,
            side=order.side,
            order_type=_ORDER_TYPE[role],
            quantity=plain(order.quantity),
            role=role,
            approval=order.approval,
            protects=order.protects,
            reduce_only=role != "entry",
            post_only=order.post_only,
            replaces=order.replaces,
            exit_kind=order.exit_kind,
        )
        if levels and levels.percent:
            draft = replace(draft, trigger_pct=levels.percent)
        elif levels:
            draft = replace(draft, trigger_price=levels.price, trigger_distance=levels.distance)
        elif (opens_at := self.view.opens_at(order.index, cause.observed_at)) > cause.observed_at:
            draft = replace(draft, place_from=opens_at)
        if approval:
            limit = approval.limit_price or approval.collar_price
            draft = replace(
                draft,
                order_type="stop" if approval.trigger_price else "market" if limit is None else "limit",
                trigger_price=approval.trigger_price,
                limit_price=limit,
                max_notional=approval.max_notional,
                place_by=approval.place_by,
                expires_at=approval.expires_at,
            )
        elif order.price:
            draft = replace(draft, order_type="limit", limit_price=order.price)
        if key in self.view.strategy.manual or (
            self.view.market.tones and self._follows_news(order, cause.observed_at)
        ):
            draft = replace(draft, on_news=True)
        request = self.derive(draft, cause)
        self.state.working[request.id] = self.state.working_in.setdefault(order.index, {})[request.id] = order
        if role not in PROTECTIVE:
            self.update_side(order.index)
        return request

    def _follows_news(self, order: Order, now: int) -> bool:
        """Return whether a vote on news may have ended in the last minute, or a rule has read news since its bar."""
        book, age = self.book, now - self.view.market.tones[-1].observed_at
        if not isinstance(book.strategy.rule, str) and age < min(NS_PER_MIN, now % self.view.bar_ns):
            return True
        asked_at = max(self.view.voting.questions.news_asked_at[k] for k in self.listings[order.index])
        return now < asked_at + book.analysts.deadline_s * NS_PER_S + NS_PER_MIN

    def cancel_entries(self, cause: Event, reason: str, index: int | None, side: Side | None = None) -> list[Event]:
        """Cancel the entries that are still filling, and end their schedules. None is every instrument or side."""
        state = self.state
        answers: list[Event] = []
        for order_id, order in (state.working if index is None else state.working_in.get(index, {})).items():
            if order.role == "entry" and not order.canceling and side in (None, order.side):
                answers.append(self.cancel(cause, order_id, order, reason))
                self.update_side(order.index)
        for approval, schedule in list(state.schedules.items()):
            if index in (None, schedule.index) and side in (None, schedule.terms.side):
                key, filled = schedule.terms.instrument, plain(schedule.filled)
                del state.schedules[approval]
                self.update_side(schedule.index)
                self.time_schedules()
                answers.append(
                    self.emit(
                        ScheduleEnded, cause, key, instrument=key, approval=approval, filled=filled, reason=reason
                    )
                )
        return answers

    def cancel(self, cause: Event, order_id: str, order: Order, reason: str) -> Event:
        """Ask the venue to cancel an order."""
        order.canceling = True
        key = self.book.instruments[order.index].id
        draft = CancelRequested(
            id="", key=key, occurred_at=0, observed_at=0, instrument=key, order=order_id, reason=reason
        )
        return self.derive(draft, cause)

    def update_side(self, index: int, held: Decimal | None = None) -> None:
        """Update `sides` for the booked position, or for `held`.

        The first listing of a routed symbol takes any listing's side.
        """
        held = self.view.portfolio.positions[index].quantity if held is None else held
        sides, listings = self.state.sides, self.listings[index]
        before, sides[index] = sides[index], self._expected_side(index, held)
        self.view.revalue(index, "orders")
        if len(listings) > 1:
            listed = (self._expected_side(k, held if k == index else self.view.portfolio.quantity(k)) for k in listings)
            sides[listings[0]] = next(filter(None, listed), 0)
        if sides[index] != before or len(listings) > 1:
            self.view.changed.update(listings)

    def _expected_side(self, index: int, held: Decimal) -> int:
        """Return the side of the last entry under way, or else that of the position unless an exit closes it."""
        state, entered, is_closed = self.state, 0, False
        for order in state.working_in.get(index, {}).values():
            if order.role == "entry" and not order.canceling:
                has_lost_race = order.price and sign(held) == -SIGN[order.side] and not is_closed
                entered = entered if has_lost_race else SIGN[order.side]
            elif order.role == "exit":
                is_closed = is_closed or order.closes_all
        for schedule in state.schedules.values():
            if schedule.index == index:
                entered = SIGN[schedule.terms.side]
        return entered or (0 if is_closed else sign(held))

    def protection_of(self, entry_id: str, role: OrderRole) -> dict[str, Order]:
        """Return the stops, or the targets, of an entry that are working and not being canceled."""
        entry = self.state.known(entry_id)
        working = self.state.working_in.get(entry.index, {}) if entry else {}
        return {
            order_id: order
            for order_id, order in working.items()
            if order.protects == entry_id and order.role == role and not order.canceling
        }

    def wake(self, schedule: Schedule) -> None:
        """Let a schedule make its next move once everything else has followed from the journal entry."""
        schedule.is_due = True
        self.view.changed.add(schedule.index)

    def start_of(self, schedule: Schedule, step: int) -> int:
        """Return when a step of a schedule begins, in ns."""
        return min(self.view.clocks[schedule.index].after(schedule.terms.observed_at, step * self.step_ns), NEVER)

    @property
    def step_ns(self) -> int:
        """Interval between the steps of a schedule."""
        return (self.book.execution.interval_s or self.book.features.bar_s) * NS_PER_S

    def time_schedules(self) -> None:
        """Ask for a clock tick at the next step of any schedule."""
        running = (x for x in self.state.schedules.values() if x.waits_until or x.step < self.book.execution.steps)
        starts = (each.waits_until or self.start_of(each, each.step + 1) for each in running)
        self.state.due = min(starts, default=NEVER)
