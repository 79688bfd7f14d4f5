"""Makes the moves of `agents.exits.moves` when the price, the rule or the time calls for them.

Stops go straight to the orders agent. Exits and adds are proposed to risk, which passes every exit and checks an add
like any entry. All entries of a position share one stop price and one target price.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal, localcontext
from math import inf
from typing import Any

import numpy as np
from msgspec.structs import replace

from quorum.agents import features as f
from quorum.agents.agent import NEVER, Agent, Handler, Moves, State
from quorum.agents.exits.moves import ANY_PRICE, Add, Managed, Reduce, View, additions, reductions, resize, stop_moves
from quorum.agents.exits.orders import ManagedOrders
from quorum.agents.features import Features
from quorum.agents.own_rule import OwnRule
from quorum.agents.portfolio import Portfolio
from quorum.agents.risk.size import LEAST_MOVE_TICKS
from quorum.agents.rules.crossing import called_for
from quorum.agents.rules.money import CONTEXT, ZERO, divide, exact, plain
from quorum.agents.rules.order import NOT_RESTING, OTHER, SIGN, Order
from quorum.agents.rules.sizing import When, proposed_again
from quorum.agents.series.model_rule import ModelRule
from quorum.agents.strategy import MANUAL, RETRY_S, Strategy
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import ScheduleEnded, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.predictions import PositionPredicted

NO_LEVEL = (0.0, inf)
REFUSED_S = 60
"""Pause after the venue has refused a moved stop or a partial exit. It grows by as much with each refusal."""
NO_MORE_ADDS = "The rule wanted a larger position, but it already had `exits.max_adds` adds and stayed as it was."


class ExitsState(State, kw_only=True):
    """`due` is the next time limit, or the end of a pause."""

    positions: dict[str, Managed]
    levels: np.ndarray
    """float64[instruments, 2]: a position's side, and the signed price from which a row needs an answer."""
    proposed: list[float]
    """Fraction of the last proposed entry or add, by the instrument that has the signal."""
    has_warned: bool = False


