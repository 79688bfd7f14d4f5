"""The router compares the fees that an entry would pay, and keeps to a venue once it has chosen one."""

from typing import Any

import pytest

from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, bar, confirm
from tests.support.agents.pretrade import BTC_Y, scene_with
from tests.support.agents.scene import Scene, only


def routed(**risk: Any) -> Scene:
    """Return a book whose first venue is cheaper for makers, and whose second is cheaper for takers."""
    venue = {"maker_bps": 1.0, "taker_bps": 10.0, "fees": {"y": {"maker_bps": 5.0, "taker_bps": 5.0}}}
    return scene_with(risk, names=(BTC, BTC_Y), execution={"route": True}, venue=venue)


@pytest.mark.parametrize(
    ("order", "beyond", "chosen"), [("limit", -0.5, BTC), ("limit", 0, BTC_Y), ("trigger", 1, BTC_Y)]
)
@pytest.mark.parametrize("sign", [1, -1])
def test_only_a_limit_that_rests_is_routed_by_the_maker_fee(sign: int, order: str, beyond: float, chosen: str) -> None:
    terms: dict[str, Any] = {order: 100.0 + sign * beyond}
    assert only(TradeApproved, routed().send(wants(1, sign, **terms))).instrument == chosen


def test_an_entry_that_a_person_is_asked_about_stays_at_its_venue() -> None:
    scene = routed(confirm_above_notional=1)
    asked = only(ConfirmationRequested, scene.send(wants(1, "long")))
    answers = scene.moment(bar(2, 99.0), bar(2, 100.0, key=BTC_Y), confirm(2, asked.id))
    assert only(TradeApproved, answers).instrument == asked.instrument == BTC_Y
