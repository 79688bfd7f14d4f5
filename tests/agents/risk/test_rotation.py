"""An entry that needs the room of an exit waits for its fill. The book holds 600 BTC at 100, and may hold 70,000."""

from typing import Any

import pytest

from quorum.agents.policy.rejections import WAITING_FOR_EXITS
from quorum.schemas.events.decisions import BreakerReset, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import canceled, filled, vote
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, pause, trade
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import LOOSE_LIMITS, fill_all, orders_in
from tests.support.strategies.rules import rule_book, rule_file

GROSS: dict[str, Any] = {"max_exposure_pct": 70}


def leaving(breakers: dict[str, Any] | None = None, **risk: Any) -> tuple[Scene, OrderRequested]:
    """Return a book whose exit from BTC is working, and that exit."""
    limits = LOOSE_LIMITS | {"order_pct": 60, "max_price_age_s": 120} | risk
    scene = Scene(make_book([BTC, ETH], risk=limits, strategy={"hold_exits": True}, breakers=breakers or {}))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    fill_all(scene, scene.send(vote(1, "BUY")))
    return scene, only(OrderRequested, scene.send(vote(1.1, "HOLD")))


@pytest.mark.parametrize(
    "limit",
    [
        GROSS,
        {"max_net_exposure_pct": 70},
        {"min_cash_pct": 30},
        {"groups": {"coins": {"instruments": [BTC, ETH], "max_exposure_pct": 70}}},
    ],
    ids=lambda limit: next(iter(limit)),
)
@pytest.mark.parametrize("restarts", [False, True])
def test_an_entry_gets_its_full_size_once_the_exit_has_filled(limit: dict[str, Any], restarts: bool) -> None:
    scene, exit_order = leaving(**limit)
    assert only(TradeRejected, scene.send(vote(1.2, "BUY", ETH))).reason == WAITING_FOR_EXITS
    assert all_of(OrderRequested, scene.send(filled(exit_order, 100, "200", 1.3), clock(1.3))) == []
    scene.record(filled(exit_order, 100, "400", 1.4, number=1))
    if restarts:
        scene.restart()
    assert scene.desk.decision_due_at == at(1.4)
    entry = only(OrderRequested, scene.send(clock(1.4)))
    assert (entry.instrument, str(entry.quantity)) == (ETH, "600")


@pytest.mark.parametrize(
    ("limit", "quantity"),
    [
        ({"max_exposure_pct": 120}, 600),
        (GROSS | {"max_order_notional": 5000}, 50),
        ({"groups": {"one": {"instruments": [ETH], "max_exposure_pct": 20}}}, 200),
    ],
    ids=["there is room", "another limit is tighter", "the exit is outside the group"],
)
def test_an_entry_does_not_wait_in_vain(limit: dict[str, Any], quantity: int) -> None:
    scene, _ = leaving(**limit)
    assert only(TradeApproved, scene.send(vote(1.2, "BUY", ETH))).quantity == quantity


def test_an_entry_takes_the_room_that_there_is_if_the_exit_does_not_fill() -> None:
    scene, _ = leaving(**GROSS)
    scene.send(vote(1.2, "BUY", ETH))
    assert all_of(OrderRequested, scene.market([100.0] * 3, 2, ETH)) == []
    assert only(OrderRequested, scene.send(clock(4.2))).quantity == 100


def test_an_entry_is_sized_at_the_bar_that_comes_with_the_fill_however_long_the_weekend() -> None:
    scene, exit_order = leaving(**GROSS)
    scene.send(vote(1.2, "BUY", ETH), clock(50))
    assert all_of(OrderRequested, scene.record(filled(exit_order, 100, minutes=51), bar(51, 120.0, key=ETH))) == []
    assert only(OrderRequested, scene.send(clock(51))).quantity == 500


def test_an_entry_that_has_waited_is_judged_again() -> None:
    scene, exit_order = leaving(**GROSS)
    scene.send(vote(1.2, "BUY", ETH))
    assert only(TradeRejected, scene.send(pause(1.3), filled(exit_order, 100, minutes=1.4))).reason == "paused"


def test_an_entry_that_is_no_longer_wanted_is_dropped() -> None:
    scene, exit_order = leaving(**GROSS)
    scene.send(vote(1.2, "BUY", ETH), vote(1.3, "HOLD", ETH))
    assert all_of(OrderRequested, scene.send(filled(exit_order, 100, minutes=1.4), clock(1.4))) == []


def test_an_entry_goes_on_when_a_stop_is_faster_than_the_exit() -> None:
    limits = LOOSE_LIMITS | GROSS | {"order_pct": 60, "max_price_age_s": 120}
    scene = Scene(make_book([BTC, ETH], risk=limits, strategy={"hold_exits": True}))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    orders = orders_in(scene.send(vote(1, "BUY", stop_price=90.0)))
    scene.send(filled(orders["entry"], 100), vote(1.1, "HOLD"), vote(1.2, "BUY", ETH))
    assert only(OrderRequested, scene.send(filled(orders["stop"], 90, minutes=1.3), clock(1.3))).quantity == 564


def test_the_reset_of_a_breaker_does_not_put_off_a_waiting_entry() -> None:
    scene, exit_order = leaving({"flash_move_pct": 3, "cooldown_min": 1}, **GROSS)
    scene.send(vote(1.2, "BUY", ETH), bar(2, 105.0), clock(3), bar(3, 100.0, key=ETH))
    assert only(BreakerReset, scene.emitted).key == BTC
    assert only(OrderRequested, scene.send(filled(exit_order, 105, minutes=3.1))).key == ETH


def test_an_entry_waits_although_an_earlier_one_has_waited_in_vain() -> None:
    scene, _ = leaving(**GROSS)
    scene.send(vote(1.2, "BUY", ETH))
    cut = only(OrderRequested, scene.market([100.0] * 4, 2, ETH))
    assert only(TradeRejected, scene.send(vote(5.1, "SELL", ETH), canceled(cut, 5.2))).reason == WAITING_FOR_EXITS


@pytest.mark.parametrize("first", [BTC, ETH])
def test_on_ticks_a_rotation_gets_its_full_size_whichever_bar_closes_first(first: str) -> None:
    rule = rule_file("return LONG if bar.close > min(closes) else FLAT", "closes=across(close)")
    limits = LOOSE_LIMITS | GROSS | {"order_pct": 60, "max_price_age_s": 120}
    scene = Scene(rule_book(rule, [BTC, ETH], risk=limits))
    for minute, eth in enumerate((90.0, 90.0, 90.0, 120.0, 120.0)):
        for lag, key in enumerate(sorted((BTC, ETH), key=first.__ne__)):
            now = minute + (1 + lag) / 100
            fill_all(scene, scene.send(trade(now, eth if key == ETH else 100.0, minute, key)))
    entry = all_of(OrderRequested, scene.emitted)[-1]
    assert (entry.instrument, str(entry.quantity)) == (ETH, "500")
