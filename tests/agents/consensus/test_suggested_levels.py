"""An implausible stop or take-profit from one model does not affect those of the others."""

from typing import Literal

import pytest

from quorum.agents.policy.suggested_levels import without_implausible_levels
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.agents.builders import BTC, make_input

PRICE = 100.0
ATR = 2.0


@pytest.mark.parametrize(
    ("action", "stop", "target", "expected", "why"),
    [
        ("BUY", 95.0, 110.0, (95.0, 110.0), ""),
        ("SELL", 105.0, 90.0, (105.0, 90.0), ""),
        ("BUY", 105.0, 110.0, (None, 110.0), "stop_price 105 is not below 100"),
        ("SELL", 95.0, 110.0, (None, None), "stop_price 95 is not above 100; target_price 110 is not below 100"),
        ("BUY", 1e-6, None, (None, None), "stop_price 1e-06 is too far from 100"),
        ("BUY", 100.0, 1e12, (None, None), "stop_price 100 is not below 100; target_price 1e+12 is too far from 100"),
        ("BUY", 99.9, 100.1, (None, None), "stop_price 99.9 is too near to 100; target_price 100.1 is too near to 100"),
        ("HOLD", 105.0, 1.0, (105.0, 1.0), ""),
    ],
)
def test_an_implausible_stop_or_target_is_ignored_with_a_reason(
    action: Literal["BUY", "SELL", "HOLD"],
    stop: float | None,
    target: float | None,
    expected: tuple[float | None, float | None],
    why: str,
) -> None:
    levels = {"stop_price": stop, "target_price": target}
    vote = make_input(
        VerdictGiven, 0, BTC, question="q", instrument=BTC, model="m", action=action, confidence=0.5, **levels
    )
    found, ignored = without_implausible_levels(vote, PRICE, ATR)
    assert (found.stop_price, found.target_price) == expected
    assert ignored == why
