"""Finds when each text was published, in UTC, and states in the report what was assumed.

A text that is known too early lets a backtest see the future, while one that is known too late is merely stale. In
doubt, the later reading is taken.
"""

import re
from itertools import groupby

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Ints, Mask
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import CLOCK, Picked
from quorum.importers.files.column_names import plain
from quorum.importers.files.column_types import integers, mostly, sample, strings, times
from quorum.importers.files.dates import dates_from_parts, refuse_spreadsheet_times
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.written_times import UTC, ZONES, ParsedTime, read_time
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_MS
from quorum.schemas.fields import LATEST_NS

ZONE = "timezone"
"""Column that completes a `ts` which has no zone."""
UNKNOWN = 0
"""Stands for a time that cannot be read."""
DEFAULT_ZONE = "America/New_York"
"""The last of the large markets to reach any time of day."""
TWEET_ADDRESS = r"[/.](?:twitter|x)\.com/(?P<author>\w+)/status/(?P<id>\d+)"
TWITTER_EPOCH_MS = 1_288_834_974_657
TWITTER_COUNTER_BITS = 22
MAX_MIDNIGHTS = 0.05
"""Share of rows that may really be from midnight. Of times rounded to the hour, 4 % are."""
NIGHT_HOURS = range(1, 6)
_UNIX = r"^([1-9]\d{8,9}(\d{3}){0,3}(\.\d+)?|1(\.\d+)?e\+\d+)$"
_ZONES_OF_SCRIPTS = {
    "[\uac00-\ud7af]": "Asia/Seoul",
    "[\u3040-\u30ff]": "Asia/Tokyo",
    "[\u4e00-\u9fff]": "Asia/Shanghai",
}


def is_unix(column: pa.ChunkedArray) -> bool:
    """Return whether a column has Unix times, rather than digits such as 202401021530."""
    return mostly(column, _UNIX) and not mostly(column, r"^20\d\d[01]\d[0-3]\d")


def publication_times(picked: Picked, name: str, batch: ImportBatch) -> pa.ChunkedArray:
    """Return when the texts were published, with nulls where that cannot be read. Raises ArchiveError.

    `name` is what the file calls the column `ts`. Without that column, the ids of tweets tell their times.
    """
    exact = _times_in_ids(picked)
    if "ts" not in picked:
        batch.note("the times are taken from the addresses of the tweets, which contain them")
        return _timestamps(exact)
    local, is_date, zones = _read(picked, batch)
    known = local != UNKNOWN
    if not known.any() and (examples := sample(picked["ts"])):
        refuse_spreadsheet_times(picked["ts"])
        problem = f"times such as {printable(examples[0])!r} cannot be read"
        raise MissingOptionError(problem, "time_format", "%m/%d/%Y %H:%M or another with year, month and day")
    is_midnight = known & ~is_date & (local % NS_PER_DAY == 0)
    if is_midnight.sum() > MAX_MIDNIGHTS * known.sum():
        is_date |= is_midnight
        zones[is_midnight & (zones == UTC)] = ""  # data frames add this zone to any date
    is_exact = _agree(exact, local, is_date) & (is_date | (zones == "")) & (not batch.settings.tz)
    if is_exact.any():
        batch.note(f"{is_exact.sum():,} times without a zone are taken from the ids of the tweets, which contain them")
    is_date |= _date_american_midnights(local, zones, known & ~is_date & ~is_exact)
    if (is_open := known & ~is_exact & (zones == "")).any():
        zone, reason = _assumed_zone(picked, name, local[is_open & ~is_date], batch)
        batch.note(f"times without a zone are taken as {zone}{reason} (--tz)")
        zones[is_open] = zone
    if (is_mislabeled := known & ~is_date & _has_finnhubs_clock(picked, zones, batch)).any():
        batch.note(
            f"{is_mislabeled.sum():,} times are taken as {DEFAULT_ZONE}, because Finnhub labels the clock of"
            " MarketWatch and others as UTC; if they really are in UTC, add --tz UTC"
        )
        zones[is_mislabeled] = DEFAULT_ZONE
    at = local + is_date * NS_PER_DAY
    for zone in set(zones):
        at[zones == zone] = _in_utc(at[zones == zone], zone)
    if dated := np.count_nonzero(known & is_date & ~is_exact):
        batch.note(f"{dated:,} rows have only a date, and count as known when that day has ended")
    return _timestamps(np.where(is_exact, exact, np.where(known, at, UNKNOWN)))


