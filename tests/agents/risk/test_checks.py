"""The checks on an entry's prices, on both sides of the market. The last price is 100."""

import re
from decimal import Decimal

import pytest

from quorum.agents.policy.rejections import DAY_IS_ENDING, NO_MEMBER, NO_ROOM, NOT_CURRENT, VETOED, WAITING_FOR_EXITS
from quorum.agents.risk import checks
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.check_row import CheckRow
from quorum.schemas.book.pre_trade import CHECKS, REASONS
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import TradeApproved
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, at, bar, clock, quote
from tests.support.agents.pretrade import outcome, scene_with
from tests.support.agents.scene import only
from tests.support.agents.trading import rejection_of
from tests.support.architecture.tree import ROOT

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


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.limit or check.reason.code)
def test_a_check_names_its_setting_and_its_function(check: CheckRow) -> None:
    """A mistyped setting would leave the check always on."""
    settings = *RiskSettings.__struct_fields__, *BreakerSettings.__struct_fields__
    always_on = "", "tick_size", "stop_price", "stop_distance", "take_profit_price"
    assert check.limit in (*settings, *always_on)
    assert callable(getattr(checks, check.function))
    assert REASONS[check.reason.code] == check.reason, "two rows word one reason differently"


def test_every_reason_that_the_desk_writes_has_a_row() -> None:
    """One without would be retried only an hour later, and have no words."""
    sources = "".join(path.read_text("utf-8") for path in (ROOT / "agents").rglob("*.py"))
    written = set(re.findall(r'(?:\bRejection\(\s*|cancel_all\(desk, \w+, )"([^"]+)"', sources))
    named = {WAITING_FOR_EXITS, NO_ROOM, DAY_IS_ENDING, NO_MEMBER, NOT_CURRENT, VETOED}
    assert len(written) > 10
    assert (written | named) - REASONS.keys() == set()
