"""The simulated exchange: takes orders, matches them against market rows, and returns the events of topic `fills`.

It is pure and deterministic: it has no clock and no I/O, and its state encodes to bytes. The rules and their reasons
are in docs/simulated-exchange.md. The host makes all calls in order of observation.
"""

from __future__ import annotations

from collections import OrderedDict

import numpy as np

from quorum.agents.common.kernels import Specialized
from quorum.agents.common.snapshot import NEVER, pack, unpack
from quorum.agents.frame import TRADE, Frame
from quorum.agents.scan.layout import UNBOUNDED, Watch
from quorum.agents.scan.touch import first_touch
from quorum.replay.exchange.costs import below_min_notional, refusal
from quorum.replay.exchange.holdings import ExchangeState, empty_state
from quorum.replay.exchange.matching import Working, is_late, meets, see, tightened
from quorum.replay.exchange.path import moment_of
from quorum.replay.exchange.trading import Trading
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderExpired,
    OrderRejected,
    OrderRequested,
)
from quorum.schemas.events.market import FundingSettled

REMEMBERED_ORDERS = 10_000
"""Maximum number of order ids kept to recognize repeated orders. They are most of a snapshot: 34 bytes each."""


class SimulatedExchange(Trading):
    """A simulated venue for one book.

    The host passes every market row once, in order: to `on_row` if it may affect an order, else to `absorb`. It calls
    `submit` and `cancel` when their event is observed, and `on_time(due)` before the first row observed at or after
    `due`. A returned event may have a later `observed_at` than the call; the host holds it back until then.
    """

    def __init__(self, book: Book) -> None:
        """Start without positions. `book.venue` sets costs and delays."""
        super().__init__(book)
        self._index = {instrument.id: i for i, instrument in enumerate(book.instruments)}
        self._start(empty_state(self._index))

    def _start(self, state: ExchangeState) -> None:
        """Load a state and rebuild everything that is derived from it."""
        count = len(self._instruments)
        self._load(state)
        self._known = state.known = OrderedDict(state.known)  # a plain dict is slow to remove its oldest key
        self._frame: Frame | None = None
        self._see, self._read_to, self._seen_to = Specialized(see), 0, 0
        self.watch = Watch(np.full(count, NEVER, np.int64), np.full((count, 4), UNBOUNDED))
        """Times and prices from which a row may affect a working order."""
        self._tight = [UNBOUNDED] * count
        self._dues: dict[int, int] = {}
        """Like `due`, for each instrument that has one."""
        self.due = NEVER
        """Time by which `on_time` must be called; NEVER if no order ends by itself."""
        for index in range(count):
            self._refresh(index)

    @property
    def working(self) -> int:
        """Number of orders that are working or on their way to the venue, and of positions on margin."""
        return len(self._state.orders) + len(self._clearing.watched)

    @property
    def asked(self) -> frozenset[str]:
        """Instruments of those orders and positions."""
        return frozenset(name for name, k in self._index.items() if self._working[k] or k in self._clearing.watched)

    def snapshot(self) -> bytes:
        """Encode the exchange's complete state."""
        self._read()
        return pack(self._state)

    def restore(self, data: bytes) -> None:
        """Restore a snapshot, even if the book had other instruments when it was taken.

        Raises BookError if there is a position or an order in an instrument that the book does not have.
        """
        self._start(unpack(data, ExchangeState).moved_to(self._index))

    def _refresh(self, index: int) -> None:
        """Recompute when and at which prices an instrument's orders need attention. Called whenever they change."""
        wake_at, (due, bounds) = NEVER, self._clearing.watched.get(index, (NEVER, UNBOUNDED))
        resting = []
        for order in self._working[index]:
            if order.ends_at < due and not order.awaits_row:
                due = order.ends_at
            if order.is_dormant:
                continue
            if order.triggered or order.may_take or order.awaits_row:
                if order.active_at < wake_at:  # noqa: PLR1730
                    wake_at = order.active_at
            else:
                resting.append(order)
        bounds = tightened(bounds, resting) if resting else bounds
        self.watch.wake_at[index] = wake_at
        if bounds != self._tight[index]:
            self._tight[index], self.watch.bounds[index] = bounds, tuple(bounds)  # numpy reads a plain tuple faster
        due = due if due == NEVER else due + self._latency_ns
        if due != self._dues.get(index, NEVER):
            self._dues[index] = due
            if due == NEVER:
                del self._dues[index]
            self.due = min(self._dues.values()) if self._dues else NEVER

    def _review(self) -> None:
        """Recompute the same for perpetuals and futures that are or were held, when the margin may have changed."""
        if self._clearing.contracts:
            self._read()
            before = self._clearing.watched
            self._clearing.review()
            for index in before | self._clearing.watched:
                self._refresh(index)

    # Orders

    def submit(self, order: OrderRequested) -> list[Event]:
        """Submit an order and return the venue's answer. A repeated order is ignored."""
        if order.id in self._state.known:
            return []
        self._remember(order.id)
        active_at = order.observed_at + self._latency_ns
        if is_late(order, active_at):
            return [self._replies.first(OrderExpired, order, active_at)]
        index = self._index.get(order.instrument, -1)
        reason = self._refusal(order, index)
        if reason:
            return [self._replies.first(OrderRejected, order, active_at, reason=reason)]
        working = Working(
            request=order,
            index=index,
            level=float(self._holdings.level(order, index)),
            active_at=active_at,
            ends_at=order.expires_at + 1 if order.expires_at else NEVER,
            open=order.quantity,
            reducing=order.reduce_only or (order.side == "sell" and not self._instruments[index].shortable),
            triggered=order.order_type == "market",
            answers=1,
            told_at=active_at + self._latency_ns,
            is_dormant=self._holdings.awaits_entry(order, index),
        )
        self._state.orders[order.id] = working
        self._working[index].append(working)
        if order.expires_at:
            self._read()
            self._await_row(working)
        self._refresh(index)
        return [self._replies.first(OrderAccepted, order, active_at)]

    def cancel(self, request: CancelRequested) -> list[Event]:
        """Send a cancel to the venue. `on_time` or the next row confirms it, unless the order fills first."""
        order = self._state.orders.get(request.order)
        arrives_at = request.observed_at + self._latency_ns
        if order is not None and arrives_at < order.ends_at:
            order.ends_at = arrives_at
            order.cancel_reason = request.reason
            self._read()
            self._await_row(order)
            self._refresh(order.index)
        return []

    def _remember(self, order_id: str) -> None:
        self._known[order_id] = None
        if len(self._known) > REMEMBERED_ORDERS:
            self._known.popitem(last=False)

    def _refusal(self, order: OrderRequested, index: int) -> str:
        """Return why the venue rejects an order, or an empty string if it accepts it."""
        if index < 0:
            return f"unknown instrument {order.instrument}"
        instrument = self._instruments[index]
        reason = refusal(order, instrument)
        if not reason and instrument.min_notional and not order.reduce_only:
            self._read()
            reason = below_min_notional(order, instrument, self._state.seen.last_price.item(index))
        if not reason and order.protects in self._known and not self._holdings.is_protectable(order, index):
            return "the entry that it protects holds no position"
        return reason or self._holdings.refusal(order, index)

    # Market data

    def next_touch(self, frame: Frame, lo: int, hi: int) -> int:
        """Return the index of the first row in [lo, hi) that may affect a working order, or `hi`. Changes no state."""
        if not self.working:
            return hi
        return first_touch(
            frame.kind,
            frame.instrument,
            frame.occurred_at,
            frame.values,
            *self.watch,
            lo,
            hi,
        )

    def absorb(self, frame: Frame, lo: int, hi: int) -> None:
        """Accept rows [lo, hi), which affect no order. They are processed only when their data is needed."""
        if frame is not self._frame:
            self._read()
            self._frame, self._read_to = frame, lo
        self._seen_to = hi

    def _read(self) -> None:
        """Process the rows that were absorbed since the last call."""
        frame = self._frame
        if frame is not None and self._read_to < self._seen_to:
            self._see.call(frame.columns, self._read_to, self._seen_to, self._state.seen)
            self._read_to = self._seen_to

    def on_row(self, frame: Frame, row: int) -> list[Event]:
        """Process one row and return the fills and cancels that it causes."""
        index = frame.instrument.item(row)
        working, on_margin = self._working[index], bool(self._clearing.contracts)
        self._read()
        previous_at = self._state.seen.last_at.item(index)
        self.absorb(frame, row, row + 1)
        if not working and index not in self._clearing.watched:
            return []
        self._read()
        moment = moment_of(frame, row, previous_at)
        if moment.kind < TRADE and moment.kind < self._state.seen.source.item(index):
            self._review()
            return []  # bars fill nothing if the instrument has trades or quotes
        met = [order for order in working if meets(order, moment)]
        ended = [order for order in working if order.awaits_row and order.ends_at <= moment.occurred_at]
        if not met and not ended and not on_margin:
            return []
        events = self._pass_row(index, met, moment)
        if on_margin:
            self._review()
        events += [self._expire(order, moment.observed_at) for order in ended if order.request.id in self._state.orders]
        self._refresh(index)
        return events

    # Funding, cancels and expiries

    def on_funding(self, rate: FundingSettled) -> list[Event]:
        """Return the payment that a funding rate causes, if any."""
        self._read()
        events = self._clearing.fund(self._index.get(rate.key), rate)
        self._review()
        return events

    def on_time(self, now: int) -> list[Event]:
        """Return the cancels and expiries that are known by `now`, in order of time, and then the settlements."""
        orders = self._state.orders.values()
        ended = [o for o in orders if o.ends_at + self._latency_ns <= now and not o.awaits_row]
        events: list[Event] = []
        for order in sorted(ended, key=lambda o: o.ends_at):
            events.append(self._expire(order))
            self._refresh(order.index)
        if self._clearing.watched:
            self._read()
            for index, fill in self._clearing.settle(now).items():
                events += [fill, *(self._end(each, fill.occurred_at, now, None) for each in self._working[index][:])]
            self._review()
        return events

    def _expire(self, order: Working, known_at: int = 0) -> Event:
        """End an order at its `ends_at`. The event is observed no earlier than `known_at`."""
        at = order.ends_at
        return self._end(order, at, max(at + self._latency_ns, known_at), order.cancel_reason)
