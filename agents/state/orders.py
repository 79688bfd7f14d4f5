"""The orders that a book has under way."""

from __future__ import annotations

from decimal import Decimal
from functools import cached_property
from typing import Self

import msgspec
from msgspec.structs import replace

from quorum.agents.common.money import ZERO, add, level_on_tick, multiply, subtract
from quorum.agents.common.order import PROTECTIVE, SIGN, Levels, Order
from quorum.agents.common.snapshot import Reindex, Timed
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderFilled


class Schedule(msgspec.Struct, kw_only=True):
    """An approved entry and its progress. At most one of its children is working."""

    index: int
    terms: TradeApproved
    """The approval. From the first fill on, its stop and target are prices."""
    filled: Decimal = ZERO
    paid: Decimal = ZERO
    """Sum of quantity times price over the fills."""
    step: int = 0
    """Number of whole intervals between the approval and the last clock tick."""
    waits_until: int = 0
    """While the next step waits for its bar or a vote: when to look again. Otherwise 0."""
    child: str = ""
    """Id of the last child. `sent_in` is its step."""
    sent_in: int = -1
    has_crossed: bool = False
    """Whether the rest has been sent at the market."""
    is_due: bool = False
    """Whether the journal entry that is being applied calls for a move."""

    @property
    def left(self) -> Decimal:
        """Quantity that has not filled, whether it was sent or not."""
        return max(subtract(self.terms.quantity, self.filled), ZERO)

    def book(self, fill: OrderFilled, tick: Decimal | None) -> None:
        """Count a fill. The first fixes stop and target, so that all parts of the position close together."""
        terms, side = self.terms, SIGN[self.terms.side]
        if not self.filled:
            if stop := _level(fill.price, Levels(None, terms.stop_distance, None, terms.stop_pct), -side, tick):
                terms = replace(terms, stop_price=stop, stop_distance=None, stop_pct=None)
            if target := _level(fill.price, Levels(None, terms.target_distance, None, terms.target_pct), side, tick):
                terms = replace(terms, target_price=target, target_distance=None, target_pct=None)
        self.terms, self.filled = terms, add(self.filled, fill.quantity)
        self.paid = add(self.paid, multiply(fill.quantity, fill.price))


def _level(start: Decimal, levels: Levels, side: int, tick: Decimal | None) -> Decimal | None:
    """Return the price at a distance above (side 1) or below (-1) `start`, or None if there is no such price."""
    distance = levels.from_fill(start, tick).distance
    level = add(start, multiply(distance, side)) if distance else ZERO
    return level_on_tick(level, tick, side) if level > ZERO else None


class OrdersState(Timed, kw_only=True):
    """Orders by id: working orders, and the latest finished ones, oldest first."""

    by_instrument = ("sides",)

    working: dict[str, Order] = {}
    done: dict[str, Order] = {}
    sides: list[int]
    """By instrument, the side (1 long, -1 short, 0 flat) that the book will be on once its working orders are done."""
    schedules: dict[str, Schedule] = {}
    """Entries that are being sent as child orders, by approval. `due` is the next step of one."""
    unprotected: list[str] = []
    """Entries of open positions whose stop was given up."""

    def move(self, fresh: Self, reindex: Reindex) -> None:
        """Drop the orders in instruments that have left the book."""
        self.working, self.done = reindex.indexed(self.working), reindex.indexed(self.done)
        self.schedules = reindex.indexed(self.schedules)
        super().move(fresh, reindex)

    @cached_property
    def working_in(self) -> dict[int, dict[str, Order]]:
        """The working orders of each instrument that has any."""
        index: dict[int, dict[str, Order]] = {}
        for order_id, order in self.working.items():
            index.setdefault(order.index, {})[order_id] = order
        return index

    def known(self, order_id: str) -> Order | None:
        """Return a working or recently finished order, or None."""
        return self.working.get(order_id) or self.done.get(order_id)

    @property
    def busy(self) -> set[int]:
        """The instruments that may have a working order or a schedule."""
        return {*self.working_in, *(each.index for each in self.schedules.values())}

    def in_flight(self, index: int) -> list[Order]:
        """Return the working entries and exits of an instrument, and the unsent rest of a schedule as another entry."""
        working = self.working_in.get(index, {})
        orders = [order for order in working.values() if order.role not in PROTECTIVE] if working else []
        for approval, schedule in self.schedules.items():
            if schedule.index == index:
                sent = working[schedule.child].left if schedule.child in working else ZERO
                unsent = max(subtract(schedule.left, sent), ZERO)
                side = schedule.terms.side
                orders.append(Order(index=index, role="entry", side=side, quantity=unsent, approval=approval))
        return orders

    def side_closed_by(self, order_id: str) -> int:
        """Return the side of the positions that a stop, a target or one of `exits` closes in full, else 0."""
        order = self.known(order_id)
        if order is not None and (order.role in PROTECTIVE or (order.exit_kind and order.closes_all)):
            return -SIGN[order.side]
        return 0

    def closing_reason(self, order_id: str) -> str:
        """Describe the stop, target or time exit that has closed a position."""
        order = self.known(order_id)
        kind = order.exit_kind.replace("_", " ") if order and order.exit_kind else "stop or target"
        return f"its {kind} has closed the position"
