"""Reads files of market data into validated rows, with an instrument's index instead of its key.

The first row that breaks a rule raises an error that names the file, the row (counted from 1), the field and the value.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from quorum.archive.column_checks import Mask, bad_depth, bad_spreads, faults, spreads_of
from quorum.archive.layout import DEPTH, OPTIONAL_LISTS, SPREADS, joined
from quorum.archive.reader.files import WHOLE_BYTES, SourceFile, can_skip, metadata, parts
from quorum.archive.reader.row_groups import FOOTER_BYTES, RowFilter, RowRange, in_batches
from quorum.archive.reader.rows import Rows, constant, series_code
from quorum.connectors.store.cache import SMALL_BYTES
from quorum.market.frame import BAR, QUOTE, TRADE, WIDTH, Floats, Ints, index_of
from quorum.schemas.currencies import may_be_negative
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import BAD_DEPTH, BAD_SPREADS

_KINDS = {"bars": BAR, "trades": TRADE, "quotes": QUOTE}
_VALUES = {
    "bars": ("open", "high", "low", "close", "volume", "interval_ns"),
    "trades": ("price", "size", "side"),
    "quotes": ("bid", "ask", "bid_size", "ask_size"),
}
Numbers = npt.NDArray[Any]
Columns = dict[str, Numbers]
_BLOCK_ROWS = 8_192


@dataclass(frozen=True)
class _Piece:
    """Rows of one file, in file order."""

    file: SourceFile
    table: pa.Table
    instrument: Ints | int
    """Index of each row's instrument, or one index for all rows."""
    row: int
    """Position in the file of the first row that was read, from 0."""
    selected: Ints | None = None
    """Indices of the rows that were kept, among those that were read; None if all were."""

    def __len__(self) -> int:
        return int(self.table.num_rows)


@dataclass(frozen=True)
class RowReader:
    """Reads the rows of a book's instruments that match `row_filter`."""

    instruments: tuple[str, ...]
    row_filter: RowFilter

    def rows(self, files: Sequence[SourceFile], read_rows: int) -> Iterator[Rows]:
        """Yield the rows of consecutive files of one kind, about `read_rows` at a time.

        Small files are converted and checked together, because a call costs far more than a row. Raises ArchiveError at
        the first invalid row.
        """
        last_at = 0
        _, start_ns, end_ns = self.row_filter
        for pieces in in_batches((piece for file in files for piece in self._pieces(file, read_rows)), len, read_rows):
            rows = _checked(pieces, last_at, self.instruments)
            last_at = rows.observed_at.item(-1)
            yield rows.at(slice(*rows.observed_at.searchsorted((start_ns, end_ns))))

    def _pieces(self, file: SourceFile, read_rows: int) -> Iterator[_Piece]:
        for row, table in self._parts(file, read_rows):
            instrument = self._instrument(table["key"])
            piece = _Piece(file, table.remove_column(0), instrument, row)
            if not isinstance(instrument, int) and (instrument < 0).any():
                selected = np.flatnonzero(instrument >= 0)
                piece = _Piece(file, piece.table.take(selected), instrument[selected], row, selected)
            if len(piece) and not (isinstance(instrument, int) and instrument < 0):
                yield piece

    def _parts(self, file: SourceFile, read_rows: int) -> Iterator[RowRange]:
        """Read a file, unless its statistics rule it out. Its footer is read only once."""
        size = file.size
        data = file.content() if size <= SMALL_BYTES else None
        known = metadata(file, data) if size > FOOTER_BYTES and file.form == "parquet" else None
        if can_skip(file, self.row_filter, known):
            return
        if data is None and size <= WHOLE_BYTES:
            data = file.content()
        yield from parts(file, data, self.row_filter, known, read_rows)

    def _instrument(self, key: pa.ChunkedArray) -> Ints | int:
        """Return each row's index in `instruments`, -1 for others, or a single number if all rows have the same key."""
        names = key.chunk(0) if key.num_chunks == 1 else key.combine_chunks()  # which would copy even one
        if not pa.types.is_dictionary(names.type):
            names = names.dictionary_encode()
        index = index_of(self.instruments)
        places = [index.get(name, -1) for name in names.dictionary.to_pylist()]
        if len(places) == 1:
            return places[0]
        found: Ints = np.array(places, np.int64)[names.indices.to_numpy()]
        return found


