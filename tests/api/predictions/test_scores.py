"""Intervals, base rates, filters and the export, on outcomes whose truth is known."""

import csv
from decimal import Decimal
from typing import Any

import numpy as np
import pytest
from msgspec.structs import replace

from quorum.api.predictions.scores import ModelScores, ScoreFilter, columns_of, score_models, scores_csv
from quorum.reports.confidence_intervals import effective_size, wilson
from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven

START = 1_700_000_000 * 10**9
HOUR = 60 * NS_PER_MIN


def envelope(hour: int, instrument: str = "A", model: str = "m") -> dict[str, Any]:
    at = START + hour * HOUR
    return {"id": f"{hour}", "key": "k", "occurred_at": at, "observed_at": at, "instrument": instrument, "model": model}


def bought(hour: int, move: float = 1, hours: int = 1, instrument: str = "A", model: str = "m") -> OutcomeMeasured:
    return OutcomeMeasured(
        **envelope(hour + hours, instrument, model),
        prediction=f"{hour}",
        action="BUY",
        confidence=0.7,
        horizon_ms=hours * 3_600_000,
        return_pct=move,
        correct=move > 0,
    )


def scored(*events: Event, **wanted: Any) -> ModelScores:
    return score_models("run:a", "run", columns_of(events, entrants_of(Calls(events))), ScoreFilter(**wanted))


def test_the_interval_matches_a_published_example() -> None:
    assert wilson(81 / 263, 263) == pytest.approx((0.2553, 0.3662), abs=5e-5)  # Newcombe 1998


def test_separate_horizons_count_fully_and_identical_ones_once() -> None:
    assert effective_size(np.array([0, 10, 50]), np.array([10, 40, 51])) == pytest.approx(3)
    assert effective_size(np.array([5, 5, 5]), np.array([9, 9, 9])) == pytest.approx(1)


def test_the_interval_covers_the_truth_where_the_plain_one_does_not() -> None:
    walks = np.random.default_rng(1).normal(size=(1_000, 816)).cumsum(axis=1)
    rates = (walks[:, 16:] > walks[:, :-16]).mean(axis=1)
    starts = np.arange(800)

    def coverage(size: float) -> float:
        return float(np.mean([low <= 0.5 <= high for low, high in (wilson(rate, size) for rate in rates)]))

    assert coverage(800) < 0.5
    assert 0.95 <= coverage(effective_size(starts, starts + 16)) < 0.995


def test_always_buying_in_a_rising_market_is_no_skill() -> None:
    accuracy = scored(*(bought(hour, 1 if hour % 5 else -1) for hour in range(500))).models[0].accuracy
    assert accuracy
    assert (accuracy.rate, accuracy.base_rate, accuracy.versus_base) == (0.8, 0.8, "unclear")


@pytest.mark.parametrize(
    ("wanted", "count"),
    [
        ({}, 4),
        ({"symbol": "B"}, 1),
        ({"symbol": "C"}, 0),
        ({"timeframe": "1h"}, 3),
        ({"timeframe": "1h", "symbol": "A"}, 2),
        ({"start": START + HOUR, "end": START + 3 * HOUR}, 2),
    ],
)
def test_filters_select_predictions_and_keep_the_options(wanted: dict[str, Any], count: int) -> None:
    scores = scored(bought(0), bought(2, instrument="B"), bought(1, hours=4), bought(3, hours=3), **wanted)
    accuracy = scores.models[0].accuracy
    assert (accuracy.predictions if accuracy else 0) == count
    assert (scores.options.symbols, scores.options.timeframes) == (["A", "B"], ["1h", "4h"])


def test_errors_cost_money_but_have_no_latency() -> None:
    (score,) = scored(
        VerdictGiven(**envelope(0), question="q", action="HOLD", confidence=1, cost_usd=Decimal("0.1"), latency_ms=7),
        VerdictFailed(**envelope(1), question="r", reason="timeout", cost_usd=Decimal("0.2"), latency_ms=30_000),
    ).models
    assert score.latency
    assert (score.answers, score.errors, score.cost_usd, score.latency.max_ms) == (2, {"timeout": 1}, Decimal("0.3"), 7)


def test_a_book_without_models_says_so() -> None:
    assert "no answers" in scored().notes[0]


@pytest.mark.parametrize("name", ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", '=a",=b'])
def test_the_export_has_no_formulas(name: str) -> None:
    table = scores_csv(scored(bought(0, instrument=name, model=name), symbol=name))
    assert {row[key][0] for row in csv.DictReader(table.splitlines()) for key in ("model", "symbol")} == {"'"}


def test_a_regime_selects_its_outcomes() -> None:
    calm = [replace(bought(hour, move), regime="calm", best_pct=best) for hour, move, best in ((0, 3, 4), (1, -2, 1))]
    scores = scored(*calm, bought(2, -50), regime="calm")
    found = scores.models[0].accuracy
    assert found
    assert (found.predictions, found.profit_factor, found.mean_return_pct, found.mean_best_pct) == (2, 1.5, 0.5, 2.5)
    assert scores.options.regimes == ["calm"]
