"""A call is scored once, from the first price that could be traded after it, over the horizon of its question."""

from datetime import UTC, date, datetime

import pytest
from msgspec.structs import replace

from quorum.agents.settings import with_new_settings
from quorum.agents.state.snapshot import pack
from quorum.agents.step import step
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.events.accounting import MoveMeasured, OutcomeMeasured, PredictionsScored
from quorum.schemas.events.control import HistoryGiven, PastBar
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.verdicts import ASKED_LATER, VerdictRequested
from tests.support.agents.answers import no_verdict, verdict
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, make_input, quote, trade
from tests.support.agents.scene import Scene, all_of, only


def asked_scene(horizon_min=5, models=2):
    """Return a book that asks every 10 minutes, and its first question, with the price at 100."""
    book = make_book(
        [BTC, ETH],
        models,
        analysts={"every_min": 10, "deadline_s": 120},
        consensus={"agree": models},
        strategy={"bias_ttl_min": horizon_min},
    )
    scene = Scene(book)
    scene.record(clock(0), bar(10, 100.0, 200.0, 10.0))
    return scene, all_of(VerdictRequested, scene.record(clock(10)))[0]


def opening(minute, first, close=None):
    close = close or first
    return bar(minute, close, max(first, close), min(first, close), open=first)


@pytest.mark.parametrize(
    ("action", "price", "correct"),
    [("BUY", 110, True), ("BUY", 90, False), ("BUY", 100, False), ("SELL", 110, False), ("SELL", 90, True)],
)
def test_a_call_is_right_if_the_price_moved_its_way_over_the_named_horizon(action, price, correct) -> None:
    scene, request = asked_scene()
    answer = verdict(request, action, 11, confidence=0.7, horizon_ms=1)  # the model's own horizon does not count
    assert all_of(OutcomeMeasured, scene.send(answer, opening(12, 100.0), bar(15, 50.0))) == []

    emitted = scene.send(bar(16, float(price)))
    outcome, move = only(OutcomeMeasured, emitted), only(MoveMeasured, emitted)
    assert (outcome.prediction, outcome.model, outcome.action, outcome.confidence) == (answer.id, "m0", action, 0.7)
    assert (outcome.correct, outcome.return_pct) == (correct, pytest.approx(price - 100))
    assert (outcome.started_at, outcome.ended_at, outcome.timeframe) == (at(11), at(16), "5m")
    assert (move.question, move.return_pct) == (request.question, outcome.return_pct)
    assert all_of(OutcomeMeasured, scene.send(bar(17, 100.0))) == [], "once"


def test_answers_that_were_asked_later_leave_no_trace_in_the_book() -> None:
    breakers = {"max_failed_verdicts_pct": 10}
    scene = Scene(make_book([BTC], 2, analysts={"every_min": 10}, consensus={"weights": "accuracy"}, breakers=breakers))
    request = all_of(VerdictRequested, scene.record(clock(0), bar(10, 100.0), clock(10)))[0]
    later = replace(request, question=ASKED_LATER + request.question)
    scene.send(clock(11))
    before = pack(scene.desk.voting)
    assert scene.record(verdict(later, "BUY", 11), *(no_verdict(later, minutes=11) for _ in range(50))) == []
    assert pack(scene.desk.voting) == before


@pytest.mark.parametrize(
    ("minute", "market", "start"),
    [
        pytest.param(10.05, [opening(11, 80.0, 125.0)], 80, id="just after a bar"),
        pytest.param(10.5, [opening(11, 80.0, 125.0), opening(12, 120.0)], 120, id="inside a bar"),
        pytest.param(10.05, [trade(10.01, 80.0, 1, observed_at=at(11)), trade(11, 125.0, 2)], 80, id="a tick"),
        pytest.param(14, [trade(13, 80.0, 1, observed_at=at(15)), trade(15, 125.0, 2)], 125, id="an older tick"),
    ],
)
def test_a_call_starts_at_the_first_price_that_could_be_traded(minute, market, start) -> None:
    scene, request = asked_scene()
    for event in verdict(request, "BUY", minute), *market:
        scene.send(event)
        scene.restart()
    outcome = only(OutcomeMeasured, scene.send(bar(29, 110.0)))
    assert outcome.return_pct == pytest.approx(100 * (110 / start - 1))


