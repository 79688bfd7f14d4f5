"""Brier score and reliability curve, against worked examples and their identities; savings of a screen."""

from decimal import Decimal
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.reports.measures.calibration import calibration_of
from quorum.reports.measures.scorecard import calibrations
from quorum.reports.measures.tally import Tally
from quorum.runs.rundir import RunDir
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.decisions import QuestionScreened
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.replay.fake_run import START, FakeRun, book_of

BTC = "BTC/USDT@x"


def outcome(model: str, confidence: float, *, correct: bool, action: str = "BUY") -> OutcomeMeasured:
    return OutcomeMeasured(
        id=f"{model}{confidence}{correct}",
        key=BTC,
        occurred_at=START,
        observed_at=START,
        instrument=BTC,
        prediction=model,
        model=model,
        action=action,  # type: ignore[arg-type]
        confidence=confidence,
        horizon_ms=1,
        return_pct=0.1 if correct == (action == "BUY") else -0.1,
        correct=correct,
    )


def test_calibration_matches_a_hand_calculation() -> None:
    """Four predictions: one of two at 0.9 was correct, and both at 0.6."""
    found = calibration_of([(0.9, True), (0.9, False), (0.6, True), (0.6, True)])
    assert (found.predictions, found.hits, found.mean_confidence) == (4, 3, 0.75)
    assert found.brier == pytest.approx((0.01 + 0.81 + 0.16 + 0.16) / 4)
    assert found.reliability == pytest.approx((2 * 0.4**2 + 2 * 0.4**2) / 4)
    assert found.resolution == pytest.approx((2 * 0.25**2 + 2 * 0.25**2) / 4)
    assert found.uncertainty == pytest.approx(0.75 * 0.25)
    assert [(one.confidence_from, one.predictions) for one in found.bins if one.predictions] == [(0.6, 2), (0.9, 2)]
    assert (found.bins[9].mean_confidence, found.bins[9].hit_rate) == (0.9, 0.5)
    assert found.bins[0].mean_confidence is found.bins[0].hit_rate is None


@given(st.lists(st.tuples(st.integers(0, 9), st.booleans()), min_size=1, max_size=200))
def test_brier_components_add_up_with_one_confidence_per_bin(predictions: list[tuple[int, bool]]) -> None:
    found = calibration_of([(bin_ / 10 + 0.05, correct) for bin_, correct in predictions])
    assert found.brier == pytest.approx(found.reliability - found.resolution + found.uncertainty, abs=3e-6)
    assert sum(one.predictions for one in found.bins) == found.predictions == len(predictions)
    assert 0.0 <= found.brier <= 1.0


@given(st.floats(0, 1), st.integers(0, 50), st.integers(0, 50))
def test_a_constant_confidence_scores_best_at_the_hit_rate(stated: float, hits: int, misses: int) -> None:
    if hits + misses:
        votes = [(hits / (hits + misses), True)] * hits + [(hits / (hits + misses), False)] * misses
        assert calibration_of(votes).brier == pytest.approx(calibration_of(votes).uncertainty, abs=2e-6)
        other = [(stated, correct) for _, correct in votes]
        assert calibration_of(other).brier >= calibration_of(votes).brier - 2e-6, "nobody does better with one number"


def test_calibrations_list_models_by_name_and_the_consensus_last() -> None:
    outcomes = [
        outcome("consensus", 0.5, correct=True),
        outcome("zoe", 0.5, correct=True),
        outcome("ann", 0.5, correct=False, action="SELL"),
    ]
    found = calibrations(entrants_of(Calls(outcomes)))
    assert list(found) == ["ann", "zoe", "consensus"]


# Savings of a screen


def screened_run(root: Path, costs: dict[str, list[str]]) -> RunDir:
    """Write a run with three screened questions, each sparing two models; `costs` are those of other answers."""
    run = FakeRun(root / "run", book_of(BTC))
    for n in range(3):
        run.add(
            QuestionScreened,
            START + n,
            instrument=BTC,
            question=f"q{n}",
            model="cheap",
            confidence=0.9,
            spared=("large", "small"),
        )
    for model, each in costs.items():
        for n, cost in enumerate(each):
            run.add(
                VerdictGiven,
                START + n,
                question=f"asked{n}",
                instrument=BTC,
                model=model,
                action="HOLD",
                confidence=0.5,
                cost_usd=Decimal(cost),
            )
    return RunDir(run.write())


@pytest.mark.parametrize(
    ("costs", "saved"),
    [
        ({"large": ["0.02", "0.04"], "small": ["0.001"]}, Decimal("0.093")),
        ({"large": ["0.02"]}, None),
        ({}, None),
    ],
    ids=str,
)
def test_screen_savings_use_the_mean_cost_of_the_spared_models(
    costs: dict[str, list[str]], saved: Decimal | None, tmp_path: Path
) -> None:
    run = screened_run(tmp_path, costs)
    measured = calibrations(entrants_of(Calls.read(run)))
    questions = Tally.read(run).decisions.complete(measured).questions
    assert (questions.screened, questions.calls_saved) == (3, {"large": 3, "small": 3})
    assert questions.usd_saved == saved
    assert questions.calibration is None
