"""Keeps the book's accounts: cash, positions at average cost, realized and unrealized PnL, fees and exposure.

All amounts are exact decimals. Cash always equals starting cash + realized PnL - fees - cost of open positions, to the
last digit, because only the split of cost between the closed and the open part is ever rounded.
"""

from __future__ import annotations

from decimal import Context, Decimal
from typing import Literal

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.money import CONTEXT, ZERO, add, multiply, negative, plain, subtract
from quorum.agents.common.position import OpenTrade, Position, change_position
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.agent import Agent
from quorum.agents.state.portfolio import Accounts, PortfolioState
from quorum.agents.state.view import View
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.trades import TradeClosed

Booked = Literal["funding", "fee", "dust", "write_off"]
AVERAGE = Context(prec=20, rounding=CONTEXT.rounding)
"""Context for average prices: 20 significant digits, so that average price times quantity gives the cost to the
cent."""


class Portfolio(Agent[PortfolioState]):
    """Keeps the accounts."""

    name = "portfolio"

    def __init__(self, view: View) -> None:
        """Start with the book's cash."""
        book = view.book
        state = PortfolioState(
            cash=book.cash,
            positions=[Position() for _ in book.instruments],
            trades=[OpenTrade() for _ in book.instruments],
            exposures=np.zeros(len(book.instruments)),
            cash_float=float(book.cash),
        )
        super().__init__(view, state)
        self.every = book.mark_every_min * NS_PER_MIN
        """Interval between equity marks, in ns."""

    def adapt(self, before: Book) -> None:
        """Deposit or withdraw the difference in `cash`, and mark at the current interval."""
        self.state.cash = add(self.state.cash, subtract(self.book.cash, before.cash))
        if before.mark_every_min != self.book.mark_every_min:
            self.state.due = NEVER
        self.state.cash_float = float(self.state.cash)

    def on_order_filled(self, event: OrderFilled) -> tuple[Event]:
        """Book a fill and its fee."""
        state = self.state
        realised = self._trade(event, event.quantity if event.side == "buy" else negative(event.quantity))
        state.cash, state.fees = subtract(state.cash, event.fee), add(state.fees, event.fee)
        return (self._changed(event, event.order, realised, event.fee),)

    def on_position_adjusted(self, event: PositionAdjusted) -> tuple[Event]:
        """Book an adjustment as a trade without a fee."""
        return (self._changed(event, event.order or event.id, self._trade(event, event.quantity), reason=event.reason),)

    def on_funding_paid(self, event: FundingPaid) -> tuple[Event]:
        """Book funding as realized PnL, even if the position has been closed since."""
        state = self.state
        state.cash, state.realised = subtract(state.cash, event.amount), subtract(state.realised, event.amount)
        return (self._changed(event, event.id, negative(event.amount), reason="funding"),)

    def _trade(self, event: OrderFilled | PositionAdjusted, change: Decimal) -> Decimal:
        """Exchange cash for a signed quantity. Return the PnL that the closing part realizes at average cost."""
        state, i = self.state, self.index_of[event.key]
        notional = multiply(multiply(change, event.price), self.book.instruments[i].multiplier)
        realised = change_position(state.positions[i], change, notional)
        state.cash, state.realised = subtract(state.cash, notional), add(state.realised, realised)
        return realised

    def _changed(
        self, event: Event, order: str, realised: Decimal, fee: Decimal = ZERO, reason: Booked | None = None
    ) -> PositionChanged:
        """Return the position and the accounts after `event` was booked."""
        state, i = self.state, self.index_of[event.key]
        position, multiplier = state.positions[i], self.book.instruments[i].multiplier
        quantity = position.quantity
        state.cash_float, state.exposures[i] = float(state.cash), float(quantity) * float(multiplier)
        (state.held.add if quantity else state.held.discard)(i)
        self.view.revalue(i)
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
            cash=plain(state.cash),
            total_realised_pnl=plain(state.realised),
            total_fees=plain(state.fees),
        )
        changed = self.derive(replace(changed, reason=reason) if reason else changed, event)
        state.side_before, state.trade_pnl = state.trades[i].side, state.trades[i].book(changed)
        return changed

    def on_clock_ticked(self, event: ClockTicked) -> tuple[Event, ...]:
        """Mark the book at each boundary of the interval after the first clock tick."""
        now, state = event.observed_at, self.state
        if state.due == NEVER:
            state.due = self._boundary(now)
        elif now >= state.due:
            return (self.mark(now).marked(event, self.view.market.prices.tolist()),)
        return ()

    def _boundary(self, now: int) -> int:
        return (now // self.every + 1) * self.every

    def mark(self, now: int) -> Accounts:
        """Schedule the mark after the one at `now`, and return the accounts to be marked."""
        self.state.due = self._boundary(now)
        state, instruments = self.state, self.book.instruments
        positions = [(k, state.positions[k]) for k in sorted(state.held)]
        held = [(k, each.quantity, each.cost, instruments[k].multiplier) for k, each in positions]
        return Accounts(self.book.name, self.author, plain(state.cash), plain(state.realised), plain(state.fees), held)

    def on_trade_closed(self, event: TradeClosed) -> tuple[Event, ...]:
        """Count a win or a loss."""
        totals = self.state.totals
        if event.pnl > ZERO:
            totals.wins, totals.won_pct = totals.wins + 1, totals.won_pct + event.return_pct
        else:
            totals.losses, totals.lost_pct = totals.losses + 1, totals.lost_pct - event.return_pct
        return ()
