"""A batch: the rows of one kind from one source, on their way from a file into the archive."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Mask
from quorum.archive.importers.raw_tables import NO_ROWS, ROW
from quorum.archive.importers.report import Report
from quorum.archive.importers.settings import Settings
from quorum.archive.importers.vendors import UNKNOWN, Vendor
from quorum.archive.instruments.definition import Facts
from quorum.archive.instruments.evidence import Clues
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError

TIMES = ("occurred_at", "observed_at")
SKEW_WITNESSES = 10
GLITCH_NS = 10 * NS_PER_MS
MAX_FOUND_SKEW_MS = 60_000
"""No maintained clock is a minute off; a larger difference means that a unit or a time zone was misread."""


@dataclass
class Batch:
    """The rows of one type, such as bars or trades, from one imported file, with the import's settings and findings."""

    settings: Settings
    report: Report
    table: pa.Table = field(default_factory=lambda: NO_ROWS)
    """The archive's columns and `#row`, with nulls for unreadable values."""
    received: bool = False
    """Whether the source has the time at which each row was received."""
    timed: bool = True
    """Whether the source has the time at which each event occurred. If not, the time of receipt is used."""
    numbered: bool = True
    """Whether the source numbers its rows. If not, `number` is null and derived from the time."""
    time_cells: pa.Table | None = None
    """`#row` and the cells with each row's time as the file has them, for messages."""
    vendor: Vendor = UNKNOWN
    told: Facts = field(default_factory=dict)
    """What the file tells about all of its instruments."""
    clues: dict[str, Clues] = field(default_factory=dict)
    """All that the source tells about each instrument."""
    used: set[str] = field(default_factory=set)
    """Fields of `Settings` that the reader had a use for; see `check_used`."""

    @property
    def kind(self) -> str:
        """The type of the rows, such as `bars`, `trades` or `news`."""
        return self.report.kind

    def note(self, text: str) -> None:
        """Add an assumption, a truncation or skipped data to the report."""
        self.report.notes.append(text)

    def drop(self, faults: Iterable[tuple[str, str, Mask]]) -> None:
        """Drop and count rows. A fault is a column, a reason and a mask; a row with several counts under the first."""
        table, bad = self.table, np.zeros(self.table.num_rows, np.bool_)
        for name, reason, mask in faults:
            if len(new := np.flatnonzero(mask & ~bad)):
                example = f"row {table[ROW][new[0]].as_py()}: {name} {table[name][new[0]].as_py()!r}"
                self.report.drop(f"{name} {reason}", len(new), example)
                bad |= mask
        self.table = table.filter(pa.array(~bad)) if bad.any() else table


def set_column(table: pa.Table, name: str, column: object) -> pa.Table:
    """Replace a column, or append it."""
    place = table.schema.get_field_index(name)
    return table.set_column(place, name, column) if place >= 0 else table.append_column(name, column)


def latencies_ns(batch: Batch) -> np.ndarray:
    """Return observed_at - occurred_at of the rows that have both. It may be negative."""
    if not (batch.received and batch.timed):
        return np.empty(0, np.int64)
    both = pc.subtract(batch.table["observed_at"], batch.table["occurred_at"])
    known: np.ndarray = pc.drop_null(both).to_numpy()
    return known


def clock_skew_ms(latencies: list[np.ndarray]) -> int:
    """Return how far the recorder's clock was behind, in ms rounded up: the correction that makes the lowest latency
    zero.

    A message cannot arrive before it was sent, so the lowest latency is a lower bound of the skew. To ignore a single
    glitch, the tenth lowest latency is used if the lowest is more than 10 ms below it. Raises ArchiveError if the skew
    exceeds one minute.
    """
    known = np.concatenate(latencies) if latencies else np.empty(0, np.int64)
    if not len(known):
        return 0
    witnesses = np.sort(np.partition(known, min(SKEW_WITNESSES, len(known)) - 1)[:SKEW_WITNESSES])
    least = witnesses[0] if witnesses[-1] - witnesses[0] <= GLITCH_NS else witnesses[-1]
    skew_ms = max(0, -int(least // NS_PER_MS))
    if skew_ms > MAX_FOUND_SKEW_MS:
        raise ArchiveError(
            f"receive times are {skew_ms / 1_000:,.0f} s before the events, which no clock error explains; check"
            " --tz, or set --clock-skew"
        )
    return skew_ms


def shifted(batch: Batch, skew_ms: int) -> Batch:
    """Return the batch with its receive times corrected by `skew_ms`, and note it in the report.

    If the source has no event times, events occurred when they were received, so both times move.
    """
    if not batch.received or not skew_ms:
        return batch
    for name in TIMES[1:] if batch.timed else TIMES:
        batch.table = set_column(batch.table, name, pc.add(batch.table[name], skew_ms * NS_PER_MS))
    batch.report.clock_skew_ms = skew_ms
    return batch
