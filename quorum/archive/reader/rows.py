"""Market events as columns, and their total order.

Rows are ordered by `observed_at`, ticks before bars, instrument, the length of a bar, number and kind.
Sources read rows, the merge sorts them, and a frame is a slice of them.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

import numpy as np

from quorum.market.frame import BAR, Depths, Floats, Ints, joined_depth, joined_spreads
from quorum.schemas.base import NS_PER_S
from quorum.schemas.fields import MAX_INSTRUMENTS


@dataclass(frozen=True, slots=True)
class Rows:
    """Columns of equal length, as in `market.frame.Frame`. Rows of one source are sorted by `observed_at`."""

    kind: Ints
    instrument: Ints
    number: Ints
    occurred_at: Ints
    observed_at: Ints
    values: Floats
    run: int = -1
    """Series of all rows, if they belong to one and their numbers strictly increase: such rows are in the total order
    and have no duplicates. -1 if unknown.
    """
    depth: Depths | None = None
    spreads: Floats | None = None

    def __len__(self) -> int:
        """Return the number of rows."""
        return len(self.kind)

    @property
    def columns(self) -> tuple[Any, ...]:
        """The arrays, in the order of the fields."""
        return self.kind, self.instrument, self.number, self.occurred_at, self.observed_at, self.values

    def of(self, instrument: Ints) -> Rows:
        """Return a copy of these rows in which the column of instrument indices is replaced by `instrument`."""
        return replace(self, instrument=instrument, run=-1)

    def at(self, which: slice | Ints) -> Rows:
        """Return the selected rows: a view for an ascending slice, or a copy for an index array."""
        if isinstance(which, slice):
            fields: list[Any] = [*(column[which] for column in self.columns), self.run]
        else:
            fields = [*(column.take(which, axis=0) for column in self.columns), -1]
        fields.append(None if self.depth is None else self.depth[which])
        fields.append(None if self.spreads is None else self.spreads[which])
        return Rows(*fields)


def concat(parts: Sequence[Rows]) -> Rows:
    """Join rows end to end. `parts` must not be empty."""
    if len(parts) == 1:
        return parts[0]
    arrays: list[Any] = [np.concatenate(column) for column in zip(*(rows.columns for rows in parts), strict=True)]
    arrays += -1, joined_depth([(rows.depth, len(rows)) for rows in parts])
    arrays.append(joined_spreads([(rows.spreads, len(rows)) for rows in parts]))
    return Rows(*arrays)


def pop_before(parts: list[Rows], bound: int) -> list[Rows]:
    """Remove the rows observed before `bound`, in ns, from the sorted batches in `parts`, and return them."""
    cuts = [(rows, int(rows.observed_at.searchsorted(bound))) for rows in parts]
    parts[:] = [rows.at(slice(cut, None)) for rows, cut in cuts if cut < len(rows)]
    return [rows.at(slice(cut)) for rows, cut in cuts if cut]


def constant(value: int, rows: int) -> Ints:
    """Return a column that repeats one value. It is a slice of a shared array, which stays in the CPU cache."""
    return _repeated(value, 1 << (rows - 1).bit_length())[:rows]


@lru_cache(16)
def _repeated(value: int, rows: int) -> Ints:
    return np.full(rows, value, np.int64)


def in_order(rows: Rows) -> Rows:
    """Return the rows in replay order: by `observed_at`, with fixed rules for ties. Sorted rows are not copied.

    A stable sort by time is enough if all times are distinct or ties are already in order. It is ten times as fast as
    the sort by all keys.
    """
    if rows.run >= 0:
        return rows
    if (rows.observed_at[1:] < rows.observed_at[:-1]).any():
        rows = rows.at(np.argsort(rows.observed_at, kind="stable"))
    return rows if _is_in_order(rows) else rows.at(np.lexsort([*_keys(rows)][::-1]))


def series(rows: Rows) -> Ints:
    """Return a code for each row's stream: its instrument, kind and bar length.

    Code and number together identify an event.
    """
    interval_ns = np.where(rows.kind == BAR, rows.values[:, 5], 0.0).astype(np.int64)
    return series_code(rows.kind, rows.instrument, interval_ns)


def series_code[IntOrInts: (int, Ints)](kind: IntOrInts, instrument: IntOrInts, interval_ns: IntOrInts) -> IntOrInts:
    """Encode an instrument, a kind of market data and a bar length as one integer, or many as an array.

    `interval_ns` is 0 for trades and quotes.
    """
    return (interval_ns // NS_PER_S * MAX_INSTRUMENTS + instrument) * 4 + kind


def _keys(rows: Rows) -> Iterator[Ints]:
    """Yield the sort keys. A long bar follows its last part. With the same number, trades precede quotes."""
    yield rows.observed_at
    is_bar = rows.kind == BAR
    yield is_bar * MAX_INSTRUMENTS + rows.instrument
    yield np.where(is_bar, rows.values[:, 5], 0.0).astype(np.int64)
    yield rows.number
    yield rows.kind


def _is_in_order(rows: Rows) -> bool:
    is_tied = np.ones(len(rows), np.bool_)[1:]
    for key in _keys(rows):
        if (is_tied & (key[1:] < key[:-1])).any():
            return False
        is_tied &= key[1:] == key[:-1]
        if not is_tied.any():
            break
    return True
