"""Predictions are measured once, at a boundary of the asking interval, against later prices."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.consensus.outcomes import MAX_HORIZON_NS
from quorum.agents.settings import continued
from quorum.agents.state.consensus import OutcomesState
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import step
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.events.accounting import OutcomeMeasured, PredictionsScored
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import no_verdict, verdict, vote
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, quote, trade
from tests.support.agents.scene import Scene, all_of, only

MINUTE_MS = NS_PER_MIN // NS_PER_MS


def asked_scene(bias_ttl_min: int = 60, models: int = 1) -> tuple[Scene, VerdictRequested]:
    """Return a book that asks every 10 minutes, and its first question, with the price at 100."""
    book = make_book(
        [BTC, ETH],
        models,
        analysts={"every_min": 10, "deadline_s": 120},
        consensus={"agree": models},
        strategy={"bias_ttl_min": bias_ttl_min},
    )
    scene = Scene(book)
    scene.record(clock(0), bar(10, 100.0, 200.0, 10.0))
    return scene, all_of(VerdictRequested, scene.record(clock(10)))[0]


def outcomes_of(scene: Scene) -> OutcomesState:
    return scene.desk.voting.outcomes


@pytest.mark.parametrize(
    ("action", "price", "return_pct", "correct"),
    [
        ("BUY", 110.0, 10.0, True),
        ("BUY", 90.0, -10.0, False),
        ("BUY", 100.0, 0.0, False),
        ("SELL", 110.0, 10.0, False),
        ("SELL", 90.0, -10.0, True),
        ("SELL", 100.0, 0.0, False),
    ],
)
def test_a_prediction_is_correct_if_the_price_moved_its_way(
    action: str, price: float, return_pct: float, correct: bool
) -> None:
    scene, request = asked_scene(models=2)
    answer = verdict(request, action, 11, confidence=0.7, horizon_ms=5 * MINUTE_MS)
    scene.record(answer, bar(12, 50.0), bar(15, price))
    outcome = only(OutcomeMeasured, scene.record(clock(20)))
    assert (outcome.prediction, outcome.model, outcome.action, outcome.confidence) == (answer.id, "m0", action, 0.7)
    assert outcome.return_pct == pytest.approx(return_pct)
    assert (outcome.correct, outcome.horizon_ms, outcome.instrument) == (correct, 9 * MINUTE_MS, BTC)
    assert outcome.cause == clock(20).id
    scene.record(bar(21, 100.0))
    assert all_of(OutcomeMeasured, scene.record(clock(30), clock(40))) == [], "once"


@pytest.mark.parametrize("seconds", [0, 3, 45])
def test_the_seconds_that_an_answer_takes_do_not_lengthen_its_horizon(seconds: int) -> None:
    scene, request = asked_scene(models=2)
    scene.record(verdict(request, "BUY", 10 + seconds / 60, horizon_ms=60 * MINUTE_MS), bar(70, 110.0))
    outcome = only(OutcomeMeasured, scene.record(clock(70)))
    assert (outcome.correct, outcome.timeframe) == (True, "1h")


def test_the_consensus_is_measured_when_its_bias_expires() -> None:
    scene, request = asked_scene(bias_ttl_min=15)
    answer = verdict(request, "BUY", 11, horizon_ms=60 * MINUTE_MS)
    consensus = scene.record(answer)[0]
    scene.record(bar(12, 101.0))
    assert all_of(OutcomeMeasured, scene.record(clock(20), clock(26))) == []
    by_vote = only(OutcomeMeasured, scene.record(clock(30)))
    assert (by_vote.model, by_vote.prediction, by_vote.horizon_ms) == ("consensus", consensus.id, 19 * MINUTE_MS)
    by_model = only(OutcomeMeasured, scene.record(clock(40), clock(50), clock(60), clock(70), clock(80)))
    assert (by_model.model, by_model.prediction, by_model.horizon_ms) == ("m0", answer.id, 69 * MINUTE_MS)


def test_a_verdict_without_a_horizon_uses_the_bias_ttl() -> None:
    scene, request = asked_scene(bias_ttl_min=25, models=2)
    scene.record(verdict(request, "SELL", 10), bar(12, 99.0), clock(20), clock(30))
    assert only(OutcomeMeasured, scene.record(clock(40))).horizon_ms == 30 * MINUTE_MS


def test_holds_and_failures_are_not_measured() -> None:
    scene, request = asked_scene()
    scene.record(verdict(request, "HOLD"), vote(10, "HOLD"), no_verdict(request))
    assert outcomes_of(scene).of == {}
    assert outcomes_of(scene).due == NEVER


def test_verdicts_on_unknown_or_unpriced_instruments_are_not_measured() -> None:
    scene, request = asked_scene(models=2)
    for number, instrument in enumerate(("DOGE/USDT@x", ETH)):
        scene.record(verdict(request, "BUY", id=f"stray-{number}", instrument=instrument))
    assert outcomes_of(scene).of == {}


def test_measurement_waits_for_a_price_after_the_prediction() -> None:
    scene, request = asked_scene(models=2)
    scene.record(verdict(request, "BUY", 11, horizon_ms=MINUTE_MS))
    for minutes in (20, 30, 40):
        assert all_of(OutcomeMeasured, scene.record(clock(minutes))) == []
        assert outcomes_of(scene).due == at(minutes + 10)
    scene.record(bar(45, 102.0))
    assert only(OutcomeMeasured, scene.record(clock(50))).correct


@pytest.mark.parametrize(
    ("first", "start"),
    [(bar(15, 125.0, interval_s=300), 125), (bar(15, 125.0, low=80.0, open=80.0), 80), (trade(15, 125.0, 1), 125)],
    ids=["inside a bar", "before a bar", "before a trade"],
)
def test_a_prediction_at_an_old_price_starts_at_the_first_that_could_be_traded(first: Event, start: int) -> None:
    scene, request = asked_scene(models=2)
    for event in verdict(request, "BUY", 14, horizon_ms=1), first, bar(19, 110.0):
        scene.record(event)
        scene.restart()
    assert only(OutcomeMeasured, scene.record(clock(20))).return_pct == pytest.approx(100 * (110 / start - 1))


def test_a_prediction_that_starts_late_gets_its_whole_horizon() -> None:
    scene, request = asked_scene(models=2)
    scene.record(verdict(request, "BUY", 14, horizon_ms=5 * MINUTE_MS), trade(18, 100.0, 1), trade(19, 90.0, 2))
    assert only(OutcomeMeasured, scene.record(clock(20), trade(23, 110.0, 3), clock(30))).correct


def test_a_late_verdict_is_measured_too() -> None:
    scene, request = asked_scene(models=2)
    scene.record(clock(12), verdict(request, "BUY", 13, horizon_ms=1), bar(14, 101.0))
    assert only(OutcomeMeasured, scene.record(clock(20))).horizon_ms == 7 * MINUTE_MS


def test_predictions_due_together_are_measured_in_the_order_they_were_made() -> None:
    scene, request = asked_scene(models=2)
    for number, horizon_min in enumerate((25, 1, 12, 2)):
        horizon_ms = horizon_min * MINUTE_MS
        scene.record(verdict(request, "BUY", 11, id=f"slow-{number}", horizon_ms=horizon_ms))
    late = verdict(request, "SELL", 31, id="waits", horizon_ms=MINUTE_MS)
    scene.record(late, verdict(request, "SELL", 32, id="waits-too", horizon_ms=MINUTE_MS), bar(33, 101.0))
    measured = all_of(OutcomeMeasured, scene.record(clock(47)))
    assert [outcome.prediction for outcome in measured] == [
        *(f"slow-{number}" for number in range(4)),
        "waits",
        "waits-too",
    ]
    scene.record(verdict(request, "BUY", 48, id="first", horizon_ms=MINUTE_MS), clock(50), clock(60))
    scene.record(verdict(request, "BUY", 61, id="second", horizon_ms=MINUTE_MS), bar(62, 102.0))
    measured = all_of(OutcomeMeasured, scene.record(clock(70)))
    assert [outcome.prediction for outcome in measured] == ["first", "second"], "the one that waited longer comes first"


@given(st.lists(st.one_of(st.integers(1, 200 * MINUTE_MS), st.integers(1, 2**63 - 1)), min_size=1, max_size=8))
def test_each_prediction_is_measured_at_the_first_boundary_after_its_horizon(horizons: list[int]) -> None:
    scene, request = asked_scene(models=2)
    due_by: dict[str, int] = {}
    for number, horizon_ms in enumerate(horizons):
        answer = verdict(request, "BUY", 11, id=f"answer-{number}", horizon_ms=horizon_ms)
        scene.record(answer)
        due_by[answer.id] = at(11) + min(horizon_ms * NS_PER_MS, MAX_HORIZON_NS)
    scene.record(bar(11.5, 101.0))
    assert MAX_HORIZON_NS == 7 * NS_PER_DAY
    every = 10 * NS_PER_MIN
    while due_by:
        due = outcomes_of(scene).due
        measured = all_of(OutcomeMeasured, scene.record(clock((due - at(0)) / NS_PER_MIN)))
        assert measured
        for outcome in measured:
            horizon_end = due_by.pop(outcome.prediction)
            assert 0 <= due - horizon_end < every
            assert due % every == 0
            assert outcome.horizon_ms == (due - at(11)) // NS_PER_MS
    assert outcomes_of(scene).due == NEVER


@pytest.mark.parametrize("action", ["BUY", "SELL"])
@pytest.mark.parametrize(
    ("market", "rise", "fall"),
    [
        pytest.param([bar(12, 101.0, 105.0, 97.0)], 5, 3, id="a bar that begins with the prediction"),
        pytest.param([bar(11.5, 101.0, 105.0, 97.0)], 1, 0, id="a bar that began before it"),
        pytest.param([bar(12, 99.0), bar(15, 102.0, 150.0, 50.0, interval_s=300)], 2, 1, id="a longer bar"),
        pytest.param([trade(10.5, 150.0, 1, observed_at=at(12))], 0, 0, id="an older trade that arrives late"),
        pytest.param([trade(12, 104.0, 1), quote(13, 97.0, 99.0, 1)], 4, 2, id="a trade and a midpoint"),
        pytest.param([bar(13, 500.0, key=ETH)], 0, 0, id="another instrument"),
    ],
)
def test_excursions_count_only_prices_after_the_prediction(
    action: str, market: list[Event], rise: float, fall: float
) -> None:
    scene, request = asked_scene(models=2)
    scene.record(verdict(request, action, 11, horizon_ms=MINUTE_MS), *market)
    scene.desk.restore(scene.snapshot())
    outcome = only(OutcomeMeasured, scene.record(bar(19, 100.0), clock(20)))
    assert (outcome.best_pct, outcome.worst_pct) == pytest.approx((rise, -fall) if action == "BUY" else (fall, -rise))
    assert (outcome.timeframe, outcome.regime) == ("5m", "calm")


@pytest.mark.parametrize(("models", "best_pcts"), [(3, [25.0]), (0, [])])
def test_predictions_follow_their_instrument_but_not_across_a_gap(models: int, best_pcts: list[float]) -> None:
    scene, request = asked_scene(models=2)
    scene.record(verdict(request, "BUY", 11, horizon_ms=MINUTE_MS))
    other = continued(scene.desk, make_book([ETH, BTC], models=models))
    step(other, bar(13, 100.0, 125.0))
    measured = all_of(OutcomeMeasured, step(continued(other, scene.desk.book), clock(20)))
    assert [each.best_pct for each in measured] == best_pcts


def test_scorecards_beyond_the_limit_follow_with_the_next_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.agents.state.scorecards.MAX_AT_ONCE", 1)
    scene, request = asked_scene(models=2)
    week = 7 * 1440
    cards = []
    last = 100
    for minute, model, price in (
        (11, "a", 150),
        (21, "a", 120),
        (31, "b", 130),
        (week + 1, "c", 1),
        (week + 11, "c", 1),
    ):
        answer = verdict(request, "BUY", minute, id=f"v{minute}", model=model, confidence=0.75, horizon_ms=1)
        emitted = scene.record(bar(minute, last), answer, bar(minute + 2, price), clock(minute + 9))
        last = price
        cards.append([(e.model, e.accuracy, e.profit_factor, e.brier) for e in all_of(PredictionsScored, emitted)])
    assert cards == [[], [], [], [("a", 0.5, pytest.approx(50 / 20), 0.3125)], [("b", 1.0, None, 0.0625)]]
