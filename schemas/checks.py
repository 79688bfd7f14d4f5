"""Validates events: no NaN, infinity, impossible prices, contradictory times or oversize text.

The bounds of single fields are part of their types (`schemas.fields`), and an event says itself whether its fields
contradict each other. A valid event has canonical bytes, from which `decode` restores it. The archive reader applies
the same checks to columns of market data.
"""

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.control import Command
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS
from quorum.schemas.values import Known, record_test

__all__ = ["EARLIEST_NS", "LATEST_NS", "MAX_CLOCK_SKEW_NS", "check", "check_bounds", "check_read"]

MAX_CLOCK_SKEW_NS = 1 * NS_PER_S
"""Maximum time by which `observed_at` may precede `occurred_at`, to allow for clocks that differ between machines."""


def check(event: Event, now: int | None = None) -> None:
    """Raise RefusedError if a value of the event is invalid.

    `now`, in ns, is the current time if the caller knows it; events from the future are then refused.
    """
    _check(event, "nothing")
    if now is not None and event.observed_at > now + MAX_CLOCK_SKEW_NS:
        raise _refusal(event, "observed_at", "lies in the future")


def check_read(event: Event, *, printable: bool) -> None:
    """Validate an event that msgspec has just decoded, without repeating the checks that msgspec made.

    `printable` states that the decoded bytes contained only printable ASCII characters.
    """
    _check(event, "printable" if printable else "types")


def check_bounds(event: Event) -> None:
    """Validate the numbers and sizes of an event that msgspec has just decoded. msgspec accepts any decimal."""
    if fault := record_test(type(event), "printable")(event):
        raise _refusal(event, *fault)


def _check(event: Event, known: Known) -> None:
    if fault := record_test(type(event), known)(event):
        raise _refusal(event, *fault)
    # In the journal, a command is observed at the book's time, but keeps the time that its operator has signed.
    if (ahead_ns := event.occurred_at - event.observed_at) > MAX_CLOCK_SKEW_NS and not (
        event.seq and isinstance(event, Command)
    ):
        reason = f"observed {ahead_ns / 1e6:.0f} ms before it occurred: correct the clock skew"
        raise _refusal(event, "observed_at", reason)
    if wrong := event.contradiction():
        raise _refusal(event, *wrong)


def _refusal(event: Event, field: str, reason: str) -> RefusedError:
    return RefusedError(type(event).__name__, field, reason, str(event.id))
