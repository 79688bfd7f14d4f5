"""The executor's contract as requirements: each is a pure function of the orders sent and the answers on `fills`.

docs/integrate.md describes the contract in prose. Prices are taken only from the fills, in the order in which
they were read, so the requirements apply on paper and at any venue. A requirement's docstring is the promise that users
read.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from decimal import Decimal
from itertools import takewhile
from typing import Literal

import msgspec

from quorum.ledger.money import CENT, ZERO, add, multiply, subtract
from quorum.ledger.order_states import SIGN, TRANSITIONS
from quorum.ledger.triggers import level_of, waits_above
from quorum.schemas.base import NS_PER_S
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.dialects import plain_key
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.testkit.conformance.transcript import OVERDUE, Breach, ObservedOrder, OrderStep, Transcript

RESTART = "restart"
"""Name of the scenario that has its own requirement."""
CROSSING_NS = 1 * NS_PER_S
"""How long an entry may still fill after its stop or take-profit has traded: such a fill crossed the cancel."""
SLIPPAGE = Decimal("0.005")
SLIPPAGE_TICKS = Decimal(2)
"""How far a fill may be from its trigger: this share of the price plus this many ticks."""
Check = Callable[[Transcript], Iterator[Breach]]
REQUIREMENTS: dict[str, tuple[Check, Callable[[ObservedOrder], object] | None]] = {}


class RequirementResult(msgspec.Struct, frozen=True):
    """The result of one requirement."""

    requirement: str
    promise: str
    result: Literal["kept", "broken", "not shown"]
    breaches: list[Breach]


def judge(seen: Transcript) -> list[RequirementResult]:
    """Check an executor's transcript against each requirement of its contract, and return a finding for each.

    An unreadable record stops the test, so then only the requirement `readable` is checked.
    """
    findings = []
    for name, (check, shown_by) in REQUIREMENTS.items():
        applies = check is _readable or not seen.unreadable
        breaches = list(check(seen)) if applies else []
        is_shown = seen.has_restarted if check is _restart else shown_by is None or any(map(shown_by, seen.orders))
        result: Literal["kept", "not shown"] = "kept" if applies and is_shown else "not shown"
        findings.append(RequirementResult(name, check.__doc__ or "", "broken" if breaches else result, breaches))
    return findings


def _requirement(name: str, shown_by: Callable[[ObservedOrder], object] | None = None) -> Callable[[Check], Check]:
    """Register a check. With `shown_by`, it counts as tested only if that is true of some order."""
    return lambda check: REQUIREMENTS.setdefault(name, (check, shown_by))[0]


# Records


@_requirement("readable")
def _readable(seen: Transcript) -> Iterator[Breach]:
    """The sequencer accepts every record: schema, times, topic."""
    yield from seen.unreadable


@_requirement("place")
def _in_one_partition(seen: Transcript) -> Iterator[Breach]:
    """Every record's key is the book, and all its answers are in one partition."""
    name = seen.book.name.encode()
    for reply in seen.replies:
        if plain_key(reply.key) != name:
            yield reply.breach(f"the record's key is {reply.key!r}, not the book {name!r}")
        elif (other := reply.record.partition) != seen.replies[0].record.partition:
            yield reply.breach(f"partition {other}: the book's answers must be in one partition, to keep their order")


@_requirement("address")
def _matches_its_order(seen: Transcript) -> Iterator[Breach]:
    """Book, order, instrument and side match a requested order."""
    yield from seen.unmatched
    for step in seen.steps:
        request = step.order.request
        answer = step.answer
        if answer.book != request.book:
            yield step.breach(f"book is {answer.book!r}, not the order's {request.book!r}")
        if answer.key != request.instrument:
            yield step.breach(f"key is {answer.key!r}, not the instrument {request.instrument!r}")
        if isinstance(answer, OrderFilled) and answer.side != request.side:
            yield step.breach(f"a {request.side} order was filled as a {answer.side}")


@_requirement("ids")
def _unique_ids(seen: Transcript) -> Iterator[Breach]:
    """An id is repeated only with the same content."""
    yield from seen.conflicts


# Orders


@_requirement("answer")
def _answered(seen: Transcript) -> Iterator[Breach]:
    """Every order is accepted, rejected or, if it came too late, expired."""
    for order in seen.orders:
        if order.scenario != RESTART and not order.steps:
            yield order.breach("no answer: neither accepted nor rejected nor expired")


