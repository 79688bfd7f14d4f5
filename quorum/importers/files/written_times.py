"""Reads a column of times in any spelling or type. Bars, ticks, series, actions and texts all get their times here.

A cell that is no time is marked as unread, and affects no other. Names of zones are left to `time_zones`.
"""

import re
from calendar import SATURDAY
from contextlib import suppress
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Ints, Mask
from quorum.archive.local_times import to_utc
from quorum.importers.files.column_types import SAMPLE, integers, is_numeric, is_text, mostly, sample, strings, times
from quorum.importers.files.date_order import FORMATS, MONTHS_PER_YEAR, days_of
from quorum.importers.files.settings import missing_column
from quorum.importers.files.time_spellings import (
    ABSENT,
    AFTERNOON,
    MONTHS,
    ZEROED,
    Places,
    Spelling,
    spelling_of,
)
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_S

TIME_OF_DAY = r"^(\D{0,3}\d\d?[:h]\d\d(:\d\d([.,:]\d+)?)?(\D*| ?\D*[+-][\d:]+)|\d{1,6})$"
_ISO = r"^\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d{1,9})?)?(Z|[+-]\d\d:\d\d)?)?$"
_COMPACT = r"^(19|20)\d\d(0[1-9]|1[0-2])[0-3]\d(\d{4}|\d{6}|\d{9})?(\.0)?(?![\d.])"
_COMPACT_YEAR_LAST = r"^([0-3]\d)([0-3]\d)((?:19|20)\d\d)\b"
_COMPACT_MONTH = r"^((?:19|20)\d\d)(0[1-9]|1[0-2])$"
_SPREADSHEET_DAY = r"^[2-5]\d{4}$"
_SPREADSHEET_1970 = 25_569
_CLOCK_CODES = re.compile("%[HIRTcrXs]")


class WrittenTimes(NamedTuple):
    """The times of a column, each on the clock of its own zone. All are in ns."""

    local: Ints
    """What the clock showed, or when the day or the period began."""
    is_read: Mask
    length: Ints
    """How long the day, month, quarter or year lasts. A moment has 0."""
    offset: Ints
    """How far the clock was ahead of UTC."""
    has_zone: Mask
    unclear_zone: str = ""
    """The name that the file gives the zone of the other rows, if it is unknown or has several meanings."""
    possible_zones: tuple[str, ...] = ()

    @property
    def lacks_zone(self) -> Mask:
        """Which of the readable times have no zone yet."""
        return self.is_read & ~self.has_zone

    @property
    def are_dates(self) -> bool:
        """Whether no time has a time of day."""
        return bool(self.length[self.is_read].all())

    @property
    def are_midnights(self) -> bool:
        """Whether all times are midnight on their own clock, which is how data frames write dates."""
        return not (self.local[self.is_read] % NS_PER_DAY).any()

    def utc(self) -> pa.ChunkedArray:
        """Return the times in UTC, with nulls for the unread ones. Those without a zone are as they were written."""
        return pa.chunked_array(
            [pa.array(self.local - self.offset, mask=None if self.is_read.all() else ~self.is_read)]
        )

    def take(self, rows: slice | Mask) -> WrittenTimes:
        """Return the times of some rows."""
        return self._replace(
            local=self.local[rows],
            is_read=self.is_read[rows],
            length=self.length[rows],
            offset=self.offset[rows],
            has_zone=self.has_zone[rows],
        )

    def ends(self) -> WrittenTimes:
        """Return the moment at which each day or period ends. Moments stay as they are."""
        return self._replace(local=self.local + self.length, length=np.zeros_like(self.length))

    def in_zone(self, zone: str, rows: Mask, *, is_ordered: bool = True) -> WrittenTimes:
        """Return the times with a zone for some rows. A day gets the offset that applies at its end.

        If the rows are in the order of time, that tells the two rounds of the hour that the clocks repeat. Otherwise
        the later one is taken.
        """
        local = (self.local + self.length)[rows]
        if is_ordered:
            steps = np.diff(local)
            direction = -1 if np.count_nonzero(steps < 0) > np.count_nonzero(steps > 0) else 1
            at = _to_utc(local[::direction], zone)[::direction]
        else:
            # Sorted and distinct, no time steps back, so none depends on the rows around it.
            distinct, places = np.unique(local, return_inverse=True)
            at = np.maximum(_to_utc(distinct, zone), _to_utc(distinct + NS_PER_HOUR, zone) - NS_PER_HOUR)[places]
        offset = self.offset.copy()
        offset[rows] = local - at
        return self._replace(offset=offset, has_zone=self.has_zone | rows)


