"""Local time and trading sessions."""

from math import nan
from typing import Any, NamedTuple

from quorum.schemas.zones import DAY_H, DAY_S, HOUR_S, transitions
from quorum.series.define import Bar, Constants, built_in, formula

EXCHANGE_HOURS = {
    "UTC": (0.0, 24.0),
    "Asia/Tokyo": (9.0, 15.0),
    "Asia/Hong_Kong": (9.5, 16.0),
    "Europe/Berlin": (9.0, 17.5),
    "Europe/London": (8.0, 16.5),
    "America/New_York": (9.5, 16.0),
    "America/Chicago": (8.5, 15.0),
}
"""Default start and end of a session: the local hours of the zone's main exchange."""


def _seconds(hour: object) -> int:
    if not isinstance(hour, int | float) or not 0 <= hour <= DAY_H:
        raise ValueError("a time of day must be a number from 0 to 24; write 9.5 for 9:30")
    return round(hour * HOUR_S)


@built_in(stored_as="quorum.indicators.sessions._local_time")
def _local_time(bar: Bar, last: float, starts: Any, offsets: Any) -> float:
    lo = 0
    hi = len(starts)
    while hi - lo > 1:
        middle = (lo + hi) // 2
        if starts[middle] <= bar.time:
            lo = middle
        else:
            hi = middle
    return bar.time + float(offsets[lo])


def local_time(zone: str, start: float) -> Any:
    """Return the series of each bar's local opening time in s, shifted so that days begin at the hour `start`."""
    starts, offsets = transitions(str(zone))
    local = _local_time(Constants(f"{zone} starts", starts), Constants(f"{zone} offsets", offsets))
    return local - float(_seconds(start))


@formula
def local_hour(zone: str = "America/New_York") -> Any:
    """The local time of day at which the bar opened, allowing for daylight saving.

    Args:
        zone: An IANA time zone, such as `"Europe/London"`.

    Returns:
        Hours since local midnight, so 9.5 is 9:30.
    """
    return _hour(local_time(zone, 0.0))


@built_in(stored_as="quorum.indicators.sessions._hour")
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
    """Tracks a daily trading session in local time. Fields: `active`, `open`, `high`, `low`.

    Args:
        zone: An IANA time zone, such as `"Europe/London"`.
        start: Local hour at which the session begins: 9.5 is 9:30. Default: the open of the zone's main exchange.
        end: Local hour at which the session ends. Default: the close of the zone's main exchange.

    Returns:
        Four values. `active` is 1 on bars that open within the session's hours, also on weekends, and otherwise 0.
        `open`, `high` and `low` are the prices of the current session so far, or else of the last session.

    Raises:
        ValueError: An hour is not from 0 to 24, or is left out for a zone whose exchange hours are not known.
    """
    if start is None or end is None:
        if zone not in EXCHANGE_HOURS:
            raise ValueError(f"a session needs `start` and `end`, unless `zone` is one of {', '.join(EXCHANGE_HOURS)}")
        opens, closes = EXCHANGE_HOURS[zone]
        start = opens if start is None else start
        end = closes if end is None else end
    length_s = _seconds(end) - _seconds(start)
    return _session(local_time(zone, start), length_s % DAY_S or DAY_S)


@built_in(stored_as="quorum.indicators.sessions._session")
def _session(bar: Bar, last: _Session = _Session(), time: float = nan, length_s: int = DAY_S) -> _Session:
    if time % DAY_S >= length_s:
        return last._replace(active=0.0) if last.active > 0.0 else last
    if time // DAY_S <= last.day:
        return _Session(1.0, last.open, max(last.high, bar.high), min(last.low, bar.low), last.day)
    return _Session(1.0, bar.open, bar.high, bar.low, time // DAY_S)
