"""The types of the tables of alerts."""

from typing import NamedTuple

from quorum.schemas.events.notices import NoticeKind, Severity


class AlertRow(NamedTuple):
    """All that follows from an alert's code."""

    severity: Severity
    sentence: str
    """A template for `str.format` over the alert's facts, with two more formats. `{reason:why}` is the clause of the
    problem whose code that fact is. `{note:? (…)}` is ` (…)` around a fact, or nothing if the fact is empty."""
    kind: NoticeKind | None = None
    """The route to the operators' channels; `other` if None."""
