"""Validates events: no NaN, infinity, impossible prices, contradictory times or oversize text.

The bounds of single fields are part of their types (`schemas.fields`). This module checks times, and rules that involve
several fields. A valid event has canonical bytes, from which `decode` restores it. The archive reader applies the same
rules to columns of market data.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache

import msgspec

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.execution import OrderRequested, PositionAdjusted
from quorum.schemas.events.market import BarClosed, QuoteTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS, MIN_SIZE
from quorum.schemas.values import Fault, Test, read_tests, record_test

__all__ = ["EARLIEST_NS", "LATEST_NS", "MAX_CLOCK_SKEW_NS", "MAX_PROMPT_BYTES", "check", "check_read"]

MAX_CLOCK_SKEW_NS = 1 * NS_PER_S
"""Maximum time by which `observed_at` may precede `occurred_at`, to allow for clocks that differ between machines."""
MAX_PROMPT_BYTES = 900_000
"""Maximum size of an encoded prompt, so that the request fits into a record."""


def check(event: Event, now: int | None = None) -> None:
    """Raise RefusedError if a value of the event is invalid.

    `now`, in ns, is the current time if the caller knows it; events from the future are then refused.
    """
    _require(event, _tests(type(event)))
    if now is not None and event.observed_at > now + MAX_CLOCK_SKEW_NS:
        raise _refusal(event, Fault("observed_at", "lies in the future"))


def check_read(event: Event, *, printable: bool) -> None:
    """Validate an event that msgspec has just decoded, without repeating the checks that msgspec made.

    `printable` states that the decoded bytes contained only printable ASCII characters.
    """
    _require(event, _tests_of_read(type(event), printable))


def check_bounds(event: Event) -> None:
    """Validate the numbers and sizes of an event that msgspec has just decoded. msgspec accepts any decimal."""
    _require(event, _tests_of_bounds(type(event)))


def _require(event: Event, tests: Iterable[Test]) -> None:
    for test in tests:
        fault = test(event)
        if fault is not None:
            raise _refusal(event, fault)


def _refusal(event: Event, fault: Fault) -> RefusedError:
    return RefusedError(type(event).__name__, fault.path, fault.reason, str(event.id))


@cache
def _tests(kind: type[Event]) -> tuple[Test, ...]:
    return record_test(kind), _time_fault, *_RULES.get(kind, ())


@cache
def _tests_of_read(kind: type[Event], printable: bool) -> tuple[Test, ...]:  # noqa: FBT001 # part of the cache key
    return *read_tests(kind, printable=printable), _time_fault, *_RULES.get(kind, ())


@cache
def _tests_of_bounds(kind: type[Event]) -> tuple[Test, ...]:
    return tuple(read_tests(kind, printable=True))


def _time_fault(event: Event) -> Fault | None:
    if event.observed_at < event.occurred_at - MAX_CLOCK_SKEW_NS:
        ahead_ms = (event.occurred_at - event.observed_at) / 1e6
        return Fault("observed_at", f"observed {ahead_ms:.0f} ms before it occurred: correct the clock skew")
    return None


def _quote_fault(event: QuoteTicked) -> Fault | None:
    if event.bid > event.ask:
        return Fault("bid", f"crossed quote: bid {event.bid} is above ask {event.ask}")
    return None


def _bar_fault(event: BarClosed) -> Fault | None:
    if event.high < event.low:
        return Fault("high", f"high {event.high} is below low {event.low}")
    for field in ("open", "close"):
        if not event.low <= getattr(event, field) <= event.high:
            return Fault(field, f"{field} {getattr(event, field)} lies outside low to high")
    if event.interval_ns % NS_PER_S:
        return Fault("interval_ns", f"{event.interval_ns} ns is not a whole number of seconds")
    return None


def _tweet_fault(event: TweetPosted) -> Fault | None:
    return None if event.text.strip() else Fault("text", "is empty")


def _news_fault(event: NewsPublished) -> Fault | None:
    return None if event.title.strip() else Fault("title", "is empty")


def _request_fault(event: VerdictRequested) -> Fault | None:
    size = len(msgspec.json.encode(event.prompt))
    if size > MAX_PROMPT_BYTES:
        return Fault("prompt", f"{size:,} bytes is over the limit of {MAX_PROMPT_BYTES:,}")
    return None


def _order_fault(event: OrderRequested) -> Fault | None:
    if event.order_type == "limit" and event.limit_price is None:
        return Fault("limit_price", "is missing on a limit order")
    if event.trigger_distance is not None and not event.protects:
        return Fault("protects", "must name the entry that trigger_distance counts from")
    is_triggered = event.order_type in ("stop", "take_profit")
    if is_triggered and event.trigger_price is None and event.trigger_distance is None:
        return Fault("trigger_price", f"is missing on a {event.order_type} order")
    return None


def _adjustment_fault(event: PositionAdjusted) -> Fault | None:
    is_too_small = bool(event.quantity) and abs(float(event.quantity)) < MIN_SIZE
    return Fault("quantity", f"{event.quantity} is less than any order could close") if is_too_small else None


_RULES: dict[type[Event], tuple[Test, ...]] = {
    QuoteTicked: (_quote_fault,),
    BarClosed: (_bar_fault,),
    TweetPosted: (_tweet_fault,),
    NewsPublished: (_news_fault,),
    VerdictRequested: (_request_fault,),
    OrderRequested: (_order_fault,),
    PositionAdjusted: (_adjustment_fault,),
}
