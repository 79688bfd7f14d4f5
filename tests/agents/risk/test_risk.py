"""Sizing and limits: every cut is recorded, every refusal names its limit, and no approval exceeds a limit."""

from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.policy.sizing import SIDE_OF
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import BreakerTripped, Clamp, ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import filled, rejected, vote, wants
from tests.support.agents.builders import (
    BTC,
    ETH,
    bar,
    clock,
    confirm,
    kill,
    make_book,
    pause,
    resume,
    rules,
    target_book,
)
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import (
    LOOSE_LIMITS,
    abandon,
    fill_all,
    rejection_of,
    risk_scene,
    set_position,
    targets,
)

# Sizing


@pytest.mark.parametrize(
    ("risk", "conviction", "quantity"),
    [
        ({}, 1.0, "100"),
        ({}, 0.5, "50"),
        ({"scale_by_conviction": False}, 0.5, "100"),
        ({"order_quantity": "7.5"}, 0.5, "7.5"),
        ({"order_quantity": "0.0015"}, 1.0, None),
        ({"order_pct": 0.0019}, 1.0, "0.019"),
    ],
)
def test_order_size_follows_from_equity_conviction_and_settings(
    risk: dict[str, Any], conviction: float, quantity: str | None
) -> None:
    scene = Scene(make_book(risk=LOOSE_LIMITS | risk))
    answers = scene.send(clock(0), bar(1, 100.0), vote(1, "BUY", confidence=conviction))
    if quantity is None:
        assert rejection_of(answers) == ("too small", "min_notional", "1", "0.1")
        return
    approval = only(TradeApproved, answers)
    assert (approval.side, approval.quantity) == ("buy", Decimal(quantity))
    assert [clamp.limit for clamp in approval.clamps] == (["conviction"] if quantity == "50" else [])
    assert only(OrderRequested, answers).quantity == Decimal(quantity)


def test_a_size_is_rounded_down_to_whole_lots() -> None:
    scene = risk_scene(3.0, {"id": BTC, "lot_size": "0.25"})
    assert only(TradeApproved, scene.send(wants(1, "long"))).quantity == Decimal("3333.25")


def test_sizing_accounts_for_the_contract_multiplier() -> None:
    scene = risk_scene(50.0, {"id": BTC, "lot_size": "1", "multiplier": "50"})
    assert only(TradeApproved, scene.send(wants(1, "long"))).quantity == 4


@pytest.mark.parametrize(
    ("risk", "refusal"),
    [
        ({}, ("too small", "min_notional", "1000", "999")),
        ({"order_pct": 50.0, "max_position_pct": 0.5}, ("too small", "max_position_pct", "0.5", "500")),
        ({"order_pct": 50.0, "max_order_notional": 250.0}, ("too small", "max_order_notional", "250", "250")),
    ],
)
def test_a_too_small_trade_names_the_limit_that_reduced_it(
    risk: dict[str, Any], refusal: tuple[str, str, str, str]
) -> None:
    scene = risk_scene(100.0, {"id": BTC, "min_notional": "1000"}, **({"order_pct": 0.999} | risk))
    assert rejection_of(scene.send(wants(1, "long"))) == refusal


def test_rejects_an_order_of_less_than_one_lot() -> None:
    scene = risk_scene(100.0, {"id": BTC, "lot_size": "1000", "min_notional": "0"})
    assert rejection_of(scene.send(wants(1, "long"))) == ("too small", "lot_size", "1000", "0")


