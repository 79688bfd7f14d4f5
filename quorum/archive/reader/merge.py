"""Merges sorted streams of rows into one total order, in bounded memory, and drops duplicates.

The sequence of rows does not depend on the batch size of the streams or on the frame size of the result.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from heapq import heapify, heappop, heapreplace
from itertools import islice, pairwise
from operator import or_
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.archive.reader.rows import Rows, concat, in_order, pop_before, series
from quorum.market.frame import BAR, Ints, row_id
from quorum.schemas.errors import ArchiveError

NEIGHBOURHOOD_ROWS = 8192
"""Maximum distance, in rows of one instrument and kind, at which a repeated id is recognized as a duplicate."""
REMEMBERED_ROWS = 256 * NEIGHBOURHOOD_ROWS
"""Rows kept for that over all instruments, at 88 bytes each. In a larger book, the distance is shorter."""
MANY_INSTRUMENTS = 64
"""Size of a book from which remembering its rows costs about as much as reading them."""


class RowStream(NamedTuple):
    """Rows sorted by `observed_at`, none before `opens_at`. Batches are read only when they are needed."""

    opens_at: int
    batches: Iterator[Rows]


def merge(streams: Iterable[RowStream]) -> Iterator[Rows]:
    """Merge sorted streams of market data into one, in replay order (by `observed_at`, with fixed rules for ties).

    A stream has been read up to the first time of its last batch, which keeps batches whole. The stream that is
    furthest behind is read next, and the rows before its time are released. A release visits every buffered stream, so
    it comes after as many reads.
    """
    behind = [(opens_at, n, filter(len, batches)) for n, (opens_at, batches) in enumerate(streams)]
    heapify(behind)
    buffered: dict[int, list[Rows]] = {}
    while behind:
        for _ in range(min(len(buffered), len(behind)) or 1):
            _, n, batches = behind[0]
            if rows := next(batches, None):
                buffered.setdefault(n, []).append(rows)
                heapreplace(behind, (rows.observed_at.item(0), n, batches))
            else:
                heappop(behind)
        ready = [pop_before(parts, behind[0][0]) if behind else parts for parts in buffered.values()]
        buffered = {n: parts for n, parts in buffered.items() if parts}
        yield from _sorted([parts for parts in ready if parts])


def _sorted(groups: list[list[Rows]]) -> Iterator[Rows]:
    """Join and sort the released rows. Joining them by instrument puts most ties in order before the sort."""
    if len(groups) == 1:
        for chain in _chains(groups[0]):
            yield in_order(concat(chain))
    elif groups:
        groups.sort(key=lambda parts: (int(parts[0].kind[0] == BAR), int(parts[0].instrument[0])))
        yield in_order(concat([rows for parts in groups for rows in parts]))


def _chains(parts: list[Rows]) -> Iterator[list[Rows]]:
    """Split a stream's parts wherever all rows before the split precede all rows after it."""
    is_later = [before.observed_at[-1] < after.observed_at[0] for before, after in pairwise(parts)]
    continues_run = [
        before.run == after.run >= 0 and before.number[-1] < after.number[0] for before, after in pairwise(parts)
    ]
    # One part that is out of order may belong before any number of parts of the same time.
    is_ordered = all(map(or_, is_later, continues_run))
    chain = parts[:1]
    for rows, starts_later in zip(parts[1:], is_later, strict=True):
        if is_ordered or starts_later:
            yield chain
            chain = []
        chain.append(rows)
    yield chain


def _by_series(rows: Rows) -> Iterable[tuple[int, Ints]]:
    """Return the code of each series with the indices of its rows."""
    if rows.run >= 0:
        return [(rows.run, np.arange(len(rows)))]
    codes = series(rows)
    order = codes.argsort(kind="stable")
    return ((codes.item(which[0]), which) for which in np.split(order, np.flatnonzero(np.diff(codes[order])) + 1))


class _Recent(msgspec.Struct):
    """The latest rows of a series, how many they are, and the highest `number` so far."""

    parts: list[Rows] = []
    count: int = 0
    highest: int = -1


