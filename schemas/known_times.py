"""When a dated value counts as known, for every way in: files, feeds, the webhook, documents and data frames.

A value that is known too early lets a backtest see the future, while one that is known too late is merely stale. In
doubt, these rules take the later time.
"""

from typing import Protocol, cast

from quorum.schemas.base import NS_PER_DAY


class _Times(Protocol):
    """A time in ns, or an array of them."""

    def __add__(self, other: int, /) -> object: ...


def assumed_zone(*, is_text: bool) -> str:
    """Return the zone of a time without one, if neither the user nor the source tells it.

    Texts get New York's, the last of the large markets to reach any time of day. Numbers get UTC, in which the day of
    a daily bar ends too.
    """
    return "America/New_York" if is_text else "UTC"


def known_from[Times: _Times](time_ns: Times, *, is_date: bool) -> Times:
    """Return when a value with this time is known, on the same clock. A date has to end first."""
    return cast("Times", time_ns + NS_PER_DAY * is_date)
