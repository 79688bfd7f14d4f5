"""Converts the bars, ticks and funding rates of any format to the archive's columns."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.clocks import are_dates, event_times
from quorum.connectors.importers.mapping import Picked
from quorum.connectors.importers.measures import ACTIONS
from quorum.connectors.importers.numbers import numbers
from quorum.connectors.importers.raw import ROW
from quorum.connectors.importers.report import printable, utc
from quorum.connectors.importers.settings import check_instrument
from quorum.connectors.importers.values import booleans, integers, sides, strings, times
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, market_id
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


def market_batch(picked: Picked, batch: Batch) -> Batch:
    """Fill the batch with these columns. Unreadable values become null. Raises ArchiveError."""
    kind, rows, instrument = batch.kind, len(picked[ROW]), check_instrument(batch.settings.instrument)
    batch.report.rows_read = rows + batch.report.rows_dropped
    columns = {ROW: picked[ROW], "key": pa.repeat(instrument, rows)}
    columns |= numbers({name: picked[name] for name in _VALUES[kind] if name in picked}, batch)
    if kind == "bars" and not ("volume" in picked and _has_volume(picked["volume"])):
        columns["volume"] = pa.repeat(0.0, rows)
        batch.note(
            "no volumes, so volume is 0, and no order is filled unless venue.max_volume_pct is null, as `quorum"
            " new` sets it; --map volume=COLUMN names the column"
        )
    columns |= _bar_times(picked, batch) if kind == "bars" else event_times(picked, batch)
    if kind == "trades":
        columns["side"] = _side(picked, batch)
    if kind == "funding":
        _require_settled(columns["occurred_at"])
        ids = [market_id(instrument, kind, at or 0) for at in columns["occurred_at"].to_pylist()]
        columns["id"] = pa.array(ids, pa.string())
    elif kind != "bars":
        columns["number"] = integers(picked.get("number", pa.nulls(rows)))
        batch.numbered = columns["number"].null_count < rows
    if not batch.numbered:
        batch.note("no id in the source: rows are numbered by time, and duplicates cannot be detected")
    batch.table = pa.table(columns)
    return batch


def _has_volume(column: pa.ChunkedArray) -> bool:
    """Return whether a column has more than blanks, dashes and zeros."""
    return bool(pc.any(pc.match_substring_regex(strings(column), "[^-0.,\\s]")).as_py())


def _require_settled(at: pa.ChunkedArray) -> None:
    """Raise ArchiveError for samples of the predicted rate, each of which a replay would charge in full."""
    steps = np.diff(np.unique(pc.drop_null(at).to_numpy()))
    if len(steps) and np.median(steps) < 59 * NS_PER_MIN:
        raise ArchiveError("the rates are less than an hour apart; keep one row for each payment")


def _bar_times(picked: Picked, batch: Batch) -> Picked:
    """Return the times of bars. They occur when they close, and their number is their opening time."""
    settings, is_dated = batch.settings, are_dates(picked["ts"])
    ts = times(picked["ts"], settings.time_unit, "" if is_dated else settings.tz)
    if ts.null_count == len(ts) and (texts := pc.drop_null(strings(picked["ts"]))):
        raise ArchiveError(
            f"no time can be parsed, such as {printable(texts[0].as_py())!r}; write times as 2017-03-01 14:30"
            " or as Unix times, or set their format, as in --time-format '%m/%d/%Y %H:%M'"
        )
    interval_ns = _interval(ts, batch)
    batch.used.add("interval_ns")
    if is_dated and interval_ns < NS_PER_DAY:
        raise ArchiveError("bars shorter than a day need a time of day; name its column with --map time_of_day=COLUMN")
    if is_dated and interval_ns == NS_PER_DAY:
        opened, closed = ts, pc.add(ts, interval_ns)
    else:
        batch.used.add("time_is")
        opened, closed = _span(ts, interval_ns, batch, is_dated=is_dated)
    _note_late_questions(closed, interval_ns, batch)
    return {"number": opened, "interval_ns": pa.repeat(interval_ns, len(ts))} | event_times(picked, batch, closed)


def _note_late_questions(closed: pa.ChunkedArray, interval_ns: int, batch: Batch) -> None:
    """Note if daily bars close long before midnight, when a book that votes once a day asks its question."""
    known = pc.drop_null(closed).to_numpy()
    wait_ns = int(-known[-1] % NS_PER_DAY) if len(known) and interval_ns == NS_PER_DAY else 0
    if wait_ns:
        batch.note(
            f"the bars close at {utc(known[-1])[11:16]} UTC, but a book that votes once a day does so at 00:00 UTC,"
            f" {wait_ns / (60 * NS_PER_MIN):.2g} h later; import bars of trading sessions with dates, not times"
        )


def _span(
    ts: pa.ChunkedArray, interval_ns: int, batch: Batch, *, is_dated: bool
) -> tuple[pa.ChunkedArray, pa.ChunkedArray]:
    """Return when bars open and close. One that is dated by its last day closes when that day ends, or else its week.

    Months that are dated by their first or their last trading day are those of the calendar.
    """
    days = pc.drop_null(ts).to_numpy() // NS_PER_DAY
    ends_weeks = is_dated and interval_ns == WEEK_NS and 2 * np.count_nonzero(days % 7 == FRIDAY) > len(days)
    is_long = is_dated and interval_ns >= 4 * WEEK_NS
    ends_months = is_long and _are_in_another_month(days, MOST_DAYS_CLOSED)
    is_close = batch.settings.time_is == "close" or (batch.settings.time_is == "auto" and (ends_weeks or ends_months))
    first, last = ("first day", "last day") if is_dated else ("open", "close")
    if batch.settings.time_is == "auto":
        batch.note(f"a bar's time is taken as its {last if is_close else first} (--time-is)")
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


def _interval(ts: pa.ChunkedArray, batch: Batch) -> int:
    """Return the length of the bars: the one that was set, or the most common step between their times."""
    steps = np.diff(np.unique(pc.drop_null(ts).to_numpy()))
    lengths, counts = np.unique(steps, return_counts=True)
    step = int(lengths[np.argmax(counts)]) if len(steps) else 0
    if batch.settings.interval_ns:
        if 0 < step < 0.9 * batch.settings.interval_ns:  # months differ by a tenth
            raise ArchiveError(
                f"most bars are {step / NS_PER_S:g} s apart, so longer ones would overlap; remove --interval,"
                " and let the book's features.bar_s combine them"
            )
        return batch.settings.interval_ns
    if not step:
        raise ArchiveError("the length of a single bar is unknown; set --interval")
    if step % NS_PER_S:
        raise ArchiveError(f"the bars are {step / NS_PER_S:g} s apart; set --interval or --time-unit")
    batch.note(f"bars of {step / NS_PER_S:g} s, the most common step between their times (--interval)")
    return step


def _side(picked: Picked, batch: Batch) -> pa.ChunkedArray:
    """Return the aggressor's side. If the buyer was the maker, the seller was the aggressor."""
    if "side" in picked:
        found = sides(picked["side"])
        if unknown := pc.sum(pc.equal(found, 0)).as_py():
            batch.note(f"side: {unknown:,} rows contain neither buy nor sell, and are stored as unknown")
        return found
    if "is_buyer_maker" in picked:
        return pc.cast(pc.if_else(booleans(picked["is_buyer_maker"]), -1, 1), pa.int8())
    return pa.array(np.zeros(len(picked[ROW]), np.int8))
