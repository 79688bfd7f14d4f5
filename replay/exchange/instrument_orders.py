"""Fills an instrument's open orders as the price reaches them, along the assumed path through each bar or tick.

A bar does not show whether its high or its low came first. Where that matters, an entry gets the path of `likely_path`.
Otherwise both ways are tried, and the one that leaves the book with less at the bar's close counts.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from decimal import Decimal
from functools import partial
from math import inf
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.corporate_actions import DELISTED, NO_LOT_LEFT, price_after_split, quantity_after_split, restated
from quorum.ledger.money import ONE, ZERO, add, divide, exact, floor_to_step, multiply, plain, subtract, total
from quorum.ledger.order_states import NOT_RESTING
from quorum.ledger.triggers import level_of
from quorum.market.frame import BAR
from quorum.replay.exchange.bar_path import Stretch, Way, beyond, next_bar, shorter_way, ways
from quorum.replay.exchange.clearing import Clearing, spent_on
from quorum.replay.exchange.costs import FillTerms
from quorum.replay.exchange.likely_path import likely_way
from quorum.replay.exchange.market_rules import (
    EarlierData,
    Obstacle,
    day_offset_ns,
    in_units,
    is_locked,
    is_suspended,
    trading_day,
)
from quorum.replay.exchange.matching import (
    Hit,
    Prices,
    awaits_row,
    first_hit,
    is_limit_or_stop_entry,
    is_market_sale,
    match,
    meets_open,
    opening_ns,
    stays_marketable,
    would_lose,
)
from quorum.replay.exchange.quoted_bars import side_of
from quorum.replay.exchange.state import (
    BAR_VOLUME,
    CLOSE,
    HIGH,
    LOW,
    OPEN,
    RANGE,
    VOLUME,
    InstrumentAccount,
    Moment,
    SimulatedLot,
    Working,
)
from quorum.replay.exchange.trailing import depends_on_path, trailed
from quorum.replay.exchange.watch import UNBOUNDED
from quorum.runs.caveat import MANY_TIMES
from quorum.runs.excess_volume import excess_step
from quorum.schemas.base import Event, derived_id
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import (
    AT_LIMIT,
    NO_CASH,
    OPPOSED,
    PASSED,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    Side,
)
from quorum.schemas.fields import BAR_PRICES

STOPPED = "its stop or take-profit was reached"
CLOSED = "the position that it would add to was closed"
LIQUIDATED = "the position was liquidated"
NO_MARGIN = "no margin is left"
WOULD_TAKE = "the post-only order would have taken liquidity"
NOTHING_TO_CLOSE = "no position left to close"
BELOW_ZERO = "the price is below zero, where no notional bounds an entry"
Ending = type[OrderCanceled | OrderRejected]


class Sales(NamedTuple):
    """What an instrument's sales on a row bring in."""

    proceeds: Decimal
    """In the book's currency."""
    has_rest: bool
    """Whether a market sale has yet to fill after them."""


