"""Sends entries in the book's style, as ordinary child orders that each have a stop and a target.

The unsent rest of an entry counts like a working order, and whatever cancels entries ends it too. The next child is
sent only after the venue has ended the last.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from quorum.agents import features as f
from quorum.agents.agent import MAX_ANSWERS, NEVER, Handler
from quorum.agents.entries.schedule import Cancel, Child, End, Schedule, next_move
from quorum.agents.features import Features
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.money import ZERO, exact, multiply, plain, subtract
from quorum.agents.rules.order import OTHER, SIGN, Order
from quorum.agents.rules.sizing import before_close, patience_s
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import ScheduleEnded, TradeApproved
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderExpired, OrderFilled, OrderRejected, Side
from quorum.schemas.fields import LATEST_NS


class ScheduledOrders(Orders):
    """The orders agent, with entries that take more than one order."""

    def __init__(
        self, book: Book, portfolio: Portfolio, features: Features, limits: Callable[[], RiskSettings]
    ) -> None:
        """`limits` returns the risk limits in force, which operators may change."""
        super().__init__(book, portfolio)
        self._features, self._limits, self._settings = features, limits, book.execution
        self._interval_ns = (book.execution.interval_s or book.features.bar_s) * NS_PER_S

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Add the clock, unless entries are single market orders."""
        handlers = super().handlers()
        return handlers if self._settings.style == "market" else {**handlers, ClockTicked: self.on_clock_ticked}

    # Start and end

    def on_trade_approved(self, event: TradeApproved) -> list[Event]:
        """Start the schedule of an entry that has a style. An exit leaves out what was never sent."""
        index = self.index_of[event.instrument]
        if event.reduce_only and self.state.schedules:
            answers = self.cancel_entries(event, "another side is called for", index, OTHER[event.side])
            quantity = min(event.quantity, self.at_stake(index, -SIGN[event.side]))
            return answers + (super().on_trade_approved(replace(event, quantity=quantity)) if quantity > ZERO else [])
        if not event.style:
            return super().on_trade_approved(event)
        schedule = self.state.schedules[event.id] = Schedule(index=index, terms=event)
        self._reset_due()
        return self._make_move(event, schedule)

    def cancel_entries(self, cause: Event, reason: str, index: int | None, side: Side | None = None) -> list[Event]:
        """End the schedules of the entries, too."""
        answers = super().cancel_entries(cause, reason, index, side)
        for schedule in list(self.state.schedules.values()):
            if index in (None, schedule.index) and side in (None, schedule.terms.side):
                key, approval, filled = schedule.terms.instrument, schedule.terms.id, plain(schedule.filled)
                del self.state.schedules[approval]
                self._turn(schedule.index, self._portfolio.quantity(schedule.index))
                self._reset_due()
                answers.append(
                    self.emit(
                        ScheduleEnded, cause, key, instrument=key, approval=approval, filled=filled, reason=reason
                    )
                )
        return answers

    def _end(self, cause: Event, schedule: Schedule, reason: str) -> list[Event]:
        return self.cancel_entries(cause, reason, schedule.index, schedule.terms.side)

    # Time

    def on_clock_ticked(self, event: ClockTicked) -> Sequence[Event]:
        """Begin the next step of each schedule whose interval has passed."""
        if event.observed_at >= self.state.due:
            for schedule in self.state.schedules.values():
                step = min((event.observed_at - schedule.terms.observed_at) // self._interval_ns, self._settings.steps)
                if step > schedule.step:
                    schedule.step, schedule.is_due = step, True
            self._reset_due()
        return ()

    def _start_of(self, schedule: Schedule, step: int) -> int:
        return min(schedule.terms.observed_at + step * self._interval_ns, NEVER)

    def _reset_due(self) -> None:
        running = (each for each in self.state.schedules.values() if each.step < self._settings.steps)
        self.state.due = min((self._start_of(each, each.step + 1) for each in running), default=NEVER)

    # Venue events

    def _schedule_of(self, order_id: str) -> Schedule | None:
        """Return the running schedule that an order is a child of."""
        order = self.known(order_id) if self.state.schedules else None
        return self.state.schedules.get(order.approval) if order and order.role == "entry" else None

    def on_venue_answer(self, event: OrderAccepted | OrderFilled) -> tuple[Event, ...]:
        """Count the fill of a child."""
        if type(event) is OrderFilled and (schedule := self._schedule_of(event.order)):
            schedule.book(event, self.book.instruments[schedule.index].tick_size)
        return super().on_venue_answer(event)

    def on_order_ended(self, event: OrderRejected | OrderCanceled | OrderExpired) -> list[Event]:
        """Go on after a child has expired, was canceled on request, or was rejected as a post-only order."""
        schedule, child = self._schedule_of(event.order), self.state.working.get(event.order)
        answers = super().on_order_ended(event)
        if schedule is None or child is None:
            return answers
        if type(event) is OrderExpired or (child.post_only if type(event) is OrderRejected else child.canceling):
            schedule.is_due = True
            return answers
        return answers + self._end(event, schedule, f"the venue {child.status} an order")

    def on_position_changed(self, event: PositionChanged) -> list[Event]:
        """End a schedule whose stop or target has traded, or whose working child turns out to be too large."""
        answers, order = super().on_position_changed(event), self.known(event.order)
        if order is None:
            return answers
        if schedule := self.state.schedules.get(order.approval):
            if order.role != "entry":
                answers += self._end(event, schedule, f"its {order.role} has traded")
            elif event.order != schedule.child:
                answers += self._end(event, schedule, "a fill was reported after its order had ended")
            else:
                schedule.is_due = event.order not in self.state.working
        return [*answers, *self._close_surplus(event, order)] if order.part_of else answers

    def _close_surplus(self, event: PositionChanged, child: Order) -> Iterator[Event]:
        """Close what exceeds the approval, after an executor has reported a cancel and only later its order's fill."""
        surplus, side = subtract(multiply(event.quantity, SIGN[child.side]), child.part_of), OTHER[child.side]
        for order in self.under_way(child.index):
            if order.role == "exit" and order.side == side:
                surplus = subtract(surplus, order.left)
        if surplus > ZERO:
            order = Order(index=child.index, role="exit", side=side, quantity=surplus, approval=child.approval)
            yield self._request(event, order)

    # Moves

    def advance(self, entry: Event) -> list[Event]:
        """Make the moves that a journal entry calls for.

        Call it once all else that follows from the entry has been dispatched, since that may end a schedule.
        """
        self._cause, self._answer_index = entry.id, MAX_ANSWERS  # ids that no earlier answer to the entry can have
        due = [schedule for schedule in self.state.schedules.values() if schedule.is_due]
        return [answer for schedule in due for answer in self._make_move(entry, schedule)]

    def _make_move(self, cause: Event, schedule: Schedule) -> list[Event]:
        schedule.is_due = False
        k, child, market = schedule.index, self.state.working.get(schedule.child), self._features.state
        price, priced_at = exact(market.rows.item(k, f.PRICE)), market.seen.item(k, f.SEEN_OCCURRED_AT)
        if not schedule.left:
            return self._end(cause, schedule, "filled")
        if 0 < schedule.terms.closes_at <= cause.observed_at:
            return self._end(cause, schedule, "the venue is closed")
        if cause.observed_at - priced_at > self._limits().max_price_age_s * NS_PER_S:
            return self._end(cause, schedule, "stale price")
        move = next_move(schedule, self._settings, self.book.instruments[k], price, is_working=child is not None)
        if isinstance(move, Child):
            return self._send(cause, schedule, move, priced_at)
        if isinstance(move, Cancel) and child and not child.canceling:
            return [self._cancel(cause, schedule.child, child, move.reason)]
        return self._end(cause, schedule, move.reason) if isinstance(move, End) else []

    def _send(self, cause: Event, schedule: Schedule, child: Child, priced_at: int) -> list[Event]:
        """Request a child. A limit expires with the last step, so it does not outlast a desk that has crashed."""
        settings, limits = self._settings, self._limits()
        at_market = priced_at + patience_s(limits, self.book.features.bar_s) * NS_PER_S
        expires_at = min(self._start_of(schedule, settings.steps) if child.limit else at_market, LATEST_NS)
        terms = replace(
            schedule.terms,
            quantity=child.quantity,
            limit_price=child.limit,
            place_by=cause.observed_at + limits.max_order_delay_s * NS_PER_S,
            expires_at=before_close(expires_at, schedule.terms.closes_at),
        )
        requests = self._enter(cause, terms, part_of=schedule.terms.quantity)
        schedule.child, schedule.limit, schedule.sent_in = requests[-1].id, child.limit, schedule.step
        schedule.has_crossed = child.limit is None and (settings.rests or schedule.step >= settings.steps)
        return requests
