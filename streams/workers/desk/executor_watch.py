"""Watches a live book's executor: which answers it owes, and which orders it has not ended.

Nothing here changes a decision. It tracks the journal and the desk's events, repeats requests that may have been lost,
and tells the operator.
"""

from collections.abc import Iterator, Sequence

import msgspec

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.orders import Order
from quorum.market.calendar import clock_of
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAnswer,
    OrderFilled,
    OrderRequested,
    role_name,
)
from quorum.schemas.events.operations import AlertRaised

REPEAT_NS = 10 * NS_PER_S
"""Time without an answer after which an exit or its cancel is sent again. The wait then doubles, up to the longest."""
LONGEST_REPEAT_NS = 60 * NS_PER_S
STALLED_NS = 60 * NS_PER_S
"""Time in an open market after which an order that should have ended counts as stalled."""


class ExecutorWatch(msgspec.Struct):
    """What a book's executor owes. It is saved with the desk's state. Each dictionary's keys are ids."""

    orders_without_answer: dict[str, OrderRequested] = msgspec.field(name="unheard", default_factory=dict)
    """The orders of which no executor has reported anything."""
    pending_cancels: dict[str, CancelRequested] = msgspec.field(name="cancels", default_factory=dict)
    """By order, the cancels that have not ended it yet."""
    should_end_at: dict[str, int] = msgspec.field(name="ends_at", default_factory=dict)
    """By order, the time from which it should have ended. An order that may rest is left out."""
    next_repeat_at: dict[str, int] = msgspec.field(name="repeat_at", default_factory=dict)
    """By request, when it is next sent again."""
    alerted_orders: dict[str, None] = msgspec.field(name="reported", default_factory=dict)
    """The stalled orders about which the operator has been alerted."""

    def track(self, desk: Desk, record: Event, events: Sequence[Event]) -> None:
        """Update what the executor owes, after the desk has applied a journal record and emitted `events` for it."""
        if isinstance(record, OrderAnswer) and record.key in desk.instruments:
            self._track_answer(desk.instruments[record.key], record, desk.now)

        for event in events:
            if type(event) is OrderRequested:
                self.orders_without_answer[event.id] = event
                should_end_at = _expected_end(event)
                if should_end_at > 0:  # 0 if it may rest
                    self.should_end_at[event.id] = should_end_at
            elif type(event) is CancelRequested:
                self.pending_cancels[event.order] = event

    def _track_answer(self, instrument: InstrumentState, answer: OrderAnswer, now: int) -> None:
        """Record that the executor has answered for an order, and stop watching the order if that has ended it."""
        self.orders_without_answer.pop(answer.order, None)
        order = instrument.orders.working.get(answer.order) or instrument.orders.protective.get(answer.order)
        if order is None:  # it has ended
            for by_order in self.pending_cancels, self.should_end_at, self.alerted_orders:
                by_order.pop(answer.order, None)
            return

        # An order counts as stalled only `STALLED_NS` after it should have ended. A partial fill is progress, so that
        # grace period starts again. A stop or a take-profit that fills has become a market order, and gets one too.
        if isinstance(answer, OrderFilled) and (order.protects or order.id in self.should_end_at):
            self.should_end_at[order.id] = max(self.should_end_at.get(order.id, 0), now)

    # What is overdue

    def unanswered_since(self, desk: Desk) -> int:
        """Return since when an order has been without its first answer; 0 if none is."""
        return min((owed_since for _, owed_since in self._owed_answers(desk)), default=0)

    def _owed_answers(self, desk: Desk) -> Iterator[tuple[OrderRequested, int]]:
        """Yield the open orders that have had no answer, each with the time from which the executor owes one."""
        if not self.orders_without_answer:
            return
        for instrument, order in _open_orders(desk):
            request = self.orders_without_answer.get(order.id)
            if request is None:
                continue
            if not order.protects:
                yield request, _answer_owed_from(request)

            # A stop needs no answer until its entry has filled, and may wait for the open, as after a split.
            elif _guards_position(instrument, order):
                calendar = instrument.calendar
                yield request, calendar.opens_at(request.observed_at) if calendar else request.observed_at

    def stalled_orders(self, desk: Desk) -> list[tuple[InstrumentState, Order]]:
        """Return the orders that the executor has answered, and that should have ended a minute of trading time ago."""
        if desk.is_simulated:
            return []

        stalled = []
        for instrument, order in _open_orders(desk):
            # An order should end at its expected time, or as soon as it is canceled. One without either may rest.
            cancel = self.pending_cancels.get(order.id)
            canceled_at = cancel.observed_at if cancel else 0
            deadlines = [at for at in (self.should_end_at.get(order.id, 0), canceled_at) if at > 0]
            if not deadlines or order.id in self.orders_without_answer:
                continue

            # No order can end while its market is closed, so that time does not count.
            if clock_of(instrument.calendar).age(min(deadlines), desk.now) >= STALLED_NS:
                stalled.append((instrument, order))
        return stalled

    def reminders(self, desk: Desk) -> list[Event]:
        """Return an alert for each newly stalled order, and the requests to send again, and record them as sent.

        Call this after each batch of journal records.
        """
        if not desk.is_simulated:
            self._track_triggered_stops(desk)

        alerts = []
        for instrument, order in self.stalled_orders(desk):
            if order.id not in self.alerted_orders:
                self.alerted_orders[order.id] = None
                alerts.append(_stalled_alert(desk.book.name, instrument.name, order, desk.now))
        return [*alerts, *self._pop_due_repeats(desk)]

    def _track_triggered_stops(self, desk: Desk) -> None:
        """Expect each stop to fill for as long as the price is beyond it. One that does not will count as stalled."""
        for instrument, order in _open_orders(desk):
            if order.params.role != "stop" or order.has_filled:
                continue
            if _is_triggered(instrument, order):
                self.should_end_at.setdefault(order.id, desk.now)
            else:
                self.should_end_at.pop(order.id, None)

    def _unanswered_closing_requests(self, desk: Desk) -> list[tuple[Event, int]]:
        """Return the unanswered exits and cancels that keep a position open, each with the time its answer was due.

        The desk sends no other exit until they are answered.
        """
        owed: list[tuple[Event, int]] = [
            (request, owed_since) for request, owed_since in self._owed_answers(desk) if request.role == "exit"
        ]
        if desk.is_simulated:
            return owed

        for _, order in _open_orders(desk):
            # An order such as a stop `has_stalled` if it is being canceled for not closing the position in time.
            is_closing = order.params.role == "exit" or order.has_stalled
            if is_closing and order.id in self.pending_cancels:
                cancel = self.pending_cancels[order.id]
                owed.append((cancel, cancel.observed_at))
        return owed

    def _pop_due_repeats(self, desk: Desk) -> list[Event]:
        """Return the unanswered exits and cancels that are due to be sent again, and schedule their next repeats.

        Losing one would leave a position open. They keep their ids, so no executor acts on one twice.
        """
        owed = self._unanswered_closing_requests(desk)

        # Requests that have been answered leave the schedule, and new ones get their first time.
        self.next_repeat_at = {
            request.id: self.next_repeat_at.get(request.id, owed_since + REPEAT_NS) for request, owed_since in owed
        }

        # The next wait is as long as the whole wait so far, so it doubles.
        repeats = []
        for request, owed_since in owed:
            if self.next_repeat_at[request.id] <= desk.now:
                self.next_repeat_at[request.id] = desk.now + min(desk.now - owed_since, LONGEST_REPEAT_NS)
                repeats.append(request)
        return repeats


