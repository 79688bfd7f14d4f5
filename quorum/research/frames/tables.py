"""Reads the frames of pandas and Polars as Arrow tables, and their times as labels. Imports neither library."""

from collections.abc import Mapping
from itertools import accumulate
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from quorum.archive.column_checks import Mask
from quorum.importers.files.column_names import KNOWN, SYNONYMS, fields_among, plain
from quorum.importers.files.column_types import is_text
from quorum.importers.files.time_zones import times_in
from quorum.importers.files.written_times import WrittenTimes, has_dates, is_spelled
from quorum.market.frame import Ints
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import BookError
from quorum.strategies.columns.periods import times_of_index

_CLOSES = "close", "adj_close"


class Labels(NamedTuple):
    """The timestamps of a data frame's rows, in ns."""

    utc: Ints
    local: Ints
    """As their own clock shows them. Without a zone, that is UTC's."""
    has_zone: bool
    zone: str | None = None
    """The zone's name. Text with offsets has none."""

    @classmethod
    def of(cls, column: pa.ChunkedArray, written: WrittenTimes | None = None) -> Labels:
        """Read a column of times, or take the import's reading of it. A missing or unreadable time is 0."""
        written = written or times_in(column)
        zone = getattr(column.type, "tz", None)
        has_zone = bool(zone) or (is_spelled(column) and bool(written.has_zone.any()))
        return cls(written.local - written.offset, written.local, has_zone=has_zone, zone=zone)

    @property
    def are_dates(self) -> bool:
        """Whether all timestamps are local midnights, which is how data frames store plain dates."""
        return not (self.local % NS_PER_DAY).any()

    def at(self, rows: Ints | Mask) -> Labels:
        """Return the timestamps of the selected rows."""
        return self._replace(utc=self.utc[rows], local=self.local[rows])

    def in_zone(self, zone: str) -> Labels:
        """Return the same moments on the clock of another time zone."""
        return Labels.of(pa.chunked_array([self.utc], pa.timestamp("ns", zone)))

    def on_clock(self, zone: str) -> Labels:
        """Return the labels as times in a zone, unless they have their own or are dates, or `zone` is empty."""
        if not zone or self.has_zone or self.are_dates:
            return self
        is_read = self.local != 0
        zeros = np.zeros_like(self.local)
        zoned = WrittenTimes(self.local, is_read, zeros, zeros, np.zeros_like(is_read)).in_zone(zone, is_read)
        return Labels(self.local - zoned.offset, self.local, has_zone=True, zone=zone)

    def first(self) -> str:
        """Return the earliest timestamp, formatted as a data frame prints it."""
        at = np.datetime64(int(self.local.min()), "ns")
        return str(np.datetime_as_string(at, "D" if self.are_dates else "s")).replace("T", " ")


def is_pandas(given: object) -> bool:
    """Return whether an object is a pandas DataFrame or Series, without importing pandas."""
    return hasattr(given, "reset_index")


def table_of(frame: Any, name: str) -> pa.Table:
    """Convert a pandas, Polars or Arrow frame to an Arrow table, with any index among its columns.

    A pandas Series becomes the column `value`. Raises BookError, which calls the frame `name`, if it is empty or cannot
    be converted.
    """
    try:
        frame = frame.collect() if hasattr(type(frame), "collect") else frame
        table = _of_pandas(frame) if is_pandas(frame) else pa.table(frame)
    except TypeError, ValueError, pa.ArrowException:
        raise BookError(f"{name} must be a frame of pandas, Polars or Arrow, with one type in each column") from None
    if not len(table):
        raise BookError(f"{name} has no rows")
    names = table.column_names
    if len(set(names)) < len(names):
        raise BookError(f"{name} has two columns called {max(names, key=names.count)}; remove one")
    return pa.table([*map(_plain_column, table.columns)], names)


def _of_pandas(frame: Any) -> pa.Table:
    """Convert a frame. An unnamed level of its index is the time or, beside that, the symbol."""
    frame = frame.to_frame("value") if frame.ndim == 1 else frame
    names = [*map(str, frame.columns)]
    columns = [array_of(column) for _, column in frame.items()]
    for level in map(frame.index.get_level_values, range(frame.index.nlevels)):
        column = pa.array(times_of_index(level))
        if level.name is not None or not pa.types.is_integer(column.type):
            is_time = pa.types.is_temporal(column.type) or frame.index.nlevels == 1
            name = str(level.name or ("date" if is_time else "symbol"))
            is_taken = name in names and not has_dates(pa.chunked_array([columns[names.index(name)]]))
            if (is_taken or plain(name) in SYNONYMS["bars"]["symbol"]) and has_dates(pa.chunked_array([column])):
                name = "date"  # `read_csv` names the index after a row of the header, such as yfinance's `Ticker`
            if name not in names:
                names = [name, *names]
                columns = [column, *columns]
    return pa.table(columns, names)


def array_of(column: Any) -> pa.Array:
    """Convert a sequence to an array. A mix of booleans and numbers, as from `shift().fillna(0)`, becomes numbers."""
    try:
        return pa.array(column, from_pandas=True)
    except pa.ArrowInvalid, pa.ArrowTypeError:
        return pa.array(np.asarray(column, np.float64))


def _plain_column(column: pa.ChunkedArray) -> pa.ChunkedArray:
    if pa.types.is_dictionary(column.type):
        coded = column.combine_chunks()
        return _plain_column(pa.chunked_array([coded.dictionary])).take(coded.indices)
    return column.cast(pa.string()) if column.type in (pa.string_view(), pa.large_string()) else column


