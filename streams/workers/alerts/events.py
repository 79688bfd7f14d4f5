"""Turns the events on `alerts` and `risk-decisions` into notices."""

from typing import Any

from quorum.schemas.alerts.catalog import ALERTS
from quorum.schemas.base import Event
from quorum.schemas.book.breakers import EFFECTS, measured
from quorum.schemas.events.decisions import Breaker, BreakerReset, BreakerTripped, ConfirmationRequested
from quorum.schemas.events.notices import NoticeKind, NoticeQueued, Severity
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.migrations.codes import code_of
from quorum.streams.ops.book_view import describe_trade
from quorum.streams.workers.alerts.outbox import Outbox, notice_of

_KIND_BY_BREAKER: dict[Breaker, tuple[NoticeKind, Severity]] = {
    "rolling_loss": ("loss", "critical"),
    "drawdown": ("loss", "critical"),
    "daily_loss": ("loss", "warning"),
    "invariant": ("invariant", "critical"),
    "data_gap": ("stale-data", "warning"),
    "model_outage": ("model", "warning"),
    "failed_verdicts": ("model", "warning"),
    "silent_strategy": ("rule", "critical"),
}


def report(event: Event, outbox: Outbox, now: int) -> None:
    """Queue the notice for an event, if people should know of it."""
    if isinstance(event, BreakerReset):
        outbox.resolve(_incident_of(event), event.observed_at, event.seq)
    elif notice := _notice_for(event):
        # A silent notice opens its incident but sends no message, so that people get one message and not two.
        outbox.add(notice, now, is_silent=isinstance(event, BreakerTripped) and _comes_with_alert(event))


def kind_of(alert: AlertRaised) -> NoticeKind | None:
    """Return the kind under which an alert is routed to channels, or None if it only repeats a `BreakerTripped`."""
    is_from_worker = not alert.cause  # the alerts of a desk name the record that caused them
    if not is_from_worker and alert.kind == "breaker":
        return None
    if alert.kind:
        return alert.kind

    # A worker's alert may have been stored without a kind. Any program may write one, so its code may be unknown.
    row = ALERTS.get(code_of(alert)) if is_from_worker else None
    return (row and row.kind) or "other"


def _notice_for(event: Event) -> NoticeQueued | None:
    """Return the notice that reports an event, or None if the event needs none."""
    match event:
        case ProcessingFailed():
            text = f"agent {event.agent} failed at record {event.seq}: {event.error}"
            return _build_notice(event, "stopped", "critical", text, incident=f"{event.book}/stopped/{event.seq}")
        case AlertRaised() if kind := kind_of(event):
            return _build_notice(event, kind, event.severity, event.text)
        case BreakerTripped():
            kind, severity = _KIND_BY_BREAKER.get(event.rule, ("breaker", "warning"))
            if event.response == "close":  # the breaker closes positions
                severity = "critical"
            return _build_notice(event, kind, severity, _describe_trip(event), incident=_incident_of(event))
        case ConfirmationRequested():
            return _build_notice(event, "confirmation", "warning", describe_trade(event), expires_at=event.expires_at)
    return None


def _build_notice(event: Event, kind: NoticeKind, severity: Severity, text: str, **fields: Any) -> NoticeQueued:  # noqa: ANN401
    """Build the notice about an event, with that event's id, time and book. `fields` are further fields of it."""
    fields |= {"cause": event.id, "seq": event.seq}
    return notice_of(event.id, kind, severity, text, at=event.observed_at, book=event.book, **fields)


def _comes_with_alert(trip: BreakerTripped) -> bool:
    """Return whether the desk raises an `AlertRaised` along with a breaker's trip, which says more than the trip."""
    # `trip.rule` is the breaker's name. "rule" trips when the user's strategy fails, "custom_failed" when the risk file
    # does. An "invariant" without a reason is a halt, whose alert has the reason.
    has_user_code_failed = trip.rule in ("rule", "custom_failed")
    return has_user_code_failed or (trip.rule == "invariant" and not trip.reason)


def _describe_trip(event: BreakerTripped) -> str:
    """Return a sentence on which breaker has tripped, at what value, with what effect, and why."""
    text = f"{event.key}: the {event.rule} breaker tripped{measured(event)}"
    reason = f": {event.reason}" if event.reason else ""
    return f"{text} and {EFFECTS[event.response]}{reason}"


def _incident_of(event: BreakerTripped | BreakerReset) -> str:
    """Return the name of the incident that a breaker's trip opens and its reset resolves."""
    return breaker_incident(event.book, event.rule, event.key)


def breaker_incident(book: str, rule: Breaker, key: str) -> str:
    """Return the name of the incident that lasts while a breaker is open. `key` is the book or an instrument."""
    return f"{book}/breaker/{rule}/{key}"[:255]  # PagerDuty's limit
