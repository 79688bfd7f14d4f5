"""In-memory executors, one that honors the contract and many that break a rule each, and a stage to test them."""

import re
from collections import defaultdict
from decimal import Decimal
from typing import Any, ClassVar

import msgspec

from quorum.ledger.money import floor_to_step, plain
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderAnswer,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from quorum.streams.transports.raw_records import RawRecord
from quorum.testkit.conformance.player import ConformanceSettings
from quorum.testkit.conformance.script import play
from quorum.testkit.conformance.stage import QUOTE_EVERY_S, ConformanceStage
from quorum.testkit.conformance.transcript import ExecutorReport, Transcript
from tests.support.replay.market import book_of

BOOK = msgspec.structs.replace(book_of(instruments=1), name="kit")
LOT = BOOK.instruments[0].lot_size
T0 = 1_700_000_000 * NS_PER_S
SETTINGS = ConformanceSettings(price=Decimal(100), wait_s=4, start_s=4, burst=4)


class Honest:
    """Fills up to a tenth of each quote's size, at its price. A cancel comes too late for a market order."""

    key: ClassVar[bytes] = b"kit"

    def __init__(self) -> None:
        self.now = T0
        self.seen: set[str] = set()
        self.open: dict[str, OrderRequested] = {}
        self.triggered: set[str] = set()
        self.filled: defaultdict[str, Decimal] = defaultdict(Decimal)
        self.closed: defaultdict[str, Decimal] = defaultdict(Decimal)
        self.opened: dict[str, Decimal] = {}
        """Price of the first fill of each entry."""
        self.position = self.price = Decimal(0)
        self.out: list[tuple[bytes, bytes, int]] = []
        """Key, value and partition of each record written."""

    def deliver(self, event: OrderRequested | CancelRequested) -> None:
        if event.id in self.seen:
            return
        self.seen.add(event.id)
        if isinstance(event, CancelRequested):
            self.cancel(event)
        elif 0 < event.place_by < self.now:
            self.expire_late(event)
        elif event.post_only:
            self.place_post_only(event)
        elif event.quantity < LOT:
            self.publish(OrderRejected, event, "end", reason="too small")
        else:
            self.place(event)

    def place(self, order: OrderRequested) -> None:
        self.publish(OrderAccepted, order, "accepted")
        self.open[order.id] = order

    def place_post_only(self, order: OrderRequested) -> None:
        self.publish(OrderRejected, order, "end", reason="it would take")

    def expire_late(self, order: OrderRequested) -> None:
        """Expire an order that was decided at an outdated price."""
        self.publish(OrderExpired, order, "end")

    def cancel(self, request: CancelRequested) -> None:
        if request.order in self.open and self.open[request.order].order_type != "market":
            self.end(request.order, request.reason)

    def end(self, order: str, reason: str) -> None:
        if order in self.open:
            self.publish(OrderCanceled, self.open.pop(order), "end", reason=reason)

    def expire(self) -> None:
        for order in list(self.open.values()):
            if 0 < order.expires_at <= self.now:
                self.publish(OrderExpired, self.open.pop(order.id), "end")

    def restart(self) -> None:
        """Restart without losing any state."""

    # The market

    def on_quote(self, price: Decimal, size: Decimal) -> None:
        self.price = price
        self.expire()
        for order in sorted(self.open.values(), key=lambda order: not order.protects):
            if order.id in self.open and self.is_due(order, price):
                self.trade(order, price, size / 10)

    def is_due(self, order: OrderRequested, price: Decimal) -> bool:
        if self.now < order.place_from or (order.protects and self.lot(order.protects) <= 0 < self.position):
            return False
        if order.order_type == "limit" and order.limit_price:
            return price <= order.limit_price if order.side == "buy" else price >= order.limit_price
        if order.order_type == "market":
            return not order.reduce_only or not self.is_entering()
        level = self.level(order)
        if level is not None and (
            price <= level if (order.order_type, order.side) == ("stop", "sell") else price >= level
        ):
            self.triggered.add(order.id)
        return order.id in self.triggered

    def lot(self, entry: str) -> Decimal:
        return self.filled[entry] - self.closed[entry]

    def is_opposed(self, order: OrderRequested) -> bool:
        return order.is_stop_entry and order.side == "sell" and self.position > 0

    def is_entering(self) -> bool:
        return any(order.order_type == "market" and not order.reduce_only for order in self.open.values())

    def level(self, order: OrderRequested) -> Decimal | None:
        """Return the price at which a stop or take-profit triggers, or None while there is nothing to protect."""
        if order.protects and order.protects not in self.opened:
            return None
        if order.trigger_pct:
            return self.opened[order.protects] * (1 + order.trigger_pct / 100)
        if order.trigger_distance is None:
            return order.trigger_price
        away = order.trigger_distance if order.order_type == "take_profit" else -order.trigger_distance
        return self.opened[order.protects] + away

    def trade(self, order: OrderRequested, price: Decimal, offered: Decimal) -> None:
        if order.protects:
            self.end_entry(order.protects)
        allowed = min(self.max_fill(order, price), order.quantity - self.filled[order.id])
        quantity = min(allowed, offered)
        if quantity:
            self.fill(order, quantity, price)
        if quantity == allowed:
            self.end(order.id, "nothing left that it may trade")

    def end_entry(self, order: str) -> None:
        self.end(order, "its stop or take-profit has traded")

    def max_fill(self, order: OrderRequested, price: Decimal) -> Decimal:
        """Return the most that an order may trade: what is left to close, or what its own limits allow."""
        if order.reduce_only:
            return max(self.position if order.side == "sell" else -self.position, Decimal(0))
        if order.max_notional is None:
            return Decimal(0) if self.is_opposed(order) else order.quantity
        if self.has_passed(order, price):
            return Decimal(0)
        return max(floor_to_step(order.max_notional / price, LOT) - self.filled[order.id], Decimal(0))

    def has_passed(self, entry: OrderRequested, price: Decimal) -> bool:
        stops = [order.trigger_price for order in self.open.values() if order.protects == entry.id]
        return any(stop is not None and price <= stop for stop in stops)

    def fill(self, order: OrderRequested, quantity: Decimal, price: Decimal) -> None:
        self.position += quantity if order.side == "buy" else -quantity
        self.opened.setdefault(order.id, price)
        self.filled[order.id] += quantity
        self.closed[order.protects] += quantity
        if self.filled[order.id] == order.quantity:
            self.open.pop(order.id, None)
        self.publish_fill(order, quantity, price, order.quantity - self.filled[order.id])

    # Output

    def publish_fill(self, order: OrderRequested, quantity: Decimal, price: Decimal, leaves: Decimal) -> None:
        self.publish(
            OrderFilled,
            order,
            f"fill{self.filled[order.id]}",
            side=order.side,
            quantity=plain(quantity),
            price=price,
            fee=Decimal(0),
            leaves_quantity=plain(leaves),
        )

    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        defaults: dict[str, Any] = {
            "id": f"{order.id}/{what}",
            "key": order.instrument,
            "book": order.book,
            "order": order.id,
            "occurred_at": self.now,
            "observed_at": self.now,
        }
        self.write(encode(kind(**(defaults | fields))))

    def write(self, value: bytes, partition: int = 3) -> None:
        self.out.append((self.key, value, partition))