def _open_orders(desk: Desk) -> Iterator[tuple[InstrumentState, Order]]:
    """Yield each of the book's working and protective orders, with its instrument."""
    for instrument in desk.instrument_list:
        orders = instrument.orders
        if orders.working or orders.protective:
            for order in (*orders.working.values(), *orders.protective.values()):
                yield instrument, order


def _answer_owed_from(order: OrderRequested) -> int:
    """Return from when an executor owes an answer to an order."""
    return max(order.observed_at, order.place_from)


def _expected_end(order: OrderRequested) -> int:
    """Return when an order should have ended without a cancel; 0 if it may rest."""
    if order.order_type != "market":
        return order.expires_at
    return order.auction_at if order.auction else _answer_owed_from(order)


def _guards_position(instrument: InstrumentState, protective: Order) -> bool:
    """Return whether the entry of a stop or a take-profit has filled, and its lot is still open."""
    lot = instrument.orders.lots.get(protective.protects)
    return bool(lot and lot.quantity)


def _is_triggered(instrument: InstrumentState, stop: Order) -> bool:
    """Return whether the price is beyond a stop. A price from before the stop or its entry's fill says nothing."""
    market = instrument.market
    if not (stop.level and stop.level.price and _guards_position(instrument, stop)):
        return False
    is_newer = market.priced_at > max(stop.placed_at, instrument.filled_at)
    # A sell stop has the side -1 and triggers below its level; a buy stop triggers above.
    return is_newer and stop.params.side * (market.price - float(stop.level.price)) > 0


def _stalled_alert(book: str, instrument: str, order: Order, now: int) -> AlertRaised:
    """Build the critical alert that the executor has not ended an order in time.

    Its id depends only on the order, so a restart does not raise it twice.
    """
    code = "cancel_stalled" if order.is_canceling else "order_stalled"
    alert = Alert(code, instrument=instrument, role=role_name(order.params.role), order=order.id)
    fields = alert.fields() | {"key": instrument}
    return derived_event(AlertRaised, order.id, f"{book}/executor-watch", 0, book=book, at=now, **fields)
