"""Turns the events on `alerts` and `risk-decisions` into notices."""

from __future__ import annotations

import re
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.book.breakers import BREAKERS, EFFECTS
from quorum.schemas.events.decisions import Breaker, BreakerReset, BreakerTripped, ConfirmationRequested
from quorum.schemas.events.notices import NoticeKind, NoticeQueued, Severity
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.streams.alerts.outbox import Outbox, notice_of

_KIND_BY_TEXT: tuple[tuple[re.Pattern[str], NoticeKind], ...] = (
    (re.compile(r"^the budget of "), "budget"),
    (re.compile(r"^calls to \S+ are paused: "), "model"),
    (re.compile(r"apply a corrected file and resume the book[,;] (or kill it|exits still work)$"), "rule"),
    (re.compile(r"is opened until an operator resumes the book[.]?$|^a fill was not booked"), "invariant"),
)
"""`AlertRaised` has no kind, and adding one would change the bytes of old logs. Its texts are as fixed as those."""
_ABOUT_A_BREAKER = re.compile(r"\S+: the \w+ breaker tripped at \S+( \S+)? [(]limit [^)]+[)] and [a-z ,]+")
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
        outbox.add(notice, now)


def _notice(event: Event) -> NoticeQueued | None:
    match event:
        case ProcessingFailed():
            text = f"agent {event.agent} failed at entry {event.seq}: {event.error}"
            return _about(event, "stopped", "critical", text, incident=f"{event.book}/stopped/{event.seq}")
        case AlertRaised() if not _ABOUT_A_BREAKER.fullmatch(event.text):  # `BreakerTripped` reports that
            kinds = (kind for pattern, kind in _KIND_BY_TEXT if pattern.search(event.text))
            return _about(event, next(kinds, "other"), event.severity, event.text)
        case BreakerTripped() if not _has_an_alert(event):
            kind, severity = _KIND_BY_BREAKER.get(event.rule, ("breaker", "warning"))
            severity = "critical" if event.action == "close" else severity
            return _about(event, kind, severity, _tripped(event), incident=_incident(event))
        case ConfirmationRequested():
            return _about(event, "confirmation", "warning", trade_of(event), expires_at=event.expires_at)
    return None


def trade_of(asked: ConfirmationRequested) -> str:
    """Return what a person is asked to confirm."""
    closes = f", closes {asked.closes:f}" if asked.closes else ""
    breaker = f"; the {asked.breaker} breaker is open" if asked.breaker else ""
    return f"{asked.side} {asked.quantity:f} {asked.instrument}, notional {asked.notional:,f}{closes}{breaker}"


def _about(event: Event, kind: NoticeKind, severity: Severity, text: str, **fields: Any) -> NoticeQueued:  # noqa: ANN401
    fields |= {"cause": event.id, "seq": event.seq}
    return notice_of(event.id, kind, severity, text, at=event.observed_at, book=event.book, **fields)


def _has_an_alert(event: BreakerTripped) -> bool:
    """Return whether an `AlertRaised` says more about the trip than the event itself."""
    return event.rule in ("rule", "custom_failed") or (event.rule == "invariant" and not event.reason)


def _tripped(event: BreakerTripped) -> str:
    text = f"{event.key}: the {event.rule} breaker tripped"
    if row := BREAKERS.get(event.rule):
        text += f" at {round(event.value, 2):g}{row.unit} (limit {event.limit:g}{row.unit})"
    return f"{text} and {EFFECTS[event.action]}{f': {event.reason}' if event.reason else ''}"


def _incident(event: BreakerTripped | BreakerReset) -> str:
    return f"{event.book}/breaker/{event.rule}/{event.key}"[:255]  # PagerDuty's limit
