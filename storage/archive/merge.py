"""Merges sorted streams of rows into one total order, in bounded memory, and drops duplicates.

The sequence of rows does not depend on the batch size of the streams or on the frame size of the result.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

import numpy as np

from quorum.agents.frame import BAR, Ints, row_id
from quorum.schemas.errors import ArchiveError
from quorum.storage.archive.rows import Rows, concat, in_order, series

NEIGHBOURHOOD_ROWS = 8192
"""Maximum distance, in rows of one instrument and kind, at which a repeated id is recognized as a duplicate."""


@dataclass
class Stream:
    """Rows sorted by `observed_at`, none before `opens_at`. Batches are read only when they are needed."""

    opens_at: int
    batches: Iterator[Rows]
    parts: list[Rows] = field(default_factory=list)
    """Rows that were read but not yet released."""
    done: bool = False

    def read(self) -> None:
        """Read the next batch that has rows, or set `done` at the end."""
        for rows in self.batches:
            if len(rows):
                self.parts.append(rows)
                return
        self.done = True

    def fill(self) -> None:
        """Read until some rows can be released."""
        while not self.done and (len(self.parts) < 2 or self.first == self.bound):  # noqa: PLR2004
            self.read()

    @property
    def first(self) -> int:
        """Time of the first buffered row."""
        return int(self.parts[0].observed_at[0])

    @property
    def bound(self) -> int:
        """Time before which every row has been read: the first time of the last part, so that parts stay whole."""
        return int(self.parts[-1].observed_at[0])

    def pop_before(self, bound: int | None) -> list[Rows]:
        """Release the rows observed before `bound`, or all buffered rows if it is None."""
        if bound is None:
            released, self.parts = self.parts, []
            return released
        released, remaining = [], []
        for rows in self.parts:
            cut = int(np.searchsorted(rows.observed_at, bound))
            if cut:
                released.append(rows.at(slice(cut)))
            if cut < len(rows):
                remaining.append(rows.at(slice(cut, None)))
        self.parts = remaining
        return released


def merge(streams: Iterable[Stream]) -> Iterator[Rows]:
    """Yield all rows of all streams in the total order.

    The watermark is the earliest time that an unread row may have. Rows before it are sorted and released.
    """
    waiting = sorted(streams, key=lambda stream: stream.opens_at, reverse=True)
    reading: list[Stream] = []
    while waiting or reading:
        reached = min((stream.first for stream in reading), default=None)
        if waiting and (reached is None or waiting[-1].opens_at <= reached):
            stream = waiting.pop()
            stream.fill()
            reading += [stream] if stream.parts else []
            continue
        bounds = [stream.bound for stream in reading if not stream.done]
        bounds += [waiting[-1].opens_at] if waiting else []
        ready = [stream.pop_before(min(bounds, default=None)) for stream in reading]
        yield from _sorted(ready)
        for stream in reading:
            stream.fill()
        reading = [stream for stream in reading if stream.parts]


def _sorted(ready: list[list[Rows]]) -> Iterator[Rows]:
    """Join and sort the released rows. Joining them by instrument puts most ties in order before the sort."""
    groups = [parts for parts in ready if parts]
    if len(groups) == 1:
        for chain in _chains(groups[0]):
            yield in_order(concat(chain))
        return
    groups.sort(key=lambda parts: (int(parts[0].kind[0] == BAR), int(parts[0].instrument[0])))
    yield in_order(concat([rows for parts in groups for rows in parts]))


def _chains(parts: list[Rows]) -> Iterator[list[Rows]]:
    """Split a stream's parts wherever all rows before the split precede all rows after it."""
    chain = parts[:1]
    for rows in parts[1:]:
        one_run = len(chain) == 1 and chain[0].run == rows.run >= 0 and chain[0].number[-1] < rows.number[0]
        if one_run or chain[-1].observed_at[-1] < rows.observed_at[0]:
            yield chain
            chain = []
        chain.append(rows)
    yield chain


