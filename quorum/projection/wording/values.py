"""Shortens the value of a setting or of an event's field, for tables that compare two runs."""

import msgspec

from quorum.projection.wording.evidence import shorten
from quorum.schemas.book.code import Code

VALUE_CHARS = 100


def shown(value: object) -> str:
    """Return the value of a setting or a field as short text."""
    if value in (None, ""):
        return "not set"
    if isinstance(value, dict) and tuple(value) == Code.__struct_fields__:
        return f"{value['file']} ({value['sha256']!s:.8})"
    return shorten(msgspec.json.encode(value).decode() if isinstance(value, dict | tuple) else str(value), VALUE_CHARS)
