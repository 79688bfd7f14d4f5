"""Time zones, from one edition of the IANA database. The machine's own database is never read.

The edition is pinned here, so its rules are constants like any other in the source, and another edition is another
release of the software. See docs/decisions/0001-dependencies.md.
"""

from bisect import bisect_left
from datetime import datetime
from functools import cache
from io import BytesIO
from pkgutil import get_data
from zoneinfo import ZoneInfo

from tzdata import IANA_VERSION

from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError
from quorum.schemas.fields import LATEST_NS

EDITION = "2025c"
HOUR_S = 3_600
DAY_S = 86_400
DAY_H = 24
STEADY_S = 6 * DAY_S
"""No zone of this edition has changed twice within this time since 1970."""


@cache
def zone_of(name: str) -> ZoneInfo:
    """Return the IANA time zone with this name, such as `America/New_York`, from the package `tzdata`.

    Raises ValueError for an unknown name, and QuorumError if `tzdata` is not the version that Quorum requires.
    """
    if IANA_VERSION != EDITION:
        raise QuorumError(f"tzdata has the time zones of {IANA_VERSION}, but {EDITION} are needed; reinstall Quorum")
    if name not in (get_data("tzdata", "zones") or b"").decode().split():
        raise ValueError(f"{name[:40]!r} is not a time zone; write it like America/New_York")
    return ZoneInfo.from_file(BytesIO(get_data("tzdata", f"zoneinfo/{name}") or b""), name)


def unix_time(text: str) -> int | None:
    """Return a UTC date or time, such as `2024-03-15` or `2024-03-15T13:30:00Z`, in s; None if there is no such day."""
    try:
        return int(datetime.fromisoformat(text).replace(tzinfo=zone_of("UTC")).timestamp())
    except ValueError:
        return None


def utc_minute(ns: int) -> str:
    """Return a time in ns as text such as `2024-03-15 13:30 UTC`."""
    return f"{datetime.fromtimestamp(ns // NS_PER_S, zone_of('UTC')):%Y-%m-%d %H:%M} UTC"


def day_of(date: str) -> int:
    """Return a valid date, such as `2024-03-15`, in days since 1970."""
    return (unix_time(date) or 0) // DAY_S


@cache
def transitions(zone: str) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return a time zone's UTC offsets as (start times, offsets), both in seconds.

    The first start is Unix time 0, and each later one is a change of the offset, as for daylight saving.
    """
    rules = zone_of(zone)

    def offset_at(time: int) -> int:
        offset = datetime.fromtimestamp(time, rules).utcoffset()
        return int(offset.total_seconds()) if offset else 0

    starts = [0]
    offsets = [offset_at(0)]
    for lo in range(0, LATEST_NS // NS_PER_S, STEADY_S) if rules.utcoffset(None) is None else ():
        if offset_at(lo + STEADY_S) != offsets[-1]:
            starts.append(lo + bisect_left(range(lo, lo + STEADY_S), 1, key=lambda at: offset_at(at) != offsets[-1]))
            offsets.append(offset_at(starts[-1]))
    return tuple(starts), tuple(offsets)
