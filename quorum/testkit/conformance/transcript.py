"""The orders sent to an executor and its answers on `fills`: the evidence for the requirements of its contract.

A record that the sequencer would refuse counts as not written.
"""

from dataclasses import dataclass, field
from decimal import Decimal
from typing import NamedTuple

import msgspec

from quorum.ledger.money import ZERO, add, subtract
from quorum.ledger.order_states import DONE, TRANSITIONS, Status
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import decode
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderAnswer,
    OrderFilled,
    OrderRequested,
    ends_order,
)
from quorum.schemas.events.operations import RecordRefused
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import Intake

OVERDUE = "still open"
"""Reason for canceling an order that has not ended in time."""


class Breach(msgspec.Struct, frozen=True):
    """A broken requirement: the order, its scenario, what is wrong, and the record that shows it, if any."""

    order: str
    scenario: str
    text: str
    position: str = ""
    record: str = ""


class ExecutorReport(NamedTuple):
    """A report that the tested executor wrote to the topic `fills`, and when it was read, in ns."""

    record: RawRecord
    key: bytes
    at: int

    def breach(self, text: str, order: str = "", scenario: str = "") -> Breach:
        value = (self.record.value or b"").decode("utf-8", errors="backslashreplace")
        return Breach(order, scenario, text, self.record.location, value)


class OrderStep(NamedTuple):
    """An answer to an order, with the order's status before it, and its filled quantity and the position after it."""

    order: ObservedOrder
    reply: ExecutorReport
    answer: OrderAnswer
    status: Status
    filled: Decimal
    position: Decimal

    def breach(self, text: str) -> Breach:
        return self.order.breach(text, self.reply)


@dataclass(eq=False)
class ObservedOrder:
    """A test order and the executor's reports on it. A report that breaks the contract does not change its status."""

    request: OrderRequested
    scenario: str
    cancel: CancelRequested | None = None
    """Its first cancel."""
    entry: ObservedOrder | None = None
    """The entry that it protects."""
    steps: list[OrderStep] = field(default_factory=list)
    status: Status = "requested"
    filled: Decimal = ZERO
    first_price: Decimal | None = None
    is_accepted: bool = False

    @property
    def has_ended(self) -> bool:
        return self.status in DONE

    @property
    def is_partly_filled(self) -> bool:
        return ZERO < self.filled < self.request.quantity

    def breach(self, text: str, reply: ExecutorReport | None = None) -> Breach:
        id = self.request.id
        return reply.breach(text, id, self.scenario) if reply else Breach(id, self.scenario, text)


class Transcript:
    """All orders sent in a conformance test and all of the executor's reports, in the order in which they were read."""

    def __init__(self, book: Book) -> None:
        self.book = book
        self.has_restarted = False
        self.sent: list[OrderRequested | CancelRequested] = []
        self.orders: list[ObservedOrder] = []
        self.replies: list[ExecutorReport] = []
        self.steps: list[OrderStep] = []
        self.fills: list[tuple[OrderStep, OrderFilled]] = []
        self.unreadable: list[Breach] = []
        self.unmatched: list[Breach] = []
        self.conflicts: list[Breach] = []
        """Answers that repeat an id with other content. A true repeat is dropped, as the sequencer drops it."""
        self._by_id: dict[str, ObservedOrder] = {}
        self._first: dict[str, tuple[OrderAnswer, str]] = {}

    def add(self, request: OrderRequested | CancelRequested, scenario: str) -> None:
        """Record that a new order or cancel was sent."""
        self.sent.append(request)
        if isinstance(request, OrderRequested):
            self.orders.append(self._by_id.setdefault(request.id, ObservedOrder(request, scenario)))
            for each in self.orders:  # a stop is sent before its entry
                each.entry = self._by_id.get(each.request.protects)
        elif order := self._by_id.get(request.order):
            order.cancel = order.cancel or request

    def read(self, reply: ExecutorReport) -> None:
        """Validate one of the executor's reports as the sequencer would, and apply it to its order.

        A report that is invalid, is dated in the future, contradicts an earlier one or names an unknown order is
        recorded as a breach instead. An exact duplicate has no effect.
        """
        self.replies.append(reply)
        accepted = Intake([self.book]).accept(reply.record, reply.at)
        if isinstance(accepted, RecordRefused):
            self.unreadable.append(reply.breach(accepted.reason))
            return
        if reply.record.value and decode(reply.record.value).observed_at > reply.at + MAX_CLOCK_SKEW_NS:
            self.unreadable.append(reply.breach("`observed_at` lies in the future; correct the executor's clock"))
            return

        answer, _ = accepted
        if isinstance(answer, OrderAnswer):
            order = self._by_id.get(answer.order)
            content = msgspec.structs.replace(answer, occurred_at=1, observed_at=1)
            first, place = self._first.setdefault(answer.id, (content, reply.record.location))
            if first != content:
                text = f"id {answer.id} has different content at {place}"
                self.conflicts.append(reply.breach(text, answer.order, order.scenario if order else ""))
            elif first is content and order:
                self._apply(order, reply, answer)
            elif first is content:
                self.unmatched.append(reply.breach("no such order was requested", answer.order))

    def _apply(self, order: ObservedOrder, reply: ExecutorReport, answer: OrderAnswer) -> None:
        before = order.status
        position = self.steps[-1].position if self.steps else ZERO
        order.status = TRANSITIONS.get((before, type(answer)), before)
        order.is_accepted |= isinstance(answer, OrderAccepted)
        if isinstance(answer, OrderFilled):
            position = (add if order.request.side == "buy" else subtract)(position, answer.quantity)
            order.filled = add(order.filled, answer.quantity)
            order.first_price = answer.price if order.first_price is None else order.first_price
            is_complete = order.filled >= order.request.quantity or ends_order(answer)
            order.status = "filled" if is_complete else order.status
        step = OrderStep(order, reply, answer, before, order.filled, position)
        order.steps.append(step)
        self.steps.append(step)
        if isinstance(answer, OrderFilled):
            self.fills.append((step, answer))
