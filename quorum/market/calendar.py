"""When a market is open, and how much trading time passes. Both depend only on the book's settings.

Times are in ns. A date is the midnight UTC at which that date begins. A session includes its open, but not its close.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import cast

import msgspec
import numpy as np

from quorum.market.frame import Ints
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.hours import WEEKDAYS, TradingHours
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.zones import DAY_S, HOUR_S, day_of, transitions

THURSDAY = 3
SATURDAY = 5
SUNDAY = 6
"""Weekdays, counted from Monday. 1970 began on a Thursday."""
DAYS = LATEST_NS // NS_PER_DAY + 14
"""Number of days in a calendar. A session follows the latest time that an event can have."""
_WEEKDAYS = TradingHours(sessions=("00:00-24:00",))


def _remembered[F: Callable[..., object]](method: F) -> F:
    """Cache a method's latest results. All orders of a rebalance ask about the same few times."""
    return cast("F", lru_cache(64)(method))


class Calendar:
    """The sessions of one market from 1970 on.

    opens, closes, dates: int64[sessions], in order. A trading day with a break has two sessions of the same date.
    day_opens, day_closes, days: int64[trading days], each day's first open, last close, and date.
    """

    def __init__(self, hours: TradingHours) -> None:
        """List the sessions. Where two overlap, the second begins when the first ends."""
        dates, opens, closes = local_sessions(hours)
        opens = _utc(hours, opens)
        closes = _utc(hours, closes)
        closes = np.maximum.accumulate(closes)
        opens[1:] = np.maximum(opens[1:], closes[:-1])
        is_open = opens < closes
        # Typed here, because mypy takes minutes to infer NumPy's types through the lines below.
        self.dates: Ints = dates[is_open]
        self.opens: Ints = opens[is_open]
        self.closes: Ints = closes[is_open]
        self.days, firsts = np.unique(self.dates, return_index=True)
        self.day_opens = self.opens[firsts]
        next_firsts: Ints = np.append(firsts[1:], 0)
        self.day_closes = self.closes[next_firsts - 1]
        lengths: Ints = self.closes - self.opens
        self.usual_day = int(lengths[firsts[-1] :].sum())
        """Trading time in an ordinary day of the present hours."""
        has_pause_after = self.opens[1:] > self.closes[:-1]
        self._pauses = self.closes[np.append(has_pause_after, True)]

    @_remembered
    def opens_at(self, now: int) -> int:
        """Return the first time from `now` on at which the market is open."""
        return max(now, int(self.opens[_first_after(self.closes, now)]))

    @_remembered
    def is_open(self, now: int) -> bool:
        """Return whether the market is open at a time in ns."""
        return self.opens_at(now) == now

    def closes_at(self, now: int) -> int:
        """Return when the market next closes, in ns, or 0 if it is closed at `now`. Adjoining sessions count as one."""
        return min(int(self._pauses[_first_after(self._pauses, now)]), LATEST_NS) if self.opens_at(now) == now else 0

    def next_open(self, now: int) -> int:
        """Return the first open after `now`."""
        return int(self.opens[_first_after(self.opens, now)])

    @_remembered
    def next_close(self, now: int) -> int:
        """Return the first end of a trading day after `now`."""
        return int(self.day_closes[_first_after(self.day_closes, now)])

    @_remembered
    def span_of_bar(self, start: int, end: int, length: int) -> tuple[int, int]:
        """Return when trading began and ended within one bar, in ns; see `trading_span`."""
        # Every fill asks. Arrays of one number would take several times as long.
        if length < NS_PER_DAY:
            first_open = self.opens.item(_first_after(self.closes, start))
            last_close = self.closes.item(self.opens.searchsorted(end) - 1)
            return max(start, first_open), min(end, last_close)

        has_start_date = start % NS_PER_DAY == 0
        has_both_dates = has_start_date and end % NS_PER_DAY == 0
        first = self.days.searchsorted(start) if has_start_date else self.day_closes.searchsorted(start, "right")
        last = (self.days.searchsorted(end) if has_both_dates else self.day_closes.searchsorted(end, "right")) - 1
        if length == NS_PER_DAY:
            first = max(first, last)
        return self.day_opens.item(min(int(first), len(self.days) - 1)), self.day_closes.item(last)

    def trading_span(self, starts: Ints, ends: Ints, lengths: Ints) -> tuple[Ints, Ints]:
        """Return the times at which trading began and ended within each bar, as two arrays. All values are in ns.

        For a bar without any trading, the returned end is at or before the returned start. An intraday bar is clipped
        to the sessions. A bar of a day or more covers whole trading days: those of its dates if it starts at midnight
        UTC, as an imported bar does, or else those that close within it.
        """
        of_days = self._span_of_days(starts, ends, lengths)
        in_sessions = self._span_in_sessions(starts, ends)
        opens, closes = np.where(lengths >= NS_PER_DAY, of_days, in_sessions)
        return opens, closes

    def _span_in_sessions(self, starts: Ints, ends: Ints) -> tuple[Ints, Ints]:
        """Clip intraday bars to the sessions."""
        first_opens = self.opens.take(self.closes.searchsorted(starts, "right"), mode="clip")
        last_closes = self.closes[self.opens.searchsorted(ends) - 1]
        return np.maximum(starts, first_opens), np.minimum(ends, last_closes)

    def _span_of_days(self, starts: Ints, ends: Ints, lengths: Ints) -> tuple[Ints, Ints]:
        """Return the open of each bar's first trading day, and the close of its last."""
        has_start_date = starts % NS_PER_DAY == 0
        has_both_dates = has_start_date & (ends % NS_PER_DAY == 0)
        first = np.where(has_start_date, self.days.searchsorted(starts), self.day_closes.searchsorted(starts, "right"))
        last = np.where(has_both_dates, self.days.searchsorted(ends), self.day_closes.searchsorted(ends, "right")) - 1
        first = np.where(lengths == NS_PER_DAY, np.maximum(first, last), first)
        return self.day_opens.take(first, mode="clip"), self.day_closes[last]


