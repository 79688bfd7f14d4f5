"""A recording stops paying a model that keeps failing, and every result says who really decided."""

import json
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorum.connectors.models import client
from quorum.replay.cassette import ask_models
from quorum.runs.cassette import read_cassette
from quorum.runs.rundir import RunDir
from quorum.schemas.events.verdicts import ModelCallEnded, VerdictFailed, VerdictGiven
from tests.support.cli.commands import CommandResult, quorum
from tests.support.connectors.models.faults import GOOD
from tests.support.connectors.models.servers import ChatWire, Server, made, serving
from tests.support.patience import PATIENCE_S
from tests.support.pinned import pinned
from tests.support.replay.archives import BTC, archive, bar

pytestmark = pytest.mark.slow
WIRE = ChatWire()
QUESTIONS = 12
NO_VOTES = {"unparsable": WIRE.votes(text="I would buy."), "refused": WIRE.refuses()}


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setattr(client, "WAIT_S", 0.001)
    closes = [100 + 0.1 * minute + 0.3 * (-1) ** minute for minute in range(15 * QUESTIONS)]
    rising = [bar(BTC, minute, close, open=close, high=close, low=close) for minute, close in enumerate(closes)]
    archive(tmp_path / "archive", bars=rising)
    with serving() as made_server:
        yield made_server


def run(command: str, folder: Path, server: Server, *options: str, **changes: Any) -> CommandResult:
    prices = {"usd_per_million_prompt_tokens": 1.25, "usd_per_million_reply_tokens": 10}
    model = {"kind": "openai", "model_id": "x", "endpoint": WIRE.endpoint(server), "max_concurrent": 1, **prices}
    book = pinned(
        {
            "name": "b",
            "archive": "archive",
            "instruments": [{"id": BTC}],
            "features": {"ema_fast": 3, "ema_slow": 40},
            "models": {"m": model, "trend": {"kind": "trend"}},
            "analysts": {"models": ["m", "trend"], "deadline_s": int(PATIENCE_S)},
            "consensus": {"agree": 2, "fallback": "trend"},
            "strategy": {"rule": "none"},
        }
    )
    (folder / "book.yaml").write_text(yaml.safe_dump(book | changes))
    out = () if command == "models record" else ("--out", str(folder / command))
    return quorum(*command.split(), folder / "book.yaml", "--cassette", folder / "c", "--yes", *out, *options)


def about_voters(caveats: list[str]) -> list[str]:
    return [each for each in caveats if each.startswith(("The model ", "The fallback "))]


def kept(folder: Path, kind: type) -> list[Any]:
    return [event for _, event in read_cassette(folder / "c") if isinstance(event, kind)]


@pytest.mark.parametrize("reason", NO_VOTES)
def test_a_streak_of_failures_stops_the_paying(
    reason: str, tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ask_models, "MAX_FAILURES", 4)
    server.plays([NO_VOTES[reason]])
    result = run("replay", tmp_path, server)
    assert (result.code, result.out) == (1, "")
    assert "'m' failed 4 times in a row" in result.err
    assert [failure.reason for failure in kept(tmp_path, VerdictFailed)] == [reason] * 4


@pytest.mark.parametrize(("status", "remedy"), [(404, "correct its settings"), (503, "once it responds")])
def test_waiting_is_advised_only_if_the_server_may_recover(
    status: int, remedy: str, tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ask_models, "MAX_FAILURES", 2)
    server.plays([made({"detail": "Not here."}, status)])
    assert remedy in run("replay", tmp_path, server).err


@pytest.mark.parametrize("log", ["full", "decisions", "none"])
def test_the_result_says_that_the_fallback_traded_alone(log: str, tmp_path: Path, server: Server) -> None:
    server.plays([NO_VOTES["unparsable"]])
    result = run("replay", tmp_path, server, "--log", log, "--no-report")
    assert result.code == 0, result
    summary = json.loads((tmp_path / "replay" / "summary.json").read_text())
    failed, fallback = about_voters(summary["caveats"])
    assert f"'m' failed {QUESTIONS} of {QUESTIONS} questions" in failed
    assert "'trend' decided" in fallback
    assert all(sentence in result.out for sentence in (failed, fallback))
    assert summary["decided_by"] in quorum("explain", tmp_path / "replay", "--notes").out
    if log == "full":
        signals = summary["questions"]["consensus"]["BUY"]
        assert summary["questions"]["backed"] == {"trend": signals}
        assert f"backed by m 0, trend {signals}" in summary["decided_by"]


@pytest.mark.parametrize("log", ["full", "none"])
def test_the_result_says_that_a_model_was_late(log: str, tmp_path: Path, server: Server) -> None:
    models = {"m": {"kind": "trend", "latency_ms": 3_000}, "trend": {"kind": "trend"}}
    analysts = {"models": list(models), "deadline_s": 2}
    assert run("replay", tmp_path, server, "--log", log, "--no-report", models=models, analysts=analysts).code == 0
    late, fallback = about_voters(json.loads((tmp_path / "replay" / "summary.json").read_text())["caveats"])
    assert f"'m' answered {QUESTIONS} of {QUESTIONS} questions after" in late
    assert "'trend' decided" in fallback


def test_a_sweep_says_that_the_fallback_may_have_decided(tmp_path: Path, server: Server) -> None:
    server.plays([WIRE.votes(GOOD)])
    result = run("sweep", tmp_path, server, "--vary", "risk.order_pct=5,10", "--workers", "1")
    assert "'trend' decides alone" in " ".join((result.out + result.err).split())


