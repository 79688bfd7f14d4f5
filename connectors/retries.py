"""Reads how long an HTTP service asks its client to wait. It needs no HTTP library, so every extra can use it."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime

from quorum.schemas.base import NS_PER_S

_LONGEST_WAIT_S = 86_400.0


def retry_delay_s(headers: Mapping[str, str], now_ns: int) -> float:
    """Return the wait that a service asks for with Retry-After or x-rate-limit-reset, in seconds; 0 if it asks for
    none.

    `headers` are a response's, with case-insensitive names.
    """
    after, reset = headers.get("Retry-After", "").strip(), headers.get("x-rate-limit-reset", "").strip()
    if after.isascii() and after.isdigit():
        wait_s = float(after)
    elif after:
        wait_s = _seconds_until(after, now_ns)
    elif reset.isascii() and reset.isdigit():
        wait_s = int(reset) - now_ns / NS_PER_S
    else:
        wait_s = 0.0
    return min(max(wait_s, 0.0), _LONGEST_WAIT_S)


def _seconds_until(date: str, now_ns: int) -> float:
    try:
        at = parsedate_to_datetime(date)
    except ValueError:
        return 0.0
    return (at if at.tzinfo else at.replace(tzinfo=UTC)).timestamp() - now_ns / NS_PER_S
