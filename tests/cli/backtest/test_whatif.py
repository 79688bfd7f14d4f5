"""`quorum replay RUN` finds a run's inputs again, asks no model, and runs no code from the run's folder."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.reports.pages.compare import Finished
from quorum.schemas.book.code import Code
from quorum.schemas.book.lessons import RagSettings
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.cli.own_voters import REPLAY, succeeds, write_book
from tests.support.replay.cassettes import bars

pytestmark = pytest.mark.slow
RULE = "from quorum import LONG, rule\n\n@rule\ndef always(bar, last):\n    return LONG\n"


@pytest.fixture(autouse=True)
def _a_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    bars(Path("archive"), 300)
    write_book({"kind": "trend"})
    succeeds(*REPLAY)


def forge(file: str, **fields: Any) -> None:
    path = Path("run", file)
    path.write_bytes(msgspec.json.encode(json.loads(path.read_text()) | fields))


def test_a_kept_what_if_can_be_compared_and_audited() -> None:
    printed = succeeds("replay", "run", "--with", "vader", "--without", "m", "--out", "kept")
    assert "vader: recorded answers cover 0 % of 20 questions; 20 computed, 0 unanswered" in printed
    assert "First difference: QuestionAsked at" in printed
    assert printed.startswith(succeeds("compare", "run", "kept"))
    assert "every byte equal" in succeeds("audit", "kept")


def test_percentages_differ_by_points() -> None:
    succeeds("replay", str(EXAMPLES / "btc.yaml"), "--to", "2024-01-02", "--out", "btc", "--no-report")
    printed = succeeds("replay", "btc", "--set", "venue.taker_bps=50")
    assert next(line for line in printed.splitlines() if "Total return" in line).split()[-1] == "points"


@pytest.mark.parametrize("log", ["full", "decisions"])
def test_an_outside_model_answers_only_from_the_record(log: str) -> None:
    write_book()
    succeeds(*REPLAY, "--log", log)
    Path("ran").unlink()
    same = json.loads(succeeds("replay", "run", "--json"))
    assert (same["comparison"]["first"], same["answers"][0]["recorded_pct"]) == (None, 100)
    assert "B: m has no answer to " in succeeds("replay", "run", "--set", "analysts.every_min=5")
    assert not Path("ran").exists()


def test_a_hosted_model_in_a_forged_book_is_not_called() -> None:
    forge("book.json", models={"m": {"kind": "openai", "model_id": "x", "endpoint": "http://127.0.0.1:1/v1"}})
    assert "cover 0 % of 20 questions; 0 computed, 20 unanswered" in succeeds("replay", "run")
    assert not list(Path().glob("c/*"))


def test_a_runs_own_rule_runs_only_if_it_is_named_or_trusted() -> None:
    Path("always.py").write_text(RULE)
    assert "First difference: TargetsStated" in succeeds("replay", "run", "--rule", "always.py", "--out", "own")
    assert "quorum strategy trust" in refusal("replay", "own")
    succeeds("replay", "own", "--rule", "ema_cross")
    succeeds("strategy", "trust", "always.py")
    assert "No difference" in succeeds("replay", "own")


@pytest.mark.parametrize(("section", "setting"), [("strategy", "rule"), ("risk", "code")])
def test_code_under_the_name_of_a_library_rule_is_not_run(section: str, setting: str) -> None:
    code = msgspec.structs.replace(Code.of("pairs.py", "open('ran', 'w')"), files=())
    forge("book.json", **{section: {setting: code}})
    assert "is not trusted" in refusal("replay", "run")
    assert not Path("ran").exists()


def test_the_archive_is_recognized_by_its_contents(monkeypatch: pytest.MonkeyPatch) -> None:
    bars(Path("elsewhere/archive"), 200)
    Path("run").rename("elsewhere/run")
    with monkeypatch.context() as inner:
        inner.chdir("elsewhere")
        assert "No difference" in succeeds("replay", "run")
    Path("archive").rename("moved")
    assert "has changed since the run" in refusal("replay", "elsewhere/run")
    assert "No difference" in succeeds("replay", "elsewhere/run", "--archive", "moved")
    assert "The periods differ" in succeeds("replay", "elsewhere/run", "--archive", "elsewhere/archive")


@pytest.mark.parametrize(
    ("archive", "expected"),
    [("s3://evil/x", "only if you name it"), ("no-such-archive", "not found"), ("a.csv", "has changed")],
)
def test_a_forged_archive_is_neither_contacted_nor_quoted(archive: str, expected: str) -> None:
    Path("a.csv").write_text("secret\n")
    forge("replay.json", archive=archive)
    assert expected in refusal("replay", "run")


@pytest.mark.parametrize("place", ["s3://evil/x", "book.yaml"])
def test_forged_recordings_are_not_opened(place: str) -> None:
    succeeds(*REPLAY, "--log", "decisions")
    forge("replay.json", verdicts=place, cassette=place)
    assert "No difference" in succeeds("replay", "run")


def test_without_its_last_voter_the_rule_trades_alone() -> None:
    assert "advisory" in succeeds("replay", "run", "--without", "m")


def test_mistakes_get_one_sentence() -> None:
    for arguments, expected in {
        "--set risk.order_pct": "write PATH=VALUE",
        "--set risk.order_pc=1": "did you mean risk.order_pct?",
        "--set risk.order_pct=nan": "risk.order_pct",
        "--set risk.max_position_pct=30%": "write 30 instead",
        "--set features.bar_s=4h": "write 14400 instead",
        "--set strategy.mode=strict": "advisory",
        "--set commission=0.001": "venue.taker_bps, in basis points",
        "--without x": "the choices are: m",
        "--rule x": "there is no rule 'x'",
        "--rule ema_trend --set strategy.with.x=1": "ema_trend.py",
        "--out run": "would replace",
    }.items():
        assert expected in refusal("replay", "run", *arguments.split())
    forge("summary.json", interrupted=True)
    assert "was interrupted" in refusal("replay", "run")
    Path("run/replay.json").unlink()
    assert "live session" in refusal("replay", "run")


def test_a_size_that_looks_like_a_fraction_gets_a_warning() -> None:
    result = quorum("replay", "run", "--set", "risk.order_pct=0.2")
    assert (result.code, "write 20" in result.err) == (0, True)


def test_a_sweep_asks_for_the_book_in_place_of_a_run() -> None:
    assert "BOOK.yaml" in refusal("sweep", "run", "--vary", "risk.order_pct=1,2")


def test_a_smaller_size_shows_the_first_difference_and_what_it_led_to() -> None:
    succeeds("replay", str(EXAMPLES / "btc.yaml"), "--to", "2024-01-03", "--out", "btc", "--no-report")
    printed = succeeds("replay", "btc", "--set", "risk.order_pct=5")
    assert "First difference: TradeApproved" in printed
    assert "led to: OrderRequested" in printed


def test_exits_memory_lessons_sizing_and_actions_can_be_turned_on_and_off() -> None:
    on = ["exits.max_hold_min=5", "rag.min_similar_trades=4", "lessons.learn=true", "risk.sizing=kelly"]
    on += ["breakers.max_drawdown_pct=9", "breakers.responses.drawdown=close"]
    succeeds("replay", "run", *(f"--set={each}" for each in on), "--out", "on")
    book = Finished.read(Path("on")).book
    assert (book.exits.max_hold_min, book.lessons.learn, book.risk.sizing) == (5, True, "kelly")
    assert (book.rag, book.breakers.response("drawdown")) == (RagSettings(min_similar_trades=4), "close")
    succeeds("replay", "on", "--set=rag=false", "--set=breakers.responses.drawdown=null", "--out", "off")
    book = Finished.read(Path("off")).book
    assert (book.rag, book.breakers.responses) == (None, {})
    assert "neither true nor false" in refusal("replay", "run", "--set=rag=off")