def test_the_vote_is_scored_like_its_members() -> None:
    scene, request = asked_scene(models=1)
    emitted = scene.send(verdict(request, "SELL", 11), opening(12, 100.0), bar(16, 99.0))
    assert [(each.model, each.correct) for each in all_of(OutcomeMeasured, emitted)] == [
        ("m0", True),
        ("consensus", True),
    ]


def test_a_hold_has_only_the_market_s_move_and_a_failure_nothing() -> None:
    for answer, moves in (lambda x: verdict(x, "HOLD", 11), [10]), (no_verdict, []):
        scene, request = asked_scene()
        emitted = scene.send(answer(request), opening(12, 100.0), bar(16, 110.0))
        assert all_of(OutcomeMeasured, emitted) == []
        assert [each.return_pct for each in all_of(MoveMeasured, emitted)] == pytest.approx(moves)
        assert scene.desk.voting.outcomes.calls == {}


@pytest.mark.parametrize(("last", "scored"), [("BUY", ["BUY"]), ("HOLD", [])])
def test_of_several_answers_before_one_start_only_the_last_counts(last, scored) -> None:
    scene, request = asked_scene()
    answers = verdict(request, "SELL", 13, id="first"), verdict(request, last, 14, id="last")
    emitted = scene.send(*answers, opening(15, 100.0), bar(19, 101.0))
    assert [each.action for each in all_of(OutcomeMeasured, emitted)] == scored


@pytest.mark.parametrize("action", ["BUY", "SELL"])
@pytest.mark.parametrize(
    ("market", "rise", "fall"),
    [
        pytest.param([bar(13, 101.0, 105.0, 97.0)], 5, 3, id="a bar"),
        pytest.param([bar(15, 102.0, 150.0, 50.0, interval_s=300)], 2, 0, id="a longer bar that began before it"),
        pytest.param([trade(12, 104.0, 1), quote(13, 97.0, 99.0, 1)], 4, 2, id="a trade and a midpoint"),
        pytest.param([bar(13, 500.0, key=ETH)], 0, 0, id="another instrument"),
    ],
)
def test_excursions_count_only_prices_after_the_start(action, market, rise, fall) -> None:
    scene, request = asked_scene()
    scene.send(verdict(request, action, 11), opening(12, 100.0), *market)
    scene.restart()
    outcome = only(OutcomeMeasured, scene.send(opening(16, 100.0)))
    assert (outcome.best_pct, outcome.worst_pct) == pytest.approx((rise, -fall) if action == "BUY" else (fall, -rise))


@pytest.mark.parametrize(("models", "scored"), [(3, 1), (0, 0)])
def test_calls_follow_their_instrument_but_not_across_a_time_without_voters(models, scored) -> None:
    scene, request = asked_scene()
    scene.record(verdict(request, "BUY", 11))
    other = with_new_settings(scene.desk, make_book([ETH, BTC], models=models))
    for event in opening(12, 100.0), bar(16, 125.0):
        step(other, event)
    assert len(all_of(OutcomeMeasured, step(with_new_settings(other, scene.desk.book), clock(17)))) == scored


def test_scorecards_beyond_the_limit_follow_with_the_next_outcome(monkeypatch) -> None:
    monkeypatch.setattr("quorum.agents.state.scorecards.MAX_AT_ONCE", 1)
    scene, request = asked_scene(horizon_min=1)
    week = 7 * 1440
    cards = []
    last = 100.0
    calls = (11, "a", 150.0), (21, "a", 120.0), (31, "b", 130.0), (week + 1, "c", 1.0), (week + 11, "c", 1.0)
    for minute, model, price in calls:
        answer = verdict(request, "BUY", minute, id=f"v{minute}", model=model, confidence=0.75)
        emitted = scene.send(answer, opening(minute + 1, last, price))
        last = price
        cards.append([(e.model, e.accuracy, e.profit_factor, e.brier) for e in all_of(PredictionsScored, emitted)])
    assert cards == [[], [], [], [("a", 0.5, pytest.approx(50 / 20), 0.3125)], [("b", 1.0, None, 0.0625)]]


# Daily bars of a stock, in January 2026. The 19th is a holiday.


def time_of(day, hour=0.0):
    return int(datetime(2026, 1, day, tzinfo=UTC).timestamp() + hour * 3_600) * NS_PER_S