@_requirement("acceptance")
def _accepted_first(seen: Transcript) -> Iterator[Breach]:
    """An order is accepted before it is filled."""
    for order in seen.orders:
        early = takewhile(lambda step: not isinstance(step.answer, OrderAccepted), order.steps)
        if step := next((step for step in early if step.filled), None):
            yield step.breach("filled before it was accepted")


@_requirement("life")
def _valid_transitions(seen: Transcript) -> Iterator[Breach]:
    """An order is accepted once and ends once. All its fills are reported before its end."""
    for step in seen.steps:
        if (step.status, type(step.answer)) not in TRANSITIONS:
            yield step.breach(f"{type(step.answer).__name__}, but the order is {step.status}")


@_requirement("quantity")
def _quantities(seen: Transcript) -> Iterator[Breach]:
    """Fills sum to at most the quantity, and leaves_quantity is the rest or 0."""
    for step, fill in seen.fills:
        quantity = step.order.request.quantity
        if step.filled > quantity:
            yield step.breach(f"{step.filled} filled, but only {quantity} ordered")
        elif fill.leaves_quantity not in (0, subtract(quantity, step.filled)):
            yield step.breach(f"{step.filled} of {quantity} filled, but leaves_quantity is {fill.leaves_quantity}")


def _was_canceled(order: ObservedOrder) -> bool:
    """Return whether a cancel was sent for an answered order, except in the restart scenario."""
    return bool(order.cancel and order.steps and order.scenario != RESTART)


@_requirement("end")
def _ends(seen: Transcript) -> Iterator[Breach]:
    """An order that must not rest ends."""
    for order in filter(_was_canceled, seen.orders):
        must_end = order.request.order_type == "market" or order.request.expires_at
        if must_end and order.cancel and order.cancel.reason == OVERDUE:
            yield order.breach("was still open long after it should have ended")


@_requirement("cancel", _was_canceled)
def _cancels(seen: Transcript) -> Iterator[Breach]:
    """A cancel ends an order, unless a fill does."""
    for order in filter(_was_canceled, seen.orders):
        if not order.has_ended:
            yield order.breach("a cancel was requested, but the order is neither canceled nor filled")


def _is_unasked(step: OrderStep) -> bool:
    return step.order.cancel is None or step.reply.at < step.order.cancel.observed_at


def _is_opposed(step: OrderStep) -> bool:
    """Return whether the book held the other side before this answer to a stop entry."""
    request = step.order.request
    traded = step.answer.quantity if isinstance(step.answer, OrderFilled) else ZERO
    return request.is_stop_entry and step.position * SIGN[request.side] < traded


@_requirement("unasked", lambda order: order.request.order_type == "limit" and order.is_accepted)
def _rests(seen: Transcript) -> Iterator[Breach]:
    """A resting order is not canceled without a request."""
    for step in filter(_is_unasked, seen.steps):
        request = step.order.request
        venue_may_cancel = request.order_type == "market" or request.reduce_only or request.expires_at
        if isinstance(step.answer, OrderCanceled) and not (venue_may_cancel or _is_opposed(step)):
            yield step.breach("canceled without a request")


def _was_sent_late(order: ObservedOrder) -> bool:
    return 0 < order.request.place_by < order.request.observed_at


@_requirement("expiry", lambda order: order.request.expires_at and order.is_accepted)
def _expiry(seen: Transcript) -> Iterator[Breach]:
    """An order expires at its time, and is reported as expired."""
    for step in (step for step in seen.steps if not _was_sent_late(step.order)):
        answer = step.answer
        expires_at = step.order.request.expires_at
        if isinstance(answer, OrderExpired) and not expires_at:
            yield step.breach("expired, but it is good till canceled")
        elif isinstance(answer, OrderExpired) and answer.occurred_at < expires_at - MAX_CLOCK_SKEW_NS:
            yield step.breach(f"expired {(expires_at - answer.occurred_at) / NS_PER_S:.1f} s before its time")
        elif isinstance(answer, OrderCanceled) and expires_at and not step.order.cancel:
            yield step.breach("canceled at its expiry: answer OrderExpired instead")


