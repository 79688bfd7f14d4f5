"""Check at every market event that an instrument's position is protected at the venue.

For books that set a stop, and entries approved with one:

- From one latency after the entry's first fill, the stops and market orders working at the venue cover the whole
  position, unless risk has approved removing the stop. A stop covers only what its own entry still holds.
- After the market has touched a working stop, every event that offers at least one lot closes part of the position.

After the kill switch, exits cover the whole open position as soon as the book can have known of it.
"""

from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.execution import OrderFilled, OrderRejected
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from tests.support.simulation.accounts import ZERO, Violation
from tests.support.simulation.orders import Order
from tests.support.simulation.sessions import is_open

if TYPE_CHECKING:
    from tests.support.simulation.checker import Halt

RESOLUTION: dict[type[Event], int] = {BarClosed: 0, TradeTicked: 1, QuoteTicked: 2}
"""Rank of each kind of market event; stops trade only on the finest kind seen for an instrument."""


def unprotected(
    book: Book,
    instrument: Instrument,
    orders: Sequence[Order],
    market: Iterable[Event],
    halts: Sequence[Halt],
    restated: tuple[int, Decimal] | None = None,
) -> Iterator[Violation]:
    """Yield violations: a position unprotected, open beyond its stop, or open after the kill switch.

    With `restated`, the check begins at that journal record, a split or a delisting, with that position.
    """
    instrument_orders = [order for order in orders if order.request.instrument == instrument.id]
    if any(order.fills for order in instrument_orders):
        position = Position(book, instrument, instrument_orders)
        if restated:
            position.begin_at(*restated)
        for row in market:
            if row.key == instrument.id and restated and row.seq < restated[0]:
                position.see(row)
            elif row.key == instrument.id:
                yield from position.process(row, halts)


