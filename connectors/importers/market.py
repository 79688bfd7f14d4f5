"""Converts bars, ticks and funding rates of a plain table (CSV, JSON lines, Parquet) to a batch in archive columns."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.clocks import are_dates, with_times
from quorum.connectors.importers.mapping import Picked, kind_of, pick
from quorum.connectors.importers.measures import ACTIONS
from quorum.connectors.importers.numbers import numbers
from quorum.connectors.importers.raw import ROW
from quorum.connectors.importers.report import Report, printable, utc
from quorum.connectors.importers.settings import Settings, check_instrument
from quorum.connectors.importers.values import booleans, integers, sides, strings, times
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, market_id
from quorum.schemas.errors import ArchiveError

WEEK_NS = 7 * NS_PER_DAY
FRIDAY = 1
"""Remainder of a Friday's days since 1970, divided by 7."""
MOST_DAYS_CLOSED = 4
"""Days for which a market may be closed at the start or the end of a month."""
_VALUES = {
    "funding": ("rate",),
    "bars": ("open", "high", "low", "close", "volume", *ACTIONS),
    "trades": ("price", "size"),
    "quotes": ("bid", "ask", "bid_size", "ask_size"),
}


def market_batch(path: Path, table: pa.Table, settings: Settings, report: Report) -> Batch:
    """Convert a table. Unreadable values become null. Raises ArchiveError if a column is missing."""
    kind = kind_of(path, table.column_names, settings.kind, settings.mapping)
    report.kind = kind
    report.rows_read = table.num_rows + report.rows_dropped
    instrument = check_instrument(settings.instrument.replace("{file}", path.name.partition(".")[0]))
    used = {"mapping"}
    picked = with_times(pick(path, table, kind, settings.mapping, report), settings, report, used)
    rows = table.num_rows
    columns = {"key": pa.array([instrument] * rows, pa.string())}
    columns |= numbers({name: picked[name] for name in _VALUES[kind] if name in picked}, settings, report, used)
    if kind == "bars" and not ("volume" in picked and _has_volume(picked["volume"])):
        columns["volume"] = pa.chunked_array([np.zeros(rows)])
        report.notes.append(
            "no volumes, so volume is 0, and no order is filled unless venue.max_volume_pct is null, as `quorum"
            " new` sets it; --map volume=COLUMN names the column"
        )
    columns |= _bar_times(path, picked, settings, report, used) if kind == "bars" else _times(picked, settings, report)
    if kind == "trades":
        columns["side"] = _side(picked, rows, report)
    numbered = kind in ("bars", "funding") or ("number" in picked and integers(picked["number"]).null_count < rows)
    if kind == "funding":
        _require_settled(path, columns["occurred_at"])
        columns["id"] = pa.array(
            [market_id(instrument, kind, at or 0) for at in columns["occurred_at"].to_pylist()], pa.string()
        )
    elif kind != "bars":
        columns["number"] = integers(picked["number"]) if numbered else pa.nulls(rows, pa.int64())
    if not numbered:
        report.notes.append("no id in the source: rows are numbered by time, and duplicates cannot be detected")
    batch = Batch(kind, pa.table(columns | {ROW: picked[ROW]}), report, "observed_at" in picked, used=used)
    batch.timed = "ts" in picked
    batch.numbered = numbered
    return batch


def _has_volume(column: pa.ChunkedArray) -> bool:
    """Return whether a column has more than blanks, dashes and zeros."""
    return bool(pc.any(pc.match_substring_regex(strings(column), "[^-0.,\\s]")).as_py())


def _require_settled(path: Path, at: pa.ChunkedArray) -> None:
    """Raise ArchiveError for samples of the predicted rate, each of which a replay would charge in full."""
    steps = np.diff(np.unique(pc.drop_null(at).to_numpy()))
    if len(steps) and np.median(steps) < 59 * NS_PER_MIN:
        raise ArchiveError(f"{path}: the rates are less than an hour apart; keep one row for each payment")


def _times(picked: Picked, settings: Settings, report: Report) -> dict[str, pa.ChunkedArray]:
    received = _received(picked, settings)
    if "ts" not in picked:
        report.notes.append("no event time in the source: occurred_at is the receive time")
        return {"occurred_at": received, "observed_at": received}
    occurred = times(picked["ts"], settings.time_unit, settings.tz)
    return {"occurred_at": occurred, "observed_at": _observed(occurred, received, settings, report)}


def _bar_times(
    path: Path, picked: Picked, settings: Settings, report: Report, used: set[str]
) -> dict[str, pa.ChunkedArray]:
    """Return the times of bars. They occur when they close, and their number is their opening time."""
    is_dated = are_dates(picked["ts"])
    ts = times(picked["ts"], settings.time_unit, "" if is_dated else settings.tz)
    if ts.null_count == len(ts) and (texts := pc.drop_null(strings(picked["ts"]))):
        raise ArchiveError(
            f"{path}: no time can be parsed, such as {printable(texts[0].as_py())!r}; write times as 2017-03-01 14:30"
            " or as Unix times, or set their format, as in --time-format '%m/%d/%Y %H:%M'"
        )
    interval_ns = _interval(path, ts, settings, report)
    used.add("interval_ns")
    if is_dated and interval_ns < NS_PER_DAY:
        raise ArchiveError(
            f"{path}: bars shorter than a day need a time of day; name its column with --map time_of_day=COLUMN"
        )
    if is_dated and interval_ns == NS_PER_DAY:
        opened, closed = ts, pc.add(ts, interval_ns)
    else:
        used.add("time_is")
        opened, closed = _span(ts, interval_ns, settings, report, is_dated=is_dated)
    _note_late_questions(closed, interval_ns, report)
    return {
        "number": opened,
        "occurred_at": closed,
        "observed_at": _observed(closed, _received(picked, settings), settings, report),
        "interval_ns": pa.chunked_array([pa.array(np.full(len(ts), interval_ns))]),
    }