@_requirement("late", lambda order: _was_sent_late(order) and order.steps)
def _late(seen: Transcript) -> Iterator[Breach]:
    """An order that arrives after its place_by expires without being placed."""
    for step in seen.steps:
        if _was_sent_late(step.order) and not isinstance(step.answer, OrderExpired):
            kind = type(step.answer).__name__
            yield step.breach(f"{kind}, but it arrived after its place_by: answer only OrderExpired")


@_requirement("early", lambda order: order.request.place_from and order.filled)
def _early(seen: Transcript) -> Iterator[Breach]:
    """An order does not trade before its place_from."""
    for step, fill in seen.fills:
        if (early_ns := step.order.request.place_from - fill.occurred_at) > MAX_CLOCK_SKEW_NS:
            yield step.breach(f"filled {early_ns / NS_PER_S:.1f} s before its place_from")


@_requirement("limit", lambda order: order.request.limit_price and order.filled)
def _limits(seen: Transcript) -> Iterator[Breach]:
    """An entry or exit with a limit fills at that price or better."""
    for step, fill in seen.fills:
        request = step.order.request
        if request.limit_price and (fill.price - request.limit_price) * SIGN[request.side] > ZERO:
            yield step.breach(f"filled at {fill.price}, beyond its limit of {request.limit_price}")


@_requirement("post-only", lambda order: order.request.post_only and order.has_ended)
def _post_only(seen: Transcript) -> Iterator[Breach]:
    """A post-only order that would trade on arrival is rejected."""
    for step in seen.steps:
        if step.order.request.post_only and isinstance(step.answer, OrderFilled | OrderCanceled):
            yield step.breach("it is post-only and crosses the market: answer OrderRejected")


# Positions


@_requirement("reduce-only", lambda order: order.request.reduce_only and order.is_partly_filled)
def _closes_at_most_the_position(seen: Transcript) -> Iterator[Breach]:
    """A reduce-only order neither opens nor reverses a position."""
    for step, _ in seen.fills:
        request = step.order.request
        if request.reduce_only and step.position * SIGN[request.side] > ZERO:
            yield step.breach(f"a reduce-only {request.side} led to a position of {step.position}")


@_requirement("opposed", lambda order: any(map(_is_opposed, order.steps)))
def _closes_nothing_by_a_stop_entry(seen: Transcript) -> Iterator[Breach]:
    """A stop entry does not trade while the book holds the other side."""
    for step, _ in seen.fills:
        if _is_opposed(step):
            yield step.breach("traded against the position: answer OrderCanceled")


@_requirement("closing", lambda order: order.request.reduce_only and order.filled)
def _stays_until_all_is_closed(seen: Transcript) -> Iterator[Breach]:
    """A reduce-only order stays until the position is closed, even if it arrives before the position."""
    dropped: dict[ObservedOrder, OrderStep] = {}
    for step in seen.steps:
        request = step.order.request
        answer = step.answer
        if isinstance(answer, OrderFilled) and not request.reduce_only:
            for order, end in dropped.items():
                if order.request.side != request.side and request.observed_at <= order.request.observed_at:
                    yield end.breach("ended before the entry that it should close was filled")
        elif request.reduce_only and isinstance(answer, OrderCanceled | OrderRejected) and _is_unasked(step):
            if step.position * SIGN[request.side] < ZERO:
                yield step.breach(f"{type(answer).__name__} without a request left a position of {step.position} open")
            elif not step.order.filled:
                dropped[step.order] = step


@_requirement("protection", lambda order: order.entry and order.filled)
def _closes_at_most_its_entry(seen: Transcript) -> Iterator[Breach]:
    """A stop or take-profit closes no more than its entry has filled."""
    open_by_entry: dict[ObservedOrder, Decimal] = defaultdict(Decimal)
    for step, fill in seen.fills:
        entry = step.order.entry or step.order
        held = open_by_entry[entry]
        open_by_entry[entry] = (subtract if step.order.entry else add)(held, fill.quantity)
        if step.order.entry and fill.quantity > held:
            yield step.breach(f"closed {fill.quantity}, but only {held} of its entry was filled and still open")


