"""Keeps the book's accounts: cash, positions at average cost, realized and unrealized PnL, fees and exposure.

All amounts are exact decimals. Cash always equals starting cash + realized PnL - fees - cost of open positions, to the
last digit, because only the split of cost between the closed and the open part is ever rounded.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from decimal import Context, Decimal

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents import features as f
from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.features import Features
from quorum.agents.frame import Floats
from quorum.agents.rules.money import (
    CONTEXT,
    COST_STEP,
    ZERO,
    add,
    divide,
    exact,
    magnitude,
    multiply,
    negative,
    plain,
    quantize,
    subtract,
)
from quorum.schemas.base import NS_PER_MIN, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted

AVERAGE = Context(prec=20, rounding=CONTEXT.rounding)
"""Context for average prices: 20 significant digits, so that average price times quantity gives the cost to the
cent."""


class Position(msgspec.Struct, kw_only=True):
    """A signed quantity, and the signed cost of the open position (quantity times average price times multiplier)."""

    quantity: Decimal = ZERO
    cost: Decimal = ZERO


class PortfolioState(State, kw_only=True):
    """`due` is the time of the next equity mark."""

    cash: Decimal
    positions: list[Position]
    realised: Decimal = ZERO
    fees: Decimal = ZERO


class Accounts(msgspec.Struct, frozen=True, gc=False):
    """The accounts between two bookings. With prices, they give the book's equity."""

    book: str
    author: str
    cash: Decimal
    realised: Decimal
    fees: Decimal
    held: list[tuple[int, Decimal, Decimal, Decimal]]
    """Index, quantity, cost and multiplier of each open position."""

    def marked(self, tick: ClockTicked, prices: Sequence[float]) -> EquityMarked:
        """Return the book's equity at a clock tick, given the last prices by then. It is the tick's only answer."""
        equity, unrealised, gross = self.cash, ZERO, ZERO
        for k, quantity, cost, multiplier in self.held:
            notional = multiply(quantity, multiply(exact(prices[k]), multiplier))
            gain, size = subtract(notional, cost), magnitude(notional)
            equity = add(equity, notional)
            unrealised = add(unrealised, gain) if unrealised else gain
            gross = add(gross, size) if gross else size
        return EquityMarked(
            id=derived_id(tick.id, self.author, 0),
            key=self.book,
            occurred_at=tick.observed_at,
            observed_at=tick.observed_at,
            book=self.book,
            seq=tick.seq,
            cause=tick.id,
            equity=plain(equity),
            cash=self.cash,
            unrealised_pnl=plain(unrealised),
            realised_pnl=self.realised,
            fees=self.fees,
            gross_exposure=plain(gross),
        )


