"""Finds out which columns of its frame a vectorized strategy depends on, by changing them."""

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import cast

from quorum.agents.desk import Desk
from quorum.archive.reader.archive import open_archive
from quorum.schemas.book.book import Book
from quorum.strategies.host.columns import ColumnsCaller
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
    yield from (name for name in names if any(caller.reads(table, name) for table in tables))
