"""Keeps the book's accounts: cash, positions at average cost, realized and unrealized PnL, fees and exposure.

All amounts are exact decimals. Cash always equals starting cash + realized PnL - fees - cost of open positions, to the
last digit, because only the split of cost between the closed and the open part is ever rounded. That holds in each
currency. The book's totals take PnL and fees at the rate of the moment at which they are booked. A position that
was bought with exchanged cash has its cost in the book's currency, so its PnL includes the move of the rate.
"""

from __future__ import annotations

from decimal import Context, Decimal

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.actions import book_action
from quorum.agents.common.money import CONTEXT, ZERO, add, multiply, negative, plain, subtract, total
from quorum.agents.common.position import OpenTrade, Position, change_position
from quorum.agents.common.rates import converted
from quorum.agents.common.snapshot import NEVER, Reindex
from quorum.agents.state.agent import Agent
from quorum.agents.state.portfolio import Accounts, Balance, PortfolioState, Purchase
from quorum.agents.state.view import View
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import Booked, PositionChanged
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.trades import TradeClosed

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
        self._lay_out_currencies()

    def restored(self, reindex: Reindex) -> None:
        """Follow the current instruments."""
        self._lay_out_currencies()

    def _lay_out_currencies(self) -> None:
        """Open a balance for each foreign currency, and describe them for the kernels."""
        state, rates = self.state, self.view.rates
        state.foreign = np.zeros((len(state.positions) if rates.foreign else 0, 3))
        self._first_in: dict[str, int] = {}
        for k, currency in rates.foreign.items():
            if self._first_in.setdefault(currency, k) == k:
                state.foreign[k, 0] = float(state.balances.setdefault(currency, Balance()).cash)
            for column, (index, is_inverse) in enumerate(rates.legs[currency], 1):
                state.foreign[k, column] = -1 - index if is_inverse else 1 + index

    def adapt(self, before: Book) -> None:
        """Deposit or withdraw the difference in `cash`, and mark at the current interval."""
        self.state.cash = add(self.state.cash, subtract(self.book.cash, before.cash))
        if before.mark_every_min != self.book.mark_every_min:
            self.state.due = NEVER
        self.state.cash_float = float(self.state.cash)

    def on_order_filled(self, event: OrderFilled) -> tuple[Event]:
        """Book a fill and its fee."""
        self.state.filled_at[event.key] = event.observed_at
        paid, realised = self._trade(event, event.quantity if event.side == "buy" else negative(event.quantity))
        return (self._changed(event, event.order, paid, realised, event.fee),)

    def on_position_adjusted(self, event: PositionAdjusted) -> tuple[Event]:
        """Book an adjustment as a trade without a fee."""
        return (
            self._changed(event, event.order or event.id, *self._trade(event, event.quantity), reason=event.reason),
        )

    def on_funding_paid(self, event: FundingPaid) -> tuple[Event]:
        """Book a payment as realized PnL, even if the position has been closed since."""
        return (self._changed(event, event.id, event.amount, negative(event.amount), reason=event.reason or "funding"),)

    def on_action_applied(self, event: ActionApplied) -> tuple[Event, ...]:
        """Book a dividend as realized PnL, and the shares that a split or a delisting takes as a sale without a fee."""
        if not event.held:
            return ()
        realised = book_action(self.state.positions[self.index_of[event.key]], event)
        return (self._changed(event, event.id, negative(event.cash), realised, reason=event.action),)

    def _trade(self, event: OrderFilled | PositionAdjusted, change: Decimal) -> tuple[Decimal, Decimal]:
        """Change a position. Return what that costs, and the PnL that the closing part realizes at average cost."""
        state, i = self.state, self.index_of[event.key]
        notional = multiply(multiply(change, event.price), self.book.instruments[i].multiplier)
        return notional, change_position(state.positions[i], change, notional)

    def _rate(self, currency: str, event: Event) -> Decimal:
        """Return the rate of a booking. A fill states its own, because the book may learn of it a bar later."""
        stated = event.rate if type(event) is OrderFilled else None
        return plain(stated or self.view.rates.of(currency, self.view.market.prices))

    def _pay_abroad(self, currency: str, paid: Decimal, earned: Decimal, booked: Decimal) -> None:
        """Pay from a foreign balance. Of that, `earned` is PnL less fees, worth `booked` in the book's currency."""
        state, before = self.state, self.state.balances[currency]
        cash = subtract(before.cash, paid)
        if self.view.rates.exchanges:
            state.cash, after = add(state.cash, booked), Balance(subtract(cash, earned))
        else:
            after = Balance(cash, add(before.earned, earned), add(before.booked, booked))
        state.balances[currency] = after
        state.foreign[self._first_in[currency], 0] = float(after.cash)

    def _exchange_cost(self, instrument: str, rate: Decimal) -> tuple[Decimal, Decimal]:
        """Exchange cash for the change in a position's cost. Return the foreign amount, and the gain on the rate."""
        state, i = self.state, self.index_of[instrument]
        if i not in self.view.rates.bought_outright:
            return ZERO, ZERO
        position, before = state.positions[i], state.purchases.pop(instrument, Purchase())
        after, gain = before.resized(subtract(position.cost, self.view.rates.financed(i, position)), rate)
        if after.cost:
            state.purchases[instrument] = after
        state.cash = subtract(state.cash, subtract(after.paid, before.paid))
        return subtract(after.cost, before.cost), gain

    def _changed(
        self,
        event: Event,
        order: str,
        paid: Decimal,
        realised: Decimal,
        fee: Decimal = ZERO,
        reason: Booked | None = None,
    ) -> PositionChanged:
        """Book what an event has paid and realized, in the quote currency. Return the position and the accounts."""
        state, i, rate = self.state, self.index_of[event.key], None
        currency = (type(event) is FundingPaid and event.currency) or self.view.rates.foreign.get(i, "")
        if currency in state.balances:
            rate = self._rate(currency, event)
            bought, gain = self._exchange_cost(event.key, rate)
            paid, earned = subtract(add(paid, fee), bought), subtract(realised, fee)
            realised, fee = add(converted(realised, rate), gain), converted(fee, rate)
            self._pay_abroad(currency, paid, earned, subtract(realised, fee))
        else:
            state.cash = subtract(subtract(state.cash, paid), fee)
        state.realised, state.fees = add(state.realised, realised), add(state.fees, fee)
        position, multiplier = state.positions[i], self.book.instruments[i].multiplier
        quantity = position.quantity
        state.cash_float, state.exposures[i] = float(state.cash), float(quantity) * float(multiplier)
        (state.invested.add if quantity else state.invested.discard)(i)
        self.view.revalue(i, "position")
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
        if state.balances:
            changed = replace(changed, cash=plain(self.view.cash()), rate=rate, balances=self.view.balances())
            if purchase := state.purchases.get(event.key):
                changed = replace(changed, entry_rate=plain(AVERAGE.divide(purchase.paid, purchase.cost)))
        changed = self.derive(replace(changed, reason=reason) if reason else changed, event)
        state.side_before, state.trade_pnl = state.trades[i].side, state.trades[i].book(changed)
        return changed

    def on_clock_ticked(self, event: ClockTicked) -> tuple[Event, ...]:
        """Mark the book at each boundary of the interval after the first clock tick.

        A mark waits for the bars that end with it, but not beyond its minute, by which reports date it.
        """
        now, state = event.observed_at, self.state
        if state.due == NEVER:
            state.due = self._boundary(now)
        if now < state.due:
            return ()
        if (again_at := self.view.prices_due(now)) and again_at // NS_PER_MIN == state.due // NS_PER_MIN:
            state.due = again_at
            return ()
        return (self.mark(now).marked(event, self.view.market.prices.tolist()),)

    def _boundary(self, now: int) -> int:
        return (now // self.every + 1) * self.every

    def mark(self, now: int) -> Accounts:
        """Schedule the mark after the one at `now`, and return the accounts to be marked."""
        self.state.due = self._boundary(now)
        state, instruments = self.state, self.book.instruments
        invested, foreign = sorted(state.invested), self.view.rates.foreign
        units = [multiply(state.positions[k].quantity, instruments[k].multiplier) for k in invested]
        cost = total([state.positions[k].cost for k in invested if k not in foreign])
        for purchase in state.purchases.values():
            cost = add(cost, purchase.paid)
        totals = plain(state.cash), plain(state.realised), plain(state.fees)
        rates = self.view.rates if state.balances else None
        return Accounts(
            self.book.name, self.author, *totals, invested, units, cost, rates, tuple(state.balances.items())
        )

    def on_trade_closed(self, event: TradeClosed) -> tuple[Event, ...]:
        """Count a win or a loss."""
        totals = self.state.totals
        if event.pnl > ZERO:
            totals.wins, totals.won_pct = totals.wins + 1, totals.won_pct + event.return_pct
        else:
            totals.losses, totals.lost_pct = totals.losses + 1, totals.lost_pct - event.return_pct
        return ()
