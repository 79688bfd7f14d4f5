"""`quorum data check`: its findings and its exit codes."""

import json
from pathlib import Path

import pytest

from quorum.archive.layout import write
from quorum.cli.data.check import series_name
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.replay.archives import BTC, DAY, archive, bar, table

HOSTILE = "<script>alert(1)</script>[red]@x"


def holed(root: Path, key: str = BTC) -> Path:
    return archive(root, bars=[bar(key, minute, close=100 + minute % 3) for minute in range(600) if minute != 70])


def words(text: str) -> str:
    return " ".join(text.split())


def test_data_check_reports_gaps_and_fails_only_if_strict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "140")
    result = quorum("data", "check", holed(tmp_path))
    assert result.code == 0
    assert "gaps: 1 bars of 60 s missing in 1 gaps" in words(result.out)
    assert "Rousseeuw and Croux, 1993" in result.out
    assert result.out.endswith("Found: missing rows 1. A replay uses the archive as it is.\n")
    assert quorum("data", "check", tmp_path, "--strict").code == 1


def test_data_check_reports_outlier_prices_and_mixed_bar_lengths(tmp_path: Path) -> None:
    closes = [100 + minute % 3 for minute in range(600)]
    closes[300] = 10_000
    hour = bar(BTC, 60, interval_ns=60 * NS_PER_MIN, observed_at=DAY + 120 * NS_PER_MIN)
    archive(tmp_path, bars=[bar(BTC, minute, close) for minute, close in enumerate(closes)])
    assert "No faults found" not in quorum("data", "check", tmp_path).out
    write(tmp_path, "bars", table("bars", [hour]), "hours")
    out = quorum("data", "check", tmp_path).out
    assert f"{BTC} has bars of 60 s and 3,600 s: indicators use those of features.bar_s" in out
    assert "Found: single bars far from their neighbors 1." in out


def test_a_clean_archive_passes_a_strict_check() -> None:
    result = quorum("data", "check", EXAMPLES / "archive", "--strict")
    assert result.code == 0
    assert result.out.endswith("No faults found.\n")


def test_data_check_prints_json(tmp_path: Path) -> None:
    write(tmp_path, "bars", table("bars", [bar(minute=5, close=99.0)]), "other")
    found = json.loads(quorum("data", "check", holed(tmp_path), "--json").out)
    assert {series["rows"] for series in found["series"]} == {1, 599}
    assert found["overlaps"][0]["differing"] == 1


def test_markup_in_instrument_names_is_printed_literally(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "160")
    holed(tmp_path, HOSTILE)
    assert f"{HOSTILE} bars 1m" in quorum("data", "check", tmp_path).out


def test_rejects_a_bad_path_in_one_sentence(tmp_path: Path) -> None:
    assert "not an archive" in refusal("data", "check", tmp_path)
    assert "not an archive" in refusal("data", "check", tmp_path / "none")


def test_an_unreadable_file_does_not_hide_the_findings(tmp_path: Path) -> None:
    next(holed(tmp_path).rglob("*.parquet")).write_bytes(b"torn")
    result = quorum("data", "check", tmp_path)
    assert (result.code, "faulty files 1" in result.out) == (0, True), result


@pytest.mark.parametrize(
    ("interval_ns", "name"),
    [(NS_PER_MIN, "BTC bars 1m"), (15 * NS_PER_MIN, "BTC bars 15m"), (4 * NS_PER_HOUR, "BTC bars 4h"), (0, "BTC bars")],
)
def test_the_name_of_a_series_includes_its_bar_interval(interval_ns: int, name: str) -> None:
    assert series_name("BTC", "bars", interval_ns) == name
