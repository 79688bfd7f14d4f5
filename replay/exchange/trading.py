"""Takes the working orders of an instrument along the path of a row, and fills them as the price reaches them.

A bar does not show whether its high or its low came first. Where that matters, both ways are tried, and the one that
leaves the book with less at the bar's close counts.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import copy
from decimal import Decimal

from quorum.agents.common.money import ZERO, add, exact, multiply, plain, subtract
from quorum.agents.frame import BAR
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.holdings import ExchangeState, Holdings
from quorum.replay.exchange.matching import (
    Hit,
    Working,
    awaits_row,
    first_hit,
    keeps_taking,
    outlasts_open,
    price_across,
    size_on_offer,
    would_take,
)
from quorum.replay.exchange.path import Leg, Moment, beyond, closing, opening, ways
from quorum.replay.exchange.replies import Replies
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled, OrderRejected, Side

STOPPED = "its stop or target was reached"
WOULD_TAKE = "the post-only order would have taken liquidity"


class Trading:
    """The orders and positions of one book, and what a row does to them."""

    def __init__(self, book: Book) -> None:
        """`book.venue` sets costs and delays. Call `_load` next."""
        self._book = book
        self._instruments = book.instruments
        self._latency_ns = book.venue.latency_ms * NS_PER_MS
        self._costs = [Costs(book.venue.at(instrument.id)) for instrument in book.instruments]
        self._replies = Replies(book.name, self._latency_ns)
        self._traded: dict[Side, Decimal] = {"buy": ZERO, "sell": ZERO}
        """Quantities that the book has bought and sold on the current row."""

    def _load(self, state: ExchangeState) -> None:
        """Continue from a state."""
        self._state = state
        self._working: list[list[Working]] = [[] for _ in self._instruments]
        for order in state.orders.values():
            self._working[order.index].append(order)
        self._holdings = Holdings(self._instruments, state.positions, state.opened, self._working)
        self._clearing = Clearing(self._book, state)

    # The path

    def _pass_row(self, index: int, orders: list[Working], moment: Moment) -> list[Event]:
        """Return what happens to the orders that meet a row, and to the position. Each order trades once at most."""
        events: list[Event] = []
        self._traded = {"buy": ZERO, "sell": ZERO}
        waiting: list[Working] = []
        arriving: list[Working] = []
        for order in orders:
            if order.request.post_only and would_take(order, moment):
                events.append(self._reject(order, moment))
            else:
                (waiting if order.active_at <= moment.starts_at else arriving).append(order)
        self._follow(index, waiting, moment, opening(moment), events)
        if moment.kind == BAR:
            waiting = [order for order in waiting if outlasts_open(order, moment)]
            for leg in self._worse_way(index, waiting, moment):
                self._follow(index, waiting, moment, leg, events)
            self._follow(index, arriving, moment, closing(moment), events)
            events += self._clearing.liquidate(index, moment, closing(moment), is_last=True)
        for order in waiting + arriving:
            if not order.is_dormant:
                order.met, order.is_taking = True, keeps_taking(order, moment, None)
        return events

    def _worse_way(self, index: int, orders: list[Working], bar: Moment) -> Iterable[Leg]:
        """Return the way through a bar that leaves the book with less; nothing if no way can change anything."""
        held = self._state.positions[index]
        on_margin = bool(held) and index in self._clearing.contracts
        if not orders and not on_margin:
            return ()
        both = ways(bar)[:: -1 if held < ZERO else 1]  # of two equal ways, the one that goes against the position first
        reached = sum(first_hit(orders, bar, way[0]) is not None for way in both)
        may_grow = index in self._clearing.contracts or any(order.is_dormant for order in orders)
        if reached + may_grow < len(both):
            return both[0]
        return min(both, key=lambda way: copy(self)._try_way(index, orders, bar, way))  # noqa: SLF001 # its own copy

    def _try_way(self, index: int, orders: list[Working], bar: Moment, way: Iterable[Leg]) -> Decimal:
        """Switch to a draft of the state, follow a way, and return the position's value at the close less its costs."""
        state, self._traded = self._state.draft(index), dict(self._traded)
        self._load(state)
        waiting = [state.orders[order.request.id] for order in orders]
        for leg in way:
            self._follow(index, waiting, bar, leg, [])
        unit = multiply(exact(closing(bar).end), self._instruments[index].multiplier)
        return subtract(multiply(state.positions[index], unit), state.spent)

    def _follow(self, index: int, waiting: list[Working], moment: Moment, leg: Leg, events: list[Event]) -> None:
        """Trade the orders that a leg reaches, nearest first, and take them from `waiting`. Append to `events`."""
        clearing = self._clearing
        while waiting and (found := first_hit(waiting, moment, leg)):
            order, hit = found
            if clearing.contracts:
                reached = leg.end if leg.start == leg.end else float(self._costs[index].reached(hit))
                events += clearing.liquidate(index, moment, Leg(leg.phase, leg.start, reached))
            self._match(order, hit, moment, events)
            if leg.phase == "inside":
                leg = Leg(leg.phase, hit.price, leg.end)
            elif leg.phase == "close" and hit.liquidity == "maker":
                own = [each for each in waiting if each.request.protects == order.request.id]
                waiting[:] = [each for each in waiting if each not in own]
                self._follow(index, own, moment, beyond(moment, hit.price), events)
            waiting[:] = [each for each in waiting if each is not order and each.request.id in self._state.orders]
        if clearing.contracts:
            events += clearing.liquidate(index, moment, leg)

    # One order

    def _reject(self, order: Working, moment: Moment) -> Event:
        """Reject a post-only order, as of its arrival."""
        self._remove(order)
        draft = self._replies.first(OrderRejected, order.request, order.active_at, reason=WOULD_TAKE)
        return self._replies.next(draft, order, moment.observed_at)

    def _match(self, order: Working, hit: Hit, moment: Moment, events: list[Event]) -> None:
        """Trigger and fill an order that the price has reached."""
        is_coarse = moment.kind < self._state.seen.source.item(order.index)
        awaits_quote = order.is_taking and is_coarse
        order.met, order.is_taking = True, keeps_taking(order, moment, hit)
        if awaits_quote:
            return
        entry = self._state.orders.get(order.request.protects)
        if entry is not None and moment.last_at < entry.ends_at:
            events.append(self._end(entry, *self._replies.times(hit, moment), STOPPED))
        if order.request.order_type != "limit":
            if not order.triggered:
                order.triggered = True
                self._await_row(order)
            if is_coarse:
                return  # a trade can trigger an order, but if there are quotes, only a quote fills it
        self._trade(order, hit, moment, events)

    def _await_row(self, order: Working) -> None:
        """Postpone the end of an order to the next row if only that row shows whether the order filled before."""
        order.awaits_row = awaits_row(order, self._state.seen, self._working[order.index])

    def _trade(self, order: Working, hit: Hit, moment: Moment, events: list[Event]) -> None:
        """Fill as much of an order as the row, the position and the order's own limits allow."""
        request, instrument, costs = order.request, self._instruments[order.index], self._costs[order.index]
        at, observed_at = self._replies.times(hit, moment)
        price = self._price(order, hit, at)
        allowed, reason = self._holdings.allowed(order, price, price_across(order, hit, moment))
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
        """Return the price of a fill. `quorum compare` replaces this and `_fee` by those of a live session."""
        return self._costs[order.index].price(order.request, hit, self._instruments[order.index].tick_size)

    def _fee(self, order: Working, hit: Hit, _at: int, price: Decimal, quantity: Decimal, /) -> Decimal:
        return self._costs[order.index].fee(price, quantity, self._instruments[order.index].multiplier, hit.liquidity)

    def _end(self, order: Working, at: int, observed_at: int, reason: str | None) -> Event:
        """End an order: canceled if there is a reason, expired otherwise."""
        self._remove(order)
        return self._replies.last(order, at, observed_at, reason)

    def _remove(self, order: Working) -> None:
        del self._state.orders[order.request.id]
        self._working[order.index].remove(order)
