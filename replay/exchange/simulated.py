"""The simulated exchange: takes orders, matches them against market rows, and returns the events of topic `fills`.

It is pure and deterministic: it has no clock and no I/O, and its state encodes to bytes. The rules and their reasons
are in docs/fills.md. The host makes all calls in order of observation.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from heapq import heappop, heappush
from math import fsum, inf

import numpy as np
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER, pack, unpack
from quorum.ledger.margin import MarkedPosition
from quorum.ledger.money import exact
from quorum.market.frame import BAR, Frame
from quorum.replay.exchange.bar_path import moment_of
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.cross_margin import CrossMargin
from quorum.replay.exchange.funds import Funds
from quorum.replay.exchange.instrument_orders import Listing, ending
from quorum.replay.exchange.margin_call import MarginCall
from quorum.replay.exchange.market_rules import in_units
from quorum.replay.exchange.matching import Prices, tightened, widened
from quorum.replay.exchange.overnight_costs import Carry
from quorum.replay.exchange.state import ExchangeState, Moment, Working, columns_of, empty_state
from quorum.replay.exchange.watch import UNBOUNDED, Watch, first_touch
from quorum.schemas.base import NS_PER_MS, Event, derived_id
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import CancelRequested, OrderAccepted, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.migrations.states import lifted_exchange

REMEMBERED_ORDERS = 10_000
"""Maximum number of order ids kept to recognize repeated orders. They are most of a snapshot: 34 bytes each."""
_UNWATCHED: tuple[int, Prices] = NEVER, UNBOUNDED


class SimulatedExchange:
    """A simulated venue for one book.

    The host passes every market row once, in order: to `on_row` if it may affect an order, else to `absorb`. It calls
    `submit` and `cancel` when their event is observed, and `on_time(due)` before the first row observed at or after
    `due`. A returned event may have a later `observed_at` than the call; the host holds it back until then.
    """

    def __init__(self, book: Book, costs: Callable[[VenueSettings, Instrument], Costs] = Costs) -> None:
        """Start without positions. `book.venue` sets costs and delays."""
        self._book = book
        self.latency_ns = book.venue.latency_ms * NS_PER_MS
        """How long an order takes to the venue, and an answer back to the book."""
        self._costs = [costs(book.venue, instrument) for instrument in book.instruments]
        self._half_spreads = [0.0] * len(book.instruments)
        """The widest so far in each instrument's bars. An order is watched from that far away."""
        self._previewed: Frame | None = None
        self._start(empty_state([instrument.id for instrument in book.instruments]))

    def _start(self, state: ExchangeState) -> None:
        """Load a state and rebuild everything that is derived from it."""
        count = len(state.instruments)
        self._clearing = Clearing(self._book, self._costs, state)
        self._state = state
        self._known = OrderedDict(state.known)  # a plain dict is slow to remove its oldest key
        state.known = self._known

        self._tape = self._clearing.tape
        self._listings = [Listing(index, self._clearing) for index in range(count)]
        self._by_name = dict(zip(state.instruments, self._listings, strict=True))
        self._carry = Carry(self._clearing)
        self._cross = CrossMargin(self._clearing, self._listings)
        self._margin_call = MarginCall(self._clearing, self._listings, self._carry)
        self._with_orders: set[int] = set()
        self._funds = Funds(self._clearing, self._listings, self._with_orders, self._pass)

        never = np.full(count, NEVER, np.int64)
        self.watch = Watch(never, np.full((count, 4), UNBOUNDED), never.copy(), [(NEVER, NEVER, -inf, inf)] * count)
        """Times and prices from which a row may affect a working order."""
        self._dues: list[tuple[int, int]] = []
        """Heap of the listings' `due` and index. An outdated item is dropped when it comes to the top."""
        self.due = state.carry_at
        """Time by which `on_time` must be called; NEVER if nothing happens by itself."""
        self._start_watching()

    def _start_watching(self) -> None:
        self._clearing.review()
        self._margin_call.review()
        for listing in self._listings:
            self._refresh(listing)
        self._look_ahead()

    @property
    def working(self) -> int:
        """The number of things that need market data, such as open orders and margined positions.

        While it is 0, the caller may hold market data back. It also counts a pending start of overnight charges,
        and an entry that ended inside a bar.
        """
        orders = sum(len(self._state.held[index].orders) or 1 for index in self._with_orders)
        margined = len(self._clearing.watched) + len(self._margin_call.levels) + (self._state.check_by != NEVER)
        return orders + margined + self._carry.awaits_row

    @property
    def doubt(self) -> float:
        """How much more all fills would have cost under pessimistic assumptions, in the book's currency."""
        return fsum(held.doubt + held.worst_paths_loss for held in self._state.held)

    @property
    def lacking_data(self) -> dict[str, object]:
        """Where the simulation lacked market data or had to delay orders, for the run's warnings."""
        held = dict(zip(self._state.instruments, self._state.held, strict=True))
        facts = {
            "outsized": sum(each.outsized for each in held.values()),
            "beyond_volume": {name: each.beyond_volume for name, each in held.items() if each.beyond_volume},
            "excess_steps": {name: sorted(x.excess_steps.items()) for name, x in held.items() if x.excess_steps},
            "guessed_trails": sum(each.guessed_trails for each in held.values()),
            "guessed_bars": sum(each.guessed_bars for each in held.values()),
            "worst_paths_loss": round(fsum(each.worst_paths_loss for each in held.values()), 8),
            "best_paths_gain": round(fsum(each.best_paths_gain for each in held.values()), 8),
            "avoided_loss": round(fsum(each.avoided_loss for each in held.values()), 8),
            "liquidated_without": {name: each.unpriced_at for name, each in held.items() if each.unpriced_at},
            "waits": {name: each.waits for name, each in held.items() if each.waits},
            "first_at": {name: each.first_at for name, each in held.items() if each.first_at},
        }
        return {name: fact for name, fact in facts.items() if fact}

    def snapshot(self) -> bytes:
        """Encode the exchange's complete state."""
        self._state.seen = columns_of(self._tape.read())
        return pack(self._state)

    def restore(self, data: bytes) -> None:
        """Restore a snapshot, even if the book had other instruments when it was taken.

        Raises BookError if there is a position or an order in an instrument that the book does not have.
        """
        state = unpack(lifted_exchange(data, self._book.currency), ExchangeState)
        self._start(state.moved_to(self._state.instruments))

    def _refresh(self, listing: Listing) -> None:
        """Recompute when and at which prices an instrument's orders need attention. Called whenever they change."""
        index = listing.index
        orders = listing.held.orders
        needs_row = listing.held.withdrawn or listing.held.is_awaited
        wake_at = 0 if needs_row or self._carry.awaits_row else NEVER

        # A contract that is held has a time of settlement, and prices from which it may be liquidated.
        due, bounds = self._clearing.watched.get(index, _UNWATCHED)
        if due < wake_at:  # only its last bar may still change the price of its settlement
            expires_at = self._clearing.costs[index].expires_at
            wake_at = 0 if due > expires_at + 1 else expires_at

        # A resting order needs only the rows that reach its price. Any other needs every row, once it is active.
        trails_at = NEVER
        for order in orders.values():
            if order.ends_at < due and not order.awaits_row:
                due = order.ends_at
            if order.is_dormant:
                continue
            trails_at = min(trails_at, order.active_at) if order.request.trails else trails_at
            is_resting = not (order.triggered or order.may_take or order.awaits_row)
            if is_resting:
                bounds = tightened(bounds, order)
            elif order.active_at < wake_at:
                wake_at = order.active_at

        if orders or needs_row:
            self._with_orders.add(index)
        else:
            self._with_orders.discard(index)

        bounds = self._margin_call.narrowed(index, bounds)
        half_spread = self._half_spreads[index]
        bounds = widened(bounds, half_spread) if half_spread else bounds
        buy_below, sell_below, buy_above, sell_above = bounds
        below = max(buy_below, sell_below)
        above = min(buy_above, sell_above)
        self.watch.wake_at[index] = wake_at
        self.watch.trails_at[index] = trails_at
        self.watch.limits[index] = wake_at, min(wake_at, trails_at), below, above
        if bounds != listing.bounds:
            listing.bounds = bounds
            self.watch.bounds[index] = bounds
        if due != listing.due:
            self._schedule(listing, due)

    def _schedule(self, listing: Listing, due: int) -> None:
        """Set when an instrument's next order or contract ends by itself. That is known one latency later."""
        listing.due = due
        dues = self._dues
        if due != NEVER:
            heappush(dues, (due, listing.index))

        # Outdated items are dropped until the top of the heap is valid.
        while dues:
            first_due, index = dues[0]
            if first_due == self._listings[index].due:
                break
            heappop(dues)
        self._look_ahead()

    def _look_ahead(self) -> None:
        """Set `due` to the earliest time at which anything happens by itself."""
        known_at = NEVER
        if self._dues:
            ends_at, _ = self._dues[0]
            known_at = ends_at + self.latency_ns
        state = self._state
        self.due = min(known_at, state.carry_at, state.judge_by, state.fund_by, state.check_by)

    def _review(self) -> None:
        """Refresh the perpetuals and futures that are or were held. Called whenever the margin may have changed."""
        before = self._clearing.watched
        self._clearing.review()
        for index in before | self._clearing.watched:
            self._refresh(self._listings[index])
        self._look_ahead()

    def _review_equity(self) -> None:
        """Renew the prices from which the account may be ruined. Called after bookings that no row has caused."""
        if self._margin_call.applies:
            before = self._margin_call.levels
            self._margin_call.review()
            self._refresh_levels(before)

    def _refresh_levels(self, before: Iterable[int]) -> None:
        for index in {*before, *self._margin_call.levels}:
            self._refresh(self._listings[index])

    def _follow_bookings(self, events: list[Event], now: int) -> None:
        """Note the positions that these events have changed, and count the nights from `now` if they may cost."""
        for event in events:
            if type(event) is OrderFilled:
                self._clearing.note_position(self._by_name[event.key].index)
                self._state.traded_at = max(self._state.traded_at, event.occurred_at)
        if self._clearing.is_financed:
            self._carry.resume(now)
            self._look_ahead()

    # Orders

    def submit(self, order: OrderRequested) -> list[Event]:
        """Submit an order and return the venue's answer. A repeated order is ignored.

        An order expires if it was sent after its `place_by`, or arrives after its expiry.
        """
        if order.id in self._known:
            return []
        listing = self._by_name.get(order.instrument)
        earlier = self._catch_up(listing, order.observed_at) if listing else []
        return earlier + self._accept(order, listing)

    def _accept(self, order: OrderRequested, listing: Listing | None) -> list[Event]:
        """Accept a new order, or reject it or let it expire, and return the events."""
        self._known[order.id] = None
        if not self._state.accepted:
            self._state.began_at = order.observed_at
        if len(self._known) > REMEMBERED_ORDERS:
            self._known.popitem(last=False)

        # A late order ends without a reason, which makes it an expiry. An empty reason means that it is accepted.
        active_at = order.observed_at + self.latency_ns
        known_at = active_at + self.latency_ns
        is_late = 0 < order.place_by < order.observed_at or 0 < order.expires_at < active_at
        reason = None if is_late else self._refusal(order, listing)
        if reason != "" or listing is None:
            return [ending(OrderRejected, order, 0, self._book.name, (active_at, known_at), reason)]

        working = listing.accept(order, active_at)
        if working.is_dormant and not order.expires_at:  # it waits for no price and no time
            self._with_orders.add(listing.index)
        else:
            self._refresh(listing)
        accepted = OrderAccepted(
            id=derived_id(order.id, "exchange", 0),
            key=order.instrument,
            occurred_at=active_at,
            observed_at=known_at,
            book=self._book.name,
            cause=order.id,
            order=order.id,
        )

        if self._book.execution.at == "same_close" and order.order_type == "market" and not order.auction:
            fills = listing.fill_at_last_close(working)
            self._follow_bookings(fills, order.observed_at)
            if self._margin_call.applies:  # the other orders of this close come first
                self._state.check_by = min(self._state.check_by, order.observed_at + 1)
            self._review()
            self._refresh(listing)
            return [accepted, *fills]
        return [accepted]

    def _refusal(self, order: OrderRequested, listing: Listing | None) -> str:
        """Return why the venue rejects an order, or an empty string if it accepts it."""
        return listing.refusal(order) if listing else f"unknown instrument {order.instrument}"

    def cancel(self, request: CancelRequested) -> list[Event]:
        """Send a cancel to the venue. `on_time` or the next row confirms it, unless the order fills first."""
        listing = self._by_name.get(request.instrument)
        if listing is None:
            return []

        events = self._catch_up(listing, request.observed_at)
        if order := listing.held.orders.get(request.order):
            self._end_by(listing, order, request.observed_at, request.reason)
        return events

    def _catch_up(self, listing: Listing, now: int) -> list[Event]:
        """Match the bar that an instrument holds back, if any, before anything newer happens to its orders."""
        return self._release_purchases(now) if listing.held.unfunded_bar else []

    def hasten_cancels(self, sent_at: int) -> None:
        """Backdate the pending cancels of entry orders, as if they had been sent no later than `sent_at`, in ns."""
        for listing in [self._listings[index] for index in sorted(self._with_orders)]:
            for order in listing.held.orders.values():
                if order.request.role == "entry" and order.cancel_reason is not None:
                    self._end_by(listing, order, sent_at, order.cancel_reason)

    def _end_by(self, listing: Listing, order: Working, sent_at: int, reason: str) -> None:
        """Have an order end when a cancel that is sent at `sent_at` arrives, unless it ends by then anyway."""
        arrives_at = sent_at + self.latency_ns
        if arrives_at >= order.ends_at:
            return
        order.ends_at = arrives_at
        order.cancel_reason = reason

        # A cancel that waits for a row changes which rows matter. Any other needs only a timer.
        awaited_row = order.awaits_row
        listing.await_row(order)
        if awaited_row or order.awaits_row:
            self._refresh(listing)
        elif arrives_at < listing.due:
            self._schedule(listing, arrives_at)

    # Market data

    def preview(self, frame: Frame) -> None:
        """Widen `watch` for the spreads of a frame's bars, whose bid or ask reaches an order before their midpoint."""
        if frame.spreads is None or frame is self._previewed:
            return
        self._previewed = frame
        widest = np.array(self._half_spreads)
        np.maximum.at(widest, frame.instrument, 0.5 * frame.spreads.max(axis=1))
        for index in np.flatnonzero(widest > self._half_spreads).tolist():
            self._half_spreads[index] = widest.item(index)
            self._refresh(self._listings[index])

    def next_touch(self, frame: Frame, lo: int, hi: int) -> int:
        """Return the index of the first row in [lo, hi) that may affect a working order, or `hi`. Changes no state."""
        self.preview(frame)
        if not (self._with_orders or self._clearing.watched or self._margin_call.levels or self._carry.awaits_row):
            return hi
        return first_touch(self.watch, frame, lo, hi)

    def absorb(self, frame: Frame, lo: int, hi: int) -> None:
        """Record the market data in rows [lo, hi) without matching orders. The rows must not affect any order."""
        self._tape.add(frame, lo, hi)

    def on_row(self, frame: Frame, row: int) -> list[Event]:
        """Process one row and return the fills and cancels that it causes. See also `holds_bars`."""
        listing = self._listings[frame.instrument.item(row)]
        now = frame.observed_at.item(row)
        events = self._catch_up(listing, now)
        if listing.held.is_awaited and frame.kind.item(row) == BAR:
            self._funds.note_arrival(listing)

        was_unchecked = self._state.unchecked_at
        events += self._match(frame, row)
        if not self._funds.awaited:
            events += self._release_purchases(now)

        # The check for ruin waits only if the bars of other instruments may change its result.
        needs_check = self._state.unchecked_at and not was_unchecked
        if needs_check and (frame.kind.item(row) != BAR or self._is_alone(listing)):
            events += self._check_equity(now)
        self.due = min(self.due, self._state.check_by)
        return events

    def _is_alone(self, listing: Listing) -> bool:
        """Return whether no other instrument has a position or an order, or converts a currency."""
        own = {listing.index}
        return self._clearing.positions <= own and self._with_orders <= own and not self._clearing.rates.legs

    def _match(self, frame: Frame, row: int) -> list[Event]:
        """Record a row, match its instrument's orders and margin against it, and return the events."""
        index = frame.instrument.item(row)
        if self._carry.awaits_row:
            self._carry.begin_day(frame.observed_at.item(row))
            self._start_watching()
        is_watched = index in self._with_orders or index in self._clearing.watched or index in self._margin_call.levels
        if not is_watched or self._tape.is_late_tick(frame, row):
            self._tape.add(frame, row, row + 1)
            return []

        # A bar that still waits for the check of the cross margin goes before this row, and so does an expiry.
        listing = self._listings[index]
        clearing = self._clearing
        events = self._judge(frame.observed_at.item(row)) if listing.held.pending_bar else []
        moment = moment_of(frame, row, self._tape.read_one(index), listing.calendar, self._book.instruments[index])
        expires_at = clearing.costs[index].expires_at
        if moment and expires_at and _is_too_late(moment, expires_at):
            events = events + self._settle(listing, moment.observed_at)
            moment = None

        # If a liquidation may come first, the orders wait. That is measured from the prices before this row.
        waits = moment and clearing.watched and listing.held.orders and self._cross.is_endangered(index, moment)
        self._tape.add(frame, row, row + 1)
        if moment is None:
            return events
        if waits:
            listing.held.pending_bar = moment
        else:
            events += self._pass_or_hold(listing, moment)
        self._margin_call.note_row(index, moment)
        if not clearing.contracts:
            return events

        if moment.occurred_at == expires_at:  # the settlement follows its price
            listing.held.known_at = max(listing.held.known_at, moment.observed_at)

        # Positions that share their margin are checked together, once the last of their bars is in.
        if clearing.is_judged_jointly(index, moment):
            self._cross.await_bars(index, moment)
        if self._state.unjudged_at and not self._cross.missing():
            return events + self._judge(moment.observed_at)
        self._review()
        return events

    def _pass_or_hold(self, listing: Listing, moment: Moment) -> list[Event]:
        """Return the fills and cancels of a row, unless it is a bar whose purchases must wait for the others."""
        if not self._funds.competes(listing, moment):
            return self._pass(listing, moment)
        if moment.kind != BAR:
            return self._funds.fill({listing: moment}, Listing.pass_row)

        for awaited in self._funds.hold(listing, moment):
            self._refresh(awaited)
        self._look_ahead()
        return []

    @property
    def holds_bars(self) -> bool:
        """Whether purchases, or the check of an account that may be ruined, wait for other instruments' bars."""
        return self._state.fund_by != NEVER or self._margin_call.is_urgent

    def release_bars(self, now: int) -> list[Event]:
        """Stop waiting for other instruments' bars, and return the fills and cancels that have waited."""
        events = self._release_purchases(now)
        return events + self._check_equity(now) if self._margin_call.is_urgent else events

    def _check_equity(self, now: int) -> list[Event]:
        """Match the bars that are held back, liquidate the account if it is then ruined, and return the events."""
        events = self._release_purchases(now)
        if self._state.unjudged_at:
            events += self._judge(now)

        before = self._margin_call.levels
        if liquidations := self._margin_call.check(now):
            self._follow_bookings(liquidations, now)
            self._margin_call.review()
            self._review()
        self._refresh_levels([*before, *(self._by_name[each.key].index for each in liquidations)])
        self._look_ahead()
        return events + liquidations

    def _release_purchases(self, now: int) -> list[Event]:
        """Match the bars that purchases have held back, if any, and return the events."""
        if self._state.fund_by == NEVER:
            return []

        missing = sorted(self._funds.awaited)
        events = self._funds.release(now)
        for index in missing:
            self._refresh(self._listings[index])
        self._review()
        return events

    def on_opens(self, rows: Iterable[tuple[Frame, int]], now: int, until: int) -> list[Event]:
        """Fill market orders at the opens of simultaneous bars, before they have closed, and return the events.

        A bar that opens after `until`, in ns, is left out. The fills are observed at the open, or at `now` if that is
        later. Each row must still be passed to `on_row` or `absorb` in its turn.
        """
        bars = {}
        for frame, row in rows:
            index = frame.instrument.item(row)
            listing = self._listings[index]
            if not listing.held.orders or listing.held.pending_bar or frame.kind.item(row) != BAR:
                continue
            bar = moment_of(frame, row, self._tape.read_one(index), listing.calendar, self._book.instruments[index])
            if bar is None or bar.starts_at > until:
                continue
            expires_by_close = 0 < self._clearing.costs[index].expires_at <= bar.occurred_at
            if not expires_by_close:
                bars[listing] = replace(bar, observed_at=max(now, bar.starts_at))

        # Sales come first, because they pay for the purchases.
        buying = {listing: bar for listing, bar in bars.items() if self._funds.competes(listing, bar)}
        events = []
        for listing, bar in bars.items():
            if listing not in buying:
                events += self._pass(listing, bar, Listing.pass_open)
        events += self._funds.fill(buying, Listing.pass_open)
        self._review()
        self._review_equity()
        return events

    def _judge(self, now: int) -> list[Event]:
        events = self._cross.judge(now, self._pass)
        self._follow_bookings(events, now)
        self._review()
        self._review_equity()
        return events

    def _pass(
        self, listing: Listing, moment: Moment, part: Callable[[Listing, Moment], list[Event]] = Listing.pass_row
    ) -> list[Event]:
        """Return the fills and cancels of a row or of a `part` of it, with their payments."""
        instrument = self._book.instruments[listing.index]
        if instrument.volume == "notional":
            moment = in_units(instrument, moment)

        quantity_before = listing.held.quantity
        cost_before = listing.held.cost
        events = part(listing, moment)
        if listing.held.withdrawn:
            listing.count_avoided(moment)

        if events:
            self._follow_row(listing, moment, events, was_flat=not quantity_before)

        # The nights and funding rates inside a bar were charged on the old position, so its fills correct them.
        if events and self._carry.is_counting:
            carried = MarkedPosition(instrument, quantity_before, cost_before, exact(moment.price_before))
            events = self._carry.with_corrections(listing.index, carried, events, moment.last_at)
        if self._clearing.contracts:
            events = self._clearing.with_funding(listing.index, quantity_before, events, moment)

        self._refresh(listing)
        return events

    def _follow_row(self, listing: Listing, row: Moment, events: list[Event], *, was_flat: bool) -> None:
        """Follow the bookings on a row, and have the account checked if they may have ruined it."""
        # An open that is traded ahead of its bar follows the night that ends there. Only that bar has the next prices.
        is_ahead = row.observed_at < row.occurred_at and row.kind == BAR
        now = max(row.observed_at, row.starts_at + 1) if is_ahead else row.observed_at
        self._follow_bookings(events, now)

        if was_flat and not listing.held.quantity:  # a round trip inside a long bar may owe its nights
            self._carry.resume(now)
        if self._margin_call.applies and not is_ahead:
            self._margin_call.schedule(listing.index, row)
        self._look_ahead()

    # Funding, cancels and expiries

    def on_funding(self, rate: FundingSettled) -> list[Event]:
        """Return the payment that a funding rate causes, if any."""
        listing = self._by_name.get(rate.key)
        events = self._clearing.fund(listing.index, rate) if listing else []
        self._follow_bookings(events, rate.observed_at)
        self._review()
        self._review_equity()
        return events

    def on_action(self, action: CorporateActionApplied) -> list[Event]:
        """Follow a corporate action that the book has applied, and return the cancels that it causes."""
        listing = self._by_name[action.instrument]
        events = self._catch_up(listing, action.observed_at) + listing.follow(action)
        self._clearing.note_position(listing.index)
        self._state.traded_at = max(self._state.traded_at, action.observed_at)
        self._follow_bookings(events, action.observed_at)
        self._review()
        self._review_equity()
        self._refresh(listing)
        return events

    def on_time(self, now: int) -> list[Event]:
        """Return the cancels and expiries that are known by `now`, in order of time, then payments and settlements."""
        due = {index: self._listings[index] for at, index in self._dues if at + self.latency_ns <= now}

        # A bar that is held back may fill an order, so it is matched before that order ends.
        is_released = self._state.fund_by <= now or any(listing.held.unfunded_bar for listing in due.values())
        events = self._release_purchases(now) if is_released else []

        ended = [
            (order.ends_at, order.arrival, order, listing)
            for listing in due.values()
            for order in listing.held.orders.values()
            if order.ends_at + self.latency_ns <= now and not order.awaits_row
        ]
        events += [event for _, _, order, listing in sorted(ended) for event in listing.end_on_time(order)]

        while self._state.carry_at <= now:
            if payments := self._carry.charge():
                events += payments
                self._review_equity()
            self._look_ahead()
        if self._state.judge_by <= now:
            events += self._judge(now)
        if self._state.check_by <= now:
            events += self._check_equity(now)
        if self._clearing.watched:
            self._review()
            expired = [index for index, (at, _) in self._clearing.watched.items() if at + self.latency_ns <= now]
            for index in expired:
                events += self._settle(self._listings[index], now)

        for listing in due.values():
            self._refresh(listing)
        return events

    def _settle(self, listing: Listing, now: int) -> list[Event]:
        """Close the position in a future that has expired, and end its orders."""
        events = []
        at = now
        known_at = now
        if listing.held.quantity:
            settlement = self._clearing.settle(listing.index, now)
            events.append(settlement)
            at = settlement.occurred_at
            known_at = settlement.observed_at

        events += [listing.end(order, at, known_at, None) for order in [*listing.held.orders.values()]]
        self._follow_bookings(events, now)
        self._review()
        self._review_equity()
        self._refresh(listing)
        return events


def _is_too_late(row: Moment, expires_at: int) -> bool:
    """Return whether a row is from after a future's expiry, or is an older bar than its last and arrives after it."""
    is_old_bar = row.kind == BAR and row.occurred_at < expires_at < row.observed_at
    return is_old_bar or expires_at <= min(row.starts_at, row.last_at - 1)