def _has_finnhubs_clock(picked: Picked, zones: np.ndarray, batch: ImportBatch) -> Mask:
    """Return the rows whose UTC time may really be New York's, unless `--tz` has settled that.

    Many data sets pass on Finnhub's rows without saying so, StockBench among them. So every row of MarketWatch counts.
    Rows with Finnhub's addresses are treated as its download treats them: only Yahoo's times are believed.
    """
    doubtful = np.zeros(len(zones), np.bool_)
    if "source" in picked:
        source = pc.utf8_lower(strings(picked["source"]).fill_null("")).to_numpy()
        doubtful = source == "marketwatch"
        if "url" in picked:
            is_finnhubs = pc.match_substring(strings(picked["url"]).fill_null(""), "finnhub.io/").to_numpy()
            doubtful |= is_finnhubs & (source != "yahoo")
    doubtful &= zones == UTC
    if doubtful.any():
        batch.used.add("tz")
    return doubtful & (not batch.settings.tz)


def _timestamps(at: Ints) -> pa.ChunkedArray:
    return pa.chunked_array([pa.array(at, pa.timestamp("ns", "UTC"), mask=at == UNKNOWN)])


def _read(picked: Picked, batch: ImportBatch) -> tuple[Ints, Mask, np.ndarray]:
    """Return the times on their own clock in ns, which of them are only dates, and the zones that they name."""
    column = picked["ts"]
    form = batch.settings.time_format
    if not form and CLOCK not in picked and (is_unix(column) or _is_iso_in_utc(column)):
        at = times(column, "").fill_null(UNKNOWN).to_numpy()
        return at, np.zeros(len(at), np.bool_), np.full(len(at), UTC, object)
    batch.used.add("time_format")
    text = strings(column)
    if CLOCK in picked:
        text = pc.replace_substring_regex(text, r"[ T]00:00(:00(\.0+)?)?$", "")
    parts = [text, *(strings(picked[name]) for name in (CLOCK, ZONE) if name in picked)]
    written: list[ParsedTime] = []
    for cell in pc.binary_join_element_wise(*parts, " ", null_handling="replace").to_pylist():
        time = read_time(cell, form)
        if written and re.fullmatch(r"\s*\d\d:\d\d[AP]M\s*", cell):  # finviz dates only the newest row of each day
            time = time._replace(date=written[-1].date)
        written.append(time)
    days = _days([time.date for time in written], batch)
    local = [days[time.date] + (time.clock_ns or 0) if time.date in days else UNKNOWN for time in written]
    is_date = np.array([time.clock_ns is None for time in written], np.bool_)
    return np.array(local, np.int64), is_date, np.array([time.zone for time in written], object)


def _is_iso_in_utc(column: pa.ChunkedArray) -> bool:
    pattern = r"^20\d\d-\d\d-\d\d[T ]\d\d:[\d:.]+(Z|\+00:00)$"
    return bool(pc.all(pc.match_substring_regex(strings(column), pattern)).as_py())


def _days(dates: list[tuple[str, ...]], batch: ImportBatch) -> dict[tuple[str, ...], int]:
    """Return the start of each valid date in ns. Raises MissingOptionError if the order of day and month is open."""
    runs = [date for date, _ in groupby(filter(None, dates))]
    days = dict[tuple[str, ...], int]()
    for begins_with_year in (True, False):
        if alike := [date for date in runs if bool(date[0][2:]) == begins_with_year]:
            read = dates_from_parts(tuple(map(pa.array, zip(*alike, strict=True))), "/".join(alike[0]), batch)
            days |= zip(alike, read.cast(pa.int32()).fill_null(0).to_pylist(), strict=True)
    return {date: day * NS_PER_DAY for date, day in days.items() if 0 < day * NS_PER_DAY < LATEST_NS}


