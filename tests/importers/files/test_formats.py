"""Files are recognized without options, and daily bars share their files."""

from collections.abc import Callable
from pathlib import Path
from zipfile import ZipFile

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from quorum.connectors.external_data import utc
from quorum.connectors.store.protocol import FolderStore
from quorum.importers.checks.data_faults import check_archive
from quorum.importers.files.run import import_files, read_batches
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.schemas.errors import ArchiveError
from tests.support.error_codes import raises_code
from tests.support.importers.files.files import contents, imported, rows, text_file, zip_file

EXPORTS = """
akshare-weekly 600519 43 2020-01-04T00:00 953.64
alpaca TSLA 3 2023-08-21T10:53 222.45
bid-and-ask-only USD/JPY 199 2013-01-01T22:00 86.655
binance-futures ALGO/USDT 199 2023-02-01T00:01 0.2418
binance-spot ADA/BTC 10 2021-11-27T00:01 0.00002854
cryptodatadownload BTC/USDT 198 2020-06-17T00:00 9525.59
databento-csv NVDA 4 2025-03-03T09:01 124.49
databento-dbn ESU4 60 2024-07-01T23:41 5527.5
date-and-time 2006-min-005 199 2006-01-02T08:05 3582.99 Europe/Berlin
freqtrade-feather ETH/BTC 5760 2018-01-10T05:00 0.0994766
histdata EUR/USD 200 2017-03-01T05:01 1.05529
interactive-brokers QQQ 2 2025-06-13T13:31 528.67
investing-com BITCOIN 199 2020-12-04T00:00 19433.3
kraken-ohlcvt XBT/USD 200 2013-10-07T00:00 122
long-panel DIS 199 2021-05-26T00:00 176.17
metatrader4 EUR/USD 200 2007-07-19T01:00 1.3793 America/New_York+7
metatrader5 EUR/USD 199 2025-06-22T22:00 1.14721 America/New_York+7
metatrader5-python EUR/USD 199 2017-05-01T08:00 1.089 America/New_York+7
nasdaq-com HISTORICALQUOTES 22 2020-09-25T00:00 3019.79
new-york-closes AAPL 199 2019-02-06T17:00 174.81
nse-bhavcopy 20MICRONS 199 2019-08-31T00:00 33.75
polygon SPY 199 2024-02-20T09:01 498.39
stooq AAPL.US 199 1984-09-08T00:00 0.10215
tardis-quotes BTC/USD 10 2020-05-01T00:00 8629.2
tardis-trades XBT/USD 10 2020-03-01T00:00 8531.5
tradingview SPX 199 2025-02-10T14:35 6054.12
tradingview-indicators BTC/USDT 199 2024-01-21T15:00 41787.5
weekly 2006-week-001 52 2006-01-07T00:00 3666.99
yahoo ORCL 199 1995-01-04T00:00 2.117284
yfinance-download AAPL 197 2020-01-03T00:00 72.79602
yfinance-history CALM 662 2022-01-04T00:00 37.7
yfinance-history-europe IBE-MC 199 2022-01-04T00:00 10.445
""".strip().splitlines()
"""Folder, symbol, number of rows, time and price of the first, and the zone if it must be asked."""
OHLC = "open,high,low,close"


@pytest.mark.parametrize("line", EXPORTS)
@pytest.mark.slow
def test_files_as_traders_export_them(shared_data: Callable[[str], Path], tmp_path: Path, line: str) -> None:
    name, symbol, count, at, price, *zone = line.split()
    (path,) = shared_data(f"formats/{name}").iterdir()
    if zone:
        with pytest.raises(MissingOptionError, match="--tz"):
            imported(path, ImportSettings(), tmp_path)
    (report,) = imported(path, ImportSettings(tz="".join(zone)), tmp_path)
    held = rows(tmp_path, report.kind)
    first = held[0]
    assert (first["key"], len(held), utc(first["occurred_at"])[:16]) == (f"{symbol}@file", int(count), at)
    assert next(first[each] for each in ("close", "price", "bid") if each in first) == pytest.approx(float(price))


@pytest.mark.parametrize(
    ("name", "text", "encoding", "closes_at"),
    [
        ("X.zip", "1735689600000000,2,4,1,3,9\n1735689660000000,2,4,1,3,9\n", "", "2025-01-01T00:01"),
        (
            "daily_adjusted_X.csv",
            "endTime,openPrice,highPrice,lowPrice,closePrice\n1735689659999,2,4,1,3\n1735689719999,2,4,1,3\n",
            "ascii",
            "2025-01-01T00:01",
        ),
        ("X.csv", "date,PX_OPEN,PX_HIGH,PX_LOW,PX_LAST\n2024-01-02,2,4,1,3\n2024-01-03,2,4,1,3", "ascii", "2024-01-03"),
        (
            "X.csv",
            "time_period_start,price_open,price_high,price_low,price_close\n1735689600,2,4,1,3\n1735689660,2,4,1,3\n",
            "ascii",
            "2025-01-01T00:01",
        ),
        ("X.Last.txt", "20240102 143100;2;4;1;3;9\n20240102 143200;2;4;1;3;9\n", "ascii", "2024-01-02T14:31"),
        (
            "X.csv",
            f"Gmt time,{OHLC}\n02.01.2024 09:00:00.000,2,4,1,3\n02.01.2024 10:00:00.000,2,4,1,3\n",
            "utf-16",
            "2024-01-02T10:00",
        ),
        ("a.csv", f",ts_code,trade_date,{OHLC}\n0,X,20240103,2,4,1,4\n1,X,20240102,2,4,1,3\n", "ascii", "2024-01-03"),
        ("X.csv", "日期,开盘,收盘,最高,最低\n2024/1/2,2,3,4,1\n2024/1/3,2,3,4,1\n", "gbk", "2024-01-03"),
        (
            "X.csv",
            "Datum;Eröffnung;Hoch;Tief;Schluss\n12.03.2024;2,0;4,0;1,0;3,0\n13.03.2024;2,0;4,0;1,0;3,0\n",
            "cp1252",
            "2024-03-13",
        ),
        (
            "a.csv",
            "Price,Close,High,Low,Open\nTicker,X,X,X,X\nDate,,,,\n2024-01-02,3,4,1,2\n2024-01-03,3,4,1,2\n",
            "ascii",
            "2024-01-03",
        ),
    ],
)
def test_a_format_is_recognized(tmp_path: Path, name: str, text: str, encoding: str, closes_at: str) -> None:
    path = text_file(tmp_path / name, text.encode(encoding)) if encoding else zip_file(tmp_path / name, X=text)
    imported(path, ImportSettings())
    first, _ = rows(tmp_path / "archive", "bars")
    assert [first[each] for each in ("key", *OHLC.split(","))] == ["X@file", 2, 4, 1, 3]
    assert utc(first["observed_at"]).startswith(closes_at)


