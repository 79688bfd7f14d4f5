"""Finds out which columns of its frame a vectorized strategy depends on, by changing them."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import cast
from warnings import catch_warnings

import numpy as np

from quorum.agents.desk import Desk
from quorum.archive.reader.archive import open_archive
from quorum.schemas.book.book import Book
from quorum.strategies.columns.rows import StoredBars
from quorum.strategies.host.columns import ColumnsCaller, are_close
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.strategy import StrategyHost


def columns_read(book: Book, archive: Path, names: Collection[str]) -> Iterator[str]:
    """Yield those of some columns with whose values the answer of a book's function changes. Raises QuorumError."""
    source = open_archive(archive, book)
    frames = list(source.frames())
    desk = Desk(book)
    desk.series = frames[0].series
    caller = cast("ColumnsCaller", cast("StrategyHost", CodeHost(desk).strategy).columns)
    tables = [each for each in caller.tables(frames, source.corporate_actions()).values() if len(each.times)]
    yield from (name for name in names if any(_depends_on(caller, table, name) for table in tables))


def _depends_on(caller: ColumnsCaller, table: StoredBars, name: str) -> bool:
    shuffled = np.random.default_rng(0).permutation(table.columns[name])
    changed = table._replace(columns=table.columns | {name: shuffled})
    try:
        with catch_warnings(action="ignore"):
            return not are_close(caller.untested_answer(table), caller.untested_answer(changed))
    except Exception:  # noqa: BLE001 - the backtest reports the function's error, with its place
        return False
