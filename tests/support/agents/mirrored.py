"""A scene in which one script tests a long position and its mirror image, a short one."""

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.state.orders import Order
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested, OrderRole
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Leg, Target, Unit
from tests.support.agents.answers import accepted, canceled, filled, stated
from tests.support.agents.builders import BTC, at, bar, clock, target_book
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.stating import leg

MAX_ANSWERS = 50
both_sides = pytest.mark.parametrize("side", [1, -1], ids=["long", "short"])


def trim(size: float, limit: float, **levels: float) -> Leg:
    """Return a leg that reduces the position to `size` at a limit."""
    return leg(size, limit, reduces=True, **levels)


class Mirrored(Scene):
    """A book whose full position is 10, after four bars at 100 with an ATR of 2.

    Tests give and read every size and price as for a long position. With `side` -1, prices are mirrored at 100. The
    venue accepts every order and confirms every cancel at once.
    """

    def __init__(
        self, side: int, instruments: Sequence[str | dict[str, Any]] = (BTC,), *, is_live: bool = False, **sections: Any
    ) -> None:
        risk = {"order_quantity": "10", "max_price_age_s": 10**5} | sections.pop("risk", {})
        super().__init__(target_book(instruments, risk=risk, **sections))
        self.desk.began_at = at(0) if is_live else 0
        self.desk.is_live = is_live
        self.side = side
        self.minute = 4.0
        keys = [each.id for each in self.desk.book.instruments]
        self.key = keys[0]
        self.send(clock(0), *(bar(minute, 100.0, 101.0, 99.0, key) for minute in range(1, 5) for key in keys))

    def mirror(self, price: float) -> float:
        """Convert a price between the script and the book."""
        return round(100.0 + self.side * (price - 100), 6)

    def play(self, *events: Event) -> None:
        """Send events, and answer the desk's requests until it has no more."""
        self.send(*events)
        for _ in range(MAX_ANSWERS):
            waiting = [x for x in self._open() if x.is_canceling or (x.protects and not x.is_accepted)]
            if not waiting:
                return
            answer = canceled if waiting[0].is_canceling else accepted
            self.send(answer(self._request(waiting[0].id), self.minute))
        raise AssertionError("the desk never stops replacing its orders")

    def want(self, *legs: Leg, unit: Unit = "fraction", until: int = 0) -> None:
        """State a target."""
        target = Target(instrument=self.key, legs=tuple(map(self._mirrored, legs)), until=until)
        self.play(stated(self.minute, target, unit=unit, saw=self.desk.seq))

    def hold(self, *legs: Leg) -> None:
        """State a target, and fill its first entry at 100."""
        self.want(*legs)
        self.fill("entry")

    def close(self, price: float, *extremes: float) -> None:
        """Close the next bar, which has also traded at `extremes`."""
        self.minute += 1
        prices = [self.mirror(each) for each in (price, *extremes)]
        self.play(bar(self.minute, prices[0], max(prices), min(prices), self.key))

    def order(self, role: OrderRole, price: float | None = None) -> OrderRequested:
        """Return the open order of a role that rests at `price`, or else the oldest, with what is left of it."""
        orders = [x for x in self._open() if x.params.role == role]
        found = next((x for x in orders if self.mirror(x.expected_price()) == price), orders[0])
        return replace(self._request(found.id), quantity=found.open_quantity)

    def fill(self, role: OrderRole, price: float = 100, quantity: str | None = None) -> None:
        """Fill an order, completely unless a quantity is given."""
        order = self.order(role, price)
        size = Decimal(quantity) if quantity else order.quantity
        self.play(filled(order, self.mirror(price), size, self.minute, number=self.desk.seq))

    def cancel(self, reason: str = "", price: float | None = None) -> None:
        """Let the venue end an entry."""
        self.play(replace(canceled(self.order("entry", price), self.minute), reason=reason))

    def orders(self, *roles: OrderRole) -> set[str]:
        """Describe the open orders of some roles or of all, as in `entry 5`, `exit 5 at 110` or `stop at 90`."""
        found = set()
        for order in self._open():
            text = order.params.role if order.protects else f"{order.params.role} {float(order.open_quantity):g}"
            if order.protects or order.params.limit or order.params.trigger:
                text += f" at {self.mirror(order.expected_price()):g}"
            if not roles or order.params.role in roles:
                found.add(text)
        return found

    def levels_of(self, price: float | None) -> tuple[float | None, ...]:
        """Return the stop and the take-profit that were placed with the entry at `price`; None if it is no price."""
        entry = self.order("entry", price).id
        levels = {x.params.role: x.expected_price() for x in self._open() if x.protects == entry}
        return tuple(self.mirror(each) if each else None for each in (levels["stop"], levels["take_profit"]))

    def total(self, role: OrderRole) -> Decimal:
        """Return the open quantity of all orders of a role."""
        return sum((x.open_quantity for x in self._open() if x.params.role == role), Decimal(0))

    def alerts(self, code: str) -> list[dict[str, Any]]:
        """Return the facts of the alerts so far that have this code."""
        return [alert.facts for alert in all_of(AlertRaised, self.emitted) if alert.code == code]

    def _open(self) -> list[Order]:
        return [
            x for each in self.desk.instrument_list for x in (each.orders.working | each.orders.protective).values()
        ]

    def _request(self, order: str) -> OrderRequested:
        return next(each for each in all_of(OrderRequested, self.emitted) if each.id == order)

    def _mirrored(self, step: Leg) -> Leg:
        def moved(price: float | None) -> float | None:
            return price and self.mirror(price)

        old = step.levels
        levels = old and replace(old, stop=moved(old.stop), take_profit=moved(old.take_profit))
        size = self.side * float(step.size)
        return replace(step, size=size, limit=moved(step.limit), trigger=moved(step.trigger), levels=levels)