def fields_of(table: pa.Table) -> dict[str, str]:
    """Map each of `ts`, `observed_at`, `symbol` and `value` to the name of the table's column for it, if it has one."""
    names = {plain(name): name for name in table.column_names}
    found = {field: names[name] for field, name in fields_among("series", tuple(names)) if name}
    found.pop("symbol", None)  # KEY and T are also tickers, so types decide
    texts = {plain(x.name): x.name for x in table.schema if is_text(x.type) or plain(x.name) == "symbol"}
    if symbols := [texts[name] for name in SYNONYMS["bars"]["symbol"] if name in texts]:
        found["symbol"] = symbols[0]
    dated = [x.name for x in table.schema if pa.types.is_temporal(x.type) and x.name != found.get("observed_at")]
    if not dated and "ts" not in found:
        dated = [name for name in texts.values() if name not in found.values() and has_dates(table[name])]
    return found | {"ts": dated[0]} if dated and found.get("ts") not in dated else found


def bar_table(bars: Any) -> tuple[pa.Table, dict[str, Ints]]:
    """Return bars as one table and, if they came as a frame for each symbol, the rows of each. Raises BookError."""
    frames = _by_symbol(bars)
    if not frames:
        return table_of(bars, "bars"), {}
    tables = {str(symbol): _of_symbol(frame, str(symbol)) for symbol, frame in frames.items()}
    if len({each["ts"].type for each in tables.values()}) > 1:
        tables = _on_one_clock(tables)
    try:
        table = pa.concat_tables(tables.values(), promote_options="permissive")
    except pa.ArrowException as error:
        raise BookError(f"bars: the frames have different types in one column ({error}); convert it") from None
    ends = accumulate(map(len, tables.values()))
    return table, {symbol: np.arange(end - len(tables[symbol]), end) for symbol, end in zip(tables, ends, strict=True)}


def column_labels(bars: Any) -> dict[str, str]:
    """Return the user's original spelling of the column names, such as `Close`, that `bar_table` has put
    in lower case.
    """
    labels = (label for frame in _by_symbol(bars).values() for label in getattr(frame, "columns", ()))
    return {label.lower(): label for label in labels if isinstance(label, str)}


def _by_symbol(bars: Any) -> Mapping[object, Any]:
    """Return the frames in a dict of them or in yfinance's two levels of columns, or a series under its name."""
    if isinstance(bars, Mapping):
        return bars if all(is_pandas(each) or hasattr(each, "columns") for each in bars.values()) else {}
    if not is_pandas(bars):
        return {}
    if bars.ndim == 1:
        is_named = isinstance(bars.name, str) and (bars.name.isupper() or plain(bars.name) not in KNOWN)
        return {bars.name: bars} if is_named and bars.index.nlevels == 1 else {}
    if bars.columns.nlevels == 1:
        names = set(map(str, bars.columns))
        are_symbols = all(len(each) == 1 for each in names) and names >= set("abc") and not names >= set("ohlc")
        return dict(bars.items()) if are_symbols else {}  # an import would take `c` for the close
    return _of_two_levels(bars)


def _of_two_levels(bars: Any) -> dict[object, Any]:
    """Return a frame for each symbol of a download from yfinance."""
    # A column that was added under one name, as by `bars["signal"] = ...`, belongs to every symbol.
    is_shared = bars.columns.get_level_values(-1) == ""
    shared = {str(label[0]): column.array for label, column in bars.loc[:, is_shared].items()}
    own = bars.loc[:, ~is_shared]

    columns = own.columns
    levels = [n for n in range(columns.nlevels) if not any(plain(str(each)) in _CLOSES for each in columns.unique(n))]
    if len(levels) != 1:
        raise BookError("bars: two levels of columns must be the symbols, and fields with a `Close`, as in yfinance")
    (level,) = levels
    return {symbol: own.xs(symbol, axis=1, level=level).assign(**shared) for symbol in columns.unique(level)}


def _of_symbol(frame: Any, symbol: str) -> pa.Table:
    """Return one symbol's bars under the names of columns that all symbols share."""
    inner = _by_symbol(frame)
    if len(inner) == 1:  # yfinance has two levels even for one ticker
        (frame,) = inner.values()
    table = table_of(frame, f"bars[{symbol!r}]")
    if "ts" not in (fields := fields_of(table)):
        raise BookError(f"bars[{symbol!r}] has no times; give it an index of times, or a column `date`")
    table = table.drop_columns(fields.get("symbol", [])).rename_columns({fields["ts"]: "ts"})
    names = [name.lower() for name in table.column_names]
    if len(set(names) - {"ts"}) == 1:
        names = [name if name == "ts" else "close" for name in names]
    return table.rename_columns(names).append_column("symbol", pa.repeat(symbol, len(table)))


def _on_one_clock(tables: Mapping[str, pa.Table]) -> dict[str, pa.Table]:
    """Return each symbol's bars under their local dates, their times in UTC, or their times without a zone.

    Raises BookError if only some times of day have a zone, because the order of the bars depends on that of the others.
    """
    labels = {symbol: Labels.of(table["ts"]) for symbol, table in tables.items()}
    timed = {each.has_zone: symbol for symbol, each in labels.items() if not each.are_dates}
    if len(timed) > 1:
        raise BookError(f"bars[{timed[False]!r}] has no time zone, but bars[{timed[True]!r}] has one; give both a zone")
    changed = {}
    for symbol, own in labels.items():
        at, zone = (own.utc, "UTC") if own.has_zone and not own.are_dates else (own.local, None)
        times = pa.array(at, pa.timestamp("ns", zone), mask=at == 0)
        changed[symbol] = tables[symbol].drop_columns("ts").append_column("ts", times)
    return changed