def _note_late_questions(closed: pa.ChunkedArray, interval_ns: int, report: Report) -> None:
    """Note if daily bars close long before midnight, when a book that votes once a day asks its question."""
    known = pc.drop_null(closed).to_numpy()
    wait_ns = int(-known[-1] % NS_PER_DAY) if len(known) and interval_ns == NS_PER_DAY else 0
    if wait_ns:
        report.notes.append(
            f"the bars close at {utc(known[-1])[11:16]} UTC, but a book that votes once a day does so at 00:00 UTC,"
            f" {wait_ns / (60 * NS_PER_MIN):.2g} h later; import bars of trading sessions with dates, not times"
        )


def _span(
    ts: pa.ChunkedArray, interval_ns: int, settings: Settings, report: Report, *, is_dated: bool
) -> tuple[pa.ChunkedArray, pa.ChunkedArray]:
    """Return when bars open and close. One that is dated by its last day closes when that day ends, or else its week.

    Months that are dated by their first or their last trading day are those of the calendar.
    """
    days = pc.drop_null(ts).to_numpy() // NS_PER_DAY
    ends_weeks = is_dated and interval_ns == WEEK_NS and 2 * np.count_nonzero(days % 7 == FRIDAY) > len(days)
    is_long = is_dated and interval_ns >= 4 * WEEK_NS
    ends_months = is_long and _are_in_another_month(days, MOST_DAYS_CLOSED)
    is_close = settings.time_is == "close" or (settings.time_is == "auto" and (ends_weeks or ends_months))
    first, last = ("first day", "last day") if is_dated else ("open", "close")
    report.notes.append(f"a bar's time is taken as its {last if is_close else first} (--time-is)")
    fits_months = ends_months if is_close else is_long and _are_in_another_month(days, -MOST_DAYS_CLOSED - 1)
    if fits_months and interval_ns < 5 * WEEK_NS:
        month = pc.floor_temporal(ts.cast(pa.timestamp("ns")), unit="month")
        return month.cast(ts.type), pc.ceil_temporal(month, unit="month", ceil_is_strictly_greater=True).cast(ts.type)
    if not is_close:
        return ts, pc.add(ts, interval_ns)
    if ends_weeks:  # a holiday may end a week early
        ts = pc.add(ts, pa.array((FRIDAY - pc.fill_null(ts, 0).to_numpy() // NS_PER_DAY) % 7 * NS_PER_DAY))
    closed = pc.add(ts, NS_PER_DAY if is_dated else 0)
    return pc.subtract(closed, interval_ns), closed


def _are_in_another_month(days: np.ndarray, later: int) -> bool:
    """Return whether most of the days since 1970 are in another month than the day that many days later.

    Not all need be: holidays can end a month early, and the last one may be unfinished.
    """
    own, other = (each.astype("datetime64[D]").astype("datetime64[M]") for each in (days, days + later))
    return len(np.unique(own)) == len(np.unique(days)) and 2 * int(np.count_nonzero(own != other)) > len(days)


def _interval(path: Path, ts: pa.ChunkedArray, settings: Settings, report: Report) -> int:
    """Return the length of the bars: the one that was set, or the most common step between their times."""
    steps = np.diff(np.unique(pc.drop_null(ts).to_numpy()))
    lengths, counts = np.unique(steps, return_counts=True)
    step = int(lengths[np.argmax(counts)]) if len(steps) else 0
    if settings.interval_ns:
        if 0 < step < 0.9 * settings.interval_ns:  # months differ by a tenth
            raise ArchiveError(
                f"{path}: most bars are {step / NS_PER_S:g} s apart, so longer ones would overlap; remove --interval,"
                " and let the book's features.bar_s combine them"
            )
        return settings.interval_ns
    if not step:
        raise ArchiveError(f"{path}: the length of a single bar is unknown; set --interval")
    if step % NS_PER_S:
        raise ArchiveError(f"{path}: the bars are {step / NS_PER_S:g} s apart; set --interval or --time-unit")
    report.notes.append(f"bars of {step / NS_PER_S:g} s, the most common step between their times (--interval)")
    return step


def _received(picked: Picked, settings: Settings) -> pa.ChunkedArray | None:
    if "observed_at" not in picked:
        return None
    return times(picked["observed_at"], settings.time_unit, settings.tz)


def _observed(
    occurred: pa.ChunkedArray, received: pa.ChunkedArray | None, settings: Settings, report: Report
) -> pa.ChunkedArray:
    if received is not None:
        return received
    report.notes.append(
        f"no receive time in the source: observed_at is occurred_at plus {settings.delay_ms} ms (--delay-ms)"
    )
    return pc.add(occurred, settings.delay_ms * NS_PER_MS)


def _side(picked: Picked, rows: int, report: Report) -> pa.ChunkedArray:
    """Return the aggressor's side. If the buyer was the maker, the seller was the aggressor."""
    if "side" in picked:
        found = sides(strings(picked["side"]))
        if unknown := pc.sum(pc.equal(found, 0)).as_py():
            report.notes.append(f"side: {unknown:,} rows contain neither buy nor sell, and are stored as unknown")
        return found
    if "is_buyer_maker" in picked:
        seller = booleans(picked["is_buyer_maker"])
        return pc.cast(pc.if_else(seller, -1, 1), pa.int8())
    return pa.array(np.zeros(rows, np.int8))
