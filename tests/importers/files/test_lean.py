"""Imports of LEAN zips: New York time, prices in 1/10,000, suspicious trades and unsuitable zips."""

from pathlib import Path

import msgspec
import pytest

from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import BARS, TICKS, imported, rows, text_file, zip_file

DAY = Path("equity/usa/tick/spy/20131007_trade.zip")
FUTURES = Path("future/cme/minute/es/20131007_trade.zip")


def test_converts_new_york_times_and_scaled_prices_of_trades(tmp_path: Path) -> None:
    path = zip_file(tmp_path / DAY, spy="34200000,1674100,100,P,20002000,0\n34200000,1674200,7,Q,,0\n")
    (report,) = imported(path, TICKS, tmp_path / "a")
    first, second = rows(tmp_path / "a", "trades")
    assert first["occurred_at"] == first["observed_at"] == 1_381_152_600 * 10**9  # 9:30 EDT is 13:30 UTC
    assert (first["price"], first["size"], first["side"]) == (167.41, 100.0, 0)
    assert second["number"] == first["number"] + 1
    assert report.keys == ["BTC/USD@test"]


def test_suspicious_trades_are_dropped_unless_requested(tmp_path: Path) -> None:
    path = zip_file(tmp_path / DAY, spy="1,1674100,100,P,0,0\n2,9674100,1,P,0,1\n3,1674100,1,P,0,0\n")
    (report,) = imported(path, TICKS, tmp_path / "a")
    (dropped,) = report.dropped.items()
    assert dropped[0].startswith("flagged as suspicious")
    assert (dropped[1].rows, dropped[1].example, report.rows_read, report.rows_kept) == (1, "line 2", 3, 2)
    (report,) = imported(path, msgspec.structs.replace(TICKS, keep_suspicious=True), tmp_path / "a")
    assert (report.rows_kept, len(rows(tmp_path / "a", "trades"))) == (3, 3)


def test_drops_trades_without_a_time_within_the_day(tmp_path: Path) -> None:
    path = zip_file(tmp_path / DAY, spy="1,1,1,P,0,0\n86400000,1,1,P,0,0\n-1,1,1,P,0,0\n,1,1,P,0,0\n")
    (report,) = imported(path, TICKS, tmp_path / "a")
    assert (report.rows_kept, report.rows_dropped) == (1, 3)


def test_each_futures_contract_becomes_an_instrument(tmp_path: Path) -> None:
    path = zip_file(
        tmp_path / FUTURES,
        es_minute_trade_201312="0,1,2,1,2,9\n60000,2,2,2,2,1\n",
        es_minute_trade_201403="0,3,3,3,3,1\n",
    )
    settings = ImportSettings(kind="bars", instrument="{symbol}/USD@cme")
    reports = imported(path, settings, tmp_path / "a")
    assert [report.keys for report in reports] == [["ES-201312/USD@cme"], ["ES-201403/USD@cme"]]
    assert len(rows(tmp_path / "a", "bars")) == 3
    with pytest.raises(ArchiveError, match=r"is of ES-201403, but"):
        imported(path, BARS, tmp_path / "a")


def test_a_quote_bar_becomes_its_last_quote_at_the_end_of_the_minute(tmp_path: Path) -> None:
    path = zip_file(
        tmp_path / "equity/usa/minute/spy/20131007_quote.zip",
        spy="34200000,1672700,1672700,1671500,1672500,300,1680000,1680000,1672600,1672700,200\n",
    )
    imported(path, TICKS, tmp_path / "a")
    (quote,) = rows(tmp_path / "a", "quotes")
    assert (quote["bid"], quote["ask"], quote["bid_size"], quote["ask_size"]) == (167.25, 167.27, 300.0, 200.0)
    assert quote["observed_at"] == quote["number"] + 60 * 10**9


@pytest.mark.parametrize(
    ("path", "content", "message"),
    [
        (DAY, "34200000,1674100\n", "is not of the form ts,price,size"),
        (DAY, "x,1,1,P,0,0,0\n", "is not of the form"),
        (Path("elsewhere/20131007_trade.zip"), "1,1,1,P,0,0\n", "not a LEAN path"),
        (Path("equity/usa/week/spy/20131007_trade.zip"), "1,1,1,P,0,0\n", "not a LEAN path"),
        (DAY.with_name("20131399_trade.zip"), "1,1,1,P,0,0\n", "20131399 is not a date"),
        (FUTURES, "0,1,2,1,2,9\n", "contains bars, not ticks; import them as bars"),
    ],
)
def test_rejects_an_unsuitable_zip_and_writes_nothing(tmp_path: Path, path: Path, content: str, message: str) -> None:
    with pytest.raises(ArchiveError, match=message):
        imported(zip_file(tmp_path / path, spy=content), TICKS, tmp_path / "a")
    assert not (tmp_path / "a").exists()


def test_an_unreadable_contract_stops_the_import_of_all_contracts(tmp_path: Path) -> None:
    path = zip_file(tmp_path / FUTURES, a_201312="0,1,2,1,2,9\n", b_201403="0,what\n")
    with pytest.raises(ArchiveError, match="is not of the form"):
        imported(path, ImportSettings(kind="bars", instrument="{symbol}/USD@cme"), tmp_path / "a")
    assert not (tmp_path / "a").exists()


def test_rejects_a_truncated_zip(tmp_path: Path) -> None:
    path = zip_file(tmp_path / DAY, spy="1,1,1,P,0,0\n" * 1_000)
    text_file(path, path.read_bytes()[:-40])
    with pytest.raises(ArchiveError, match="cannot be read"):
        imported(path, TICKS, tmp_path / "a")
