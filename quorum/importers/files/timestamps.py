"""Turns a table's times into UTC, finds when its bars open and close, and states in the report what was assumed.

A bar must never be known before it is complete. Its time is therefore taken as its close only on evidence: taking a
close for an open merely delays it.
"""

from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Ints
from quorum.archive.layout import TEXT_KINDS
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.clues import shared_calendar
from quorum.importers.files.column_mapping import CLOCK, Picked
from quorum.importers.files.column_types import ZONED, is_numeric, is_text, mostly, sample, times
from quorum.importers.files.dates import as_iso
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.vendors import SERVER
from quorum.importers.instruments.trading_hours import share_outside, zone_in
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.currencies import is_coin
from quorum.schemas.errors import ArchiveError
from quorum.schemas.zones import transitions

WEEK_NS = 7 * NS_PER_DAY
MONTH_NS = 30.44 * NS_PER_DAY
FRIDAY = 4
SATURDAY = 5
SUNDAY = 6
MOST_DAYS_CLOSED = 4
"""Days for which a market may be closed at the start or the end of a month."""
ROUND_NS = 30 * NS_PER_MIN
"""Nearly all sessions begin and end at a multiple of this."""
CHANCE = 0.01
TELLING_ROWS = 20_000
"""Number of rows that are enough to show a market's hours."""
MOST_AT_THE_CLOSE = 0.05
"""Share of the rows that may lie outside the sessions in the right zone, such as those of closing auctions."""
_SESSIONS = {
    ("09:30", "16:00", True): "America/New_York",
    ("04:00", "20:00", True): "America/New_York",
    ("09:15", "15:30", True): "Asia/Kolkata",
    ("09:30", "15:00", False): "Asia/Shanghai",
    ("09:30", "16:00", False): "Asia/Hong_Kong",
}
"""Zones by the start and the end of their exchange's day, and by whether it trades during lunch."""


class RowInstruments(NamedTuple):
    """The instrument of each imported row, and whether these are currencies or coins, which have no
    trading sessions.
    """

    places: Ints
    """Index of each row's instrument."""
    is_pair: bool = False
    """Whether they are currencies or coins, which have no sessions."""
    is_coin: bool = False

    @classmethod
    def of(cls, keys: pa.DictionaryArray, *, is_pair: bool) -> RowInstruments:
        """Describe which instrument each row is about, given the rows' instrument ids."""
        return cls(keys.indices.to_numpy(), is_pair, all(map(is_coin, keys.dictionary.to_pylist())))


def with_times(picked: Picked, batch: ImportBatch) -> Picked:
    """Return the columns with a time of day joined to its date, and with all times in a form that `times` reads."""
    picked = dict(picked)
    clock = picked.pop(CLOCK, None)
    names = [name for name in ("ts", "observed_at") if name in picked]
    for name in names:
        picked[name] = as_iso(picked[name], clock if name == "ts" else None, batch)
    known = picked[names[-1]]
    if batch.kind != "bars" and (_are_dates(known) or (batch.kind == "series" and are_midnights(known))):
        zone = "UTC" if _has_zone(known, batch) else None
        picked[names[-1]] = pc.add(times(known, ""), NS_PER_DAY).cast(pa.timestamp("ns", zone))
        batch.note("dates without a time: each row counts as known when its day has ended")
    return picked


def event_times(
    picked: Picked, batch: ImportBatch, subject: RowInstruments | None = None, closed: object = None
) -> Picked:
    """Return when each imported row occurred and when it was observed. If the file has only one, the other is derived.

    For bars, `closed` gives the time of occurrence.
    """
    settings = batch.settings
    batch.received = "observed_at" in picked
    batch.timed = "ts" in picked
    occurred = _utc(picked["ts" if batch.timed else "observed_at"], batch, subject) if closed is None else closed
    if not batch.timed:
        batch.note("no event time in the source: occurred_at is the receive time")
    if batch.received:
        return {"occurred_at": occurred, "observed_at": _utc(picked["observed_at"], batch, subject)}
    if settings.delay_ms or closed is None:
        batch.note(
            f"no receive time in the source: rows are known {settings.delay_ms} ms after they occur (--delay-ms)"
        )
    observed = pc.add(occurred, settings.delay_ms * NS_PER_MS) if settings.delay_ms else occurred
    return {"occurred_at": occurred, "observed_at": observed}