class CellTimes(NamedTuple):
    """What the cells of a column say."""

    times: WrittenTimes
    zone_names: pa.Array | None = None
    """The zone that each cell names, or "". None if `times` has all the zones that the cells state."""
    time_format: str = ""
    """The format that states the order of day and month, if that had to be inferred."""


def read_times(
    column: pa.ChunkedArray, clock: pa.ChunkedArray | None = None, *, time_format: str = "", order: str = ""
) -> CellTimes:
    """Read a column of times. Raises ArchiveError if the whole column is ambiguous or of another type.

    `clock` is a separate column with the time of day. `time_format` is in strptime codes, and `order` is the vendor's,
    such as `dmy`.
    """
    if clock is not None:
        days = pc.replace_substring_regex(_trimmed(column), r"[ T]00:00(:00(\.0+)?)?$", "")
        column = pc.binary_join_element_wise(days, _with_zeros(_trimmed(clock)), " ")
    if not is_spelled(column, time_format):
        return CellTimes(_typed(column))
    if not time_format and is_text(column.type) and (iso := _iso(column)):
        return iso

    text = _trimmed(column)
    told = "".join(re.findall("%([dmbBYy])", time_format)).lower().replace("b", "m")
    if time_format and not (sorted(told) == sorted("ymd") and _mostly_spelled(text, months=False)):
        parsed = pc.strptime(text, time_format, "s", error_is_null=True)
        return CellTimes(_typed(parsed if _CLOCK_CODES.search(time_format) else parsed.cast(pa.date32())))
    if mostly(text, r"^[2-5]\d{4}([.,]\d+)?$"):
        return _spreadsheet_days(text)
    cells = _spelled(_with_separators(text).fill_null("").combine_chunks(), told or order)

    # For dates such as 31012024, a format would be taken literally.
    return cells._replace(time_format="") if cells.time_format and not _mostly_spelled(text, months=False) else cells


def is_spelled(column: pa.ChunkedArray, time_format: str = "") -> bool:
    """Return whether a column spells out its times, as opposed to Unix times and Arrow's own types."""
    if not (is_text(column.type) or pa.types.is_integer(column.type) or pa.types.is_floating(column.type)):
        return False
    if time_format or not is_numeric(column):
        return True
    return mostly(column, rf"{_COMPACT}|^\d{{4,6}}(\.\d+)?$|{_COMPACT_YEAR_LAST}")


def has_dates(column: pa.ChunkedArray, *, months: bool = False) -> bool:
    """Return whether a column holds dates or times in a form that no number has. With `months`, `2024-01` counts."""
    if not is_text(column.type):
        return bool(pa.types.is_timestamp(column.type) or pa.types.is_date(column.type))
    return not is_numeric(column) and _mostly_spelled(column, months=months)


def has_compact_dates(column: pa.ChunkedArray) -> bool:
    """Return whether a column holds dates such as 20240131."""
    return mostly(column, _COMPACT)


def is_date(cell: str, *, months: bool = False) -> bool:
    """Return whether a cell spells a date or a time, or with `months` a longer period. Digits alone do not count."""
    spelling = None if cell.isdigit() else spelling_of(cell.strip())
    return spelling is not None and (months or not spelling.form.months)


def _mostly_spelled(column: pa.ChunkedArray, *, months: bool) -> bool:
    spellings = [spelling_of(cell) for cell in sample(column)]
    return 2 * sum(each is not None and (months or not each.form.months) for each in spellings) > len(spellings)


def _to_utc(local: Ints, zone: str) -> Ints:
    at: Ints = to_utc(pa.chunked_array([local], pa.int64()), zone).to_numpy()
    return at


def _trimmed(column: pa.ChunkedArray) -> pa.ChunkedArray:
    return pc.utf8_trim_whitespace(strings(column))


def _with_zeros(clock: pa.ChunkedArray) -> pa.ChunkedArray:
    """Restore the zeros of times of day such as `930` and `93000`. The longest shows whether there are seconds."""
    if not mostly(clock, r"^\d+$"):
        return clock
    longest = pc.max(pc.utf8_length(clock)).as_py()
    return pc.utf8_rpad(pc.utf8_lpad(clock, longest + longest % 2, "0"), 6, "0")


