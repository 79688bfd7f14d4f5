"""Trading hours as data. They are part of a book's settings, so a log needs no calendar from elsewhere."""

import re
from functools import lru_cache
from itertools import chain
from typing import Annotated, Literal, get_args

from msgspec import Meta

from quorum.schemas.book.settings import MANY, Names, Section, within
from quorum.schemas.zones import unix_time, zone_of

Weekday = Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"]
WEEKDAYS: tuple[Weekday, ...] = get_args(Weekday)
Sessions = Annotated[tuple[str, ...], Meta(min_length=1, max_length=24)]
_TIME = "([01][0-9]|2[0-3]):[0-5][0-9]"


@lru_cache(16_384)  # a sweep checks the same holidays for each of its books
def _is_date(text: str) -> bool:
    return bool(re.fullmatch(r"(19|20)\d\d-\d\d-\d\d", text)) and unix_time(text) is not None


class Week(Section, frozen=True, kw_only=True):
    """The trading hours of an ordinary week."""

    sessions: Sessions
    """Opening hours in local time, such as `[09:30-16:00]`. A session such as `17:00-16:00` begins on the previous
    evening."""
    days: Annotated[tuple[Weekday, ...], Meta(min_length=1)] = WEEKDAYS[:5]
    """Weekdays with trading. An overnight session counts for the day on which it ends."""


class TradingHours(Week, frozen=True, kw_only=True):
    """Trading hours and holidays, in local time. An overnight session belongs to the day on which it ends."""

    zone: str = "UTC"
    """Time zone of the sessions, such as `America/New_York`."""
    holidays: Names = ()
    """Dates without a session, such as `2024-12-25`."""
    early_closes: Annotated[dict[str, str], MANY] = {}
    """Closing times of days that end early, as in `{2024-12-24: "13:00"}`."""
    special_days: Annotated[dict[str, Sessions], MANY] = {}
    """Sessions that replace the usual hours on a date, as in `{2024-03-02: [10:00-12:30]}`. Use it for a late open or
    an extra trading day."""
    before: Annotated[dict[str, Week], MANY] = {}
    """Trading hours that applied in the past. Each key is the date on which those hours were replaced."""
    utc_offsets: Annotated[dict[str, Annotated[float, within(-12, 14)]], MANY] = {}
    """Offset of local time from each date on, in hours ahead of UTC. It overrides `zone`, for example after a country
    has changed its daylight saving rules."""

    def __post_init__(self) -> None:
        """Refuse a zone, a date or a time that the calendar could not read."""
        zone_of(self.zone)
        for date in (*self.holidays, *self.early_closes, *self.special_days, *self.before, *self.utc_offsets):
            if not _is_date(date):
                raise ValueError(f"there is no date {date[:20]!r}; write it like 2024-12-25")
        for session in chain(*(week.sessions for week in (self, *self.before.values())), *self.special_days.values()):
            if not re.fullmatch(f"{_TIME}-({_TIME}|24:00)", session):
                raise ValueError(f"{session[:20]!r} is not a valid session; write it like 09:30-16:00")
        for time in self.early_closes.values():
            if not re.fullmatch(_TIME, time):
                raise ValueError(f"{time[:20]!r} is not a time of day; write it like '13:00'")
