"""Summarizes an archive for a new book: its instruments, their lot sizes and typical moves, and its texts.

Only the newest files are read: a year of one-minute bars or a few hundred ticks are enough.
"""

from __future__ import annotations

from collections import defaultdict
from decimal import Decimal
from itertools import groupby
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Floats, Ints
from quorum.archive.importers.row_statistics import outliers
from quorum.archive.layout import MARKET_KINDS, TEXT_KINDS, by_value
from quorum.archive.reader.files import SourceFile, read_columns
from quorum.archive.reader.locate import archive_files
from quorum.connectors.store.protocol import Store
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.currencies import is_coin

ROWS = {"bars": 500_000, "trades": 1_000, "quotes": 1_000}
"""Number of rows to read per instrument, by kind, starting with the newest files."""
FILES = 400
"""Maximum number of files per source, which cover a day, a month or a year each."""
STEP_ROWS = 1_000
"""Number of newest rows from which the lot size is derived, because exchanges change it."""
RARE_A_YEAR = 4
"""Number of moves per year that count as rare, and also the minimum for a shorter time: one wrong price makes two large
moves.
"""
SAME_SHARE = 0.99
"""Minimum share of sizes that must be multiples of a step."""
FINEST_DIGITS = 12
SATURDAY = 5
"""Weekday, counted from Monday."""
_COLUMNS = {
    "bars": ("number", "close", "volume", "interval_ns"),
    "trades": ("observed_at", "price", "size"),
    "quotes": ("observed_at", "bid", "bid_size"),
}
"""Time, price and size of a row, and the length of a bar."""


class Market(NamedTuple):
    """An instrument in an archive."""

    key: str
    interval_ns: int
    """Length of its shortest bars; 0 if it has only trades or quotes."""
    highest_price: float
    """After reverse splits, an adjusted price may once have been a million times the last one."""
    lot_size: Decimal | None
    """None if the sizes have no step because they were computed."""
    has_volume: bool
    sigma_pct: float
    """Robust standard deviation of the move from bar to bar; 0 without bars."""
    rare_move_pct: float
    """Size of a move from bar to bar that is exceeded about four times a year; 0 without bars."""
    is_always_open: bool
    """Whether it also trades on weekends."""
    times: Ints
    """When its newest bars opened, or its newest ticks were observed, in ns."""


class Inventory(NamedTuple):
    """Content of an archive."""

    markets: dict[str, Market]
    text_keys: tuple[str, ...]
    """Keys of its tweets and news."""


def take_inventory(store: Store) -> Inventory:
    """Read the content of an archive or a lake. Raises ArchiveError if it is neither, or if a file cannot be read."""
    parts: dict[tuple[str, str], list[pa.Table]] = defaultdict(list)
    texts: set[str] = set()
    for newest in _sources(store):
        if newest[0].kind in TEXT_KINDS:
            texts |= {key for file in newest for key in read_columns(file, ("key",))["key"].to_pylist()}
        elif newest[0].kind in MARKET_KINDS:
            _add_rows(newest, parts)
    markets: dict[str, Market] = {}
    for kind in MARKET_KINDS:
        for key in sorted(key for of, key in parts if of == kind and key not in markets):
            markets[key] = _market(key, kind, pa.concat_tables(parts[kind, key]))
    return Inventory(dict(sorted(markets.items())), tuple(sorted(texts)))


def _sources(store: Store) -> list[list[SourceFile]]:
    """Return the newest files of each source, newest source first, so that consecutive days stay consecutive."""
    sources = groupby(archive_files(store), key=lambda file: (file.kind, file.source))
    newest = [list(files)[: -FILES - 1 : -1] for _, files in sources]
    return sorted(newest, key=lambda files: files[0].name, reverse=True)


def _add_rows(newest: list[SourceFile], parts: dict[tuple[str, str], list[pa.Table]]) -> None:
    """Add the rows of a source's newest files to their instruments, until these have enough."""
    for file in newest:
        table = read_columns(file, ("key", *_COLUMNS[file.kind]))
        is_incomplete = False
        for key, rows in by_value(table, "key"):
            tables = parts[file.kind, key]
            if sum(map(len, tables)) < ROWS[file.kind]:
                tables.append(rows)
                is_incomplete |= sum(map(len, tables)) < ROWS[file.kind]
        if not is_incomplete:
            return


def _market(key: str, kind: str, table: pa.Table) -> Market:
    interval_ns, is_always_open = 0, _is_always_open(np.sort(table[_COLUMNS[kind][0]].to_numpy()))
    if kind == "bars":
        interval_ns = pc.min(table["interval_ns"]).as_py()
        table = table.filter(pc.equal(table["interval_ns"], interval_ns))
        is_always_open = is_coin(key) if interval_ns > NS_PER_DAY else is_always_open  # weeks show no weekends
    at, prices, sizes = (column.to_numpy() for column in table.sort_by(_COLUMNS[kind][0]).columns[1:4])
    moves = outliers(prices, at, None) if kind == "bars" else None
    return Market(
        key=key,
        interval_ns=interval_ns,
        highest_price=float(np.abs(prices).max()),
        lot_size=step_of(sizes[sizes > 0][-STEP_ROWS:]),
        has_volume=bool(np.any(sizes > 0)),
        sigma_pct=moves.sigma_pct if moves else 0.0,
        rare_move_pct=_rare_move_pct(prices, at) if moves else 0.0,
        is_always_open=is_always_open,
        times=at,
    )


def _rare_move_pct(prices: Floats, at: Ints) -> float:
    """Return the size of the moves that occur `RARE_A_YEAR` times a year. There must be at least one move."""
    sizes = np.sort(np.abs(np.diff(prices) / prices[:-1]))
    rare = round(RARE_A_YEAR * float(at[-1] - at[0]) / (365 * NS_PER_DAY))
    return 100 * float(sizes[-min(len(sizes), max(RARE_A_YEAR, rare))])


def step_of(values: Floats) -> Decimal | None:
    """Return the largest of 1, 0.1, 0.01 ... of which nearly all values are multiples, or None if there is none."""
    for digits in range(FINEST_DIGITS + 1) if len(values) else ():
        same = np.abs(np.round(values, digits) - values) <= 1e-12 * values
        if np.mean(same) >= SAME_SHARE:
            return Decimal(1).scaleb(-digits)
    return None


def _is_always_open(at: Ints) -> bool:
    """Return whether a market trades on Saturdays or, if the times span less than a week, at every hour."""
    days = at // NS_PER_DAY
    if days[-1] - days[0] >= 7:  # noqa: PLR2004
        return bool(np.any((days + 3) % 7 == SATURDAY))  # 1970 began on a Thursday
    return len(np.unique(at // NS_PER_HOUR % 24)) == 24  # noqa: PLR2004
