"""Check entries that take several orders, or may go to several venues.

No child follows an event that ends its schedule, none is off the venue's steps or beyond `max_chase_bps`, and
together they stay within the approval. A routed symbol is held at one venue at a time, the cheapest that was able.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, TradeWithdrawn
from quorum.schemas.events.decisions import BreakerTripped, ScheduleEnded, TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from tests.simulation.accounts import Violation
from tests.simulation.sessions import trading_time

if TYPE_CHECKING:
    from tests.simulation.checker import Checker

BPS = Decimal("0.0001")


class Entries:
    """Follows each approved entry until something ends it."""

    def __init__(self, book: Book) -> None:
        self.found: list[Violation] = []
        self._book = book
        self._running: dict[str, TradeApproved] = {}

    def is_running(self, instrument: str) -> bool:
        """Return whether more children may follow on an instrument."""
        return any(approval.instrument == instrument for approval in self._running.values())

    def process(self, event: Event, checker: Checker) -> None:
        """Process one event after the checker has processed it."""
        if self._book.execution.style != "market" or self._book.execution.route:
            self._running = {name: each for name, each in self._running.items() if not _ends(event, each, checker)}
            self.found += [Violation("entry", event.observed_at, event.key, t) for t in self._faults(event, checker)]

    def _is_scheduled(self, approval: TradeApproved) -> bool:
        return self._book.execution.style != "market" and not (approval.limit_price or approval.trigger_price)

    def _faults(self, event: Event, checker: Checker) -> Iterator[str]:
        if isinstance(event, TradeApproved) and not event.reduce_only:
            if self._book.execution.route:
                yield from self._of_routing(event, checker)
            if self._is_scheduled(event):
                self._running[event.id] = event
        elif isinstance(event, CancelRequested) and event.order not in checker.orders:
            yield "a cancel came before its order"
        elif isinstance(event, OrderRequested) and event.role == "entry":
            decision = checker.orders[event.id].decision
            if decision and self._is_scheduled(decision.approval):
                yield from self._of_child(event, decision.approval)
        elif isinstance(event, OrderFilled) and checker.orders[event.order].request.post_only:
            yield from ["a post-only order took liquidity"] if event.liquidity == "taker" else []

    def _of_child(self, child: OrderRequested, approval: TradeApproved) -> Iterator[str]:
        settings, side = self._book.execution, 1 if child.side == "buy" else -1
        [instrument] = [each for each in self._book.instruments if each.id == child.instrument]
        if approval.id not in self._running:
            yield "a child was sent after its schedule had to end"
        if child.quantity % instrument.lot_size or child.max_notional != approval.max_notional:
            yield "a child is off the lot size, or has another max_notional than its approval"
        if child.limit_price is None:
            return
        if child.quantity * child.limit_price * instrument.multiplier < instrument.min_notional:
            yield "a child is below the minimum notional"
        if child.limit_price == approval.collar_price:  # it stands for a market order
            return
        if side * (child.limit_price - approval.price) > approval.price * Decimal(repr(settings.max_chase_bps)) * BPS:
            yield "a limit has followed the market too far"
        lasts_s = settings.steps * (settings.interval_s or self._book.features.bar_s)
        if trading_time(self._book, approval.observed_at, child.expires_at) > lasts_s * NS_PER_S:
            yield "a limit outlasts its schedule"

    def _of_routing(self, approval: TradeApproved, checker: Checker) -> Iterator[str]:
        symbol, side = approval.instrument.split("@")[0], 1 if approval.side == "buy" else -1
        for name, held in checker.accounts.quantity.items():
            working = (each for each in checker.orders.values() if each.left and each.request.key == name)
            is_entering = self.is_running(name) or any(
                each.request.is_stop_entry and not each.cancel_at for each in working
            )
            if name != approval.instrument and name.split("@")[0] == symbol and (held or is_entering):
                yield f"the symbol is still held as {name}"
        able = {route.instrument: side * route.net_price for route in approval.routes if not route.excluded}
        if approval.routes and able[approval.instrument] > min(able.values()):
            yield "another venue was cheaper"


def _ends(event: Event, entry: TradeApproved, checker: Checker) -> bool:
    """Return whether no child of an entry may follow an event."""
    if isinstance(event, TradeApproved):
        return event.instrument == entry.instrument and event.side != entry.side
    if isinstance(event, OrderFilled):
        order = checker.orders[event.order].request
        return order.approval == entry.id and order.reduce_only
    return (
        isinstance(event, BookPaused | KillSwitchPulled)
        or (
            isinstance(event, BreakerTripped)
            and event.action != "alert"
            and event.key in (entry.instrument, entry.book)
        )
        or (isinstance(event, TradeWithdrawn) and event.request == entry.request)
        or (isinstance(event, ScheduleEnded) and event.approval == entry.id)
    )
