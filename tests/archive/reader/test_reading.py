"""A reader marks rows as a run only if they need neither sorting nor deduplication."""

from pathlib import Path

import pyarrow.parquet as pq
import pytest

from quorum.archive.reader.files import EVERYTHING
from quorum.archive.reader.locate import find_files
from quorum.archive.reader.row_reader import RowReader
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.fields import MAX_INSTRUMENTS
from tests.support.replay.archives import BTC, DAY, ETH, Row, bar, table, trade

FIRST = [trade(BTC, number, DAY + number // 2) for number in range(4)]


@pytest.mark.parametrize(
    ("kind", "rows", "run"),
    [
        ("trades", FIRST, True),
        ("trades", [*FIRST, trade(BTC, 9, DAY + 9)], True),
        ("trades", [*FIRST, trade(ETH, 9, DAY + 9)], False),
        ("trades", [*FIRST, trade(BTC, 3, DAY + 9)], False),
        ("trades", [*FIRST, trade(BTC, 0, DAY + 9)], False),
        ("bars", [bar(BTC, 0), bar(BTC, 1)], True),
        ("bars", [bar(BTC, 0), bar(BTC, 1, interval_ns=5 * NS_PER_MIN)], False),
    ],
)
@pytest.mark.parametrize("groups", [1, 100])
def test_a_run_contains_one_series_with_rising_numbers(
    kind: str, rows: list[Row], groups: int, run: bool, tmp_path: Path
) -> None:
    path = tmp_path / "own.parquet"
    pq.write_table(table(kind, rows), path, row_group_size=groups)
    files = find_files(path, *EVERYTHING[1:])
    (found,) = RowReader((ETH, BTC), EVERYTHING).rows(files, 1000)
    assert len(found) == len(rows)
    assert found.run == ({"bars": (60 * MAX_INSTRUMENTS + 1) * 4, "trades": 1 * 4 + 1}[kind] if run else -1)


def test_reader_columns_are_writable_and_contiguous(tmp_path: Path) -> None:
    """All frames then have the same array types, so functions that take frames are compiled only once."""
    pq.write_table(table("trades", FIRST), tmp_path / "own.parquet")
    files = find_files(tmp_path / "own.parquet", *EVERYTHING[1:])
    (found,) = RowReader((BTC,), EVERYTHING).rows(files, 1000)
    columns = (found.kind, found.instrument, found.number, found.occurred_at, found.observed_at, found.values)
    assert all(column.flags.writeable and column.flags.c_contiguous for column in columns)
