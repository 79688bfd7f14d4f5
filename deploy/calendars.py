"""Write quorum/archive/calendars.zip: the sessions of exchange_calendars, as a book's `calendars` state them.

Run `.venv-crosscheck/bin/python deploy/calendars.py` after upgrading that library. `make crosscheck` compares the two.
"""

from collections import Counter
from datetime import date, timedelta
from itertools import groupby
from pathlib import Path
from statistics import mode
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import exchange_calendars  # type: ignore[import-not-found]
import orjson

from quorum.schemas.book.hours import WEEKDAYS
from quorum.schemas.zones import zone_of

FILE = Path(__file__).parents[1] / "quorum" / "archive" / "calendars.zip"
FIRST = date(1971, 1, 1)
LAST = date(2036, 12, 31)
EXCHANGES = [name for name in exchange_calendars.get_calendar_names(include_aliases=False) if name.isalpha()]
FOREX = {"zone": "America/New_York", "sessions": ["17:00-17:00"]}
"""Currencies have no exchange. By convention, their day ends at 17:00 in New York."""


def library_calendar(name: str) -> Any:  # noqa: ANN401 - the library has no type hints
    """Return an exchange's calendar for all years from FIRST to LAST that the library knows."""
    kind = type(exchange_calendars.get_calendar(name, start="2024-01-01", end="2024-02-01"))
    first = kind.bound_min()
    last = kind.bound_max()
    return kind(start=max(FIRST, first.date()) if first else FIRST, end=min(LAST, last.date()) if last else LAST)


def sessions_by_date(calendar: Any) -> dict[date, tuple[str, ...]]:  # noqa: ANN401
    """Return each trading day's sessions in local time. An early close or a late open may leave out its break."""
    zone = zone_of(str(calendar.tz))
    found = {}
    for day, opens, pauses, resumes, closes in calendar.schedule.itertuples():
        spans = [(opens, min(pauses, closes)), (max(resumes, opens), closes)] if pauses < resumes else [(opens, closes)]
        local = [[each.to_pydatetime().astimezone(zone) for each in span] for span in spans if span[0] < span[1]]
        found[day.date()] = tuple(f"{start:%H:%M}-{end:%H:%M}".replace("-00:00", "-24:00") for start, end in local)
    return found


def hours_of(calendar: Any) -> dict[str, Any]:  # noqa: ANN401
    """Describe a calendar by each month's usual week, and the days that differ from it."""
    traded = sessions_by_date(calendar)
    first = min(traded)
    counts = Counter((day.year, day.weekday()) for day in traded)
    hours: dict[str, Any] = {"holidays": [], "early_closes": {}, "special_days": {}, "before": {}}
    week: dict[str, Any] = {}
    dates = (first + timedelta(n) for n in range((max(traded) - first).days + 1))
    for (year, _), group in groupby(dates, lambda day: (day.year, day.month)):
        days = list(group)
        usual = mode([traded[day] for day in days if day in traded] or [week["sessions"]])
        weekdays = [name for n, name in enumerate(WEEKDAYS) if 2 * counts[year, n] > counts[year, 2]]
        former = week
        week = {"sessions": usual, "days": weekdays}
        if former and former != week:
            hours["before"][str(days[0])] = former
        for day in days:
            found = traded.get(day, ())
            expected = usual if WEEKDAYS[day.weekday()] in weekdays else ()
            if found == expected:
                continue
            if not found:
                hours["holidays"].append(str(day))
            elif "".join(expected).startswith("".join(found)[:-5]) and found < expected:
                hours["early_closes"][str(day)] = found[-1][-5:]
            else:
                hours["special_days"][str(day)] = found
    return {"zone": str(calendar.tz)} | week | hours


def main() -> None:
    """Write one JSON file for each exchange, and one with the name that each alias stands for."""
    files = {name: hours_of(library_calendar(name)) for name in EXCHANGES} | {"FOREX": FOREX}
    files["names"] = {name: name for name in files} | exchange_calendars.aliases_to_names()
    with ZipFile(FILE, "w") as archive:
        for name, content in files.items():
            archive.writestr(ZipInfo(f"{name}.json"), orjson.dumps(content), ZIP_DEFLATED)


if __name__ == "__main__":
    main()
