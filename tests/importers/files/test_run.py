"""Complete imports: the resulting archive, repeated imports and invalid input."""

import gzip
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.archive.import_report import ImportReport
from quorum.archive.stored_reports import REPORTS
from quorum.importers.files.run import files_below, import_files
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import (
    BARS,
    MINUTE,
    START,
    bar_lines,
    contents,
    imported,
    rows,
    text_file,
)


def test_bars_close_one_interval_after_they_open(tmp_path: Path) -> None:
    (report,) = imported(text_file(tmp_path / "b.csv", bar_lines(0, 1, 2)), BARS)
    held = rows(tmp_path / "archive", "bars")
    assert [row["number"] for row in held] == [START, START + MINUTE, START + 2 * MINUTE]
    assert held[0] == {
        "key": "BTC/USD@test",
        "number": START,
        "occurred_at": START + MINUTE,
        "observed_at": START + MINUTE,
        "open": 10.0,
        "high": 12.0,
        "low": 9.0,
        "close": 11.0,
        "volume": 5.0,
        "interval_ns": MINUTE,
    }
    assert (report.rows_read, report.rows_kept, report.dropped) == (3, 3, {})


def test_the_report_is_saved_in_the_archive(tmp_path: Path) -> None:
    (report,) = imported(text_file(tmp_path / "b.csv", bar_lines(0, 1, 5)), BARS)
    (saved,) = (tmp_path / "archive" / REPORTS).iterdir()
    assert msgspec.json.decode(saved.read_bytes(), type=ImportReport) == replace(report, instruments=msgspec.UNSET)
    assert report.gaps is not None
    assert (report.gaps.holes, report.gaps.missing) == (1, 3)


@pytest.mark.slow
@given(st.lists(st.integers(0, 5_000), min_size=2, max_size=40, unique=True))
def test_importing_a_file_again_changes_nothing(tmp_path_factory: pytest.TempPathFactory, minutes: list[int]) -> None:
    folder = tmp_path_factory.mktemp("twice")
    settings = msgspec.structs.replace(BARS, interval_ns=MINUTE)
    path = text_file(folder / "b.csv", bar_lines(*minutes))
    imported(path, settings)
    once = contents(folder / "archive")
    imported(path, settings)
    assert contents(folder / "archive") == once
    assert [row["number"] for row in rows(folder / "archive", "bars")] == [
        START + at * MINUTE for at in sorted(minutes)
    ]


def test_a_new_version_of_a_file_replaces_the_period_that_it_covers(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 1, 2, 3_000))
    imported(path, BARS)
    text_file(path, bar_lines(0, 2, 3))
    (report,) = imported(path, BARS)
    assert [row["number"] for row in rows(tmp_path / "archive", "bars")] == [
        START + n * MINUTE for n in (0, 2, 3, 3_000)
    ]
    assert "replaces 3 rows of an earlier import of this file" in report.notes
    assert len(list((tmp_path / "archive" / REPORTS).iterdir())) == 1


@pytest.mark.parametrize(("force", "left"), [(False, 3), (True, 2)])
def test_importing_a_shorter_span_removes_the_days_outside_it_only_by_force(
    tmp_path: Path, force: bool, left: int
) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 1, 3_000))
    settings = msgspec.structs.replace(BARS, interval_ns=MINUTE)
    imported(path, settings)
    (report,) = imported(path, msgspec.structs.replace(settings, end_ns=START + 10 * MINUTE, force=force))
    assert len(rows(tmp_path / "archive", "bars")) == left
    assert (report.rows_outside, report.rows_kept, report.rows_dropped) == (1, 2, 0)


def test_a_file_can_be_imported_for_two_instruments(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 1))
    imported(path, BARS)
    imported(path, msgspec.structs.replace(BARS, instrument="ETH/USD@test"))
    assert {row["key"] for row in rows(tmp_path / "archive", "bars")} == {"BTC/USD@test", "ETH/USD@test"}
    assert len(rows(tmp_path / "archive", "bars")) == 4


def test_a_dry_run_writes_nothing(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 1) + f"{START // 10**9 + 600},nan,12,9,11,5\n")
    (dry,) = imported(path, BARS, dry=True)
    assert dry.rows_dropped == 1
    assert not (tmp_path / "archive").exists()


DAMAGED = {
    "empty.parquet": b"",
    "truncated.csv.gz": gzip.compress(bar_lines(*range(1_000)).encode())[:-500],
    "mangled.csv.gz": gzip.compress(bar_lines(*range(1_000)).encode())[:200] + b"\xff" * 200,
    "no.csv.gz": b"not gzipped",
    "no.parquet": b"PAR1 not parquet PAR1",
    "other.csv": b"a,b\n1,2\n",
    "lines.jsonl": b"no json\nat all\n",
    "reserved.csv": b"#row,ts,open,high,low,close,volume\n1,1,1,1,1,1,1\n",
    "deep.jsonl": b"[" * 100_000 + b"\n",
    "epoch.csv": b"ts,open,high,low,close,volume\n1,1,1,1,1,1\n",
    "doubled.csv": b"ts,open,open,high,low,close,volume\n1,1,1,1,1,1,1\n",
    "20131007_trade.zip": b"PK not a zip",
    "some.zip": b"PK",
    "no_name": b"1,2,3",
}


