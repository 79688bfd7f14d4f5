"""Rebuilds an order book from the changes of its levels, as in Tardis's `incremental_book_L2`."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.importers.batch import Batch
from quorum.archive.importers.column_mapping import Picked
from quorum.archive.importers.column_types import booleans, strings, times
from quorum.archive.importers.numbers import numbers
from quorum.archive.importers.raw_tables import ROW
from quorum.archive.layout import DEPTH
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import depth_of


class Levels:
    """The sizes of an order book by price. Side 0 has the bids, and side 1 the asks."""

    def __init__(self) -> None:
        """Start empty."""
        self._sizes: list[dict[float, float]] = [{}, {}]
        self._prices: list[list[float]] = [[], []]

    def put(self, side: int, price: float, size: float) -> None:
        """Set the size at a price; 0 removes the level."""
        sizes, prices = self._sizes[side], self._prices[side]
        if size:
            if price not in sizes:
                insort(prices, price)
            sizes[price] = size
        elif sizes.pop(price, None):
            del prices[bisect_left(prices, price)]

    def best(self, count: int) -> list[list[tuple[float, float]]]:
        """Return the price and size of so many levels of each side, best first."""
        shown = self._prices[0][: -count - 1 : -1], self._prices[1][:count]
        return [[(price, sizes[price]) for price in prices] for prices, sizes in zip(shown, self._sizes, strict=True)]


def quotes_of_changes(picked: Picked, batch: Batch) -> Picked:
    """Rebuild an order book from rows of incremental updates, and return a quote for each change of its top levels.

    `--depth` sets how many levels count. Raises ArchiveError.
    """
    if "symbol" in picked and len(picked["symbol"].unique()) > 1:
        raise ArchiveError("has the order books of several symbols; import each with --symbol")
    notes = Counter({"changes of the order book": len(picked[ROW])})
    found = [*_quotes(_changes(picked, batch), batch.settings.depth, notes)]
    if not found:
        raise ArchiveError("its updates never give an order book with both a bid and an ask; import a longer recording")
    batch.used.add("depth")
    batch.note(f"levels of the order book: up to {batch.settings.depth} (--depth)")
    batch.report.notes += (f"{what}: {count:,}" for what, count in notes.items() if count)
    rows = [row for row, _ in found]
    columns = {name: picked[name].take(rows) for name in (ROW, "symbol", "ts", "observed_at") if name in picked}
    for n, name in enumerate(("bid", "bid_size", "ask", "ask_size")):
        columns[name] = pa.chunked_array([[quote[n] for _, quote in found]])
    if batch.settings.depth > 1:
        columns[DEPTH.name] = pa.chunked_array([[quote[4:] for _, quote in found]], DEPTH.type)
    return columns


def _changes(picked: Picked, batch: Batch) -> list[np.ndarray]:
    """Return time, snapshot flag, side, price and size. A bad row is refused, as it would spoil all later quotes."""
    at = times(picked["observed_at" if "observed_at" in picked else "ts"], "").fill_null(0).to_numpy()
    side = pc.index_in(pc.utf8_lower(strings(picked["side"])), pa.array(["bid", "ask"])).fill_null(-1).to_numpy()
    read = numbers({name: picked[name] for name in ("price", "size")}, batch)
    price, size = read["price"].to_numpy(), read["size"].to_numpy()
    for row in np.flatnonzero((at <= 0) | (side < 0) | (size < 0) | ~np.isfinite(price + size)):
        raise ArchiveError(f"row {picked[ROW][row]}: a change needs a time, bid or ask, a price and a size; correct it")
    for row in np.flatnonzero(at < np.maximum.accumulate(at) - NS_PER_S):
        raise ArchiveError(f"row {picked[ROW][row]}: is older than the changes before it; sort them by time")
    is_snapshot = booleans(picked["is_snapshot"]).to_numpy()
    if not is_snapshot.any():
        batch.note("no snapshot: a level is missing until it changes, so leave out the first quotes (--from)")
    return [at, is_snapshot, side, price, size]


def _quotes(changes: list[np.ndarray], depth: int, notes: Counter[str]) -> Iterator[tuple[int, np.ndarray]]:
    """Yield the last row of each message, and the book after it. Between rows of the same time, no book existed."""
    at, is_snapshot, *columns = changes
    lo = notes["changes before the first snapshot, skipped"] = int(is_snapshot.argmax())
    ends = np.flatnonzero(np.append(np.diff(at) | np.diff(is_snapshot), 1)) + 1
    book, last = Levels(), None
    for hi in ends[ends > lo]:
        book = Levels() if is_snapshot[lo] else book
        message, lo = [*zip(*(column[lo:hi].tolist() for column in columns), strict=True)], hi
        for change in message:
            book.put(*change)
        while all(best := book.best(depth)) and best[0][0][0] > best[1][0][0]:
            stale = int((0, *best[0][0]) in message)
            book.put(stale, best[stale][0][0], 0.0)
            notes["levels removed because a newer one crossed them, so changes were lost"] += 1
        if not all(best):
            notes["times without a bid or an ask, skipped"] += 1
        elif best != last:
            yield hi - 1, np.array((*best[0][0], *best[1][0], *depth_of(*best)))
        last = best
