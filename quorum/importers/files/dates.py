"""Rewrites dates and times of day as ISO 8601. The order of day and month follows from the whole column or is asked."""

import re
from calendar import SATURDAY

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_types import ISO, SAMPLE, integers, is_text, mostly, parsed, sample, strings, times
from quorum.importers.files.settings import MissingOptionError
from quorum.schemas.errors import ArchiveError

_MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split()
_CLOCK = r"\d{1,2}:\d\d(?::\d\d(?:[.,:]\d+)?)?"
TIME_OF_DAY = rf"^({_CLOCK}( ?[AaPp][Mm])?|\d{{1,6}})$"
_REST = rf"(?:[ TD,_-]*(?P<clock>{_CLOCK}|\d{{4}}|\d{{6}}|\d{{9}}|\d{{6}} \d+))? *(?P<half>[AaPp][Mm])? *"
_ZONE = r"(?P<zone>(?:[A-Z][A-Za-z_/]*)?(?:[+-]\d\d(?::?\d\d)?)?)$"
_PART = r"\d{1,4}|[A-Za-z]{3,9}"
_BETWEEN = "[-/., 年月년월]+"
FORMS = (
    (
        rf"^(?:[A-Za-z]{{3,9}},? )?(?P<a>{_PART}){_BETWEEN}(?P<b>{_PART}){_BETWEEN}(?P<c>\d{{4}}|\d\d?)[日일.]?"
        rf"{_REST}{_ZONE}"
    ),
    rf"^(?P<a>(?:19|20)\d\d)(?P<b>0[1-9]|1[0-2])(?P<c>[0-3]\d)(?:\.0)?{_REST}{_ZONE}",
    rf"^(?P<a>\d\d)(?P<b>[0-3]\d|[A-Za-z]{{3}})(?P<c>\d\d|20\d\d)(?: {_REST}{_ZONE}|$)",
)
"""A date in three parts with separators or without, then perhaps a time of day and a zone."""
_ORDERS = {"ymd": "%Y/%m/%d", "dmy": "%d/%m/%Y", "mdy": "%m/%d/%Y"}
_OFFSETS = {"Z": "+00", "UTC": "+00", "GMT": "+00", "EST": "-05", "EDT": "-04", "CET": "+01", "CEST": "+02"}
SPREADSHEET_DAY = r"^[2-5]\d{4}$"
CLOCK_CODES = re.compile("%[HIRTcrXs]")


def as_iso(column: pa.ChunkedArray, clock: pa.ChunkedArray | None, batch: ImportBatch) -> pa.ChunkedArray:
    """Rewrite a column of dates or times so that `column_types.times` can parse it.

    Raises ArchiveError. `clock` is a separate column with the time of day, if the file has one.
    """
    form = batch.settings.time_format
    if clock is not None:
        days = pc.replace_substring_regex(_trimmed(column), r"[ T]00:00(:00(\.0+)?)?$", "")
        column = pc.binary_join_element_wise(days, _clock(_trimmed(clock)), " ")
    if not (is_text(column.type) or pa.types.is_integer(column.type)) or (not form and mostly(column, ISO)):
        return column
    text = _trimmed(column)
    batch.used.add("time_format")
    if pattern := next((each for each in FORMS if mostly(text, each)), ""):
        return _rewritten(pc.extract_regex(text, pattern).combine_chunks(), sample(text)[0], batch)
    if not form and batch.kind == "bars" and mostly(text, SPREADSHEET_DAY) and _skip_weekends(_from_spreadsheet(text)):
        batch.note("dates are read as a spreadsheet's numbers of days")
        return _from_spreadsheet(text)
    if not form:
        refuse_spreadsheet_times(text)
        return column
    read = pc.strptime(text, form, "s", error_is_null=True)
    return read if CLOCK_CODES.search(form) else read.cast(pa.date32())