@pytest.mark.parametrize("name", DAMAGED)
def test_rejects_an_unreadable_file_printably_and_writes_nothing(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    path.write_bytes(DAMAGED[name])
    root = tmp_path / "archive"
    with pytest.raises(ArchiveError) as caught:
        imported(path, BARS, root)
    assert str(path) in str(caught.value)
    assert str(caught.value).isprintable()
    assert not root.exists()


def test_a_missing_file_stops_the_import_before_anything_is_written(tmp_path: Path) -> None:
    good = text_file(tmp_path / "b.csv", bar_lines(0, 1))
    with pytest.raises(ArchiveError, match="there is no such file"):
        list(import_files([good, tmp_path / "no.csv"], tmp_path / "archive", BARS))
    assert not (tmp_path / "archive").exists()


def test_a_damaged_report_stops_the_import_before_anything_is_written(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 1))
    folder = tmp_path / "archive" / REPORTS
    folder.mkdir(parents=True)
    (folder / "bars-0.json").write_text("{")
    with pytest.raises(ArchiveError, match=r"bars-0\.json: is not an import report"):
        imported(path, BARS)
    assert rows(tmp_path / "archive", "bars") == []


@pytest.mark.parametrize(
    ("settings", "changed", "message"),
    [
        (BARS, {"key": "ETH"}, "--key is only for"),
        (BARS, {"instrument": "BTC"}, "write SYMBOL@venue"),
        (BARS, {"tz": "Mars/Olympus"}, "no such time zone"),
        (BARS, {"mapping": {"close": "Zu"}}, "has no such column; it has ts, open"),
        (BARS, {"mapping": {"bid": "volume"}}, "bars have no such column; they have"),
    ],
)
def test_rejects_invalid_and_inapplicable_options(
    tmp_path: Path, settings: ImportSettings, changed: dict[str, object], message: str
) -> None:
    lines = bar_lines(0, 1).replace("1500000000", "2017-07-14 02:40:00").replace("1500000060", "2017-07-14 02:41:00")
    path = text_file(tmp_path / "b.csv", lines)
    with pytest.raises(ArchiveError, match=message):
        imported(path, msgspec.structs.replace(settings, **changed))
    assert not (tmp_path / "archive").exists()


def test_rejects_trades_in_an_import_of_bars(tmp_path: Path) -> None:
    trade = b'{"s":"B","t":1,"p":"1","q":"1","m":true,"T":1723161256361}'
    line = b'1723161256361176367 {"stream":"btcusdt@trade","data":%b}\n' % trade
    path = tmp_path / "r.raw"
    path.write_bytes(line)
    with pytest.raises(ArchiveError, match="contains trades, not bars; import them as ticks"):
        imported(path, BARS)


@pytest.mark.parametrize(
    ("name", "content"),
    [("e.json", "[]"), ("e.jsonl", ""), ("e.csv", " \n\n"), ("e.csv", "ts,open\n"), ("e.csv.gz", "")],
)
def test_an_empty_file_is_reported_and_the_others_are_imported(name: str, content: str, tmp_path: Path) -> None:
    good = text_file(tmp_path / "good.csv", bar_lines(0, 1))
    paths = [text_file(tmp_path / name, content), good]
    empty, full = import_files(paths, tmp_path / "archive", BARS)
    assert (empty.source, empty.rows_read, empty.files) == (name, 0, 0)
    assert full.rows_kept == len(rows(tmp_path / "archive", "bars")) == 2


def test_a_folder_import_skips_hidden_files_and_other_formats(tmp_path: Path) -> None:
    for name in ("b.csv", "a.JSON.gz", "README.txt", ".hidden.csv", "_reports/c.json"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    found, others = files_below(tmp_path)
    assert [path.name for path in found] == ["a.JSON.gz", "b.csv"]
    assert [path.name for path in others] == ["README.txt"]
    with pytest.raises(ArchiveError, match="contains no CSV"):
        files_below(tmp_path / "_reports" / "none")


def test_an_instrument_can_be_named_after_its_file(tmp_path: Path) -> None:
    paths = [text_file(tmp_path / f"{name}.v2.csv", bar_lines(0, 1)) for name in ("AAPL", "GE")]
    reports = import_files(paths, tmp_path / "archive", replace(BARS, instrument="{file}/USD@us"))
    assert [report.keys for report in reports] == [["AAPL/USD@us"], ["GE/USD@us"]]
