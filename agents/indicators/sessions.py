"""Local time and trading sessions.

The rules of daylight saving are written out, because machines have different editions of the time zone database and an
audit must give the same answer on all of them. They hold from 1996 to 2099, unless the law changes.
"""

from __future__ import annotations

from math import nan
from typing import Any, NamedTuple

from quorum.agents.series.define import Bar, formula, indicator

HOUR_S, DAY_S, DAY_H = 3_600, 86_400, 24
NEVER, AMERICAN, EUROPEAN = range(3)
AMERICAN_REFORM = 2007


class _Zone(NamedTuple):
    winter_offset_h: int
    saving: int
    opens_h: float
    closes_h: float


ZONES = {
    "UTC": _Zone(0, NEVER, 0.0, 24.0),
    "Asia/Tokyo": _Zone(9, NEVER, 9.0, 15.0),
    "Asia/Hong_Kong": _Zone(8, NEVER, 9.5, 16.0),
    "Europe/Berlin": _Zone(1, EUROPEAN, 9.0, 17.5),
    "Europe/London": _Zone(0, EUROPEAN, 8.0, 16.5),
    "America/New_York": _Zone(-5, AMERICAN, 9.5, 16.0),
    "America/Chicago": _Zone(-6, AMERICAN, 8.5, 15.0),
}


def _zone(name: object) -> _Zone:
    if not isinstance(name, str) or name not in ZONES:
        raise ValueError(f"`zone` must be one of {', '.join(ZONES)}")
    return ZONES[name]


def _seconds(hour: object) -> int:
    if not isinstance(hour, int | float) or not 0 <= hour <= DAY_H:
        raise ValueError("a time of day must be a number from 0 to 24; write 9.5 for 9:30")
    return round(hour * HOUR_S)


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


@indicator
def _local_time(bar: Bar, last: float, offset_s: int, saving: int) -> float:
    return to_local(bar.time, offset_s, saving)


def local_time(zone: str, start: float) -> Any:
    """Return the series of each bar's local opening time in s, shifted so that days begin at the hour `start`."""
    found = _zone(zone)
    return _local_time(found.winter_offset_h * HOUR_S, found.saving) - float(_seconds(start))


@formula
def local_hour(zone: str = "America/New_York") -> Any:
    """Local time of day at which the bar opened, with daylight saving: 9.5 is 9:30."""
    return _hour(local_time(zone, 0.0))


@indicator
def _hour(bar: Bar, last: float, time: float) -> float:
    return time % DAY_S / HOUR_S


class _Session(NamedTuple):
    active: float = nan
    open: float = nan
    high: float = nan
    low: float = nan
    day: float = nan


@formula
def session(zone: str = "America/New_York", start: float | None = None, end: float | None = None) -> Any:
    """A daily session in local time: `active` (1 or 0), and the `open`, `high` and `low` of the latest one."""
    start = _zone(zone).opens_h if start is None else start
    length_s = _seconds(_zone(zone).closes_h if end is None else end) - _seconds(start)
    return _session(local_time(zone, start), length_s % DAY_S or DAY_S)


@indicator
def _session(bar: Bar, last: _Session = _Session(), time: float = nan, length_s: int = DAY_S) -> _Session:
    if time % DAY_S >= length_s:
        return last._replace(active=0.0) if last.active > 0.0 else last
    if time // DAY_S <= last.day:
        return _Session(1.0, last.open, max(last.high, bar.high), min(last.low, bar.low), last.day)
    return _Session(1.0, bar.open, bar.high, bar.low, time // DAY_S)
