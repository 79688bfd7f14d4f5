"""A user's executor that takes every liberty which docs/integrate.md allows, and keeps its own position.

It also has faults: its orders stall at the venue, and some of its fills are reported in ways that must be refused.
"""

from dataclasses import dataclass
from decimal import Decimal
from random import Random

from msgspec.structs import replace

from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)


@dataclass
class Working:
    request: OrderRequested
    left: Decimal
    fills: int = 0
    is_triggered: bool = False
    is_stalled: bool = False
    """Whether it rests at the venue until it is canceled, as behind a price band."""


@dataclass
class Unbookable:
    """A fill that has happened, and the record that reports it badly."""

    fill: OrderFilled
    value: bytes


SPOILERS = {
    "reused id": lambda fill, old: encode(replace(fill, id=old.id, fee=Decimal("0.01"))),
    "impossible price": lambda fill, _: encode(replace(fill, price=Decimal(0))),
    "misspelled book": lambda fill, _: encode(replace(fill, book="typo")),
    "no book": lambda fill, _: encode(replace(fill, book="")),
    "time as text": lambda fill, _: encode(fill).replace(
        b'"observed_at":%d' % fill.observed_at, b'"observed_at":"now"'
    ),
    "cut off": lambda fill, _: encode(fill)[:-20],
}
"""Each makes a record that must be refused from a fill and an earlier one."""


class OwnExecutor:
    """Trades one instrument. While it `is_sloppy`, it ends orders short, and delays, repeats and reorders reports."""

    def __init__(self, rng):
        self.rng: Random = rng
        self.is_sloppy = True
        self.mixes_fills = rng.random() < 0.5
        """Whether the fill of one order may overtake that of another. The book may then halt, and say why."""
        self.spoils = rng.choice([0, 0, 0.1])
        """The chance that a fill is reported in a way that must be refused."""
        self.ignores_cancels = False
        self.faults: set[tuple[str, str]] = set()
        """The roles of its orders, each with a fault that it has had."""
        self.position = Decimal(0)
        self.working: dict[str, Working] = {}
        self.inbox: list[Event] = []
        self.now = 0
        self._known: set[str] = set()
        self._opened: dict[str, Decimal] = {}
        """By entry: what its stop and take-profit may still close."""
        self._outbox: list[tuple[int, Event]] = []
        self._written: list[Event | Unbookable] = []
        self._roles: dict[str, str] = {}

    def turn(self, now, price):
        """Read the new requests, trade at this price, and return the reports that are due."""
        self.now = now
        requests, self.inbox = self.inbox, []
        for request in requests:
            if isinstance(request, CancelRequested):
                self._cancel(request, price)
            elif request.id not in self._known:
                self._place(request, price)
        for order in list(self.working.values()):
            self._match(order, price)

        due = [self._maybe_spoiled(replace(event, observed_at=now)) for at, event in self._outbox if at <= now]
        self._outbox = [(at, event) for at, event in self._outbox if at > now]
        self._written += due
        if self._written and self._chance(0.1) and isinstance(old := self.rng.choice(self._written), Event):
            due.append(replace(old, occurred_at=now, observed_at=now))
        return due

    def restart(self, now):
        """Return all reports again, as an executor does that is unsure of what it has written."""
        return [replace(report, observed_at=now) if isinstance(report, Event) else report for report in self._written]

    def _maybe_spoiled(self, report):
        earlier = [each for each in self._written if isinstance(each, OrderFilled)]
        if not (isinstance(report, OrderFilled) and earlier and self._chance(self.spoils)):
            return report
        self.faults.add((self._roles[report.order], "refused"))
        spoil = self.rng.choice(list(SPOILERS.values()))
        return Unbookable(report, spoil(report, self.rng.choice(earlier)))

    def _chance(self, probability):
        return self.is_sloppy and self.rng.random() < probability

    def _place(self, request, price):
        self._known.add(request.id)
        self._roles[request.id] = request.role
        if 0 < request.place_by < self.now:
            self._report(OrderExpired, request, "end")
        elif self._chance(0.05):
            self._report(OrderRejected, request, "end", reason="try again")
        else:
            self.working[request.id] = Working(request, request.quantity)
            self._report(OrderAccepted, request, "accepted")
            self._match(self.working[request.id], price)

    def _cancel(self, cancel, price):
        if self.ignores_cancels:
            return
        if cancel.order in self.working:
            self._match(self.working[cancel.order], price)  # it may fill first
        if cancel.order in self.working:
            self._end(self.working[cancel.order], OrderCanceled)

    def _end(self, order, kind):
        del self.working[order.request.id]
        self._report(kind, order.request, "end")

    def _match(self, order, price):
        request = order.request
        side = SIGN[request.side]
        if 0 < request.expires_at <= self.now:
            self._end(order, OrderExpired)
            return
        if order.is_stalled or not self._is_marketable(order, price) or self._chance(0.3):
            return
        if self._chance(0.2 if order.fills else 0.02):
            order.is_stalled = True
            self.faults.add((request.role, "half filled" if order.fills else "stalled"))
            return

        most = min(order.left, max(-side * self.position, 0)) if request.reduce_only else order.left
        most = min(most, self._opened[request.protects]) if request.protects else most
        if not most:
            self._end(order, OrderCanceled)
            return

        quantity = Decimal(self.rng.randint(1, int(most))) if self._chance(0.5) else most
        self.position += side * quantity
        if request.role == "entry":
            self._opened[request.id] = self._opened.get(request.id, 0) + quantity
        elif request.protects:
            self._opened[request.protects] -= quantity

        # Immediate-or-cancel ends an order short, and so does a cut to the position.
        order.left = Decimal(0) if quantity == most or self._chance(0.5) else order.left - quantity
        order.fills += 1
        amounts = {"quantity": quantity, "price": Decimal(price), "fee": Decimal(0), "leaves_quantity": order.left}
        self._report(OrderFilled, request, f"trade-{order.fills}", side=request.side, **amounts)
        if not order.left:
            del self.working[request.id]

    def _is_marketable(self, order, price):
        request = order.request
        side = SIGN[request.side]
        if request.protects:
            way = side if request.role == "stop" else -side
            is_reached = way * (price - request.trigger_price) >= 0
            order.is_triggered |= bool(self._opened.get(request.protects) and is_reached)
            return order.is_triggered
        return request.limit_price is None or side * (price - request.limit_price) <= 0

    def _report(self, kind, request, name, **fields):
        """Queue a report. Those of one order keep their sequence, except that an acceptance may follow a fill."""
        stamps = {"id": f"{request.id}/{name}", "occurred_at": self.now, "observed_at": self.now}
        event = kind(**stamps, key=request.instrument, book=request.book, order=request.id, **fields)
        at = self.now + (self.rng.randint(1, 20) * NS_PER_S if self._chance(0.2) else 0)

        waits = []
        for when, queued in self._outbox:
            are_fills = kind is OrderFilled and isinstance(queued, OrderFilled)
            may_overtake = kind is OrderFilled and isinstance(queued, OrderAccepted)
            if (queued.order == request.id and not may_overtake) or (are_fills and not self.mixes_fills):
                waits.append(when)
        self._outbox.append((max([at, *waits]), event))
