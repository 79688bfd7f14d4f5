"""Turns the events on `alerts` and `risk-decisions` into notices."""

from __future__ import annotations

import re
from typing import Any

from quorum.schemas.base import Event, derived_id
from quorum.schemas.book.breakers import EFFECTS, measured
from quorum.schemas.events.decisions import Breaker, BreakerReset, BreakerTripped, ConfirmationRequested
from quorum.schemas.events.notices import NoticeKind, NoticeQueued, Severity
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.streams.alerts.outbox import Outbox, notice_of
from quorum.streams.ops.book_view import trade_of

MAX_ANSWERS = 2_048
"""Number of an agent's answers to one event that are searched for an alert. A later one has the kind `other`."""
_KIND_BY_TEXT: tuple[tuple[str, re.Pattern[str], NoticeKind | None], ...] = (
    ("", re.compile(r"^the budget of "), "budget"),
    ("", re.compile(r"^calls to \S+ are paused: "), "model"),
    ("", re.compile(r"^(a fill was not booked: |topic fills has lost records)"), "invariant"),
    ("risk", re.compile(r"^(paused|resumed|kill switch pulled|limits changed) by "), "other"),
    ("risk", re.compile(r": the \w+ breaker tripped at \S+( \S+)? [(]limit [^)]+[)] and [a-z ,]+\Z"), None),
    ("risk", re.compile(r"and resume the book(, or kill it|; exits still work)\Z"), "rule"),
    ("risk", re.compile(r""), "invariant"),
)
"""The agent ("" for a worker), its text, and the kind; the first match counts.

`AlertRaised` has no kind. An alert may quote outside text, so a
pattern matches only where its author's own words are.
"""
_KIND_BY_BREAKER: dict[Breaker, tuple[NoticeKind, Severity]] = {
    "rolling_loss": ("loss", "critical"),
    "drawdown": ("loss", "critical"),
    "daily_loss": ("loss", "warning"),
    "invariant": ("invariant", "critical"),
    "data_gap": ("stale-data", "warning"),
    "model_outage": ("model", "warning"),
    "failed_verdicts": ("model", "warning"),
    "backlog": ("breaker", "info"),
}


def report(event: Event, outbox: Outbox, now: int) -> None:
    """Queue the notice for an event, if people should know of it."""
    if isinstance(event, BreakerReset):
        outbox.resolve(_incident(event), event.observed_at, event.seq)
    elif notice := _notice(event):
        outbox.add(notice, now, is_silent=isinstance(event, BreakerTripped) and _has_an_alert(event))


def kind_of(alert: AlertRaised) -> NoticeKind | None:
    """Return the kind of an alert, or None if it only repeats a `BreakerTripped`."""
    kinds = (kind for agent, pattern, kind in _KIND_BY_TEXT if pattern.search(alert.text) and _is_by(alert, agent))
    return "other" if alert.refuses else next(kinds, "other")


def _is_by(alert: AlertRaised, agent: str) -> bool:
    """Return whether an agent has emitted an alert, as its id proves. Only the alerts of workers have no cause."""
    if not agent:
        return not alert.cause
    return any(alert.id == derived_id(alert.cause, f"{alert.book}/{agent}", n) for n in range(MAX_ANSWERS))


def _notice(event: Event) -> NoticeQueued | None:
    match event:
        case ProcessingFailed():
            text = f"agent {event.agent} failed at entry {event.seq}: {event.error}"
            return _about(event, "stopped", "critical", text, incident=f"{event.book}/stopped/{event.seq}")
        case AlertRaised() if kind := kind_of(event):
            return _about(event, kind, event.severity, event.text)
        case BreakerTripped():
            kind, severity = _KIND_BY_BREAKER.get(event.rule, ("breaker", "warning"))
            severity = "critical" if event.action == "close" else severity
            return _about(event, kind, severity, _tripped(event), incident=_incident(event))
        case ConfirmationRequested():
            return _about(event, "confirmation", "warning", trade_of(event), expires_at=event.expires_at)
    return None


def _about(event: Event, kind: NoticeKind, severity: Severity, text: str, **fields: Any) -> NoticeQueued:  # noqa: ANN401
    fields |= {"cause": event.id, "seq": event.seq}
    return notice_of(event.id, kind, severity, text, at=event.observed_at, book=event.book, **fields)


def _has_an_alert(event: BreakerTripped) -> bool:
    """Return whether an `AlertRaised` says more about the trip than the event itself."""
    return event.rule in ("rule", "custom_failed") or (event.rule == "invariant" and not event.reason)


def _tripped(event: BreakerTripped) -> str:
    text = f"{event.key}: the {event.rule} breaker tripped{measured(event)}"
    return f"{text} and {EFFECTS[event.action]}{f': {event.reason}' if event.reason else ''}"


def _incident(event: BreakerTripped | BreakerReset) -> str:
    return breaker_incident(event.book, event.rule, event.key)


def breaker_incident(book: str, rule: Breaker, key: str) -> str:
    """Return the name of the incident that lasts while a breaker is open. `key` is the book or an instrument."""
    return f"{book}/breaker/{rule}/{key}"[:255]  # PagerDuty's limit
