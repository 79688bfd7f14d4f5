"""Checks a run whose settings change. The checker's risk invariants apply throughout, with the settings in force.

Each request to change settings also obeys:

- It is refused exactly if it would lose or misstate positions or orders, or pay out more cash than there is.
- Otherwise positions, orders and cash stay, except for deposits and withdrawals, working entries, which are canceled
  and judged anew, and instruments marked as closing, whose positions are closed.

Whether an entry is missing, and whether a position has its stop, is judged only in runs whose settings stay.
"""

from decimal import Decimal
from math import inf

import msgspec

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.events.control import (
    BookChangeRequested,
    ClockTicked,
)
from quorum.schemas.events.decisions import ConsensusFailed, TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused, BookRetired
from quorum.schemas.events.targets import TargetsStated
from tests.support.simulation.accounts import MARKET, ZERO
from tests.support.simulation.checker import Checker
from tests.support.simulation.intents import Intents
from tests.support.simulation.orders import Order

DECIDING = "strategy", "exits", "breakers", "analysts", "consensus"
"""The sections whose new settings may call for an exit."""


class NoIntents(Intents):
    """Disables the check for missing proposals, because they depend on settings that change."""

    def process(self, event: Event, checker: Checker) -> None:
        """Ignore the event."""


def _signal_of(book: Book, name: str) -> str:
    """Return the instrument whose prices decide another's position: with routing, the first of the same symbol."""
    symbol = name.partition("@")[0]
    return next(x.id for x in book.instruments if x.id.partition("@")[0] == symbol) if book.execution.route else name


class ChangeChecker(Checker):
    """Checker of a run whose settings change."""

    def __init__(self, book: Book) -> None:
        super().__init__(book)
        self._intents = NoIntents(book)
        self.has_one_size = False
        self._expected_refusal = ""
        self._before = book
        self._effects_until: float = 0
        """The last journal record whose answers follow from new settings alone."""
        self._time_limits: dict[str, int] = {}
        """By instrument, the time at which the strategy's last target ends."""
        self._handlers |= {
            BookChangeRequested: self._on_requested,
            BookChangeRefused: self._on_refused,
            BookChanged: self._on_changed,
            BookRetired: self._on_retired,
            ConsensusFailed: self._on_failed,
            OrderRejected: self._on_rejected,
            TargetsStated: self._on_targets,
            ClockTicked: self._on_tick,
        }

    def process(self, event: Event) -> None:
        if isinstance(event, MARKET) and all(each.id != event.key for each in self.book.instruments):
            return
        super().process(event)
        if event.seq <= self._effects_until:
            self._check_effect(event)

    def _on_tick(self, event: ClockTicked) -> None:
        self._effects_until = min(self._effects_until, event.seq)

    def _on_targets(self, event: TargetsStated) -> None:
        self._time_limits |= {each.instrument: each.until for each in event.targets}
        if event.targets:  # these may call for an exit
            self._effects_until = 0

    def _check_protection(self) -> None:
        """Skip the check, which knows only one set of stops, ticks and latencies."""

    def _check_effect(self, event: Event) -> None:
        """Report a position or an order that new settings have ended without cause."""
        if isinstance(event, TradeApproved) and event.reduce_only:
            instrument = next(each for each in self.book.instruments if each.id == event.key)
            is_over = 0 < self._time_limits.get(event.key, 0) <= event.observed_at
            if not (instrument.closing or (event.side == "buy" and not instrument.shortable) or is_over):
                self._report("traded", event, event.key, "new settings closed a position")
        elif isinstance(event, CancelRequested):
            order = self.orders[event.order].request
            was_closing = any(each.id == event.key and each.closing for each in self._before.instruments)
            if order.protects or (order.role == "exit" and not (was_closing or order.limit_price)):
                self._report("canceled", event, event.key, f"new settings canceled a {order.role}")

    def open_orders(self, instrument: str = "") -> dict[str, Order]:
        """Return the orders that are still working as far as the book knows."""
        return {
            name: order
            for name, order in self.orders.items()
            if order.left and instrument in ("", order.request.instrument)
        }

    def forbids(self, book: Book) -> str:
        """Return why these settings must be refused, or an empty string."""
        now = {instrument.id: instrument for instrument in book.instruments}
        accounts = self.accounts
        paid_out = self.book.cash - book.cash
        if paid_out > 0 and paid_out > min(accounts.cash, accounts.equity()):
            return "overdrawn"
        if book.currency != self.book.currency:
            return "other money"
        for before in self.book.instruments:
            held = abs(accounts.quantity[before.id])
            orders = self.open_orders(before.id)
            if not held and not orders:
                continue
            after = now.get(before.id)
            if after is None or after.multiplier != before.multiplier:
                return f"{before.id} is held or ordered"
            if held % after.lot_size or before.lot_size % after.lot_size:
                return f"{before.id} is held or ordered in other lots"
            if _signal_of(self.book, before.id) != _signal_of(book, before.id):
                return f"{before.id} is held or ordered on another listing's signal"
        return ""

    def _on_requested(self, request: BookChangeRequested) -> None:
        self._expected_refusal = self.forbids(book_of(request.settings))

    def _on_refused(self, refusal: BookChangeRefused) -> None:
        is_retirement = refusal.cause.startswith("BookRetirement")
        if not (self._is_engaged() if is_retirement else self._expected_refusal):
            self._report("refused", refusal, "", refusal.reason)

    def _on_retired(self, event: BookRetired) -> None:
        if self._is_engaged():
            self._report("retired", event, "", "it has positions or orders")

    def _is_engaged(self) -> bool:
        return any(self.accounts.quantity.values()) or bool(self.open_orders())

    def _on_changed(self, event: BookChanged) -> None:
        if self._expected_refusal:
            self._report("not refused", event, "", self._expected_refusal)
        book = book_of(event.settings)
        risks = msgspec.structs.asdict(book.risk)
        for name, value in msgspec.structs.asdict(self.book.risk).items():
            if name in self.limits and risks[name] != value and name != "code":
                self.limits[name] = None if risks[name] is None else Decimal(repr(float(risks[name])))

        accounts = self.accounts
        for instrument in book.instruments:
            accounts.units[instrument.id] = instrument.multiplier
            accounts.quantity.setdefault(instrument.id, ZERO)
            accounts.cost.setdefault(instrument.id, ZERO)
        accounts.cash += book.cash - self.book.cash

        # Orders that are under way keep the latency of their time.
        self.latency_ns = max(self.latency_ns, book.venue.latency_ms * NS_PER_MS)
        decides_alike = all(getattr(book, name) == getattr(self.book, name) for name in DECIDING)
        self._effects_until = inf if decides_alike else event.seq  # the next clock event ends them
        self._before = self.book
        self.book = book

    def _on_failed(self, event: ConsensusFailed) -> None:
        """Report a model outage that counts models which the book no longer asks."""
        removed = {vote.model for vote in event.votes}.difference(self.book.asked)
        if event.reason == "no_quorum" and removed:
            self._report("false outage", event, event.key, f"{removed} are not asked any more")

    def _on_rejected(self, event: OrderRejected) -> None:
        self._on_end(event)
        if "multiple of" in event.reason:
            self._report("wrong steps", event, event.key, event.reason)
