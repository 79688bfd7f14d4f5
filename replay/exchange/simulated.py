"""The simulated exchange: takes orders, matches them against market rows, and returns the events of topic `fills`.

It is pure and deterministic: it has no clock and no I/O, and its state encodes to bytes. The rules and their reasons
are in docs/simulated-exchange.md. The host makes all calls in order of observation.
"""

from __future__ import annotations

from collections import OrderedDict
from decimal import Decimal

import numpy as np

from quorum.agents.agent import NEVER, pack, unpack
from quorum.agents.bulk.layout import UNBOUNDED, Watch
from quorum.agents.bulk.touch import first_touch
from quorum.agents.frame import BAR, TRADE, Frame
from quorum.agents.rules.kernels import Specialized
from quorum.agents.rules.money import ZERO, add, plain
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.costs import Costs, below_min_notional, refusal
from quorum.replay.exchange.holdings import ExchangeState, Holdings, empty_state
from quorum.replay.exchange.matching import (
    Hit,
    Moment,
    Working,
    awaits_row,
    is_late,
    keeps_taking,
    match,
    meets,
    moment_of,
    price_across,
    rest_of,
    see,
    size_on_offer,
    tightened,
    turn,
    would_take,
)
from quorum.replay.exchange.replies import Replies
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    Side,
)
from quorum.schemas.events.market import FundingSettled

STOPPED = "its stop or target was reached"
WOULD_TAKE = "the post-only order would have taken liquidity"
REMEMBERED_ORDERS = 10_000
"""Maximum number of order ids kept to recognize repeated orders. They are most of a snapshot: 34 bytes each."""


