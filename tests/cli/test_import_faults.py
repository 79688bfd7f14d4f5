"""An import stores a file right, or refuses it in one sentence and writes nothing."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quorum.connectors.importers.report import utc
from tests.cli.commands import quorum, refusal
from tests.cli.markets import dates
from tests.connectors.importers.files import bar_lines, contents, rows, text_file

OHLC = "open,high,low,close"
PANEL = (
    f"date,Ticker,{OHLC}\n2024-01-02,A,9,9,9,9\n2024-01-02,B,50,50,50,50\n2024-01-03,B,51,51,51,51\n"
    "2024-01-04,A,8,8,8,8\n2024-01-04,B,52,52,52,52\n"
)
TRADES = "ts,pair,price,size\n1500000000,BTC,10,1\n1500000001,ETH,2,1\n"
NEWS = "ts,symbol,source,title\n1500000000,A,wire,One\n1500000001,B,wire,Two\n"
HOURS = f"day,hour,{OHLC}\n" + "".join(f"2024-01-0{day},{at}:00,1,20,1,{at}\n" for day in (2, 3) for at in (9, 10))


def command(folder: Path, text: str, options: str) -> list[str | Path]:
    """Return the command for a file. Its kind is the first of the options, or else bars."""
    kind, *words = shlex.split(options if options[:1].isalpha() else f"bars {options}")
    named = ("--key", "A") if kind == "news" else ("--instrument", "X/USD@x")
    return ["import", kind, text_file(folder / "f.csv", text), "--into", folder / "archive", *named, *words]


def stored(folder: Path, text: str, options: str = "", kind: str = "bars") -> list[dict[str, Any]]:
    result = quorum(*command(folder, text, options))
    assert result.code == 0, result
    return rows(folder / "archive", kind)


def refused(folder: Path, text: str, options: str = "") -> str:
    sentence = refusal(*command(folder, text, options))
    assert not (folder / "archive").exists()
    return sentence


def flat(header: str, *lines: tuple[str, str], separator: str = ",") -> str:
    """Return a file of bars, each with its time and one price."""
    rest = "".join(separator.join([at, *[price] * 4]) + "\n" for at, price in lines)
    return f"{header},{OHLC}\n".replace(",", separator) + rest


def test_a_symbol_is_chosen_from_bars_trades_and_texts(tmp_path: Path) -> None:
    assert [bar["close"] for bar in stored(tmp_path, PANEL, "--symbol B")] == [50, 51, 52]
    assert [trade["price"] for trade in stored(tmp_path, TRADES, "ticks --symbol ETH", "trades")] == [2]
    assert [story["title"] for story in stored(tmp_path, NEWS, "news --symbol A", "news")] == ["One"]
    assert len(stored(tmp_path, TRADES, "ticks --symbol BTC,ETH", "trades")) == 2
    assert len(stored(tmp_path, NEWS, "news --symbol *", "news")) == 2


@pytest.mark.parametrize(
    ("text", "options", "words"),
    [
        (PANEL, "", "2 symbols (A, B)"),
        (PANEL, "--symbol C", "no row of --symbol C"),
        (PANEL.replace("Ticker", "firm"), "", "--map symbol=COLUMN"),
        (TRADES, "ticks", "2 symbols (BTC, ETH)"),
        (NEWS, "news", "2 symbols (A, B)"),
        (HOURS, "--map ts=day", "--map time_of_day=COLUMN"),
        (HOURS, "--map ts=day --interval 1h", "need a time of day"),
        (bar_lines(0, 1, 2), "--interval 1d", "would overlap"),
        (flat("date", ("2024-01-02", '"1,010"'), ("2024-01-03", "990")), "", "--decimal"),
        (flat("date", ("1/12/2024", "1"), ("2/12/2024", "1"), ("13/12/2024", "1")), "--time-format %m/%d/%Y", "1 of 3"),
    ],
)
def test_what_would_be_stored_wrongly_is_refused(tmp_path: Path, text: str, options: str, words: str) -> None:
    assert words in refused(tmp_path, text, options)


def test_files_of_two_instruments_are_not_stored_as_one(tmp_path: Path) -> None:
    one, other = text_file(tmp_path / "a.csv", bar_lines(0, 1, 2)), tmp_path / "b.csv"
    text_file(other, bar_lines(0, 1, 2).replace(",11,", ",10,"))
    into = "--into", tmp_path / "archive", "--instrument", "X/USD@x"
    assert "b.csv closes at 10" in refusal("import", "bars", one, other, *into)
    assert not (tmp_path / "archive").exists()
    assert quorum("import", "bars", one, *into).code == 0
    before = contents(tmp_path / "archive")
    assert "the archive's a.csv at 11" in refusal("import", "bars", other, *into)
    assert contents(tmp_path / "archive") == before
    assert quorum("import", "bars", text_file(other, bar_lines(1, 2, 3)), *into).code == 0
    files = [text_file(tmp_path / f"{x}.csv", f"ts,symbol,price,size\n1500000000,{x},1,1\n") for x in "CD"]
    assert "D.csv is of D, but C.csv is of C" in refusal("import", "ticks", *files, *into)


def test_more_than_one_lost_row_in_a_hundred_must_be_allowed(tmp_path: Path) -> None:
    one, two = (bar_lines(*range(100)).replace(",11,", ",oops,", count) for count in (1, 2))
    assert "--max-lost-pct 2" in refused(tmp_path, two)
    assert "1 of 100" in refused(tmp_path, one, "--max-lost-pct 0")
    assert len(stored(tmp_path, one)) == 99
    assert len(stored(tmp_path, two, "--max-lost-pct 2")) == 98
    assert len(stored(tmp_path, two, "--from 2017-07-14T02:50")) == 91
    assert len(stored(tmp_path, bar_lines(0, 1, 1, 1))) == 2


@pytest.mark.parametrize(
    ("header", "times", "options"),
    [
        ("<DATE>,<TIME>", "2024.01.02,09:00:00 2024.01.02,10:00:00", ""),
        ("<DATE>,<TIME>", "2024.01.02,09:00:00 2024.01.02,10:00:00", "--map ts=<DATE> --time-format %Y.%m.%d"),
        ("Date,Time", "01/02/2024,4:00AM 01/02/2024,5:00AM", "--time-format '%m/%d/%Y %I:%M%p' --tz America/New_York"),
        ("date,time", "20240102,90000 20240102,100000", ""),
        ("date,hour", "2024-01-02,0900 2024-01-02,1000", "--map time_of_day=hour"),
        ("time", "202401020900 202401021000", ""),
        ("time", "02.01.24T10:00+0100 02.01.24T11:00+0100", "--time-format %d.%m.%yT%H:%M%z"),
    ],
)
def test_a_date_and_a_time_make_one_moment(tmp_path: Path, header: str, times: str, options: str) -> None:
    bars = stored(tmp_path, flat(header, *((at, "1") for at in times.split())), options)
    assert [utc(bar["occurred_at"]) for bar in bars] == ["2024-01-02T10:00:00Z", "2024-01-02T11:00:00Z"]


def test_a_story_keeps_its_time_of_day(tmp_path: Path) -> None:
    (story,) = stored(tmp_path, "Date,Time,source,title\n2024-01-02,21:30,wire,One\n", "news", "news")
    assert utc(story["observed_at"]) == "2024-01-02T21:30:00Z"


@pytest.mark.parametrize(
    ("times", "options", "closes"),
    [
        (["2024-03-15", "2024-03-22", "2024-03-28", "2024-04-05", "2024-04-12"], "", dates("2024-03-16", 5, 7)),
        (dates("2024-03-11", 3, 7), "", dates("2024-03-18", 3, 7)),
        (dates("2024-03-17", 3, 7), "--time-is close", dates("2024-03-18", 3, 7)),
        (["2024-04-30", "2024-05-31", "2024-06-28"], "", ["2024-05-01", "2024-06-01", "2024-07-01"]),
    ],
)
def test_a_long_bar_is_known_once_its_last_day_is_over(
    tmp_path: Path, times: list[str], options: str, closes: list[str]
) -> None:
    bars = stored(tmp_path, flat("date", *((at, "1") for at in times)), options)
    assert [utc(bar["observed_at"])[:10] for bar in bars] == closes


@pytest.mark.parametrize(
    ("prices", "options", "expected"),
    [
        (["980.0", "1,010.5"], "", [980, 1010.5]),
        ([" $11", " $11.5"], "", [11, 11.5]),
        (["980,5 €", "1.010"], "", [980.5, 1010]),
        (["1,085", "0,995"], "", [1.085, 0.995]),
        (["1'010.5", "1,23,456.5"], "", [1010.5, 123456.5]),
        (["1 010,5", "1.5K"], "--decimal , --max-lost-pct 50", [1010.5]),
        (["990", "1,010"], "--decimal .", [990, 1010]),
    ],
)
def test_formatted_numbers_are_read(tmp_path: Path, prices: list[str], options: str, expected: list[float]) -> None:
    text = flat("date", *zip(dates("2024-01-02", 2), prices, strict=True), separator=";")
    assert [bar["close"] for bar in stored(tmp_path, text, options)] == expected


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (bar_lines(0, 1), "--symbol A"),
        (bar_lines(0, 1), "--tz Europe/Paris"),
        (bar_lines(0, 1), "--clock-skew 5"),
        (bar_lines(0, 1), "--decimal ,"),
        (PANEL, "--symbol B --tz America/New_York"),
        (PANEL, "--symbol B --time-is close"),
        (TRADES, "ticks --symbol BTC --time-is close"),
        ("ts,recv_ns,price,size\n1500000000,1500000001,1,1\n", "ticks --delay-ms 5"),
        (NEWS, "news --symbol A --source paper"),
    ],
)
def test_an_option_without_effect_is_an_error(tmp_path: Path, text: str, options: str) -> None:
    assert refused(tmp_path, text, options).startswith(f"{options.split()[-2]} has no effect")


def test_the_report_states_its_assumptions(tmp_path: Path) -> None:
    result = quorum(*command(tmp_path, HOURS, "--map ts=day --map time_of_day=hour --json"))
    notes = " ".join(json.loads(result.out)["notes"])
    assert all(words in notes for words in ("taken as UTC", "taken as its open", "bars of 3600 s", "ts from day"))


KLINES = f"--columns ts,{OHLC},volume,a,b,c,d,e,f"
EXPORTS = {
    "akshare-weekly": (
        "--map ts=日期 --map open=开盘 --map close=收盘 --map high=最高 --map low=最低",
        (43, "2020-01-04T00:00", 953.64),
    ),
    "alpaca": ("", (3, "2023-08-21T10:53", 222.45)),
    "bid-and-ask-only": ("ticks", None),
    "binance-futures": ("", (199, "2023-02-01T00:01", 0.2418)),
    "binance-spot": (KLINES, (10, "2021-11-27T00:01", 0.00002854)),
    "cryptodatadownload": ("", None),
    "databento-csv": ("--map ts=ts_event --symbol AAPL --interval 1m", (1, "2025-03-03T09:01", 241.48)),
    "databento-dbn": ("", None),
    "date-and-time": ("--time-is close", (199, "2006-01-02T09:05", 3582.99)),
    "freqtrade-feather": ("", None),
    "histdata": (f"--columns ts,{OHLC},volume --tz EST", (200, "2017-03-01T05:01", 1.05529)),
    "interactive-brokers": ("", (2, "2025-06-13T13:31", 528.67)),
    "investing-com": ("--map close=Price --time-format '%b %d, %Y'", (199, "2020-12-04T00:00", 19433.3)),
    "kraken-ohlcvt": (f"--columns ts,{OHLC},volume,trades", (200, "2013-10-07T00:00", 122)),
    "long-panel": ("--symbol MCD", (66, "2021-05-26T00:00", 232.14)),
    "metatrader4": (f"--columns date,time,{OHLC},volume", (200, "2007-07-19T04:00", 1.3793)),
    "metatrader5": ("", (199, "2025-06-23T01:00", 1.14721)),
    "metatrader5-python": ("", (199, "2017-05-01T11:00", 1.089)),
    "nasdaq-com": ("--time-format %m/%d/%Y", (22, "2020-09-25T00:00", 3019.79)),
    "new-york-closes": ("--tz America/New_York --time-is close", (199, "2019-02-06T17:00", 174.81)),
    "nse-bhavcopy": (
        "--map ts=DATE1 --time-format %d-%b-%Y --symbol 20MICRONS --interval 1d",
        (1, "2019-08-31T00:00", 33.75),
    ),
    "polygon": ("", (199, "2024-02-20T09:01", 498.39)),
    "stooq": ("", (199, "1984-09-08T00:00", 0.10215)),
    "tardis-quotes": ("ticks", (10, "2020-05-01T00:00", 8629.2)),
    "tardis-trades": ("ticks", (10, "2020-03-01T00:00", 8531.5)),
    "tradingview": ("", (199, "2025-02-10T14:35", 6054.12)),
    "tradingview-indicators": ("", None),
    "weekly": ("", (52, "2006-01-07T00:00", 3666.99)),
    "yahoo": ("", (199, "1995-01-04T00:00", 2.117284)),
    "yfinance-download": ("--map ts=Price --max-lost-pct 2", (197, "2020-01-03T00:00", 72.79602)),
    "yfinance-history": ("", (662, "2022-01-04T05:00", 37.7)),
    "yfinance-history-europe": ("", (199, "2022-01-03T23:00", 10.445)),
}
"""Options for each format, and its number of rows with the time and price of the first; None if it is refused."""


@pytest.mark.parametrize("name", EXPORTS)
@pytest.mark.slow
def test_files_as_traders_export_them(shared_data: Callable[[str], Path], tmp_path: Path, name: str) -> None:
    options, expected = EXPORTS[name]
    words = command(tmp_path, "", options)
    (words[2],) = shared_data(f"formats/{name}").iterdir()
    if expected is None:
        assert words[2].name in refusal(*words)  # type: ignore[union-attr]
        return
    assert quorum(*words).code == 0
    held = [row for kind in ("bars", "trades", "quotes") for row in rows(tmp_path / "archive", kind)]
    price = next(held[0][column] for column in ("close", "price", "bid") if column in held[0])
    assert (len(held), utc(held[0]["occurred_at"])[:16], price) == (*expected[:2], pytest.approx(expected[2]))
