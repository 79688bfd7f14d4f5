"""Market events as columns, and their total order: (observed_at, rank, instrument, number, kind or interval).

Sources read rows, the merge sorts them, and a frame is a slice of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeVar

import numpy as np

from quorum.agents.frame import BAR, TRADE, Floats, Frame, Ints
from quorum.connectors.archive.columns import Mask
from quorum.schemas.base import NS_PER_S
from quorum.schemas.fields import MAX_INSTRUMENTS

TICK_RANK, BAR_RANK = 3, 4
"""Ranks of events with the same time: ticks come before bars. Trades and quotes share a rank."""
IntOrInts = TypeVar("IntOrInts", int, Ints)


@dataclass(frozen=True, slots=True)
class Rows:
    """Columns of equal length, as in `agents.frame.Frame`. Rows of one source are sorted by `observed_at`."""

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

    def __len__(self) -> int:
        """Return the number of rows."""
        return len(self.kind)

    def at(self, which: slice | Ints | Mask) -> Rows:
        """Return the selected rows: a view for an ascending slice, or a copy for an index array or a mask."""
        return Rows(
            self.kind[which],
            self.instrument[which],
            self.number[which],
            self.occurred_at[which],
            self.observed_at[which],
            self.values[which],
            self.run if isinstance(which, slice) else -1,
        )

    def copy(self) -> Rows:
        """Return a copy of the rows that shares no memory with them."""
        return Rows(
            self.kind.copy(),
            self.instrument.copy(),
            self.number.copy(),
            self.occurred_at.copy(),
            self.observed_at.copy(),
            self.values.copy(),
            self.run,
        )

    def frame(self, instruments: tuple[str, ...]) -> Frame:
        """Return the rows as a frame; they must be in the total order."""
        return Frame(
            instruments,
            self.kind,
            self.instrument,
            self.number,
            self.occurred_at,
            self.observed_at,
            self.values,
        )


def concat(parts: Sequence[Rows]) -> Rows:
    """Join rows end to end. `parts` must not be empty."""
    if len(parts) == 1:
        return parts[0]
    return Rows(
        np.concatenate([rows.kind for rows in parts]),
        np.concatenate([rows.instrument for rows in parts]),
        np.concatenate([rows.number for rows in parts]),
        np.concatenate([rows.occurred_at for rows in parts]),
        np.concatenate([rows.observed_at for rows in parts]),
        np.concatenate([rows.values for rows in parts]),
    )


def in_order(rows: Rows) -> Rows:
    """Return the rows in the total order, without a copy if they are sorted already.

    A stable sort by time is enough if all times are distinct or ties are already in order. It is ten times as fast as
    the sort by all keys.
    """
    if rows.run >= 0:
        return rows
    steps = np.diff(rows.observed_at)
    if (steps < 0).any():
        rows = rows.at(np.argsort(rows.observed_at, kind="stable"))
        steps = np.diff(rows.observed_at)
    ties = np.flatnonzero(steps == 0)
    if len(ties) and not _ties_in_order(rows, ties):
        place, detail = _place(rows), _detail(rows)
        rows = rows.at(np.lexsort((detail, rows.number, place, rows.observed_at)))
    return rows


def series(rows: Rows) -> Ints:
    """Return the series of each row. Rows with the same series and number have the same id."""
    interval_ns = np.where(rows.kind == BAR, rows.values[:, 5], 0.0).astype(np.int64)
    return series_code(rows.kind, rows.instrument, interval_ns)


def series_code(kind: IntOrInts, instrument: IntOrInts, interval_ns: IntOrInts) -> IntOrInts:
    """Return the code of a series, or of each of many. `interval_ns` is the length of a bar, and 0 for other kinds."""
    return (interval_ns // NS_PER_S * MAX_INSTRUMENTS + instrument) * 4 + kind


def _ties_in_order(rows: Rows, ties: Ints) -> bool:
    """Return whether each row of `ties` is correctly placed before the next one, which has the same time."""
    ordered = np.zeros(len(ties), np.bool_)
    equal = ~ordered
    for key in (_place(rows), rows.number, _detail(rows)):
        step = key[ties + 1] - key[ties]
        ordered |= equal & (step > 0)
        equal &= step == 0
    return bool((ordered | equal).all())


def _place(rows: Rows) -> Ints:
    rank = np.where(rows.kind == BAR, BAR_RANK, TICK_RANK)
    places: Ints = rank * MAX_INSTRUMENTS + rows.instrument
    return places


def _detail(rows: Rows) -> Ints:
    """Return the last sort key, for rows with the same number: trades before quotes, short bars before long ones."""
    details: Ints = np.where(rows.kind == BAR, rows.values[:, 5].astype(np.int64), rows.kind - TRADE)
    return details