class Portfolio(Agent[PortfolioState]):
    """Keeps the accounts."""

    name = "portfolio"
    by_instrument = ("positions",)

    def __init__(self, book: Book, features: Features) -> None:
        """`features` provides the prices at which positions are marked."""
        positions = [Position() for _ in book.instruments]
        super().__init__(book, PortfolioState(cash=book.cash, positions=positions))
        self._features = features
        self.every = book.mark_every_min * NS_PER_MIN
        """Interval between equity marks, in ns."""
        self._multipliers = [float(instrument.multiplier) for instrument in book.instruments]
        self._prices = [(0.0, ZERO)] * len(positions)
        self.exposures: Floats = np.zeros(len(positions))
        """Quantity times multiplier as float64, for the kernels that watch equity."""
        self.cash_float = float(book.cash)
        self._accounts = plain(book.cash), ZERO, ZERO
        """Cash, realized PnL and fees, as written to events."""

    def _restored(self) -> None:
        for i in range(len(self.state.positions)):
            self._refresh(i)

    def adapt(self, before: Book) -> None:
        """Deposit or withdraw the difference in `cash`, and mark at the current interval."""
        self.state.cash = add(self.state.cash, subtract(self.book.cash, before.cash))
        if before.mark_every_min != self.book.mark_every_min:
            self.state.due = NEVER
        self._restored()

    def _refresh(self, index: int) -> None:
        """Update the values derived from the accounts and from the position in the `index`-th instrument."""
        state = self.state
        self._accounts = plain(state.cash), plain(state.realised), plain(state.fees)
        self.cash_float = float(state.cash)
        self.exposures[index] = float(state.positions[index].quantity) * self._multipliers[index]

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for all that the venue books, and for the clock that triggers marks."""
        return {
            OrderFilled: self.on_order_filled,
            PositionAdjusted: self.on_position_adjusted,
            FundingPaid: self.on_funding_paid,
            ClockTicked: self.on_clock_ticked,
        }

    def on_order_filled(self, event: OrderFilled) -> tuple[Event]:
        """Book a fill and its fee."""
        state = self.state
        realised = self._trade(event, event.quantity if event.side == "buy" else negative(event.quantity))
        state.cash, state.fees = subtract(state.cash, event.fee), add(state.fees, event.fee)
        return (self._changed(event, event.order, realised, event.fee),)

    def on_position_adjusted(self, event: PositionAdjusted) -> tuple[Event]:
        """Book an adjustment as a trade without a fee."""
        changed = self._changed(event, event.order or event.id, self._trade(event, event.quantity))
        return (replace(changed, reason=event.reason),)

    def on_funding_paid(self, event: FundingPaid) -> tuple[Event]:
        """Book funding as realized PnL, even if the position has been closed since."""
        state = self.state
        state.cash, state.realised = subtract(state.cash, event.amount), subtract(state.realised, event.amount)
        return (replace(self._changed(event, event.id, negative(event.amount)), reason="funding"),)

    def _trade(self, event: OrderFilled | PositionAdjusted, change: Decimal) -> Decimal:
        """Exchange cash for a signed quantity. Return the PnL that the closing part realizes at average cost."""
        state, i = self.state, self.index_of[event.key]
        notional = multiply(multiply(change, event.price), self.book.instruments[i].multiplier)
        realised = change_position(state.positions[i], change, notional)
        state.cash, state.realised = subtract(state.cash, notional), add(state.realised, realised)
        return realised

    def _changed(self, event: Event, order: str, realised: Decimal, fee: Decimal = ZERO) -> PositionChanged:
        """Return the position and the accounts after `event` was booked."""
        i = self.index_of[event.key]
        position, multiplier = self.state.positions[i], self.book.instruments[i].multiplier
        self._refresh(i)
        quantity = position.quantity
        cash, total_realised, total_fees = self._accounts
        average = AVERAGE.divide(position.cost, multiply(quantity, multiplier)) if quantity else ZERO
        changed = PositionChanged(
            id="",
            key=event.key,
            occurred_at=0,
            observed_at=0,
            instrument=event.key,
            order=order,
            quantity=plain(quantity),
            average_price=plain(average),
            realised_pnl=plain(realised),
            fee=plain(fee),
            cash=cash,
            total_realised_pnl=total_realised,
            total_fees=total_fees,
        )
        return self.derive(changed, event)

    def on_clock_ticked(self, event: ClockTicked) -> tuple[Event, ...]:
        """Mark the book at each boundary of the interval after the first clock tick."""
        now, state = event.observed_at, self.state
        if state.due == NEVER:
            state.due = self._boundary(now)
        elif now >= state.due:
            return (self.mark(event.id, now).marked(event, self.prices.tolist()),)
        return ()

    def _boundary(self, now: int) -> int:
        return (now // self.every + 1) * self.every

    def mark(self, tick: str, now: int) -> Accounts:
        """Schedule the mark after the one at the clock tick with this id, and return the accounts to be marked."""
        self.state.due = self._boundary(now)
        self._cause, self._answer_index = tick, 0
        instruments, positions = self.book.instruments, enumerate(self.state.positions)
        held = [(k, each.quantity, each.cost, instruments[k].multiplier) for k, each in positions if each.quantity]
        return Accounts(self._book_name, self._author, *self._accounts, held)

    def quantity(self, index: int) -> Decimal:
        """Return the signed quantity held in the book's `index`-th instrument."""
        return self.state.positions[index].quantity

    @property
    def prices(self) -> Floats:
        """Last prices, by instrument."""
        return self._features.state.rows[:, f.PRICE]

    def price(self, index: int) -> float:
        """Return the last price of the book's `index`-th instrument; zero if none is known."""
        price: float = self._features.state.rows.item(index, f.PRICE)
        return price

    def unit(self, index: int) -> Decimal:
        """Return the notional of one unit at the last price; zero if no price is known."""
        return multiply(self.exact_price(index, self.price(index)), self.book.instruments[index].multiplier)

    def exact_price(self, index: int, price: float) -> Decimal:
        """Return a price of the book's `index`-th instrument as a decimal, cached until the price changes."""
        known, decimal = self._prices[index]
        if price != known:
            decimal = exact(price)
            self._prices[index] = price, decimal
        return decimal

    def equity(self) -> Decimal:
        """Return cash plus all positions at the last prices."""
        total = self.state.cash
        for index, position in enumerate(self.state.positions):
            if position.quantity:
                total = add(total, multiply(position.quantity, self.unit(index)))
        return total


def change_position(position: Position, change: Decimal, notional: Decimal) -> Decimal:
    """Change a position by a signed quantity with its signed notional. Return the PnL that this realizes."""
    held, cost = position.quantity, position.cost
    total = add(held, change)
    if held == ZERO or (held > ZERO) == (change > ZERO):
        position.quantity, position.cost = total, add(cost, notional)
        return ZERO
    if magnitude(change) <= magnitude(held):
        closed_cost = cost if total == ZERO else _share(cost, change, held)
        position.quantity, position.cost = total, subtract(cost, closed_cost)
        return negative(add(notional, closed_cost))
    closing_notional = _share(notional, held, change)
    position.quantity, position.cost = total, subtract(notional, closing_notional)
    return negative(add(closing_notional, cost))


def _share(amount: Decimal, part: Decimal, whole: Decimal) -> Decimal:
    """Return |part / whole| of an amount, rounded to 1e-10."""
    share = divide(multiply(amount, magnitude(part)), magnitude(whole))
    return quantize(share, COST_STEP)
