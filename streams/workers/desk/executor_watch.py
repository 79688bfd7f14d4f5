"""Watches a live book's executor: which answers it owes, and which orders it has not ended.

Nothing here changes a decision. It follows the journal and the desk's events, repeats requests that may have been lost,
and tells the operator.
"""

from collections.abc import Iterator, Sequence

import msgspec

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.orders import Order
from quorum.market.calendar import clock_of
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
    """What a book's executor owes. It is saved with the desk's state. Times are in ns."""

    unheard: dict[str, OrderRequested] = {}
    """By id, the orders of which no executor has reported anything."""
    cancels: dict[str, CancelRequested] = {}
    """By order, the cancels that have not ended it yet."""
    ends_at: dict[str, int] = {}
    """By order, from when its end is due. An order that may rest is left out."""
    repeat_at: dict[str, int] = {}
    """By request, when it is next sent again."""
    reported: dict[str, None] = {}
    """The stalled orders of which the operator has been told."""

    def follow(self, desk: Desk, record: Event, events: Sequence[Event]) -> None:
        """Take note of a journal record that the desk has applied, and of the events that it has caused."""
        if isinstance(record, OrderAnswer) and record.key in desk.instruments:
            self._follow_answer(desk, record)

        for event in events:
            if type(event) is OrderRequested:
                self.unheard[event.id] = event
                if ends_at := _end_of(event):
                    self.ends_at[event.id] = ends_at
            elif type(event) is CancelRequested:
                self.cancels[event.order] = event

    def _follow_answer(self, desk: Desk, answer: OrderAnswer) -> None:
        orders = desk.instruments[answer.key].orders
        order = orders.working.get(answer.order) or orders.protective.get(answer.order)
        self.unheard.pop(answer.order, None)
        if order is None:  # it has ended
            for by_order in self.cancels, self.ends_at, self.reported:
                by_order.pop(answer.order, None)

        # An order that is filling makes progress. A stop or a take-profit has then become a market order.
        elif isinstance(answer, OrderFilled) and (order.protects or order.id in self.ends_at):
            self.ends_at[order.id] = max(self.ends_at.get(order.id, 0), desk.now)

    # What is overdue

    def unanswered_since(self, desk: Desk) -> int:
        """Return since when an order has been without its first answer; 0 if none is."""
        return min((since for _, since in self._unanswered(desk)), default=0)

    def _unanswered(self, desk: Desk) -> Iterator[tuple[OrderRequested, int]]:
        """Yield the open orders that have had no answer, each with the time from which that is owed."""
        for instrument, order in _open_orders(desk) if self.unheard else ():
            request = self.unheard.get(order.id)
            if request is None:
                continue
            if not order.protects:
                yield request, _due_at(request)

            # A stop needs no answer until its entry has filled, and may wait for the open, as after a split.
            elif _guards_position(instrument, order):
                calendar = instrument.calendar
                yield request, calendar.opens_at(request.observed_at) if calendar else request.observed_at

    def stalled(self, desk: Desk) -> list[tuple[InstrumentState, Order]]:
        """Return the orders that the executor has taken, and that should have ended a minute of trading time ago."""
        found = []
        for instrument, order in () if desk.is_simulated else _open_orders(desk):
            cancel = self.cancels.get(order.id)
            times = [at for at in (self.ends_at.get(order.id), cancel and cancel.observed_at) if at]
            if not times or order.id in self.unheard:
                continue
            if clock_of(instrument.calendar).age(min(times), desk.now) >= STALLED_NS:
                found.append((instrument, order))
        return found

    def reminders(self, desk: Desk) -> list[Event]:
        """Return the alerts that are due, and the requests to send again. Call this after each batch of records."""
        if not desk.is_simulated:
            self._follow_stops(desk)
        alerts = []
        for instrument, order in self.stalled(desk):
            if order.id not in self.reported:
                self.reported[order.id] = None
                alerts.append(_alert(desk, order.id, instrument.name, _about_stalled(instrument, order)))
        return [*alerts, *self._repeats(desk)]

    def _follow_stops(self, desk: Desk) -> None:
        """Expect the end of each stop for as long as the price is beyond it."""
        for instrument, order in _open_orders(desk):
            if order.params.role != "stop" or order.has_filled:
                continue
            if _is_triggered(instrument, order):
                self.ends_at.setdefault(order.id, desk.now)
            else:
                self.ends_at.pop(order.id, None)

    def _repeats(self, desk: Desk) -> list[Event]:
        """Return the overdue exits and cancels of closing orders, since no other exit is sent until they are answered.

        They keep their ids, so no executor follows one twice.
        """
        owed: list[tuple[Event, int]] = [(x, since) for x, since in self._unanswered(desk) if x.role == "exit"]
        for _, order in () if desk.is_simulated else _open_orders(desk):
            is_closing = order.params.role == "exit" or order.has_stalled
            if is_closing and (cancel := self.cancels.get(order.id)):
                owed.append((cancel, cancel.observed_at))
        self.repeat_at = {request.id: self.repeat_at.get(request.id, since + REPEAT_NS) for request, since in owed}

        # The next wait is as long as the whole wait so far, so it doubles.
        overdue = []
        for request, since in owed:
            if self.repeat_at[request.id] <= desk.now:
                self.repeat_at[request.id] = desk.now + min(desk.now - since, LONGEST_REPEAT_NS)
                overdue.append(request)
        return overdue


def _open_orders(desk: Desk) -> Iterator[tuple[InstrumentState, Order]]:
    for instrument in desk.instrument_list:
        orders = instrument.orders
        if orders.working or orders.protective:
            for order in (*orders.working.values(), *orders.protective.values()):
                yield instrument, order


def _due_at(order: OrderRequested) -> int:
    """Return from when an executor owes an answer to an order."""
    return max(order.observed_at, order.place_from)


def _end_of(order: OrderRequested) -> int:
    """Return when an order should end by its own terms; 0 if it may rest."""
    if order.order_type != "market":
        return order.expires_at
    return order.auction_at if order.auction else _due_at(order)


def _guards_position(instrument: InstrumentState, protective: Order) -> bool:
    """Return whether the entry of a stop or a take-profit has filled, and is still held."""
    lot = instrument.orders.lots.get(protective.protects)
    return bool(lot and lot.quantity)


def _is_triggered(instrument: InstrumentState, stop: Order) -> bool:
    """Return whether the price is beyond a stop. A price from before the stop or its entry's fill says nothing."""
    market = instrument.market
    if not (stop.level and stop.level.price and _guards_position(instrument, stop)):
        return False
    is_newer = market.priced_at > max(stop.placed_at, instrument.filled_at)
    return is_newer and stop.params.side * (market.price - float(stop.level.price)) > 0


def _about_stalled(instrument: InstrumentState, order: Order) -> str:
    what = "answered the cancel of" if order.is_canceling else "ended"
    role = role_name(order.params.role)
    return (
        f"{instrument.name}: the executor has not {what} the {role} {order.id}, which was due a minute ago; read its"
        " log, and check the position at the venue (docs/runbook.md#no-venue)"
    )


def _alert(desk: Desk, about: str, key: str, text: str) -> AlertRaised:
    """Return a critical alert. Its id depends only on what it is `about`, so a restart does not raise it twice."""
    name = desk.book.name
    fields = {"key": key, "severity": "critical", "text": text, "kind": "venue"}
    return derived_event(AlertRaised, about, f"{name}/executor-watch", 0, book=name, at=desk.now, **fields)
