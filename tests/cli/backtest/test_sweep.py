"""`quorum sweep`: its results, the `--vary` syntax, and its errors."""

import csv
import json
from pathlib import Path

import pytest

from quorum.books.overrides import parse_vary
from quorum.runs.study import Study
from quorum.schemas.errors import BookError
from tests.support.cli.commands import EXAMPLES, quorum, refusal

DAY = ("--to", "2024-01-02")


@pytest.mark.slow
def test_a_sweep_writes_a_table_and_a_page_with_every_setting(tmp_path: Path) -> None:
    varied = ("--vary", "risk.order_pct=5:15:5", "--vary", "strategy.mode=consensus,advisory")
    result = quorum("sweep", EXAMPLES / "btc.yaml", *varied, *DAY, "--out", tmp_path, "--workers", "1")
    assert result.code == 0, result.err
    assert result.out.startswith("Too little data to tell luck from skill")
    assert result.out.endswith(f"{tmp_path / 'sweep.html'}\n")
    with (tmp_path / "sweep.csv").open(encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    assert [(row["risk.order_pct"], row["strategy.mode"]) for row in rows] == [
        (size, mode) for size in ("5", "10", "15") for mode in ("consensus", "advisory")
    ]
    assert all(float(row["end_equity"]) > 0 and not row["failure"] for row in rows)
    page = (tmp_path / "sweep.html").read_text(encoding="utf-8")
    assert '"type":"HeatMap"' in page
    assert "6 settings" in page


def test_a_sweep_has_the_pessimistic_return_of_its_replay_and_warns_of_it(tmp_path: Path) -> None:
    book = tmp_path / "turtle.yaml"
    archive = tmp_path / "archive"
    assert not quorum("import", "bars", EXAMPLES / "bars.csv", "--instrument=BTC/USD@csv", "--into", archive).code
    assert not quorum("new", book, "--rule=turtle", "--archive", archive, "--set=venue.taker_bps=1").code
    assert not quorum("replay", book, "--out", tmp_path / "run").code
    swept = quorum("sweep", book, "--vary=venue.taker_bps=1,50", "--out", tmp_path / "sweep")
    replayed = json.loads((tmp_path / "run" / "summary.json").read_bytes())["pessimistic_return_pct"]
    assert Study.read(tmp_path / "sweep").rows[0].metrics["pessimistic_return_pct"] == replayed
    assert f"{abs(replayed):.2f} %" in swept.out + swept.err
    assert b"turtle.py wants long or short" in (tmp_path / "run" / "log" / "journal.jsonl").read_bytes()


def test_settings_with_the_same_last_name_get_different_headings(tmp_path: Path) -> None:
    varied = ("--vary", "models.vader.latency_ms=100", "--vary", "venue.latency_ms=100")
    result = quorum("sweep", EXAMPLES / "btc.yaml", *varied, *DAY, "--out", tmp_path, "--workers", "1")
    assert {"vader", "venue"} <= set(result.out.partition("─")[0].split())


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("a.b=1:3:1", [1, 2, 3]),
        ("a=0.1:0.3:0.1", [0.1, 0.2, 0.3]),
        ("a=3:1:-1", [3, 2, 1]),
        ("a=1:2:5", [1]),
        ("a=x,true,2,2.5", ["x", True, 2, 2.5]),
    ],
)
def test_vary_parses_inclusive_ranges_and_lists(text: str, values: list[object]) -> None:
    place, found = parse_vary(text)
    assert (place, list(found)) == (text.partition("=")[0], values)


@pytest.mark.parametrize(
    "text",
    [
        *("", "a", "a=", "=1", "a=1:2", "a=1:2:0", "a=1:x:1", "a=1:2:nan", "a=2:1:1", "a=2:1:5", "a=0:1:1e-9"),
        *("a=1:1e9999:1", "a=1:9e999999:1e-9", "a=0:1:1e-9999", "a=1e9999:1e9999:1"),
    ],
)
def test_rejects_a_malformed_vary_option(text: str) -> None:
    with pytest.raises(BookError, match="--vary"):
        parse_vary(text)


def test_rejects_an_invalid_setting_before_writing_anything(tmp_path: Path) -> None:
    out = tmp_path / "out"
    error = refusal("sweep", EXAMPLES / "btc.yaml", "--vary", "risk.order_pct=-1:1:1", *DAY, "--out", out)
    assert "(with risk.order_pct -1)" in error
    assert not out.exists()
