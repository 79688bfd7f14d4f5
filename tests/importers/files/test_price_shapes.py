"""Price files that lack columns, have a column for each symbol, or need small repairs."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from quorum.importers.files.column_names import OHLC
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.cli.markets import dates
from tests.support.importers.files.files import imported, rows, text_file

DAYS = dates("2024-01-02", 120, weekdays=True)
RETURNS = np.random.default_rng(1).normal(0, 0.01, (120, 2))
WALKS = (1 + RETURNS).cumprod(axis=0) * [100, 40]
FULL = "Date,Open,High,Low,Close,Volume"
BAR = "100,102,99,101,5"


def dated(header: str, cells: Any, days: list[str] = DAYS) -> str:
    lines = (each if isinstance(each, str) else ",".join(map(str, each)) for each in cells)
    return f"{header}\n" + "".join(f"{day},{line}\n" for day, line in zip(days, lines, strict=False))


def stored(folder: Path, text: str, **options: Any) -> list[dict[str, Any]]:
    imported(text_file(folder / "ACME.csv", text), ImportSettings(**options))
    return rows(folder / "archive", "bars")


def closes(bars: list[dict[str, Any]]) -> dict[str, list[float]]:
    assert all(len({bar[price] for price in OHLC}) == 1 for bar in bars)
    return {key.partition("@")[0]: [x["close"] for x in bars if x["key"] == key] for key in {x["key"] for x in bars}}


@pytest.mark.parametrize(
    ("header", "first", "second"),
    [
        ("Date,AA,BB", "AA", "BB"),
        (",AA,C", "AA", "C"),
        ("Date,LOW,HD", "LOW", "HD"),
        (",T,V", "T", "V"),
        ("Date,7203,6758", "7203", "6758"),
        ("Ticker,AA,BB\nDate,,", "AA", "BB"),
        ("Price,Close,Close\nTicker,AA,BB\nDate,,", "AA", "BB"),
        (",Adj Close,Adj Close\n,AA,BB\nDate,,", "AA", "BB"),
        ("date,AA_close,BB_close", "AA", "BB"),
    ],
)
def test_each_column_of_closes_is_an_instrument(tmp_path: Path, header: str, first: str, second: str) -> None:
    bars = stored(tmp_path, dated(header, ["10,", "10.1,0", "10.2,50", "10.1,51"]))
    assert closes(bars) == {first: [10, 10.1, 10.2, 10.1], second: [50, 51]}


def test_the_tickers_of_a_whole_market_are_no_names_of_prices(tmp_path: Path) -> None:
    tickers = [*"OHLCVT", "KEY", *(f"X{n}" for n in range(60))]
    text = dated(",".join(["Date", *tickers]), [[price] * len(tickers) for price in (50, 51, 52)])
    assert closes(stored(tmp_path, text)) == {each: [50, 51, 52] for each in tickers}


@pytest.mark.parametrize("header", ["Close,Close_SMA", "Adj Close,x", "Price,Volume", "NAV,x", "Price USD,x"])
def test_one_column_of_closes_is_enough(tmp_path: Path, header: str) -> None:
    assert closes(stored(tmp_path, dated(f"Date,{header}", ["10,7", "11,8"]))) == {"ACME": [10, 11]}


def test_closes_may_have_a_column_of_symbols(tmp_path: Path) -> None:
    text = dated("date,ticker,close", ["AA,10", "AA,11", "BB,5", "BB,6"], DAYS[:2] * 2)
    assert closes(stored(tmp_path, text)) == {"AA": [10, 11], "BB": [5, 6]}


@pytest.mark.parametrize("kind", ["auto", "bars"])
@pytest.mark.parametrize("values", [RETURNS, 100 * RETURNS, 1 + RETURNS])
def test_returns_are_never_prices(tmp_path: Path, values: Any, kind: str) -> None:
    with pytest.raises(ArchiveError, match="import series"):
        stored(tmp_path, dated("Date,AA,BB", values), kind=kind)


@pytest.mark.parametrize(
    "text",
    [
        dated("DATE,DGS10,DGS2", WALKS),
        dated("Date,AA,BB", WALKS, dates("2010-01-01", 120, 30)),
        dated("Date,AA,BB", np.exp(15 + 40 * RETURNS)),
        dated("Date,warmth", WALKS[:, :1]),
        dated("Date,uchaf,isaf", WALKS[:, :1] * [1.01, 0.99]),
    ],
    ids=["yields", "monthly", "volumes", "no symbol", "unknown language"],
)
def test_doubtful_columns_are_prices_only_if_the_user_says_so(tmp_path: Path, text: str) -> None:
    with pytest.raises(ArchiveError, match=r"(import bars|--map close).*import series"):
        stored(tmp_path, text)
    assert stored(tmp_path, text, kind="bars")


@pytest.mark.parametrize(
    ("odd", "repaired"),
    [
        ("103,102,99,98,5", [103, 103, 98, 98, 5]),
        ("100,102,99,101,-1", [100, 102, 99, 101, 0]),
        ("100,102,99,101", [100, 102, 99, 101, 0]),
        (",,,101,5", [101, 101, 101, 101, 5]),
        ("0,0,0,101,0", [101, 101, 101, 101, 0]),
        ("0,0,0,0,0", None),
    ],
)
def test_known_flaws_are_repaired(tmp_path: Path, odd: str, repaired: list[int] | None) -> None:
    bars = [[bar[name] for name in (*OHLC, "volume")] for bar in stored(tmp_path, dated(FULL, [BAR] * 8 + [odd] * 2))]
    assert bars == [[100, 102, 99, 101, 5]] * 8 + ([repaired] * 2 if repaired else [])


def test_swapped_columns_are_not_repaired(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="outside low to high"):
        stored(tmp_path, dated("Date,Open,Close,Low,High,Volume", [BAR] * 9))


@pytest.mark.parametrize(
    "days",
    [
        [each.replace("2024", "113").replace("-", "/") for each in DAYS],
        [f"{each[8:]}/{each[5:7]}/2567" for each in DAYS],
        ["{}년 {}월 {}일".format(*each.split("-")) for each in DAYS],
        [each.replace("-", "") + ".0" for each in DAYS],
        [str(np.datetime64(each).astype(int) + 25_569) for each in DAYS],
        ["1962-01-02", "1970-12-30", *DAYS],
    ],
    ids=lambda days: days[0],
)
def test_forms_of_dates(tmp_path: Path, days: list[str]) -> None:
    bars = stored(tmp_path, dated(FULL, [BAR] * len(days), days))
    assert [str(np.datetime64(bar["number"], "ns"))[:10] for bar in bars] == DAYS


def test_a_suffix_of_all_prices_is_no_symbol(tmp_path: Path) -> None:
    assert stored(tmp_path, dated("date,open_d,high_d,low_d,close_d,volume", [BAR] * 2))[0]["key"] == "ACME@file"


def test_metastock_needs_no_header(tmp_path: Path) -> None:
    bar, *_ = stored(tmp_path, "".join(f"AA,D,{day[2:].replace('-', '')},000000,{BAR}\n" for day in DAYS))
    assert (bar["key"], np.datetime64(bar["number"], "ns"), bar["close"]) == ("AA@file", np.datetime64(DAYS[0]), 101)
