"""Local time and trading sessions."""

from __future__ import annotations

from math import nan
from typing import Any, NamedTuple

from quorum.agents.series.define import Bar, formula, indicator
from quorum.agents.series.zones import DAY_H, DAY_S, HOUR_S, ZONES, Zone, to_local


def _zone(name: object) -> Zone:
    if not isinstance(name, str) or name not in ZONES:
        raise ValueError(f"`zone` must be one of {', '.join(ZONES)}")
    return ZONES[name]


def _seconds(hour: object) -> int:
    if not isinstance(hour, int | float) or not 0 <= hour <= DAY_H:
        raise ValueError("a time of day must be a number from 0 to 24; write 9.5 for 9:30")
    return round(hour * HOUR_S)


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
