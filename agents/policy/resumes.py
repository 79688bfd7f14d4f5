"""Reads the outcome of a resume from the desk's alerts, for the services and runners that also halt by themselves."""

from collections.abc import Iterable

from quorum.schemas.base import Event
from quorum.schemas.events.operations import AlertRaised


def has_lifted_all(resume: Event, desk_events: Iterable[Event]) -> bool:
    """Return whether the desk's events show that an operator's resume has lifted all halts and reset all breakers."""
    # The desk answers with a warning instead if it refuses a resume, or only ends a pause while a breaker stays open.
    alerts = (event for event in desk_events if type(event) is AlertRaised and event.cause == resume.id)
    return any(alert.severity == "info" for alert in alerts)