class MemoryStage(ConformanceStage):
    """Runs the script against an executor in memory; time advances with the quotes."""

    def __init__(self, executor: Honest, book: Book = BOOK) -> None:
        super().__init__(book)
        self.executor = executor

    def now(self) -> int:
        return self.executor.now

    def deliver(self, event: OrderRequested | CancelRequested) -> None:
        self.executor.deliver(event)

    def quote(self) -> None:
        self.executor.on_quote(self.price, self.size)

    def report(self) -> None:
        """Do nothing: everything sent has arrived."""

    def run_market(self, seconds: float) -> None:
        for _ in range(round(seconds / QUOTE_EVERY_S)):
            self.quote()
            self.executor.now += int(QUOTE_EVERY_S * NS_PER_S)
            for key, value, partition in self.executor.out[len(self.seen.replies) :]:
                record = RawRecord("paper-fills", partition, len(self.seen.replies), self.now() // 1_000_000, value)
                self.seen.read(ExecutorReport(record, key, self.now()))


def played_to(executor: Honest) -> Transcript:
    """Run the whole script against an executor."""
    return play(MemoryStage(executor), SETTINGS, executor.restart)


# Executors that each break a rule


class Unreadable(Honest):
    def write(self, value: bytes, partition: int = 3) -> None:
        super().write(re.sub(rb'"price":"([0-9.]+)"', rb'"price":\1', value), partition)


class Ahead(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        ahead: dict[str, Any] = {"observed_at": self.now + 60 * NS_PER_S} if kind is OrderCanceled else {}
        super().publish(kind, order, what, **(fields | ahead))


class KeyedByOrder(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        super().publish(kind, order, what, **fields)
        self.out.append((order.id.encode(), *self.out.pop()[1:]))


class Scattered(Honest):
    def write(self, value: bytes, partition: int = 3) -> None:
        super().write(value, len(self.out) % 2)


class ConfirmsCancelsOfStrangers(Honest):
    def cancel(self, request: CancelRequested) -> None:
        super().cancel(request)
        if request.order not in self.seen:
            stranger = OrderCanceled(
                id=f"{request.order}/end",
                key=request.key,
                book="kit",
                order=request.order,
                occurred_at=self.now,
                observed_at=self.now,
            )
            self.write(encode(stranger))


class SidesMixedUp(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        super().publish(kind, order, what, **(fields | ({"side": "buy"} if "side" in fields else {})))


class OneIdForAllFills(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        super().publish(kind, order, "fill" if kind is OrderFilled else what, **fields)


class SwallowsRefusals(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        if kind is not OrderRejected:
            super().publish(kind, order, what, **fields)


class FillsUnaccepted(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        if kind is not OrderAccepted or order.order_type != "market":
            super().publish(kind, order, what, **fields)


class CountsWhatComesTwice(Honest):
    """Executes a repeated order once more, with a new fill id."""

    is_sure = True

    def deliver(self, event: OrderRequested | CancelRequested) -> None:
        if self.is_sure and event.id in self.seen and isinstance(event, OrderRequested) and event.id not in self.open:
            self.is_sure = False
            self.filled[event.id] += event.quantity
            self.publish_fill(event, event.quantity, self.price, Decimal(0))
        super().deliver(event)


class CancelsWhatIsFilled(Honest):
    def __init__(self) -> None:
        super().__init__()
        self.done: dict[str, OrderRequested] = {}

    def fill(self, order: OrderRequested, quantity: Decimal, price: Decimal) -> None:
        super().fill(order, quantity, price)
        if order.id not in self.open:
            self.done[order.id] = order

    def cancel(self, request: CancelRequested) -> None:
        super().cancel(request)
        if request.order in self.done:
            self.publish(OrderCanceled, self.done[request.order], "end")


class LeavesNothing(Honest):
    def publish_fill(self, order: OrderRequested, quantity: Decimal, price: Decimal, leaves: Decimal) -> None:
        super().publish_fill(order, quantity, price, Decimal(0))


class LeavesTooMuch(Honest):
    def publish_fill(self, order: OrderRequested, quantity: Decimal, price: Decimal, leaves: Decimal) -> None:
        super().publish_fill(order, quantity, price, 2 * leaves)


class FillsHalf(Honest):
    def trade(self, order: OrderRequested, price: Decimal, offered: Decimal) -> None:
        if order.reduce_only or not self.filled[order.id]:
            super().trade(order, price, offered)


class DeafToCancels(Honest):
    def cancel(self, request: CancelRequested) -> None:
        """Ignore the request."""


class CancelsAtWill(Honest):
    def expire(self) -> None:
        super().expire()
        for order in list(self.open.values()):
            if order.order_type == "limit" and not order.expires_at:
                self.end(order.id, "too old")


class ExpiresEarly(Honest):
    def expire(self) -> None:
        for order in list(self.open.values()):
            if order.expires_at:
                self.publish(OrderExpired, self.open.pop(order.id), "end")


class ExpiresByCancel(Honest):
    def publish(self, kind: type[OrderAnswer], order: OrderRequested, what: str, **fields: Any) -> None:
        super().publish(OrderCanceled if kind is OrderExpired else kind, order, what, **fields)


class NeverExpires(Honest):
    def expire(self) -> None:
        """Ignore the time."""


class CancelsPostOnly(Honest):
    """Passes on that its venue cancels a post-only order that would take."""

    def place_post_only(self, order: OrderRequested) -> None:
        self.publish(OrderCanceled, order, "end", reason="it would take")


class PlacesWhatIsLate(Honest):
    def expire_late(self, order: OrderRequested) -> None:
        self.place(order)


class RejectsWhatIsLate(Honest):
    def expire_late(self, order: OrderRequested) -> None:
        self.publish(OrderRejected, order, "end", reason="stale")


class Forgets(Honest):
    def restart(self) -> None:
        self.open.clear()


class Idle(Honest):
    def place(self, order: OrderRequested) -> None:
        self.publish(OrderRejected, order, "end", reason="closed")


# Rules about positions


class TurnsPositions(Honest):
    def max_fill(self, order: OrderRequested, price: Decimal) -> Decimal:
        return order.quantity if order.reduce_only else super().max_fill(order, price)


class RefusesEarlyExits(Honest):
    """Checks the position when a reduce-only order arrives, not when it trades."""

    def place(self, order: OrderRequested) -> None:
        if order.reduce_only and not order.protects and not self.position:
            self.publish(OrderRejected, order, "end", reason="nothing to reduce")
        else:
            super().place(order)


class RefusesEarlyStops(Honest):
    def place(self, order: OrderRequested) -> None:
        if order.protects and not self.position:
            self.publish(OrderRejected, order, "end", reason="nothing to protect")
        else:
            super().place(order)


class RefusesPassedStops(Honest):
    def place(self, order: OrderRequested) -> None:
        if order.order_type == "stop" and order.trigger_price is not None and order.trigger_price > Decimal(100):
            self.publish(OrderRejected, order, "end", reason="would trigger at once")
        else:
            super().place(order)


class ProtectsWhatIsNotFilled(Honest):
    """Sells the stop's whole quantity, including what other orders have bought."""

    def max_fill(self, order: OrderRequested, price: Decimal) -> Decimal:
        return order.quantity if order.protects else super().max_fill(order, price)


class IgnoresDistances(Honest):
    def level(self, order: OrderRequested) -> Decimal | None:
        return self.opened.get(order.protects) if order.trigger_distance else super().level(order)


class MeasuresFromTheRequest(Honest):
    def __init__(self) -> None:
        super().__init__()
        self.seen_at: dict[str, Decimal] = {}

    def place(self, order: OrderRequested) -> None:
        super().place(order)
        self.seen_at[order.id] = self.price

    def fill(self, order: OrderRequested, quantity: Decimal, price: Decimal) -> None:
        super().fill(order, quantity, price)
        self.opened[order.id] = self.seen_at[order.id]


class HoldsNoStops(Honest):
    def level(self, order: OrderRequested) -> Decimal | None:
        return None if order.protects and order.order_type == "stop" else super().level(order)


class ForgetsFirstFills(Honest):
    def restart(self) -> None:
        self.opened.clear()


class GoesOnEntering(Honest):
    def end_entry(self, order: str) -> None:
        """Leave the entry open."""


class SpendsTooMuch(Honest):
    def max_fill(self, order: OrderRequested, price: Decimal) -> Decimal:
        return super().max_fill(
            msgspec.structs.replace(order, max_notional=order.max_notional and Decimal(10**9)), price
        )


class OpensBeyondStops(Honest):
    def has_passed(self, entry: OrderRequested, price: Decimal) -> bool:
        return False


class PlacesWhatIsEarly(Honest):
    def place(self, order: OrderRequested) -> None:
        super().place(msgspec.structs.replace(order, place_from=0))


class ExitsAtAnyPrice(Honest):
    def is_due(self, order: OrderRequested, price: Decimal) -> bool:
        return (order.role, order.order_type) == ("exit", "limit") or super().is_due(order, price)


class EntersAgainstThePosition(Honest):
    def is_opposed(self, order: OrderRequested) -> bool:
        return False


class EntersBeforeTheTrigger(Honest):
    def is_due(self, order: OrderRequested, price: Decimal) -> bool:
        return order.is_stop_entry or super().is_due(order, price)


class ClosesOtherRungs(Honest):
    def lot(self, entry: str) -> Decimal:
        return self.position


class LosesMovedTargets(Honest):
    def level(self, order: OrderRequested) -> Decimal | None:
        return None if order.exit_kind == "rule_take_profit" else super().level(order)


class LosesMovedStops(Honest):
    def level(self, order: OrderRequested) -> Decimal | None:
        return None if order.exit_kind == "rule_stop" else super().level(order)


BROKEN: dict[type[Honest], set[str]] = {
    Unreadable: {"readable"},
    Ahead: {"readable"},
    KeyedByOrder: {"place"},
    Scattered: {"place"},
    ConfirmsCancelsOfStrangers: {"address"},
    SidesMixedUp: {"address"},
    OneIdForAllFills: {"ids", "cancel", "closing", "end", "restart", "reduce-only", "opposed", "unasked"},
    SwallowsRefusals: {"answer"},
    FillsUnaccepted: {"acceptance"},
    CountsWhatComesTwice: {"life", "quantity", "closing"},
    CancelsWhatIsFilled: {"life"},
    LeavesNothing: {"life"},
    LeavesTooMuch: {"quantity"},
    FillsHalf: {"end", "cancel", "restart"},
    DeafToCancels: {"cancel", "protection", "restart"},
    CancelsAtWill: {"unasked", "closing"},
    ExpiresEarly: {"expiry"},
    ExpiresByCancel: {"expiry", "late"},
    NeverExpires: {"end"},
    CancelsPostOnly: {"post-only", "unasked"},
    PlacesWhatIsLate: {"late"},
    RejectsWhatIsLate: {"late"},
    Forgets: {"restart", "trigger"},
    Idle: {"trade"},
    TurnsPositions: {"reduce-only", "end", "protection", "opposed"},
    RefusesEarlyExits: {"closing"},
    RefusesEarlyStops: {"closing", "passed"},
    RefusesPassedStops: {"closing", "passed"},
    ProtectsWhatIsNotFilled: {"protection", "reduce-only", "opposed"},
    IgnoresDistances: {"trigger", "unasked"},
    MeasuresFromTheRequest: {"trigger"},
    HoldsNoStops: {"trigger"},
    ForgetsFirstFills: {"trigger"},
    GoesOnEntering: {"rest"},
    SpendsTooMuch: {"max_notional"},
    OpensBeyondStops: {"passed"},
    PlacesWhatIsEarly: {"early"},
    ExitsAtAnyPrice: {"limit"},
    EntersAgainstThePosition: {"opposed"},
    EntersBeforeTheTrigger: {"trigger"},
    ClosesOtherRungs: {"protection"},
    LosesMovedTargets: {"trigger"},
    LosesMovedStops: {"trigger"},
}
"""Rules that each executor breaks: the intended one, and those that follow from it."""
