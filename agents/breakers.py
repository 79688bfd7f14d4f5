"""Circuit breakers: rules that block new risk for a while, no matter what the models say. Exits and stops keep working.

Drawdown and daily loss are checked against equity at every price, flash moves at every closed bar. Losing trades and
failed votes in a row are counted from events. Another flash move, losing streak or model outage extends its breaker. A
broken invariant also trips a breaker, and so does a backlog, because all data is old until the book has caught up.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from math import inf

import msgspec
import numpy as np

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.invariants import broken_by, implausible, misadjusted
from quorum.agents.rules.limits import equity_of, fall_pct
from quorum.agents.rules.money import ZERO, add, subtract
from quorum.agents.rules.records import DAILY_LOSS, DAY_START, DRAWDOWN, FLASH_MOVE, PEAK, Limits
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BacklogFound, BookResumed, ClockTicked
from quorum.schemas.events.decisions import (
    Breaker,
    BreakerReset,
    BreakerTripped,
    ConsensusFailed,
    ConsensusReached,
    RuleFailed,
)
from quorum.schemas.events.execution import Booking, OrderFilled, PositionAdjusted
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound

_RESETS = {"daily_loss": "new_day", "backlog": "caught_up"}
"""Reasons for an automatic reset other than a cooldown."""


class OpenTrade(msgspec.Struct, kw_only=True, gc=False):
    """A round trip in progress, from flat or a reversal until the position is closed or reversed."""

    side: int = 0
    """1 long, -1 short, 0 flat."""
    pnl: Decimal = ZERO
    """Realized PnL less fees. The fee of a fill that reverses the position belongs to the trade that it ends."""


class BreakersState(State, kw_only=True):
    """`due` is the time of the next reset or midnight."""

    prices: np.ndarray
    """float64[instruments]: last prices."""
    marks: np.ndarray
    """float64[2]: highest equity, and equity at midnight."""
    tripped: dict[Breaker, int]
    """Open breakers of the whole book: rule to the time at which it resets, or 0 if an operator must reset it."""
    halted: dict[str, int]
    """Instruments under a flash halt, to the time at which it ends. The halt continues if the instrument leaves the
    book."""
    midnight: int = NEVER
    """Start of the next day, in ns; NEVER until the first clock tick."""
    trades: list[OpenTrade]
    """Current round trip, by instrument."""
    losing_streak: int = 0
    failed_votes: int = 0
    is_new_day: bool = False
    """Whether a new day has begun since the daily loss breaker tripped, so that a loss on that day trips it again."""


class Breakers(Agent[BreakersState]):
    """Trips and resets the circuit breakers."""

    name = "breakers"
    by_instrument = ("prices", "trades")

    def __init__(self, book: Book, portfolio: Portfolio, orders: Orders) -> None:
        """`portfolio` provides the accounts, `orders` the order behind each fill."""
        n = len(book.instruments)
        state = BreakersState(
            prices=np.zeros(n),
            marks=np.full(2, float(book.cash)),
            tripped={},
            halted={},
            trades=[OpenTrade() for _ in range(n)],
        )
        super().__init__(book, state)
        self._portfolio, self._orders = portfolio, orders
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
        until = self.state.tripped.get(rule, 0)
        is_firm = rule == "drawdown" or not self.state.is_new_day
        return NEVER if rule in self.state.tripped and is_firm else until

    def _restored(self) -> None:
        self._settle()

    def adapt(self, before: Book) -> None:
        """Keep losses the same in percent when cash is deposited or withdrawn. Measure a new limit from here on.

        An open breaker stays open until its time is up or an operator resets it, even if its limit has changed.
        """
        state, paid = self.state, float(subtract(self.book.cash, before.cash))
        state.prices[:] = self._portfolio.prices  # not maintained while no limit was set
        equity = equity_of(state.prices, self._portfolio.exposures, self._portfolio.cash_float)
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
            RuleFailed: self.on_rule_failed,
            BacklogFound: self.on_backlog_found,
        }

    def halts(self, index: int) -> str:
        """Return the open breaker that blocks new risk on the `index`-th instrument, or an empty string."""
        if self.state.tripped:
            return next(iter(self.state.tripped))
        return "flash_move" if self.book.instruments[index].id in self.state.halted else ""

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
        state, limits = self.state, self._limits
        now = event.observed_at
        if bits & DRAWDOWN:
            yield self._trip(event, "drawdown", limits.drawdown, fall_pct(equity, float(state.marks[PEAK])), 0)
        if bits & DAILY_LOSS:
            fall = fall_pct(equity, float(state.marks[DAY_START]))
            yield self._trip(event, "daily_loss", limits.daily_loss, fall, _midnight_after(now))
            state.is_new_day = False
        if bits & FLASH_MOVE:
            until = now + self.book.breakers.cooldown_min * NS_PER_MIN
            state.halted[event.key] = until
            yield self._tripped_event(event, "flash_move", limits.move, 100.0 * abs(move), until, event.key)
        self._settle()

    # Events

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Start a new day at midnight, and reset breakers whose time is up."""
        state, now = self.state, event.observed_at
        if state.midnight == NEVER:
            state.midnight = _midnight_after(now)
            self._settle()
        return () if now < state.due else self._on_due(event)

    def _on_due(self, event: ClockTicked) -> Iterator[Event]:
        state, now = self.state, event.observed_at
        if now >= state.midnight:
            state.midnight, state.is_new_day = _midnight_after(now), True
            state.marks[DAY_START] = equity_of(state.prices, self._portfolio.exposures, self._portfolio.cash_float)
        for rule, until in list(state.tripped.items()):
            if 0 < until <= now:
                del state.tripped[rule]
                yield self.emit(BreakerReset, event, rule=rule, reason=_RESETS.get(rule, "cooldown"))
        for key, until in list(state.halted.items()):
            if until <= now:
                del state.halted[key]
                yield self.emit(BreakerReset, event, key, rule="flash_move", reason="cooldown")
        self._settle()

    def begin_day(self, now: int) -> None:
        """Set the midnight after `now` as the next one. A scan has already recorded the equity at the last midnight."""
        self.state.midnight, self.state.is_new_day = _midnight_after(now), True
        self._settle()

    def on_position_changed(self, event: PositionChanged) -> list[Event]:
        """Check the book's invariants, and count losing trades."""
        order, accounts = self._orders.known(event.order), self._portfolio.state
        broken = broken_by(event, order, accounts, self.book.cash)
        return [*self._on_broken(event, broken), *self._count_trade(event)]

    def on_order_filled(self, event: OrderFilled) -> list[Event]:
        """Block new positions after an implausible fill. The fill is still booked, since the money may have moved."""
        k = self.index_of[event.key]
        price, tick = float(self._portfolio.prices[k]), float(self.book.instruments[k].tick_size)
        return self._on_broken(event, implausible(event, price, tick))

    def on_position_adjusted(self, event: PositionAdjusted) -> list[Event]:
        """Block new positions after an adjustment that opens a position. It is still booked."""
        return self._on_broken(event, misadjusted(event, self._portfolio.quantity(self.index_of[event.key])))

    def _on_broken(self, event: Event, broken: str) -> list[Event]:
        """Block new positions until an operator resumes the book, if `broken` describes a problem."""
        if not broken or "invariant" in self.state.tripped:
            return []
        text = f"{event.key}: {broken}; nothing is opened until an operator resumes the book"
        return self._halt(event, "invariant", text)

    def on_difference_found(self, event: DifferenceFound) -> list[Event]:
        """Block new positions until an operator resumes the book."""
        text = f"{event.key}: {event.text}. {event.advice} Nothing is opened until an operator resumes the book."
        return self._halt(event, "invariant", text)

    def on_rule_failed(self, event: RuleFailed) -> list[Event]:
        """Block new positions until an operator resumes the book."""
        text = (
            f"{event.file}: {event.error}. Open positions keep their stops, but the rule no longer closes them;"
            " apply a corrected file and resume the book, or kill it"
        )
        return self._halt(event, "rule", text)

    def trip_custom(self, cause: Event, rule: Breaker, reason: str, until: int) -> Event:
        """Trip a breaker for a function in `risk.code`. The functions share it, so the longest halt counts."""
        before = self.state.tripped.get(rule, until)
        tripped = self._trip(cause, rule, 0, 0, max(until, before) if until and before else 0)
        self._settle()
        return msgspec.structs.replace(tripped, reason=reason)

    def on_stray_fill(self, event: Booking) -> list[Event]:
        """Block new positions after a fill in an instrument outside the book, until an operator resumes the book."""
        return self._unbooked(event, "the book does not trade that; close it at the venue")

    def on_forgotten_fill(self, event: Booking) -> list[Event]:
        """Block new positions after a fill that may have been booked long ago, until an operator resumes the book."""
        return self._unbooked(event, "that is older than all fills that the book remembers; compare the position")

    def _unbooked(self, event: Booking, reason: str) -> list[Event]:
        if isinstance(event, OrderFilled):
            text = f"a fill was not booked ({event.side} {event.quantity} {event.key}): {reason}"
        else:
            text = f"{type(event).__name__} {event.id} was not booked ({event.key}): {reason}"
        return self._halt(event, "invariant", text)

    def _halt(self, event: Event, rule: Breaker, text: str) -> list[Event]:
        """Raise a critical alert, and trip a breaker that only an operator can reset."""
        alert = self.emit(AlertRaised, event, event.key, severity="critical", text=text)
        tripped = self._trip(event, rule, 0, 0, 0)
        self._settle()
        return [alert, tripped]

    def _count_trade(self, event: PositionChanged) -> list[Event]:
        """Count consecutive losing trades, after fees. A trade ends when its position is closed or reversed."""
        limit, state = self.book.breakers.max_losing_streak, self.state
        k = self.index_of[event.instrument]
        trade = state.trades[k]
        if event.reason == "funding" and not trade.side:  # its trade has been counted
            return []
        trade.pnl = subtract(add(trade.pnl, event.realised_pnl), event.fee)
        side = (event.quantity > ZERO) - (event.quantity < ZERO)
        if trade.side in (side, 0):
            trade.side = side
            return []
        state.trades[k] = OpenTrade(side=side)
        state.losing_streak = state.losing_streak + 1 if trade.pnl < ZERO else 0
        if limit is not None and state.losing_streak >= limit:
            streak, state.losing_streak = state.losing_streak, 0
            tripped = self._trip(event, "losing_streak", limit, streak, self._cooled(event))
            self._settle()
            return [tripped]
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
                yield self._trip(event, "model_outage", limit, failed, self._cooled(event))
                self._settle()

    def on_backlog_found(self, event: BacklogFound) -> Iterator[Event]:
        """Block new positions on data observed before `until`. Other breakers still check it: the losses were real."""
        until = max(event.until, self.state.tripped.get("backlog", 0))
        if until > event.observed_at:
            yield self._trip(event, "backlog", 0, (until - event.observed_at) / NS_PER_S, until)
            self._settle()

    def on_book_resumed(self, event: BookResumed) -> Iterator[Event]:
        """Reset every breaker except the backlog's. Drawdown and daily loss are measured from here on."""
        state = self.state
        for rule in [rule for rule in state.tripped if rule != "backlog"]:
            del state.tripped[rule]
            yield self.emit(BreakerReset, event, rule=rule, reason="operator")
        for key in list(state.halted):
            del state.halted[key]
            yield self.emit(BreakerReset, event, key, rule="flash_move", reason="operator")
        equity = equity_of(state.prices, self._portfolio.exposures, self._portfolio.cash_float)
        state.marks[PEAK] = state.marks[DAY_START] = equity
        self._settle()

    def _cooled(self, event: Event) -> int:
        return event.observed_at + self.book.breakers.cooldown_min * NS_PER_MIN

    def _trip(self, cause: Event, rule: Breaker, limit: float, value: float, until: int) -> Event:
        self.state.tripped[rule] = until
        return self._tripped_event(cause, rule, limit, value, until, "")

    def _tripped_event(self, cause: Event, rule: Breaker, limit: float, value: float, until: int, key: str) -> Event:
        return self.emit(BreakerTripped, cause, key, rule=rule, limit=float(limit), value=float(value), until=until)

    def _settle(self) -> None:
        """Update flags and `due` from the open breakers."""
        state = self.state
        self._flags()
        times = [until for until in (*state.tripped.values(), *state.halted.values()) if until]
        is_marked = NS_PER_DAY % (self.book.mark_every_min * NS_PER_MIN) == 0
        is_watched = self.book.breakers.max_daily_loss_pct is not None
        self.day_at = state.midnight if is_watched and is_marked and not times else NEVER
        if is_watched:
            times.append(state.midnight)
        state.due = min(times, default=NEVER)


def _midnight_after(now: int) -> int:
    return (now // NS_PER_DAY + 1) * NS_PER_DAY
