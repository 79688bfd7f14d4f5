"""Every row of the breakers' table at, below and beyond its limit, with every action and every reset.

The desk is restored from its snapshot before every moment, and must answer like one that was never restarted.
"""

import re
from decimal import Decimal
from pathlib import Path
from typing import Any, get_args

import pytest

from quorum.schemas.base import Event
from quorum.schemas.book.breakers import BREAKERS, BreakerRow, BreakerSettings
from quorum.schemas.book.settings import rows_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import (
    Breaker,
    BreakerReset,
    BreakerResponse,
    BreakerTripped,
    ConfirmationRequested,
    ConsensusFailed,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import accepted, canceled, filled, vote, wants
from tests.support.agents.breakers import (
    CASES,
    DAY,
    Stage,
)
from tests.support.agents.builders import (
    BTC,
    ETH,
    at,
    bar,
    clock,
    confirm,
    make_input,
    minutes_of,
    quote,
    resume,
    target_book,
    trade,
)
from tests.support.agents.scene import all_of, cancels, only
from tests.support.agents.trading import abandon, orders_in, refuse_all


def staged(rule: Breaker, value: int = 2, **settings: Any) -> Stage:
    case = CASES[rule]
    stage = Stage(**{BREAKERS[rule].setting: case.limit}, models=int(rule == "failed_verdicts"), **settings)
    case.cause(stage, case.values[value])
    return stage


# Every row


@pytest.mark.parametrize("rule", BREAKERS)
def test_a_breaker_trips_only_beyond_its_limit(rule: Breaker) -> None:
    assert staged(rule, 0).trips() == staged(rule, 1).trips() == []
    [trip] = staged(rule).trips()
    row = BREAKERS[rule]
    case = CASES[rule]
    assert (trip.rule, trip.limit) == (rule, case.limit)
    assert trip.value == pytest.approx(case.values[2])
    assert (trip.response, trip.key) == (row.response, "book" if row.scope == "book" else BTC)


@pytest.mark.parametrize("action", get_args(BreakerResponse))
@pytest.mark.parametrize("rule", BREAKERS)
def test_the_action_decides_what_becomes_of_an_entry_within_the_scope(rule: Breaker, action: str) -> None:
    stage = staged(rule, responses={rule: action})
    assert sum(rule in alert.text for alert in all_of(AlertRaised, stage.emitted)) == 1
    expected = {"stop": TradeRejected, "close": TradeRejected, "ask": ConfirmationRequested, "alert": TradeApproved}
    for key in (BTC, ETH):
        answers = stage.moment(bar(5, 100.0, key=ETH), wants(5, "short", key))
        [ruling] = [e for e in answers if type(e) in expected.values() and not getattr(e, "reduce_only", False)]
        assert type(ruling) is (expected[action] if key == BTC or BREAKERS[rule].scope == "book" else TradeApproved)


@pytest.mark.parametrize(("reset", "minute"), [("cooldown", 15), ("day_end", DAY), ("operator", DAY + 1)])
@pytest.mark.parametrize("rule", BREAKERS)
def test_a_breaker_resets_as_the_book_says(rule: Breaker, reset: str, minute: int) -> None:
    stage = staged(rule, resets={rule: reset})
    for now in (11, 15, DAY - 1, DAY):
        stage.moment(bar(now, 99.0), bar(now, 100.0, key=ETH), clock(now))
    stage.send(resume(DAY + 1))
    done = only(BreakerReset, stage.emitted)
    assert (done.observed_at, done.reason) == (at(minute), reset.replace("day_end", "new_day"))


def test_the_table_in_the_docs_is_the_one_in_the_code() -> None:
    text = "".join(
        (Path(__file__).parents[3] / "docs" / page).read_text() for page in ("reference/settings.md", "risk.md")
    )
    listed = re.findall(r"^\| `(\w+)` \| `(\w+)` \| (\w+) \| (\w+) \| (\w+) \|$", text, re.MULTILINE)
    assert listed == [(rule, row.setting, row.scope, row.response, row.reset) for rule, row in BREAKERS.items()]
    assert all(
        f"`{rule}`" in text for rule in (*BREAKERS, "invariant", "silent_strategy", "rule", "custom", "custom_failed")
    )


@pytest.mark.parametrize(
    ("rule", "text"), [("invariant", "not a breaker that can be set"), ("spread", "max_spread_bps")]
)
def test_an_action_that_could_have_no_effect_is_refused(rule: str, text: str) -> None:
    with pytest.raises(BookError, match=text):
        target_book(breakers={"responses": {rule: "alert"}})


# Measures

MOVES: dict[str, tuple[list[Event], float | None]] = {
    "a fall over exactly five minutes": ([bar(3, 95.0), bar(6, 89.0)], 11.0),
    "the same fall over six": ([bar(3, 95.0), bar(7, 89.0)], None),
    "a rise from a low in between": ([bar(2, 95.0), bar(3, 106.4)], 12.0),
    "a wick that the close hides": ([bar(2, 100.0, low=91.0), bar(3, 100.0, high=101.92)], 12.0),
    "ticks within one bar": ([trade(1.1, 94.0, 1), quote(1.2, 88.0, 90.0, 2)], 11.0),
    "across midnight": ([bar(DAY - 1, 100.0), clock(DAY), bar(DAY + 1, 89.0)], 11.0),
    "old bars delivered at once": ([bar(m, 100.0 - m, observed_at=at(20)) for m in range(2, 20)], None),
    "two instruments": ([bar(2, 106.0), bar(2, 94.0, key=ETH)], None),
}


@pytest.mark.parametrize("name", MOVES)
def test_a_move_is_measured_over_the_window(name: str) -> None:
    stage = Stage(max_move_pct=10)
    events, value = MOVES[name]
    stage.send(*events)
    assert [trip.value for trip in stage.trips()] == pytest.approx([value] if value else [])


@pytest.mark.parametrize(
    ("prices", "trips"),
    [({DAY - 60: 94.0, DAY + 60: 88.0}, 1), ({2: 94.0, DAY + 30: 88.0}, 0), ({3 * DAY: 88.0}, 1)],
    ids=["across midnight", "over more than a day", "a gap after a weekend"],
)
def test_the_loss_over_24_hours_ignores_the_calendar(prices: dict[int, float], trips: int) -> None:
    stage = Stage(max_rolling_loss_pct=5)
    stage.send(filled(stage.order(1), 100), *(bar(minute, price) for minute, price in prices.items()))
    assert len(stage.trips()) == trips


def test_a_hedge_and_a_withdrawal_are_no_loss() -> None:
    stage = Stage(max_rolling_loss_pct=5)
    stage.send(filled(stage.order(1), 100), filled(stage.order(1, "short", ETH), 100))
    stage.moment(bar(2, 80.0), bar(2, 80.0, key=ETH))
    stage.use(max_rolling_loss_pct=5, cash=70_000)
    stage.send(bar(3, 80.0), bar(3, 80.0, key=ETH))
    assert stage.trips() == []


def test_a_closed_market_is_no_data_gap_but_a_silent_open_is() -> None:
    stage = Stage(max_data_gap_s=90, risk={"hours": {"x": {"sessions": ["00:00-00:02"], "holidays": ["2024-01-02"]}}})
    while not stage.trips():
        stage.send(clock(minutes_of(stage.desk.decision_due_at)))
    assert {(trip.observed_at, trip.value) for trip in stage.trips()} == {(at(2 * DAY + 91 / 60), 91)}


@pytest.mark.parametrize("stop", [{"stop": 90.0}, {"stop_pct": 8.16}])
@pytest.mark.parametrize(("price", "values"), [(89.9, []), (89.1, [100.0])])
def test_a_stop_is_expected_at_its_trigger(stop: dict[str, Any], price: float, values: list[float]) -> None:
    stage = Stage(max_slippage_bps=50)
    stage.send(filled(stage.order(1, **stop), 98))  # better than expected
    stage.send(filled(all_of(OrderRequested, stage.emitted)[0], price))
    assert [trip.value for trip in stage.trips()] == pytest.approx(values)


def test_bad_outcomes_leave_the_window() -> None:
    stage = Stage(max_rejected_orders_pct=50, max_disagreement_pct=50, rate_window=2)
    for n in (2, 3, 4):
        abandon(stage, stage.order(n))
        order = stage.order(n + 0.1)
        stage.send(accepted(order), wants(n + 0.1, "flat"), canceled(order), vote(n + 0.2, "HOLD"))
        fields: dict[str, Any] = {"instrument": BTC, "question": f"{n}", "reason": "disagreement", "votes": ()}
        stage.send(make_input(ConsensusFailed, n + 0.3, BTC, **fields))
    assert stage.trips() == []


# Actions


@pytest.mark.parametrize("action", get_args(BreakerResponse))
def test_a_partly_filled_entry_is_canceled_unless_the_breaker_only_alerts(action: str) -> None:
    stage = Stage(max_move_pct=10, responses={"fast_move": action})
    entry = stage.order(1, stop=70.0)
    answers = stage.send(filled(entry, 100, "200"), bar(2, 89.0))
    assert cancels(answers) == (set() if action == "alert" else {entry.id})
    assert [order.role for order in all_of(OrderRequested, answers)] == (["exit"] if action == "close" else [])


def test_a_confirmed_entry_is_approved_while_the_breaker_asks() -> None:
    stage = staged("fast_move")
    asked = only(ConfirmationRequested, stage.send(wants(5, "long")))
    assert asked.breaker == "fast_move"
    assert only(OrderRequested, stage.send(confirm(6, asked.id))).role == "entry"


def test_close_ends_flat_despite_a_manual_position_and_a_fill_that_crosses_the_cancel() -> None:
    stage = Stage(max_drawdown_pct=1, responses={"drawdown": "close"}, risk={"manual_trades": True})
    request = make_input(TradeRequested, 1, "book", operator="ann", instrument=BTC, target="long", stop_price=70.0)
    stage.send(filled(all_of(OrderRequested, stage.send(request))[-1], 100))
    entry = stage.order(1, key=ETH)
    first = only(OrderRequested, stage.send(bar(2, 95.0), clock(2)))
    second = only(OrderRequested, stage.send(canceled(entry, 2), filled(entry, 100, "120", 2)))
    stage.send(filled(first, 95), filled(second, 100))
    assert [stage.held(BTC), stage.held(ETH)] == [Decimal(0)] * 2


def test_close_outlasts_its_reset_until_the_position_is_closed() -> None:
    stage = staged("daily_loss", responses={"daily_loss": "close"})
    refuse_all(stage, stage.emitted[-1:])
    answers = stage.send(clock(DAY))
    assert only(BreakerTripped, answers).reason == "a position is still closing"
    answers = stage.send(filled(only(OrderRequested, answers), 96), clock(DAY + 10))
    assert all_of(BreakerReset, answers)
    assert not all_of(OrderRequested, stage.send(filled(orders_in(answers)["entry"], 96), bar(DAY + 12, 96.0)))


def test_an_open_alert_trips_again_once_the_book_makes_it_close() -> None:
    stage = staged("drawdown", responses={"drawdown": "alert"})
    assert only(OrderRequested, stage.use(max_drawdown_pct=5, responses={"drawdown": "close"})).role == "exit"
    assert only(BreakerReset, stage.emitted).response == "alert"


# Lasting conditions


def test_a_lasting_breach_alerts_once_and_resets_a_cooldown_after_its_end() -> None:
    stage = Stage(max_spread_bps=50)
    for minute in range(2, 45):
        stage.send(quote(minute, 99.0 if minute <= 25 else 99.9, 100.0, minute), clock(minute))
    assert only(AlertRaised, stage.emitted).observed_at == at(2)
    assert [trip.until for trip in stage.trips()] == [at(12), at(22), at(32), at(35)]
    assert only(BreakerReset, stage.emitted).observed_at == at(35)


@pytest.mark.parametrize(("limit", "ends"), [(60, [12, 19]), (500, [12]), (None, [12])])
def test_only_a_breach_of_the_present_limit_extends_a_breaker(limit: int | None, ends: list[int]) -> None:
    stage = Stage(max_spread_bps=50)
    stage.send(quote(2, 99.0, 100.0, 1), quote(9, 99.0, 100.0, 2))
    stage.use(max_spread_bps=limit)
    stage.send(clock(12))
    assert [trip.until for trip in stage.trips()] == [*map(at, ends)]


def test_a_cooldown_grants_no_second_daily_loss_but_a_new_drawdown() -> None:
    daily = staged("daily_loss", resets={"daily_loss": "cooldown"})
    drawdown = staged("drawdown", resets={"drawdown": "cooldown"})
    for stage in (daily, drawdown):
        stage.send(clock(12), bar(13, 89.0))
    assert [list(each.desk.breakers.restrictions) for each in (daily, drawdown)] == [["daily_loss"], []]


@pytest.mark.parametrize("was_on", [True, False], ids=["resumed", "turned on"])
def test_a_losing_streak_outlasts_a_resume_but_counts_from_a_new_limit(*, was_on: bool) -> None:
    stage = Stage(max_losing_streak=3 if was_on else None)
    trips = []
    for minute in range(2, 5 if was_on else 7):
        if minute == 4 and was_on:
            stage.send(resume(minute))
        elif minute == 4:
            stage.use(max_losing_streak=3)
        stage.send(filled(stage.order(minute), 100))
        stage.send(filled(stage.order(minute + 0.1, "flat"), 99.99))
        trips.append(len(stage.trips()))
    assert trips == ([0, 0, 1] if was_on else [0, 0, 0, 0, 1])


def test_no_two_breakers_share_a_name() -> None:
    assert [row.name for row in rows_of(BreakerSettings, BreakerRow).values()] == list(BREAKERS)
