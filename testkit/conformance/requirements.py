"""The executor's contract as requirements: each is a pure function of the orders sent and the answers on `fills`.

docs/executing.md describes the contract in prose. No requirement depends on a price, so they apply on paper and at any
venue. Requirements about positions are in `testkit.conformance.protection`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Literal

import msgspec

from quorum.agents.common.money import ZERO, add, subtract
from quorum.agents.common.order import TRANSITIONS, Status
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.execution import OrderAccepted, OrderAnswer, OrderCanceled, OrderExpired, OrderFilled
from quorum.testkit.conformance import protection
from quorum.testkit.conformance.played import Breach, Case, Played, Reply

RESTART = "restart"
"""Name of the scenario that has its own requirement."""


class Finding(msgspec.Struct, frozen=True):
    """The result of one requirement."""

    requirement: str
    promise: str
    verdict: Literal["kept", "broken", "not shown"]
    breaches: list[Breach]


# Requirements


def _readable(case: Case) -> Iterator[Breach]:
    for reply in case.replies:
        if reply.refused:
            yield case.breach("", reply.refused, reply)


def _in_one_partition(case: Case) -> Iterator[Breach]:
    name = case.played.book.name.encode()
    for reply in case.replies:
        if reply.key != name:
            yield case.breach("", f"the record's key is {reply.key!r}, not the book {name!r}", reply)
        elif reply.record.partition != case.replies[0].record.partition:
            yield case.breach(
                "",
                f"partition {reply.record.partition}: the book's answers must be in one partition, to keep their order",
                reply,
            )


def _matches_its_order(case: Case) -> Iterator[Breach]:
    for reply in case.unmatched:
        yield case.breach(reply.answer.order if reply.answer else "", "no such order was requested", reply)
    for order, replies in case.replies_by_order.items():
        requested = case.requested(order)
        for reply in replies:
            answer = reply.answer
            if answer is None:
                continue
            if answer.book != requested.book:
                yield case.breach(order, f"book is {answer.book!r}, not the order's {requested.book!r}", reply)
            if answer.key != requested.instrument:
                yield case.breach(order, f"key is {answer.key!r}, not the instrument {requested.instrument!r}", reply)
            if isinstance(answer, OrderFilled) and answer.side != requested.side:
                yield case.breach(order, f"a {requested.side} order was filled as a {answer.side}", reply)


def _unique_ids(case: Case) -> Iterator[Breach]:
    for first, again in case.duplicates:
        if first.answer and again.answer and _without_times(first.answer) != _without_times(again.answer):
            place = first.record.place
            yield case.breach(again.answer.order, f"id {again.answer.id} has different content at {place}", again)


def _without_times(answer: OrderAnswer) -> OrderAnswer:
    return msgspec.structs.replace(answer, occurred_at=1, observed_at=1)


def _answered(case: Case) -> Iterator[Breach]:
    for order, sent in case.orders.items():
        if sent.scenario != RESTART and not case.replies_by_order[order]:
            yield case.breach(order, "no answer: neither accepted nor rejected nor expired")


def _accepted_first(case: Case) -> Iterator[Breach]:
    for order, replies in case.replies_by_order.items():
        for reply in replies:
            if isinstance(reply.answer, OrderAccepted):
                break
            if isinstance(reply.answer, OrderFilled):
                yield case.breach(order, "filled before it was accepted", reply)
                break


def _valid_transitions(case: Case) -> Iterator[Breach]:
    for order, replies in case.replies_by_order.items():
        status: Status = "requested"
        filled, quantity = ZERO, case.requested(order).quantity
        for reply in replies:
            answer = reply.answer
            if answer is None:
                continue
            following = TRANSITIONS.get((status, type(answer)))
            if following is None:
                yield case.breach(order, f"{type(answer).__name__}, but the order is {status}", reply)
                continue
            status = following
            if isinstance(answer, OrderFilled):
                filled = add(filled, answer.quantity)
                if filled >= quantity:
                    status = "filled"


def _quantities(case: Case) -> Iterator[Breach]:
    for order, replies in case.replies_by_order.items():
        quantity, filled = case.requested(order).quantity, ZERO
        for reply in replies:
            if not isinstance(reply.answer, OrderFilled):
                continue
            filled = add(filled, reply.answer.quantity)
            if filled > quantity:
                yield case.breach(order, f"{filled} filled, but only {quantity} ordered", reply)
            elif reply.answer.leaves_quantity != subtract(quantity, filled):
                leaves = reply.answer.leaves_quantity
                yield case.breach(order, f"{filled} of {quantity} filled, but leaves_quantity is {leaves}", reply)


def _cancels(case: Case) -> Iterator[Breach]:
    for order in _canceled(case):
        if not case.has_ended(order):
            yield case.breach(order, "a cancel was requested, but the order is neither canceled nor filled")


def _canceled(case: Case) -> Iterator[str]:
    """Yield the answered orders that were canceled, except in the restart scenario."""
    for order in case.cancels:
        if order in case.orders and case.orders[order].scenario != RESTART and case.replies_by_order[order]:
            yield order


def _ended(case: Case) -> Iterator[Breach]:
    for order in case.late:
        requested = case.requested(order)
        must_end = requested.order_type == "market" or requested.expires_at
        if must_end and case.replies_by_order[order] and case.orders[order].scenario != RESTART:
            yield case.breach(order, "was still open long after it should have ended")


def _canceled_unrequested(case: Case) -> Iterator[Breach]:
    for order, replies in case.replies_by_order.items():
        requested = case.requested(order)
        if requested.order_type == "market" or requested.reduce_only or requested.expires_at:
            continue  # a venue may cancel the rest of these on its own
        cancel = case.cancels.get(order)
        for reply in replies:
            if isinstance(reply.answer, OrderCanceled) and (cancel is None or reply.at < cancel.at):
                yield case.breach(order, "canceled without a request", reply)


def _late(case: Case) -> Iterator[Breach]:
    for order in _sent_late(case):
        for reply in case.replies_by_order[order]:
            if not isinstance(reply.answer, OrderExpired):
                answer_type = type(reply.answer).__name__
                yield case.breach(
                    order, f"{answer_type}, but it arrived after its place_by: answer only OrderExpired", reply
                )


def _sent_late(case: Case) -> Iterator[str]:
    """Return the orders that were sent after their `place_by`."""
    return (order for order, sent in case.orders.items() if 0 < case.requested(order).place_by < sent.at)


def _post_only(case: Case) -> Iterator[Breach]:
    for order, replies in case.replies_by_order.items():
        for reply in replies if case.requested(order).post_only else ():
            if isinstance(reply.answer, OrderFilled | OrderCanceled):
                yield case.breach(order, "it is post-only and crosses the market: answer OrderRejected", reply)


def _expiry(case: Case) -> Iterator[Breach]:
    late = set(_sent_late(case))
    for order, replies in case.replies_by_order.items():
        if order in late:
            continue
        expires_at = case.requested(order).expires_at
        for reply in replies:
            if isinstance(reply.answer, OrderExpired):
                if not expires_at:
                    yield case.breach(order, "expired, but it is good till canceled", reply)
                elif reply.answer.occurred_at < expires_at - MAX_CLOCK_SKEW_NS:
                    early_s = (expires_at - reply.answer.occurred_at) / 1e9
                    yield case.breach(order, f"expired {early_s:.1f} s before its time", reply)
            elif isinstance(reply.answer, OrderCanceled) and expires_at and order not in case.cancels:
                yield case.breach(order, "canceled at its expiry: answer OrderExpired instead", reply)


def _restart(case: Case) -> Iterator[Breach]:
    for order, sent in case.orders.items():
        if sent.scenario == RESTART and not case.has_ended(order):
            state = f"it is still {case.status(order)}" if case.replies_by_order[order] else "it was never answered"
            yield case.breach(order, f"was forgotten during the restart: {state}")


def _traded(case: Case) -> Iterator[Breach]:
    if not any(case.filled(order) for order in case.orders):
        yield Breach(
            "",
            "",
            "no order was filled, so little was tested; check that --price and --quantity suit the venue",
        )


def _always(_: Case) -> bool:
    return True


class Requirement(msgspec.Struct, frozen=True):
    """A requirement's name, its promise, its check, and whether the script has tested it."""

    name: str
    promise: str
    check: Callable[[Case], Iterator[Breach]]
    shown: Callable[[Case], bool] = _always


