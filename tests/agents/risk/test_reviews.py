"""New weights, wider stops and resting entries must fit the limits. Equity is 100,000, and prices are 100."""

from typing import Any

import pytest

from quorum.schemas.events.decisions import StopApproved, TradeRejected
from quorum.schemas.events.weights import IncreasesProposed, PortfolioScaled, WeightsWanted
from tests.support.agents.answers import wants, wants_weights
from tests.support.agents.builders import BTC, ETH, bar, clock, pause
from tests.support.agents.pretrade import scene_with
from tests.support.agents.scene import all_of, cancels, only
from tests.support.agents.trading import set_position
from tests.support.strategies.rules import FREE

PER_TRADE = {"sizing": "risk_per_trade", "risk_per_trade_pct": 1}


@pytest.mark.parametrize(
    ("risk", "scale"),
    [
        ({"max_exposure_pct": 80}, 1),
        ({"max_exposure_pct": 40}, 0.5),
        ({"max_position_pct": 15}, 0.25),
        ({"max_net_exposure_pct": 30}, 0.75),
        ({"max_position_pct": 15, "max_exposure_pct": 40}, 0.25),
        ({"max_order_notional": 1_000}, 1),
    ],
    ids=str,
)
@pytest.mark.parametrize("sign", [1, -1])
def test_weights_are_scaled_to_the_tightest_limit_in_percent(sign: int, risk: dict[str, Any], scale: float) -> None:
    answers = scene_with(risk).send(wants_weights(1, {BTC: sign * 0.6, ETH: sign * -0.2}))
    scaled = only(PortfolioScaled, answers)
    assert (scaled.scale, scaled.limit) == (scale, next(iter(risk)) if scale < 1 else "")
    assert only(IncreasesProposed, answers).quantities == {BTC: sign * scale * 600, ETH: sign * scale * -200}


def test_weights_are_scaled_by_the_margin_that_they_need() -> None:
    scene = scene_with({"max_initial_margin_pct": 4}, {"kind": "perpetual", "leverage": 10})
    assert only(PortfolioScaled, scene.send(wants_weights(1, {BTC: 0.6, ETH: -0.2}))).scale == 0.5


def test_new_weights_are_logged_beside_those_that_are_held() -> None:
    scene = scene_with({})
    set_position(scene, -0.25)
    assert only(WeightsWanted, scene.send(wants_weights(1, {ETH: 0.1}))).held == {BTC: -0.025}


@pytest.mark.parametrize(
    ("risk", "distance", "refused"),
    [
        (PER_TRADE, 10, []),
        (PER_TRADE, 10.01, ["risk_per_trade_pct"]),
        (PER_TRADE, None, ["risk_per_trade_pct"]),
        ({"min_reward_to_risk": 2}, 10, []),
        ({"min_reward_to_risk": 2}, 10.1, ["min_reward_to_risk"]),
        ({"min_reward_to_risk": 2}, None, ["min_reward_to_risk"]),
        ({}, None, []),
    ],
    ids=str,
)
@pytest.mark.parametrize("sign", [1, -1])
def test_a_stop_widens_only_up_to_the_limits(
    sign: int, risk: dict[str, Any], distance: float | None, refused: list[str]
) -> None:
    scene = scene_with(risk, names=[BTC], venue=FREE)
    scene.send(*(bar(minute, 100.0, 101.0, 99.0) for minute in range(2, 6)))
    assert set_position(scene, sign, 5, stop=100 - sign * 5, take_profit=100 + sign * 20) == sign * 100
    answers = scene.send(wants(5, sign, stop=100 - sign * distance if distance else 0))
    assert [(each.limit, each.adds) for each in all_of(TradeRejected, answers)] == [(x, True) for x in refused]
    assert bool(all_of(StopApproved, answers)) == (not refused)


@pytest.mark.parametrize(("profit", "is_checked"), [(1, False), (0, False), (-0.5, True)])
@pytest.mark.parametrize("sign", [1, -1])
def test_a_wider_stop_that_risks_no_loss_is_held_back_only_by_a_halt(
    sign: int, profit: float, is_checked: bool
) -> None:
    scene = scene_with({"min_reward_to_risk": 2}, names=[BTC])
    set_position(scene, sign, stop=100 - sign * 5, take_profit=100 + sign * 20)
    scene.send(bar(2, 100.0 + sign * 10), wants(2, sign, stop=100 + sign * 5, take_profit=0))
    answers = scene.send(wants(2, sign, stop=100 + sign * profit))
    assert bool(all_of(TradeRejected, answers)) == is_checked
    assert only(TradeRejected, scene.send(pause(2), wants(2, sign, stop=100 - sign))).reason == "paused"


@pytest.mark.parametrize(
    ("side", "terms", "price", "is_canceled"),
    [
        ("long", {"limit": 90}, 150, False),
        ("long", {}, 120, False),
        ("long", {}, 121, True),
        ("long", {"trigger": 110}, 121, True),
        ("short", {"limit": 110}, 121, True),
        ("short", {"trigger": 90}, 150, False),
    ],
    ids=str,
)
def test_a_working_entry_is_reviewed_each_hour_at_the_highest_price_that_it_can_fill_at(
    side: str, terms: dict[str, Any], price: float, is_canceled: bool
) -> None:
    scene = scene_with({"max_position_pct": 12, "order_quantity": "100"}, names=[BTC])
    scene.send(wants(1, side, **terms))
    assert not cancels(scene.send(bar(59, float(price)), wants(59, side, **terms)))
    assert bool(cancels(scene.send(clock(60)))) == is_canceled
