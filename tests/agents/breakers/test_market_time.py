"""Prices count only for what was held at their time, and no entry is approved at a price that trips a breaker."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import BreakerTripped, ConfirmationRequested, TradeRejected
from tests.support.agents.answers import filled, wants
from tests.support.agents.builders import at, backlog, bar, clock, kill, pause, resume, target_book, trade
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import orders_in

DAY_MIN = 1440


def scene_with(**breakers):
    scene = Scene(target_book(breakers=breakers, risk={"order_pct": 100, "max_position_pct": None}))
    scene.send(bar(1, 100.0))
    return scene


def overtaken(minutes, until):
    return replace(backlog(minutes, until), is_overtaken=True)


def late_trade(minutes, price, journaled_min):
    return trade(minutes, price, int(minutes * 1000), observed_at=at(journaled_min))


def fill_at(order, price, minutes, quantity=None):
    return replace(filled(order, price, quantity), occurred_at=at(minutes), observed_at=at(minutes))


def tripped(scene):
    return [event.rule for event in all_of(BreakerTripped, scene.emitted)]


# A price from before a fill


@pytest.mark.parametrize(("price_min", "trips"), [(1.2, []), (1.4, ["daily_loss"])], ids=["before", "after"])
def test_a_purchase_loses_only_at_a_price_from_after_it(price_min, trips):
    scene = scene_with(max_daily_loss_pct=2)
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    scene.send(fill_at(entry, 100.0, 1.3), late_trade(price_min, 95.0, 1.4), clock(1.4))
    assert tripped(scene) == trips


def test_a_late_price_still_counts_for_what_was_held_before():
    scene = scene_with(max_daily_loss_pct=2)
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    scene.send(fill_at(entry, 100.0, 1.1, entry.quantity - 1), trade(1.15, 100.0, 1))
    scene.send(fill_at(entry, 100.0, 1.3, Decimal(1)), late_trade(1.2, 95.0, 1.4), clock(1.4))
    assert tripped(scene) == ["daily_loss"]


@pytest.mark.parametrize(("has_filled", "trips"), [(True, []), (False, ["daily_loss"])])
def test_a_loss_beyond_a_stop_that_a_backlog_has_passed_waits_for_that_stops_fill(has_filled, trips):
    scene = scene_with(max_daily_loss_pct=2)
    orders = orders_in(scene.send(wants(1, "long", stop=99.0)))
    scene.send(fill_at(orders["entry"], 100.0, 1.1), backlog(1.1, until=3))
    scene.send(trade(2, 99.0, 1), trade(2.5, 95.0, 2), clock(3.01))
    assert tripped(scene) == []

    if has_filled:
        scene.send(replace(fill_at(orders["stop"], 99.0, 2), observed_at=at(3.02)))
    scene.send(clock(3.2))
    assert tripped(scene) == trips


# The end of a day


def test_the_losses_of_two_days_of_a_backlog_do_not_add_up():
    scene = scene_with(max_daily_loss_pct=2)
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    scene.send(fill_at(entry, 100.0, 1.1), bar(2, 100.0, observed_at=at(2) + NS_PER_S), backlog(2.1, until=DAY_MIN + 9))
    for minute, price in (DAY_MIN, 98.5), (DAY_MIN + 5, 97.0):
        scene.record(bar(minute, price, observed_at=at(minute) + NS_PER_S))
    scene.send(clock(DAY_MIN + 10), clock(DAY_MIN + 12))
    assert tripped(scene) == []


def test_a_stop_that_fills_before_the_first_price_of_its_day_is_that_days_loss():
    scene = scene_with(max_daily_loss_pct=2)
    orders = orders_in(scene.send(wants(1, "long", stop=99.0)))
    scene.send(fill_at(orders["entry"], 100.0, 1.1), trade(2, 100.0, 1), overtaken(2, until=DAY_MIN + 9))
    scene.send(fill_at(orders["stop"], 96.0, DAY_MIN + 1))
    assert tripped(scene) == []
    scene.send(trade(DAY_MIN + 2, 96.0, 2), clock(DAY_MIN + 9))
    assert tripped(scene) == ["daily_loss"]


# Commands ahead of the prices


def test_a_resume_measures_afresh_from_the_price_of_its_own_time():
    scene = scene_with(max_drawdown_pct=2)
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    scene.send(fill_at(entry, 100.0, 1.1), trade(2, 97.0, 1), overtaken(2, until=9), resume(8))
    scene.send(late_trade(5, 90.0, 8), trade(8.5, 90.0, 3), clock(9))
    assert tripped(scene) == ["drawdown"]  # the one from before the resume
    scene.send(trade(10, 88.0, 4))
    assert tripped(scene) == ["drawdown", "drawdown"]


def test_a_gap_in_the_data_is_measured_once_the_backlog_is_over():
    scene = scene_with(max_data_gap_s=90)
    scene.send(overtaken(1, until=9), pause(8))
    assert tripped(scene) == []
    scene.send(clock(9))
    assert tripped(scene) == ["data_gap"]


def test_a_kill_in_a_backlog_has_no_slippage_from_an_old_price():
    scene = scene_with(max_slippage_bps=100)
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    scene.send(fill_at(entry, 100.0, 1.1), overtaken(2, until=9))
    exit_order = orders_in(scene.send(kill(8)))["exit"]
    scene.send(fill_at(exit_order, 90.0, 8.1), late_trade(7, 90.0, 8.1), clock(9))
    assert tripped(scene) == []


# A flash move inside a bar


def test_no_entry_is_approved_at_a_price_that_will_trip_the_breaker():
    scene = scene_with(flash_move_pct=5)
    rejection = only(TradeRejected, scene.send(trade(1.5, 88.0, 1), wants(1.6, "long")))
    assert (rejection.reason, rejection.limit) == ("breaker", "flash_move")
    assert not orders_in(scene.send(trade(1.7, 89.0, 2), bar(2, 89.0)))
    assert tripped(scene) == ["flash_move"]


def test_the_entry_follows_a_spike_that_is_over_before_the_bar():
    scene = scene_with(flash_move_pct=5)
    scene.send(trade(1.5, 88.0, 1), wants(1.6, "long"))
    assert "entry" in orders_in(scene.send(trade(1.7, 99.0, 2)))
    scene.send(bar(2, 99.0))
    assert tripped(scene) == []


def test_a_breaker_that_will_ask_has_such_an_entry_confirmed():
    scene = scene_with(flash_move_pct=5, responses={"flash_move": "ask"})
    assert only(ConfirmationRequested, scene.send(trade(1.5, 88.0, 1), wants(1.6, "long"))).breaker == "flash_move"


def test_a_breaker_that_only_alerts_blocks_no_such_entry():
    scene = scene_with(flash_move_pct=5, responses={"flash_move": "alert"})
    assert "entry" in orders_in(scene.send(trade(1.5, 88.0, 1), wants(1.6, "long")))