class Position:
    """An instrument's position at the venue, and the orders that would close it."""

    def __init__(self, book: Book, instrument: Instrument, orders: Sequence[Order]) -> None:
        self.held = ZERO
        self._instrument = instrument
        self._is_open = partial(is_open, book)
        self._latency_ns = book.venue.latency_ms * NS_PER_MS
        self._part = None if book.venue.max_volume_pct is None else Decimal(repr(book.venue.max_volume_pct)) / 100
        self._always_has_stop = book.sets_stop
        self._by_id = {order.request.id: order for order in orders}
        self._lifetimes = {order.request.id: self._lifetime(order) for order in orders}
        self._closers = [
            order for order in orders if order.request.role == "stop" or order.request.order_type == "market"
        ]
        self._lots: dict[str, Decimal] = {}
        """What each entry still holds, oldest first."""
        fills = [(fill.occurred_at, fill.seq, order, fill) for order in orders for fill in order.fills]
        self._fills = sorted(fills, key=lambda entry: entry[:2], reverse=True)
        self._left = {order.request.id: order.request.quantity for order in orders}
        self._entry: Order | None = None
        self._opened_at = self._known_at = self._closed_at = 0
        self._resolution = 0
        self._touched: set[str] = set()
        self._reported: set[str] = set()

    def see(self, row: Event) -> None:
        """Note the kind of a market event."""
        self._resolution = max(self._resolution, RESOLUTION[type(row)])

    def begin_at(self, seq: int, held: Decimal) -> None:
        """Skip the fills before a journal record, which are in other shares."""
        self._left = {name: order.request.quantity - order.filled for name, order in self._by_id.items()}
        for _, _, order, fill in self._fills[::-1]:
            if fill.seq > seq:
                self._left[order.request.id] += fill.quantity
            elif order.request.role == "entry":
                self._entry = order
                self._opened_at = fill.occurred_at
                self._known_at = fill.observed_at
        self._fills = [each for each in self._fills if each[1] > seq]
        self.held = held
        traded = {name: order.request.quantity - self._left[name] for name, order in self._by_id.items()}
        entries = [each for each in self._by_id.values() if each.request.role == "entry" and each.fills]
        for entry in sorted(entries, key=lambda each: -each.fills[0].seq):
            name = entry.request.id
            closed = sum(traded[each] for each in traded if self._by_id[each].request.protects == name)
            if (lot := min(traded[name] - closed, held * entry.sign - sum(self._lots.values()))) > 0:
                self._lots = {name: lot} | self._lots

    def process(self, row: Event, halts: Sequence[Halt]) -> Iterator[Violation]:
        """Advance to a market event and yield the violations at its time."""
        now = row.occurred_at
        self.see(row)
        while self._fills and self._fills[-1][0] <= now:
            _, _, order, fill = self._fills.pop()
            self._book(order, fill)
        if not self.held or self._entry is None:
            return
        closing = [order for order in self._closers if order.sign * self.held < 0 and self._works(order, now)]
        closing = [order for order in closing if not order.request.protects or order.request.protects in self._lots]
        if self._has_stop(self._entry) and now > self._opened_at + self._latency_ns:
            replaced = {order.request.replaces for order in closing}
            standing = [each.request for each in closing if each.request.id not in replaced]
            covered = sum(min(self._left[each.id], self._lots.get(each.protects, each.quantity)) for each in standing)
            if covered < abs(self.held):
                yield from self._report_once(
                    "unprotected", row, f"{self.held} held, orders to close {covered} at the venue"
                )
        yield from self._beyond_stop(row, closing)
        for halt in halts:
            over = halt.end_at is not None and now >= halt.end_at
            if halt.what == "kill switch" and not over and now > max(halt.at, self._known_at) + self._latency_ns:
                leaving = sum((self._left[order.request.id] for order in closing if self._sells_now(order)), ZERO)
                if leaving < abs(self.held):
                    yield from self._report_once(
                        "survived the kill switch", row, f"{self.held} held, exits of {leaving}"
                    )

    def _book(self, order: Order, fill: OrderFilled) -> None:
        before = self.held
        self.held += order.sign * fill.quantity
        self._left[order.request.id] -= fill.quantity
        rest = fill.quantity
        for name in (order.request.protects, *self._lots) if before * order.sign < 0 else ():
            taken = min(rest, self._lots.get(name, ZERO))
            rest = rest - taken
            self._lots[name] = self._lots.get(name, ZERO) - taken
        self._lots[order.request.id] = self._lots.get(order.request.id, ZERO) + rest
        self._lots = {name: lot for name, lot in self._lots.items() if lot}
        if self.held * order.sign > 0:
            if before * order.sign <= 0:
                self._entry = order
                self._opened_at = fill.occurred_at
                self._reported.clear()
            self._known_at = fill.observed_at
        else:
            self._closed_at = fill.occurred_at

    def _beyond_stop(self, row: Event, closing: Sequence[Order]) -> Iterator[Violation]:
        """Yield a violation if a stop was touched and the event offered enough volume, but nothing was closed."""
        if isinstance(row, BarClosed) and self._resolution:  # stops trade on ticks from now on
            return
        starts_at, low, high, offered = _shown(row, sells=self.held > 0)
        for order in closing if self._is_open(starts_at) else ():
            ident = order.request.id
            level = self._level(order)
            reported = (
                order.end is not None and order.end.observed_at <= row.observed_at
            )  # the end was reported before this late event
            if level is None or reported or self._lifetimes[ident][0] >= starts_at:
                continue
            if (low <= level) if self.held > 0 else (high >= level):
                self._touched.add(ident)
            fillable = self._part is None or offered * self._part >= self._instrument.lot_size
            if isinstance(row, BarClosed) and not offered:
                fillable = low < high  # its volume is missing; at one price, it is a suspension
            trades = fillable and RESOLUTION[type(row)] == self._resolution
            if ident in self._touched and trades and self._closed_at < starts_at:
                text = f"{self.held} still held, the stop at {level} was touched and this row closed nothing"
                yield from self._report_once("open beyond its stop", row, text)

    def _report_once(self, kind: str, row: Event, text: str) -> Iterator[Violation]:
        if kind not in self._reported:
            self._reported.add(kind)
            yield Violation(kind, row.occurred_at, self._instrument.id, text)

    # Orders at the venue

    def _lifetime(self, order: Order) -> tuple[float, float]:
        """Return the time range in which an order works at the venue, in ns."""
        if isinstance(order.end, OrderRejected):
            return inf, inf
        start: float = order.active_at
        if order.request.protects:
            entry = self._by_id.get(order.request.protects)
            start = max(start, entry.fills[0].occurred_at) if entry is not None and entry.fills else inf
        if order.end is not None:
            return start, order.end.occurred_at
        return start, inf if order.left or not order.fills else order.fills[-1].occurred_at

    def _works(self, order: Order, now: int) -> bool:
        start, end = self._lifetimes[order.request.id]
        return start <= now < end

    def _has_stop(self, entry: Order) -> bool:
        if entry.widest is not None and entry.widest.is_infinite():
            return False
        if entry.decision is not None and (entry.decision.approval.stop_price or entry.decision.approval.stop_pct):
            return True
        return self._always_has_stop

    def _sells_now(self, order: Order) -> bool:
        return order.request.order_type == "market" or order.request.id in self._touched

    def _level(self, order: Order) -> Decimal | None:
        """Return the trigger price of a stop, or None for other orders."""
        request = order.request
        return order.trigger(self._by_id[request.protects], self._instrument) if request.role == "stop" else None


def _shown(row: Event, *, sells: bool) -> tuple[int, Decimal, Decimal, Decimal]:
    """Return the start of a market event, its lowest and highest price for an order, and the size on offer."""
    if isinstance(row, BarClosed):
        low = row.low
        high = row.high
        size = row.volume
        return row.occurred_at - row.interval_ns, Decimal(repr(low)), Decimal(repr(high)), Decimal(repr(size))
    if isinstance(row, QuoteTicked):
        price, size = (row.bid, row.bid_size) if sells else (row.ask, row.ask_size)
    else:
        assert isinstance(row, TradeTicked)
        price = row.price
        size = row.size
    return row.occurred_at, Decimal(repr(price)), Decimal(repr(price)), Decimal(repr(size))
