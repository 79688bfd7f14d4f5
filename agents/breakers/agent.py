"""Measures the breakers that every book has, and resets all breakers when their time is up or an operator says so.

Drawdown and daily loss are checked against equity at every price, flash moves at every closed bar. Losing trades and
failed votes in a row are counted from events. Another flash move, losing streak or model outage extends its breaker. A
broken invariant also trips a breaker, and so does a backlog, because all data is old until the book has caught up.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from math import inf

import msgspec
import numpy as np

from quorum.agents.agent import NEVER, Handler
from quorum.agents.breakers.board import Board, BreakersState, Trip, midnight_after
from quorum.agents.memory.trip import OpenTrade
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.invariants import broken_by, implausible, misadjusted
from quorum.agents.rules.kernels import Specialized
from quorum.agents.rules.limits import equity_of, fall_pct, losses
from quorum.agents.rules.money import ZERO, subtract
from quorum.agents.rules.records import DAILY_LOSS, DAY_START, DRAWDOWN, FLASH_MOVE, PEAK, Limits
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BacklogFound, BookResumed, ClockTicked
from quorum.schemas.events.decisions import (
    Breaker,
    ConsensusFailed,
    ConsensusReached,
    RuleFailed,
)
from quorum.schemas.events.execution import Booking, OrderFilled, PositionAdjusted
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged


class Breakers(Board):
    """Trips and resets the circuit breakers."""

    name = "breakers"
    by_instrument = ("prices", "trades")

    def __init__(self, book: Book, portfolio: Portfolio, orders: Orders) -> None:
        """`portfolio` provides the accounts, `orders` the order behind each fill."""
        n = len(book.instruments)
        state = BreakersState(
            prices=np.zeros(n),
            marks=np.full(2, float(book.cash)),
            trades=[OpenTrade() for _ in range(n)],
        )
        super().__init__(book, state)
        self._portfolio, self._orders = portfolio, orders
        self._ticks = [float(instrument.tick_size) for instrument in book.instruments]
        self._losses = Specialized(losses)
        rules = book.breakers
        self._limits = Limits(
            drawdown=rules.max_drawdown_pct or inf,
            daily_loss=rules.max_daily_loss_pct or inf,
            move=rules.flash_move_pct or inf,
        )
        self.limits = np.array(self._limits, np.float64)
        self.tripped = np.zeros(2, np.int64)
        """Times until which the drawdown and the daily loss breaker are open; 0 if closed."""
        self.day_at = NEVER
        """Start of the next day if a scan can begin it (the book is marked then, nothing else is due), else NEVER."""
        self._flags()

    def _flags(self) -> None:
        """Write the open breakers in the form that the kernels read."""
        self.tripped[:] = self._open_until("drawdown"), self._open_until("daily_loss")

    def _open_until(self, rule: Breaker) -> int:
        """Return the time until which breaches are ignored: 0 if the breaker is closed, NEVER if it must be reset."""
        trip = self.find(rule)
        if trip is None:
            return 0
        return trip.until if rule == "daily_loss" and trip.until and self.state.is_new_day else NEVER

    def adapt(self, before: Book) -> None:
        """Keep losses the same in percent when cash is deposited or withdrawn. Measure a new limit from here on.

        An open breaker stays open until its time is up or an operator resets it, even if its limit has changed.
        """
        state, paid = self.state, float(subtract(self.book.cash, before.cash))
        state.prices[:] = self._portfolio.prices  # not maintained while no limit was set
        equity = self._equity()
        if paid and equity > 0.0:
            state.marks *= (equity + paid) / equity
        if before.breakers.max_drawdown_pct is None:
            state.marks[PEAK] = equity + paid
        if before.breakers.max_daily_loss_pct is None:
            state.marks[DAY_START], state.midnight = equity + paid, NEVER
        self._settle()

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the clock, fills, positions, votes, backlogs, and the operator's reset."""
        return {
            ClockTicked: self.on_clock_ticked,
            OrderFilled: self.on_order_filled,
            PositionAdjusted: self.on_position_adjusted,
            PositionChanged: self.on_position_changed,
            ConsensusReached: self.on_consensus_reached,
            ConsensusFailed: self.on_consensus_failed,
            BookResumed: self.on_book_resumed,
            DifferenceFound: self.on_difference_found,
            OtherHoldingChanged: self.on_other_holding_changed,
            RuleFailed: self.on_rule_failed,
            BacklogFound: self.on_backlog_found,
        }

    def drawdown_pct(self) -> float:
        """Return how far equity is below its peak. The peak is maintained only if `max_drawdown_pct` is set."""
        return fall_pct(self._equity(), self.state.marks.item(PEAK))

    def daily_loss_pct(self) -> float:
        """Return the loss since midnight UTC, negative for a gain. Days begin only if `max_daily_loss_pct` is set."""
        return fall_pct(self._equity(), self.state.marks.item(DAY_START))

    def _equity(self) -> float:
        return float(equity_of(self.state.prices, self._portfolio.exposures, self._portfolio.cash_float))

    # Market data

    def trip(self, k: int, event: Event, bits: int, move: float, equity: float) -> Iterator[Event]:
        """Trip the breakers whose limits `event`, market data of the `k`-th instrument, has broken.

        `move` is the return of the event's bar, as a fraction. `equity` is the equity that was checked.
        """
        yield from self._trip_losses(event, bits, equity)
        if bits & FLASH_MOVE:
            yield from self._trip(event, "flash_move", 100.0 * abs(move), event.key)

    def check(self, cause: Event, equity: float) -> Iterator[Event]:
        """Check an equity between two prices against the limits on drawdown and daily loss."""
        marks, until = self.state.marks.tolist(), tuple(self.tripped.tolist())
        bits = self._losses.call(equity, marks[PEAK], marks[DAY_START], self._limits, until, cause.observed_at)
        return self._trip_losses(cause, bits, equity)

    def _trip_losses(self, event: Event, bits: int, equity: float) -> Iterator[Event]:
        state = self.state
        if bits & DRAWDOWN:
            yield from self._trip(event, "drawdown", fall_pct(equity, float(state.marks[PEAK])))
        if bits & DAILY_LOSS:
            state.is_new_day = False
            yield from self._trip(event, "daily_loss", fall_pct(equity, float(state.marks[DAY_START])))

    # Events

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Start a new day at midnight, and reset breakers whose time is up."""
        state, now = self.state, event.observed_at
        if state.midnight == NEVER:
            state.midnight = midnight_after(now)
            self._settle()
        return () if now < state.due else self._on_due(event)

    def _on_due(self, event: ClockTicked) -> Iterator[Event]:
        state, now = self.state, event.observed_at
        if now >= state.midnight:
            state.midnight, state.is_new_day = midnight_after(now), True
            state.marks[DAY_START] = self._equity()
        for trip in list(state.open):
            if 0 < trip.until <= now:
                yield self._extend(event, trip) or self._expire(event, trip)
        self._settle()

    def _extend(self, event: ClockTicked, trip: Trip) -> Event | None:
        """Extend a breaker whose time is up if its limit has been broken since, or if it has a position to close."""
        now, rule, again = event.observed_at, trip.rule, trip.again
        is_same_day = rule == "daily_loss" and self.book.breakers.reset(rule) == "cooldown"
        if is_same_day and self.daily_loss_pct() > self._limits.daily_loss:
            again = now, self.daily_loss_pct()
        if again and not 0 < (until := self._until(rule, again[0])) <= now:
            return self._open(event, Trip(rule, trip.instrument, until, trip.action), again[1])
        held = (self._orders.most(k) for k in self.index_of.values() if self._covers(trip, k))
        if trip.action == "close" and any(held):
            extended = self._open(event, Trip(rule, trip.instrument, self._cooled(now), "close"))
            return msgspec.structs.replace(extended, reason="a position is still closing")
        return None

    def _expire(self, event: ClockTicked, trip: Trip) -> Event:
        if trip.rule == "drawdown":  # a flat book would never get back within the limit
            self.state.marks[PEAK] = self._equity()
        if trip.rule == "backlog":
            return self._reset(event, trip, "caught_up")
        return self._reset(event, trip, "new_day" if self.book.breakers.reset(trip.rule) == "day_end" else "cooldown")

    def begin_day(self, now: int) -> None:
        """Set the midnight after `now` as the next one. A scan has already recorded the equity at the last midnight."""
        self.state.midnight, self.state.is_new_day = midnight_after(now), True
        self._settle()

    def on_position_changed(self, event: PositionChanged) -> list[Event]:
        """Check the book's invariants, and count losing trades."""
        order, accounts = self._orders.known(event.order), self._portfolio.state
        broken = broken_by(event, order, accounts, self.book.cash)
        return self._on_broken(event, broken) + self._count_trade(event)

    def on_order_filled(self, event: OrderFilled) -> list[Event]:
        """Block new positions after an implausible fill. The fill is still booked, since the money may have moved."""
        k = self.index_of[event.key]
        return self._on_broken(event, implausible(event, self._portfolio.price(k), self._ticks[k]))

    def on_position_adjusted(self, event: PositionAdjusted) -> list[Event]:
        """Block new positions after an adjustment that opens a position. It is still booked."""
        return self._on_broken(event, misadjusted(event, self._portfolio.quantity(self.index_of[event.key])))

    def _on_broken(self, event: Event, broken: str) -> list[Event]:
        """Block new positions until an operator resumes the book, if `broken` describes a problem."""
        if not broken or self.find("invariant"):
            return []
        text = f"{event.key}: {broken}; nothing is opened until an operator resumes the book"
        return self._halt(event, "invariant", text)

    def check_stops(self, cause: Event) -> list[Event]:
        """Block new positions until an operator resumes the book, if the orders agent has given up on a stop."""
        if not self._orders.state.unprotected or self.find("invariant"):
            return []
        tripped = self._open(cause, Trip("invariant", "", 0))
        return [
            msgspec.structs.replace(tripped, reason=f"{cause.key} has no stop; resume the book to request it again")
        ]

    def on_difference_found(self, event: DifferenceFound) -> list[Event]:
        """Raise an alert. If the difference halts the book, block new positions until an operator resumes it."""
        text = f"{event.key}: {event.text}. {event.advice}"
        if event.halts:
            return self._halt(event, "invariant", f"{text} Nothing is opened until an operator resumes the book.")
        k = self.index_of.get(event.key)
        is_at_risk = event.about != "balance" and k is not None and self._orders.most(k)
        return [self.emit(AlertRaised, event, event.key, severity="critical" if is_at_risk else "warning", text=text)]

    def on_other_holding_changed(self, event: OtherHoldingChanged) -> list[Event]:
        """Raise a warning when the owner trades against the book's position, since they may have meant to close it."""
        held = self._portfolio.quantity(self.index_of[event.key]) if event.key in self.index_of else ZERO
        if event.reason != "trade" or not held or (held > ZERO) == (event.quantity > ZERO):
            return []
        text = (
            f"{event.key}: someone else has traded {event.quantity}. That counts as the owner's, and the book still"
            f" holds {held}; if it was meant to close the position, run `quorum control write-off`"
        )
        return [self.emit(AlertRaised, event, event.key, severity="warning", text=text)]

    def on_rule_failed(self, event: RuleFailed) -> list[Event]:
        """Block new positions until an operator resumes the book."""
        text = (
            f"{event.file}: {event.error}. Open positions keep their stops, but the rule no longer closes them;"
            " apply a corrected file and resume the book, or kill it"
        )
        return self._halt(event, "rule", text)

    def trip_custom(self, cause: Event, rule: Breaker, reason: str, until: int) -> Event:
        """Trip a breaker for a function in `risk.code`. The functions share it, so the longest halt counts."""
        before = trip.until if (trip := self.find(rule)) else until
        tripped = self._open(cause, Trip(rule, "", max(until, before) if until and before else 0))
        return msgspec.structs.replace(tripped, reason=reason)

    def on_stray_fill(self, event: Booking) -> list[Event]:
        """Block new positions after a fill in an instrument outside the book, until an operator resumes the book."""
        return self._unbooked(event, "the book does not trade that; close it at the venue")

    def on_forgotten_fill(self, event: Booking) -> list[Event]:
        """Block new positions after a fill that may have been booked long ago, until an operator resumes the book."""
        return self._unbooked(event, "that is older than all fills that the book remembers; compare the position")

    def on_owners_fill(self, event: OrderFilled) -> list[Event]:
        """Block new positions after someone else's trade that does more than close the book's position."""
        return self._unbooked(event, "the book owns only what it has traded itself; compare the position")

    def _unbooked(self, event: Booking, reason: str) -> list[Event]:
        if isinstance(event, OrderFilled):
            text = f"a fill was not booked ({event.side} {event.quantity} {event.key}): {reason}"
        else:
            text = f"{type(event).__name__} {event.id} was not booked ({event.key}): {reason}"
        return self._halt(event, "invariant", text)

    def _halt(self, event: Event, rule: Breaker, text: str) -> list[Event]:
        """Raise a critical alert, and trip a breaker that only an operator can reset."""
        alert = self.emit(AlertRaised, event, event.key, severity="critical", text=text)
        return [alert, self._open(event, Trip(rule, "", 0))]

    def _count_trade(self, event: PositionChanged) -> list[Event]:
        """Count consecutive losing trades, after fees. A trade ends when its position is closed or reversed."""
        limit, state = self.book.breakers.max_losing_streak, self.state
        pnl = state.trades[self.index_of[event.instrument]].book(event)
        if pnl is None:
            return []
        state.losing_streak = state.losing_streak + 1 if pnl < ZERO else 0
        if limit is not None and state.losing_streak >= limit:
            streak, state.losing_streak = state.losing_streak, 0
            return self._trip(event, "losing_streak", streak)
        return []

    def on_consensus_reached(self, event: ConsensusReached) -> tuple[Event, ...]:
        """Reset the count of failed votes."""
        self.state.failed_votes = 0
        return ()

    def on_consensus_failed(self, event: ConsensusFailed) -> Iterator[Event]:
        """Count consecutive questions without a usable answer. A disagreement or an abstention is an answer."""
        limit = self.book.breakers.max_failed_votes
        if event.reason != "no_quorum":
            self.state.failed_votes = 0
        elif limit is not None:
            self.state.failed_votes += 1
            if self.state.failed_votes >= limit:
                failed, self.state.failed_votes = self.state.failed_votes, 0
                yield from self._trip(event, "model_outage", failed)

    def on_backlog_found(self, event: BacklogFound) -> Iterator[Event]:
        """Block new positions on data observed before `until`. Other breakers still check it: the losses were real."""
        before = self.find("backlog")
        until = max(event.until, before.until if before else 0)
        if until > event.observed_at:
            trip = Trip("backlog", "", until)
            yield self._open(event, trip, (until - event.observed_at) / NS_PER_S)

    def on_book_resumed(self, event: BookResumed) -> Iterator[Event]:
        """Reset every breaker except the backlog's. Drawdown and daily loss are measured from here on."""
        state = self.state
        for trip in [trip for trip in state.open if trip.rule != "backlog"]:
            yield self._reset(event, trip, "operator")
        state.marks[PEAK] = state.marks[DAY_START] = self._equity()
        self._settle()

    def _settle(self) -> None:
        """Update flags and `due` from the open breakers."""
        super()._settle()
        state = self.state
        self._flags()
        is_marked = NS_PER_DAY % (self.book.mark_every_min * NS_PER_MIN) == 0
        is_watched = self.book.breakers.max_daily_loss_pct is not None
        self.day_at = state.midnight if is_watched and is_marked and state.due == NEVER else NEVER
        if is_watched:
            state.due = min(state.due, state.midnight)
