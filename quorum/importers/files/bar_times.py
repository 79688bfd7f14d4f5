"""Finds how long a table's bars are, and when each opens and closes.

A bar must never be known before it is complete. Its time is therefore taken as its close only on evidence: taking a
close for an open merely delays it.
"""

import numpy as np
import pyarrow as pa

from quorum.archive.column_checks import Ints
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.clues import shared_calendar
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import sample
from quorum.importers.files.settings import MAX_INTERVAL_NS, MissingOptionError, missing_column
from quorum.importers.files.timestamps import (
    ROUND_NS,
    SATURDAY,
    SESSIONS,
    TELLING_ROWS,
    RowInstruments,
    RowTimes,
    distinct_times,
    event_times,
    in_utc,
    local_times,
    most_common,
    usual_session,
    weekdays_of,
)
from quorum.importers.files.written_times import WrittenTimes
from quorum.importers.instruments.trading_hours import share_outside, zone_in
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_S
from quorum.schemas.errors import ArchiveError

WEEK_NS = 7 * NS_PER_DAY
MONTH_NS = 30.44 * NS_PER_DAY
FRIDAY = 4
SUNDAY = 6
MOST_DAYS_CLOSED = 4
"""Days for which a market may be closed at the start or the end of a month."""
CHANCE = 0.01
FEWEST_STEPS = 10
EVEN_SHARE = 0.4
"""Least share of even bars that follow one another at the usual step. With two bars a session, it is a half."""


def bar_times(picked: Picked, times: RowTimes, batch: ImportBatch, subject: RowInstruments) -> Picked:
    """Return the columns `occurred_at`, `observed_at`, `number` and `interval_ns` of imported bars.

    A bar occurs when it closes, and its `number` is its opening time.
    """
    written = times["ts"]
    if not written.is_read.any() and (texts := sample(picked["ts"])):
        raise MissingOptionError(
            f"times such as {printable(texts[0])!r} cannot be read", "time_format", "%m/%d/%Y %H:%M"
        )
    is_missing = ~written.is_read
    readable = written.take(written.is_read)
    known = readable.local if readable.are_dates else readable.local - readable.offset
    _refuse_misread_unix_times(known)
    places = subject.places[~is_missing]
    steps = _steps(known, places)
    is_uneven = not batch.settings.interval_ns and _are_uneven(steps)
    interval_ns = _shortest(steps, batch) if is_uneven else _interval(known, places, steps, batch)
    batch.report.interval_ns = interval_ns
    opened, closed = np.zeros((2, len(is_missing)), np.int64)
    if interval_ns >= NS_PER_DAY:
        opened[~is_missing], closed[~is_missing] = _days(picked, readable, batch, subject)
        is_close = batch.settings.time_is == "close" or batch.vendor.dates_close
    elif readable.are_dates:
        raise missing_column("bars shorter than a day need a time of day", "time_of_day", "name its column with")
    else:
        at = in_utc(readable, batch, subject).to_numpy()
        opened[~is_missing], closed[~is_missing] = _around(at, batch, is_close=_end_sessions(at, batch))
        is_close = not np.array_equal(opened[~is_missing], at)
    if is_uneven or (len(steps) and steps.min() < interval_ns < NS_PER_DAY):
        spans = opened[~is_missing], closed[~is_missing]
        opened[~is_missing], closed[~is_missing] = _adjoining(*spans, places, fills_pauses=is_uneven, is_close=is_close)
    mask = is_missing if is_missing.any() else None
    columns = {"number": pa.array(opened, mask=mask), "interval_ns": pa.array(np.full(len(is_missing), interval_ns))}
    return columns | event_times(times, batch, subject, pa.array(closed, mask=mask))


def _refuse_misread_unix_times(at: Ints) -> None:
    """Raise ArchiveError if all times are in January 1970, where Unix times end up if their unit is taken too small."""
    if len(at) and at.min() >= 0 and at.max() < 31 * NS_PER_DAY:
        raise ArchiveError(
            "all times are in January 1970, so Unix times were converted with the wrong unit;"
            ' leave them as numbers, or name their unit, as in pd.to_datetime(times, unit="ms")'
        )