@pytest.mark.parametrize(
    ("risk", "clamps"),
    [
        ({"max_position_pct": 10.0}, ()),
        ({"max_position_pct": 4.0}, (("max_position_pct", "4.0", "10000", "4000"),)),
        ({"max_exposure_pct": 3.0}, (("max_exposure_pct", "3.0", "10000", "3000"),)),
        ({"max_order_notional": 2500.0}, (("max_order_notional", "2500.0", "10000", "2500"),)),
        (
            {"max_position_pct": 4.0, "max_exposure_pct": 3.0, "max_order_notional": 2500.0},
            (
                ("max_position_pct", "4.0", "10000", "4000"),
                ("max_exposure_pct", "3.0", "4000", "3000"),
                ("max_order_notional", "2500.0", "3000", "2500"),
            ),
        ),
    ],
)
def test_every_cut_is_recorded_in_the_approval(
    risk: dict[str, Any], clamps: tuple[tuple[str, str, str, str], ...]
) -> None:
    approval = only(TradeApproved, risk_scene(**risk).send(wants(1, "short")))
    expected = tuple(
        Clamp(limit=limit, value=Decimal(value), before=Decimal(before), after=Decimal(after))
        for limit, value, before, after in clamps
    )
    assert approval.clamps == expected
    assert approval.quantity == (expected[-1].after if expected else 10000) / 100


def test_positions_in_other_instruments_use_up_the_exposure() -> None:
    scene = risk_scene(100.0, BTC, ETH, max_exposure_pct=15.0)
    assert set_position(scene, "short", key=BTC) == -100
    approval = only(TradeApproved, scene.send(wants(1, "long", ETH)))
    assert (approval.quantity, approval.clamps[0].limit) == (Decimal(50), "max_exposure_pct")


def test_a_working_entry_uses_up_the_exposure_until_it_ends() -> None:
    scene = risk_scene(100.0, BTC, ETH, max_exposure_pct=15.0)
    order = only(OrderRequested, scene.send(wants(1, "long", BTC)))
    approval = only(TradeApproved, scene.send(wants(1, "long", ETH)))
    assert approval.quantity == 50
    abandon(scene, only(OrderRequested, scene.emitted[-1:]))
    abandon(scene, order)
    assert only(TradeApproved, scene.send(wants(1.1, "long", ETH))).quantity == 100


@pytest.mark.parametrize(
    ("risk", "max_notional"),
    [
        ({"max_position_pct": 40.0, "max_exposure_pct": 30.0}, "30000"),
        ({"max_position_pct": 20.0, "max_exposure_pct": 30.0}, "20000"),
        ({"max_position_pct": 20.0, "max_exposure_pct": 30.0, "max_order_notional": 15_000.0}, "15000"),
        ({"max_position_pct": 5.0}, "5000"),
    ],
)
def test_an_entry_carries_its_tightest_limit_as_max_notional(risk: dict[str, Any], max_notional: str) -> None:
    """It applies at the fill price, which may be worse than the price used for sizing."""
    answers = risk_scene(**risk).send(wants(1, "long"))
    assert only(TradeApproved, answers).max_notional == Decimal(max_notional)
    assert only(OrderRequested, answers).max_notional == Decimal(max_notional)


def test_positions_in_other_instruments_reduce_max_notional() -> None:
    scene = risk_scene(100.0, BTC, ETH, max_exposure_pct=35.0)
    set_position(scene, "short", key=BTC)
    assert only(OrderRequested, scene.send(wants(1, "long", ETH))).max_notional == Decimal(25_000)


# Prices


def test_levels_are_rounded_to_ticks_but_the_notional_is_not() -> None:
    scene = risk_scene(100.004, {"id": BTC, "tick_size": "0.01"}, confirm_above_notional=10_000.0)
    answers = scene.send(wants(1, "long", stop=98.121, take_profit=103.999))
    approval = only(TradeApproved, answers)
    assert (str(approval.price), str(approval.stop_price), str(approval.take_profit_price)) == (
        "100.004",
        "98.12",
        "104",
    )
    assert approval.quantity == Decimal("99.996")


def test_the_confirmation_threshold_uses_the_unrounded_price() -> None:
    scene = risk_scene(0.0149, {"id": BTC, "tick_size": "0.01"}, confirm_above_notional=8_000.0)
    assert only(ConfirmationRequested, scene.send(wants(1, "long"))).notional == Decimal(10000)


