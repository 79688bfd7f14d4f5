"""Builds of a small lake's processed layer: equal to live processing and identical each time."""

from datetime import date
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from quorum.archive.reader.files import tables
from quorum.archive.reader.locate import find_files
from quorum.lake.processed.bars import INTERVALS, LATENESS_NS
from quorum.lake.processed.build import build
from quorum.lake.processed.sentiment import SCHEMA
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event, market_id
from quorum.schemas.errors import StoreError
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.events.texts import NewsPublished, SentimentMeasured, TweetPosted
from quorum.streams.workers.feeds.windows import bar_windows, sentiment_windows
from tests.support.lake.processed.lakes import write_lake
from tests.support.lake.processed.tables import EVENTS, KEYS, contents, market
from tests.support.lake.processed.trades import AT


@pytest.mark.slow
def test_batch_results_equal_live_results_across_midnight(tmp_path: Path) -> None:
    report = build(write_lake(tmp_path, EVENTS))
    live: dict[str, list[Event]] = {}
    for windows, kinds in ((bar_windows(), (TradeTicked,)), (sentiment_windows(), (TweetPosted, NewsPublished))):
        for offset, event in enumerate(each for each in EVENTS if isinstance(each, kinds)):
            for emitted in windows.emit(event.observed_at):
                live.setdefault(type(emitted).__name__, []).append(emitted)
            windows.add(event, ("t", 0), offset)
        assert windows.late_count == sum(report.late.values()) or TradeTicked not in kinds
    bars = [
        BarClosed(id=market_id(row["key"], f"bar{row['interval_ns'] // NS_PER_S}", row.pop("number")), **row)
        for path in sorted((tmp_path / "processed/bars").rglob("*.parquet"))
        for row in pq.ParquetFile(path).read().to_pylist()
    ]
    assert sorted(bars, key=lambda event: event.id) == sorted(live["BarClosed"], key=lambda event: event.id)
    measured = [
        SentimentMeasured(**{**row, "sources": dict(row["sources"])})
        for path in sorted((tmp_path / "processed/sentiment").rglob("*.parquet"))
        for row in pq.ParquetFile(path).read().to_pylist()
    ]
    assert sorted(measured, key=lambda event: event.id) == sorted(live["SentimentMeasured"], key=lambda event: event.id)
    assert report.late["1m"] > report.late["1h"] > 0
    assert report.rows["sentiment"] == len(measured) > 10


@pytest.mark.slow
def test_a_rebuild_writes_identical_files_for_all_or_selected_days(tmp_path: Path) -> None:
    store = write_lake(tmp_path / "one", EVENTS)
    build(store)
    first = contents(tmp_path / "one/processed")
    assert len(first) == 2 * (len(INTERVALS) + 1) - 1, "the first hour's bar is observed after midnight"
    build(store)
    assert contents(tmp_path / "one/processed") == first
    part = write_lake(tmp_path / "two", EVENTS)
    built_days: list[date] = []
    build(part, date(2024, 1, 3), date(2024, 1, 4), built_days.append)
    assert built_days == [date(2024, 1, 3)]
    later = {name: data for name, data in first.items() if "day=03" in name}
    assert contents(tmp_path / "two/processed") == later


@pytest.mark.slow
def test_a_replay_can_read_the_processed_bars(tmp_path: Path) -> None:
    build(write_lake(tmp_path, EVENTS))
    files = find_files(tmp_path / "processed", 0, 2**62)
    assert {file.kind for file in files} == {"bars"}
    for file in files:
        for table in tables(file):
            observed = table["observed_at"].to_numpy()
            assert (observed[:-1] <= observed[1:]).all()
            assert file.lo <= observed[0] <= observed[-1] < file.hi <= file.lo + NS_PER_DAY


def test_a_bar_is_not_built_until_its_lateness_period_is_over(tmp_path: Path) -> None:
    trade = market(AT, 1, NS_PER_S)
    store = write_lake(tmp_path, trade)
    assert build(store).files == 0
    end = AT + NS_PER_MIN + LATENESS_NS
    quote = QuoteTicked(
        id="q", key=KEYS[0], occurred_at=end, observed_at=end, bid=1.0, ask=2.0, bid_size=0.0, ask_size=0.0
    )
    assert build(write_lake(tmp_path, [*trade, quote])).rows == {"bars of 1m": 1}


def test_rejects_a_lake_without_records(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match="contains no ticks, tweets or news for these days"):
        build(write_lake(tmp_path, []))


def test_a_damaged_file_is_named_in_the_error(tmp_path: Path) -> None:
    store = write_lake(tmp_path, EVENTS)
    path = next(tmp_path.rglob("trades-*.parquet"))
    path.write_bytes(path.read_bytes()[:-9])
    with pytest.raises(StoreError, match=r"trades-.*\.parquet: is not a lake file"):
        build(store)


def test_sentiment_columns_match_the_fields_of_the_event() -> None:
    assert set(SCHEMA.names) == set(SentimentMeasured.__struct_fields__) - {"book", "seq", "cause", "v"}


def test_a_stray_folder_is_named_in_the_error(tmp_path: Path) -> None:
    store = write_lake(tmp_path, EVENTS)
    store.put("raw/ticks/year=2024/month=01/day=02/copy/trades.parquet", b"")
    with pytest.raises(StoreError, match="day=02/copy/: is not in the folder of an hour"):
        build(store)