class SimulatedExchange:
    """A simulated venue for one book.

    The host passes every market row once, in order: quiet rows to `absorb`, the others to `on_row`. It calls `submit`
    and `cancel` when their event is observed, and `on_time(due)` before the first row observed at or after `due`. A
    returned event may have a later `observed_at` than the call; the host holds it back until then.
    """

    def __init__(self, book: Book) -> None:
        """Start without positions. `book.venue` sets costs and delays."""
        self._book = book
        self._instruments = book.instruments
        self._index = {instrument.id: i for i, instrument in enumerate(book.instruments)}
        self._latency_ns = book.venue.latency_ms * NS_PER_MS
        self._costs = [Costs(book.venue.at(instrument.id)) for instrument in book.instruments]
        self._replies = Replies(book.name, self._latency_ns)
        self._start(empty_state(self._index))

    def _start(self, state: ExchangeState) -> None:
        """Load a state and rebuild everything that is derived from it."""
        count = len(self._instruments)
        self._state = state
        self._known = state.known = OrderedDict(state.known)  # a plain dict is slow to remove its oldest key
        self._frame: Frame | None = None
        self._see, self._read_to, self._seen_to = Specialized(see), 0, 0
        self._traded: dict[Side, Decimal] = {"buy": ZERO, "sell": ZERO}
        """Quantities that the book has bought and sold on the current row."""
        self._working: list[list[Working]] = [[] for _ in range(count)]
        for order in state.orders.values():
            self._working[order.index].append(order)
        self._holdings = Holdings(self._instruments, state.positions, state.opened, self._working)
        self._clearing = Clearing(self._book, state)
        self.watch = Watch(np.full(count, NEVER, np.int64), np.full((count, 4), UNBOUNDED))
        """Times and prices from which a row may affect a working order. All other rows are quiet."""
        self._tight = [UNBOUNDED] * count
        self._dues = [NEVER] * count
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
            if order.triggered or order.is_taking or not order.met or order.awaits_row:
                if order.active_at < wake_at:  # noqa: PLR1730
                    wake_at = order.active_at
            else:
                resting.append(order)
        bounds = tightened(bounds, resting) if resting else bounds
        self.watch.wake_at[index] = wake_at
        if bounds != self._tight[index]:
            self._tight[index], self.watch.bounds[index] = bounds, tuple(bounds)  # numpy reads a plain tuple faster
        due = due if due == NEVER else due + self._latency_ns
        if due != self._dues[index]:
            self._dues[index] = due
            self.due = min(self._dues)

    def _review(self) -> None:
        """Recompute the same for all perpetuals and futures. Called whenever the margin may have changed."""
        if self._clearing.contracts:
            self._read()
            self._clearing.review()
            for index in self._clearing.contracts:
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
            self._await_row(order)
            self._refresh(order.index)
        return []

    def _await_row(self, order: Working) -> None:
        """Postpone the end of an order to the next row if only that row shows whether the order filled before."""
        self._read()
        order.awaits_row = awaits_row(order, self._state.seen, self._working[order.index])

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

    def quiet_until(self, frame: Frame, lo: int, hi: int) -> int:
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
        """Accept quiet rows [lo, hi). They are processed only when their data is needed."""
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
        self.absorb(frame, row, row + 1)
        index = frame.instrument.item(row)
        working, on_margin = self._working[index], bool(self._clearing.contracts)
        if not working and index not in self._clearing.watched:
            return []
        self._read()
        moment = moment_of(frame, row)
        if moment.kind < TRADE and moment.kind < self._state.seen.source.item(index):
            self._review()
            return []  # bars fill nothing if the instrument has trades or quotes
        met = [order for order in working if meets(order, moment)]
        ended = [order for order in working if order.awaits_row and order.ends_at <= moment.occurred_at]
        if not met and not ended and not on_margin:
            return []
        if len(met) > 1:
            met.sort(key=lambda o: turn(o, moment))
        events: list[Event] = []
        self._traded = {"buy": ZERO, "sell": ZERO}
        for order in met:
            if not order.is_dormant and order.active_at <= moment.last_at and order.request.id in self._state.orders:
                self._match(order, moment, events)
        if on_margin:
            events += self._clearing.liquidate(index, moment)
            self._review()
        events += [self._expire(order, moment.observed_at) for order in ended if order.request.id in self._state.orders]
        self._refresh(index)
        return events

    def _match(self, order: Working, moment: Moment, events: list[Event]) -> None:
        """Match an order against a row, and append the resulting events to `events`."""
        if self._clearing.contracts:
            events += self._clearing.liquidate(order.index, moment, before=order)
        hit = match(order, moment)
        if order.request.post_only and would_take(order, moment, hit):
            at = order.active_at
            self._remove(order)
            draft = self._replies.first(OrderRejected, order.request, at, reason=WOULD_TAKE)
            events.append(self._replies.next(draft, order, moment.observed_at))
            return
        awaits_quote = order.is_taking and moment.kind < self._state.seen.source.item(order.index)
        order.met, order.is_taking = True, keeps_taking(order, moment, hit)
        if hit is None or awaits_quote:
            return
        entry = self._state.orders.get(order.request.protects)
        if entry is not None and moment.last_at < entry.ends_at:
            events.append(self._end(entry, *self._replies.times(hit, moment), STOPPED))
        if order.request.order_type != "limit":
            if not order.triggered:
                order.triggered = True
                self._await_row(order)
            if moment.kind < self._state.seen.source.item(order.index):
                return  # a trade can trigger an order, but if there are quotes, only a quote fills it
        stops = self._waiting_stops(order, hit, moment) if order.request.order_type == "limit" else ()
        self._trade(order, hit, moment, events)
        for stop in stops:
            if not stop.is_dormant:
                self._match(stop, rest_of(moment, hit), events)

    def _waiting_stops(self, entry: Working, hit: Hit, moment: Moment) -> list[Working]:
        """Return the stops that a limit entry may activate within a bar, after they have had their turn."""
        if moment.kind != BAR or (hit.liquidity == "taker" and not hit.at_start):  # nothing follows the close
            return []
        own = (order for order in self._working[entry.index] if order.request.protects == entry.request.id)
        stops = (order for order in own if order.is_dormant and order.request.order_type == "stop")
        return [stop for stop in stops if meets(stop, moment)]

    def _trade(self, order: Working, hit: Hit, moment: Moment, events: list[Event]) -> None:
        """Fill as much of an order as the row, the position and the order's own limits allow."""
        request, instrument, costs = order.request, self._instruments[order.index], self._costs[order.index]
        at, observed_at = self._replies.times(hit, moment)
        price = self._price(order, hit, at)
        allowed, reason = self._holdings.allowed(order, price, price_across(hit, moment, request.side))
        if not allowed:
            events.append(self._end(order, at, observed_at, reason))
            return
        quantity = costs.available(
            allowed, size_on_offer(order, moment), self._traded[request.side], instrument.lot_size
        )
        if not quantity:
            return
        self._traded[request.side] = add(self._traded[request.side], quantity)
        self._holdings.fill(order, quantity, price, at)
        fill = OrderFilled(
            id="",
            key=request.instrument,
            occurred_at=at,
            observed_at=observed_at,
            order=request.id,
            side=request.side,
            quantity=quantity,
            price=plain(price),
            fee=self._fee(order, hit, at, price, quantity),
            leaves_quantity=order.open,
            liquidity=hit.liquidity,
        )
        events.append(fill := self._replies.next(fill, order, observed_at))
        self._clearing.record(order.index, fill)
        if not order.open:
            self._remove(order)
        elif quantity == allowed:
            events.append(self._end(order, at, observed_at, reason))

    def _price(self, order: Working, hit: Hit, _at: int, /) -> Decimal:
        """Return the price of a fill. `quorum gap` replaces this and `_fee` by those of a live session."""
        return self._costs[order.index].price(order.request, hit, self._instruments[order.index].tick_size)

    def _fee(self, order: Working, hit: Hit, _at: int, price: Decimal, quantity: Decimal, /) -> Decimal:
        return self._costs[order.index].fee(price, quantity, self._instruments[order.index].multiplier, hit.liquidity)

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

    def _end(self, order: Working, at: int, observed_at: int, reason: str | None) -> Event:
        """End an order: canceled if there is a reason, expired otherwise."""
        self._remove(order)
        return self._replies.last(order, at, observed_at, reason)

    def _remove(self, order: Working) -> None:
        del self._state.orders[order.request.id]
        self._working[order.index].remove(order)
