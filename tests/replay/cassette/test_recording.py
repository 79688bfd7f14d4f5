"""Models are asked once, before the replay and within the budget; later runs reuse their answers."""

import threading
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from quorum.books.combinations import settings_of
from quorum.replay.audit.run import audit
from quorum.replay.cassette.ask_models import InterruptedRecordingError
from quorum.replay.cassette.find_questions import ArchiveSpan, estimate
from quorum.replay.cassette.gateway import NotRecordedError
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.settings import Sources
from quorum.reports.pages.results import Summary
from quorum.research.experiments.shared_data import SharedData
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.runs.cassette import read_cassette
from quorum.runs.rundir import RunDir
from quorum.schemas.book.voters import BudgetSettings, Caps
from quorum.schemas.errors import ArchiveError, QuorumError
from quorum.schemas.events.verdicts import (
    ModelCallEnded,
    ModelCallStarted,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    requests_of,
)
from tests.support.connectors.models.stubmodel import StubModel, stub_model
from tests.support.replay.cassettes import MODELS, bars, book, model, record, replay
from tests.support.research.sweeps import book_with, experiment_of, plan_of

pytestmark = pytest.mark.slow

D = Decimal
QUESTIONS = 40
"""Number of questions on one instrument: one every 15 minutes for 600 minutes, the last one at the end."""


@dataclass
class Scene:
    root: Path
    stub: StubModel

    def calls(self) -> int:
        return self.stub.calls

    def spent(self) -> Decimal:
        return spent(self.root / "cassette")


def spent(cassette: Path) -> Decimal:
    """Return the cost of all calls on a cassette. A call without an end counts at its worst-case cost."""
    worst: dict[str, Decimal] = {}
    for _, event in read_cassette(cassette):
        if isinstance(event, ModelCallStarted):
            worst[event.id] = event.worst_cost_usd
        elif isinstance(event, ModelCallEnded):
            worst[event.cause] = event.cost_usd
    return sum(worst.values(), D(0))


def coverage(summary: Summary) -> dict[str, AnswerCoverage]:
    return msgspec.convert(summary.run["coverage"], dict[str, AnswerCoverage])


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    bars(tmp_path / "archive")
    with stub_model() as stub:
        yield Scene(tmp_path, stub)


def test_a_second_run_makes_no_calls_and_writes_the_same_log(scene: Scene) -> None:
    rules = book(scene.stub)
    first = replay(rules, scene.root, "first")
    asked = {name: coverage(first)[name] for name in MODELS}
    questions = asked["one"].requests
    assert questions >= QUESTIONS
    for name in MODELS:
        assert (asked[name].asked, asked[name].calls) == (questions, questions)
        assert asked[name].cost_usd > 0 == asked[name].recorded_cost_usd
    assert scene.calls() == 2 * questions
    paid = sum((each.cost_usd for each in asked.values()), D(0))
    assert paid == scene.spent() == D(scene.stub.prompt_tokens * 2 + scene.stub.reply_tokens * 10) / 1_000_000

    second = replay(rules, scene.root, "second")
    assert scene.calls() == 2 * questions
    assert second.log_sha256 == first.log_sha256
    for name in MODELS:
        again = coverage(second)[name]
        assert again == AnswerCoverage(
            requests=questions,
            recorded=questions,
            versions={"stub-1": questions},
            recorded_cost_usd=asked[name].cost_usd,
        )
    audit(scene.root / "second")


def test_a_second_run_works_with_unreachable_models(scene: Scene) -> None:
    rules = book(scene.stub)
    first = replay(rules, scene.root, "first")
    elsewhere = {**rules.models, **{name: model(None) for name in MODELS}}
    again = replay(replace(rules, models=elsewhere), scene.root, "second")
    assert again.log_sha256 == first.log_sha256


def test_a_verdict_arrives_after_its_measured_latency(tmp_path: Path) -> None:
    bars(tmp_path / "archive", 60)
    with stub_model(delay_s=0.05) as stub:
        replay(book(stub), tmp_path, "run")
    verdicts = [one for one in RunDir(tmp_path / "run").events("journal", VerdictGiven) if one.model in MODELS]
    asked_at = {
        cause.id: cause.observed_at
        for cause in requests_of(RunDir(tmp_path / "run").events("verdict-requests", QuestionAsked)).values()
    }
    assert verdicts
    for one in verdicts:
        assert one.latency_ms >= 50
        assert one.observed_at == asked_at[one.request_id] + one.latency_ms * 1_000_000