def test_record_counts_failures_also_those_of_an_earlier_recording(tmp_path: Path, server: Server) -> None:
    server.plays([NO_VOTES["refused"]] * 3 + [WIRE.votes(GOOD)])
    first = run("models record", tmp_path, server)
    second = run("models record", tmp_path, server)
    assert first.out.startswith(f"{QUESTIONS - 3} questions answered and 3 failed by {QUESTIONS} calls")
    assert (first.code, second.code, len(server.requests)) == (1, 1, QUESTIONS)
    assert f"3 of {QUESTIONS} answers of model 'm' are no vote" in second.err


def test_a_sweep_does_not_rank_the_fallback_s_results(tmp_path: Path, server: Server) -> None:
    server.plays([NO_VOTES["refused"]])
    result = run("sweep", tmp_path, server, "--vary", "risk.order_pct=5,10", "--workers", "1")
    assert (result.code, "are no vote" in result.err) == (2, True)


def test_rate_limits_inside_http_200_are_asked_again_at_once(tmp_path: Path, server: Server) -> None:
    server.plays([made({"error": {"message": "Busy.", "code": 429}})] * 10 + [WIRE.votes(GOOD)])
    assert run("models record", tmp_path, server).code == 0
    assert (len(kept(tmp_path, VerdictGiven)), kept(tmp_path, VerdictFailed)) == (QUESTIONS, [])


@pytest.mark.parametrize("failure", [WIRE.error(504), made("<html>Bad gateway</html>")], ids=["timeout", "proxy"])
def test_a_failure_of_the_transport_is_asked_again_next_time(failure: Any, tmp_path: Path, server: Server) -> None:
    server.plays([failure, failure, WIRE.votes(GOOD)])
    first = run("models record", tmp_path, server)
    second = run("models record", tmp_path, server)
    assert (first.code, second.code, second.out[:20]) == (1, 0, "2 questions answered")
    assert (len(kept(tmp_path, VerdictGiven)), kept(tmp_path, VerdictFailed)) == (QUESTIONS, [])


@pytest.mark.parametrize("failure", [WIRE.error(504), made("<html>Bad gateway</html>")], ids=["timeout", "proxy"])
def test_the_log_bills_a_paid_call_that_brought_no_answer(failure: Any, tmp_path: Path, server: Server) -> None:
    server.plays([failure, failure, WIRE.votes(GOOD)])
    assert run("replay", tmp_path, server, "--no-report").code == 0
    failures = RunDir(tmp_path / "replay").events("journal", VerdictFailed)
    paid = [call.cost_usd for call in kept(tmp_path, ModelCallEnded)[:2]]
    assert all(paid)
    assert [each.cost_usd for each in failures] == paid
    assert quorum("audit", tmp_path / "replay").code == 0


@pytest.mark.parametrize("status", [400, 404, 504])
def test_one_command_asks_a_failed_question_once(status: int, tmp_path: Path, server: Server) -> None:
    server.plays([made({"detail": "Not here."}, status)] * 3 + [WIRE.votes(GOOD)])
    assert run("models record", tmp_path, server).code == 1
    assert (len(server.requests), len(kept(tmp_path, VerdictGiven))) == (QUESTIONS, QUESTIONS - 3)


def test_hidden_thinking_counts_against_the_cap(tmp_path: Path, server: Server) -> None:
    usage = {"prompt_tokens": 500, "completion_tokens": 100, "total_tokens": 1500}
    server.plays([made({"choices": [{"message": {"content": GOOD}}], "usage": usage})])
    assert run("models record", tmp_path, server, budget={"per_run_usd": 0.1}).code == 1
    assert [call.cost_usd for call in kept(tmp_path, ModelCallEnded)] == [Decimal("0.010625")] * 8


@pytest.mark.parametrize("options", [(), ("--estimate",)])
def test_nothing_is_paid_for_bars_that_a_replay_refuses(
    options: tuple[str, ...], tmp_path: Path, server: Server
) -> None:
    server.plays([WIRE.votes(GOOD)])
    result = run("models record", tmp_path, server, *options, features={"bar_s": 30})
    assert (result.code, len(server.requests)) == (2, 0)
    assert "its bars last 60 s" in result.err


def test_a_recording_waits_as_long_as_the_body_of_a_rate_limit_says(tmp_path: Path, server: Server) -> None:
    limited = made([{"error": {"code": 429, "details": [{"retryDelay": "0.3s"}]}}], 429)
    server.plays([limited] * 7 + [WIRE.votes(GOOD)])
    assert run("models record", tmp_path, server).code == 0
    ends = [each.observed_at for each in kept(tmp_path, ModelCallEnded)]
    assert (len(server.requests), ends[7] - ends[0] > 6 * 0.3e9) == (QUESTIONS + 7, True)


def test_a_result_names_each_model_that_answered_under_one_name(tmp_path: Path, server: Server) -> None:
    old, new = (made(json.loads(WIRE.votes(GOOD).body) | {"model": each}) for each in ("x-1", "x-2"))
    server.plays([old] * 3 + [new])
    for command in ("replay", "models record"):
        result = run(command, tmp_path, server)
        assert "3 from x-1, 9 from x-2" in " ".join((result.out + result.err).split())
    assert quorum("audit", tmp_path / "replay").code == 0


def test_a_web_search_is_named_before_a_backtest_and_in_its_result(tmp_path: Path, server: Server) -> None:
    server.plays([WIRE.votes(GOOD)])
    search = "--set", "models.m.extra_body={web_search_options: {}}"
    assert "searches the web" in run("models record", tmp_path, server, "--estimate", *search).err
    assert "searches the web" in run("replay", tmp_path, server, *search).err
    assert "models.m.extra_body.web_search_options" in (tmp_path / "replay" / "summary.json").read_text()
