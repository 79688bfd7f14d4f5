"""An entry is judged with all bars of its moment, and again each hour. The book holds 250 ETH at 100."""

from typing import Any

import pytest

from quorum.schemas.events.execution import CancelRequested, OrderRequested
from tests.support.agents.answers import canceled, filled
from tests.support.agents.builders import BTC, ETH, at, bar, clock
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import LOOSE_LIMITS, fill_all
from tests.support.strategies.rules import rule_book, rule_file

GROSS: dict[str, Any] = {"max_exposure_pct": 50}


def invested(**risk: Any) -> Scene:
    """Return a book that wants 250 BTC once that costs 100."""
    limits = LOOSE_LIMITS | {"order_pct": 25, "max_price_age_s": 120} | risk
    scene = Scene(rule_book(rule_file("return LONG if bar.close >= 100 else FLAT"), [BTC, ETH], risk=limits))
    fill_all(scene, scene.moment(clock(0), bar(1, 99.0), bar(1, 100.0, key=ETH)))
    return scene


def entering(**risk: Any) -> tuple[Scene, OrderRequested]:
    """Return a book whose entry of 250 BTC has been working for almost an hour, and that entry."""
    scene = invested(**risk)
    entry = only(OrderRequested, scene.send(bar(2, 100.0), bar(59, 100.0)))
    assert 249 < entry.quantity <= 250
    return scene, entry


@pytest.mark.parametrize("order", [1, -1])
def test_an_entry_gets_the_room_that_all_bars_of_its_moment_leave(order: int) -> None:
    bars = [bar(2, 100.0), bar(2, 200.0, key=ETH)][::order]
    assert only(OrderRequested, invested(**GROSS).moment(*bars)).quantity == 125


@pytest.mark.parametrize(
    "limit",
    [
        GROSS,
        {"max_net_exposure_pct": 50},
        {"min_cash_pct": 50},
        {"groups": {"all": {"instruments": [BTC, ETH]} | GROSS}},
    ],
    ids=lambda limit: next(iter(limit)),
)
@pytest.mark.parametrize("restarts", [False, True])
def test_an_entry_that_no_longer_fits_is_replaced_by_one_that_does(limit: dict[str, Any], restarts: bool) -> None:
    scene, entry = entering(**limit)
    scene.send(bar(59, 200.0, key=ETH))
    if restarts:
        scene.restart()
    assert scene.desk.decision_due_at == at(60)
    answers = scene.send(clock(60))
    assert (only(CancelRequested, answers).order, all_of(OrderRequested, answers)) == (entry.id, [])
    smaller = only(OrderRequested, scene.send(canceled(entry)))
    assert 124 < smaller.quantity <= 125  # half of 125,000, less 50,000 in ETH
    assert scene.desk.decision_due_at > at(60)


@pytest.mark.parametrize("eth", [None, 100.0], ids=["the other bar never comes", "it fits exactly"])
def test_an_entry_that_still_fits_is_left_alone(eth: float | None) -> None:
    scene, _ = entering(**GROSS)
    bars = [bar(59, eth, key=ETH)] if eth else []
    assert all_of(CancelRequested, scene.send(*bars, clock(60))) == []
    assert scene.desk.decision_due_at > at(60)


def test_an_entry_that_fills_before_its_cancel_is_not_sent_twice() -> None:
    scene, entry = entering(**GROSS)
    only(CancelRequested, scene.send(bar(59, 200.0, key=ETH), clock(60)))
    assert all_of(OrderRequested, scene.send(filled(entry, 100, minutes=60.1), clock(60.1), bar(61, 100.0))) == []