def test_below_one_tick_entries_are_rejected_but_exits_are_allowed() -> None:
    scene = risk_scene(0.02, {"id": BTC, "tick_size": "0.01"})
    set_position(scene, "long", price=0.02)
    scene.send(bar(2, 0.004))
    reason = ("price below one tick", "tick_size", "0.01", "0.004")
    answers = scene.send(wants(2, "flat"))
    assert only(TradeApproved, answers).reduce_only
    scene.send(filled(only(OrderRequested, answers), "0.01"))
    assert rejection_of(scene.send(wants(2.1, "long"))) == reason


# Refusals


def test_a_target_that_is_already_held_causes_no_trade() -> None:
    scene = risk_scene()
    assert targets(scene.send(wants(1, "flat"))) == []
    set_position(scene, "long")
    assert scene.send(bar(2, 50.0), wants(2, "long")) == []


def test_a_paused_book_opens_nothing_until_resumed() -> None:
    scene = risk_scene()
    assert only(AlertRaised, scene.send(pause(1))).severity == "warning"
    assert rejection_of(scene.send(wants(1, "long")))[0] == "paused"
    answers = scene.send(resume(1))
    assert only(AlertRaised, answers).severity == "info"
    only(TradeApproved, answers)


def test_the_kill_switch_blocks_entries_until_the_book_is_resumed() -> None:
    scene = risk_scene()
    assert only(AlertRaised, scene.send(kill(1))).severity == "critical"
    assert rejection_of(scene.send(wants(1, "long")))[0] == "kill switch"
    only(TradeApproved, scene.send(resume(1)))


def test_rejects_shorting_an_instrument_that_is_not_shortable() -> None:
    scene = risk_scene(100.0, {"id": BTC, "shortable": False})
    assert rejection_of(scene.send(wants(1, "short")))[0] == "not shortable"


def test_rejects_an_entry_on_a_stale_price() -> None:
    scene = risk_scene(max_price_age_s=60)
    abandon(scene, only(OrderRequested, scene.send(wants(2, "long"))))
    expected = ("stale price", "max_price_age_s", "60", "61")
    assert rejection_of(scene.send(wants(2 + 1 / 60, "long"))) == expected


@pytest.mark.parametrize(("target", "stop"), [("long", 100.0), ("long", 100.5), ("short", 100.0), ("short", 99.5)])
def test_rejects_an_entry_that_its_own_stop_would_close_at_once(target: str, stop: float) -> None:
    answers = risk_scene().send(wants(1, target, stop=stop))
    assert rejection_of(answers) == ("the price has passed the stop", "stop_price", f"{stop:g}", "100.0")


@pytest.mark.parametrize(("distance", "limit"), [(100.0, None), (250.0, None), (99.999, None), (60.0, 60.0)])
def test_rejects_an_entry_whose_stop_would_not_be_above_zero(distance: float, limit: float | None) -> None:
    def answers(side: str, distance: float, limit: float | None = None) -> list[Event]:
        scene = Scene(target_book(strategy={"stop_atr": distance / 10}))
        return scene.send(*(bar(minute, 100.0, 105.0, 95.0) for minute in (1, 2, 3)), wants(3, side, limit=limit))

    assert rejection_of(answers("long", distance, limit))[:2] == ("the stop is too wide", "stop_distance")
    only(TradeApproved, answers("short", distance))
    only(TradeApproved, answers("long", 99.99))


def test_rejects_entries_beyond_the_daily_limit() -> None:
    scene = risk_scene(max_orders_per_day=2, max_price_age_s=10**6)
    for minutes in (1, 2):
        abandon(scene, only(OrderRequested, scene.send(wants(minutes, "long"))))
    assert rejection_of(scene.send(wants(3, "long"))) == ("too many orders", "max_orders_per_day", "2", "2")
    only(OrderRequested, scene.send(wants(1440, "long")))