class Clock:
    """Measures trading time in a market that never closes, where it equals elapsed time. See also `SessionClock`."""

    def age(self, since: int, now: int) -> int:
        """Return the trading time from `since` to `now`, in ns."""
        return now - since

    def after(self, at: int, duration: int) -> int:
        """Return the time at which `duration` ns of trading time will have passed since `at`."""
        return at + duration

    def minutes(self, times: Ints) -> Ints:
        """Return the whole minutes of trading time from 1970 to each of these times."""
        return times // NS_PER_MIN


class SessionClock(Clock):
    """A clock that stands still while the market is closed."""

    def __init__(self, calendar: Calendar, *, counts_days: bool) -> None:
        """With `counts_days`, each trading day counts as 24 hours, so that two days are two daily bars."""
        opens, closes = (calendar.day_opens, calendar.day_closes) if counts_days else (calendar.opens, calendar.closes)
        counts: Ints = np.full(len(opens), NS_PER_DAY) if counts_days else closes - opens
        self._closes = closes
        self._totals: Ints = np.add.accumulate(counts)
        columns: list[Ints] = [opens, closes - opens, self._totals - counts, counts]
        self._sessions = np.stack(columns, axis=1)

    def age(self, since: int, now: int) -> int:
        """Return how long the market was open between two times, in ns."""
        return self._elapsed(now) - self._elapsed(since)

    @_remembered
    def after(self, at: int, duration: int) -> int:
        """Return the time at which the market will have been open for `duration` ns since `at`."""
        total = self._elapsed(at) + duration
        opens, length, before, counts = self._sessions[_first_after(self._totals, total - 1)].tolist()
        return max(at, int(opens - (before - total) * length // counts))

    def minutes(self, times: Ints) -> Ints:
        """Return the whole minutes that the market was open from 1970 to each of these times."""
        rows = self._sessions.take(self._closes.searchsorted(times, "right"), axis=0, mode="clip")
        opens, length, before, counts = rows.T // NS_PER_MIN
        minutes: Ints = before + np.maximum(0, times // NS_PER_MIN - opens) * counts // length
        return minutes

    @_remembered
    def _elapsed(self, now: int) -> int:
        opens, length, before, counts = self._sessions[_first_after(self._closes, now)].tolist()
        return int(before + max(0, now - opens) * counts // length)


WALL_CLOCK = Clock()


def calendar_of(hours: TradingHours) -> Calendar:
    """Return the trading calendar for some opening hours. Equal hours get the same cached object."""
    return _shared_calendar(msgspec.json.encode(hours))


@lru_cache(32)
def _shared_calendar(hours: bytes) -> Calendar:
    return Calendar(msgspec.json.decode(hours, type=TradingHours))


def calendars(book: Book) -> tuple[Calendar | None, ...]:
    """Return the calendar of each instrument; None if its market never closes."""
    named = {name: calendar_of(hours) for name, hours in book.calendars.items()}
    return tuple(named.get(each.calendar) for each in book.instruments)


def strategy_calendars(book: Book) -> tuple[Calendar | None, ...]:
    """Return the calendar that tells a strategy where each instrument's weeks and months end.

    That is its own. Without one, daily bars may still be known to skip weekends, although their hours are unknown.
    """
    is_daily = book.features.bar_s == DAY_S
    return tuple(
        calendar or (calendar_of(_WEEKDAYS) if is_daily and not instrument.weekends else None)
        for instrument, calendar in zip(book.instruments, calendars(book), strict=True)
    )


def entry_hours(book: Book) -> tuple[Calendar | None, ...]:
    """Return when `risk.hours` allows entries in each instrument; None if it always does."""
    by_venue = {venue: calendar_of(hours) for venue, hours in book.risk.hours.items()}
    return tuple(by_venue.get(venue_of(each.id)) for each in book.instruments)


def clocks(book: Book) -> dict[str, Clock]:
    """Return the clock that measures trading time for each instrument, by id.

    Weekly and monthly bars span the hours in which the market is closed, so books with such bars use ordinary time.
    """
    paired = zip(book.instruments, calendars(book), strict=True)
    return {each.id: clock_of(calendar, book.features.bar_s) for each, calendar in paired}


@lru_cache(32)
def clock_of(calendar: Calendar | None, bar_s: int = 1) -> Clock:
    """Return the clock of a market, for a book with bars of this length."""
    return SessionClock(calendar, counts_days=bar_s == DAY_S) if calendar and bar_s <= DAY_S else WALL_CLOCK


def weekday_of[IntOrInts: (int, Ints)](day: IntOrInts) -> IntOrInts:
    """Return the weekday of a day since 1970; 0 is Monday."""
    return (day + THURSDAY) % 7


def local_sessions(hours: TradingHours) -> Ints:
    """Return all trading sessions of a market in order, allowing for holidays and early closes.

    The array has one column per session, and three rows: the date, the open and the close, in ns of local time.
    """
    tables = []
    first = 0
    is_ordinary = np.ones(DAYS, np.bool_)
    is_ordinary[_days(hours.special_days)] = False
    ends = sorted(hours.before)
    for end, week in zip([*_days(ends), DAYS], [*map(hours.before.__getitem__, ends), hours], strict=True):
        days = np.arange(first, end)
        trades = np.array([name in week.days for name in WEEKDAYS])
        tables += _sessions_on(days[trades[weekday_of(days)] & is_ordinary[days]], week.sessions)
        first = end
    for date, sessions in hours.special_days.items():
        tables += _sessions_on(np.array(_days([date])), sessions)
    latest = np.full(DAYS, NS_PER_DAY)
    latest[_days(hours.early_closes)] = [*map(_time_of_day, hours.early_closes.values())]
    latest[_days(hours.holidays)] = -NS_PER_DAY
    table = np.concatenate(tables, axis=1)
    table[2] = np.minimum(table[2], table[0] + latest[table[0] // NS_PER_DAY])
    table = table[:, table[1] < table[2]]
    return table[:, np.lexsort((table[1], table[0]))]


def _sessions_on(days: Ints, sessions: Sequence[str]) -> list[Ints]:
    dates = days * NS_PER_DAY
    spans = (map(_time_of_day, each.split("-")) for each in sessions)
    return [np.stack([dates, dates + start - (start >= end) * NS_PER_DAY, dates + end]) for start, end in spans]


def _utc(hours: TradingHours, local: Ints) -> Ints:
    """Convert local times. One that is skipped or repeated has the offset from before the change."""
    starts, offsets = np.array(transitions(hours.zone)) * NS_PER_S
    offset: Ints = offsets[(starts[1:] + np.maximum(offsets[1:], offsets[:-1])).searchsorted(local, "right")]
    for date, ahead in sorted(hours.utc_offsets.items()):
        offset[local >= day_of(date) * NS_PER_DAY] = round(ahead * HOUR_S) * NS_PER_S
    return local - offset


def _first_after(times: Ints, now: int) -> int:
    return min(int(times.searchsorted(now, "right")), len(times) - 1)


def _days(dates: Iterable[str]) -> list[int]:
    """Return dates in days since 1970. No event is that early, so day 0 stands for all earlier ones."""
    return [max(0, day_of(date)) for date in dates]


def _time_of_day(time: str) -> int:
    return (int(time[:2]) * 60 + int(time[3:])) * NS_PER_MIN
