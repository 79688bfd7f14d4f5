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
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, TradeRequested, TradeWithdrawn
from quorum.schemas.events.decisions import BreakerTripped, ConsensusReached, TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.schemas.events.targets import TargetsStated
from tests.simulation.accounts import Violation
from tests.simulation.orders import Decision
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
        self._stated_seq = 0
        """The journal entry of the last target, vote or manual request."""
        self._latest: dict[str, Decision] = {}
        """By instrument, the first approval of its last schedule."""
        self._running: dict[str, Decision] = {}
        """Those of them that nothing has ended."""

    def is_running(self, instrument: str, now: int) -> bool:
        """Return whether an instrument may be waiting for the next step of a schedule."""
        return instrument in self._running and now < self._running[instrument].approval.expires_at

    def continued_by(self, approval: TradeApproved) -> Decision | None:
        """Return the first approval of the schedule that another one continues.

        A schedule begins with a limit order, and all its limit orders expire together. So do schedules that one close
        cuts short; there, an order counts as a new beginning unless the old schedule runs and its target stands.
        """
        first = self._latest.get(approval.key)
        if not (first and approval.style and approval.side == first.approval.side):
            return None
        if approval.limit_price is None:
            return first
        if approval.expires_at != first.approval.expires_at or self._has_full_length(approval):
            return None
        is_same = self._stated_seq < first.approval.seq or approval.quantity == first.approval.quantity
        fits = approval.key in self._running and is_same and approval.max_notional == first.approval.max_notional
        return first if fits or self._has_full_length(first.approval) else None

    def _has_full_length(self, approval: TradeApproved) -> bool:
        return trading_time(self._book, approval.observed_at, approval.expires_at) == self._lasts_ns

    def process(self, event: Event, checker: Checker) -> None:
        """Process one event after the checker has processed it."""
        if isinstance(event, TargetsStated | ConsensusReached | TradeRequested):
            self._stated_seq = event.seq
        if self._book.execution.style != "market" or self._book.execution.route:
            self._running = {name: each for name, each in self._running.items() if not _ends(event, each, checker)}
            self.found += [Violation("entry", event.observed_at, event.key, t) for t in self._faults(event, checker)]

    def _faults(self, event: Event, checker: Checker) -> Iterator[str]:
        if isinstance(event, TradeApproved) and not event.reduce_only:
            if self._book.execution.route:
                yield from self._of_routing(event, checker)
            if event.style and not checker.decisions[event.id].continues:
                self._latest[event.key] = self._running[event.key] = checker.decisions[event.id]
        elif isinstance(event, CancelRequested) and event.order not in checker.orders:
            yield "a cancel came before its order"
        elif isinstance(event, OrderRequested) and event.role == "entry":
            decision = checker.orders[event.id].decision
            if decision and decision.approval.style:
                yield from self._of_child(event, decision, checker)
        elif isinstance(event, OrderFilled) and checker.orders[event.order].request.post_only:
            yield from ["a post-only order took liquidity"] if event.liquidity == "taker" else []

    def _of_child(self, child: OrderRequested, decision: Decision, checker: Checker) -> Iterator[str]:
        first, side = decision.first.approval, 1 if child.side == "buy" else -1
        [instrument] = [each for each in self._book.instruments if each.id == child.instrument]
        if self._running.get(child.key) is not decision.first:
            yield "a child was sent after its schedule had to end"
        if child.quantity % instrument.lot_size or child.max_notional != decision.approval.max_notional:
            yield "a child is off the lot size, or has another max_notional than its approval"
        most, own = (
            (each.approval.max_notional or 0) * checker.accounts.rate(child.key, each.prices)
            for each in (decision.first, decision)
        )
        if own > most * (1 + Decimal("1e-9")):
            yield "a child has a higher max_notional than the first"
        if child.limit_price is None:
            return
        if child.quantity * child.limit_price * instrument.multiplier < instrument.min_notional:
            yield "a child is below the minimum notional"
        if child.limit_price == decision.approval.collar_price:  # it stands for a market order
            return
        if (
            side * (child.limit_price - first.price)
            > first.price * Decimal(repr(self._book.execution.max_chase_bps)) * BPS
        ):
            yield "a limit has followed the market too far"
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