def test_exits_stops_and_targets_do_not_count_towards_the_daily_limit() -> None:
    scene = risk_scene(max_orders_per_day=2)
    for minutes in (1, 2):
        assert set_position(scene, "long", minutes, stop=90.0, take_profit=110.0) == 100
        assert set_position(scene, "flat", minutes + 0.5) == 0
    assert [order.role for order in all_of(OrderRequested, scene.emitted)] == [
        "stop",
        "take_profit",
        "entry",
        "exit",
    ] * 2
    assert rejection_of(scene.send(wants(3, "long")))[0] == "too many orders"


# Changed limits


@pytest.mark.parametrize(
    ("name", "value", "quantity"),
    [("max_position_pct", 7.0, 70), ("max_exposure_pct", 8.0, 80), ("order_pct", 5.0, 50), ("order_pct", 101.0, 1000)],
)
def test_an_operator_can_only_tighten_a_book_without_limits(name: str, value: float, quantity: int) -> None:
    scene = risk_scene(order_pct=None, max_position_pct=None, max_exposure_pct=None)
    assert bool(only(AlertRaised, scene.send(rules(1, **{name: value}))).refuses) == (value > 100)
    assert only(TradeApproved, scene.send(wants(1, "long"))).quantity == quantity


def test_changed_limits_apply_at_once_and_survive_a_restart() -> None:
    scene = risk_scene()
    alert = only(AlertRaised, scene.send(rules(1, order_pct=5.0, max_orders_per_day=3.0, confirm_within_s=30.0)))
    assert (alert.severity, alert.refuses) == ("info", "")
    other = Scene(scene.desk.book)
    other.desk.restore(scene.snapshot())
    for limits in (scene.desk.limits, other.desk.limits):
        assert (limits.order_pct, limits.max_orders_per_day, limits.confirm_within_s) == (5.0, 3, 30)
        assert type(limits.max_orders_per_day) is int
    assert only(TradeApproved, scene.send(wants(1, "long"))).quantity == 50


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"order_pct": 0.0}, "order_pct"),
        ({"order_pct": 5.0, "typo": 1.0}, "typo"),
        ({"order_quantity": 1.0}, "order_quantity"),
        ({"scale_by_conviction": 1.0}, "scale_by_conviction"),
        ({"max_orders_per_day": 0.5}, "max_orders_per_day"),
        ({"confirm_within_s": 0.0}, "confirm_within_s"),
        ({"x" * 500 + str(i): 1.0 for i in range(100)}, "xxx"),
    ],
)
def test_an_invalid_limit_changes_nothing_and_raises_an_alert(changes: dict[str, float], named: str) -> None:
    scene = risk_scene()
    before = scene.desk.snapshot()
    alert = only(AlertRaised, scene.send(rules(1, **changes)))
    assert alert.severity == "warning"
    assert named in alert.text
    assert scene.desk.limits == scene.desk.book.risk
    assert scene.desk.changed_limits == {}
    assert len(scene.desk.snapshot()) - len(before) < 1_100, "only its id is remembered, as seen and as the last cause"


# No approval exceeds a limit: the scene's witness checks each one


@st.composite
def risky_books(draw: st.DrawFn) -> Book:
    steps = ["0.001", "0.25", "1", "3"]
    instruments = [
        {
            "id": name,
            "lot_size": draw(st.sampled_from(steps)),
            "tick_size": draw(st.sampled_from(["0.01", "5"])),
            "multiplier": draw(st.sampled_from(["1", "0.1", "50"])),
            "min_notional": draw(st.sampled_from(["0", "1", "700"])),
            "shortable": draw(st.booleans()),
        }
        for name in (BTC, ETH)
    ]
    limit = st.floats(0.1, 200.0)
    return target_book(
        instruments,
        risk={
            "order_pct": draw(limit),
            "order_quantity": draw(st.sampled_from([None, "0.5", "12"])),
            "max_position_pct": draw(limit),
            "max_exposure_pct": draw(limit),
            "max_order_notional": draw(st.none() | st.floats(1.0, 1e5)),
            "max_orders_per_day": draw(st.none() | st.integers(1, 3)),
            "confirm_above_notional": draw(st.none() | st.floats(1.0, 1e5)),
        },
    )