def test_asks_again_if_model_parameters_change_but_not_prices(scene: Scene) -> None:
    rules = book(scene.stub)
    record(rules, scene.root)
    calls = scene.calls()
    warmer = replace(rules, models={**rules.models, "two": model(scene.stub, temperature=0.7)})
    asked = record(warmer, scene.root)
    assert asked.calls.keys() == {"two"}
    assert scene.calls() == calls + calls // 2
    dearer = replace(rules, models={**rules.models, "two": model(scene.stub, usd_per_million_prompt_tokens=D(9))})
    assert not record(dearer, scene.root).calls  # prices do not affect answers


class TestPolicies:
    def test_raises_without_a_cassette_and_calls_no_model(self, scene: Scene) -> None:
        with pytest.raises(NotRecordedError, match=r"'one' has no recorded answer .* add --cassette DIR"):
            replay(book(scene.stub), scene.root, "run", cassette=None)
        assert not scene.calls()

    def test_fallback_asks_only_offline_voters(self, scene: Scene) -> None:
        rules = book(scene.stub, on_unrecorded="fallback")
        counts = coverage(replay(rules, scene.root, "run", cassette=None))
        assert counts["trend"].asked == counts["trend"].requests > 0
        assert counts["one"].unanswered == counts["one"].requests > 0
        failures = RunDir(scene.root / "run").events("journal", VerdictFailed)
        assert {failure.reason for failure in failures} == {"not_recorded"}
        assert not scene.calls()

    def test_hold_asks_no_voter(self, scene: Scene) -> None:
        counts = coverage(replay(book(scene.stub, on_unrecorded="hold"), scene.root, "run", cassette=None))
        assert all(each.unanswered == each.requests > 0 for each in counts.values())

    def test_fail_raises_without_calling_a_model(self, scene: Scene) -> None:
        with pytest.raises(QuorumError, match="no recorded verdict of model 'one'"):
            replay(book(scene.stub, on_unrecorded="fail"), scene.root, "run")
        assert not scene.calls()

    @pytest.mark.parametrize("policy", ["fallback", "hold", "fail"])
    def test_every_policy_uses_recorded_answers(self, policy: str, scene: Scene) -> None:
        record(book(scene.stub), scene.root)
        rules = book(scene.stub, on_unrecorded=policy, analysts=replace(book(scene.stub).analysts, models=MODELS))
        counts = coverage(replay(rules, scene.root, "run"))
        assert all(each.recorded == each.requests > 0 for each in counts.values())


