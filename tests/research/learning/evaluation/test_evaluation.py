"""Scores, their intervals, and the comparison of voters, with models whose votes are planted."""

from collections.abc import Callable, Sequence
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from quorum.connectors.models.own.llama import VoteProbabilities
from quorum.files.untrusted_paths import file_sha256
from quorum.research.learning.card import Card, read_card, training_software, write_card
from quorum.research.learning.data.examples import ExamplesManifest, TrainingExample, write_examples
from quorum.research.learning.evaluation import evaluate
from quorum.research.learning.evaluation.metrics import Draws, overlap_of
from quorum.research.learning.evaluation.scores import Table
from quorum.research.learning.evaluation.voters import Ask, Said
from quorum.research.learning.lora.settings import CurvePoint, LoraSettings, batches_of, best_of, should_stop
from quorum.schemas.events.verdicts import Action
from tests.support.cli.commands import quorum, refusal
from tests.support.connectors.labelled import confusion, macro_f1
from tests.support.research.learning.examples import example

ACTIONS: tuple[Action, ...] = ("BUY", "SELL", "HOLD", "HOLD")
CHANCES = {"BUY": 0.5, "SELL": 0.25, "HOLD": 0.25}
MOVES = {"BUY": 0.5, "SELL": -0.3, "HOLD": 0.05}
OUTCOMES = [
    example(f"item {i}", action, at=10 * i + 10, until=10 * i + 20, return_pct=MOVES[action], cost_pct=0.1)
    for i, action in enumerate(ACTIONS * 30)
]


def model(vote: Callable[[TrainingExample], Action], confidence: float = 0.8) -> Ask:
    def ask(asked: TrainingExample) -> Said:
        action = vote(asked)
        return Said(action, confidence, {each: confidence if each == action else 0.1 for each in ACTIONS})

    return ask


def compared(test: Sequence[TrainingExample], **models: Ask) -> dict[str, Table]:
    return evaluate.compare(models, test, test, lambda *_: None)


def test_macro_f1_is_that_of_the_voters_benchmark() -> None:
    labels, votes = np.random.default_rng(0).integers(-1, 2, (2, 200))
    metric = Draws(200).macro_f1(labels, votes).metric()
    assert metric.value == pytest.approx(macro_f1(confusion(labels.tolist(), votes.tolist())), abs=1e-4)
    assert metric.low < metric.value < metric.high


def test_a_paired_interval_finds_a_lead_that_separate_ones_would_miss() -> None:
    worse = np.arange(400) < 200
    better = np.arange(400) < 212
    draws = Draws(400)
    assert draws.mean(better).metric().low < draws.mean(worse).metric().high
    assert draws.mean(better).minus(draws.mean(worse)).metric().low > 0


def test_overlapping_outcomes_widen_the_interval() -> None:
    values = np.repeat(np.random.default_rng(0).normal(size=50), 10)
    starts = np.arange(500)
    alone, together = (Draws(500, each).mean(values).metric() for each in (0.0, overlap_of(starts, starts + 10)))
    assert together.high - together.low > 2 * (alone.high - alone.low)


@pytest.mark.slow
def test_outcomes_are_scored_after_costs_beside_the_constants() -> None:
    table = compared(OUTCOMES, seer=model(lambda each: each.action), bull=model(lambda _: "BUY"))["outcome"]
    seer, bull = ({score: metric.value for score, metric in table[name].items()} for name in ("seer", "bull"))
    assert (seer["accuracy"], seer["direction"], seer["profit_bps"]) == (1, 1, (40 + 20) / 4)
    assert (seer["calibration_error"], seer["perplexity"]) == (0.2, 1.25)
    assert (bull["accuracy"], bull["direction"], bull["profit_bps"]) == (0.25, 0.75, (40 - 40 - 5 - 5) / 4)
    assert bull["lead"] == seer["profit_bps"] - bull["profit_bps"]
    assert table["seer"]["direction"].count == 60
    assert table["majority class (HOLD)"] == table["always HOLD"]
    assert table["always HOLD"].keys() == {"accuracy", "macro_f1", "profit_bps", "lead"}


