"""The checks on an entry's prices, on both sides of the market. The last price is 100."""

from decimal import Decimal

import pytest

from quorum.agents.policy.rejections import RECONSIDERED
from quorum.agents.risk.checks import CHECKS, COUNTS, PreTradeCheck
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import TradeApproved
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, at, bar, clock, quote
from tests.support.agents.pretrade import outcome, scene_with
from tests.support.agents.scene import only
from tests.support.agents.trading import rejection_of

BOTH_SIDES = pytest.mark.parametrize("sign", [1, -1])


@BOTH_SIDES
@pytest.mark.parametrize(
    ("gain", "expected"), [(0.01, "100"), (-0.01, "the price has passed the take-profit: take_profit_price")]
)
def test_a_take_profit_must_not_lie_behind_the_price(sign: int, gain: float, expected: str) -> None:
    assert outcome(scene_with({}).send(wants(1, sign, take_profit=100 + sign * gain))) == expected


@BOTH_SIDES
@pytest.mark.parametrize(
    ("levels", "measured"),
    [({"stop_pct": 4.0, "take_profit_pct": 6.0}, "1.5"), ({"stop_pct": 4.0}, "no take-profit"), ({}, "no stop")],
)
def test_too_little_reward_is_logged_with_what_was_measured(sign: int, levels: dict[str, float], measured: str) -> None:
    answers = scene_with({"min_reward_to_risk": 2}).send(wants(1, sign, BTC, **levels))
    assert rejection_of(answers)[2:] == ("2", measured)


@BOTH_SIDES
def test_the_collar_of_a_stop_entry_lies_around_its_trigger(sign: int) -> None:
    trigger = 100 + sign * 20
    entry = only(TradeApproved, scene_with({"collar_last_bps": 100}).send(wants(1, sign, trigger=trigger)))
    assert (entry.collar_price, entry.expires_at) == (trigger * (1 + sign * Decimal("0.01")), 0)


@pytest.mark.parametrize(("minute", "expected"), [(6, "100"), (6.01, "outside the price collar: collar_mid_bps")])
def test_a_quote_is_fresh_for_as_long_as_a_price(minute: float, expected: str) -> None:
    scene = scene_with({"collar_mid_bps": 50}, names=[BTC])
    assert outcome(scene.send(quote(1, 99.9, 100.1, 1), bar(6, 100.0), wants(minute, "long"))) == expected


@pytest.mark.parametrize(("max_age_s", "late_s"), [(200, 60), (300, 60), (420, 180)])
@pytest.mark.parametrize(("beyond_s", "expected"), [(0, "100"), (3, "stale price: max_price_age_s")])
def test_a_bar_may_be_a_minute_late_plus_what_is_allowed_for_a_delayed_feed(
    max_age_s: int, late_s: int, beyond_s: int, expected: str
) -> None:
    scene = scene_with({"max_price_age_s": max_age_s}, names=[BTC])
    seen = 2 + (late_s + beyond_s) / 60
    answers = scene.send(bar(2, 100.0, observed_at=at(seen)), wants(seen, "long"), clock(seen + 0.2))
    assert outcome(answers) == expected


@pytest.mark.parametrize("check", [*CHECKS, *COUNTS], ids=lambda check: check.limit or check.reason)
def test_a_check_names_its_setting_and_when_it_is_tried_again(check: PreTradeCheck) -> None:
    """A mistyped setting would leave the check always on, and an unknown reason would be retried only an hour later."""
    settings = *RiskSettings.__struct_fields__, *BreakerSettings.__struct_fields__
    always_on = "", "hours", "tick_size", "stop_price", "stop_distance", "take_profit_price"
    assert check.limit in (*settings, *always_on)
    assert check.reason in RECONSIDERED