class TestBudget:
    @pytest.mark.parametrize("cap", ["0.05", "0.10"])
    def test_never_exceeds_a_cap_and_asks_the_rest_once_it_is_raised(self, cap: str, scene: Scene) -> None:
        rules = book(scene.stub, budget=BudgetSettings(per_run_usd=D(cap)))
        first = coverage(replay(rules, scene.root, "first"))
        assert 0 < scene.spent() <= D(cap)
        stopped = sum(first[name].over_budget for name in MODELS)
        assert stopped == sum(first[name].unanswered for name in MODELS) > 0
        reasons = [one.reason for one in RunDir(scene.root / "first").events("journal", VerdictFailed)]
        assert reasons == ["over_budget"] * stopped

        calls = scene.calls()
        same = replay(rules, scene.root, "same")  # an unfinished recording keeps the rest of its budget
        assert scene.spent() <= D(cap)
        assert scene.calls() - calls <= 1
        assert sum(coverage(same)[name].over_budget for name in MODELS) == stopped - (scene.calls() - calls)

        more = coverage(replay(replace(rules, budget=BudgetSettings(per_run_usd=D(5))), scene.root, "more"))
        assert not any(more[name].unanswered for name in MODELS)
        assert sum(more[name].recorded + more[name].asked for name in MODELS) == 2 * more["one"].requests

    def test_reports_questions_that_were_over_budget(self, scene: Scene) -> None:
        asked = record(book(scene.stub, budget=BudgetSettings(per_run_usd=D("0.05"))), scene.root)
        assert {failure.reason for failure in asked.failed.values()} == {"over_budget"}
        assert all("budget of all models per run" in failure.detail for failure in asked.failed.values())

    def test_a_model_cap_stops_only_that_model(self, scene: Scene) -> None:
        rules = book(scene.stub, budget=BudgetSettings(models={"one": Caps(per_run_usd=D("0.03"))}))
        asked = record(rules, scene.root)
        assert {model for model, _, _ in asked.failed} == {"one"}
        assert asked.calls["two"] >= QUESTIONS

    def test_a_recording_after_a_complete_one_has_the_full_budget(self, scene: Scene) -> None:
        rules = book(scene.stub, budget=BudgetSettings(per_run_usd=D("0.40")))
        assert not record(rules, scene.root).failed
        once = scene.spent()
        assert once > D("0.10")
        warmer = {name: model(scene.stub, temperature=0.5) for name in MODELS}
        assert not record(replace(rules, models={**rules.models, **warmer}), scene.root).failed
        assert scene.spent() == 2 * once

    @pytest.mark.parametrize("fault_pct", [0, 40])
    def test_concurrent_calls_stay_within_the_budget_despite_failures(self, fault_pct: int, tmp_path: Path) -> None:
        bars(tmp_path / "archive", 1_500)
        dear = {"usd_per_million_prompt_tokens": D(20), "usd_per_million_reply_tokens": D(100), "max_concurrent": 50}
        with stub_model(delay_s=0.005, fault_pct=fault_pct) as stub:
            rules = book(stub, budget=BudgetSettings(per_run_usd=D(1)))
            models = {**rules.models, **{name: model(stub, **dear) for name in MODELS}}
            asked = record(replace(rules, models=models), tmp_path)
        assert asked.failed
        assert D("0.80") < spent(tmp_path / "cassette") <= 1


class TestFailures:
    def test_an_unreachable_model_ends_the_recording_and_keeps_other_answers(self, scene: Scene) -> None:
        rules = book(scene.stub)
        models = {**rules.models, "one": model(None, max_concurrent=4)}
        with pytest.raises(QuorumError, match="model 'one' failed 20 times in a row"):
            record(replace(rules, models=models), scene.root)
        recorded = RecordedVerdicts.load(scene.root / "cassette")
        assert len(recorded) == scene.calls()
        assert record(rules, scene.root).calls["two"] == QUESTIONS - len(recorded)
        assert scene.calls() == 2 * QUESTIONS

    def test_asks_again_after_an_unreachable_model_but_not_after_a_failed_answer(self, tmp_path: Path) -> None:
        bars(tmp_path / "archive", 300)
        with stub_model(fault_pct=100) as stub:  # the first call of every question fails
            first = replay(book(stub), tmp_path, "first")
            calls = stub.calls
            missed = sum(coverage(first)[name].unanswered for name in MODELS)
            second = replay(book(stub), tmp_path, "second")
            assert stub.calls == calls + missed
            third = replay(book(stub), tmp_path, "third")
            assert stub.calls == calls + missed
        assert third.log_sha256 == second.log_sha256
        assert sum(coverage(first)[name].calls for name in MODELS) == calls > 2 * coverage(first)["one"].requests


def test_an_interrupted_recording_keeps_its_answers_and_can_resume(scene: Scene) -> None:
    rules = book(scene.stub, models={name: model(scene.stub, max_concurrent=2) for name in MODELS})
    rules = replace(rules, analysts=replace(rules.analysts, models=MODELS))
    stopping = threading.Event()
    scene.stub.delay_s = 0.02
    with pytest.raises(InterruptedRecordingError, match="are kept in"):
        record(rules, scene.root, stopping, lambda _: stopping.set())
    recorded = len(RecordedVerdicts.load(scene.root / "cassette"))
    assert 0 < recorded == scene.calls() < 2 * QUESTIONS
    asked = record(rules, scene.root)
    assert len(asked.requests) == scene.calls() - recorded
    assert not record(rules, scene.root).calls


