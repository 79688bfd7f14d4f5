"""When a venue is open. The answer depends only on the book, never on a machine's time zone database."""

from __future__ import annotations

from collections.abc import Iterator

from quorum.schemas.base import NS_PER_DAY, NS_PER_S, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import WEEKDAYS, TradingHours
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.zones import DAY_S, HOUR_S, day_of, to_utc

THURSDAY = 3
"""Weekday of 1970-01-01."""
HORIZON_DAYS = 366
"""How far ahead a calendar looks for an open or a close."""


class Calendar:
    """The sessions of one venue. A session includes its start, but not its end."""

    def __init__(self, hours: TradingHours) -> None:
        """Convert dates to days since 1970, and times to seconds since the trading day's midnight."""
        self._zone = hours.zone
        self._weekdays = [name in hours.days for name in WEEKDAYS]
        spans = (map(_seconds, session.split("-")) for session in hours.sessions)
        self._spans = sorted((start if start < end else start - DAY_S, end) for start, end in spans)
        self._holidays = frozenset(map(day_of, hours.holidays))
        self._early = {day_of(date): _seconds(time) for date, time in hours.early_closes.items()}
        self._offsets = sorted((day_of(date), round(h * HOUR_S)) for date, h in hours.utc_offsets.items())

    def closes_at(self, now: int) -> int:
        """Return when the venue closes, or 0 if it is closed. Sessions that touch count as one."""
        until = now
        for start, end in self._sessions(now):
            if start > until:
                break
            until = max(until, end)
        return min(until, LATEST_NS) if until > now else 0

    def next_open(self, now: int) -> int:
        """Return when the next session starts, or the horizon if none does before."""
        return next((start for start, _ in self._sessions(now) if start > now), now + HORIZON_DAYS * NS_PER_DAY)

    def early_closes(self) -> list[int]:
        """Return when the venue closes early, in ns, in order."""
        return sorted(self._utc((day or 0) * DAY_S + time_s) for day, time_s in self._early.items())

    def _sessions(self, now: int) -> Iterator[tuple[int, int]]:
        """Yield the start and the end of each session in ns, from the day before `now` on."""
        today = now // NS_PER_DAY
        for day in range(today - 1, today + HORIZON_DAYS):
            if self._weekdays[weekday_of(day)] and day not in self._holidays:
                latest = self._early.get(day, DAY_S)
                for start, end in self._spans:
                    if start < latest:
                        yield self._utc(day * DAY_S + start), self._utc(day * DAY_S + min(end, latest))

    def _utc(self, local_s: int) -> int:
        """Return a local time in ns UTC. An hour that occurs twice is read as the first, a skipped one as winter."""
        for day, offset_s in reversed(self._offsets):
            if local_s >= day * DAY_S:
                return (local_s - offset_s) * NS_PER_S
        return to_utc(self._zone, local_s) * NS_PER_S


def calendars(book: Book) -> list[Calendar | None]:
    """Return the calendar of each instrument; None if its venue never closes."""
    by_venue = {venue: Calendar(hours) for venue, hours in book.risk.hours.items()}
    return [by_venue.get(venue_of(instrument.id)) for instrument in book.instruments]


def weekday_of(day: int) -> int:
    """Return the weekday of a day since 1970; 0 is Monday."""
    return (day + THURSDAY) % 7


def _seconds(time: str) -> int:
    return int(time[:2]) * HOUR_S + int(time[3:]) * 60