class Listing:
    """Matches one instrument's open orders against each bar or tick, and tracks its simulated position."""

    def __init__(self, index: int, clearing: Clearing) -> None:
        """Continue from the state of `clearing`."""
        self.index = index
        self.held = clearing.state.held[index]
        self._clearing = clearing
        self._costs = clearing.costs[index]
        self._instrument = clearing.book.instruments[index]
        self._book = clearing.book.name
        self._latency_ns = clearing.latency_ns
        self.calendar = clearing.calendars[index]
        self._is_contract = self._instrument.kind != "spot"
        self._fills_at_once = clearing.book.execution.at == "same_close"
        self._has_rules = bool(self._instrument.price_limits_pct) or not self._instrument.same_day_sale
        self._day_offset_ns = 0 if self._instrument.same_day_sale else day_offset_ns(self.calendar)
        self._traded: dict[Side, Decimal] = {}
        """Quantities that the book has bought and sold on the current row, if the venue caps them."""
        self.bounds: Prices = UNBOUNDED
        """Its row of the exchange's `watch.bounds`."""
        self.due = NEVER
        """When its next order or its contract ends by itself."""

    # Arrival

    def refusal(self, order: OrderRequested) -> str:
        """Return why the venue rejects an order, or an empty string if it accepts it."""
        held = self.held
        orders = held.orders
        if reason := self._costs.refusal(order, self._clearing.tape, self.index):
            return reason

        # A triggered order cannot be replaced, unless a rule of the market has kept it from filling.
        if order.replaces:
            old = orders.get(order.replaces)
            if not old or (old.triggered and not old.has_waited):
                return NOT_RESTING

        # An order that closes a position may arrive before that position, as long as it can still be opened.
        reduces_nothing = held.quantity <= ZERO if order.side == "sell" else held.quantity >= ZERO
        protects_nothing = reduces_nothing if order.exit_kind else order.protects not in held.lots
        if order.protects and protects_nothing:
            entry = orders.get(order.protects)
            may_fill = entry and entry.request.role == "entry"
            has_arrived = order.exit_kind or order.protects in self._clearing.state.known
            return "the entry that it protects holds no position" if has_arrived and not may_fill else ""
        if order.reduce_only and reduces_nothing:
            may_open = any(not other.reducing and other.request.side != order.side for other in orders.values())
            return "" if may_open else "no position to reduce"

        may_short = self._instrument.shortable or order.reduce_only
        if not may_short and order.side == "sell" and order.quantity > held.quantity:
            return f"not shortable: sells {order.quantity}, holds {max(held.quantity, ZERO)}"
        return ""

    def accept(self, request: OrderRequested, active_at: int) -> Working:
        """Add an order that arrives at `active_at`, and return it."""
        held = self.held
        state = self._clearing.state
        order = Working(
            request=request,
            arrival=state.accepted,
            active_at=active_at,
            ends_at=request.expires_at + 1 if request.expires_at else NEVER,
            open=request.quantity,
            reducing=request.reduce_only or (request.side == "sell" and not self._instrument.shortable),
            triggered=request.order_type == "market",
            is_dormant=request.protects != "" and request.protects not in held.lots,
            told_at=active_at + self._latency_ns,
        )
        held.orders[request.id] = order
        state.accepted += 1

        if request.auction:  # on bars, one for the close then arrives in the day's last bar, and meets its close
            order.active_at = max(active_at, request.place_from)

        # The book cannot know that the order which it replaces was triggered, so the new one inherits that.
        old = held.orders.get(request.replaces) if request.replaces else None
        if old:
            order.triggered = old.triggered
            order.has_waited = old.has_waited

        order.informed_at = request.observed_at if request.on_news else self._clearing.tape.priced_at()
        self._set_level(order, active_at)
        if request.expires_at:
            self.await_row(order)
        return order

    def _set_level(self, order: Working, at: int) -> None:
        """Set the price that an order waits for, unless that depends on an entry that holds nothing."""
        if order.request.order_type == "market":
            return
        lot = self.held.lots.get(order.request.protects)
        tick = self._instrument.at(at).tick_size
        if (level := level_of(order.request, lot.first_price if lot else None, tick)) is not None:
            order.level = float(level)

    def await_row(self, order: Working) -> None:
        """Set `order.awaits_row` if its cancel or expiry must wait for the next bar, which may have filled it first."""
        order.awaits_row = awaits_row(order, self._clearing.tape, self.index, self.calendar, self.held.orders.values())

    def follow(self, action: CorporateActionApplied) -> list[Event]:
        """Restate the position and the orders after a corporate action, and cancel those that cannot go on."""
        held = self.held
        at = action.observed_at
        self._clearing.record_action(self.index, action)
        if action.action == "delisting":
            return [self.end(order, at, at, DELISTED) for order in [*held.orders.values()]]

        seen = self._clearing.tape.read_one(self.index)
        seen.last_price *= action.factor
        seen.previous_close *= action.factor
        seen.last_spread *= action.factor

        events = list[Event]()
        if action.action == "split":
            held.bought = quantity_after_split(held.bought, action)
            held.lots = {
                id: SimulatedLot(price_after_split(price, action) or ZERO, quantity_after_split(quantity, action))
                for id, (price, quantity) in held.lots.items()
            }
            for order in [*held.orders.values()]:
                self._restate(order, action)
                if not order.open:
                    events.append(self.end(order, at, at, NO_LOT_LEFT))
        return events

    def _restate(self, order: Working, split: CorporateActionApplied) -> None:
        """Adjust an order's quantities and prices for a split."""
        old = order.request
        new, filled = restated(old, subtract(old.quantity, order.open), split)
        order.request = new
        order.open = plain(subtract(new.quantity, filled))
        order.level *= split.factor
        self._set_level(order, split.observed_at)

    # The path of a row

    def pass_row(self, moment: Moment) -> list[Event]:
        """Match the open orders against one bar or tick, and return the resulting events.

        Each order fills at most once.
        """
        events: list[Event] = []
        self._traded = self._traded_at_open(moment)
        self.held.traded_at_open = {}

        # A tick has only an open. A contract follows the rest of a bar even without orders, as it may be liquidated.
        opening = Stretch("open", moment.values[OPEN], moment.values[OPEN])
        met, arriving, ended = self._meeting(moment, opening, events)
        waiting = self._open(met, moment, opening, events)
        if moment.kind == BAR and (waiting or self._is_contract):
            # A bar does not time its extremes, so a limit order or stop entry that ends inside it meets only the open.
            waiting = [each for each in waiting if moment.last_at < each.ends_at or not is_limit_or_stop_entry(each)]
            self._pass_inside(waiting, moment, events)
        if moment.kind == BAR and (arriving or self._is_contract):
            arriving = self._close(waiting, arriving, moment, events)

        # The orders that are left come to rest, unless they have been marketable throughout.
        for order in waiting + arriving:
            if not order.is_dormant:
                order.is_taking = order.is_taking and stays_marketable(order, moment)
                order.may_take = order.is_taking
            if order.awaits_row and order.cancel_reason is None and is_limit_or_stop_entry(order):
                self.await_row(order)

        # The cancels and expiries that have waited for this row take effect, unless it has filled their orders.
        for order in ended:
            if order.request.id in self.held.orders:
                self._note_withdrawn(order, moment.starts_at, moment.occurred_at)
                events.append(self.expire(order, moment.observed_at))
        return events

    def pass_open(self, bar: Moment) -> list[Event]:
        """Fill market orders at a bar's open, and return the resulting events. Call `pass_row` once it has closed."""
        self._begin_open(bar)

        # What is left of a triggered stop is a market order too. If one of these orders reduces the position, the stops
        # and take-profits meet the open with it, because one that the open reaches may have been there first.
        met = self._meeting_open(bar)
        has_exit = any(each.triggered and each.reducing for each in met)
        orders = [each for each in met if each.triggered or (has_exit and not is_limit_or_stop_entry(each))]

        events: list[Event] = []
        self._open(orders, bar, Stretch("open", bar.values[OPEN], bar.values[OPEN]), events)
        return events

    def pass_whole_open(self, bar: Moment) -> list[Event]:
        """Do what `pass_open` does, for the resting orders too."""
        self._begin_open(bar)
        events: list[Event] = []
        opening = Stretch("open", bar.values[OPEN], bar.values[OPEN])
        met, _, _ = self._meeting(bar, opening, events)
        self._open(met, bar, opening, events)
        return events

    def _begin_open(self, bar: Moment) -> None:
        self._traded = self._traded_at_open(bar)
        self.held.traded_at_open = self._traded
        self.held.opened_at = bar.starts_at

    def _traded_at_open(self, bar: Moment) -> dict[Side, Decimal]:
        """Return what `pass_open` has traded in this bar. A bar after which no order is left is never matched."""
        return self.held.traded_at_open if self.held.opened_at == bar.starts_at else {}

    def fill_at_last_close(self, order: Working) -> list[Event]:
        """Fill a market order at the close of a bar that has only just ended, whatever its volume."""
        seen = self._clearing.tape.read_one(self.index)
        delay_ns = order.request.observed_at - seen.last_at
        has_just_ended = seen.source == BAR and delay_ns < opening_ns(seen.last_at, seen.next_at)
        if not has_just_ended:
            return []

        # The last bar is rebuilt with unlimited volume, as if all of it happened when the order arrives.
        at = order.active_at
        values = [*seen.last_bar, seen.last_price, inf, float(seen.next_at - seen.last_at)]
        spreads = (seen.last_spread,) * BAR_PRICES if seen.last_spread else ()
        bar = Moment(BAR, values, at, at, at, at, is_coarse=False, may_gap=False, spreads=spreads)
        price = side_of(bar, buys=order.request.side == "buy").values[CLOSE]
        hit = Hit(price, "close", half_spread=price - seen.last_price)

        events = list[Event]()
        self._traded = {}
        self._trade(order, hit, bar, (at, at + self._latency_ns), events, ignores_volume=True)
        return events

    def end_on_time(self, order: Working) -> list[Event]:
        """End an order whose cancel or expiry is due, and return that event.

        Return an empty list, and keep the order, if the coming bar may show that it filled first.
        """
        seen = self._clearing.tape.read_one(self.index) if is_limit_or_stop_entry(order) else None
        if seen and seen.source == BAR:
            if order.cancel_reason is None:
                self.await_row(order)  # when it arrived, the bar of its expiry was not known
            if order.awaits_row:
                return []
            self._note_withdrawn(order, *next_bar(seen, self.calendar))
        return [self.expire(order)]

    def _note_withdrawn(self, order: Working, starts_at: int, ends_at: int) -> None:
        """Remember an entry that has rested from the open of the bar between these times until well inside it."""
        is_inside = starts_at + opening_ns(starts_at, ends_at) < order.ends_at < ends_at
        if is_inside and not order.reducing and is_limit_or_stop_entry(order) and meets_open(order, starts_at, ends_at):
            self.held.withdrawn += (order,)

    def count_avoided(self, bar: Moment) -> None:
        """Add to `avoided_loss` what entry orders that ended in this bar would have lost by its close, if filled."""
        withdrawn = self.held.withdrawn
        self.held.withdrawn = ()
        if bar.kind != BAR:
            return

        first, high, low, close = bar.values[:4]
        stretches = Stretch("open", first, first), Stretch("inside", first, low), Stretch("inside", first, high)
        for order in withdrawn:
            hits = [hit for stretch in stretches if (hit := match(order, bar, stretch))]
            if hits and bar.starts_at < order.ends_at:
                price = hits[0].price
                loss = price - close if order.request.side == "buy" else close - price
                self.held.avoided_loss += self._in_money(order.open, max(loss, 0.0))

    def trades_before(self, bar: Moment, price: float) -> bool:
        """Return whether any open order would fill at a bar's open, or as the price moves from there to `price`."""
        first = bar.values[OPEN]
        waiting = self._meeting_open(bar)
        stretches = Stretch("open", first, first), Stretch("inside", first, price)
        return price != first and any(first_hit(waiting, bar, stretch, {}) for stretch in stretches)

    def _meeting_open(self, bar: Moment) -> list[Working]:
        """Return the orders that a bar's open may fill."""
        early = (each for each in self.held.orders.values() if meets_open(each, bar.starts_at, bar.occurred_at))
        return [each for each in early if _is_active(each, bar, from_open=True)]

    def _meeting(self, moment: Moment, opening: Stretch, events: list[Event]) -> tuple[list[Working], ...]:
        """Return the orders that meet a row from its start, those that arrive in it, and those that end with it.

        A post-only order that is marketable is rejected instead. Inside a bar, the open stands for the price then.
        """
        waiting = []
        arriving = []
        ended = []
        for order in [*self.held.orders.values()]:
            is_waiting = meets_open(order, moment.starts_at, moment.occurred_at)
            if order.awaits_row and order.ends_at <= moment.occurred_at:
                ended.append(order)
            if not _is_active(order, moment, from_open=is_waiting):
                continue

            post_only_hit = match(order, moment, opening) if order.request.post_only else None
            if post_only_hit and post_only_hit.liquidity == "taker":
                events.append(self.end(order, order.active_at, moment.observed_at, WOULD_TAKE, OrderRejected))
            elif is_waiting:
                waiting.append(order)
            else:
                arriving.append(order)
        return waiting, arriving, ended

    def _open(self, orders: list[Working], moment: Moment, opening: Stretch, events: list[Event]) -> list[Working]:
        """Trade at a row's first price, and return the orders left."""
        waiting: list[Working] = []
        late: list[Working] = []
        for order in orders:
            if order.active_at > moment.starts_at:
                late.append(order)
            else:
                waiting.append(order)

        # An order that came just after the open joins once all earlier ones have traded, unless they have ended it.
        at = moment.starts_at
        for order in sorted(late, key=attrgetter("active_at")):
            if order.active_at > at:
                self._follow(waiting, moment, opening, events)
                at = order.active_at
            if order.request.id in self.held.orders:
                waiting.append(order)
        self._follow(waiting, moment, opening, events)
        return waiting

    def _close(
        self, waiting: list[Working], arriving: list[Working], bar: Moment, events: list[Event]
    ) -> list[Working]:
        """Trade the orders that have arrived inside a bar at its close, and return those left."""
        closing = Stretch("close", bar.values[CLOSE], bar.values[CLOSE])
        arriving = [each for each in arriving if each.request.id in self.held.orders]
        self._follow(arriving, bar, closing, events)
        if self._is_contract:
            events += self._liquidate(waiting, bar, closing, is_last=True)
        return arriving

    def _pass_inside(self, waiting: list[Working], bar: Moment, events: list[Event]) -> None:
        """Trade between a bar's open and its close. Append to `events`."""
        self._trail(waiting, bar.values[OPEN])

        # If the way decides whether a trailing stop is hit, the shorter way counts.
        is_guess = any(depends_on_path(order, lot, bar) for order, lot in self._trailing(waiting))
        self.held.guessed_trails += is_guess
        way = shorter_way(bar) if is_guess else self._choose_way(waiting, bar)
        self._follow_way(waiting, bar, way, events)

        # The trailing stops return to their stated levels. After the bar, it is up to the book to move them.
        for order, _ in self._trailing(waiting):
            self._set_level(order, bar.occurred_at)

    def _follow_way(self, waiting: list[Working], bar: Moment, way: Way, events: list[Event]) -> None:
        for stretch in way:
            self._trail(waiting, stretch.start)
            self._follow(waiting, bar, stretch, events)

    def _trail(self, orders: list[Working], price: float) -> None:
        for order, lot in self._trailing(orders):
            order.level = trailed(order, lot, price)

    def _trailing(self, orders: list[Working]) -> list[tuple[Working, SimulatedLot]]:
        """Return the stops that follow ticks, each with the lot that it protects."""
        lots = self.held.lots
        return [(order, lot) for order in orders if order.request.trails and (lot := lots.get(order.request.protects))]

    def _choose_way(self, orders: list[Working], bar: Moment) -> Way:
        """Return the way through a bar, and count it if it is a guess; nothing if no way can change anything."""
        first, high, low = bar.values[:3]
        hit_below = first_hit(orders, bar, Stretch("inside", first, low), {})
        hit_above = first_hit(orders, bar, Stretch("inside", first, high), {})
        may_be_liquidated = self._is_contract and self.held.quantity
        if not (hit_below or hit_above or may_be_liquidated):
            return ()

        # Of two equal ways, the one that starts against the position counts.
        low_first, high_first = ways(bar)
        against = high_first if self.held.quantity < ZERO else low_first
        in_favor = low_first if self.held.quantity < ZERO else high_first

        # The way matters only if two things can happen: a hit on each side, or a hit together with a liquidation or
        # with an order that depends on another.
        may_cascade = self._is_contract or any(order.is_dormant or order.request.is_stop_entry for order in orders)
        way_matters = (hit_below and hit_above) or (may_cascade and (hit_below or hit_above))
        if not way_matters:
            return against

        values = {way: self._try_way(orders, bar, way) for way in (against, in_favor)}
        likely = likely_way(self.held, orders, bar, self._costs)
        chosen = likely or min(values, key=values.__getitem__)
        if chosen not in values:
            values[chosen] = self._try_way(orders, bar, chosen)
        self._note_guess(values[chosen], min(values.values()), max(values.values()))
        return chosen

    def _note_guess(self, chosen: Decimal, worst: Decimal, best: Decimal) -> None:
        """Count a bar whose ways leave the book with different values, and what the others would have changed."""
        if worst < best:
            rate = float(self._clearing.rate(self.index))
            self.held.guessed_bars += 1
            self.held.worst_paths_loss += float(subtract(chosen, worst)) * rate
            self.held.best_paths_gain += float(subtract(best, chosen)) * rate

    def _try_way(self, orders: list[Working], bar: Moment, way: Way) -> Decimal:
        """Follow a way with a copy of the state, and return the position's value at the close less what it spent."""
        events: list[Event] = []
        with self._on_copy() as trial:
            self._follow_way([trial.orders[order.request.id] for order in orders], bar, way, events)
        unit = multiply(exact(bar.values[CLOSE]), self._instrument.multiplier)
        spent = total(spent_on(each, self._instrument.multiplier) for each in events if type(each) is OrderFilled)
        return subtract(multiply(trial.quantity, unit), spent)

    def try_sales(self, row: Moment, part: Callable[[Listing, Moment], list[Event]]) -> Sales:
        """Return what a part of a row would sell if the purchases that may not borrow were left out."""
        with self._on_copy() as trial:
            trial.orders = {key: order for key, order in trial.orders.items() if order.request.max_cost is None}
            events = part(self, in_units(self._instrument, row) if self._instrument.volume == "notional" else row)
        sales = (each for each in events if type(each) is OrderFilled and each.side == "sell")
        spent = total(multiply(spent_on(each, self._instrument.multiplier), each.rate or ONE) for each in sales)
        return Sales(spent.copy_negate(), has_rest=any(map(is_market_sale, trial.orders.values())))

    @contextmanager
    def _on_copy(self) -> Iterator[InstrumentAccount]:
        """Trade on a copy of the instrument's account, and forget all of it afterwards."""
        state = self._clearing.state
        kept = self.held, self._traded, state.net_outflow, state.foreign_cash, state.late_trades

        trial = replace(self.held, orders={key: replace(order) for key, order in self.held.orders.items()})
        trial.lots = dict(trial.lots)
        trial.traded_at_open = dict(trial.traded_at_open)
        self.held = trial
        state.held[self.index] = trial
        self._traded = dict(self._traded)
        try:
            yield trial
        finally:
            self.held, self._traded, state.net_outflow, state.foreign_cash, state.late_trades = kept
            state.held[self.index] = self.held

    def _follow(self, waiting: list[Working], moment: Moment, stretch: Stretch, events: list[Event]) -> None:
        """Trade the orders that a stretch reaches, nearest first, and take them from `waiting`. Append to `events`."""
        entered: dict[str, float] = {}
        while waiting and (found := first_hit(waiting, moment, stretch, entered)):
            order, hit = found

            # A liquidation on the way to the order's price comes first, and may end the order.
            if self._is_contract:
                reached = stretch.end if stretch.start == stretch.end else self._midpoint_reached(hit)
                events += self._liquidate(waiting, moment, Stretch(stretch.phase, stretch.start, reached))
                if order.request.id not in self.held.orders:
                    continue

            if not self._comes_to_rest(order, hit, moment):
                waiting.remove(order)
                self._reach(order, hit, moment, events)
                # A stop entry fills beyond its trigger. The prices in between came before its position, so they count
                # for all orders but its own stop and take-profit.
                if hit.worst is not None and order.request.role == "entry":
                    entered[order.request.id] = self._midpoint_reached(hit)

            if stretch.phase == "inside":
                stretch = Stretch(stretch.phase, hit.price - hit.half_spread, stretch.end, stretch.extreme)
            elif stretch.phase == "close" and hit.liquidity == "maker":
                # A limit that arrived inside the bar may have filled before the extreme, so its stop must meet that.
                protective = [each for each in waiting if each.request.protects == order.request.id]
                waiting[:] = [each for each in waiting if each not in protective]
                self._follow(protective, moment, beyond(moment, hit.price - hit.half_spread), events)
            waiting[:] = [each for each in waiting if each.request.id in self.held.orders]  # it may have ended others

        if self._is_contract:
            events += self._liquidate(waiting, moment, stretch)

    def _midpoint_reached(self, hit: Hit) -> float:
        """Return how far a row's path has come when an order fills."""
        return float(self._costs.reached(hit)) - hit.half_spread

    def _liquidate(
        self, waiting: list[Working], moment: Moment, stretch: Stretch, *, is_last: bool = False
    ) -> list[Event]:
        """Liquidate the position if a stretch goes that far, and take the entries that end with it from `waiting`."""
        if events := self._clearing.liquidate(self.index, moment, stretch, is_last=is_last):
            events = self.without_entries(events[0])
            waiting[:] = [each for each in waiting if each.request.id in self.held.orders]
        return events

    def without_entries(self, liquidation: Event) -> list[Event]:
        """Cancel the open entries at a liquidation, and return those cancels followed by the liquidation."""
        at = liquidation.occurred_at
        known_at = liquidation.observed_at
        cancels = [
            self.end(order, max(at, order.active_at), known_at, LIQUIDATED)
            for order in [*self.held.orders.values()]
            if not order.reducing and order.active_at <= known_at
        ]
        return [*cancels, liquidation]

    # One order

    def _is_opposed(self, request: OrderRequested) -> bool:
        """Return whether an order is a stop entry against the position that is still held."""
        held = self.held.quantity
        return request.is_stop_entry and (held < ZERO if request.side == "buy" else held > ZERO)

    def _comes_to_rest(self, order: Working, hit: Hit, moment: Moment) -> bool:
        """Turn a stop entry with a limit into a limit order. Return whether it has to be matched anew."""
        request = order.request
        limit = request.limit_price
        if limit is None or not request.is_stop_entry or self._is_opposed(request):
            return False

        order.request = replace(request, order_type="limit", trigger_price=None)
        order.level = float(limit)
        if moment.kind != BAR:
            order.active_at = moment.occurred_at

        # It fills at once only if the price beyond its trigger is still within its limit.
        price = self._costs.reached(hit)
        order.is_taking = price <= limit if request.side == "buy" else price >= limit
        order.may_take = order.is_taking
        return not order.may_take

    def _reach(self, order: Working, hit: Hit, moment: Moment, events: list[Event]) -> None:
        """Trigger and fill an order that the price has reached. Append to `events`."""
        request = order.request
        was_taking = order.is_taking
        is_limit = request.order_type == "limit"
        takes = is_limit and (was_taking or hit.liquidity == "taker")
        order.is_taking = takes and stays_marketable(order, moment)
        order.may_take = order.is_taking
        if was_taking and moment.is_coarse:  # if there are quotes, it takes only from them
            return

        # A hit on the way to a bar's close is reported like one at its open, so the book learns of it before it sees
        # that close. Otherwise marks and breakers would value a position at a price that it never had.
        at = _time_of(order, hit, moment)
        sent_at = at if hit.phase == "close" else moment.starts_at
        observed_at = max(at, sent_at + self._latency_ns, moment.observed_at, self.held.known_at)

        # A stop or take-profit cancels the unfilled rest of its entry.
        entry = self.held.orders.get(request.protects) if request.protects else None
        if entry and moment.last_at < entry.ends_at:
            events.append(self.end(entry, at, observed_at, STOPPED))
        if self._is_opposed(request):
            events.append(self.end(order, at, observed_at, OPPOSED))
            return

        triggers = not (is_limit or order.triggered)
        if triggers:
            order.triggered = True
            if moment.kind != BAR:  # a tick that is older than the trigger shows prices that are gone
                order.active_at = at
        if is_limit or not moment.is_coarse:  # a trade can trigger an order, but if there are quotes, only they fill it
            self._trade(order, hit, moment, (at, observed_at), events)
        if triggers and order.open:
            self.await_row(order)

    def _trade(
        self,
        order: Working,
        hit: Hit,
        moment: Moment,
        times: tuple[int, int],
        events: list[Event],
        *,
        ignores_volume: bool = False,
    ) -> None:
        """Fill an order at one price, up to the book's share of the row's volume. Append to `events`."""
        request = order.request
        at, observed_at = times
        price = self._costs.price(order, hit, moment, at)

        # What the position, the order's own limits or the cash do not allow is canceled.
        allowed, reason = self._allowed(order, hit, moment, price)
        quantity = self._paid_for(order, hit, moment, price, allowed)
        if quantity < allowed and not self._clearing.is_selling:  # otherwise the rest waits for that sale
            allowed = quantity
            reason = NO_CASH

        # What the market's rules or its volume do not allow stays open. A bar without volume may be a suspension.
        is_bar = moment.kind == BAR
        may_wait = self._has_rules or (is_bar and not moment.values[BAR_VOLUME])
        if may_wait and quantity:
            quantity = self._permitted(order, hit, moment, quantity)
        if quantity and self._costs.share and not ignores_volume:
            quantity = self._take_volume(quantity, request.side, moment)
        elif is_bar and 0 < moment.values[BAR_VOLUME] < 10 * float(quantity) and self._instrument.has_volume:
            self._note_large_fill(quantity, moment)

        if quantity:
            notional = multiply(multiply(price, quantity), self._instrument.multiplier)
            deal = FillTerms(request.side, quantity, notional, hit.liquidity, moment.is_quoted)
            fill = self._fill(order, hit, deal, price, moment, times)
            if not self._instrument.same_day_sale and request.side == "buy":
                self._note_purchase(quantity, self._day_of(hit, moment))
            events += self._with_cancels(request, fill, moment) if is_bar else (fill,)
            is_estimate = is_bar and (hit.worst is not None or order.active_at > moment.starts_at)
            if is_estimate:
                self.held.doubt += self._in_money(quantity, self._costs.doubt(order, hit, moment, at))

        if not order.open:
            del self.held.orders[request.id]
        elif quantity == allowed and not order.is_dormant:
            events.append(self.end(order, at, observed_at, reason))

    def _paid_for(self, order: Working, hit: Hit, moment: Moment, price: Decimal, wanted: Decimal) -> Decimal:
        """Return the part of a purchase that its share of the cash pays for; all of an order without a `max_cost`."""
        if order.request.max_cost is None or not wanted:
            return wanted

        clearing = self._clearing
        cost_of = partial(self._costs.cost, order, price=price, hit=hit, row=moment)
        rate = clearing.rate_of_fill(self.index, price, _time_of(order, hit, moment)) or ONE
        cash = divide(clearing.spendable(moment, at_open=hit.phase == "open"), rate)

        if clearing.funded_share < ONE:
            cash = min(cash, multiply(cost_of(wanted), clearing.funded_share))
        if self._fills_at_once and hit.phase == "close":  # the purchases that follow it have not arrived yet
            cash = min(cash, order.request.max_cost)
        return self._costs.affordable(wanted, price, cash, cost_of)

    def cost_in(self, order: Working, row: Moment, most: Decimal) -> Decimal:
        """Return what up to `most` of a purchase would cost on a row if cash were no limit, in the book's currency."""
        first = row.values[OPEN]
        from_open = meets_open(order, row.starts_at, row.occurred_at)
        stretches = [Stretch("open", first, first)] if from_open else []
        if row.kind == BAR and from_open:
            stretches += [Stretch("inside", first, row.values[LOW]), Stretch("inside", first, row.values[HIGH])]
        elif row.kind == BAR:
            stretches += [Stretch("close", row.values[CLOSE], row.values[CLOSE])]

        hits = (match(order, row, stretch) for stretch in stretches)
        hit = next(filter(None, hits), None)
        if hit is None or not _is_active(order, row, from_open=from_open):
            return ZERO

        price = self._costs.price(order, hit, row, row.occurred_at)
        allowed, _ = self._allowed(order, hit, row, price)
        quantity = min(allowed, most)
        cost = self._costs.cost(order, quantity, price, hit, row) if quantity else ZERO
        return multiply(cost, self._clearing.rate_of_fill(self.index, price, _time_of(order, hit, row)) or ONE)

    def _permitted(self, order: Working, hit: Hit, moment: Moment, wanted: Decimal) -> Decimal:
        """Return the part of a quantity that the market's rules let an order trade now. The rest waits."""
        held = self.held
        side = order.request.side
        seen = self._clearing.tape.read_one(self.index)
        history = EarlierData(seen.previous_close, bool(seen.bars_have & VOLUME), bool(seen.bars_have & RANGE))

        obstacle: Obstacle
        if is_suspended(self._instrument, moment, history):
            most = ZERO
            obstacle = "suspension"
        elif is_locked(self._instrument, moment, history, side, at_close=hit.phase == "close"):
            most = ZERO
            obstacle = "price_limit"
        elif side == "sell" and held.bought and self._day_of(hit, moment) <= held.bought_on:
            most = plain(max(subtract(held.quantity, held.bought), ZERO))
            obstacle = "same_day_sale"
        else:
            return wanted

        # The run's warnings count each order once, by its first obstacle.
        if most < wanted and not order.has_waited:
            order.has_waited = True
            held.waits = held.waits | {obstacle: held.waits.get(obstacle, 0) + 1}
            held.first_at = {obstacle: moment.last_at} | held.first_at
        return min(wanted, most)

    def _day_of(self, hit: Hit, moment: Moment) -> int:
        return trading_day(moment, self._day_offset_ns, at_open=hit.phase == "open")

    def _note_purchase(self, quantity: Decimal, day: int) -> None:
        """Add a booked purchase to what cannot be sold on its day, except the part that has covered a short."""
        held = self.held
        bought = quantity if day > held.bought_on else add(held.bought, quantity)
        held.bought = min(bought, max(held.quantity, ZERO))
        held.bought_on = max(day, held.bought_on)

    def _note_large_fill(self, quantity: Decimal, bar: Moment) -> None:
        """Count a fill of more than a tenth of its bar's volume, for the run's caveats."""
        self.held.outsized += 1
        self.held.first_at = {"outsized": bar.last_at} | self.held.first_at
        step = excess_step(float(quantity) / bar.values[BAR_VOLUME])
        self.held.excess_steps = self.held.excess_steps | {step: self.held.excess_steps.get(step, 0) + 1}
        if not self._costs.share and float(quantity) > MANY_TIMES * bar.values[BAR_VOLUME]:
            self.held.beyond_volume += 1

    def _take_volume(self, wanted: Decimal, side: Side, moment: Moment) -> Decimal:
        """Return the part of a quantity that the book's share of a row still has room for, and count it as traded."""
        traded = self._traded.get(side, ZERO)
        quantity = self._costs.capped(wanted, side, moment, traded)
        self._traded[side] = add(traded, quantity)
        return quantity

    def _with_cancels(self, request: OrderRequested, fill: Event, bar: Moment) -> list[Event]:
        """Return a fill, and cancel the resting entries that the book cancels as soon as it learns of that fill.

        On ticks that takes two latencies. On bars it would take until the close, and they could trade meanwhile.
        """
        has_closed = not self.held.quantity and (request.protects or request.exit_kind == "limit_exit")
        if not (has_closed or request.is_stop_entry):
            return [fill]

        cancels = [
            self.end(other, fill.occurred_at, fill.observed_at, CLOSED if has_closed else OPPOSED)
            for other in [*self.held.orders.values()]
            if other.request.role == "entry" and other.request.side != request.side
            if other.request.is_stop_entry or (has_closed and other.request.order_type == "limit")
            if meets_open(other, bar.starts_at, bar.occurred_at) and fill.occurred_at < other.ends_at
        ]

        # The cancels precede a closing fill, so that the book sends no exit for what they might have bought.
        return [*cancels, fill] if has_closed else [fill, *cancels]

    def _in_money(self, quantity: Decimal, per_unit: float) -> float:
        return per_unit * float(quantity) * float(self._instrument.multiplier) * float(self._clearing.rate(self.index))

    def _allowed(self, order: Working, hit: Hit, moment: Moment, price: Decimal) -> tuple[Decimal, str]:
        """Return how much of an order the position and its own limits allow, and why the rest, if any, is canceled."""
        request = order.request
        instrument = self._instrument
        closable = self.held.quantity if request.side == "sell" else self.held.quantity.copy_negate()

        if not order.reducing:
            if price < ZERO:
                return ZERO, BELOW_ZERO
            if self._is_contract and self._clearing.lacks_margin(self.index, order.open, price):
                return ZERO, NO_MARGIN
            for protective in self.held.orders.values():
                is_own = protective.request.protects == request.id and protective.level
                if is_own and would_lose(order, protective, hit, moment, float(price)):
                    return ZERO, PASSED
            if request.max_notional is None:
                return order.open, ""

            # The position on the order's side counts against `max_notional`, or what the order has filled if that is
            # more. Both are negative here.
            unit = multiply(price, instrument.multiplier)
            max_position = floor_to_step(divide(request.max_notional, unit), instrument.lot_size)
            minus_filled = subtract(order.open, request.quantity)
            left = add(max_position, min(minus_filled, closable))
        elif request.protects:  # a stop or take-profit closes only what is left of its own entry
            lot = self.held.lots.get(request.protects)
            left = min(closable, lot.quantity) if lot else ZERO
        else:
            left = closable

        if order.open < left:
            allowed = order.open
        elif left > ZERO:
            allowed = plain(left)
        else:
            allowed = ZERO
        return allowed, NOTHING_TO_CLOSE if order.reducing else AT_LIMIT

    def _priced_at(self, row: Moment, at: int) -> int | None:
        """Return the end of a bar that has only a close, if a fill at `at` comes before it."""
        if row.kind != BAR or row.values[HIGH] > row.values[LOW] or at >= row.occurred_at:
            return None
        return None if self._clearing.tape.read_one(self.index).bars_have & RANGE else row.occurred_at

    def _fill(
        self, order: Working, hit: Hit, deal: FillTerms, price: Decimal, row: Moment, times: tuple[int, int]
    ) -> Event:
        """Book a fill and return its event."""
        at, observed_at = times
        request = order.request
        price = plain(price)
        quantity = deal.quantity
        fee = self._costs.fee_of_fill(order, deal, at)
        order.open = ZERO if quantity == order.open else plain(subtract(order.open, quantity))
        if observed_at > order.told_at:  # noqa: PLR1730 # `max` costs five times as much
            order.told_at = observed_at

        fill = OrderFilled(
            id=derived_id(request.id, "exchange", order.answers),
            key=request.instrument,
            occurred_at=at,
            observed_at=order.told_at,
            book=self._book,
            cause=request.id,
            order=request.id,
            side=request.side,
            quantity=quantity,
            price=price,
            fee=fee,
            leaves_quantity=order.open,
            liquidity=deal.liquidity,
            market_price=plain(self._costs.reached(hit)),
            rate=self._clearing.rate_of_fill(self.index, price, at),
            priced_at=self._priced_at(row, at),
        )
        order.answers += 1

        # A purchase that may not borrow keeps its cash, or one at an earlier open could spend it again.
        is_late = hit.phase != "open" and request.max_cost is None
        self._clearing.record(self.index, fill, deal.notional, request.protects, is_late=is_late)

        # Once an entry holds something, its stop and its take-profit are active.
        if request.id in self.held.lots:
            for protective in self.held.orders.values():
                if protective.is_dormant and protective.request.protects == request.id:
                    protective.is_dormant = False
                    protective.active_at = max(protective.active_at, at)
                    if not protective.level:
                        self._set_level(protective, at)
        return fill

    def expire(self, order: Working, known_at: int = 0) -> Event:
        """End an order at its `ends_at`. The event is observed no earlier than `known_at`."""
        return self.end(order, order.ends_at, max(order.ends_at + self._latency_ns, known_at), order.cancel_reason)

    def end(self, order: Working, at: int, observed_at: int, reason: str | None, kind: Ending = OrderCanceled) -> Event:
        """Remove an order and return its final event: of type `kind`, or an expiry if `reason` is None.

        The event occurs at `at`. It is observed at `observed_at`, but no earlier than the order's previous event.
        """
        del self.held.orders[order.request.id]
        return ending(kind, order.request, order.answers, self._book, (at, max(observed_at, order.told_at)), reason)


def _time_of(order: Working, hit: Hit, moment: Moment) -> int:
    """Return the time that a fill carries: when the order has met the open, or else the end of the row.

    It is never before the order's arrival, even at a late price.
    """
    return max(moment.starts_at if hit.phase == "open" else moment.occurred_at, order.active_at)


def _is_active(order: Working, moment: Moment, *, from_open: bool) -> bool:
    """Return whether an order is active at a row's last instant, or at its open if the open may fill the order."""
    meets_at = max(moment.starts_at, order.active_at) if from_open and order.awaits_row else moment.last_at
    return order.active_at <= meets_at < order.ends_at


def ending(
    kind: Ending, request: OrderRequested, number: int, book: str, times: tuple[int, int], reason: str | None
) -> Event:
    """Build an order's `number`-th and final event: a cancel or a rejection (`kind`), or without a reason an expiry."""
    id = derived_id(request.id, "exchange", number)
    key = request.instrument
    order = request.id
    at, seen_at = times
    if reason is None:
        return OrderExpired(id=id, key=key, occurred_at=at, observed_at=seen_at, book=book, cause=order, order=order)
    return kind(id=id, key=key, occurred_at=at, observed_at=seen_at, book=book, cause=order, order=order, reason=reason)