def _with_separators(text: pa.ChunkedArray) -> pa.ChunkedArray:
    """Separate the parts of dates in digits whose shape does not show where the year is."""
    if mostly(text, _COMPACT_YEAR_LAST) and not mostly(text, _COMPACT):  # India's exchanges write 31012024
        return pc.replace_substring_regex(text, _COMPACT_YEAR_LAST, r"\1/\2/\3")

    # Kenneth French's 192607 is a month, but MetaStock's 200107 is a day.
    are_months = mostly(text, _COMPACT_MONTH) and pc.all(pc.match_substring_regex(text, _COMPACT_MONTH)).as_py()
    if are_months and (len(pc.unique(text)) > MONTHS_PER_YEAR or not mostly(text, r"^\d\d(0[1-9]|1[0-2])")):
        return pc.replace_substring_regex(text, _COMPACT_MONTH, r"\1-\2")
    return text


def _typed(column: pa.ChunkedArray) -> WrittenTimes:
    """Read Unix times, or a column of Arrow's dates or timestamps."""
    at = times(column, "")
    is_read = at.is_valid().to_numpy()
    utc = at.fill_null(0).to_numpy()
    zone = getattr(column.type, "tz", None)
    local = utc if zone in (None, "UTC") else times(pc.local_timestamp(column), "").fill_null(0).to_numpy()
    length = np.full(len(at), NS_PER_DAY * pa.types.is_date(column.type))
    has_zone = np.full(len(at), zone is not None or not pa.types.is_temporal(column.type))
    return WrittenTimes(local, is_read, length, local - utc, has_zone)


def _iso(text: pa.ChunkedArray) -> CellTimes | None:
    """Read ISO 8601 with Arrow's own parser, which is far faster. Return None unless all cells are alike."""
    if not mostly(text, _ISO):
        return None
    with suppress(pa.ArrowInvalid):
        if mostly(text, "Z$") and pc.all(pc.ends_with(text, "Z")).as_py():
            return CellTimes(_typed(text.cast(pa.timestamp("ns", "UTC"))))
        if mostly(text, r":\d\d[\d.]*[+-]"):
            cells = strings(text).cast(pa.binary())
            written = _typed(pc.binary_slice(cells, 0, -len("+00:00")).cast(pa.string()).cast(pa.timestamp("ns")))
            offsets = pc.binary_slice(cells, -len("+00:00"), 2**30).cast(pa.string()).fill_null("").combine_chunks()
            is_alike = all(re.fullmatch(r"([+-]\d\d:\d\d)?", each) for each in pc.unique(offsets).to_pylist())
            return CellTimes(written, offsets) if is_alike else None
        written = _typed(text.cast(pa.timestamp("ns")))
        is_day = pc.binary_length(text).fill_null(0).to_numpy() == len("2024-01-31")
        return CellTimes(written._replace(length=is_day * NS_PER_DAY))
    return None


def _spreadsheet_days(text: pa.ChunkedArray) -> CellTimes:
    """Read a spreadsheet's numbers of days. Raises ArchiveError unless they skip weekends, as other numbers do not."""
    days = pc.if_else(pc.match_substring_regex(text, _SPREADSHEET_DAY), integers(text), None)
    dates = pc.subtract(days, _SPREADSHEET_1970).cast(pa.int32()).cast(pa.date32())
    weekdays = pc.day_of_week(dates.drop_null()).to_numpy()
    if mostly(text, _SPREADSHEET_DAY) and len(weekdays) >= SAMPLE and np.mean(weekdays >= SATURDAY) < 1 / 50:
        return CellTimes(_typed(dates))
    raise missing_column(  # 45299.59 may as well be seconds since midnight
        f"times such as {sample(text)[0]!r} may be a spreadsheet's numbers of days",
        "ts",
        "format their column as dates and save the file again, or name another with",
    )


