"""Cash and margin: what they let a book buy and pay out. Equity is 100,000, and a full position is 100 at 100."""

from typing import Any

import pytest

from quorum.agents.risk.limits import withdrawable
from quorum.schemas.events.decisions import TradeApproved
from tests.support.agents.answers import wants
from tests.support.agents.builders import ETH, bar
from tests.support.agents.pretrade import outcome, scene_with
from tests.support.agents.scene import all_of
from tests.support.agents.trading import set_position

CROSS = {"kind": "perpetual", "leverage": 10, "maintenance_margin_pct": 2.0}


@pytest.mark.parametrize(
    ("kind", "risk", "side", "expected"),
    [
        ({}, {}, "long", 90_000),
        ({}, {}, "short", 99_000),
        (CROSS, {}, "long", 99_900),  # 101,000 less a tenth of 11,000
        (CROSS | {"margin_mode": "isolated"}, {}, "long", 99_000),  # the profit stays with the position
        (CROSS, {"max_initial_margin_pct": 50}, "long", 98_800),
        (CROSS, {"max_maintenance_margin_pct": 1}, "long", 79_000),
        (CROSS, {"min_liquidation_distance_pct": 50}, "long", 95_390),  # it would lose 5,500, and need 110
        (CROSS, {"min_liquidation_distance_pct": 50}, "short", 93_170),  # it would lose 5,500, and need 330
    ],
    ids=str,
)
def test_a_withdrawal_leaves_what_a_position_needs_after_a_rise_to_110(
    kind: dict[str, Any], risk: dict[str, Any], side: str, expected: int
) -> None:
    scene = scene_with(risk, kind)
    set_position(scene, side)
    scene.send(bar(2, 110.0))
    assert withdrawable(scene.desk) == expected


@pytest.mark.parametrize(("other", "quantity"), [(0, "199"), (0.1, "148"), (-0.1, "148")])
def test_the_cash_limit_keeps_the_minimum_fee_of_each_entry(other: float, quantity: str) -> None:
    scene = scene_with({"min_cash_pct": 80, "order_pct": 50}, venue={"taker_bps": 0, "min_fee": "100"})
    scene.send(wants(1, other, ETH))
    assert outcome(scene.send(wants(1, "long"))) == f"{quantity} min_cash_pct"


@pytest.mark.parametrize(
    ("held", "quantity"),
    [(0.1, 149), (-0.1, 198)],  # 20,000 less 100 an order, and less the 5,000 that an add keeps
    ids=["an add", "a reversal"],
)
def test_the_cash_limit_counts_the_fee_of_the_exit_only_in_a_reversal(held: float, quantity: int) -> None:
    scene = scene_with({"min_cash_pct": 80, "order_pct": 50}, venue={"taker_bps": 0, "min_fee": "100"})
    set_position(scene, held)
    assert all_of(TradeApproved, scene.send(wants(1, "long")))[-1].quantity == quantity
