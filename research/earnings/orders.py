"""Finds the filled orders that differ between two coalitions.

Orders are paired by origin, instrument, side and purpose. The origin is the question whose answer caused the order, or
else its time. Ids would not do: they depend on which voter completed the quorum.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from operator import attrgetter

from msgspec.structs import replace

from quorum.agents.common.money import COST_STEP, divide, multiply, plain, quantize, total
from quorum.reports.pages.earnings import ChangedOrder, Filled
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderFilled, OrderRequested, forced_by
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven

Identity = tuple[str | int, str, str, str]
Orders = dict[tuple[Identity, int], ChangedOrder]
"""Filled orders by identity and occurrence, as changes from a book that does not trade."""


class OrderLog:
    """A log that keeps orders with their origins, and fills."""

    def __init__(self) -> None:
        """Create an empty log."""
        self.fills: list[OrderFilled] = []
        self._placed: dict[str, tuple[str | int, int, str]] = {}
        self._answer: VerdictGiven | VerdictFailed | None = None

    def journal(self, event: Event) -> None:
        """Keep a fill, or note the answer that the next orders may come from."""
        if type(event) is OrderFilled:
            self.fills.append(event)
        elif type(event) is VerdictGiven or type(event) is VerdictFailed:
            self._answer = event

    def derived(self, event: Event) -> None:
        """Keep the origin, time and purpose of an order."""
        if type(event) is OrderRequested:
            answer, at = self._answer, event.observed_at
            self._placed[event.id] = answer.question if answer and answer.seq == event.seq else at, at, event.purpose

    def filled(self) -> Orders:
        """Return the filled orders, including the venue's liquidations and settlements."""
        by_order: dict[str, list[OrderFilled]] = defaultdict(list)
        for fill in self.fills:
            by_order[fill.order].append(fill)
        orders: Orders = {}
        seen = Counter[Identity]()
        for order, fills in by_order.items():
            first = fills[0]
            origin, at, purpose = self._placed.get(order) or (first.occurred_at, first.occurred_at, forced_by(order))
            quantity = total(fill.quantity for fill in fills)
            price = divide(total(multiply(fill.quantity, fill.price) for fill in fills), quantity)
            after = Filled(plain(quantity), plain(quantize(price, COST_STEP)))
            identity = origin, first.key, first.side, purpose
            seen[identity] += 1
            orders[identity, seen[identity]] = ChangedOrder(
                id=order, at=at, instrument=first.key, side=first.side, purpose=purpose, before=None, after=after
            )
        return orders


def changed_orders(before: Orders, after: Orders) -> list[ChangedOrder]:
    """Return the orders that were added, removed or filled differently, by time."""
    changed = [replace(order, before=order.after, after=None) for key, order in before.items() if key not in after]
    for key, order in after.items():
        earlier = before[key].after if key in before else None
        if earlier != order.after:
            changed.append(replace(order, before=earlier))
    return sorted(changed, key=attrgetter("at"))
