"""An import stores a file right, or refuses it in one sentence and writes nothing."""

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from quorum.connectors.external_data import utc
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.markets import dates
from tests.support.importers.files.files import bar_lines, contents, rows, text_file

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
        (HOURS, "", "no zone; set --tz"),
        (HOURS.replace("hour", "x"), "", "--map time_of_day=COLUMN"),
        (HOURS.replace("hour", "x"), "--interval 1h", "need a time of day"),
        (bar_lines(0, 1, 2), "--interval 1d", "would overlap"),
        (flat("date", ("2024-01-02", '"1,010"'), ("2024-01-03", "990")), "", "--decimal"),
        (flat("date", ("1/12/2024", "1"), ("2/12/2024", "1"), ("13/12/2024", "1")), "--time-format %m/%d/%Y", "1 of 3"),
    ],
)
def test_what_would_be_stored_wrongly_is_refused(tmp_path: Path, text: str, options: str, words: str) -> None:
    assert words in refused(tmp_path, text, options)


def test_files_of_two_instruments_are_not_stored_as_one(tmp_path: Path) -> None:
    one = text_file(tmp_path / "a.csv", bar_lines(0, 1, 2))
    other = tmp_path / "b.csv"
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
    assert len(stored(tmp_path, two, "--max-lost-pct 2 --force")) == 98
    assert len(stored(tmp_path, two, "--from 2017-07-14T02:50 --force")) == 91
    assert len(stored(tmp_path, bar_lines(0, 1, 1, 1), "--force")) == 2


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
    zone = "" if "--tz" in options or "%z" in options else "--tz UTC"
    bars = stored(tmp_path, flat(header, *((at, "1") for at in times.split())), f"{options} {zone}".strip())
    assert [utc(bar["occurred_at"]) for bar in bars] == ["2024-01-02T10:00:00Z", "2024-01-02T11:00:00Z"]


def test_a_story_keeps_its_time_of_day(tmp_path: Path) -> None:
    (story,) = stored(tmp_path, "Date,Time,source,title\n2024-01-02,21:30,wire,One\n", "news --tz UTC", "news")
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
        ("ts,recv_ns,price,size\n1500000000,1500000001,1,1\n", "ticks --delay-ms 5"),
    ],
)
def test_an_idle_option_that_decides_the_figures_is_an_error(tmp_path: Path, text: str, options: str) -> None:
    assert refused(tmp_path, text, options).startswith(f"{options.split()[-2]} is only for")


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (bar_lines(0, 1), "--clock-skew 5"),
        (bar_lines(0, 1), "--decimal ,"),
        (PANEL, "--symbol B --tz America/New_York"),
        (PANEL, "--symbol B --time-is close"),
        (TRADES, "ticks --symbol BTC --time-is close"),
        (NEWS, "news --symbol A --source paper"),
    ],
)
def test_any_other_idle_option_is_named_once(tmp_path: Path, text: str, options: str) -> None:
    result = quorum(*command(tmp_path, text, options))
    assert (result.code, result.err.count(f"{options.split()[-2]} is unused")) == (0, 1)


def test_the_report_states_its_assumptions(tmp_path: Path) -> None:
    result = quorum(*command(tmp_path, HOURS, "--map ts=day --map time_of_day=hour --tz UTC --json"))
    assert " ".join(json.loads(result.out)["options"]).startswith(
        "--map time_of_day=hour --map ts=day --tz UTC --interval 1h --time-is open"
    )
