"""`quorum import`: its report, the archive that it writes, and its exit codes."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner, Result

from quorum.archive.import_report import ImportReport
from quorum.cli.main import app
from quorum.schemas.errors import ArchiveError, QuorumError
from tests.support.cli.commands import refusal
from tests.support.importers.files.files import bar_lines, contents, rows, text_file

LATER = 1_500_000_600
LENIENT = "--max-lost-pct", "100"
REAL_IMPORTS = (
    "bars $DATA/bars/bitfinex_btcusd_1m_2017.parquet --instrument BTC/USD@bitfinex",
    (
        "tweets $DATA/text/tweets_bitcoin_2017_jan_feb.jsonl.gz $DATA/text/tweets_realdonaldtrump_2017.jsonl.gz "
        "$DATA/text/tweets_account_bitcoin.jsonl.gz --key BTC --source account_bitcoin --from 2017-01-01 --to "
        "2018-01-01"
    ),
    "bars $DATA/bars/btc-perp_1m_20211231_20220201.csv --instrument BTC/PERP@unnamed",
    "news $DATA/text/cryptonews_2021_10_to_2022_04.jsonl.gz --key BTC",
    "bars $DATA/bars/bitfinex_btcusd_1m_2018.parquet --instrument BTC/USD@bitfinex",
    "bars $DATA/bars/bitfinex_ethusd_1m_2018.parquet --instrument ETH/USD@bitfinex",
    (
        "ticks $DATA/ticks/binance_usdm_btcusdt_20240808_trades.parquet "
        "$DATA/ticks/binance_usdm_btcusdt_20240808_bookticker.parquet --instrument BTC/USDT@binance-perp"
    ),
    (
        "ticks $DATA/ticks/binance_spot_btcusdt_20240808_trades.parquet "
        "$DATA/ticks/binance_spot_btcusdt_20240808_bookticker.parquet "
        "$DATA/ticks/binance_spot_btcusdt_20240809_trades.parquet "
        "$DATA/ticks/binance_spot_btcusdt_20240809_bookticker.parquet --instrument BTC/USDT@binance-spot"
    ),
    (
        "ticks $DATA/lean/equity/usa/tick/spy/20131007_trade.zip $DATA/lean/equity/usa/tick/spy/20131008_trade.zip "
        "--instrument SPY/USD@us"
    ),
    "bars $DATA/lean/future/cme/minute/es/20131007_trade.zip --instrument {symbol}/USD@cme",
    "ticks $DATA/ticks/binance_usdm_btcusdt_20240808.raw.gz --instrument BTC/USDT@binance-perp",
)


def run(*args: str | Path) -> Result:
    return CliRunner().invoke(app, ["import", *map(str, args)])


def bars(path: Path, *options: str) -> Result:
    return run("bars", path, "--into", path.parent / "archive", "--instrument", "BTC/USD@test", *options)


def shown(result: Result) -> str:
    """Return the printed text without table borders and line breaks."""
    return " ".join(result.stdout.split())


def test_importing_a_file_reports_and_archives_its_rows(tmp_path: Path) -> None:
    result = bars(text_file(tmp_path / "b.csv", bar_lines(0, 1, 5)))
    assert result.exit_code == 0
    assert "3 read, 3 kept, 0 dropped" in shown(result)
    assert "3 bars of 60 s missing in 1 gaps" in shown(result)
    assert "longest pause 4 min, after" in shown(result)
    assert len(rows(tmp_path / "archive", "bars")) == 3


def test_the_option_that_other_commands_have_for_the_archive_points_to_into() -> None:
    assert refusal("import", "b.csv", "--archive", "data").endswith("--into?")


def test_repeating_an_import_changes_nothing(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv.gz", bar_lines(0, 1, 5))
    bars(path)
    once = contents(tmp_path / "archive")
    assert bars(path).exit_code == 0
    assert contents(tmp_path / "archive") == once


def test_warns_of_bars_that_differ_in_length_from_those_archived(tmp_path: Path) -> None:
    assert bars(text_file(tmp_path / "minutes.csv", bar_lines(0, 1, 2))).stderr == ""
    hours = bars(text_file(tmp_path / "hours.csv", bar_lines(0, 60, 120)))
    assert "BTC/USD@test has bars of 60 s and 3,600 s" in hours.stderr


def test_json_output_has_one_report_per_line(tmp_path: Path) -> None:
    result = bars(text_file(tmp_path / "b.csv", bar_lines(0, 1) + f"{LATER},nan,1,1,1,1\n"), "--json", *LENIENT)
    assert result.exit_code == 0
    (line,) = result.stdout.splitlines()
    report = msgspec.json.decode(line, type=ImportReport)
    assert (report.rows_read, report.rows_kept, report.rows_dropped) == (3, 2, 1)
    assert json.loads(line)["dropped"]["open is not a price between 1e-18 and 1e12"]["example"].endswith(
        "line 4: open nan"
    )


@pytest.mark.parametrize(
    ("column", "values", "error"), [("Name", "AB", "has 2 symbols"), ("symbol", ["BTCEUR"] * 2, "quoted in EUR")]
)
def test_a_file_of_another_instrument_is_refused(tmp_path: Path, column: str, values: str, error: str) -> None:
    lines = zip(bar_lines(0, 1).splitlines(), [column, *values], strict=True)
    result = bars(text_file(tmp_path / "b.csv", "".join(f"{line},{value}\n" for line, value in lines)))
    assert error in str(result.exception)
    assert not (tmp_path / "archive").exists()


def test_check_writes_nothing(tmp_path: Path) -> None:
    result = bars(text_file(tmp_path / "b.csv", bar_lines(0, 1)), "--check")
    assert (result.exit_code, (tmp_path / "archive").exists()) == (0, False)
    assert "checked only: nothing was written" in shown(result)


def test_an_empty_time_range_passes_but_a_file_without_valid_rows_fails(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 1))
    outside = bars(path, "--from", "2018-01-01")
    assert outside.exit_code == 0
    assert "0 dropped, 2 outside the requested time" in shown(outside)
    assert "nothing was written" in shown(outside)
    bad = bars(text_file(tmp_path / "c.csv", f"{bar_lines()}{LATER},nan,1,1,1,1\n"), "--interval", "1m", *LENIENT)
    assert isinstance(bad.exception, ArchiveError)
    assert "contains no valid row" in str(bad.exception)
    assert not (tmp_path / "archive").exists()


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--map", "close"], "--map close: write OURS=THEIRS"),
        (["--clock-skew", "fast"], "--clock-skew fast: write auto, none or whole milliseconds"),
        (["--interval", "minute"], "--interval minute: write a number and a unit"),
        (["--interval", "99999999d"], "a bar can be at most 366 days long"),
        (["--from", "yesterday"], "'yesterday' is not a date or time"),
        (["--tz", "Mars/Olympus"], "no such time zone"),
        (["--time-format", "%Y-%m-%d %H:%M %Z"], "is ambiguous"),
        (["--time-format", "%Y-%m-%d %H:%M:%S.%f"], "fractions of a second"),
        (["--time-format", "%Y-%m-%d %H:%M %p"], "write %I"),
        (["--key", "ETH"], "--key is only for"),
    ],
)
def test_a_bad_option_exits_2_with_one_sentence(tmp_path: Path, options: list[str], error: str) -> None:
    lines = bar_lines(0, 1).replace("1500000000", "2017-07-14T02:40").replace("1500000060", "2017-07-14T02:41")
    result = bars(text_file(tmp_path / "b.csv", lines), *options)
    assert isinstance(result.exception, QuorumError)
    assert result.exception.exit_code == 2
    assert error in str(result.exception)
    assert "\n" not in str(result.exception)
    assert not (tmp_path / "archive").exists()


@pytest.mark.slow
def test_a_missing_file_exits_2_without_a_traceback(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", "from quorum.cli.main import run; run()", "import", "bars", "no.csv", "--into", "a"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(Path(__file__).parents[3]), "PATH": ""},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr == "quorum: no.csv: there is no such file\n"


def test_markup_and_control_characters_in_a_file_are_printed_escaped(tmp_path: Path) -> None:
    lines = '{"ts":"2017-03-01","id":"1","text":"good"}\n[bold]\x1b[2J\u202e\n'
    path = text_file(tmp_path / "t.jsonl", lines)
    result = run("tweets", path, "--into", tmp_path / "archive", "--key", "BTC", "--source", "s", *LENIENT)
    assert result.exit_code == 0
    assert "row 2: [bold]\\x1b[2J\\u202e" in shown(result)


def test_a_failing_file_keeps_the_others_from_being_imported(tmp_path: Path) -> None:
    good = text_file(tmp_path / "a.jsonl", '{"ts":"2017-03-01","id":"1","text":"good"}\n')
    bad = text_file(tmp_path / "b.jsonl", '{"ts":"2017-03-01"}\n')
    result = run("tweets", good, bad, "--into", tmp_path / "archive", "--key", "BTC", "--source", "s")
    assert isinstance(result.exception, ArchiveError)
    assert not (tmp_path / "archive").exists()


def test_importing_a_folder_reports_each_file_and_what_it_skipped(tmp_path: Path) -> None:
    folder = tmp_path / "bars"
    folder.mkdir()
    for day in range(3):
        text_file(folder / f"{day}.csv", bar_lines(1440 * day, 1440 * day + 1))
    text_file(folder / "3.csv", "")
    text_file(folder / "notes.txt", "not data")
    result = run("bars", folder, "--into", tmp_path / "archive", "--instrument", "BTC/USD@test")
    assert result.exit_code == 0
    assert "2 of 2 rows kept, 0 dropped" in result.stdout
    assert "3.csv: empty, skipped" in result.stdout
    assert "4 sources: 6 rows kept" in result.stdout
    assert "skipped by name: " in result.stderr
    assert "warning: 1 of 4 files are empty and were skipped: 3.csv" in result.stderr


def test_rejects_a_file_without_rows(tmp_path: Path) -> None:
    result = bars(text_file(tmp_path / "b.json", "[]"))
    assert isinstance(result.exception, ArchiveError)
    assert not (tmp_path / "archive").exists()


def test_warns_of_files_with_different_bar_lengths_or_overlapping_rows(tmp_path: Path) -> None:
    folder = tmp_path / "bars"
    folder.mkdir()
    text_file(folder / "AAPL.csv", bar_lines(*range(9)))
    text_file(folder / "GE.csv", bar_lines(0, 5, 10))
    result = run("bars", folder, "--into", tmp_path / "archive", "--instrument", "X/USD@us", "--symbol", "*")
    assert "bars of several lengths: bars of 300 s (GE.csv), bars of 60 s (AAPL.csv); if all" in result.stderr
    assert "AAPL.csv and GE.csv both contain X/USD@us" in result.stderr
    assert "{file}/USD@venue" in result.stderr


@pytest.mark.sample(3)
@pytest.mark.parametrize("command", REAL_IMPORTS)
@pytest.mark.slow
def test_real_recordings_are_imported_whole(shared_data: Callable[[str], Path], tmp_path: Path, command: str) -> None:
    words = command.split()
    named = [str(shared_data(word.removeprefix("$DATA/"))) if word.startswith("$DATA/") else word for word in words]
    result = run(*named, "--into", tmp_path / "archive", "--json", "--check")
    assert result.exit_code == 0, result.exception
    reports = [msgspec.json.decode(line, type=ImportReport) for line in result.stdout.splitlines()]
    assert all(r.rows_kept + r.rows_outside + r.rows_dropped == r.rows_read + r.copies for r in reports)
    assert all(report.rows_kept > 0.99 * (report.rows_read - report.rows_outside) for report in reports)
