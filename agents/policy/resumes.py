"""Tells what a resume has done from the desk's answer, for the parts that keep halts of their own."""

from collections.abc import Iterable

from quorum.schemas.base import Event
from quorum.schemas.events.operations import AlertRaised


def has_lifted_all(resume: Event, events: Iterable[Event]) -> bool:
    """Return whether the desk's `events` show that a resume has left nothing open.

    The desk warns if it refuses a resume, or if it only ends a pause while a breaker stays open.
    """
    answers = (event for event in events if type(event) is AlertRaised and event.cause == resume.id)
    return any(answer.severity == "info" for answer in answers)
