"""Check entries that take several orders, or may go to several venues.

Each order of a schedule has its own approval. None follows an event that ends it, none is off the venue's steps
or beyond `max_chase_bps`, and together they stay within the first approval. A routed symbol is held at one venue at a
time, the cheapest that was able.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, TradeWithdrawn
from quorum.schemas.events.decisions import BreakerTripped, TradeApproved, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from tests.simulation.accounts import Violation
from tests.simulation.orders import Decision
from tests.simulation.pretrade import is_barred
from tests.simulation.sessions import trading_time

if TYPE_CHECKING:
    from tests.simulation.checker import Checker

BPS = Decimal("0.0001")


class Entries:
    """Follows each approved entry until something ends it."""

    def __init__(self, book: Book) -> None:
        self.found: list[Violation] = []
        self._book = book
        self._lasts_ns = book.execution.steps * (book.execution.interval_s or book.features.bar_s) * NS_PER_S
        self._latest: dict[str, Decision] = {}
        """By instrument, the first approval of its last schedule."""
        self._running: dict[str, Decision] = {}
        """Those of them that nothing has ended."""
        self._rejected_seq: dict[str, int] = {}

    def is_running(self, instrument: str, now: int) -> bool:
        """Return whether an instrument may be waiting for the next step of a schedule."""
        return instrument in self._running and now < self._running[instrument].approval.expires_at

    def continued_by(self, decision: Decision, checker: Checker) -> Decision | None:
        """Return the first approval of the schedule that another one continues.

        A schedule begins with a limit order, and all its limit orders expire together. So do schedules that one close
        cuts short; there, an order counts as a new beginning unless it keeps the bounds of the running schedule.
        """
        approval, first = decision.approval, self._latest.get(decision.approval.key)
        if not (first and approval.style and approval.side == first.approval.side):
            return None
        if approval.limit_price is None:
            return first
        is_in_time = approval.expires_at == first.approval.expires_at or self._resumes(approval, first.approval)
        if not is_in_time or self._has_full_length(approval):
            return None
        most, own = ((each.adds_to or 0) + each.quantity for each in (first.approval, approval))
        fits = approval.key in self._running and own <= most and not any(self._excesses(decision, first, checker))
        return first if fits or self._has_full_length(first.approval) else None

    def _resumes(self, approval: TradeApproved, first: TradeApproved) -> bool:
        """Return whether an order lies within the steps of a schedule whose first order `risk.hours` has cut short."""
        return (
            is_barred(self._book, first.key, first.expires_at + 1)
            and self._rejected_seq.get(first.key, 0) <= first.seq
            and trading_time(self._book, first.observed_at, approval.expires_at) <= self._lasts_ns
        )

    def _excesses(self, decision: Decision, first: Decision, checker: Checker) -> Iterator[str]:
        """Yield the bounds of a schedule that an approval goes beyond."""
        approval, price = decision.approval, first.approval.price
        most, own = (
            (each.approval.max_notional or 0) * checker.accounts.rate(approval.key, each.prices)
            for each in (first, decision)
        )
        if own > most * (1 + Decimal("1e-9")):
            yield "a child has a higher max_notional than the first"
        chased = (1 if approval.side == "buy" else -1) * ((approval.limit_price or price) - price)
        if chased > price * Decimal(repr(self._book.execution.max_chase_bps)) * BPS:
            yield "a limit has followed the market too far"

    def _has_full_length(self, approval: TradeApproved) -> bool:
        return trading_time(self._book, approval.observed_at, approval.expires_at) == self._lasts_ns

    def process(self, event: Event, checker: Checker) -> None:
        """Process one event after the checker has processed it."""
        if self._book.execution.style != "market" or self._book.execution.route:
            self._running = {name: each for name, each in self._running.items() if not _ends(event, each, checker)}
            self.found += [Violation("entry", event.observed_at, event.key, t) for t in self._faults(event, checker)]

    def _faults(self, event: Event, checker: Checker) -> Iterator[str]:
        if isinstance(event, TradeApproved) and not event.reduce_only:
            if self._book.execution.route:
                yield from self._of_routing(event, checker)
            if event.style and not checker.decisions[event.id].continues:
                self._latest[event.key] = self._running[event.key] = checker.decisions[event.id]
        elif isinstance(event, TradeRejected) and not event.request:
            self._rejected_seq[event.key] = event.seq
        elif isinstance(event, CancelRequested) and event.order not in checker.orders:
            yield "a cancel came before its order"
        elif isinstance(event, OrderRequested) and event.role == "entry":
            decision = checker.orders[event.id].decision
            if decision and decision.approval.style:
                yield from self._of_child(event, decision, checker)
        elif isinstance(event, OrderFilled) and checker.orders[event.order].request.post_only:
            yield from ["a post-only order took liquidity"] if event.liquidity == "taker" else []

    def _of_child(self, child: OrderRequested, decision: Decision, checker: Checker) -> Iterator[str]:
        first = decision.first.approval
        [instrument] = [each for each in self._book.instruments if each.id == child.instrument]
        if self._running.get(child.key) is not decision.first:
            yield "a child was sent after its schedule had to end"
        if child.quantity % instrument.lot_size or child.max_notional != decision.approval.max_notional:
            yield "a child is off the lot size, or has another max_notional than its approval"
        yield from self._excesses(decision, decision.first, checker)
        if child.limit_price != (decision.approval.limit_price or decision.approval.collar_price):
            yield "a child has another limit than its approval"
        if child.limit_price is None:
            return
        if child.quantity * child.limit_price * instrument.multiplier < instrument.min_notional:
            yield "a child is below the minimum notional"
        if child.limit_price == decision.approval.collar_price:  # it stands for a market order
            return
        if not child.expires_at or trading_time(self._book, first.observed_at, child.expires_at) > self._lasts_ns:
            yield "a limit outlasts its schedule"

    def _of_routing(self, approval: TradeApproved, checker: Checker) -> Iterator[str]:
        symbol, side = approval.instrument.split("@")[0], 1 if approval.side == "buy" else -1
        for name, held in checker.accounts.quantity.items():
            working = (each for each in checker.orders.values() if each.left and each.request.key == name)
            is_entering = any(each.request.role == "entry" for each in working)
            if name != approval.instrument and name.split("@")[0] == symbol and (held or is_entering):
                yield f"the symbol is still held as {name}"
        able = {route.instrument: side * route.net_price for route in approval.routes if not route.excluded}
        if approval.routes and approval.instrument not in able:
            yield "its venue was excluded"
        elif approval.routes and able[approval.instrument] > min(able.values()):
            yield "another venue was cheaper"


def _ends(event: Event, first: Decision, checker: Checker) -> bool:
    """Return whether no child of an entry may follow an event."""
    entry = first.approval
    if isinstance(event, TradeApproved):
        return event.instrument == entry.instrument and event.side != entry.side
    if isinstance(event, CancelRequested) and (canceled := checker.orders.get(event.order)):
        return canceled.first is first and canceled.request.role == "entry"
    if isinstance(event, OrderFilled):
        order = checker.orders[event.order]
        return order.first is first and (order.request.reduce_only or not order.left)
    return (
        isinstance(event, BookPaused | KillSwitchPulled)
        or (
            isinstance(event, BreakerTripped)
            and event.action != "alert"
            and checker.asking.get((event.rule, event.key), event.seq) > entry.seq  # else it was confirmed under it
            and event.key in (entry.instrument, entry.book)
        )
        or (isinstance(event, TradeWithdrawn) and event.request == entry.request)
    )
