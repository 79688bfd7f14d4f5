"""Reads how long a server asks us to wait before a retry."""

import re
from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime

from quorum.schemas.base import NS_PER_S

_LONGEST_WAIT_S = 86_400.0
_NUMBER = re.compile(r"[0-9]+(\.[0-9]+)?")
_UNIT_S = {"ms": 0.001, "milli": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0}
_DURATION = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,12})?) ?(ms|milli|s|m|h)(?:s?ec(?:ond)?|in(?:ute)?|our)?s?(?![a-z]) ?")
_ADVICE = re.compile(rf"(?:(?:try again|retry) (?:in|after)|wait(?: for)?) ((?:{_DURATION.pattern})+)")


def retry_delay_s(headers: Mapping[str, str], now_ns: int, *, or_reset: bool = False) -> float:
    """Return the wait that a response asks for with Retry-After, in seconds and at most a day; 0 if it asks for none.

    With `or_reset`, the Unix time in X's header x-rate-limit-reset counts if there is no Retry-After.
    """
    values = {name.lower(): value.strip() for name, value in headers.items()}
    after = values.get("retry-after", "")
    reset = values.get("x-rate-limit-reset", "")
    after_ms = values.get("retry-after-ms", "")
    if _NUMBER.fullmatch(after_ms):
        wait_s = float(after_ms) / 1_000
    elif after:
        wait_s = float(after) if _NUMBER.fullmatch(after) else _seconds_until(after, now_ns)
    else:
        wait_s = float(reset) - now_ns / NS_PER_S if or_reset and _NUMBER.fullmatch(reset) else 0.0
    return min(max(wait_s, 0.0), _LONGEST_WAIT_S)


def duration_s(text: str) -> float:
    """Return a duration such as `1m2.5s` or `8 seconds`, in seconds and at most a day; 0 if the text has none."""
    return min(sum(float(number) * _UNIT_S[unit] for number, unit in _DURATION.findall(text)), _LONGEST_WAIT_S)


def advised_delay_s(message: str) -> float:
    """Return the wait in a message such as "Please try again in 20s", in seconds; 0 if it names none."""
    advice = _ADVICE.search(message.lower())
    return duration_s(advice[1]) if advice else 0.0


def _seconds_until(date: str, now_ns: int) -> float:
    try:
        at = parsedate_to_datetime(date)
    except ValueError, OverflowError:
        return 0.0
    return (at if at.tzinfo else at.replace(tzinfo=UTC)).timestamp() - now_ns / NS_PER_S