class Stock:
    """A live book with a horizon of three sessions, whose model says BUY before the open of the 15th."""

    def __init__(self):
        hours = {"zone": "America/New_York", "sessions": ["09:30-16:00"], "holidays": [str(date(2026, 1, 19))]}
        book = make_book(
            [{"id": BTC, "calendar": "us"}],
            2,
            calendars={"us": hours},
            features={"bar_s": 86_400},
            analysts={"when": "request"},
            strategy={"bias_ttl_min": 3 * 1_440},
        )
        self.scene = Scene(book)
        self.scene.desk.began_at = time_of(1)
        self.scene.desk.is_live = True
        self.outcomes = []
        self.day(14, 90.0, 90.0)
        self.say(15, 13, "BUY")

    def send(self, event):
        now = max(self.scene.desk.now, event.observed_at)
        self.outcomes += all_of(OutcomeMeasured, self.scene.send(replace(event, observed_at=now)))

    def say(self, day, hour, action):
        _, request = asked_scene()
        when = {"occurred_at": time_of(day, hour), "observed_at": time_of(day, hour)}
        self.send(replace(verdict(request, action), id=f"{day}/{hour}", question=f"q{day}/{hour}", **when))

    def day(self, day, first, close):
        when = {"occurred_at": time_of(day + 1), "observed_at": time_of(day + 1), "interval_ns": NS_PER_DAY}
        self.send(replace(opening(1, first, close), id=f"bar/{day}", **when))

    def revise(self, days):
        bars = [
            PastBar(open=first, high=max(first, close), low=min(first, close), close=close, opened_at=time_of(day))
            for day, (first, close) in days.items()
        ]
        fields = {"instrument": BTC, "interval_ns": NS_PER_DAY, "bars": tuple(bars), "revises": True}
        self.send(make_input(HistoryGiven, 0, "book", operator="ann", **fields))

    @property
    def returns(self):
        return [(each.prediction, round(each.return_pct, 6), bool(each.revises)) for each in self.outcomes]


DAYS = {14: (90.0, 90.0), 15: (100.0, 112.0), 16: (112.0, 112.0), 20: (112.0, 106.0), 21: (106.0, 50.0)}


def test_a_horizon_counts_sessions_and_a_tick_in_mid_session_changes_nothing() -> None:
    stock = Stock()
    stock.send(trade((time_of(15, 16) - at(0)) / NS_PER_MIN, 300.0, 1))
    stock.say(15, 17, "SELL")  # it starts a day later, so it does not take the morning's call back
    for day in 15, 16, 20, 21:
        stock.day(day, *DAYS[day])
    assert stock.returns == [("15/13", 6.0, False), ("15/17", round(100 * (50 / 112 - 1), 6), False)]
    assert (stock.outcomes[0].started_at, stock.outcomes[0].ended_at) == (time_of(15, 14.5), time_of(20, 21))


def test_a_late_day_mends_a_score_and_brings_back_the_call_that_it_had_hidden() -> None:
    stock = Stock()
    stock.say(16, 13, "HOLD")
    for day in 16, 20, 21:
        stock.day(day, *DAYS[day])
    assert stock.returns == []
    stock.revise(DAYS)
    assert stock.returns == [("15/13", 6.0, False)]


def test_a_revised_price_gives_one_new_outcome_and_unchanged_prices_none() -> None:
    stock = Stock()
    for day in 15, 16, 20, 21:
        stock.day(day, *DAYS[day])
    stock.revise(DAYS)
    stock.revise(DAYS | {20: (112.0, 97.0)})
    assert stock.returns == [("15/13", 6.0, False), ("15/13", -3.0, True)]
    assert stock.outcomes[1].revises == stock.outcomes[0].id


@pytest.mark.parametrize("listed_after", [15, 16, 20])
def test_a_split_is_no_move_however_late_it_is_listed(listed_after) -> None:
    stock = Stock()
    for day, prices in {15: (400.0, 400.0), 16: (100.0, 103.0), 20: (103.0, 103.0)}.items():
        stock.day(day, *prices)
        if day == listed_after:
            split = make_input(CorporateActionTaken, 0, BTC, action="split", per_share=4.0)
            stock.send(replace(split, occurred_at=time_of(16, 5), observed_at=time_of(16, 5)))
    assert stock.returns[-1][:2] == ("15/13", 3.0)
