"""Finds when each text was published, in UTC, and states in the report what was assumed.

A text that is known too early lets a backtest see the future, while one that is known too late is merely stale. In
doubt, the later reading is taken.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Ints, Mask
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_names import CLOCK, ZONE
from quorum.importers.files.column_types import integers, is_text, mostly, sample, strings
from quorum.importers.files.dated_periods import text_periods
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.time_zones import times_of_rows, with_zone_completed, with_zone_of_file
from quorum.importers.files.vendors import SERVER
from quorum.importers.files.written_times import WrittenTimes
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_MS
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.known_times import assumed_zone

UNKNOWN = 0
"""Stands for a time that cannot be read."""
NEW_YORK = "America/New_York"
TWEET_ADDRESS = r"[/.](?:twitter|x)\.com/(?P<author>\w+)/status/(?P<id>\d+)"
FINVIZ_CLOCK = r"^\d\d:\d\d[AP]M$"
TWITTER_EPOCH_MS = 1_288_834_974_657
TWITTER_COUNTER_BITS = 22
MAX_MIDNIGHTS = 0.05
"""Share of rows that may really be from midnight. Of times rounded to the hour, 4 % are."""
_ZONES_OF_SCRIPTS = {
    "[\uac00-\ud7af]": "Asia/Seoul",
    "[\u3040-\u30ff]": "Asia/Tokyo",
    "[\u4e00-\u9fff]": "Asia/Shanghai",
}


def with_publication_times(picked: Picked, batch: ImportBatch) -> Picked:
    """Return the columns of texts with `ts`, and any `observed_at`, as timestamps in UTC. Raises ArchiveError."""
    fields = ("ts", "observed_at") if "observed_at" in picked else ("ts",)
    times = {field: _publication_times(picked, field, batch) for field in fields}
    return {field: column for field, column in picked.items() if field not in (CLOCK, ZONE)} | times


def _publication_times(picked: Picked, field: str, batch: ImportBatch) -> pa.ChunkedArray:
    """Return the times of a field, `ts` or `observed_at`, with nulls where they cannot be read. Raises ArchiveError.

    Without that column, the ids of tweets tell their times.
    """
    exact = _times_in_ids(picked) if field == "ts" else np.full(len(picked[field]), UNKNOWN)
    if field not in picked:
        batch.note("the times are taken from the addresses of the tweets, which contain them")
        return _timestamps(exact)
    written = _midnights_as_dates(_read(picked, field, batch))

    is_date = written.length > 0
    is_exact = _agree(exact, written.local, is_date) & (is_date | ~written.has_zone) & (not batch.settings.tz)
    if is_exact.any():
        batch.note(f"{is_exact.sum():,} times without a zone are taken from the ids of the tweets, which contain them")
        batch.propose(tz="")  # it would overrule the ids
    written = _american_midnights_as_dates(written._replace(is_read=written.is_read & ~is_exact))

    written = with_zone_of_file(text_periods(written, batch), field, batch)
    written = with_zone_completed(written, batch, lambda _: _assumed_zone(picked, written, batch))
    if field == "ts" and (is_mislabeled := _has_finnhubs_clock(picked, written, batch)).any():
        batch.note(
            f"{is_mislabeled.sum():,} times are taken as {NEW_YORK}, because Finnhub labels the clock of"
            " MarketWatch and others as UTC; if they really are in UTC, add --tz UTC"
        )
        batch.propose(tz="")
        written = written.in_zone(NEW_YORK, is_mislabeled, is_ordered=False)

    return _timestamps(np.where(is_exact, exact, written.ends().utc().fill_null(UNKNOWN).to_numpy()))


def _has_finnhubs_clock(picked: Picked, written: WrittenTimes, batch: ImportBatch) -> Mask:
    """Return the rows whose UTC time may really be New York's, unless `--tz` has settled that.

    Many data sets pass on Finnhub's rows without saying so, StockBench among them. So every row of MarketWatch counts.
    Rows with Finnhub's addresses are treated as its download treats them: only Yahoo's times are believed.
    """
    doubtful = np.zeros_like(written.is_read)
    if "source" in picked:
        source = pc.utf8_lower(strings(picked["source"]).fill_null("")).to_numpy()
        doubtful = source == "marketwatch"
        if "url" in picked:
            is_finnhubs = pc.match_substring(strings(picked["url"]).fill_null(""), "finnhub.io/").to_numpy()
            doubtful |= is_finnhubs & (source != "yahoo")
    doubtful &= written.is_read & (written.length == 0) & (written.offset == 0)
    if doubtful.any():
        batch.used.add("tz")
    return doubtful & (not batch.settings.tz)


def _timestamps(at: Ints) -> pa.ChunkedArray:
    return pa.chunked_array([pa.array(at, pa.timestamp("ns", "UTC"), mask=at == UNKNOWN)])


def _read(picked: Picked, field: str, batch: ImportBatch) -> WrittenTimes:
    """Return the times as their rows state them. Raises MissingOptionError if none can be read."""
    cells = picked | {field: _with_finvizs_dates(picked[field])}
    if CLOCK in picked:  # a text without a time of day still has its date
        cells[CLOCK] = strings(picked[CLOCK]).fill_null("")
    written = times_of_rows(cells, field, batch)
    written = written._replace(is_read=written.is_read & (written.local > 0) & (written.local < LATEST_NS))
    if not written.is_read.any() and (examples := sample(picked[field])):
        problem = f"times such as {printable(examples[0])!r} cannot be read"
        raise MissingOptionError(problem, "time_format", "%m/%d/%Y %H:%M or another with year, month and day")
    return written


def _with_finvizs_dates(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Copy the date to the cells below it that have only a time of day. finviz dates the newest row of each day."""
    if not is_text(column.type):
        return column
    text = pc.utf8_trim_whitespace(strings(column))
    is_undated = pc.match_substring_regex(text, FINVIZ_CLOCK)
    if not pc.any(is_undated).as_py():
        return column
    dates = pc.if_else(is_undated, None, pc.replace_substring_regex(text, r"\s.*", ""))
    return pc.if_else(is_undated, pc.binary_join_element_wise(pc.fill_null_forward(dates), text, " "), text)


