"""`quorum models record`, and `--cassette` of `quorum replay` and `quorum sweep`: model calls, cost and exit codes."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from quorum import backtest
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.runs.cassette import read_cassette
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.cli.commands import ROOT, quorum, refusal
from tests.support.connectors.models.stubmodel import StubModel, stub_model
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars

pytestmark = pytest.mark.slow
QUESTIONS = 20


@pytest.fixture
def stub(tmp_path: Path) -> Iterator[StubModel]:
    bars(tmp_path / "archive", 300)
    with stub_model() as model:
        yield model


def write_book(folder: Path, stub: StubModel, **changes: object) -> Path:
    data = {
        "name": "voters",
        "archive": "archive",
        "instruments": [{"id": BTC}],
        "analysts": {"models": ["one"]},
        "consensus": {"agree": 1},
        "budget": {"per_run_usd": 100},
        "models": {"one": {"kind": "openai", "model_id": "gpt-4o-mini", "endpoint": stub.url}},
    }
    path = folder / "book.yaml"
    path.write_text(yaml.safe_dump({**data, **changes}))
    return path


@pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
def test_less_than_a_dollar_needs_no_consent_and_is_paid_once(tmp_path: Path, stub: StubModel) -> None:
    book = write_book(tmp_path, stub, budget={})
    assert quorum("models", "record", book, "--cassette", tmp_path / "c").code == 0
    backtest(book, cassette=tmp_path / "c")
    assert stub.calls == QUESTIONS
    backtest(book, cassette=tmp_path / "d")
    assert stub.calls == 2 * QUESTIONS


def test_estimate_prints_the_cost_without_calling_a_model(tmp_path: Path, stub: StubModel) -> None:
    result = quorum("models", "record", write_book(tmp_path, stub), "--cassette", tmp_path / "c", "--estimate")
    assert (result.code, result.err) == (0, "")
    assert f" {QUESTIONS} " in result.out
    assert "$10 per day" in result.out
    assert "thinking is a guess" in result.out
    boundless = quorum(
        "models",
        "record",
        write_book(tmp_path, stub, budget={"per_day_usd": None}),
        "--cassette",
        tmp_path / "c",
        "--estimate",
    )
    assert "spending is unlimited" in boundless.out
    assert not stub.calls
    assert not (tmp_path / "c").exists()


def test_recorded_answers_are_replayed_without_model_calls(tmp_path: Path, stub: StubModel) -> None:
    book = write_book(tmp_path, stub)
    result = quorum("models", "record", book, "--cassette", tmp_path / "c")
    assert result.code == 0, result
    assert result.out.startswith(f"{QUESTIONS} questions answered by {QUESTIONS} calls for $0.")
    again = quorum("models", "record", book, "--cassette", tmp_path / "c")
    assert again.out.startswith("0 questions answered by 0 calls for $0.000000;")
    result = quorum("replay", book, "--cassette", tmp_path / "c", "--out", tmp_path / "run")
    assert (result.code, result.err) == (0, "")
    coverage = json.loads((tmp_path / "run" / "summary.json").read_text())["run"]["coverage"]["one"]
    assert (coverage["recorded"], coverage["calls"], coverage["cost_usd"]) == (QUESTIONS, 0, "0")
    assert float(coverage["recorded_cost_usd"]) > 0
    notes = quorum("explain", tmp_path / "run", "--notes").out
    assert f"$0.0000 in this run and ${float(coverage['recorded_cost_usd']):.4f} when recorded" in notes
    assert "Paid when recorded, USD" in (tmp_path / "run" / "report.html").read_text()
    assert stub.calls == QUESTIONS
    result = quorum("replay", book, "--verdicts", tmp_path / "c", "--out", tmp_path / "other")
    assert result.code == 0, result
    assert stub.calls == QUESTIONS


def test_a_replay_over_budget_warns_and_completes(tmp_path: Path, stub: StubModel) -> None:
    book = write_book(tmp_path, stub, budget={"per_run_usd": 0.002})
    result = quorum("replay", book, "--cassette", tmp_path / "c", "--out", tmp_path / "run")
    assert result.code == 0
    assert "questions to model 'one' have no answer: over budget (the call may cost $0." in result.err
    coverage = json.loads((tmp_path / "run" / "summary.json").read_text())["run"]["coverage"]["one"]
    assert coverage["over_budget"] == coverage["unanswered"] == QUESTIONS - coverage["asked"] > 0
    recorded = quorum("models", "record", book, "--cassette", tmp_path / "c")
    assert recorded.code == 1
    assert "have no answer: over budget" in recorded.err


def test_a_sweep_asks_each_question_once(tmp_path: Path, stub: StubModel) -> None:
    book = write_book(tmp_path, stub)
    vary = ("--vary", "risk.order_pct=5,10", "--workers", "1", "--out", tmp_path / "sweep")
    for _ in range(2):
        result = quorum("sweep", book, *vary, "--cassette", tmp_path / "c")
        assert result.code == 0, result
        assert "failed" not in result.out
        assert stub.calls == QUESTIONS


class TestRefusals:
    def test_rejects_a_replay_of_paid_models_without_a_cassette(self, tmp_path: Path, stub: StubModel) -> None:
        error = refusal("replay", write_book(tmp_path, stub), "--out", tmp_path / "run")
        assert "add --cassette DIR to ask it" in error

    def test_rejects_recording_a_book_with_only_offline_voters(self, tmp_path: Path, stub: StubModel) -> None:
        book = write_book(tmp_path, stub, models={"one": {"kind": "trend"}})
        assert "uses only offline voters" in refusal("models", "record", book, "--cassette", tmp_path / "c")

    def test_rejects_a_model_without_a_price(self, tmp_path: Path, stub: StubModel) -> None:
        book = write_book(tmp_path, stub, models={"one": {"kind": "openai", "model_id": "mine", "endpoint": stub.url}})
        for more in ((), ("--estimate",)):
            error = refusal("models", "record", book, "--cassette", tmp_path / "c", *more)
            assert "usd_per_million_prompt_tokens and usd_per_million_reply_tokens" in error

    def test_rejects_a_damaged_cassette_with_file_and_line(self, tmp_path: Path, stub: StubModel) -> None:
        book = write_book(tmp_path, stub)
        quorum("models", "record", book, "--cassette", tmp_path / "c")
        (path,) = (tmp_path / "c").glob("*.cassette")
        path.write_bytes(path.read_bytes().replace(b"digest", b"DIGEST", 1))
        for command in (("models", "record"), ("replay",)):
            error = refusal(*command, book, "--cassette", tmp_path / "c")
            assert f"{path}, line " in error
        assert stub.calls == QUESTIONS

    def test_rejects_a_cassette_with_the_kafka_engine(self, tmp_path: Path, stub: StubModel) -> None:
        book = write_book(tmp_path, stub)
        assert "--verdicts" in refusal("replay", book, "--engine", "kafka", "--cassette", tmp_path / "c")


@pytest.mark.parametrize("blow", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_recording_resumes_without_repeating_answered_questions(
    blow: signal.Signals, tmp_path: Path, stub: StubModel
) -> None:
    """The process is stopped during calls; the next recording asks only the remaining questions."""
    stub.delay_s = 0.05
    model = {"kind": "openai", "model_id": "gpt-4o-mini", "endpoint": stub.url, "max_concurrent": 2}
    book = write_book(tmp_path, stub, models={"one": model})
    command = [sys.executable, "-m", "quorum.cli", "models", "record", str(book), "--cassette", str(tmp_path / "c")]
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    while stub.calls < 6 and process.poll() is None:
        time.sleep(0.005)
    os.kill(process.pid, blow)
    _, errors = process.communicate()
    answered = [event for _, event in read_cassette(tmp_path / "c") if isinstance(event, VerdictGiven)]
    if blow == signal.SIGINT:
        assert process.returncode == 130, errors
        assert "are kept in" in errors
        assert len(answered) == stub.calls
    assert 2 <= len(answered) < QUESTIONS
    asked = stub.calls
    result = quorum("models", "record", book, "--cassette", tmp_path / "c")
    assert result.code == 0, result
    assert stub.calls - asked == QUESTIONS - len(answered)
    assert len(RecordedVerdicts.load(tmp_path / "c")) == QUESTIONS
