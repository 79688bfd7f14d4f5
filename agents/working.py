"""The orders that a book has under way, and the positions that they lead to."""

from __future__ import annotations

from decimal import Decimal

import msgspec
import numpy as np

from quorum.agents.agent import Agent, Moves, State
from quorum.agents.entries.schedule import Schedule
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.money import ZERO, add, negative, subtract
from quorum.agents.rules.order import PROTECTIVE, SIGN, Order
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderRole


class OrdersState(State, kw_only=True):
    """Orders by id: working orders, and the latest finished ones, oldest first."""

    working: dict[str, Order]
    done: dict[str, Order]
    heading: np.ndarray
    """int64[instruments]: side (1 long, -1 short, 0 flat) that the book will be on once its working orders are done."""
    schedules: dict[str, Schedule] = msgspec.field(default_factory=dict)
    """Entries that are being sent as child orders, by approval. `due` is the next step of one."""
    unprotected: list[str] = msgspec.field(default_factory=list)
    """Entries of open positions whose stop was given up."""


class WorkingOrders(Agent[OrdersState]):
    """The state of the orders agent, and what other agents read from it."""

    by_instrument = ("heading",)

    def __init__(self, book: Book, portfolio: Portfolio) -> None:
        """`portfolio` provides the positions."""
        super().__init__(book, OrdersState(working={}, done={}, heading=np.zeros(len(book.instruments), np.int64)))
        self._portfolio = portfolio

    def _moved(self, saved: OrdersState, moves: Moves) -> OrdersState:
        saved.working, saved.done = moves.indexed(saved.working), moves.indexed(saved.done)
        saved.schedules = moves.indexed(saved.schedules)
        return super()._moved(saved, moves)

    def under_way(self, index: int) -> list[Order]:
        """Return the working entries and exits of an instrument, and the unsent rest of a schedule as another entry."""
        working = self.state.working
        orders = [order for order in working.values() if order.index == index and order.role not in PROTECTIVE]
        for approval, schedule in self.state.schedules.items():
            if schedule.index == index:
                sent = working[schedule.child].left if schedule.child in working else ZERO
                unsent = max(subtract(schedule.left, sent), ZERO)
                side = schedule.terms.side
                orders.append(Order(index=index, role="entry", side=side, quantity=unsent, approval=approval))
        return orders

    def _turn(self, index: int, held: Decimal) -> None:
        """Update `heading`. The first listing of a routed symbol heads wherever one of its listings does."""
        heading, listings = self.state.heading, self.listings[index]
        heading[index] = self._heading(index, held)
        if len(listings) > 1:
            sides = (self._heading(k, held if k == index else self._portfolio.quantity(k)) for k in listings)
            heading[listings[0]] = next(filter(None, sides), 0)

    def _heading(self, index: int, held: Decimal) -> int:
        """Return the side of the last entry under way, or else that of the position unless an exit closes it."""
        entered, kept = 0, (held > ZERO) - (held < ZERO)
        for order in self.under_way(index):
            if order.role == "entry" and not order.canceling:
                entered = SIGN[order.side]
            elif order.closes_all:
                kept = 0
        return entered or kept

    def open_on(self, index: int, side: int) -> Decimal:
        """Return the quantity that the book holds on a side, plus what working entries may still add."""
        held = self._portfolio.quantity(index)
        quantity = max(held if side > 0 else negative(held), ZERO)
        for order in self.under_way(index):
            if order.role == "entry" and SIGN[order.side] == side:
                quantity = add(quantity, order.left)
        return quantity

    def most(self, index: int) -> Decimal:
        """Return the largest position, on either side, that holdings and working orders may lead to."""
        return max(self.open_on(index, 1), self.open_on(index, -1))

    def at_stake(self, index: int, side: int) -> Decimal:
        """Return the part of `open_on` that no working exit closes.

        A partial exit is not relied on, and neither is an exit for an entry that was sent after it.
        """
        held = self._portfolio.quantity(index)
        quantity = max(held if side > 0 else negative(held), ZERO)
        for order in self.under_way(index):
            if order.role == "entry" and SIGN[order.side] == side:
                quantity = add(quantity, order.left)
            elif order.closes_all and SIGN[order.side] == -side:
                quantity = max(subtract(quantity, order.left), ZERO)
        return quantity

    def is_timing_out(self, index: int, side: int) -> bool:
        """Return whether a time exit is closing this side of an instrument, at any of its listings."""
        orders = (order for k in self.listings[index] for order in self.under_way(k))
        return any(order.exit_kind == "time_exit" and SIGN[order.side] == -side for order in orders)

    def _is_protected(self, entry_id: str, role: OrderRole) -> bool:
        """Return whether an entry's stop or target is working and not being canceled."""
        for order in self.state.working.values():
            if order.protects == entry_id and order.role == role and not order.canceling:
                return True
        return False

    def side_protected_by(self, order_id: str) -> int:
        """Return the side of the positions that a stop, a target or a time exit closes; 0 for any other order."""
        order = self.known(order_id)
        if order is not None and (order.role in PROTECTIVE or (order.exit_kind and order.closes_all)):
            return -SIGN[order.side]
        return 0

    def closed_by(self, order_id: str) -> str:
        """Describe the stop, target or time exit that has closed a position."""
        order = self.known(order_id)
        kind = order.exit_kind.replace("_", " ") if order and order.exit_kind else "stop or target"
        return f"its {kind} has closed the position"

    def known(self, order_id: str) -> Order | None:
        """Return a working or recently finished order, or None."""
        return self.state.working.get(order_id) or self.state.done.get(order_id)
