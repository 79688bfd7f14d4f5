"""Time zones of exchanges, and their local time.

The rules of daylight saving are written out, because machines have different editions of the time zone database and an
audit must give the same answer on all of them. They hold from 1996 to 2099, unless the law changes.
"""

from __future__ import annotations

from typing import NamedTuple

HOUR_S, DAY_S, DAY_H = 3_600, 86_400, 24
NEVER, AMERICAN, EUROPEAN = range(3)
AMERICAN_REFORM = 2007


class Zone(NamedTuple):
    """A time zone, with the local hours of its main exchange."""

    winter_offset_h: int
    saving: int
    opens_h: float
    closes_h: float


ZONES = {
    "UTC": Zone(0, NEVER, 0.0, 24.0),
    "Asia/Tokyo": Zone(9, NEVER, 9.0, 15.0),
    "Asia/Hong_Kong": Zone(8, NEVER, 9.5, 16.0),
    "Europe/Berlin": Zone(1, EUROPEAN, 9.0, 17.5),
    "Europe/London": Zone(0, EUROPEAN, 8.0, 16.5),
    "America/New_York": Zone(-5, AMERICAN, 9.5, 16.0),
    "America/Chicago": Zone(-6, AMERICAN, 8.5, 15.0),
}


def _sunday_from(day: int) -> int:
    """Return the start, in s, of the first Sunday on or after a day since 1970. Day 3 was a Sunday."""
    return (day + (3 - day) % 7) * DAY_S


def to_local(time: float, offset_s: int, saving: int) -> float:
    """Return the local time for a time in UTC, both in s. `offset_s` is the zone's in winter."""
    winter = time + offset_s
    if saving == NEVER:
        return winter
    years = (4 * int(time // DAY_S) + 2) // 1_461  # four years have 1,461 days
    march = (1_461 * years + 2) // 4 + 59
    april, november = march + 31, march + 245
    if saving == EUROPEAN:
        is_summer = _sunday_from(april - 7) <= time - HOUR_S < _sunday_from(november - 7)
    else:
        begins, ends = (march + 7, november) if 1970 + years >= AMERICAN_REFORM else (april, november - 7)
        is_summer = _sunday_from(begins) + 2 * HOUR_S <= winter < _sunday_from(ends) + HOUR_S
    return winter + HOUR_S if is_summer else winter
