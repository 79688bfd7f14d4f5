"""A user's executor that takes every liberty which docs/integrate.md allows, and keeps its own position."""

from dataclasses import dataclass
from decimal import Decimal
from random import Random

from msgspec.structs import replace

from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_S, Event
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


class OwnExecutor:
    """Trades one instrument. While it `is_sloppy`, it ends orders short, and delays, repeats and reorders reports."""

    def __init__(self, rng):
        self.rng: Random = rng
        self.is_sloppy = True
        self.mixes_fills = rng.random() < 0.5
        """Whether the fill of one order may overtake that of another. The book may then halt, and say why."""
        self.position = Decimal(0)
        self.working: dict[str, Working] = {}
        self.inbox: list[Event] = []
        self.now = 0
        self._known: set[str] = set()
        self._opened: dict[str, Decimal] = {}
        """By entry: what its stop and take-profit may still close."""
        self._outbox: list[tuple[int, Event]] = []
        self._written: list[Event] = []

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

        due = [replace(event, observed_at=now) for at, event in self._outbox if at <= now]
        self._outbox = [(at, event) for at, event in self._outbox if at > now]
        self._written += due
        if self._written and self._chance(0.1):
            due.append(replace(self.rng.choice(self._written), occurred_at=now, observed_at=now))
        return due

    def restart(self, now):
        """Return all reports again, as an executor does that is unsure of what it has written."""
        return [replace(event, observed_at=now) for event in self._written]

    def reuse_an_id(self, now, price):
        """Break the guide: trade one share, and report it under the id of an earlier fill."""
        fills = [each for each in self._written if isinstance(each, OrderFilled)]
        if not fills:
            return []
        old = self.rng.choice(fills)
        self.position += SIGN[old.side]
        return [replace(old, quantity=Decimal(1), price=Decimal(price) + Decimal("0.5"), observed_at=now)]

    def _chance(self, probability):
        return self.is_sloppy and self.rng.random() < probability

    def _place(self, request, price):
        self._known.add(request.id)
        if 0 < request.place_by < self.now:
            self._report(OrderExpired, request, "end")
        elif self._chance(0.05):
            self._report(OrderRejected, request, "end", reason="try again")
        else:
            self.working[request.id] = Working(request, request.quantity)
            self._report(OrderAccepted, request, "accepted")
            self._match(self.working[request.id], price)

    def _cancel(self, cancel, price):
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
        if not self._is_marketable(order, price) or self._chance(0.3):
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
