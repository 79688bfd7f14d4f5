"""The orders sent to an executor and its answers on `fills`: the evidence for the requirements of its contract.

A record that the sequencer would refuse counts as not written.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal

import msgspec

from quorum.agents.common.money import ZERO, add, subtract
from quorum.agents.common.order import DONE, TRANSITIONS, Status
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import decode
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderAnswer,
    OrderFilled,
    OrderRequested,
)
from quorum.schemas.events.operations import RecordRefused
from quorum.streams.journal.intake import Intake
from quorum.streams.kafka.letters import Record

LATE = "still open"
"""Reason for canceling an order that has not ended in time."""


class Sent(msgspec.Struct, frozen=True):
    """An order or a cancel, and when it was first sent, in ns."""

    event: OrderRequested | CancelRequested
    scenario: str
    at: int


class Reply(msgspec.Struct, frozen=True):
    """A record of `fills`: its answer, or why the sequencer would refuse it. `at` is when it was read, in ns."""

    record: Record
    key: bytes
    at: int
    answer: OrderAnswer | None = None
    refused: str = ""


class Played(msgspec.Struct, frozen=True):
    """The orders sent to a book's executor, for the book's first instrument."""

    book: Book
    sent: Sequence[Sent]
    restarted: bool = False


class Breach(msgspec.Struct, frozen=True):
    """A broken requirement: the order, its scenario, what is wrong, and the record that shows it, if any."""

    order: str
    scenario: str
    text: str
    position: str = ""
    record: str = ""


def read_reply(book: Book, record: Record, key: bytes, at: int) -> Reply:
    """Read a record as a sequencer would that has read no others. Refuse a future time, which a sequencer corrects."""
    accepted = Intake([book]).accept(record, at)
    if isinstance(accepted, RecordRefused):
        return Reply(record, key, at, refused=accepted.reason)
    if record.value and decode(record.value).observed_at > at + MAX_CLOCK_SKEW_NS:
        return Reply(record, key, at, refused="`observed_at` lies in the future; correct the executor's clock")
    event = accepted[0]
    return Reply(record, key, at, event if isinstance(event, OrderAnswer) else None)


class Case:
    """The orders sent, and the answers to each without duplicate ids."""

    def __init__(self, played: Played, replies: Sequence[Reply]) -> None:
        """`replies` are in the order in which they were read."""
        self.played, self.replies = played, replies
        self.orders = {sent.event.id: sent for sent in played.sent if isinstance(sent.event, OrderRequested)}
        self.cancels: dict[str, Sent] = {}
        """First cancel of each order."""
        self.late: list[str] = []
        """Orders that had to be canceled because they did not end in time."""
        for sent in played.sent:
            if isinstance(sent.event, CancelRequested):
                self.cancels.setdefault(sent.event.order, sent)
                if sent.event.reason == LATE:
                    self.late.append(sent.event.order)
        self.replies_by_order: dict[str, list[Reply]] = {order: [] for order in self.orders}
        self.unmatched: list[Reply] = []
        """Answers about orders that were not sent."""
        self.duplicates: list[tuple[Reply, Reply]] = []
        self._unique: list[tuple[str, Reply, OrderAnswer]] = []
        first: dict[str, Reply] = {}
        for reply in replies:
            if reply.answer is None:
                continue
            if reply.answer.id in first:
                self.duplicates.append((first[reply.answer.id], reply))
                continue
            first[reply.answer.id] = reply
            self.replies_by_order.get(reply.answer.order, self.unmatched).append(reply)
            if reply.answer.order in self.orders:
                self._unique.append((reply.answer.order, reply, reply.answer))

    def requested(self, order: str) -> OrderRequested:
        """Return an order as it was requested."""
        event = self.orders[order].event
        assert isinstance(event, OrderRequested)  # noqa: S101 - `orders` contains no other type
        return event

    def answers(self, order: str) -> list[OrderAnswer]:
        """Return the answers to an order."""
        return [reply.answer for reply in self.replies_by_order[order] if reply.answer is not None]

    def fills(self, order: str) -> list[OrderFilled]:
        """Return an order's fills."""
        return [answer for answer in self.answers(order) if isinstance(answer, OrderFilled)]

    def filled(self, order: str) -> Decimal:
        """Return the quantity that an order has filled."""
        return sum_of(fill.quantity for fill in self.fills(order))

    def steps(self) -> Iterator[tuple[OrderRequested, Reply, OrderAnswer, Decimal]]:
        """Yield each answer with its order, its record and the resulting position, in the order of reading."""
        net_quantity = ZERO
        for order, reply, answer in self._unique:
            requested = self.requested(order)
            if isinstance(answer, OrderFilled):
                net_quantity = (add if requested.side == "buy" else subtract)(net_quantity, answer.quantity)
            yield requested, reply, answer, net_quantity

    def status(self, order: str) -> Status:
        """Return an order's state as the desk sees it. The desk ignores answers that its transitions do not allow."""
        status: Status = "requested"
        filled, quantity = ZERO, self.requested(order).quantity
        for answer in self.answers(order):
            status = TRANSITIONS.get((status, type(answer)), status)
            if isinstance(answer, OrderFilled):
                filled = add(filled, answer.quantity)
                if filled >= quantity:
                    status = "filled"
        return status

    def has_ended(self, order: str) -> bool:
        """Return whether an order has reached a final state."""
        return self.status(order) in DONE

    def is_accepted(self, order: str) -> bool:
        """Return whether the venue has accepted an order."""
        return any(isinstance(answer, OrderAccepted) for answer in self.answers(order))

    def breach(self, order: str, text: str, reply: Reply | None = None) -> Breach:
        """Build a breach for an order."""
        scenario = self.orders[order].scenario if order in self.orders else ""
        if reply is None:
            return Breach(order, scenario, text)
        record = (reply.record.value or b"").decode("utf-8", errors="backslashreplace")
        return Breach(order, scenario, text, reply.record.place, record)


def sum_of(quantities: Iterator[Decimal]) -> Decimal:
    """Return the exact sum."""
    total = ZERO
    for quantity in quantities:
        total = add(total, quantity)
    return total