steps_of_a_day = st.tuples(
    st.sampled_from([BTC, ETH]),
    st.sampled_from(["long", "short", "flat"]),
    st.floats(0.0, 1.0),
    st.floats(0.5, 2.0),
    st.sampled_from(["fill", "fill", "wait", "reject", "pause", "resume", "confirm"]),
)


@pytest.mark.slow
@given(risky_books(), st.lists(steps_of_a_day, min_size=1, max_size=25))
def test_no_approval_exceeds_any_limit(book: Book, day: list[tuple[str, str, float, float, str]]) -> None:
    scene = Scene(book)
    scene.send(clock(0))
    prices = {BTC: 100.0, ETH: 3.0}
    waiting: list[str] = []
    for minute, (key, target, size, move, what) in enumerate(day, start=1):
        prices[key] = min(1e6, max(1e-3, prices[key] * move))
        scene.send(*(bar(minute, price, key=name) for name, price in prices.items()))
        if what in ("pause", "resume"):
            scene.send(pause(minute) if what == "pause" else resume(minute))
        answers = scene.send(wants(minute, size * SIDE_OF[target], key))
        waiting += [request.id for request in all_of(ConfirmationRequested, answers)]
        if what == "confirm" and waiting:
            answers += scene.send(confirm(minute, waiting.pop(0)))
        for order in all_of(OrderRequested, answers):
            if what != "wait":
                price = prices[order.instrument]
                scene.send(rejected(order) if what == "reject" else filled(order, str(price)))


def test_the_scene_catches_an_approval_beyond_a_limit() -> None:
    scene = risk_scene(max_position_pct=5.0)
    scene.desk.decimal_limits["max_position_pct"] = Decimal(100)
    with pytest.raises(AssertionError):
        scene.send(wants(1, "long"))


def test_an_entry_that_awaits_confirmation_does_not_hold_back_the_exit_of_its_reversal() -> None:
    limits = {"order_pct": 10, "confirm_above_notional": 6000, "confirm_within_s": 3600}
    scene = Scene(make_book([{"id": BTC, "shortable": True}], risk=limits))
    scene.send(clock(0), bar(1, 100.0))
    fill_all(scene, scene.send(vote(1, "BUY", size_hint=0.5)))
    answers = scene.send(vote(2, "SELL"))
    assert all_of(ConfirmationRequested, answers)
    while exits := all_of(OrderRequested, answers):
        answers = scene.send(rejected(exits[0]))
    assert only(OrderRequested, scene.send(bar(3, 100.0))).role == "exit"


def test_a_rejection_lists_every_loss_limit_that_is_broken() -> None:
    limits = {"max_daily_loss_pct": 2, "max_drawdown_pct": 2}
    scene = Scene(target_book([BTC, ETH], risk={"order_pct": 20}, breakers=limits))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    set_position(scene, "long")
    scene.send(bar(2, 80.0), bar(2, 100.0, key=ETH))
    rejection = only(TradeRejected, scene.send(wants(2, "long", ETH)))
    assert {check.limit for check in rejection.checks} >= limits.keys()


@pytest.mark.parametrize(("price", "trips"), [(60, False), (199, False), (201, True), (9, True)])
def test_a_fill_inside_a_bar_that_has_crashed_is_plausible(price: int, trips: bool) -> None:
    scene = risk_scene()
    order = only(OrderRequested, scene.send(wants(1, "long")))
    scene.send(bar(2, 20.0))
    answers = scene.send(filled(order, price, minutes=1.5))
    assert bool(all_of(BreakerTripped, answers)) is trips


@pytest.mark.parametrize(("close", "trips"), [(40.0, False), (100.0, True)])
def test_a_simulated_fill_before_its_bar_is_judged_by_that_bar(close: float, trips: bool) -> None:
    scene = risk_scene()
    order = only(OrderRequested, scene.send(wants(1, "long")))
    inputs = filled(order, 40, minutes=2), bar(2, close), clock(2)
    assert [bool(all_of(BreakerTripped, scene.record(each))) for each in inputs] == [False, False, trips]
