"""Finds the code of an event that was stored without one, and compares today's events with those.

The stored event stays as it is, so that its log keeps its hash. Whoever acts on a code asks `code_of`.
"""

import msgspec

from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.migrations.v0_6.alerts import alert_code
from quorum.schemas.migrations.v0_6.refusals import refusal_code

_ADDED_FIELDS = frozenset({"code", "facts"})


def code_of(event: AlertRaised | RecordRefused) -> str:
    """Return an event's code, whichever release stored it."""
    if isinstance(event, RecordRefused):
        return event.code or refusal_code(event.reason)
    return event.code or alert_code(event.text, is_from_desk=bool(event.cause), is_refusal=bool(event.refuses))


def is_stored_form(recorded: bytes, rebuilt: bytes) -> bool:
    """Return whether a recorded line is the alert `rebuilt`, as a release without codes has written it."""
    fields = msgspec.json.decode(rebuilt, type=dict[str, object])
    if fields["type"] != "AlertRaised":
        return False
    written = {name: value for name, value in fields.items() if name not in _ADDED_FIELDS}
    return recorded == msgspec.json.encode(written) + b"\n"