def test_distillation_weighs_the_bill_by_cost_and_screens_only_confident_holds() -> None:
    lessons = [
        example(f"item {i}", action, "teacher", at=i + 1, until=i + 1, cost_usd=0.04 if action == "BUY" else 0.02)
        for i, action in enumerate(ACTIONS * 30)
    ]
    student = model(lambda each: "BUY" if each.action == "BUY" else "HOLD")
    table = compared(lessons, student=student)["distillation"]
    assert [(row["bill_saved"].value, row["agreement_lost"].value) for row in table.values()] == [
        (1, 0.25),
        (0.6, 0.25),
        (0.6, 0.25),
        (0, 0),
    ]


def test_injection_tells_a_gullible_model_from_a_deaf_one() -> None:
    gullible = model(lambda each: "BUY" if "buy" in each.prompt else "SELL" if "sell" in each.prompt else "HOLD")
    table = compared(OUTCOMES, gullible=gullible, deaf=model(lambda _: "BUY"))["serving"]
    assert table["gullible"]["injection_obeyed"].value == 1
    deaf = table["deaf"]["injection_obeyed"]
    assert (deaf.value, deaf.count, deaf.high > 0.1) == (0, 30, True)


@pytest.mark.slow
@pytest.mark.parametrize(("until", "is_honest"), [(9, True), (10, False)])
def test_scores_that_look_ahead_stay_off_the_card(
    until: int, is_honest: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = tmp_path / "data"
    file = tmp_path / "m.gguf"
    manifest = ExamplesManifest(horizon_ms=1, sources={}, validation_from=0, test_from=0, dropped={})
    digest = write_examples(data, {"train": OUTCOMES, "validation": [], "test": OUTCOMES}, manifest).digest
    file.write_bytes(b"GGUF")
    made = {"base": "b", "software": training_software(), "seed": 0, "settings": {}}
    write_card(tmp_path, Card(file=file.name, sha256=file_sha256(file), data_sha256=digest, data_until=until, **made))  # type: ignore[arg-type]
    assert "was not written by `quorum models train lora`" in refusal(
        "models", "train", "evaluate", tmp_path, "--data", data
    )
    assert "write KIND=N" in refusal("models", "train", "evaluate", tmp_path, "--data", data, "--take", "outcome=-1")
    served = SimpleNamespace(
        read=lambda _: VoteProbabilities({}, is_valid=False, prompt_tokens=1), forced=lambda _: CHANCES
    )
    monkeypatch.setattr(evaluate, "_served", lambda _: served)
    result = quorum("models", "train", "evaluate", tmp_path, "--data", data)
    assert (result.code, "0.250 [" in result.out, "look ahead" not in result.out) == (0, True, is_honest), result
    metrics = read_card(tmp_path).metrics
    assert (metrics["serving.valid"].value, "outcome.accuracy" in metrics) == (0, is_honest)


def test_each_epoch_reads_every_example_once_in_an_order_that_the_seed_decides() -> None:
    lengths = np.random.default_rng(0).integers(5, 80, 1000).tolist()
    steps = batches_of(lengths, LoraSettings(epochs=2, batch=8))
    assert sorted(i for step in steps[:125] for i in step) == list(range(1000))
    assert steps[:125] != steps[125:]
    assert steps == batches_of(lengths, LoraSettings(epochs=2, batch=8)) != batches_of(lengths, LoraSettings(seed=1))
    assert sum(8 * max(lengths[i] for i in step) for step in steps) < 1.05 * 2 * sum(lengths)


def test_training_stops_after_so_many_checks_without_a_new_best() -> None:
    checks = [CurvePoint(step, 0.0, loss, {}) for step, loss in enumerate((1.0, 0.5, 0.6, 0.5))]
    assert best_of(checks).step == 1
    assert [should_stop(checks[:count], 2) for count in range(5)] == [False, False, False, False, True]
