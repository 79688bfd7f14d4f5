"""The vintages of an economic series at FRED: each number as first published, and each revision from its own day on."""

import datetime as dt

from msgspec import Struct

from quorum.connectors.sources.service import FetchedEvents, PacedSession, ns_on, numbers_within, series_event, time_at
from quorum.schemas.base import MARKET
from quorum.schemas.events.market import SeriesPublished
from quorum.schemas.zones import zone_of

MAX_DAYS = 1_900
"""Longest span of one request. FRED refuses more than 2,000 vintages."""
_ST_LOUIS = zone_of("America/Chicago")
_DAY = dt.timedelta(1)


class _Observation(Struct):
    realtime_start: dt.date
    date: dt.date
    value: str
    """A number, or `.` for none."""


class _Page(Struct):
    count: int
    observations: list[_Observation]


class Fred:
    """One series at FRED, such as `CPIAUCSL`."""

    def __init__(self, series_id: str) -> None:
        """Raises SecretError if the key is missing."""
        # It allows 120 a minute.
        self._service = PacedSession("FRED", 60 / 110, ["FRED_API_KEY"])
        self._id = series_id

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[SeriesPublished]:
        """Return the values and revisions that FRED published from `since_ns` to before `until_ns`.

        Raises FeedError. FRED gives no time of day, so a value counts as known when its day of publication has ended in
        St. Louis.
        """
        # FRED dates all older vintages to the first day asked for, so that day must end before the span.
        first = time_at(since_ns, _ST_LOUIS).date() - 2 * _DAY
        last = time_at(until_ns, _ST_LOUIS).date() - _DAY
        events = (self._event(each) for each in self._observations(first, last) if each.value != ".")
        return numbers_within(events, since_ns, until_ns)

    def _event(self, row: _Observation) -> SeriesPublished:
        known_at = ns_on(row.realtime_start + _DAY, 0, _ST_LOUIS)
        return series_event(MARKET, self._id.lower(), row.date, known_at, self._service.checked(row.value, float))

    def _observations(self, first: dt.date, last: dt.date) -> list[_Observation]:
        rows: list[_Observation] = []
        while True:
            page = self._service.read(
                "https://api.stlouisfed.org/fred/series/observations",
                _Page,
                api_key=self._service.keys[0],
                file_type="json",
                series_id=self._id,
                realtime_start=str(first),
                realtime_end=str(last),
                offset=len(rows),
            )
            rows += page.observations
            if len(rows) >= page.count:
                return rows
            if not page.observations:
                raise self._service.unexpected(f"only {len(rows):,} of {page.count:,} numbers")
