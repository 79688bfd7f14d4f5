"""From prices in which every morning's breakout fails to the lesson in the console, the report and the inbox."""

import json
from itertools import pairwise
from pathlib import Path

import pytest

from quorum.display.formats import day
from quorum.runs.rundir import RunDir
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.lessons import LessonProposed
from tests.support.api.serving import serving
from tests.support.cli.commands import SESSION, quorum, refusal
from tests.support.replay.archives import BTC, archive, bar
from tests.support.runs.caveats import caveat_codes

pytestmark = pytest.mark.slow
BOOK = f"""\
name: mornings
archive: archive
instruments: [{{id: {BTC}, shortable: false}}]
features: {{ema_fast: 1, ema_slow: 2}}
risk: {{order_pct: 1, max_price_age_s: 7200}}
venue: {{latency_ms: 0, max_volume_pct: null}}
"""
WINS = [100.0, 104.0, 112.0, 107.0]
LOSES = [100.0, 104.0, 100.0, 100.0]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("learn")
    closes = (2 * WINS + LOSES + 3 * WINS) * 66
    bars = [
        bar(BTC, 60 * n, b, open=a, high=max(a, b), volume=1e6) for n, (a, b) in enumerate(pairwise([100.0, *closes]))
    ]
    archive(root / "archive", bars=bars)
    (root / "plain.yaml").write_text(BOOK)
    return root


def replayed(folder: Path, name: str, lessons: str, *options: str) -> Path:
    (folder / f"{name}.yaml").write_text(BOOK + lessons)
    result = quorum("replay", folder / f"{name}.yaml", "--out", folder / name, *options)
    assert result.code == 0, result
    return folder / name


def test_the_printed_lesson_can_be_pasted_into_the_book(folder: Path) -> None:
    result = quorum("control", "learn", folder / "plain.yaml")
    assert "hours=08-12: proposed" in result.out, result
    run = replayed(folder, "pasted", result.out[result.out.index("lessons:") :], "--no-report", "--to", "2017-07-20")
    assert "lessons" in caveat_codes(json.loads((run / "summary.json").read_text()))
    assert json.loads(quorum("control", "pending", run, "--kind", "lesson", "--json").out)["win_rates"][0]["rate"] == 1
    assert "Too few trades" in quorum("control", "learn", run).out


def test_a_trusting_backtest_learns_as_it_goes_and_passes_the_audit(folder: Path) -> None:
    settings = "lessons: {learn: true, trust: true, min_trades: 10}"
    run = replayed(folder, "trusting", settings, "--to", "2017-08-25")
    [lesson] = RunDir(run).events("risk-decisions", LessonProposed)
    assert {each.limit for each in RunDir(run).events("risk-decisions", TradeRejected)} == {f"lesson {lesson.id}"}
    assert quorum("audit", run).code == 0
    for text in (quorum("control", "pending", run).out, (run / "report.html").read_text()):
        assert "hours=08-12: in force until" in text
    with serving(run) as server:
        [source] = server.sources.all()
        [item] = server.client().get("/api/v1/inbox", params={"book": source.id}).json()["lessons"]
        assert (item["event"]["id"], item["status"]) == (lesson.id, "in force")

    truncated = replayed(folder, "truncated", settings, "--no-report", "--to", day(lesson.observed_at) + "T02:00")
    assert list(RunDir(truncated).events("risk-decisions", LessonProposed)) == [lesson]


def test_what_has_no_trades_to_read_is_refused(folder: Path) -> None:
    assert "lessons.learn: true" in refusal("control", "learn", SESSION)
    assert "is not the folder of a run" in refusal("control", "pending", folder, "--kind", "lesson")
    assert "--from does not apply" in refusal("control", "learn", "my", "--from", "2020-01-01")