def _steps(at: Ints, places: Ints) -> Ints:
    """Return the times from each bar to the next of its instrument."""
    order = np.lexsort((at, places))
    steps = np.diff(at[order])[np.diff(places[order]) == 0]
    steps = steps[steps > 0]
    if len(steps) and steps.min() >= NS_PER_DAY - NS_PER_HOUR:  # clocks change
        steps = np.round(steps / NS_PER_DAY).astype(np.int64) * NS_PER_DAY
    return steps


def _are_uneven(steps: Ints) -> bool:
    """Return whether bars have no common length, as when each holds the same volume or the same range.

    Even bars may be missing or cut short, but most steps between them are the usual one or a multiple of the shortest.
    """
    if len(steps) < FEWEST_STEPS or steps.min() < NS_PER_S:
        return False
    usual = most_common(steps)
    is_usual = np.abs(steps - usual) <= usual / 7  # months and their last trading days differ by that much
    return bool(is_usual.mean() < EVEN_SHARE and (steps % usual).any() and not _are_sparse(steps))


def _are_sparse(steps: Ints) -> bool:
    """Return whether the shortest step is the bars' length, as in a quiet market that has few bars in a row."""
    return bool(np.count_nonzero(steps == steps.min()) > 2 and not (steps % steps.min()).any())  # noqa: PLR2004


def _shortest(steps: Ints, batch: ImportBatch) -> int:
    """Return the length under which uneven bars are stored. With a longer one, a book would take some for repeats."""
    batch.used.add("interval_ns")
    batch.note("the bars are unevenly spaced, so each lasts until the next begins (--interval)")
    return int(steps.min()) // NS_PER_S * NS_PER_S


def _adjoining(opened: Ints, closed: Ints, places: Ints, *, fills_pauses: bool, is_close: bool) -> tuple[Ints, Ints]:
    """Return the opens and closes of bars that end when the next one of their instrument begins, at the latest.

    The times that the file has stated stay: the closes if `is_close`, and else the opens.
    """
    order = np.lexsort((opened, places))
    earlier = order[:-1]
    later = order[1:]
    is_next = (places[earlier] == places[later]) & (opened[earlier] < opened[later])
    is_moved = is_next & (fills_pauses | (closed[earlier] > opened[later]))
    earlier = earlier[is_moved]
    later = later[is_moved]
    if is_close:
        opened[later] = closed[earlier]
    else:
        closed[earlier] = opened[later]
    return opened, closed


def _interval(at: Ints, places: Ints, steps: Ints, batch: ImportBatch) -> int:
    """Return the length of even bars: the one that was set, or the usual step between the times of an instrument."""
    step = most_common(steps)
    if 0 < step < NS_PER_DAY and _are_sparse(steps):
        step = int(steps.min())
    batch.used.add("interval_ns")
    if batch.settings.interval_ns:
        if 0 < step < 0.9 * batch.settings.interval_ns:  # months differ by a tenth
            raise ArchiveError(
                f"most bars are {step / NS_PER_S:g} s apart, so longer ones would overlap; remove --interval,"
                " and let the book's features.bar_s combine them"
            )
        return batch.settings.interval_ns
    if not step and places.any() and not (at % NS_PER_DAY).any():
        step = NS_PER_DAY  # one date for many symbols
    if not step or step % NS_PER_S:
        problem = f"the bars are {step / NS_PER_S:g} s apart" if step else "the length of a single bar is unknown"
        raise MissingOptionError(problem, "interval_ns", "1m, 4h, 1d or another")
    if step <= MAX_INTERVAL_NS:
        batch.propose(interval_ns=step)
    return step


