"""The memory in replays: no look-ahead, and recorded answers to questions that show trades."""

import threading
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from quorum.cli.backtest import why_not
from quorum.connectors.models.prompts import render
from quorum.projection.wording.evidence import explain
from quorum.replay.audit.run import audit
from quorum.replay.cassette.ask_models import InterruptedRecordingError, Recording
from quorum.replay.cassette.gateway import failed
from quorum.replay.settings import Sources
from quorum.reports.explain.text import order_lines, why_not_lines
from quorum.reports.measures.sweep_outcomes import Setting
from quorum.runs.rundir import RunDir
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.book.voting import AnalystSettings
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.trades import TradeClosed, TradesRecalled
from quorum.schemas.events.verdicts import QuestionAsked, requests_of
from tests.support.connectors.models.stubmodel import StubModel, stub_model
from tests.support.replay.cassettes import bars, book, record, replay
from tests.support.research.sweeps import sweep

RULE = StrategySettings(mode="advisory")
SHOWN = RagSettings(show_to_models=True, min_weighted_win_rate=0, min_similarity=0.1)


@pytest.fixture
def stub(tmp_path: Path) -> Iterator[StubModel]:
    bars(tmp_path / "archive", 240)
    with stub_model() as served:
        yield served


@pytest.mark.slow
def test_cutting_off_the_future_changes_nothing_that_was_recalled(tmp_path: Path) -> None:
    bars(tmp_path / "archive", 900)
    rules = book(
        None, analysts=AnalystSettings(), strategy=RULE, rag=RagSettings(min_weighted_win_rate=0.1, max_age_days=0.2)
    )
    replay(rules, tmp_path, "whole", cassette=None)
    run = RunDir(tmp_path / "whole")
    whole = list(run.events("risk-decisions", TradesRecalled))
    closed = {trade.number: trade for trade in run.events("portfolio", TradeClosed)}
    judged = [each for each in whole if each.win_rate is not None]
    assert len(judged) > 20
    assert all(closed[near.number].seq < each.seq for each in whole for near in each.neighbours)
    for last in judged[::8]:
        replay(rules, tmp_path, "cut", cassette=None, end_ns=last.observed_at + 1)
        assert list(RunDir(tmp_path / "cut").events("risk-decisions", TradesRecalled)) == whole[: whole.index(last) + 1]
    audit(tmp_path / "whole")
    refusals = "\n".join(why_not_lines(why_not.answer(str(tmp_path / "whole"), None, None, None, None, each=False)))
    assert "rag.min_weighted_win_rate is 0.1" in refusals
    assert refusals.count("similarity") >= 3
    *_, entry = (order for order in run.events("orders", OrderRequested) if order.role == "entry")
    assert any("similarity" in line for line in order_lines(explain(tmp_path / "whole", entry.id)))


@pytest.mark.slow
def test_each_question_is_paid_for_once_even_after_an_interrupt(stub: StubModel, tmp_path: Path) -> None:
    rules = book(stub, strategy=RULE, rag=SHOWN)
    stopping = threading.Event()
    with pytest.raises(InterruptedRecordingError):
        record(rules, tmp_path, stopping, lambda _: stopping.set() if stub.calls == 9 else None)
    assert stub.calls == 9
    assert replay(rules, tmp_path, "first").log_sha256 == replay(rules, tmp_path, "second").log_sha256
    asked = [
        e
        for e in requests_of(RunDir(tmp_path / "first").events("verdict-requests", QuestionAsked)).values()
        if e.model != "trend"
    ]
    assert stub.calls == len(asked)
    assert "similar situations" not in render(asked[0]).user
    assert any("similar situations" in render(each).user for each in asked)
    audit(tmp_path / "first")


@pytest.mark.slow
def test_a_sweep_records_the_questions_of_each_setting(stub: StubModel, tmp_path: Path) -> None:
    data = msgspec.to_builtins(book(stub, strategy=RULE, rag=SHOWN))
    settings: list[Setting] = [{"venue.taker_bps": 1.0}, {"venue.taker_bps": 20.0}]
    sources = Sources(archive=tmp_path / "archive", cassette=tmp_path / "cassette")
    assert [outcome.failure for outcome in sweep(data, settings, sources, 1)] == ["", ""]


@pytest.mark.slow
def test_all_settings_of_a_sweep_share_one_budget(stub: StubModel, tmp_path: Path) -> None:
    rules = book(stub, strategy=RULE, rag=SHOWN)
    cap = sum(record(rules, tmp_path).cost_usd.values()) * 5 / 4
    stub.prompt_tokens = stub.reply_tokens = 0
    settings: list[Setting] = [{"venue.taker_bps": fee, "budget.per_run_usd": f"{cap:.4f}"} for fee in (1, 20, 40)]
    sources = Sources(archive=tmp_path / "archive", cassette=tmp_path / "shared")
    with pytest.raises(QuorumError, match="over budget"):
        sweep(msgspec.to_builtins(rules), settings, sources, 1)
    assert 0 < (stub.prompt_tokens * 2 + stub.reply_tokens * 10) / 1e6 <= cap


@pytest.mark.slow
def test_a_recording_gives_up_on_an_unreachable_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bars(tmp_path / "archive", 600)
    monkeypatch.setattr(Recording, "ask_model", lambda _, request: failed(request, "unavailable", 0))
    with pytest.raises(QuorumError, match="20 times in a row"):
        record(book(None, rag=SHOWN), tmp_path)