def _are_dates(column: pa.ChunkedArray) -> bool:
    if not is_text(column.type):
        return bool(pa.types.is_date(column.type))
    return mostly(column, r"^\d{4}-\d\d-\d\d$") and not pc.any(pc.match_substring(column, ":")).as_py()


def are_midnights(column: pa.ChunkedArray) -> bool:
    """Return whether all times are midnight on their own clock, which is how data frames write dates."""
    if is_text(column.type) and mostly(column, r"[ T]00:00:00[+-]"):
        return True
    local = pc.local_timestamp(column) if getattr(column.type, "tz", None) else column
    return not (times(local, "").drop_null().to_numpy() % NS_PER_DAY).any()


def _has_zone(column: pa.ChunkedArray, batch: ImportBatch) -> bool:
    if pa.types.is_temporal(column.type):
        return getattr(column.type, "tz", None) is not None
    if is_numeric(column):
        return batch.vendor.zone != SERVER
    return mostly(column, f":.*{ZONED}") and pc.all(pc.match_substring_regex(column, rf"{ZONED[:-1]}\s*$")).as_py()


def _utc(column: pa.ChunkedArray, batch: ImportBatch, subject: RowInstruments | None) -> pa.ChunkedArray:
    """Return times in ns in UTC. Raises MissingOptionError if neither the options nor the file tell their zone."""
    written = times(column, "")
    if _has_zone(column, batch) or written.null_count == len(written):
        return written
    zone = batch.settings.tz
    reason = ""
    if not zone:
        zone, reason = _zone_shown(written.drop_null().to_numpy(), batch, subject)
    batch.used.add("tz")
    batch.note(f"times without a zone are taken as {zone}{reason} (--tz)")
    if zone == "UTC":
        return written
    return times(written.cast(pa.timestamp("ns")) if is_numeric(column) else column, zone)


def _zone_shown(local: Ints, batch: ImportBatch, subject: RowInstruments | None) -> tuple[str, str]:
    """Return the zone of local times, and the evidence for it. Raises MissingOptionError."""
    if batch.vendor.zone == SERVER:
        raise MissingOptionError(
            f"{batch.vendor.name} writes the time of the broker's server, and not its zone",
            "tz",
            "America/New_York+7 for most brokers, or another such as UTC+2 or Europe/London",
        )
    if batch.vendor.zone:
        return batch.vendor.zone, f", as {batch.vendor.name or 'the header'} has them"
    if subject is None or batch.kind in (*TEXT_KINDS, "funding"):
        return "UTC", ""
    if zone := _session(local, batch.report.interval_ns)[0]:
        return zone, ", whose trading hours they match"
    if zone := _zone_of_exchange(local, batch):
        return zone, ", because only then do they lie in their exchange's sessions"
    if subject.is_coin or np.count_nonzero(_weekdays(local) == SATURDAY) > len(local) / 10:
        return "UTC", ", as is usual for markets that never close"
    raise MissingOptionError("its times have no zone", "tz", "UTC, America/New_York, Europe/Berlin or another")


def _zone_of_exchange(local: Ints, batch: ImportBatch) -> str:
    """Return the exchange's own zone or UTC, if the times fit its sessions in just one of them."""
    if not (calendar := shared_calendar(batch)):
        return ""
    written = pa.chunked_array([_distinct(local)[:TELLING_ROWS]]).cast(pa.timestamp("ns"))
    outside = {
        zone: share_outside(calendar, times(written, zone).to_numpy(), batch.report.interval_ns)
        for zone in (zone_in(calendar), "UTC")
    }
    fitting = [zone for zone, share in outside.items() if share <= MOST_AT_THE_CLOSE]
    return fitting[0] if len(fitting) == 1 else ""


def _local(at: Ints, zone: str) -> Ints:
    """Return what a zone's clocks showed at these times."""
    starts, offsets = np.array(transitions(zone), np.int64) * NS_PER_S
    local: Ints = at + offsets[starts.searchsorted(at, "right") - 1]
    return local