def _is_close(batch: ImportBatch, *, is_shown: bool) -> bool:
    """Return whether bars are dated by their end, as set or else as the file shows."""
    batch.used.add("time_is")
    if batch.settings.time_is != "auto":
        return batch.settings.time_is == "close"
    if batch.vendor.is_ambiguous and not is_shown:
        raise MissingOptionError(
            f"may be from {batch.vendor.name}", "time_is", "close for the first, open for the second"
        )
    batch.propose(time_is="close" if is_shown else "open")
    return is_shown


def _around(at: Ints, batch: ImportBatch, *, is_close: bool) -> tuple[Ints, Ints]:
    interval_ns = batch.report.interval_ns
    if _is_close(batch, is_shown=is_close):
        at = -(-at // NS_PER_S) * NS_PER_S - interval_ns  # some end at 59.999
    return at, at + interval_ns


def _end_sessions(at: Ints, batch: ImportBatch) -> bool:
    """Return whether times are those of closes: sessions begin one bar after a round time, and end at one.

    The times are in UTC, so the answer does not depend on the zone in which a file writes them.
    """
    interval_ns = batch.report.interval_ns
    at = distinct_times(at)
    if batch.vendor.dates_close:
        return True
    ends = np.flatnonzero(np.diff(at) > NS_PER_HOUR)
    for zone in dict.fromkeys(SESSIONS.values()):
        matched, is_close = usual_session(local_times(at[:TELLING_ROWS], zone), interval_ns)
        if matched == zone:
            return is_close
    starts = at[[0, *ends + 1]] - interval_ns if len(ends) else at[:0]
    fitting = np.concatenate([starts, at[ends]]) % ROUND_NS == 0
    is_taken = np.isin(most_common(starts % NS_PER_DAY), at % NS_PER_DAY)
    by_chance = min(1, interval_ns / ROUND_NS) ** np.count_nonzero(fitting)
    return bool(by_chance < CHANCE and fitting.mean() > 0.8 and not is_taken)  # noqa: PLR2004


def _days(picked: Picked, stated: WrittenTimes, batch: ImportBatch, subject: RowInstruments) -> tuple[Ints, Ints]:
    """Return when bars of a day or longer open and close. All that concerns their local date and zone is here.

    A bar that has a date lasts for that day in UTC, which ends after every exchange's session. So does the bar of a
    session that is dated by a moment, such as its local midnight or its open. Other bars keep their exact times, as
    do those for which --tz or --time-is is set.
    """
    has_zone = not stated.lacks_zone.any()
    written = stated.local if stated.are_dates else stated.local - stated.offset
    interval_ns = batch.report.interval_ns
    is_told = (batch.settings.tz and not has_zone) or batch.settings.time_is == "close"
    is_told = is_told or (subject.is_coin and bool(stated.unclear_zone))  # a coin's day begins at that zone's midnight
    if not is_told and not subject.is_coin and (written != _midnights(written)).any() and has_zone:
        written = _local_dates(stated.local, written, batch, subject)
    dates = _midnights(written)
    is_dated = (not is_told and (written == dates).all()) or stated.are_dates
    if not is_dated:
        if subject.is_pair or is_told or (ahead := _days_to_session(written, interval_ns)) is None:
            at = in_utc(stated, batch, subject).to_numpy()
            return _around(at, batch, is_close=batch.vendor.dates_close)
        dates += ahead * NS_PER_DAY
    if interval_ns == NS_PER_DAY:
        return dates, dates + NS_PER_DAY
    periods = _periods(dates, batch, may_begin_friday=subject.is_coin or "adjusted_close" in picked)
    if batch.reading.time_is == "close" and not stated.are_dates:  # the option would make moments of the dates
        batch.propose(time_is="auto")
    return periods


def _days_to_session(at: Ints, interval_ns: int) -> int | None:
    """Return 0 if moments lie on the dates of their sessions, 1 if on the day before, and None if they show neither."""
    weekdays = np.flatnonzero(np.bincount(weekdays_of(at))).tolist()
    is_eve = (at % NS_PER_DAY >= 11 * NS_PER_HOUR).all()  # the next day has begun in New Zealand
    if interval_ns >= WEEK_NS:
        return int(is_eve and SUNDAY in weekdays)
    if interval_ns != NS_PER_DAY or np.ptp(at) < WEEK_NS or SATURDAY in weekdays:
        return None
    if SUNDAY not in weekdays:
        return 0
    return 1 if is_eve and FRIDAY not in weekdays else None


def _local_dates(local: Ints, at: Ints, batch: ImportBatch, subject: RowInstruments) -> Ints:
    """Return the dates that moments stand for, by the file's own offsets or the exchange's clock; else the moments."""
    offsets = local - at
    if (local % NS_PER_DAY).any():
        if calendar := shared_calendar(batch):
            local = local_times(at, zone_in(calendar))
        elif not ((in_london := local_times(at, "Europe/London")) % NS_PER_DAY).any():  # UTC's in winter
            local = in_london
        elif subject.is_pair or not offsets.any():
            return at
        dates = _midnights(local)
        is_closed = share_outside(calendar, dates, NS_PER_DAY) if calendar else np.mean(weekdays_of(dates) > FRIDAY)
        return at if is_closed > 1 / 8 else dates  # a day off, a fifth of them would fall on a weekend
    is_always_open = min(np.mean(weekdays_of(local) == day) for day in (SATURDAY, SUNDAY)) > 1 / 10
    if is_always_open or (subject.is_pair and offsets.min() < 0):  # its day would end after that day in UTC
        return at
    shown = tuple((int(at[i] // NS_PER_S), int(offsets[i] // NS_PER_S)) for i in (offsets.argmin(), offsets.argmax()))
    batch.clues = {key: each._replace(offsets=shown) for key, each in batch.clues.items()}
    return local


def _periods(dates: Ints, batch: ImportBatch, *, may_begin_friday: bool) -> tuple[Ints, Ints]:
    """Return when weeks and months open and close, given their first or their last trading day.

    Weeks that are all dated Friday may begin then, if they are a coin's or Yahoo's.
    """
    interval_ns = batch.report.interval_ns
    fridays = np.mean(weekdays_of(dates) == FRIDAY)
    is_even = np.ptp(dates) > 3 * interval_ns and not (np.diff(dates) % interval_ns).any()  # no calendar is
    months = round(interval_ns / MONTH_NS) if interval_ns >= 4 * WEEK_NS and not is_even else 0
    ends_weeks = interval_ns == WEEK_NS and fridays > 1 / 2 and not (may_begin_friday and fridays == 1)
    ends_months = bool(months) and _are_in_another_month(dates, MOST_DAYS_CLOSED)
    is_close = _is_close(batch, is_shown=bool(ends_weeks or ends_months))
    if ends_months if is_close else months and _are_in_another_month(dates, -MOST_DAYS_CLOSED - 1):
        first = _months(dates) - np.timedelta64(months - 1 if is_close else 0, "M")
        after = first + np.timedelta64(months, "M")
        opened, closed = (each.astype("datetime64[ns]").astype(np.int64) for each in (first, after))
        return opened, closed
    if is_close and ends_weeks:  # a holiday may end a week early
        dates = dates + (FRIDAY - weekdays_of(dates)) % 7 * NS_PER_DAY
    opened = dates + NS_PER_DAY - interval_ns if is_close else dates
    return opened, opened + interval_ns


def _months(at: Ints) -> np.ndarray:
    return at.astype("datetime64[ns]").astype("datetime64[M]")


def _are_in_another_month(dates: Ints, days: int) -> bool:
    """Return whether most dates are in another month than the date that many days later.

    Not all need be: holidays can end a month early, and the last one may be unfinished.
    """
    return bool(np.mean(_months(dates) != _months(dates + days * NS_PER_DAY)) > 1 / 2)


def _midnights(at: Ints) -> Ints:
    return at // NS_PER_DAY * NS_PER_DAY
