"""Divides the cash among simultaneous purchases. Filled one by one, the order of their bars would decide.

1. A bar with a purchase waits until the other instruments with orders have theirs, so their sales come first.
2. If the cash does not pay for all the purchases, each is cut by the same share.
3. The purchases at the open come before those inside the bars or at their close.

Only orders with a `max_cost` are cut. The others may borrow.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ONE, ZERO, add, divide, exact, multiply, subtract
from quorum.market.bars import LATE_BAR_S
from quorum.market.frame import BAR
from quorum.replay.exchange.bar_path import next_bar
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.instrument_orders import Listing
from quorum.replay.exchange.state import HIGH, INTERVAL_NS, OPEN, Moment, Working
from quorum.schemas.base import NS_PER_S, Event

Part = Callable[[Listing, Moment], list[Event]]
"""`Listing.pass_open` or `Listing.pass_row`."""
Trade = Callable[[Listing, Moment, Part], list[Event]]
"""Matches an instrument's orders against a part of a row."""
AMPLE = 2
"""A purchase needs no waiting if its share of the cash is there, and pays for it so many times."""


class Funds:
    """Fills the purchases of several instruments from the cash that they share."""

    def __init__(self, clearing: Clearing, listings: list[Listing], with_orders: set[int], trade: Trade) -> None:
        """Continue from the state of `clearing`. The caller keeps `with_orders` up to date."""
        self._clearing = clearing
        self._state = clearing.state
        self._listings = listings
        self._by_name = sorted(listings, key=lambda listing: clearing.book.instruments[listing.index].id)
        """The order of the fills, which must not depend on how the book lists its instruments."""
        self._with_orders = with_orders
        self._trade = trade
        self.awaited = {listing.index for listing in listings if listing.held.is_awaited}
        """The instruments whose bars the waiting purchases still lack."""

    def competes(self, listing: Listing, row: Moment) -> bool:
        """Return whether an instrument has a purchase whose size on this row may depend on other instruments."""
        if len(self._with_orders) <= 1 and self._state.fund_by == NEVER:
            return False

        first = row.values[OPEN]
        highest = exact(max(first, row.values[HIGH]) if row.kind == BAR else first)
        for order in listing.held.orders.values():
            if order.request.max_cost is not None:
                share = multiply(order.request.max_cost, self._clearing.rate(listing.index))
                notional = self._value(listing, order, highest)
                is_ample = AMPLE * notional <= share <= self._clearing.spendable(row.starts_at)
                if not is_ample:
                    return True
        return False

    def hold(self, listing: Listing, bar: Moment) -> list[Listing]:
        """Keep a bar for `release`. Return the instruments whose next bar must from now on reach the exchange."""
        listing.held.unfunded_bar = bar
        if self._state.fund_by != NEVER:
            return []

        # The first bar that is held starts the wait, which lasts half a bar at most.
        ends_at = self._clearing.tape.read_one(listing.index).last_at
        patience = min(LATE_BAR_S * NS_PER_S, int(bar.values[INTERVAL_NS]) // 2)
        self._state.fund_by = bar.observed_at + patience

        others = [self._listings[index] for index in sorted(self._with_orders) if index != listing.index]
        awaited = [other for other in others if self._has_bar_due(other, ends_at)]
        for other in awaited:
            other.held.is_awaited = True
            self.awaited.add(other.index)
        return awaited

    def _has_bar_due(self, listing: Listing, by: int) -> bool:
        """Return whether an instrument trades on bars, and its next one ends by the time `by`."""
        seen = self._clearing.tape.read_one(listing.index)
        if seen.source != BAR or seen.last_at >= by:
            return False
        _, ends_at = next_bar(seen, listing.calendar)
        return ends_at <= by

    def note_arrival(self, listing: Listing) -> None:
        """Stop waiting for an instrument's bar."""
        listing.held.is_awaited = False
        self.awaited.discard(listing.index)

    def release(self, now: int) -> list[Event]:
        """Match the bars that were held, and return the events. They are observed at `now`, in ns."""
        bars = {}
        for listing in self._by_name:
            self.note_arrival(listing)
            if listing.held.unfunded_bar:
                bars[listing] = replace(listing.held.unfunded_bar, observed_at=now)
                listing.held.unfunded_bar = None
        self._state.fund_by = NEVER
        return self.fill(bars, Listing.pass_open) + self.fill(bars, Listing.pass_row)

    def fill(self, rows: Mapping[Listing, Moment], part: Part) -> list[Event]:
        """Match a part of simultaneous rows, cut their purchases alike, and return the events."""
        if not rows:
            return []
        self._divide(rows, only_at_market=part is Listing.pass_open)
        events = [event for listing, row in rows.items() for event in self._trade(listing, row, part)]
        self._clearing.funded_share = ONE
        self._clearing.is_selling = False
        return events

    def _divide(self, rows: Mapping[Listing, Moment], *, only_at_market: bool) -> None:
        """Work out which share of the purchases the cash pays for, and whether a sale will bring in more."""
        clearing = self._clearing
        times = (row.starts_at if only_at_market else row.occurred_at for row in rows.values())
        cash = clearing.spendable(max(times))

        # A market order of an instrument without a row here counts at its last price. Covering a short comes first.
        needed = ZERO
        for index in sorted(self._with_orders.difference(clearing.contracts)):
            listing = self._listings[index]
            row = rows.get(listing)
            for order in listing.held.orders.values():
                if order.request.side == "sell":
                    clearing.is_selling |= order.triggered and row is None
                elif order.triggered or (row and not only_at_market and order.request.max_cost):
                    cost = self._cost(listing, order, row)
                    if order.request.max_cost is None:
                        cash = subtract(cash, cost)
                    else:
                        needed = add(needed, cost)

        if needed > max(cash, ZERO):
            clearing.funded_share = divide(max(cash, ZERO), needed)

    def _cost(self, listing: Listing, order: Working, row: Moment | None) -> Decimal:
        """Return what a purchase would cost on a row, or without a row its notional at the last price."""
        if row:
            return listing.cost_in(order, row)
        return self._value(listing, order, exact(self._clearing.tape.read_one(listing.index).last_price))

    def _value(self, listing: Listing, order: Working, price: Decimal) -> Decimal:
        """Return the notional of an order's open quantity, in the book's currency."""
        unit = multiply(price, self._clearing.book.instruments[listing.index].multiplier)
        return multiply(multiply(order.open, unit), self._clearing.rate(listing.index))
