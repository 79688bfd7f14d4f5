"""The outbox of the alerts worker: the queued notices, and the state of each delivery."""

from __future__ import annotations

from typing import Annotated, Literal

from quorum.schemas.base import Event
from quorum.schemas.fields import FEW, Count, Label, Name, Note, TimeOrZero

Severity = Literal["info", "warning", "critical"]
NoticeKind = Literal[
    "loss",
    "stopped",
    "invariant",
    "stale-data",
    "budget",
    "confirmation",
    "breaker",
    "rule",
    "model",
    "worker",
    "lake",
    "venue",
    "broker",
    "partition",
    "topic",
    "disk",
    "channel",
    "fill",
    "summary",
    "other",
]


class NoticeQueued(Event, frozen=True, kw_only=True):
    """An alert waits for delivery. `key` is its id, and `cause` the event that it reports, if there is one."""

    kind: NoticeKind
    severity: Severity
    text: Note
    channels: Annotated[tuple[Name, ...], FEW] = ()
    """Channels that must receive it; empty if no route matched."""
    incident: Label = ""
    """Name of the lasting condition that begins or ends; empty for a single event."""
    resolves: bool = False
    """Whether the condition has ended."""
    expires_at: TimeOrZero = 0
    """When the trade lapses, if `cause` is a `ConfirmationRequested`."""


class DeliveryChanged(Event, frozen=True, kw_only=True):
    """A notice is about to be sent to a channel, or the channel has accepted it. `cause` is the notice."""

    channel: Name
    state: Literal["started", "delivered"]


class AlertsScanned(Event, frozen=True, kw_only=True):
    """Every alert before these offsets has been queued."""

    offsets: Annotated[dict[Name, Count], FEW]
    """Next offset to read, by `topic/partition`."""