@_requirement("trigger", lambda order: order.request.counts_from_fill and order.filled)
def _trades_at_its_trigger(seen: Transcript) -> Iterator[Breach]:
    """A stop or take-profit trades at its trigger: at its distance from the entry's first fill, or at its price."""
    waiting: dict[ObservedOrder, bool] = {}
    for step in seen.steps:
        order = step.order
        answer = step.answer
        if order.request.order_type in ("stop", "take_profit"):
            waiting[order] = isinstance(answer, OrderAccepted)
            if isinstance(answer, OrderFilled) and _passed(seen, order, answer.price) < ZERO:
                yield step.breach(f"traded at {answer.price}, short of its trigger at {_trigger(seen, order)}")
        elif isinstance(answer, OrderFilled) and order.request.reduce_only:
            for late in (each for each in waiting if waiting[each] and _passed(seen, each, answer.price) > ZERO):
                beyond = f"{answer.price}, beyond its trigger at {_trigger(seen, late)}"
                yield late.breach(f"had not traded when an exit filled at {beyond}", step.reply)


@_requirement("rest", lambda order: order.filled and order.entry and order.entry.filled < order.entry.request.quantity)
def _cancels_the_rest_of_the_entry(seen: Transcript) -> Iterator[Breach]:
    """Once a stop or take-profit trades, the rest of its entry is canceled."""
    traded_at: dict[ObservedOrder, int] = {}
    for step, fill in seen.fills:
        if step.order.entry:
            traded_at.setdefault(step.order.entry, fill.occurred_at)
        elif fill.occurred_at > traded_at.get(step.order, fill.occurred_at) + CROSSING_NS:
            yield step.breach("kept filling after its stop or take-profit had traded")


@_requirement("max_notional", lambda order: order.request.max_notional and order.is_partly_filled)
def _keeps_to_max_notional(seen: Transcript) -> Iterator[Breach]:
    """A position is never worth more than max_notional of its entry."""
    for step, fill in seen.fills:
        limit = step.order.request.max_notional
        notional = multiply(multiply(step.filled, fill.price), seen.book.instruments[0].multiplier)
        if limit is not None and notional > limit:
            yield step.breach(f"{step.filled} at {fill.price} are worth {notional}, more than max_notional {limit}")


def _stopped_entry(stop: ObservedOrder) -> ObservedOrder | None:
    """Return the entry of a stop that has a fixed price."""
    return stop.entry if stop.request.order_type == "stop" and stop.request.trigger_price is not None else None


@_requirement("passed", lambda stop: (entry := _stopped_entry(stop)) and entry.has_ended and not entry.filled)
def _opens_nothing_beyond_its_stop(seen: Transcript) -> Iterator[Breach]:
    """An entry is not filled at a price where its own stop would close it at once."""
    for step, fill in seen.fills:
        for stop in seen.orders:
            if _stopped_entry(stop) is step.order and _passed(seen, stop, fill.price) > ZERO:
                yield step.breach(f"opened at {fill.price}, but its stop was at {stop.request.trigger_price}")


def _trigger(seen: Transcript, order: ObservedOrder) -> Decimal | None:
    """Return the price at which a stop or take-profit must trade; None if its entry has not filled."""
    if order.entry and order.entry.first_price is None:
        return None
    return level_of(order.request, order.entry.first_price if order.entry else None, seen.book.instruments[0].tick_size)


def _passed(seen: Transcript, order: ObservedOrder, price: Decimal) -> Decimal:
    """Return how far a price is beyond an order's trigger: negative if short of it, 0 within the tolerance."""
    if (trigger := _trigger(seen, order)) is None:
        return ZERO
    beyond = subtract(price, trigger) if waits_above(order.request) else subtract(trigger, price)
    tolerance = add(multiply(price, SLIPPAGE), multiply(seen.book.instruments[0].tick_size or CENT, SLIPPAGE_TICKS))
    return beyond if abs(beyond) > tolerance else ZERO


# The whole script


@_requirement("restart")
def _restart(seen: Transcript) -> Iterator[Breach]:
    """No order is forgotten during a restart."""
    for order in seen.orders:
        if order.scenario == RESTART and not order.has_ended:
            state = f"it is still {order.status}" if order.steps else "it was never answered"
            yield order.breach(f"was forgotten during the restart: {state}")


@_requirement("trade")
def _traded(seen: Transcript) -> Iterator[Breach]:
    """At least one order was filled."""
    if not seen.fills:
        text = "no order was filled, so little was tested; check that --price and --quantity suit the venue"
        yield Breach("", "", text)