def refuse_spreadsheet_times(column: pa.ChunkedArray) -> None:
    """Raise ArchiveError for times such as 45299.59, which may as well be seconds since midnight."""
    if mostly(column, r"^[2-5]\d{4}([.,]\d+)?$"):
        raise ArchiveError(
            f"times such as {sample(column)[0]!r} may be a spreadsheet's numbers of days; format their column as dates"
            " and save the file again, or name another with --map ts=COLUMN"
        )


def _trimmed(column: pa.ChunkedArray) -> pa.ChunkedArray:
    return pc.utf8_trim_whitespace(strings(column))


def _clock(text: pa.ChunkedArray) -> pa.ChunkedArray:
    """Restore the zeros of times of day such as `930` and `93000`. The longest shows whether there are seconds."""
    if not mostly(text, r"^\d+$"):
        return text
    longest = pc.max(pc.utf8_length(text)).as_py()
    return pc.utf8_rpad(pc.utf8_lpad(text, longest + longest % 2, "0"), 6, "0")


def _rewritten(parts: pa.StructArray, example: str, batch: ImportBatch) -> pa.ChunkedArray:
    a, b, c, clock, half, zone = parts.flatten()
    text = dates_from_parts((a, b, c), example, batch).cast(pa.string())
    if pc.any(pc.not_equal(clock, "")).as_py():
        clock = pc.replace_substring_regex(clock, r"^(\d\d?):?(\d\d)$", r"\1:\2:00")
        clock = pc.replace_substring_regex(clock, r"^(\d\d?):?(\d\d):?(\d\d)[.,: ]?(\d{0,9})\d*$", r"\1:\2:\3.\4")
        clock = pc.utf8_rtrim(clock, ".")
        clock = pc.replace_substring_regex(pc.if_else(pc.equal(clock, ""), "00:00", clock), r"^(\d):", r"0\1:")
        if pc.any(pc.not_equal(half, "")).as_py():
            hour = pc.utf8_slice_codeunits(clock, 0, 2).cast(pa.int64()).fill_null(0).to_numpy()
            is_pm = pc.starts_with(half, "p", ignore_case=True).fill_null(fill_value=False).to_numpy(False)  # noqa: FBT003
            hours = pc.utf8_lpad(pa.array(hour % 12 + 12 * is_pm).cast(pa.string()), 2, "0")
            full = pc.binary_join_element_wise(hours, pc.utf8_slice_codeunits(clock, 2), "")
            clock = pc.if_else(pc.equal(half, ""), clock, full)
        names = pc.unique(zone.drop_null()).to_pylist()
        if len(names) == 1 and "/" in names[0]:
            local = pa.chunked_array([pc.binary_join_element_wise(text, clock, " ")])
            return times(local, names[0]).cast(pa.timestamp("ns", "UTC"))
        offsets = pa.array(map(_offset, names), pa.string()).take(pc.index_in(zone, pa.array(names, pa.string())))
        text = pc.binary_join_element_wise(text, " ", clock, offsets, "")
    return pa.chunked_array([text])


def _offset(zone: str) -> str:
    """Return the offset of a zone such as `GMT+0200`, or "" if its name is unknown or ambiguous."""
    found = re.search(r"([+-]\d\d):?(\d\d)?$", _OFFSETS.get(zone, zone))
    return f"{found[1]}:{found[2] or '00'}" if found else ""


