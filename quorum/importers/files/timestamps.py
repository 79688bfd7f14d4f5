"""Turns a table's times into UTC, and states in the report what was assumed."""

from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Ints
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.clock_changes import refuse_changing_clock
from quorum.importers.files.clues import shared_calendar
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import times
from quorum.importers.files.dated_periods import propose_periods, series_periods
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.time_zones import ZONE_EXAMPLES, stated_times, with_zone_completed
from quorum.importers.files.vendors import SERVER
from quorum.importers.files.written_times import WrittenTimes
from quorum.importers.instruments.trading_hours import share_outside, zone_in
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.currencies import is_coin
from quorum.schemas.known_times import assumed_zone
from quorum.schemas.zones import transitions

SATURDAY = 5
ROUND_NS = 30 * NS_PER_MIN
"""Nearly all sessions begin and end at a multiple of this."""
TELLING_ROWS = 20_000
"""Number of rows that are enough to show a market's hours."""
MOST_AT_THE_CLOSE = 0.05
"""Share of the rows that may lie outside the sessions in the right zone, such as those of closing auctions."""
SESSIONS = {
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


RowTimes = dict[str, WrittenTimes]
"""The times of a table's rows by their field: `ts`, `observed_at` or both."""


def row_times(picked: Picked, batch: ImportBatch) -> RowTimes:
    """Read when each row occurred and when it was received. Except for bars, a date stands for the end of its day."""
    written: RowTimes = {x: stated_times(picked, x, batch) for x in ("ts", "observed_at") if x in picked}
    last = list(written)[-1]
    known = written[last]
    if batch.kind == "series" and known.are_midnights:
        known = known._replace(length=np.maximum(known.length, NS_PER_DAY))
    if last == "ts" and batch.kind == "series":
        propose_periods(known, _owners(picked), batch)
        known = series_periods(known, batch)
    if batch.kind != "bars" and known.length.any():
        written[last] = known.ends()
    return written


def _owners(picked: Picked) -> Ints:
    """Return a number for the symbol of each row."""
    if "symbol" not in picked:
        return np.zeros(len(picked["ts"]), np.int64)
    return np.asarray(picked["symbol"].combine_chunks().dictionary_encode(null_encoding="encode").indices, np.int64)


def event_times(
    written: RowTimes, batch: ImportBatch, subject: RowInstruments | None = None, closed: object = None
) -> Picked:
    """Return when each imported row occurred and when it was observed. If the file has only one, the other is derived.

    For bars, `closed` gives the time of occurrence.
    """
    batch.received = "observed_at" in written
    batch.timed = "ts" in written
    occurred = in_utc(written["ts" if batch.timed else "observed_at"], batch, subject) if closed is None else closed
    if not batch.timed:
        batch.note("no event time in the source: occurred_at is the receive time")
    if batch.received:
        return {"occurred_at": occurred, "observed_at": in_utc(written["observed_at"], batch, subject)}
    delay_ms = batch.reading.delay_ms
    observed = pc.add(occurred, delay_ms * NS_PER_MS) if delay_ms else occurred
    return {"occurred_at": occurred, "observed_at": observed}


def in_utc(written: WrittenTimes, batch: ImportBatch, subject: RowInstruments | None) -> pa.ChunkedArray:
    """Return times in ns in UTC. Raises MissingOptionError if neither the options nor the file tell their zone."""
    return with_zone_completed(written, batch, lambda local: _zone_shown(local, batch, subject)).utc()


def _zone_shown(local: Ints, batch: ImportBatch, subject: RowInstruments | None) -> str:
    """Return the zone of local times, by their vendor or their trading hours. Raises MissingOptionError."""
    if batch.vendor.zone == SERVER:
        raise MissingOptionError(
            f"{batch.vendor.name} writes the time of the broker's server, and not its zone",
            "tz",
            "America/New_York+7 for most brokers, or another such as UTC+2 or Europe/London",
        )
    if batch.vendor.zone:
        return batch.vendor.zone
    if subject is None or batch.kind == "funding":
        return assumed_zone(is_text=False)
    if zone := usual_session(local, batch.report.interval_ns)[0] or _zone_of_exchange(local, batch):
        return zone
    if subject.is_coin or np.count_nonzero(weekdays_of(local) == SATURDAY) > len(local) / 10:
        refuse_changing_clock(local, are_bars=batch.kind == "bars")
        return "UTC"  # as is usual for markets that never close
    if batch.settings.may_assume_utc:
        batch.is_zone_assumed = True
        return assumed_zone(is_text=False)
    raise MissingOptionError("its times have no zone", "tz", ZONE_EXAMPLES)


def _zone_of_exchange(local: Ints, batch: ImportBatch) -> str:
    """Return the exchange's own zone or UTC, if the times fit its sessions in just one of them."""
    if not (calendar := shared_calendar(batch)):
        return ""
    written = pa.chunked_array([distinct_times(local)[:TELLING_ROWS]]).cast(pa.timestamp("ns"))
    outside = {
        zone: share_outside(calendar, times(written, zone).to_numpy(), batch.report.interval_ns)
        for zone in (zone_in(calendar), "UTC")
    }
    fitting = [zone for zone, share in outside.items() if share <= MOST_AT_THE_CLOSE]
    return fitting[0] if len(fitting) == 1 else ""


def local_times(at: Ints, zone: str) -> Ints:
    """Return what a zone's clocks showed at these times."""
    starts, offsets = np.array(transitions(zone), np.int64) * NS_PER_S
    local: Ints = at + offsets[starts.searchsorted(at, "right") - 1]
    return local


def usual_session(local: Ints, interval_ns: int) -> tuple[str, bool]:
    """Return the zone of the exchange whose hours most days have, or "", and whether bars are dated by their close."""
    local = distinct_times(local)
    step = max(interval_ns, NS_PER_MIN)
    firsts = np.flatnonzero(np.diff(local // NS_PER_DAY, prepend=-1))
    minutes = local % NS_PER_DAY // NS_PER_MIN * NS_PER_MIN
    first = most_common(minutes[firsts])
    last = most_common(minutes[firsts - 1])
    has_lunch = bool(((minutes > 12 * NS_PER_HOUR) & (minutes < 13 * NS_PER_HOUR)).any())
    for (*hours, lunch), zone in SESSIONS.items():
        start, end = (int(each[:2]) * NS_PER_HOUR + int(each[3:]) * NS_PER_MIN for each in hours)
        is_close = (first, last) == (start + step, end) and (step <= ROUND_NS or (end - start) % step > 0)
        if lunch == has_lunch and (is_close or (first == start and end - step <= last <= end)):
            return zone, is_close
    return "", False


def distinct_times(at: Ints) -> Ints:
    """Return sorted times, each once. With counts, numpy sorts instead of hashing, which is far faster here."""
    return np.unique(at, return_counts=True)[0]


def most_common(values: Ints) -> int:
    """Return the value that occurs most often, or 0 if there is none."""
    distinct, counts = np.unique(values, return_counts=True)
    return int(distinct[np.argmax(counts)]) if len(values) else 0


def weekdays_of(at: Ints) -> Ints:
    """Return the day of the week of each time, with Monday as 0."""
    return (at // NS_PER_DAY + 3) % 7  # 1970 began on a Thursday