def _session(local: Ints, interval_ns: int) -> tuple[str, bool]:
    """Return the zone of the exchange whose hours most days have, or "", and whether bars are dated by their close."""
    local = _distinct(local)
    step = max(interval_ns, NS_PER_MIN)
    firsts = np.flatnonzero(np.diff(local // NS_PER_DAY, prepend=-1))
    minutes = local % NS_PER_DAY // NS_PER_MIN * NS_PER_MIN
    first = _most_common(minutes[firsts])
    last = _most_common(minutes[firsts - 1])
    has_lunch = bool(((minutes > 12 * NS_PER_HOUR) & (minutes < 13 * NS_PER_HOUR)).any())
    for (*hours, lunch), zone in _SESSIONS.items():
        start, end = (int(each[:2]) * NS_PER_HOUR + int(each[3:]) * NS_PER_MIN for each in hours)
        is_close = (first, last) == (start + step, end) and (step <= ROUND_NS or (end - start) % step > 0)
        if lunch == has_lunch and (is_close or (first == start and end - step <= last <= end)):
            return zone, is_close
    return "", False


def _distinct(at: Ints) -> Ints:
    """Return sorted times, each once. With counts, numpy sorts instead of hashing, which is far faster here."""
    return np.unique(at, return_counts=True)[0]


def _most_common(values: Ints) -> int:
    distinct, counts = np.unique(values, return_counts=True)
    return int(distinct[np.argmax(counts)]) if len(values) else 0


def _midnights(at: Ints) -> Ints:
    return at // NS_PER_DAY * NS_PER_DAY


def _weekdays(at: Ints) -> Ints:
    return (at // NS_PER_DAY + 3) % 7  # 1970 began on a Thursday


def bar_times(picked: Picked, written: pa.ChunkedArray, batch: ImportBatch, subject: RowInstruments) -> Picked:
    """Return the columns `occurred_at`, `observed_at`, `number` and `interval_ns` of imported bars.

    A bar occurs when it closes, and its `number` is its opening time. `written` has the times as the file states them,
    in ns.
    """
    if written.null_count == len(written) and (texts := sample(picked["ts"])):
        raise MissingOptionError(
            f"times such as {printable(texts[0])!r} cannot be read", "time_format", "%m/%d/%Y %H:%M"
        )
    is_missing = written.is_null().to_numpy()
    known = written.drop_null().to_numpy()
    _refuse_misread_unix_times(known)
    interval_ns = _interval(known, subject.places[~is_missing], batch)
    batch.report.interval_ns = interval_ns
    opened, closed = np.zeros((2, len(written)), np.int64)
    if interval_ns >= NS_PER_DAY:
        opened[~is_missing], closed[~is_missing] = _days(picked, known, batch, subject)
    elif _are_dates(picked["ts"]):
        raise ArchiveError("bars shorter than a day need a time of day; name its column with --map time_of_day=COLUMN")
    else:
        at = _utc(picked["ts"], batch, subject).drop_null().to_numpy()
        opened[~is_missing], closed[~is_missing] = _around(at, batch, is_close=_end_sessions(at, batch))
    mask = is_missing if written.null_count else None
    columns = {"number": pa.array(opened, mask=mask), "interval_ns": pa.array(np.full(len(written), interval_ns))}
    return columns | event_times(picked, batch, subject, pa.array(closed, mask=mask))


def _refuse_misread_unix_times(at: Ints) -> None:
    """Raise ArchiveError if all times are in January 1970, where Unix times end up if their unit is taken too small."""
    if len(at) and at.min() >= 0 and at.max() < 31 * NS_PER_DAY:
        raise ArchiveError(
            "all times are in January 1970, so Unix times were converted with the wrong unit;"
            ' leave them as numbers, or name their unit, as in pd.to_datetime(times, unit="ms")'
        )


def _interval(at: Ints, places: Ints, batch: ImportBatch) -> int:
    """Return the length of the bars: the one that was set, or the usual step between the times of an instrument."""
    order = np.lexsort((at, places))
    steps = np.diff(at[order])[np.diff(places[order]) == 0]
    steps = steps[steps > 0]
    if len(steps) and steps.min() >= NS_PER_DAY - NS_PER_HOUR:  # clocks change
        steps = np.round(steps / NS_PER_DAY).astype(np.int64) * NS_PER_DAY
    step = _most_common(steps)
    if 0 < step < NS_PER_DAY and np.count_nonzero(steps == steps.min()) > 2 and not (steps % steps.min()).any():  # noqa: PLR2004
        step = int(steps.min())  # a quiet market has few bars in a row
    batch.used.add("interval_ns")
    if batch.settings.interval_ns:
        if 0 < step < 0.9 * batch.settings.interval_ns:  # months differ by a tenth
            raise ArchiveError(
                f"most bars are {step / NS_PER_S:g} s apart, so longer ones would overlap; remove --interval,"
                " and let the book's features.bar_s combine them"
            )
        return batch.settings.interval_ns
    if not step and places.any() and not (at % NS_PER_DAY).any():
        batch.note("one date for many symbols: the bars are taken as daily (--interval)")
        return NS_PER_DAY
    if not step or step % NS_PER_S:
        problem = f"the bars are {step / NS_PER_S:g} s apart" if step else "the length of a single bar is unknown"
        raise MissingOptionError(problem, "interval_ns", "1m, 4h, 1d or another")
    return step


def _is_close(batch: ImportBatch, words: tuple[str, str], *, is_shown: bool) -> bool:
    """Return whether bars are dated by their end, as set or else as the file shows."""
    batch.used.add("time_is")
    if batch.settings.time_is != "auto":
        return batch.settings.time_is == "close"
    if batch.vendor.is_ambiguous and not is_shown:
        raise MissingOptionError(
            f"may be from {batch.vendor.name}", "time_is", "close for the first, open for the second"
        )
    batch.note(f"a bar's time is taken as its {words[is_shown]} (--time-is)")
    return is_shown


def _around(at: Ints, batch: ImportBatch, *, is_close: bool) -> tuple[Ints, Ints]:
    interval_ns = batch.report.interval_ns
    if _is_close(batch, ("open", "close"), is_shown=is_close):
        at = -(-at // NS_PER_S) * NS_PER_S - interval_ns  # some end at 59.999
    return at, at + interval_ns


def _end_sessions(at: Ints, batch: ImportBatch) -> bool:
    """Return whether times are those of closes: sessions begin one bar after a round time, and end at one.

    The times are in UTC, so the answer does not depend on the zone in which a file writes them.
    """
    interval_ns = batch.report.interval_ns
    at = _distinct(at)
    if batch.vendor.dates_close:
        return True
    ends = np.flatnonzero(np.diff(at) > NS_PER_HOUR)
    for zone in dict.fromkeys((*_SESSIONS.values(), "UTC")):  # a frame's local times arrive as UTC
        matched, is_close = _session(_local(at[:TELLING_ROWS], zone), interval_ns)
        if matched and zone in (matched, "UTC"):
            return is_close
    starts = at[[0, *ends + 1]] - interval_ns if len(ends) else at[:0]
    fitting = np.concatenate([starts, at[ends]]) % ROUND_NS == 0
    is_taken = np.isin(_most_common(starts % NS_PER_DAY), at % NS_PER_DAY)
    by_chance = min(1, interval_ns / ROUND_NS) ** np.count_nonzero(fitting)
    return bool(by_chance < CHANCE and fitting.mean() > 0.8 and not is_taken)  # noqa: PLR2004


def _days(picked: Picked, written: Ints, batch: ImportBatch, subject: RowInstruments) -> tuple[Ints, Ints]:
    """Return when bars of a day or longer open and close. All that concerns their local date and zone is here.

    A bar that has a date lasts for that day in UTC, which ends after every exchange's session. So does the bar of a
    session that is dated by a moment, such as its local midnight or its open. Other bars keep their exact times, as
    do those for which --tz or --time-is is set.
    """
    column = picked["ts"]
    interval_ns = batch.report.interval_ns
    is_told = (batch.settings.tz and not _has_zone(column, batch)) or batch.settings.time_is == "close"
    if not is_told and not subject.is_coin and (written != _midnights(written)).any() and _has_zone(column, batch):
        written = _local_dates(column, written, batch, subject)
    dates = _midnights(written)
    is_dated = (not is_told and (written == dates).all()) or _are_dates(column)
    if not is_dated:
        if subject.is_pair or is_told or (ahead := _days_to_session(written, interval_ns)) is None:
            at = _utc(column, batch, subject).drop_null().to_numpy()
            return _around(at, batch, is_close=batch.vendor.dates_close)
        dates += ahead * NS_PER_DAY
    batch.note("each bar is stored under its date, as that day in UTC")
    if interval_ns == NS_PER_DAY:
        return dates, dates + NS_PER_DAY
    return _periods(dates, batch, may_begin_friday=subject.is_coin or "adjusted_close" in picked)


def _days_to_session(at: Ints, interval_ns: int) -> int | None:
    """Return 0 if moments lie on the dates of their sessions, 1 if on the day before, and None if they show neither."""
    weekdays = np.flatnonzero(np.bincount(_weekdays(at))).tolist()
    is_eve = (at % NS_PER_DAY >= 11 * NS_PER_HOUR).all()  # the next day has begun in New Zealand
    if interval_ns >= WEEK_NS:
        return int(is_eve and SUNDAY in weekdays)
    if interval_ns != NS_PER_DAY or np.ptp(at) < WEEK_NS or SATURDAY in weekdays:
        return None
    if SUNDAY not in weekdays:
        return 0
    return 1 if is_eve and FRIDAY not in weekdays else None


def _local_dates(column: pa.ChunkedArray, at: Ints, batch: ImportBatch, subject: RowInstruments) -> Ints:
    """Return the dates that moments stand for, by the file's own offsets or the exchange's clock; else the moments."""
    local = _as_written(column, at)
    offsets = local - at
    if (local % NS_PER_DAY).any():
        if calendar := shared_calendar(batch):
            local = _local(at, zone_in(calendar))
        elif not ((in_london := _local(at, "Europe/London")) % NS_PER_DAY).any():  # half of its midnights are UTC's
            local = in_london
        elif subject.is_pair or not offsets.any():
            return at
        dates = _midnights(local)
        is_closed = share_outside(calendar, dates, NS_PER_DAY) if calendar else np.mean(_weekdays(dates) > FRIDAY)
        return at if is_closed > 1 / 8 else dates  # a day off, a fifth of them would fall on a weekend
    is_always_open = min(np.mean(_weekdays(local) == day) for day in (SATURDAY, SUNDAY)) > 1 / 10
    if is_always_open or (subject.is_pair and offsets.min() < 0):  # its day would end after that day in UTC
        return at
    shown = tuple((int(at[i] // NS_PER_S), int(offsets[i] // NS_PER_S)) for i in (offsets.argmin(), offsets.argmax()))
    batch.clues = {key: each._replace(offsets=shown) for key, each in batch.clues.items()}
    return local


def _as_written(column: pa.ChunkedArray, at: Ints) -> Ints:
    """Return times with a zone as their own clock showed them. `at` has the readable ones in UTC."""
    if is_text(column.type) and not is_numeric(column):
        column = pc.utf8_slice_codeunits(pc.utf8_trim_whitespace(column), 0, len("2024-01-31 09:30"))
    elif pa.types.is_timestamp(column.type):
        column = pc.local_timestamp(column)
    local: Ints = times(column, "").drop_null().to_numpy()
    return local if len(local) == len(at) else at


def _periods(dates: Ints, batch: ImportBatch, *, may_begin_friday: bool) -> tuple[Ints, Ints]:
    """Return when weeks and months open and close, given their first or their last trading day.

    Weeks that are all dated Friday may begin then, if they are a coin's or Yahoo's.
    """
    interval_ns = batch.report.interval_ns
    fridays = np.mean(_weekdays(dates) == FRIDAY)
    is_even = np.ptp(dates) > 3 * interval_ns and not (np.diff(dates) % interval_ns).any()  # no calendar is
    months = round(interval_ns / MONTH_NS) if interval_ns >= 4 * WEEK_NS and not is_even else 0
    ends_weeks = interval_ns == WEEK_NS and fridays > 1 / 2 and not (may_begin_friday and fridays == 1)
    ends_months = bool(months) and _are_in_another_month(dates, MOST_DAYS_CLOSED)
    is_close = _is_close(batch, ("first day", "last day"), is_shown=bool(ends_weeks or ends_months))
    if ends_months if is_close else months and _are_in_another_month(dates, -MOST_DAYS_CLOSED - 1):
        first = _months(dates) - np.timedelta64(months - 1 if is_close else 0, "M")
        after = first + np.timedelta64(months, "M")
        opened, closed = (each.astype("datetime64[ns]").astype(np.int64) for each in (first, after))
        return opened, closed
    if is_close and ends_weeks:  # a holiday may end a week early
        dates = dates + (FRIDAY - _weekdays(dates)) % 7 * NS_PER_DAY
    opened = dates + NS_PER_DAY - interval_ns if is_close else dates
    return opened, opened + interval_ns


def _months(at: Ints) -> np.ndarray:
    return at.astype("datetime64[ns]").astype("datetime64[M]")


def _are_in_another_month(dates: Ints, days: int) -> bool:
    """Return whether most dates are in another month than the date that many days later.

    Not all need be: holidays can end a month early, and the last one may be unfinished.
    """
    return bool(np.mean(_months(dates) != _months(dates + days * NS_PER_DAY)) > 1 / 2)