def dates_from_parts(parts: tuple[pa.Array, ...], example: str, batch: ImportBatch) -> pa.Array:
    """Build dates from three columns that hold day, month and year in an unknown order, which is inferred.

    Raises MissingOptionError, which quotes `example`, if no order fits all rows or the order stays ambiguous.
    """
    told = "".join(re.findall("%([dmbBYy])", batch.settings.time_format)).lower().replace("b", "m")
    longest = [pc.max(pc.utf8_length(part)).as_py() for part in parts]
    named = [mostly(part, "^[A-Za-z]") for part in parts]
    orders = [
        order
        for order in _ORDERS
        if all(
            role == "m" if is_word else role == "y" or length <= 2  # noqa: PLR2004
            for role, is_word, length in zip(order, named, longest, strict=True)
        )
    ]
    orders = [order for order in orders if order == (told or batch.vendor.order)] or orders
    read = {order: _date(*(parts[order.index(role)] for role in "ymd")) for order in orders or ["ymd"]}
    if len(read) > 1:
        read = {order: dates for order, dates in read.items() if dates.null_count == parts[0].null_count}
    for is_plausible in (_begin_months, _are_sorted):
        read = {order: dates for order, dates in read.items() if len(read) > 1 and is_plausible(dates)} or read
    if not read or not all(dates.equals(next(iter(read.values()))) for dates in read.values()):
        examples = " or ".join(_ORDERS[order] for order in read or orders)
        problem = "can be read in several ways" if read else "do not all fit one order of day and month"
        raise MissingOptionError(f"dates such as {printable(example)} {problem}", "time_format", examples)
    order, dates = next(iter(read.items()))
    if order != "ymd" and not any(named):
        batch.note(f"dates are read as {'day/month/year' if order == 'dmy' else 'month/day/year'} (--time-format)")
    return dates


def _date(year: pa.Array, month: pa.Array, day: pa.Array) -> pa.Array:
    """Return dates, with nulls for those that do not exist. Years of two digits lie between 1970 and 2069."""
    name = pc.index_in(pc.utf8_lower(pc.utf8_slice_codeunits(month, 0, 3)), pa.array(_MONTHS))
    month = pc.utf8_lpad(pc.coalesce(pc.add(name, 1).cast(pa.string()), month), 2, "0")
    year = _gregorian(year)
    century = pc.if_else(pc.greater(pc.utf8_length(year), 2), "", pc.if_else(pc.less(year, "70"), "20", "19"))
    text = pc.binary_join_element_wise(century, year, "-", month, "-", pc.utf8_lpad(day, 2, "0"), "")
    return parsed(text, pa.date32())


def _gregorian(year: pa.Array) -> pa.Array:
    """Convert the years of Taiwan's calendar, in which 2024 is 113, and of Thailand's, in which it is 2567."""
    for latest, every, offset in ((r"^1[0-4]\d$", r"^\d{2,3}$", 1911), (r"^25\d\d$", r"^25\d\d$", -543)):
        if (
            any(re.match(latest, each) for each in sample(year))
            and pc.all(pc.match_substring_regex(year, every)).as_py()
        ):
            return pc.add(year.cast(pa.int64()), offset).cast(pa.string())
    return year


def _from_spreadsheet(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a spreadsheet's numbers of days, in which 1970 begins at 25569, to dates."""
    days = pc.if_else(pc.match_substring_regex(column, SPREADSHEET_DAY), integers(column), None)
    return pc.subtract(days, 25_569).cast(pa.int32()).cast(pa.date32())


def _skip_weekends(dates: pa.ChunkedArray) -> bool:
    """Return whether a month or more of dates has hardly any weekends, which other numbers would not do by chance."""
    weekdays = pc.day_of_week(dates.drop_null()).to_numpy()
    return len(weekdays) >= SAMPLE and bool(np.mean(weekdays >= SATURDAY) < 1 / 50)


def _begin_months(dates: pa.Array) -> bool:
    """Return whether these are the first days of more than a year of months. Otherwise they would all be in January."""
    days = np.unique(dates.drop_null().to_numpy(zero_copy_only=False))
    return len(days) > len(_MONTHS) and bool((days == days.astype("datetime64[M]")).all())


def _are_sorted(dates: pa.Array) -> bool:
    steps = np.diff(dates.drop_null().cast(pa.int32()).to_numpy())
    return bool((steps >= 0).all() or (steps <= 0).all())
