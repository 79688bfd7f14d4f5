"""Reads a signal, weights or a series of any shape as numbers, each with its label and its instrument."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from quorum.archive.column_checks import Mask
from quorum.market.frame import EVERY_INSTRUMENT, Floats, Ints
from quorum.research.frames.tables import Labels, array_of, fields_of, is_pandas, table_of
from quorum.schemas.book.instrument_names import Names
from quorum.schemas.errors import BookError
from quorum.strategies.columns.periods import ends_by_frequency

MAX_NAMED = 8
UNTRADED = -2
"""In place of an instrument: the row of a long frame has no valid prices, or its symbol is not in the book."""


class Cells(NamedTuple):
    """The values of a user's signal or series, each with its timestamp and instrument.

    The timestamps share a time zone.
    """

    labels: Labels
    places: Ints
    """Of each number's instrument in the book, or EVERY_INSTRUMENT."""
    values: Floats
    known_at: Labels | None = None
    are_ends: bool | None = None
    """Whether the labels end their periods, if pandas has recorded their frequency."""

    def refuse(self, is_wrong: Mask, sentence: str) -> None:
        """Raise BookError with `sentence` if `is_wrong` marks any value. Their earliest timestamp replaces `LABEL`."""
        if is_wrong.any():
            raise BookError(sentence.replace("LABEL", self.labels.at(is_wrong).first()))


class CellReader(NamedTuple):
    """Reads a user's signal, weights or series against the bars. A column without timestamps gets those of the bars."""

    bars: Any
    table: pa.Table
    parts: Mapping[str, Ints]
    labels: Labels
    places: Ints
    names: Names
    clock: str
    """The zone of times without one, as the bars have shown it; empty for UTC."""

    def cells(self, given: Any, name: str) -> list[Cells]:
        """Read a user's signal, weights or series, of any supported shape, as values with timestamps and instruments.

        Raises BookError, which calls the argument `name`, if it is unreadable, has an infinite value, or is all NaN.
        """
        if isinstance(given, Mapping) and given and not given.keys() & {"date", "time"}:
            found = [
                cells._replace(places=np.full(len(cells.values), self.names.place(symbol, name)))
                for symbol, own in given.items()
                for cells in self._cells(own, f"{name}[{symbol!r}]", str(symbol))
            ]
        else:
            found = list(self._cells(given, name))
        found = [each._replace(values=np.where(each.places == UNTRADED, np.nan, each.values)) for each in found]
        for cells in found:
            cells.refuse(np.isinf(cells.values), f"{name} is infinite at LABEL; give a number, or NaN")
        if all(np.isnan(cells.values).all() for cells in found):
            raise BookError(f"{name} has only NaN; check how it was computed")
        return found

    def _cells(self, given: Any, name: str, symbol: str = "") -> Iterator[Cells]:
        if isinstance(given, str):
            if not (found := [each for each in (given, given.lower()) if each in self.table.column_names]):
                raise BookError(f"{name} must be a column of numbers, or the name of one in bars, not {given!r}")
            rows = self.parts.get(symbol, np.arange(len(self.table)))
            yield Cells(self.labels.at(rows), self.places[rows], _numbers(self.table[found[0]], name)[rows])
        elif is_pandas(given) and given.ndim == 1 and self._has_index_of(given):
            yield Cells(self.labels, self.places, _numbers(given, name))
        elif is_pandas(given) or isinstance(given, Mapping) or hasattr(type(given), "columns"):
            yield from self._of_frame(given, name, symbol)
        elif (symbol and np.isscalar(given)) or getattr(given, "ndim", 1) > 1:
            raise BookError(f"{name} has no times; pass a frame with a row for each time and a column for each symbol")
        else:
            values = _numbers(given, name)
            yield Cells(*self._of_rows(given, name, symbol), values)

    def _has_index_of(self, column: Any) -> bool:
        """Return whether a column is one of the bars' frame, whose index may repeat a time for each symbol."""
        return is_pandas(self.bars) and not self.parts and bool(column.index.equals(self.bars.index))

    def _of_frame(self, frame: Any, name: str, symbol: str) -> Iterator[Cells]:
        table = table_of(frame, name)
        fields = fields_of(table)
        timed = [field for field in ("ts", "observed_at") if field in fields]
        dated = {field: _labels(table[fields[field]], name).on_clock(self.clock) for field in timed}
        if dated:
            labels = next(iter(dated.values()))
            places = np.full(len(table), EVERY_INSTRUMENT)
        else:
            labels, places = self._of_rows(frame, name, symbol)
        if "symbol" in fields:
            coded = table[fields["symbol"]].combine_chunks().dictionary_encode(null_encoding="encode")
            places = np.array([self.names.place(each, name) for each in coded.dictionary.to_pylist()])[coded.indices]
        columns = (
            [fields["value"]] if "value" in fields else [x for x in table.column_names if x not in fields.values()]
        )
        if not columns or (columns[1:] and (symbol or "symbol" in fields)):
            raise BookError(f"{name} needs one column of numbers beside its times; call that `value`")
        are_ends = ends_by_frequency(frame.index) if is_pandas(frame) else None
        for column in columns:
            is_ticker = column.isupper() and name in ("signal", "weights") and self.names.symbols[1:]
            if columns[1:] or is_ticker or self.names.find(column) is not None:
                places = np.full(len(table), self.names.place(column, name))
            yield Cells(labels, places, _numbers(table[column], name), dated.get("observed_at"), are_ends)

    def _of_rows(self, given: Any, name: str, symbol: str) -> tuple[Labels, Ints]:
        """Return the labels and places of numbers without times: by their index if they have one, else in order."""
        bars = self.bars
        rows = np.arange(len(self.table))
        places = self.places
        if symbol in self.parts:
            bars = bars.get(symbol) if isinstance(bars, Mapping) else bars
            rows = self.parts[symbol]
        elif self.parts:
            rows, *others = self.parts.values()
            places = np.full_like(places, EVERY_INSTRUMENT)
            if not all(np.array_equal(self.labels.utc[rows], self.labels.utc[each]) for each in others):
                raise BookError(f"{name} has no times, and the frames of bars differ in theirs; give it times")
        if is_pandas(given) and is_pandas(bars) and not given.index.equals(bars.index):
            found = bars.index.get_indexer(given.index) if bars.index.is_unique else np.array([-1])
            if (found < 0).any():
                label = given.index[found.argmin()]
                raise BookError(f"{name}: the label {label} names no single row of bars; give it the index of bars")
            rows = rows[found]
        elif len(given) != len(rows):
            raise BookError(
                f"{name} has {len(given):,} numbers and no times; give it times, or a number or NaN for each of the"
                f" {len(rows):,} rows of bars"
            )
        return self.labels.at(rows), places[rows]


def _labels(column: pa.ChunkedArray, name: str) -> Labels:
    labels = Labels.of(column)
    for row in np.flatnonzero(labels.utc == 0):
        raise BookError(f"{name}: the label {column[row].as_py()} in row {row + 1:,} is no time; convert or remove it")
    return labels


def _numbers(given: Any, name: str) -> Floats:
    try:
        is_arrow = hasattr(given, "__arrow_c_stream__") and not is_pandas(given)
        column = pa.chunked_array(given if is_arrow else [array_of(given)])
        values: Floats = column.cast(pa.float64(), safe=False).to_numpy()
    except TypeError, ValueError, pa.ArrowException:
        raise BookError(f"{name} must be a column of numbers, or the name of one in bars") from None
    return values