def _spelled(text: pa.Array, told_order: str) -> CellTimes:
    """Read cells in any mix of spellings."""
    spellings, codes = _spellings(text)
    parts = _parts(text, spellings, codes)
    first, middle, last = (_numbers(parts[name]) for name in ("first", "middle", "last"))

    # The order of day and month is chosen once for all dates of a form.
    first_day = np.zeros(len(text), np.int64)
    length_days = np.zeros(len(text), np.int64)
    orders = set[str]()
    for form in dict.fromkeys(each.form for each in spellings if each):
        rows = np.array([each is not None and each.form == form for each in spellings])[codes]
        example = text[int(rows.argmax())].as_py()
        days, order = days_of((first[rows], middle[rows], last[rows]), form, told_order, example)
        first_day[rows] = days.first
        length_days[rows] = days.length
        orders.add(order)

    clock_ns, is_valid = _time_of_day(parts)
    is_read = (length_days > 0) & is_valid
    has_clock = pc.not_equal(parts["hour"], "").to_numpy(zero_copy_only=False)
    local = (first_day * NS_PER_DAY + clock_ns) * is_read
    length = length_days * NS_PER_DAY * ~has_clock
    written = WrittenTimes(local, is_read, length, np.zeros_like(local), np.zeros_like(is_read))
    has_zones = any(each and each.places.zone != ABSENT for each in spellings)
    time_format = FORMATS.get(orders.pop(), "") if len(orders) == 1 else ""
    return CellTimes(written, parts["zone"] if has_zones else None, time_format)


def _spellings(text: pa.Array) -> tuple[list[Spelling | None], Ints]:
    """Return the different spellings of a column without nulls, and the index of each cell's."""
    validity, offsets, data = text.buffers()
    zeroed = pa.py_buffer(bytes(data or b"").translate(ZEROED))
    shapes = pa.Array.from_buffers(text.type, len(text), [validity, offsets, zeroed], offset=text.offset)
    encoded = shapes.dictionary_encode()
    code_of: dict[Spelling | None, int] = {}
    codes = [code_of.setdefault(spelling_of(shape), len(code_of)) for shape in encoded.dictionary.to_pylist()]
    return list(code_of), np.array(codes, np.int64)[encoded.indices.to_numpy()]


def _parts(text: pa.Array, spellings: list[Spelling | None], codes: Ints) -> dict[str, pa.Array]:
    """Cut each cell into the fields of `Places`. A part that it lacks is empty."""
    by_spelling = np.argsort(codes, kind="stable")
    grouped = text.take(by_spelling)
    counts = np.bincount(codes).tolist()
    pieces: dict[str, list[pa.Array]] = {name: [] for name in Places._fields}
    start = 0
    for spelling, count in zip(spellings, counts, strict=True):
        cells = grouped.slice(start, count)
        start += count
        for name, span in (spelling.places if spelling else Places())._asdict().items():
            pieces[name].append(pa.repeat("", count) if span == ABSENT else pc.utf8_slice_codeunits(cells, *span))

    columns = {name: pa.chunked_array(each, pa.string()).combine_chunks() for name, each in pieces.items()}
    if len(spellings) <= 1:
        return columns
    original_order = np.argsort(by_spelling, kind="stable")
    return {name: column.take(original_order) for name, column in columns.items()}


def _numbers(part: pa.Array) -> Ints:
    """Convert a part that has few different values, in digits or as the name of a month. An absent one is 0."""
    encoded = part.dictionary_encode()
    values = [MONTHS.get(each.lower()) or int(each or 0) for each in encoded.dictionary.to_pylist()]
    return np.array(values, np.int64).take(np.asarray(encoded.indices, np.int64))


def _time_of_day(parts: dict[str, pa.Array]) -> tuple[Ints, Mask]:
    """Return the times since midnight in ns, and which of them a clock can show. Some write midnight as 24:00."""
    hour, minute, second = (_numbers(parts[name]) for name in ("hour", "minute", "second"))
    halves = parts["half"].dictionary_encode()
    for code, half in enumerate(halves.dictionary.to_pylist()):
        rows = (halves.indices.to_numpy() == code) & (hour <= 12) & bool(half)  # noqa: PLR2004
        hour[rows] = hour[rows] % 12 + 12 * half.lower().startswith(AFTERNOON)
    fraction = pc.utf8_rpad(parts["fraction"], 9, "0").cast(pa.int64()).to_numpy()
    is_valid = (hour <= 24) & (minute < 60) & (second <= 60)  # noqa: PLR2004
    return hour * NS_PER_HOUR + minute * NS_PER_MIN + second * NS_PER_S + fraction, is_valid
