"""`quorum data check`: its map, its findings and its exit codes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorum.archive.layout import write
from quorum.schemas.base import NS_PER_MIN
from tests.cli.commands import EXAMPLES, quorum, refusal
from tests.replay.archives import BTC, DAY, archive, bar, table, tweet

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
    assert quorum("data", "check", tmp_path).out.count(HOSTILE) == 2, "in the map and in the findings"
    assert quorum("data", "check", tmp_path, "--html", tmp_path / "page.html").code == 0
    page = (tmp_path / "page.html").read_text()
    assert "<script>alert(1)" not in page
    assert "&lt;script&gt;alert(1)&lt;/script&gt;[red]@x bars 1m" in page


def test_the_map_has_one_line_per_series_with_its_gaps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "100")
    archive(holed(tmp_path), tweets=[tweet("a"), tweet("b")])
    tweets, bars, axis, legend = quorum("data", "check", tmp_path).out.splitlines()[:4]
    assert bars == f"{BTC} bars 1m ████▓▓▓▓{'████' * 8} 599"
    assert tweets.split()[:2] == ["BTC", "tweets"]
    assert set(tweets.split()[2]) == {"█", "·"}
    assert axis.split()[:2] == ["07-14", "00h"]
    assert legend.startswith("a cell is 1 hour, UTC:")


@pytest.mark.parametrize(("width", "days"), [("60", "a cell is"), ("300", "a cell is")])
def test_the_map_fits_the_terminal_width(
    width: str, days: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", width)
    archive(tmp_path, bars=[bar(day=day) for day in range(400)])
    out = quorum("data", "check", tmp_path).out
    assert max(map(len, out.splitlines()[:2])) <= int(width)
    assert days in out


def test_the_html_page_works_offline_and_names_every_series(tmp_path: Path) -> None:
    page = tmp_path / "page.html"
    result = quorum("data", "check", EXAMPLES / "archive", "--html", page)
    assert result.err == f"{page}: 6 series\n"
    text = page.read_text()
    assert "default-src &#39;none&#39;" in text
    assert all(f"{key}/USD@synthetic bars 1m" in text for key in ("BTC", "ETH"))
    assert "100.00 %" in text


def test_rejects_a_bad_path_in_one_sentence(tmp_path: Path) -> None:
    assert "contains no archive" in refusal("data", "check", tmp_path)
    assert "contains no archive" in refusal("data", "check", tmp_path / "none")
    assert "cannot be written" in refusal(
        "data", "check", EXAMPLES / "archive", "--html", tmp_path / "no" / "page.html"
    )


def test_an_unreadable_file_does_not_hide_the_findings(tmp_path: Path) -> None:
    next(holed(tmp_path).rglob("*.parquet")).write_bytes(b"torn")
    result = quorum("data", "check", tmp_path)
    assert (result.code, "faulty files 1" in result.out) == (0, True), result
