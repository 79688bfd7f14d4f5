"""An entry is checked again after the other bars of its moment. The book holds 250 ETH at 100 when BTC signals."""

from __future__ import annotations

from typing import Any

import pytest

from quorum.schemas.events.control import clock_tick
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.strategies.runtime import REPLAY
from tests.agents.answers import canceled, filled, vote
from tests.agents.builders import BTC, ETH, at, bar, clock, make_book
from tests.agents.scene import Scene, all_of, only
from tests.agents.trading import LOOSE_LIMITS, fill_all
from tests.strategies.rules import rule_book, rule_file

GROSS: dict[str, Any] = {"max_exposure_pct": 50}


def entering(**risk: Any) -> tuple[Scene, OrderRequested]:
    """Return a book that has read BTC's second bar but not ETH's, and its entry of 250 BTC."""
    limits = LOOSE_LIMITS | {"order_pct": 25, "max_price_age_s": 120} | risk
    scene = Scene(rule_book(rule_file("return LONG if bar.close >= 100 else FLAT"), [BTC, ETH], risk=limits), REPLAY)
    fill_all(scene, scene.send(clock(0), bar(1, 99.0), bar(1, 100.0, key=ETH)))
    entry = only(OrderRequested, scene.send(clock(1), bar(2, 100.0)))
    assert 249 < entry.quantity <= 250
    return scene, entry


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
    scene.send(bar(2, 200.0, key=ETH))
    if restarts:
        scene.restart()
    assert scene.desk.due == at(2)
    answers = scene.send(clock(2))
    assert (only(CancelRequested, answers).order, all_of(OrderRequested, answers)) == (entry.id, [])
    smaller = only(OrderRequested, scene.send(canceled(entry)))
    assert 124 < smaller.quantity <= 125  # half of 125,000, less 50,000 in ETH
    assert scene.desk.due > at(2)


@pytest.mark.parametrize("eth", [None, 100.0], ids=["the other bar never comes", "it fits exactly"])
def test_an_entry_that_still_fits_is_left_alone(eth: float | None) -> None:
    scene, _ = entering(**GROSS)
    bars = [bar(2, eth, key=ETH)] if eth else []
    assert all_of(CancelRequested, scene.send(*bars, clock(2))) == []
    assert scene.desk.due > at(2)


def test_an_entry_that_fills_before_its_cancel_is_not_sent_twice() -> None:
    scene, entry = entering(**GROSS)
    only(CancelRequested, scene.send(bar(2, 200.0, key=ETH), clock(2)))
    assert all_of(OrderRequested, scene.send(filled(entry, 100, minutes=2.1), clock(2.1), bar(3, 100.0))) == []


def test_an_entry_after_the_tick_of_its_moment_asks_for_no_second_tick() -> None:
    scene = Scene(make_book([BTC, ETH], risk=LOOSE_LIMITS | {"max_price_age_s": 120}))
    fill_all(scene, scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH), vote(1, "BUY", ETH)))
    only(OrderRequested, scene.send(bar(2, 100.0), clock_tick(scene.desk.book.name, at(2), 0), vote(2, "BUY")))
    assert scene.desk.due > at(2)
