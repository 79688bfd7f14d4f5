"""Gives a code to the events that were stored without one, and compares today's events with those."""

import msgspec

from quorum.schemas.migrations.v0_6.alerts import alert_code

__all__ = ["alert_code", "is_stored_form"]

_ADDED_FIELDS = frozenset({"code", "facts"})


def is_stored_form(recorded: bytes, rebuilt: bytes) -> bool:
    """Return whether a recorded line is the alert `rebuilt`, as a release without codes has written it."""
    fields = msgspec.json.decode(rebuilt, type=dict[str, object])
    if fields["type"] != "AlertRaised":
        return False
    written = {name: value for name, value in fields.items() if name not in _ADDED_FIELDS}
    return recorded == msgspec.json.encode(written) + b"\n"
