"""Queries read only the files that they need and can do nothing else; the worked queries in the docs run."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorum.connectors.store.protocol import FolderStore, ListedObject, Store
from quorum.lake.processed.build import build
from quorum.lake.sql.database import Database, lake_database, run_database
from quorum.lake.sql.named_queries import QUERIES
from quorum.schemas.errors import ArchiveError, QueryError, StoreError
from tests.support.lake.processed.lakes import write_lake
from tests.support.lake.processed.tables import EVENTS

ROOT = Path(__file__).parents[3]
SESSION = ROOT / "tests" / "golden" / "session"


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> FolderStore:
    store = write_lake(tmp_path_factory.mktemp("lake"), EVENTS)
    build(store)
    return store


@pytest.fixture(scope="module", params=["lake", "run"])
def database(request: pytest.FixtureRequest, lake: FolderStore) -> Iterator[Database]:
    with lake_database(lake, "ticks") if request.param == "lake" else run_database(SESSION) as opened:
        yield opened


class Bucket:
    """A store other than a folder that records what is read from it."""

    def __init__(self, inner: Store) -> None:
        self.where = "s3://test/lake"
        self._inner = inner
        self.read_keys: set[str] = set()
        self.bytes_read = 0

    def list(self, prefix: str, after: str = "") -> Iterator[ListedObject]:
        return self._inner.list(prefix, after)

    def read(self, key: str, start: int, size: int) -> bytes:
        self.read_keys.add(key)
        self.bytes_read += size
        return self._inner.read(key, start, size)


def asked(store: Any, query: str) -> list[tuple[Any, ...]]:
    with lake_database(store, query) as database:
        return list(database.run(query).rows())


def ran(root: Path, query: str) -> list[tuple[Any, ...]]:
    with run_database(root) as database:
        return list(database.run(query).rows())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("where", "folders"),
    [
        ("day = 3", {"day=03"}),
        ("year = 2024 AND month = 1 AND day = 2 AND hour = 23", {"day=02"}),
        ("observed_at >= 1704240000000000000", {"day=03"}),
        ("observed_at < 1704240000000000000", {"day=02"}),
        ("year = 2023", set()),
        ("true", {"day=02", "day=03"}),
    ],
)
def test_a_time_filter_limits_which_folders_are_read(lake: FolderStore, where: str, folders: set[str]) -> None:
    bucket = Bucket(lake)
    query = f'SELECT count(*), sum("offset") FROM trade_ticked WHERE {where}'
    found = asked(bucket, query)
    assert {key.split("/")[4] for key in bucket.read_keys} == folders
    assert all("/trades-" in key for key in bucket.read_keys)
    assert found == asked(lake, query), "a bucket gives what a folder gives"


@pytest.mark.slow
def test_a_query_reads_only_the_columns_that_it_selects(lake: FolderStore) -> None:
    few = Bucket(lake)
    all_ = Bucket(lake)
    asked(few, "SELECT sum(price) FROM trade_ticked")
    asked(all_, "SELECT * FROM trade_ticked")
    assert few.bytes_read < all_.bytes_read


@pytest.mark.slow
def test_queries_filter_by_tick_kind_bar_interval_and_lexicon(lake: FolderStore) -> None:
    (trades,) = asked(lake, "SELECT count(*) FROM ticks WHERE kind = 'trades'")
    assert trades[0] == sum("TradeTicked" in type(event).__name__ for event in EVENTS)
    bucket = Bucket(lake)
    (bars,) = asked(bucket, "SELECT count(*) FROM processed_bars WHERE interval = '5m'")
    assert bars[0] > 0
    assert {key.split("/")[2] for key in bucket.read_keys} == {"interval=5m"}
    (texts,) = asked(
        lake, "SELECT sum(tweets + news), any_value(sources) FROM processed_sentiment WHERE lexicon='VADER'"
    )
    assert texts[0] == 78, "the last hour is not over"
    assert isinstance(texts[1], dict)


HOSTILE = [
    "SELECT * FROM read_csv('/etc/passwd')",
    "SELECT * FROM read_text('{root}/book.yaml')",
    "SELECT * FROM '{root}/archive/bars/bars.jsonl'",
    "SELECT * FROM glob('/*')",
    "SELECT * FROM read_parquet('https://example.com/x.parquet')",
    "EXPLAIN ANALYZE COPY (SELECT 1) TO '{tmp}/made'",
    "SELECT * FROM lake",
    "SELECT * FROM parquet_metadata('/etc/passwd')",
    "SELECT content FROM read_blob('/proc/self/environ')",
]
CHANGES = [
    "COPY (SELECT 1) TO '{tmp}/made'",
    "ATTACH '{tmp}/made'",
    "CREATE TABLE made AS SELECT 1",
    "DROP VIEW ticks",
    "INSTALL httpfs",
    "LOAD httpfs",
    "SET enable_external_access = true",
    "RESET lock_configuration",
    "PRAGMA enable_profiling",
    "EXPORT DATABASE '{tmp}/made'",
    "CALL pragma_version()",
    "PREPARE p AS SELECT 1",
    "BEGIN",
]


@pytest.mark.parametrize("query", HOSTILE + CHANGES)
def test_a_query_cannot_read_other_files_or_change_anything(database: Database, tmp_path: Path, query: str) -> None:
    with pytest.raises(QueryError) as refusal:
        list(database.run(query.format(root=SESSION, tmp=tmp_path)).rows())
    assert "\n" not in str(refusal.value)
    assert not (tmp_path / "made").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("SELECT 1; SELECT 2", "only one statement can run at a time, but 2 were given"),
        ("", "but 0 were given"),
        ("SELEC 1", 'Parser Error: syntax error at or near "SELEC"'),
        ("SELECT nothing FROM ticks", "Binder Error: Referenced column"),
        ("SELECT * FROM no_such_view", "Catalog Error: Table with name no_such_view does not exist!"),
        ("SELECT CAST(key AS INT) FROM trade_ticked", "Conversion Error"),
    ],
)
def test_an_invalid_query_is_explained_in_one_line(lake: FolderStore, query: str, reason: str) -> None:
    with pytest.raises(QueryError) as refusal:
        asked(lake, query)
    assert reason in str(refusal.value)
    assert "\n" not in str(refusal.value)


@pytest.mark.slow
@pytest.mark.parametrize(
    "query", ["SHOW TABLES", "SELECT table_name FROM information_schema.views WHERE table_name <> 'ticks'"]
)
def test_the_catalog_lists_views_that_the_query_does_not_name(lake: FolderStore, query: str) -> None:
    assert ("order_filled",) in asked(lake, query)


@pytest.mark.slow
def test_a_misspelled_view_gets_the_nearest_of_all_names() -> None:
    with pytest.raises(QueryError, match='"order_filled"'):
        ran(SESSION, "SELECT * FROM fills, order_filed")


@pytest.mark.slow
def test_a_damaged_file_is_named_in_the_error(tmp_path: Path) -> None:
    store = write_lake(tmp_path, EVENTS)
    path = next(tmp_path.rglob("trades-*.parquet"))
    path.write_bytes(b"PAR1 no more")
    with pytest.raises(QueryError, match=path.name):
        asked(store, "SELECT count(size) FROM trade_ticked")


def test_rejects_a_file_outside_the_hourly_folders(tmp_path: Path) -> None:
    store = write_lake(tmp_path, EVENTS)
    path = next(tmp_path.rglob("trades-*.parquet"))
    path.rename(tmp_path / "raw/ticks" / path.name)
    with pytest.raises(StoreError, match="is not in a folder of year/month/day/hour"):
        asked(store, "SELECT count(*) FROM trade_ticked")


def test_rejects_a_run_folder_without_a_log(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="contains no run log"):
        run_database(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("name", QUERIES)
def test_worked_queries_run_on_a_lake_and_on_a_run(lake: FolderStore, name: str) -> None:
    rows = ran(SESSION, QUERIES[name].sql)
    assert rows or name in ("volume", "rejects"), "a run's log has no market data, and this one no refused trade"
    rows = asked(lake, QUERIES[name].sql)
    assert bool(rows) == (name in ("volume", "texts")), "this lake holds ticks and texts alone"
