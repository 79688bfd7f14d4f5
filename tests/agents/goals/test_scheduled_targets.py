"""What happens to a target while it waits for the close. The day ends at minute 60, and a full position is 10."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.agents.goals.sources import expire_weights
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Leg, Levels, Target
from tests.support.agents.answers import canceled, expired, stated, wants
from tests.support.agents.builders import BTC, T0, at, bar, clock, kill, make_input, pause, target_book
from tests.support.agents.derivatives import FAR, NEAR, future
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import fill_all, orders_in, set_position

RISK = {"order_quantity": "10", "manual_trades": True, "max_price_age_s": 10**6}


def scene_holding(size: float) -> Scene:
    instruments = [{"id": BTC, "calendar": "brief", "shortable": True}]
    scene = Scene(target_book(instruments, calendars={"brief": {"sessions": ["00:00-01:00"]}}, risk=RISK))
    scene.send(clock(0), bar(1, 100.0))
    set_position(scene, size)
    return scene


def at_close(minutes: float, size: float, key: str = BTC, **levels: Any) -> Event:
    leg = Leg(size=float(size), at="close", levels=Levels(**levels) if levels else None)
    return stated(minutes, Target(instrument=key, legs=(leg,)))


def flatten(minutes: float) -> Event:
    return make_input(TradeRequested, minutes, "book", operator="ann", instrument=BTC, target="flat")


@pytest.mark.parametrize("urgent", [kill(46), flatten(46), wants(46, "flat")], ids=["kill", "manual", "strategy"])
def test_an_urgent_exit_replaces_one_that_waits_for_the_close(urgent: Event) -> None:
    scene = scene_holding(1)
    waiting = only(OrderRequested, scene.send(at_close(2, 0), clock(45)))
    scene.restart()
    answers = scene.send(urgent)
    assert (cancels(answers), all_of(OrderRequested, answers)) == ({waiting.id}, [])  # until then, it could still fill
    order = only(OrderRequested, scene.send(canceled(waiting, 46)))
    assert (order.quantity, order.auction, order.place_from) == (Decimal(10), None, 0)


def test_an_entry_that_is_wanted_now_leaves_the_auction() -> None:
    scene = scene_holding(0)
    waiting = only(OrderRequested, scene.send(at_close(2, 1), clock(45)))
    assert not cancels(scene.send(at_close(46, 1)))
    assert cancels(scene.send(wants(47, "long"))) == {waiting.id}
    assert only(OrderRequested, scene.send(canceled(waiting, 47))).place_from == 0


@pytest.mark.parametrize("halt", [kill(3), pause(3), flatten(3)], ids=["kill", "pause", "manual"])
def test_an_operator_keeps_a_scheduled_entry_out(halt: Event) -> None:
    assert not all_of(OrderRequested, scene_holding(0).send(at_close(2, 1), halt, clock(45)))


def test_a_stop_outlasts_a_newer_size_a_split_and_a_restart() -> None:
    scene = scene_holding(0)
    split = make_input(CorporateActionTaken, 4, BTC, action="split", per_share=2.0)
    scene.send(at_close(2, 0.5, stop=90.0), at_close(3, 1), split)
    scene.restart()
    orders = orders_in(scene.send(bar(45, 50.0)))
    assert (orders["entry"].place_from, orders["stop"].trigger_price) == (at(59.5), Decimal(45))


@pytest.mark.parametrize(("size", "held"), [(1, 5), (0.2, 2), (-1, 0)])
def test_a_target_whose_entries_are_withdrawn_still_reduces(size: float, held: int) -> None:
    scene = scene_holding(0.5)
    scene.send(at_close(2, size))
    expire_weights(scene.desk)
    assert not all_of(OrderRequested, fill_all(scene, scene.send(clock(45))))
    assert scene.held() == held


@pytest.mark.parametrize("held", [0, 1])
def test_a_missed_close_is_pointed_out(held: int) -> None:
    scene = scene_holding(held)
    answers = scene.send(expired(only(OrderRequested, scene.send(at_close(2, 1 - held), clock(45))), 60))
    assert only(OrderRequested, answers).place_from == T0 + NS_PER_DAY
    assert only(AlertRaised, answers).code == "close_missed"


def test_a_target_follows_a_roll() -> None:
    scene = Scene(target_book([future(NEAR, 30, roll_to=FAR), future(FAR, 9_000)], risk=RISK))
    scene.send(clock(0), bar(1, 100.0, key=NEAR), bar(1, 105.0, key=FAR), at_close(2, 1, NEAR, stop=90.0))
    orders = orders_in(scene.send(clock(1_400), clock(1_425)))
    assert (orders["entry"].instrument, orders["entry"].auction, orders["stop"].trigger_price) == (
        FAR,
        "close",
        Decimal(95),
    )