def _in_utc(local: Ints, zone: str) -> Ints:
    """Convert local times. One in the hour that the clocks repeat is taken as the later."""
    if offset := re.fullmatch(r"([+-])(\d\d)(\d\d)", zone):
        return local - int(f"{offset[1]}1") * (int(offset[2]) * NS_PER_HOUR + int(offset[3]) * NS_PER_MIN)
    own, next_hour = (
        times(pa.chunked_array([each], pa.timestamp("ns")), zone).to_numpy() for each in (local, local + NS_PER_HOUR)
    )
    later: Ints = np.maximum(own, next_hour - NS_PER_HOUR)
    return later


def _date_american_midnights(local: Ints, zones: np.ndarray, has_clock: Mask) -> Mask:
    """Restore dates that were converted to UTC, and their zone, in place. Return where they are.

    Google News, for one, gives older articles the midnight of California, as 07:00 or 08:00 GMT.
    """
    restored = np.zeros(len(local), np.bool_)
    days = local - local % NS_PER_DAY
    may_be_utc = has_clock & ((zones == UTC) | (zones == ""))
    for zone in ("America/Los_Angeles", DEFAULT_ZONE):
        is_date = may_be_utc & (local == _in_utc(days, zone))
        if is_date.sum() > 1 + 2 * MAX_MIDNIGHTS * has_clock.sum():
            local[is_date] = days[is_date]
            zones[is_date] = zone
            restored |= is_date
    return restored


def _assumed_zone(picked: Picked, name: str, local: Ints, batch: ImportBatch) -> tuple[str, str]:
    """Return the zone of times that name none, and the reason for it."""
    batch.used.add("tz")
    if batch.settings.tz:
        return batch.settings.tz, ""
    for word in re.findall("[A-Z]{2,}", name.upper()):
        if word in ZONES and plain(name) != "created_utc":  # Reddit's name survives a conversion to local time
            return ZONES[word], ", as the header says"
    for script, zone in _ZONES_OF_SCRIPTS.items():
        if mostly(picked["title" if "title" in picked else "text"], script):
            if not name.isascii() or _has_quiet_nights(local, zone):
                return zone, ", where their language is spoken; if they are in UTC, the texts arrive too early"
            return "UTC", f", because many would be at night in {zone}; if they are local, the texts arrive late"
    return DEFAULT_ZONE, ", which delays them if they are in UTC or any other zone east of it"


def _has_quiet_nights(local: Ints, zone: str) -> bool:
    """Return whether few times are at night, or far fewer than if they were in UTC."""
    local = np.unique(local)
    offset = local - _in_utc(local, zone)
    at_night, if_utc = (
        np.isin(each % NS_PER_DAY // NS_PER_HOUR, NIGHT_HOURS).sum() for each in (local, local + offset)
    )
    return bool(at_night <= max(len(local) / 10, if_utc / 2))


def _times_in_ids(picked: Picked) -> Ints:
    """Return the times that the ids would contain if they were Twitter's. Ids that have been rounded contain none."""
    ids = np.zeros(len(next(iter(picked.values()))), np.int64)
    for name, pattern in (("id", r"^(?P<id>\d+)$"), ("url", TWEET_ADDRESS)):
        if name in picked:
            found = integers(pc.struct_field(pc.extract_regex(strings(picked[name]), pattern), "id"))
            ids = pc.coalesce(found, ids).to_numpy()
    at = ((ids >> TWITTER_COUNTER_BITS) + TWITTER_EPOCH_MS) * NS_PER_MS
    return np.where((ids > 10**15) & (ids % 10**9 > 0), at, UNKNOWN)


def _agree(exact: Ints, local: Ints, is_date: Mask) -> Mask:
    """Return where a time from an id differs from the written one only as zones do: by whole quarters of an hour."""
    gap = exact - local
    is_whole = (gap + NS_PER_MIN) % (15 * NS_PER_MIN) <= 2 * NS_PER_MIN
    is_near = (gap > -15 * NS_PER_HOUR) & (gap < 13 * NS_PER_HOUR + is_date * NS_PER_DAY)
    agree: Mask = (exact != UNKNOWN) & is_near & (is_date | is_whole)
    return agree