def test_a_resumed_recording_counts_what_was_already_spent(scene: Scene) -> None:
    rules = book(scene.stub, budget=BudgetSettings(per_run_usd=D("0.30")))
    assert record(replace(rules, budget=BudgetSettings(per_run_usd=D("0.10"))), scene.root).failed
    before = scene.spent()
    assert record(rules, scene.root).requests
    assert before < scene.spent() <= D("0.30")


def test_an_estimate_bounds_the_cost_without_calling_models(scene: Scene) -> None:
    rules = book(scene.stub)
    one, two = estimate(rules, ArchiveSpan(scene.root / "archive", None, None), scene.root / "cassette", lambda _: None)
    assert not scene.calls()
    assert not (scene.root / "cassette").exists()
    asked = record(rules, scene.root)
    for each in (one, two):
        assert each.questions == asked.calls[each.model]
        assert asked.cost_usd[each.model] <= each.worst_usd
        assert D("0.3") < asked.cost_usd[each.model] / each.likely_usd < 3
    left = estimate(rules, ArchiveSpan(scene.root / "archive", None, None), scene.root / "cassette", lambda _: None)
    assert [(each.questions, each.worst_usd) for each in left] == [(0, D(0))] * 2


def test_models_are_asked_only_if_the_screen_passes_the_question(scene: Scene) -> None:
    rules = book(scene.stub)
    rules = replace(rules, analysts=replace(rules.analysts, screen="one", models=("two", "trend")))
    asked = record(rules, scene.root)
    assert asked.calls["one"] == QUESTIONS
    first = replay(rules, scene.root, "run")
    assert 0 < asked.calls["two"] == coverage(first)["two"].requests < QUESTIONS
    assert not any(coverage(first)[name].calls for name in MODELS)
    assert scene.calls() == asked.calls["one"] + asked.calls["two"]


def test_a_sweep_calls_models_once_for_all_settings(scene: Scene) -> None:
    data = {
        "name": "voters",
        "instruments": [{"id": "BTC/USD@test"}],
        "features": {"ema_fast": 5, "ema_slow": 12},
        "analysts": {"models": ["one"]},
        "consensus": {"agree": 1},
        "models": {
            "one": {
                "kind": "openai",
                "model_id": "stub-1",
                "endpoint": scene.stub.url,
                "usd_per_million_prompt_tokens": 2,
                "usd_per_million_reply_tokens": 10,
            }
        },
    }
    settings = settings_of({"risk.order_pct": (5, 10, 20)})
    sources = Sources(archive=scene.root / "archive", cassette=scene.root / "cassette")
    first, again = (experiment_of(plan_of(data, settings, sources)).summary for _ in range(2))
    assert 0 == again.spent_usd < first.spent_usd < 1
    calls = scene.calls()
    assert calls >= QUESTIONS
    shared_data = SharedData(sources, book_with(data, settings[0]))
    outcomes = [shared_data.outcome(book_with(data, setting), setting) for setting in settings]
    assert not any(outcome.failure for outcome in outcomes)
    assert scene.calls() == calls


def test_a_sweep_raises_if_answers_are_missing(scene: Scene) -> None:
    data = {
        "name": "voters",
        "instruments": [{"id": "BTC/USD@test"}],
        "analysts": {"models": ["one"]},
        "consensus": {"agree": 1},
        "budget": {"per_run_usd": 0.001},
        "models": {"one": {"kind": "openai", "model_id": "gpt-4o-mini", "endpoint": scene.stub.url}},
    }
    sources = Sources(archive=scene.root / "archive", cassette=scene.root / "cassette")
    with pytest.raises(QuorumError, match="questions to model 'one' have no answer: over budget"):
        experiment_of(plan_of(data, [{}], sources))


def test_a_damaged_cassette_raises_without_calling_models(scene: Scene) -> None:
    rules = book(scene.stub)
    record(rules, scene.root)
    calls = scene.calls()
    (path,) = (scene.root / "cassette").glob("*.cassette")
    path.write_bytes(path.read_bytes().replace(b'"confidence":0.', b'"confidence":0.1', 1))
    for ask in (lambda: replay(rules, scene.root, "run"), lambda: record(rules, scene.root)):
        with pytest.raises(ArchiveError, match=r"00000001\.cassette, line \d+: invalid entry"):
            ask()
    assert scene.calls() == calls