def test_a_printed_table_is_refused(tmp_path: Path) -> None:
    path = text_file(tmp_path / "X.txt", "      date  open  high  low  close\n2024-01-02     2     4    1      3\n")
    with pytest.raises(ArchiveError, match="aligned with spaces"):
        imported(path, ImportSettings())


def test_an_ambiguous_order_of_day_and_month_is_asked(tmp_path: Path) -> None:
    path = text_file(tmp_path / "X.csv", f"date,{OHLC}\n01/02/2024,1,1,1,1\n02/02/2024,1,1,1,1\n")
    with raises_code(MissingOptionError, "missing_option", option="time-format"):
        imported(path, ImportSettings())


def test_daily_bars_share_a_file_in_which_each_source_is_replaced_alone(tmp_path: Path) -> None:
    def daily(name: str, price: int) -> Path:
        return text_file(
            tmp_path / f"{name}.csv", f"date,{OHLC}\n" + "".join(f"2024-01-0{n}{f',{price}' * 4}\n" for n in (2, 3))
        )

    root = tmp_path / "archive"
    list(import_files([daily("A", 1), daily("B", 2)], root, ImportSettings()))
    once = contents(root)
    imported(daily("A", 1), ImportSettings())
    assert contents(root) == once
    imported(daily("A", 3), ImportSettings())
    assert [row["close"] for row in rows(root, "bars")] == [3, 2, 3, 2]
    assert len(list(root.rglob("*.parquet"))) == 1
    assert [(each.source, each.rows) for each in check_archive(FolderStore(root)).series] == [
        ("A.csv", 2),
        ("B.csv", 2),
    ]


def test_a_renamed_ninjatrader_file_is_not_guessed_at(tmp_path: Path) -> None:
    path = text_file(tmp_path / "X.txt", b"20240102 143100;2;4;1;3;9\n20240102 143200;2;4;1;3;9\n")
    with raises_code(ArchiveError, "missing_option", option="time-is"):
        imported(path, ImportSettings(tz="UTC"))
    imported(path, ImportSettings(tz="UTC", time_is="close"))
    assert utc(rows(tmp_path / "archive", "bars")[0]["observed_at"]).startswith("2024-01-02T14:31")


@pytest.mark.parametrize(("code", "volume"), [("000001.SZ", 1234), ("00700.HK", 12.34), ("CU2401.SHF", 12.34)])
def test_tushare_counts_mainland_shares_in_lots(tmp_path: Path, code: str, volume: float) -> None:
    lines = "".join(f"{n},{code},2024010{3 - n},2,4,1,3,12.34\n" for n in range(2))
    imported(text_file(tmp_path / "a.csv", f",ts_code,trade_date,{OHLC},vol\n{lines}".encode()), ImportSettings())
    assert rows(tmp_path / "archive", "bars")[0]["volume"] == volume


def test_a_report_names_daily_bars_by_their_date(tmp_path: Path) -> None:
    (path := tmp_path / "X.csv").write_text(f"date,{OHLC}\n2025-06-05,2,4,1,3\n2025-06-06,2,4,1,4\n")
    (report,) = imported(path, ImportSettings(), tmp_path / "archive")
    assert report.outliers
    assert [each[5:10] for each in (report.first, report.last, report.outliers.largest_at)] == [
        "06-05",
        "06-06",
        "06-06",
    ]


def test_the_members_of_a_zip_share_its_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.files.size_limits.FREE_BYTES", 300_000)
    monkeypatch.setattr("quorum.files.size_limits.MAX_RATIO", 1)
    times = {"time": range(1_700_000_040, 1_700_060_040, 60)}
    pq.write_table(pa.table(times | {name: [2.0] * 1_000 for name in OHLC.split(",")}), tmp_path / "one")

    def zipped(count: int) -> Path:
        with ZipFile(path := tmp_path / f"{count}.zip", "w") as file:
            for n in range(count):
                file.write(tmp_path / "one", f"S{n}.parquet")
        return path

    assert len(read_batches(zipped(2), tmp_path, ImportSettings(instrument="A/USD@x"))) == 2
    with raises_code(ArchiveError, "unpacks_too_large"):
        read_batches(zipped(8), tmp_path, ImportSettings(instrument="A/USD@x"))