class Deduplicator:
    """Drops duplicates: rows that repeat the id, time and values of a recent row. Batches must come in order.

    Two different rows with the same id are an error, because either source may be the wrong one. A lake has only one
    source: its first row is used, as in live trading, and the other is counted as `contradicting`.
    """

    def __init__(self, instruments: tuple[str, ...], *, of_lake: bool = False) -> None:
        self.instruments, self._of_lake = instruments, of_lake
        self.dropped = self.contradicting = 0
        self._recent: dict[int, Rows] = {}

    def distinct(self, rows: Rows) -> Rows:
        """Return the rows without duplicates. Raises ArchiveError if two rows with the same id differ."""
        double = self._in_run(rows) if rows.run >= 0 else self._in_any(rows)
        if not len(double):
            return rows
        self.dropped += len(double)
        is_unique = np.ones(len(rows), np.bool_)
        is_unique[double] = False
        return rows.at(is_unique)

    def _in_run(self, rows: Rows) -> Ints:
        """Find duplicates in a run (see `Rows.run`). Its own rows are distinct, so only earlier rows are compared."""
        recent = self._recent.get(rows.run)
        found: Ints = np.empty(0, np.int64)
        if recent is not None and rows.number[0] <= recent.number.max():
            found = self._compare(rows, np.arange(len(rows)), recent)
        self._remember(rows.run, rows.at(slice(-NEIGHBOURHOOD_ROWS, None)))
        return found

    def _in_any(self, rows: Rows) -> Ints:
        codes = series(rows)
        if (codes == codes[0]).all():
            groups = [(int(codes[0]), np.arange(len(rows)))]
        else:
            groups = [(code, np.flatnonzero(codes == code)) for code in np.unique(codes).tolist()]
        return np.concatenate([self._in_series(code, rows, which) for code, which in groups])

    def _in_series(self, code: int, rows: Rows, which: Ints) -> Ints:
        """Find duplicates among `which`, the rows of one series."""
        numbers = rows.number[which]
        recent = self._recent.get(code)
        rising = bool((numbers[1:] > numbers[:-1]).all())
        found: Ints = which[:0]
        if not rising or (recent is not None and numbers[0] <= recent.number.max()):
            found = self._compare(rows, which, recent)
        self._remember(code, rows.at(which[-NEIGHBOURHOOD_ROWS:]))
        return found

    def _remember(self, code: int, last: Rows) -> None:
        """Keep a copy of the last rows of a series; a view would keep a whole batch in memory."""
        recent = self._recent.get(code)
        if recent is not None and len(last) < NEIGHBOURHOOD_ROWS:
            last = concat([recent.at(slice(len(last) - NEIGHBOURHOOD_ROWS, None)), last])
        self._recent[code] = last.copy()

    def _compare(self, rows: Rows, which: Ints, recent: Rows | None) -> Ints:
        here = rows.at(which)
        past = 0 if recent is None else len(recent)
        both = here if recent is None else concat([recent, here])
        order = np.argsort(both.number, kind="stable")
        earlier, later = order[:-1], order[1:]
        same = both.number[earlier] == both.number[later]
        same &= (later - earlier <= NEIGHBOURHOOD_ROWS) & (later >= past)
        earlier, later = earlier[same], later[same]
        differ = (both.values[earlier] != both.values[later]).any(axis=1)
        differ |= both.occurred_at[earlier] != both.occurred_at[later]
        if self._of_lake:
            self.contradicting += int(differ.sum())
        elif differ.any():
            at = int(np.flatnonzero(differ)[0])
            raise self._conflict(both, int(earlier[at]), int(later[at]))
        doubles: Ints = which[later - past]
        return doubles

    def _conflict(self, rows: Rows, first: int, second: int) -> ArchiveError:
        key = self.instruments[rows.instrument[first]]
        name = row_id(key, int(rows.kind[first]), int(rows.values[first, 5]), int(rows.number[first]))
        return ArchiveError(
            f"two rows with the id {name} differ (observed at"
            f" {rows.observed_at[first]}: {rows.values[first].tolist()}; observed at"
            f" {rows.observed_at[second]}: {rows.values[second].tolist()}); remove one of the two sources"
        )