class Deduplicator:
    """Drops duplicates: rows that repeat the id, time and values of a recent row. Batches must come in order.

    Two different rows with the same id are an error, because either source may be the wrong one. A lake has only one
    source: its first row is used, as in live trading, and the other is counted as `contradicting`.
    """

    def __init__(self, instruments: tuple[str, ...], *, of_lake: bool = False) -> None:
        self.instruments = instruments
        self._of_lake = of_lake
        self.dropped = self.contradicting = 0
        self._distance = min(NEIGHBOURHOOD_ROWS, REMEMBERED_ROWS // len(instruments))
        self._recent: dict[int, _Recent] = defaultdict(_Recent)

    def read(self, batches: Callable[[], Iterator[Rows]]) -> Iterator[Rows]:
        """Yield each batch without its duplicates. `batches` may be called twice, and must repeat the same rows.

        No id can repeat while rows ascend by number and then by instrument, as the bars of a universe do. So for a book
        with many instruments, no ids are remembered until that order breaks; the earlier batches are then read once
        more.
        """
        remaining = batches()
        last = (-1, -1)
        for passed, rows in enumerate(remaining if len(self.instruments) >= MANY_INSTRUMENTS else ()):
            steps = np.diff(rows.number, prepend=last[0])
            if not ((steps > 0) | ((steps == 0) & (np.diff(rows.instrument, prepend=last[1]) > 0))).all():
                for earlier in islice(batches(), passed):
                    self.distinct(earlier)
                yield self.distinct(rows)
                break
            last = rows.number[-1], rows.instrument[-1]
            yield rows
        yield from map(self.distinct, remaining)

    def distinct(self, rows: Rows) -> Rows:
        """Return the rows without duplicates. Raises ArchiveError if two rows with the same id differ."""
        duplicates = []
        for code, which in _by_series(rows):
            numbers = rows.number if rows.run >= 0 else rows.number[which]
            recent = self._recent[code]
            is_rising = rows.run >= 0 or (numbers[1:] > numbers[:-1]).all()
            if not is_rising or numbers[0] <= recent.highest:
                duplicates += self._compare(rows, which, concat(recent.parts) if recent.parts else None).tolist()
            recent.highest = max(recent.highest, int(numbers[-1] if is_rising else numbers.max()))
            recent.parts.append(rows.at(which[-self._distance :]))  # a copy: a view would keep a whole batch in memory
            recent.count += len(recent.parts[-1])
            while recent.count - len(recent.parts[0]) >= self._distance:
                recent.count -= len(recent.parts.pop(0))
        self.dropped += len(duplicates)
        return rows.at(np.delete(np.arange(len(rows)), duplicates)) if duplicates else rows

    def _compare(self, rows: Rows, which: Ints, recent: Rows | None) -> Ints:
        here = rows.at(which)
        past = 0 if recent is None else len(recent)
        both = here if recent is None else concat([recent, here])
        order = np.argsort(both.number, kind="stable")
        earlier = order[:-1]
        later = order[1:]
        same = both.number[earlier] == both.number[later]
        same &= (later - earlier <= self._distance) & (later >= past)
        earlier = earlier[same]
        later = later[same]
        differ = (both.values[earlier] != both.values[later]).any(axis=1)
        differ |= both.occurred_at[earlier] != both.occurred_at[later]
        if both.depth is not None:
            differ |= both.depth[earlier] != both.depth[later]
        if both.spreads is not None:
            differ |= (both.spreads[earlier] != both.spreads[later]).any(axis=1)
        if self._of_lake:
            self.contradicting += int(differ.sum())
        elif differ.any():
            at = int(np.flatnonzero(differ)[0])
            raise self._conflict(both, int(earlier[at]), int(later[at]))
        duplicates: Ints = which[later - past]
        return duplicates

    def _conflict(self, rows: Rows, first: int, second: int) -> ArchiveError:
        key = self.instruments[rows.instrument[first]]
        name = row_id(key, int(rows.kind[first]), int(rows.values[first, 5]), int(rows.number[first]))
        values = rows.values if rows.spreads is None else np.hstack([rows.values, rows.spreads])
        return ArchiveError(
            f"two rows with the id {name} differ (observed at"
            f" {rows.observed_at[first]}: {values[first].tolist()}; observed at"
            f" {rows.observed_at[second]}: {values[second].tolist()}); remove one of the two sources"
        )