def _midnights_as_dates(written: WrittenTimes) -> WrittenTimes:
    """Take midnights for dates, if there are too many to be real. Data frames add midnight, and UTC, to any date."""
    is_midnight = written.is_read & (written.length == 0) & (written.local % NS_PER_DAY == 0)
    if is_midnight.sum() <= MAX_MIDNIGHTS * written.is_read.sum():
        return written
    return written._replace(
        length=np.where(is_midnight, NS_PER_DAY, written.length),
        has_zone=written.has_zone & ~(is_midnight & (written.offset == 0)),
    )


def _american_midnights_as_dates(written: WrittenTimes) -> WrittenTimes:
    """Restore dates that were converted to UTC, with their zone.

    Google News, for one, gives older articles the midnight of California, as 07:00 or 08:00 GMT.
    """
    has_clock = written.is_read & (written.length == 0)
    for zone in ("America/Los_Angeles", NEW_YORK):
        may_be_utc = written.is_read & (written.length == 0) & (written.offset == 0)
        days = written.local - written.local % NS_PER_DAY
        midnights = days - written._replace(local=days).in_zone(zone, may_be_utc, is_ordered=False).offset
        is_date = may_be_utc & (written.local == midnights)
        if is_date.sum() > 1 + 2 * MAX_MIDNIGHTS * has_clock.sum():
            local = np.where(is_date, days, written.local)
            length = np.where(is_date, NS_PER_DAY, written.length)
            written = written._replace(local=local, length=length).in_zone(zone, is_date, is_ordered=False)
    return written


def _assumed_zone(picked: Picked, written: WrittenTimes, batch: ImportBatch) -> str:
    """Return the zone of times that name none. Raises MissingOptionError."""
    if batch.vendor.zone not in ("", SERVER):
        return batch.vendor.zone

    # Texts from East Asia are in their own zone as often as in UTC, and New York's would delay them by half a day.
    for script, zone in _ZONES_OF_SCRIPTS.items():
        if mostly(picked["title" if "title" in picked else "text"], script):
            if written.take(written.lacks_zone).are_dates:
                return "UTC"  # its day ends after theirs
            raise MissingOptionError("its times have no zone", "tz", f"{zone}, UTC or another")
    return assumed_zone(is_text=True)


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