class Exits(Agent[ExitsState]):
    """Manages open positions, whether or not the book is paused or halted."""

    name = "exits"
    by_instrument = ("levels", "proposed")

    def __init__(
        self,
        book: Book,
        features: Features,
        portfolio: Portfolio,
        orders: ManagedOrders,
        strategy: Strategy,
        rule: OwnRule | ModelRule | None,
    ) -> None:
        """This agent must handle each event after the agents in its arguments."""
        n = len(book.instruments)
        super().__init__(book, ExitsState(positions={}, levels=np.full((n, 2), NO_LEVEL), proposed=[1.0] * n))
        self._features, self._portfolio, self._orders, self._strategy = features, portfolio, orders, strategy
        self._settings, self._rule = book.exits, rule if book.exits.follow_rule else None

    def _moved(self, saved: ExitsState, moves: Moves) -> ExitsState:
        saved.positions = moves.indexed(saved.positions)
        return super()._moved(saved, moves)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the time, and for everything that changes a position or its orders."""
        return {
            TradeProposed: self.on_trade_proposed,
            TradeApproved: self.on_trade_approved,
            TradeRejected: self.on_trade_rejected,
            OrderFilled: self.on_order_filled,
            **dict.fromkeys((OrderRejected, OrderCanceled, OrderExpired), self.on_order_ended),
            **dict.fromkeys((OrderAccepted, PositionChanged, ScheduleEnded), self.on_progress),
            PositionPredicted: self.answer,
            ClockTicked: self.on_clock_ticked,
            BookChanged: self.on_book_changed,
        }

    # Prices and the rule

    def answer(self, event: Event, *, has_price: bool = False) -> list[Event]:
        """Make the moves that the rule calls for and, with `has_price`, those that the event's price has reached."""
        answers: list[Event] = []
        with localcontext(CONTEXT):
            for key, position in self.state.positions.items():
                is_priced = has_price and key == event.key and event.occurred_at >= position.opened_at
                if (is_priced or self._rule) and self._is_kept(position):
                    if is_priced and not position.atr:
                        position.atr = self._measured_atr(position.index)
                    view = self._view(position)
                    answers += self._make_moves(event, view, float(view.price) if is_priced else -inf)
                    answers += self._settle(event, position)
        return answers

    def _make_moves(self, cause: Event, view: View, price: float) -> Iterator[Event]:
        """Choose the tightest stop, and propose at most one trade. Levels are compared as floats, as a scan does."""
        position, settings = view.position, self._settings
        for move in list(stop_moves(view, settings)):
            if price >= float(move.at) and move.stop > position.stop:
                position.stop, position.stop_kind = move.stop, move.kind
        if trades := [trade for trade in self._trades(view) if price >= float(trade.at)]:
            trade, k = trades[-1], position.index
            if isinstance(trade, Reduce):
                yield from self._reduce(cause, position, trade)
            elif self.index_of.get(cause.key) == k or self._features.state.seen.item(k, f.SEEN_AT) >= cause.observed_at:
                yield from self._add(cause, view, trade)  # otherwise its price is old, and it waits for the next
        elif position.adds >= settings.max_adds and not self.state.has_warned and self._is_idle(position):
            self.state.has_warned = resize(view, settings) > ZERO
            if self.state.has_warned:
                yield self.emit(AlertRaised, cause, severity="info", text=NO_MORE_ADDS)

    def _trades(self, view: View) -> Iterator[Add | Reduce]:
        """Yield the trades that the working orders allow, the most urgent last."""
        if self._is_idle(view.position):
            yield from additions(view, self._settings)
        if all(order.role == "entry" for order in self._orders.under_way(view.position.index)):
            yield from reductions(view, self._settings)

    def _reduce(self, cause: Event, position: Managed, move: Reduce) -> Iterator[Event]:
        if move.kind == "scale_out":
            reason = f"the rule wants {move.reached:.0%} of a full position, down from {position.fraction:.0%}"
            position.fraction = exact(move.reached)
        else:
            reason = f"the position has gained {move.reached:g} ATRs"
            position.taken_atr, position.untaken, position.may_add = move.reached, ZERO, False
        if move.quantity:
            position.is_reducing = True
            yield self._propose(cause, position, 0, reason, exit_kind=move.kind, max_quantity=plain(move.quantity))
        else:
            key = self.book.instruments[position.index].id
            text = f"{key}: {reason}, but no profit is taken: the part or the rest would be too small to trade"
            yield self.emit(AlertRaised, cause, key, severity="info", text=text)

    def _add(self, cause: Event, view: View, move: Add) -> Iterator[Event]:
        """Propose an add if the strategy would enter now, were the book flat."""
        position, strategy = view.position, self._strategy
        position.added_at, why = view.price, "the price has moved in its favor"
        if move.at == ANY_PRICE:
            position.pauses["add"] = cause.observed_at + RETRY_S * NS_PER_S
            why = f"the rule wants {position.fraction + move.fraction:.0%} of a full position"
        lead, flat = self.listings[position.index][0], np.zeros_like(self._orders.state.heading)
        _, asked, side = called_for(lead, self._features.state.rows, strategy.state.signals, flat, strategy.rules)
        if side == position.side and not asked:
            target, stop = position.target_price, {}
            if position.stop != ANY_PRICE:
                stop = {"stop_price": float(abs(view.on_tick(position.stop))), "stop_distance": None}
            yield self._propose(
                cause,
                position,
                position.side,
                f"add {position.adds + 1} of at most {self._settings.max_adds}: {why}",
                adds=True,
                fraction=float(move.fraction),
                max_quantity=plain(view.in_proportion(move.fraction)),  # sized by risk, a near stop would make it huge
                target_price=float(target) if target and target > ZERO else None,
                target_distance=None,
                limit_price=None,
                **stop,
            )

    def _propose(self, cause: Event, position: Managed, side: int, reason: str, **terms: Any) -> Event:  # noqa: ANN401
        k = position.index
        key, draft = self.book.instruments[k].id, self._strategy.proposal(cause, self.listings[k][0], side, reason)
        return self.derive(replace(draft, key=key, instrument=key, price=self._price(position), **terms), cause)

    # Time and settings

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """End pauses, and close positions whose time is up. An exit that fails is proposed again after a bar."""
        now, answers = event.observed_at, list[Event]()
        for position in self.state.positions.values() if now >= self.state.due else ():
            position.pauses = {what: until for what, until in position.pauses.items() if until > now}
            if now >= self._ends_at(position):
                position.pauses["time_exit"] = now + self.book.features.bar_s * NS_PER_S
                position.may_add = False
                self._strategy.spend(self.listings[position.index][0], position.side)
                reason = f"the position has been open for {self._settings.max_hold_min} minutes"
                answers.append(self._propose(event, position, 0, reason, exit_kind="time_exit"))
            answers += self._settle(event, position)
        return answers

    def _ends_at(self, position: Managed) -> int:
        minutes = self._settings.max_hold_min
        if not minutes or "time_exit" in position.pauses or not self._is_kept(position):
            return NEVER
        return position.opened_at + minutes * NS_PER_MIN

    def on_book_changed(self, event: BookChanged) -> Iterator[Event]:
        """Apply the new settings. A position opened without `exits` is left alone: its first fill is unknown."""
        for key, k in self.index_of.items():
            if key in self.state.positions:
                yield from self._settle(event, self.state.positions[key])
            elif self._portfolio.quantity(k):
                text = f"{key}: `exits` applies from the next position on; the open one keeps its stop and target"
                yield self.emit(AlertRaised, event, key, severity="warning", text=text)

    # Proposals and orders

    def on_trade_proposed(self, event: TradeProposed) -> Iterable[Event]:
        """Note which fraction an entry stands for."""
        if event.target != "flat" and not event.request:
            self.state.proposed[self.lead_of[event.instrument]] = event.fraction or 1.0
        return ()

    def on_trade_approved(self, event: TradeApproved) -> Iterable[Event]:
        """Count an add, and note what it will contribute."""
        if event.adds_to and (position := self.state.positions.get(event.instrument)):
            position.adds += 1
            position.pauses.pop("add", None)
            position.fraction_per_unit = divide(exact(self.state.proposed[self.lead_of[event.key]]), event.quantity)
        return self.on_progress(event)

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """Add no more to a position once an add was refused for good, for instance by a person."""
        if event.adds and (position := self.state.positions.get(event.instrument)):
            position.may_add &= proposed_again(event.reason) is not When.NEW_GROUNDS
        return ()

    def on_order_filled(self, event: OrderFilled) -> Iterable[Event]:
        """Begin to manage a position that an entry has opened. Stop adding to one that is being closed."""
        order, positions = self._orders.known(event.order), self.state.positions
        if order is None:
            return ()
        with localcontext(CONTEXT):
            held = self._portfolio.quantity(order.index) * SIGN[order.side]
            opens = order.first_price and ZERO < held <= event.quantity
            if opens:
                positions[event.key] = self._opened(event, order)
            position = positions.get(event.key)
            if position and order.role == "entry" and held > ZERO:
                position.entries = list(dict.fromkeys((*position.entries, event.order)))
                position.largest = max(position.largest, held)
                position.fraction += position.fraction_per_unit * event.quantity
                if order.adds and (opens or position.is_stopped or position.is_leftover):
                    position.is_leftover, position.may_add = True, False
                    position.pauses.pop("leftover", None)
            elif position and order.protects in position.entries:
                position.is_stopped, position.may_add = True, False
                return self._orders.cancel_entries(
                    event, f"its {order.role} has traded", order.index, OTHER[order.side]
                )
            elif position and order.exit_kind == "time_exit" and self.book.strategy.mode != "advisory":
                # A vote may have come while the exit was under way.
                self._strategy.spend(self.lead_of[event.key], position.side)
        if opens and not positions[event.key].atr:
            text = f"{event.key}: the ATR is not measured yet; any exits and adds that count in ATRs wait for it"
            return (self.emit(AlertRaised, event, event.key, severity="info", text=text),)
        return ()

    def _measured_atr(self, index: int) -> Decimal:
        """Return the ATR, or 0 if it rests on too few bars or the price stands still."""
        row, tick = self._features.state.rows[self.listings[index][0]], float(self.book.instruments[index].tick_size)
        is_measured = row.item(f.BARS) >= self.book.features.atr and row.item(f.ATR) >= LEAST_MOVE_TICKS * tick
        return exact(row.item(f.ATR)) if is_measured else ZERO

    def _opened(self, fill: OrderFilled, entry: Order) -> Managed:
        side, stop = SIGN[entry.side], entry.trigger_of("stop")
        return Managed(
            index=entry.index,
            side=side,
            opened_at=min(fill.occurred_at, fill.observed_at),
            first_price=side * entry.first_price,
            added_at=side * entry.first_price,
            atr=self._measured_atr(entry.index),
            stop=ANY_PRICE if stop is None else side * max(stop, ZERO),
            target_price=entry.trigger_of("target"),
            fraction=exact(self.state.proposed[self.lead_of[fill.key]]),
        )

    def on_order_ended(self, event: OrderRejected | OrderCanceled | OrderExpired) -> Iterator[Event]:
        """Pause after the venue has not taken a moved stop or a partial exit."""
        order, position = self._orders.known(event.order), self.state.positions.get(event.key)
        if order and order.moves_to and not order.canceling and position and "stop" not in position.pauses:
            position.refusals += 1
            pause_s = position.refusals * REFUSED_S
            position.pauses["stop"] = event.observed_at + pause_s * NS_PER_S
            was_refused = type(event) is OrderRejected and event.reason != NOT_RESTING
            if position.refusals == 1 and order.replaces in self._orders.state.working and was_refused:
                text = f"{event.key}: the stop was not moved to {order.moves_to}; the old one stays until a retry works"
                yield self.emit(AlertRaised, event, event.key, severity="warning", text=text)
        elif order and order.role == "exit" and not order.closes_all and position and position.is_reducing:
            self._put_back(event, position, order)
        yield from self.on_progress(event)

    def _put_back(self, cause: Event, position: Managed, order: Order) -> None:
        """Make the rest of a partial exit due again after a pause, once the orders agent has given up on it."""
        with localcontext(CONTEXT):
            held = self._portfolio.quantity(position.index) * position.side
            if held <= order.left or any(each.role == "exit" for each in self._orders.under_way(position.index)):
                return
            if order.exit_kind == "scale_out":
                position.fraction = position.fraction * held / (held - order.left)
            else:
                position.untaken = order.left
        position.is_reducing = False
        position.failed_parts += 1
        position.pauses["part"] = cause.observed_at + position.failed_parts * REFUSED_S * NS_PER_S

    def on_progress(self, event: Event) -> Iterable[Event]:
        """Forget a position that is closed, or go on with it now that its orders have changed."""
        position = self.state.positions.get(event.key)
        if position is None:
            return ()
        if self._portfolio.quantity(position.index) * position.side > ZERO:
            return self._settle(event, position)
        del self.state.positions[event.key]
        self.state.levels[position.index] = NO_LEVEL
        self._reset_due(event)
        return ()

    def _settle(self, cause: Event, position: Managed) -> list[Event]:
        """Request the stops that are not where they should be, and set the next price and time to act on."""
        answers = self._close_leftover(cause, position)
        self._reset_due(cause)
        self.state.levels[position.index] = NO_LEVEL
        if answers or not self._is_kept(position):
            return answers
        with localcontext(CONTEXT):
            view = self._view(position)
            levels = [move.at for move in stop_moves(view, self._settings)] + [move.at for move in self._trades(view)]
            if not position.atr:
                levels.append(ANY_PRICE)  # any row may close the bar that measures it
            self.state.levels[position.index] = position.side, min(map(float, levels), default=inf)
            if position.stop_kind and "stop" not in position.pauses:
                price = plain(abs(view.on_tick(position.stop)))
                for entry in position.entries:
                    answers += self._orders.tighten(cause, entry, price, position.stop_kind)
        return answers

    def _close_leftover(self, cause: Event, position: Managed) -> list[Event]:
        """Close what an add has filled too late. An exit that fails is proposed again after a bar."""
        if not position.is_leftover or "leftover" in position.pauses or not self._is_kept(position):
            return []
        position.pauses["leftover"] = cause.observed_at + self.book.features.bar_s * NS_PER_S
        return [self._propose(cause, position, 0, "an add has filled after its position was stopped or closed")]

    def _reset_due(self, cause: Event) -> None:
        times = (at for each in self.state.positions.values() for at in (self._ends_at(each), *each.pauses.values()))
        self.state.due = max(min(times, default=NEVER), cause.observed_at)

    # A position as it is now

    def _is_kept(self, position: Managed) -> bool:
        """Return whether the book holds a position and is not leaving it."""
        k, side = position.index, position.side
        return self._orders.state.heading.item(k) == side and self._portfolio.quantity(k) * side > ZERO

    def _is_idle(self, position: Managed) -> bool:
        return not self._orders.under_way(position.index)

    def _price(self, position: Managed) -> float:
        return self._features.state.rows.item(position.index, f.PRICE) or abs(float(position.first_price))

    def _view(self, position: Managed) -> View:
        k, side = position.index, position.side
        instrument, held, lead = self.book.instruments[k], self._portfolio.state.positions[k], self.listings[k][0]
        fee = side * exact(self.book.venue.at(instrument.id).taker_bps) / Decimal(10_000)
        break_even = held.cost / abs(held.quantity) / instrument.multiplier * (1 + fee) / (1 - fee)
        wanted = self._rule.wanted(lead) if self._rule and not self._strategy.state.signals.item(lead, MANUAL) else None
        followed = wanted if wanted and wanted.position * side > 0.0 else None
        return View(position, instrument, abs(held.quantity), side * exact(self._price(position)), break_even, followed)
