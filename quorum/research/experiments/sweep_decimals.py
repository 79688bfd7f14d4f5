"""The accounting of a sweep's fast path in decimals, for fractional positions and prices without a tick size.

These do not fit 64-bit integers. Only bars at which the position changes are visited, and sized as in
`agents/goals/sizer.py`.
"""

from __future__ import annotations

from decimal import Decimal, localcontext
from math import inf
from typing import Any, NamedTuple

import numpy as np

from quorum.agents.breakers.faults import MOST_MOVE
from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.money import CONTEXT, ZERO, exact, to_step
from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import SAME
from quorum.agents.goals.sizer import is_too_small, whole_lots
from quorum.agents.risk.cash import FULLY_INVESTED
from quorum.replay.exchange.costs import Costs, Deal, on_tick
from quorum.schemas.events.execution import Side

DIGITS = 40
"""No amount has more decimals."""


class Turns(NamedTuple):
    """The bars at which the wanted position changes, each with the next bar's open and tradable volume."""

    rows: Ints
    wanted: Floats
    closes: Floats
    opens: Floats
    available: Floats


class Ledger(NamedTuple):
    """The orders, fills, cash and positions that a sweep's fast path computes from the changes of the
    wanted position.
    """

    ordered: Ints
    """The row of each order."""
    filled: Ints
    """The row in which each turn that has traded did so."""
    accounts: Any
    """Whole numbers: the cash times `scale`, and the signed lots, at first and after each of those."""
    costs: Floats
    """The signed quantity times its average price, after each of those."""
    fees: float
    scale: int


class _UnknownError(Exception):
    """Only the core knows what happens next."""


def in_decimals(desk: Desk, turns: Turns, last_row: int) -> Ledger | None:
    """Simulate the changes of a wanted position in exact decimals, or return None if the full engine must do it.

    An order after the last bar never fills.
    """
    account, ordered, filled, costs = _Account(desk), [], [], []
    accounts, are_brief = [account.in_units()], np.diff(turns.rows, append=last_row + 1) == 1
    try:
        with localcontext(CONTEXT):
            for row, wanted, close, price, lots, is_brief in zip(
                *(x.tolist() for x in (*turns, are_brief)), strict=True
            ):
                orders = account.orders(wanted, exact(close), is_brief=is_brief)
                ordered += [row] * len(orders)
                if orders:
                    account.fill(orders, exact(close), exact(price), lots, is_booked=row < last_row)
                if orders and row < last_row:
                    filled.append(row + 1)
                    accounts.append(account.in_units())
                    costs.append(float(account.held) * float(account.average))
    except _UnknownError:
        return None
    columns = np.array(ordered, np.int64), np.array(filled, np.int64), np.array(accounts, object), np.array(costs)
    return Ledger(*columns, float(account.fees), 10**DIGITS)


class _Account:
    def __init__(self, desk: Desk) -> None:
        self._holding, self._instrument, self._risk = desk.listed[0], desk.book.instruments[0], desk.book.risk
        self._costs, self._pct = Costs(desk.book.venue, self._instrument), exact(desk.order_pct())
        self._most_pct = Decimal(min(self._risk.max_position_pct or inf, self._risk.max_exposure_pct or inf))
        self.cash, self.held, self.average, self.fees = desk.book.cash, ZERO, ZERO, ZERO
        self._position = 0.0
        """The signed part of a full position that `held` stands for."""

    def in_units(self) -> tuple[int, int]:
        return int(CONTEXT.scaleb(self.cash, DIGITS)), int(CONTEXT.divide(self.held, self._instrument.lot_size))

    def orders(self, wanted: float, close: Decimal, *, is_brief: bool) -> list[Decimal]:
        """Return the signed quantities that lead to a position. A brief one is replaced after the next bar."""
        side, is_kept = -1 if wanted < 0 else 1, wanted * self._position > 0
        if is_kept and abs(wanted - self._position) < SAME:
            return []
        orders = [-self.held] if self.held and not is_kept else []
        if wanted:
            full = self._full_position(close)
            size = float(abs(self.held) / full) if is_kept else 0.0
            more = abs(wanted) - size
            if more < SAME:
                quantity = self._reduction(abs(wanted), size, close)
            else:
                quantity = whole_lots(self._holding, full * exact(more))
            if is_too_small(self._holding, abs(quantity), close):
                if is_kept and (is_brief or more < SAME):
                    self._position = side * size
                    return []
                raise _UnknownError
            orders.append(side * quantity)
        self._position = wanted
        return orders

    def _full_position(self, close: Decimal) -> Decimal:
        if (equity := self._equity(close)) <= ZERO:
            raise _UnknownError
        return self._risk.order_quantity or equity * self._pct / 100 / (close * self._instrument.multiplier)

    def _reduction(self, wanted: float, size: float, close: Decimal) -> Decimal:
        instrument, held = self._instrument, abs(self.held)
        if abs(wanted - size) < SAME:
            return ZERO
        least = max(instrument.lot_size, instrument.min_notional / instrument.multiplier / close)
        part = to_step(held * exact(1.0 - wanted / size), instrument.lot_size)
        return -max(min(part, whole_lots(self._holding, held - least)), ZERO)

    def _paid_for(self, quantity: Decimal, price: Decimal) -> Decimal:
        """Return the part of an order that fills. A purchase is cut to the cash, unless a loan is wanted."""
        if quantity <= ZERO or self.held < ZERO or self._position * float(self._pct) / 100 > FULLY_INVESTED:
            return quantity

        def cost_of(part: Decimal) -> Decimal:
            notional = part * price * self._instrument.multiplier
            return notional + self._costs.fee(Deal("buy", part, notional))

        paid_for = self._costs.affordable(quantity, price, self.cash, cost_of)
        if not paid_for:
            raise _UnknownError
        return paid_for

    def _equity(self, close: Decimal) -> Decimal:
        return self.cash + self.held * close * self._instrument.multiplier

    def fill(self, orders: list[Decimal], close: Decimal, opening: Decimal, lots: float, *, is_booked: bool) -> None:
        """Trade the orders of a turn at the next open, unless a limit or the volume may be in their way."""
        instrument, change = self._instrument, sum(orders, ZERO)
        side: Side = "buy" if change > 0 else "sell"
        price = on_tick(opening * self._costs.factor[side], side, instrument.tick_size)
        largest = (abs(self.held + change) + instrument.lot_size) * max(close, price) * instrument.multiplier
        fits = 100 * largest / self._most_pct < self._equity(close) and float(abs(change) / instrument.lot_size) <= lots
        if not (fits and close / MOST_MOVE < price < close * MOST_MOVE):
            raise _UnknownError
        for order in orders if is_booked else ():
            each = self._paid_for(order, price)
            fee = self._costs.fee(Deal(side, abs(each), notional := each * price * instrument.multiplier))
            if each * self.held >= 0:
                self.average = (self.held * self.average + each * price) / (self.held + each)
            self.cash, self.held, self.fees = self.cash - notional - fee, self.held + each, self.fees + fee
