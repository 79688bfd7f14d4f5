"""Coverage of an archive over time: rows per hour for each instrument and kind, and shares of longer cells."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from quorum.archive.column_checks import Floats, Ints
from quorum.archive.importers.raw_tables import Progress
from quorum.archive.importers.report import printable
from quorum.archive.listing import Series, archive_files, read_series
from quorum.connectors.store.protocol import Store
from quorum.schemas.base import NS_PER_HOUR, NS_PER_S

CELL_HOURS = (1, 2, 4, 6, 12, 24, 48, 96, 168, 336, 672, 1344, 2688)
"""Possible lengths of a map's cells."""


class Covered(NamedTuple):
    """Coverage of one instrument and kind, and for bars of one length."""

    key: str
    kind: str
    interval_ns: int
    """Length of bars; 0 for other kinds."""
    hours: Ints
    """Hours since 1970 that have rows, in ascending order. Bars count by their opening time, others by `observed_at`.
    """
    rows: Ints
    """Number of rows in each of these hours. If several sources have the same hour, the highest number counts."""


class Cells(NamedTuple):
    """Time divided into cells of equal length."""

    first: int
    """Start of the first cell, in hours since 1970."""
    hours: int
    """Length of each cell."""
    size: int
    """Number of cells."""

    @property
    def length(self) -> str:
        """Length of a cell in words: `1 hour`, `2 days`."""
        amount, unit = (self.hours // 24, "day") if self.hours % 24 == 0 else (self.hours, "hour")
        return f"{amount} {unit}{'s' * (amount > 1)}"

    def starts(self) -> npt.NDArray[np.datetime64]:
        """Return the start of each cell."""
        return (self.first + self.hours * np.arange(self.size)).astype("datetime64[h]")


def series_name(key: str, kind: str, interval_ns: int) -> str:
    """Return the display name of a series: `BTC/USDT@binance bars 1m`."""
    seconds = interval_ns // NS_PER_S
    units = ((86_400, "d"), (3_600, "h"), (60, "m"), (1, "s"))
    length = next((f" {seconds // each}{unit}" for each, unit in units if seconds and seconds % each == 0), "")
    return f"{printable(key)} {kind}{length}"


def coverage(store: Store, progress: Progress = lambda _: None) -> list[Covered]:
    """Count the rows of all files. Raises ArchiveError if there is no archive, or if a file cannot be read."""
    counts: dict[Series, Counter[int]] = defaultdict(Counter)
    for (kind, _), files in groupby(archive_files(store), key=lambda file: (file.kind, file.source)):
        of_source: dict[Series, Counter[int]] = defaultdict(Counter)
        time = "number" if kind == "bars" else "observed_at"
        for file in files:
            for series, table in read_series(store, file, [time]):
                hours, rows = np.unique(table[time].to_numpy() // NS_PER_HOUR, return_counts=True)
                of_source[series].update(dict(zip(hours.tolist(), rows.tolist(), strict=True)))
            progress(file.size)
        for series, found in of_source.items():
            for hour, count in found.items():
                counts[series][hour] = max(count, counts[series][hour])
    return [
        Covered(*series, *(np.array(column, np.int64) for column in zip(*sorted(found.items()), strict=True)))
        for series, found in sorted(counts.items())
    ]


def cells(found: Sequence[Covered], max_cells: int, min_hours: int = 1) -> Cells:
    """Divide the covered time into at most `max_cells` cells, as short as possible, but no shorter than a bar."""
    first = min(int(each.hours[0]) for each in found)
    last = max(int(each.hours[-1]) for each in found)
    longest_bar = max(each.interval_ns for each in found) // NS_PER_HOUR
    for hours in CELL_HOURS:
        start = first // hours * hours
        if hours >= max(min_hours, longest_bar) and (last - start) // hours + 1 <= max_cells:
            return Cells(start, hours, (last - start) // hours + 1)
    hours = -(-(last - first + 1) // max_cells)
    return Cells(first, hours, (last - first) // hours + 1)


def rows_in(covered: Covered, into: Cells) -> Ints:
    """Return the number of rows in each cell."""
    return np.bincount((covered.hours - into.first) // into.hours, covered.rows, into.size).astype(np.int64)


def shares(covered: Covered, into: Cells) -> Floats:
    """Return how full each cell is, 0 to 1: relative to the expected number of bars, or to the usual cell for other
    kinds.

    The usual cell is the median of the nonempty ones. Empty is exactly 0, and full exactly 1.
    """
    rows = rows_in(covered, into)
    if covered.interval_ns:
        full = max(1.0, into.hours * NS_PER_HOUR / covered.interval_ns)
    else:
        full = float(np.median(rows[rows > 0]))
    return np.minimum(1.0, rows / full)