def _is_cut(case: Case, order: str) -> bool:
    """Return whether an order is only partly filled."""
    return ZERO < case.filled(order) < case.requested(order).quantity


REQUIREMENTS: tuple[Requirement, ...] = (
    Requirement("readable", "the sequencer accepts every record: schema, times, topic", _readable),
    Requirement("place", "every record's key is the book, and all its answers are in one partition", _in_one_partition),
    Requirement("address", "book, order, instrument and side match a requested order", _matches_its_order),
    Requirement("ids", "an id is repeated only with the same content", _unique_ids),
    Requirement("answer", "every order is accepted, rejected or, if it came too late, expired", _answered),
    Requirement("acceptance", "an order is accepted before it is filled", _accepted_first),
    Requirement("life", "an order is accepted once and ends once, with no answers after that", _valid_transitions),
    Requirement("quantity", "fills sum to at most the quantity, and leaves_quantity is the rest", _quantities),
    Requirement("end", "an order that must not rest ends", _ended),
    Requirement("cancel", "a cancel ends an order, unless a fill does", _cancels, lambda case: any(_canceled(case))),
    Requirement(
        "unasked",
        "a resting order is not canceled without a request",
        _canceled_unrequested,
        lambda case: any(case.requested(o).order_type == "limit" and case.is_accepted(o) for o in case.orders),
    ),
    Requirement(
        "expiry",
        "an order expires at its time, and is reported as expired",
        _expiry,
        lambda case: any(case.requested(o).expires_at and case.is_accepted(o) for o in case.orders),
    ),
    Requirement(
        "late",
        "an order that arrives after its place_by expires without being placed",
        _late,
        lambda case: any(map(case.answers, _sent_late(case))),
    ),
    Requirement(
        "post-only",
        "a post-only order that would trade on arrival is rejected",
        _post_only,
        lambda case: any(case.requested(o).post_only and case.has_ended(o) for o in case.orders),
    ),
    Requirement(
        "reduce-only",
        "a reduce-only order neither opens nor reverses a position",
        protection.closes_at_most_the_position,
        lambda case: any(case.requested(o).reduce_only and _is_cut(case, o) for o in case.orders),
    ),
    Requirement(
        "closing",
        "a reduce-only order stays until the position is closed, even if it arrives before the position",
        protection.stays_until_all_is_closed,
        lambda case: any(case.requested(o).reduce_only and case.filled(o) for o in case.orders),
    ),
    Requirement(
        "protection",
        "a stop or target closes no more than its entry has filled",
        protection.closes_at_most_its_entry,
        lambda case: any(case.requested(o).protects and case.filled(o) for o in case.orders),
    ),
    Requirement(
        "trigger",
        "a stop or target trades at its trigger: at its distance from the entry's first fill, or at its price",
        protection.trades_at_its_trigger,
        lambda case: any(case.requested(o).trigger_distance and case.filled(o) for o in case.orders),
    ),
    Requirement(
        "rest",
        "once a stop or target trades, the rest of its entry is canceled",
        protection.cancels_the_rest_of_the_entry,
        protection.is_cut_short,
    ),
    Requirement(
        "max_notional",
        "a position is never worth more than max_notional of its entry",
        protection.keeps_to_max_notional,
        lambda case: any(case.requested(o).max_notional and _is_cut(case, o) for o in case.orders),
    ),
    Requirement(
        "passed",
        "an entry is not filled at a price where its own stop would close it at once",
        protection.opens_nothing_beyond_its_stop,
        protection.has_passed_a_stop,
    ),
    Requirement("restart", "no order is forgotten during a restart", _restart, lambda case: case.played.restarted),
    Requirement("trade", "at least one order was filled", _traded),
)


def judge(played: Played, replies: Sequence[Reply]) -> list[Finding]:
    """Check the answers against every requirement. If the sequencer would refuse a record, check only that requirement.

    The script stops at such a record, so the other answers are incomplete.
    """
    case = Case(played, replies)
    if breaches := list(_readable(case)):
        return [
            Finding(requirement.name, requirement.promise, "broken", breaches)
            if requirement.check is _readable
            else Finding(requirement.name, requirement.promise, "not shown", [])
            for requirement in REQUIREMENTS
        ]
    findings = []
    for requirement in REQUIREMENTS:
        breaches = list(requirement.check(case))
        verdict: Literal["kept", "broken", "not shown"] = "kept" if requirement.shown(case) else "not shown"
        findings.append(Finding(requirement.name, requirement.promise, "broken" if breaches else verdict, breaches))
    return findings
