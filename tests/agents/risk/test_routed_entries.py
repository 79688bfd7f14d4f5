"""One signal makes one position, at the venue that is cheapest after fees."""

from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.policy.setting_changes import change_refusal
from quorum.agents.running import outstanding_by_instrument
from quorum.projection.wording.describe import describe
from quorum.schemas.base import Event
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import canceled, filled, wants
from tests.support.agents.builders import bar, clock, kill, make_book, trade
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import RISING, fill_all, orders_in

A = "BTC/USD@a"
B = "BTC/USD@b"


def routed(second: dict[str, Any] | None = None, style: str = "market", **sections: Any) -> Scene:
    """Return a book whose first venue charges 10 bps, and whose second charges takers 2 and makers 12."""
    sections = {
        "execution": {"route": True, "style": style},
        "venue": {"fees": {"b": {"maker_bps": 12.0, "taker_bps": 2.0}}},
        "strategy": {"mode": "advisory", "rule": "ema_cross", "stop_atr": 20.0},
    } | sections
    scene = Scene(make_book([A, {"id": B} | (second or {})], models=0, **sections))
    scene.send(clock(0))
    return scene


def bars(scene: Scene, closes: list[float], start: int = 1) -> list[Event]:
    """Close bars on both venues. The second is cheaper by 0.5, and its bar comes after the first's."""
    minutes = ((bar(m, c, key=A), bar(m, c - 0.5, key=B), clock(m + 0.02)) for m, c in enumerate(closes, start))
    return [answer for events in minutes for answer in scene.moment(*events)]


@pytest.mark.parametrize(
    ("target", "price", "minute", "second", "style", "chosen", "shown"),
    [
        ("long", 100.05, 1, {}, "market", B, "b: 100.05 and 2 bps make 100.07"),
        ("long", 100.09, 1, {}, "market", A, "10 bps make 100.1"),
        ("short", 99.95, 1, {}, "market", B, "make 99.93"),
        ("long", 100.0, 1, {}, "limit", A, "12 bps"),
        ("long", 90.0, 0.9, {}, "market", A, "b: stale price"),
        ("short", 101.0, 1, {"shortable": False}, "market", A, "b: not shortable"),
        ("long", 99.0, 1, {"lot_size": "1000"}, "market", A, "b: too small"),
        ("long", 99.0, 1, {"closing": True}, "market", A, "b: the instrument is closing"),
    ],
)
def test_an_entry_goes_to_the_cheapest_venue_that_can_take_it(
    target: str, price: float, minute: float, second: dict[str, Any], style: str, chosen: str, shown: str
) -> None:
    answers = routed(second, style, strategy={"rule": "external"}).send(
        trade(minute, price, 1, B), trade(1, 100.0, 1, A), wants(1, target, A, stop_pct=5.0)
    )
    assert [order.instrument for order in all_of(OrderRequested, answers)] == [chosen, chosen]
    assert shown in describe(only(TradeApproved, answers))


def test_bars_of_the_same_minute_are_compared_and_a_stop_spends_the_signal() -> None:
    scene = routed()
    answers = bars(scene, RISING)
    assert [float(route.price) for route in only(TradeApproved, answers).routes] == [103.0, 102.5]
    fill_all(scene, answers)
    assert not orders_in(bars(scene, [104.0], 5))
    scene.send(filled(orders_in(answers)["stop"], 90.0, minutes=5.5))
    assert not orders_in(bars(scene, [105.0, 106.0], 6))


def test_a_reversal_opens_at_another_venue_only_once_the_position_is_closed() -> None:
    scene = routed()
    fill_all(scene, bars(scene, RISING))
    closing = only(OrderRequested, bars(scene, [95.0], 5))
    assert (closing.role, closing.instrument) == ("exit", B)
    entry = orders_in(scene.send(filled(closing, 95.0, minutes=5.1)))["entry"]
    assert (entry.side, entry.instrument) == ("sell", A)


def test_no_entry_is_sent_while_a_late_fill_at_another_venue_is_closed() -> None:
    scene = routed(strategy={"rule": "external"})
    first = only(OrderRequested, scene.moment(bar(1, 100.0, key=A), bar(1, 99.0, key=B), wants(1, "long", A)))
    second = only(OrderRequested, scene.moment(bar(2, 100.0, key=A), bar(2, 101.0, key=B), canceled(first, 2)))
    closing = only(OrderRequested, scene.send(filled(first, 99, minutes=2), canceled(second), clock(2.5)))
    assert (second.instrument, closing.instrument, closing.role) == (A, B, "exit")
    assert only(OrderRequested, scene.send(filled(closing, 101))).instrument == A


def test_a_routed_position_keeps_its_signal_and_is_killed_once() -> None:
    scene = routed()
    fill_all(scene, bars(scene, RISING))
    book = scene.desk.book
    assert "routing" in change_refusal(
        book, replace(book, execution=ExecutionSettings()), outstanding_by_instrument(scene.desk), book.cash
    )
    assert only(OrderRequested, scene.send(kill(5))).instrument == B


@pytest.mark.parametrize(
    ("second", "sections", "message"),
    [
        ({"id": "BTC/USD@c"}, {}, "no instrument ends in @b"),
        ({"multiplier": "5"}, {}, "multiplier of BTC/USD@a"),
        ({}, {"risk": {"manual_trades": True}}, "manual trades cannot be routed"),
    ],
)
def test_routing_that_cannot_work_is_refused(second: dict[str, Any], sections: dict[str, Any], message: str) -> None:
    with pytest.raises(BookError, match=message):
        routed(second, **sections)
