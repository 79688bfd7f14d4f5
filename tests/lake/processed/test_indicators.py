"""Stored indicators follow each instrument across days, whichever days are built."""

from datetime import date
from pathlib import Path

import pytest

from quorum import indicators as ta
from quorum.archive.reader.locate import find_files
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.processed.build import build
from quorum.lake.processed.indicators import NAMES, build_indicators
from quorum.lake.sql.database import lake_database
from quorum.schemas.errors import StoreError
from quorum.strategies.indicator_columns import STORED, IndicatorColumns
from tests.support.indicators.charts import chart, values
from tests.support.lake.processed.lakes import write_lake
from tests.support.lake.processed.tables import EVENTS, contents


@pytest.fixture
def lake(tmp_path: Path) -> FolderStore:
    store = write_lake(tmp_path, EVENTS)
    build(store)
    return store


@pytest.mark.slow
def test_sql_reads_the_values_that_a_rule_would_see(lake: FolderStore) -> None:
    assert list(STORED) == NAMES
    build_indicators(lake, IndicatorColumns)
    query = """SELECT list(close ORDER BY number), list(rsi_14 ORDER BY number), count(DISTINCT day)
               FROM processed_indicators WHERE interval = '5m' GROUP BY key"""
    with lake_database(lake, query) as database:
        instruments = list(database.run(query).rows())
    assert len(instruments) > 1
    for closes, stored, days in instruments:
        assert days > 1
        assert stored[-1] is not None
        assert stored == values(ta.rsi(14), chart(*closes))


@pytest.mark.slow
def test_a_day_has_the_same_bytes_when_it_is_built_alone(lake: FolderStore, tmp_path: Path) -> None:
    assert build_indicators(lake, IndicatorColumns, date(2024, 1, 3))
    alone = contents(tmp_path / "processed/indicators")
    build_indicators(lake, IndicatorColumns)
    assert alone.items() < contents(tmp_path / "processed/indicators").items()


@pytest.mark.slow
def test_a_replay_does_not_read_the_bars_twice(lake: FolderStore, tmp_path: Path) -> None:
    before = len(find_files(tmp_path / "processed", 0, 2**62))
    build_indicators(lake, IndicatorColumns)
    assert len(find_files(tmp_path / "processed", 0, 2**62)) == before


@pytest.mark.slow
def test_a_damaged_file_of_bars_is_named(lake: FolderStore) -> None:
    lake.put("processed/bars/interval=1m/year=2020/month=01/day=01/bars.parquet", b"junk")
    with pytest.raises(StoreError, match=r"year=2020.*build that day again"):
        build_indicators(lake, IndicatorColumns)
