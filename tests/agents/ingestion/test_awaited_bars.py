"""Live bars arrive one by one, and not equally late. A routed rule and a schedule wait for the ones that they need."""

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import BreakerTripped, PositionWanted
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import filled, rejected
from tests.support.agents.builders import BTC, at, bar, clock, pause, resume
from tests.support.agents.scene import Scene, all_of
from tests.support.strategies.rules import rule_book, rule_file

LISTINGS = ["A/USD@a", "A/USD@b", "B/USD@a", "B/USD@b"]


def routed() -> Scene:
    return Scene(rule_book(rule_file("return bar.close > 99"), LISTINGS, execution={"route": True}))


def late(minute: int, seconds: float, price: float, key: str) -> Event:
    return replace(bar(minute, price, key=key), observed_at=at(minute + seconds / 60))


def test_the_deadline_of_a_missing_bar_stays_while_other_symbols_come_and_go() -> None:
    scene = routed()
    dues = set[int]()
    for seconds, key in (0.9, "A/USD@a"), (1.1, "B/USD@a"), (1.5, "B/USD@b"):
        scene.send(late(1, seconds, 100.0, key))
        dues.add(scene.host.due)
    assert dues == {at(1 + 3.9 / 60)}
    scene.send(clock(1.07))
    assert [each.key for each in all_of(OrderRequested, scene.emitted)] == ["A/USD@a", "B/USD@a"]


def test_all_symbols_of_a_moment_share_one_deadline() -> None:
    scene = routed()
    scene.send(late(1, 0.9, 100.0, "A/USD@a"), late(1, 1.95, 100.0, "B/USD@a"))
    assert [len(all_of(PositionWanted, scene.send(clock(each)))) for each in (1.06, 1.07)] == [0, 2]


def test_no_entry_follows_the_last_bar_while_the_next_one_waits() -> None:
    scene = routed()
    scene.send(pause(0), *(late(1, 0.2, 100.0, key) for key in LISTINGS))
    scene.send(late(2, 0.2, 90.0, "A/USD@a"), resume(2.01), clock(2.025), clock(2.06), clock(2.2))
    assert [each.key for each in all_of(OrderRequested, scene.emitted)] == ["B/USD@a"]


def test_a_step_of_a_schedule_waits_for_its_bar() -> None:
    book = rule_book(rule_file("return LONG"), execution={"style": "post_only"}, risk={"max_price_age_s": 30})
    scene = Scene(book)
    [child] = all_of(OrderRequested, scene.send(late(1, 1.0, 100.0, BTC)))
    assert not all_of(OrderRequested, scene.send(rejected(child, 1.1), clock(2.02)))
    assert all_of(OrderRequested, scene.send(late(2, 1.8, 100.0, BTC), clock(2.04)))


def test_a_rejected_post_only_entry_is_repeated_although_some_bar_is_always_on_its_way() -> None:
    scene = Scene(rule_book(rule_file("return LONG"), execution={"style": "post_only"}))
    for minute in range(1, 6):
        for child in all_of(OrderRequested, scene.send(late(minute, 59.5, 100.0, BTC), clock(minute + 1.49))):
            scene.send(rejected(child, minute + 1.5))
    assert len(all_of(OrderRequested, scene.emitted)) == 5


@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize("prices", [(110.0, 110.0), (110.0, 100.0)])
def test_a_hedge_is_judged_once_the_fills_after_its_bars_are_in(step: int, prices: tuple[float, float]) -> None:
    names = LISTINGS[::2]
    code = rule_file("return LONG if bar.instrument else SHORT")
    scene = Scene(rule_book(code, names, breakers={"max_drawdown_pct": 0.5}))
    orders = all_of(OrderRequested, scene.send(*(bar(1, 100.0, key=name) for name in names)))
    for seconds, (order, price) in enumerate([*zip(orders, prices, strict=True)][::step], 1):
        fill = replace(filled(order, 100, minutes=2 + seconds / 60), occurred_at=at(1))
        scene.send(late(2, seconds, price, order.key), fill)
    scene.send(clock(2.05))
    assert bool(all_of(BreakerTripped, scene.emitted)) == (prices[0] != prices[1])


def test_a_bar_that_is_dated_a_moment_before_another_is_not_awaited_again() -> None:
    keys = LISTINGS[::2]
    scene = Scene(rule_book(rule_file("return LONG"), keys))
    scene.send(late(1, 0.2, 100.0, keys[0]), replace(late(1, 0.3, 100.0, keys[1]), occurred_at=at(1.001)))
    assert [each.key for each in all_of(OrderRequested, scene.emitted)] == keys


def three_instruments_in_their_third_minute() -> tuple[Scene, list[str]]:
    """Return a book that holds the first of three instruments. Its rule is long above 99."""
    keys = ["A/USD@a", "B/USD@a", "C/USD@a"]
    scene = Scene(rule_book(rule_file("return bar.close > 99"), keys))
    for minute in 1, 2:
        for key, price in zip(keys, (100.0, 90.0, 90.0), strict=True):
            for order in all_of(OrderRequested, scene.send(late(minute, 0.2, price, key))):
                if order.role == "entry":
                    scene.send(filled(order, 100, minutes=minute + 0.2 / 60))
        for order in all_of(OrderRequested, scene.send(clock(minute + 0.5))):
            if order.role == "entry":
                scene.send(filled(order, 100, minutes=minute + 0.5))
    return scene, keys


def test_an_exit_does_not_wait_for_the_bars_of_other_instruments() -> None:
    scene, keys = three_instruments_in_their_third_minute()
    orders = all_of(OrderRequested, scene.send(late(3, 0.2, 98.9, keys[0])))
    assert [(each.key, each.role) for each in orders] == [(keys[0], "exit")]


def test_an_entry_follows_the_last_bar_of_its_moment_at_once() -> None:
    scene, keys = three_instruments_in_their_third_minute()
    assert not all_of(OrderRequested, scene.send(late(3, 0.2, 100.0, keys[1]), late(3, 0.3, 100.0, keys[0])))
    orders = all_of(OrderRequested, scene.send(late(3, 0.4, 90.0, keys[2])))
    assert [each.key for each in orders if each.role == "entry"] == [keys[1]]
