"""Gives a code to the events that were stored without one, and compares today's events with those."""

import msgspec

from quorum.schemas.migrations.v0_6.alerts import alert_code

__all__ = ["alert_code", "is_stored_form"]

_ADDED_FIELDS = frozenset({"code", "facts"})


def is_stored_form(recorded: bytes, rebuilt: bytes) -> bool:
    """Return whether a recorded line is the alert `rebuilt`, as a release without codes has written it.

    A line that has been read and written since has the code of its sentence too, but still no facts.
    """
    fields = msgspec.json.decode(rebuilt, type=dict[str, object])
    if fields["type"] != "AlertRaised":
        return False
    written = {name: value for name, value in fields.items() if name not in _ADDED_FIELDS}
    code = alert_code(str(fields["text"]), is_from_desk="cause" in fields, is_refusal="refuses" in fields)
    return recorded in (msgspec.json.encode(written) + b"\n", msgspec.json.encode(written | {"code": code}) + b"\n")
