"""Decodes the data that feeds and imports receive, and formats its texts and times for messages."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from quorum.schemas import codec
from quorum.schemas.base import NS_PER_S

EXAMPLE_CHARS = 160


def try_decode(data: bytes | msgspec.Raw, shape: Any = Any) -> Any:  # noqa: ANN401 - a value of that shape
    """Decode JSON. Returns None if the data is not valid JSON or has another shape."""
    try:
        return msgspec.json.decode(data, type=shape)
    except codec.UNREADABLE:
        return None


def printable(text: str) -> str:
    """Truncate external text, and escape characters that could control a terminal or reverse the text."""
    line = " ".join(text[: 2 * EXAMPLE_CHARS].split())
    shown = "".join(c if c.isprintable() else c.encode("unicode_escape", "replace").decode() for c in line)
    return shown if len(shown) <= EXAMPLE_CHARS else shown[: EXAMPLE_CHARS - 1] + "…"


def utc(at_ns: int) -> str:
    """Format a time in ns as ISO 8601 in UTC, without trailing zeros."""
    seconds, ns = divmod(int(at_ns), NS_PER_S)
    text = (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{text}{f'.{ns:09}'.rstrip('0').rstrip('.')}Z"