def _checked(pieces: Sequence[_Piece], last_at: int, instruments: Sequence[str]) -> Rows:
    """Join pieces of one kind, and validate their values, their order and the time spans of their folders."""
    kind = pieces[0].file.kind
    table = joined([piece.table for piece in pieces])
    columns: Columns = {name: _to_numpy(table[name]) for name in table.column_names if name not in OPTIONAL_LISTS}

    def signed() -> Mask:
        allowed = np.array([may_be_negative(name) for name in instruments])
        return np.concatenate([np.broadcast_to(allowed[piece.instrument], len(piece)) for piece in pieces])

    for rule, broken in faults(kind, columns, signed):
        raise _bad_row(pieces, int(np.argmax(broken)), rule.field, columns[rule.field], rule.reason)
    if DEPTH.name in table.column_names:
        if (broken := bad_depth(table)).any():
            raise _bad_row(pieces, int(np.argmax(broken)), "the depth behind bid", columns["bid"], BAD_DEPTH)
        depths = table[DEPTH.name].to_numpy()
        columns[DEPTH.name] = np.array([b"" if each is None else each.tobytes() for each in depths], object)
    if SPREADS.name in table.column_names and table[SPREADS.name].null_count < len(table):
        columns[SPREADS.name] = spreads_of(table)
        if (broken := bad_spreads(columns[SPREADS.name])).any():
            raise _bad_row(pieces, int(np.argmax(broken)), "spreads at close", columns["close"], BAD_SPREADS)
    times = columns["observed_at"]
    starts = np.cumsum([0, *(len(piece) for piece in pieces)])
    first = times[starts[:-1]]
    last = times[starts[1:] - 1]
    is_early = first < [piece.file.lo for piece in pieces]
    is_late = last >= [piece.file.hi for piece in pieces]
    if (is_early | is_late).any():
        piece = int(np.argmax(is_early | is_late))
        row = int(starts[piece]) if is_early[piece] else int(starts[piece + 1]) - 1
        raise _bad_row(pieces, row, "observed_at", times, "is outside the time span of its folder")
    is_unsorted = times[1:] < times[:-1]
    if times[0] < last_at or is_unsorted.any():
        row = 0 if times[0] < last_at else int(np.argmax(is_unsorted)) + 1
        raise _bad_row(pieces, row, "observed_at", times, "is earlier than in the row above")
    return _rows(kind, pieces, columns)


def _to_numpy(column: pa.ChunkedArray) -> Numbers:
    """Return a numeric column without nulls as a writable array, without a copy if possible."""
    found: Numbers = column.to_numpy()
    if found.flags.writeable:
        return found
    buffer = column.chunk(0).buffers()[1]
    if not buffer.is_mutable:
        return found.copy()
    return np.frombuffer(buffer, found.dtype, len(found), column.chunk(0).offset * found.itemsize)


def _rows(kind: str, pieces: Sequence[_Piece], columns: Columns) -> Rows:
    """Arrange validated columns in the layout of a frame, and note whether they are a run; see `Rows.run`."""
    number = columns["number"]
    code = _KINDS[kind]
    one = pieces[0].instrument
    run = -1
    # Arrow's allocator reuses memory pages. New pages would be zeroed first, which takes longer than filling them.
    values = np.frombuffer(pa.allocate_buffer(len(number) * WIDTH * 8)).reshape(-1, WIDTH)
    _interleave(values, [columns[name] for name in _VALUES[kind]])
    if isinstance(one, int) and all(isinstance(each.instrument, int) and each.instrument == one for each in pieces):
        instrument = constant(one, len(number))
        interval_ns = int(values[0, 5])
        if (code != BAR or (values[:, 5] == interval_ns).all()) and (number[1:] > number[:-1]).all():
            run = series_code(code, one, interval_ns)
    else:
        instrument = np.concatenate([np.broadcast_to(each.instrument, len(each)) for each in pieces])
    occurred_at = columns["occurred_at"]
    observed_at = columns["observed_at"]
    optional = columns.get(DEPTH.name), columns.get(SPREADS.name)
    return Rows(constant(code, len(number)), instrument, number, occurred_at, observed_at, values, run, *optional)


def _interleave(values: Floats, columns: Sequence[Numbers]) -> None:
    """Write columns side by side, with 0 for missing ones, in blocks that stay in the processor's cache."""
    for lo in range(0, len(values), _BLOCK_ROWS):
        rows = slice(lo, lo + _BLOCK_ROWS)
        for place in range(WIDTH):
            values[rows, place] = columns[place][rows] if place < len(columns) else 0.0


def _bad_row(pieces: Sequence[_Piece], row: int, field: str, column: Numbers, reason: str) -> ArchiveError:
    value = column[row]
    for piece in pieces:
        if row < len(piece):
            break
        row -= len(piece)
    row = piece.row + (row if piece.selected is None else int(piece.selected[row]))
    return ArchiveError(
        f"{piece.file.place}: row {row + 1:,}: {field} {value} {reason};"
        " import the source with `quorum import`, which drops and reports such rows"
    )
