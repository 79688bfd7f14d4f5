"""What an order tells the executor besides its size: how its stop trails, and whether news may have caused it."""

import pytest

from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import accepted, filled, vote, wants
from tests.support.agents.builders import at, bar, clock, tweet
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import enter, order_scene, orders_in, scene_of
from tests.support.strategies.rules import rule_book, rule_file


@pytest.mark.parametrize("limit", [None, 99])
@pytest.mark.parametrize(("exits", "percents"), [({"follow": "ticks"}, [10]), ({}, [])])
def test_the_executor_trails_a_stop_only_if_it_follows_ticks(
    exits: dict[str, str], percents: list[int], limit: int | None
) -> None:
    scene = order_scene(exits=exits)
    orders = enter(scene, limit=limit, trail_pct=10)
    assert [trail.distance for trail in orders["stop"].trails] == percents
    assert not orders["take_profit"].trails
    assert orders["stop"].cause == orders["entry"].approval
    scene.send(accepted(orders["stop"]), accepted(orders["take_profit"]), filled(orders["entry"], 99))
    moved = only(OrderRequested, scene.send(wants(2, "long", stop=95)))
    assert [trail.distance for trail in moved.trails] == percents


def test_an_order_of_another_program_may_rest_on_news() -> None:
    assert enter(order_scene())["entry"].on_news


@pytest.mark.parametrize(("minute", "on_news"), [(0, False), (5.9, True), (6, False)])
def test_an_order_rests_on_news_until_a_minute_after_the_deadline_of_its_question(
    minute: float, *, on_news: bool
) -> None:
    scene = scene_of("consensus", "none")
    scene.market([100.0] * 4)
    if minute:
        scene.send(tweet(4.5, "BTC surges to a record high"))
    assert orders_in(scene.send(vote(minute or 5, "BUY")))["entry"].on_news == on_news


@pytest.mark.parametrize(("bar_seen", "text_seen", "on_news"), [(2, 1.9, False), (2.2, 1.9, False), (2.2, 2.1, True)])
def test_a_rules_order_rests_on_news_if_a_text_came_after_its_bar(
    bar_seen: float, text_seen: float, *, on_news: bool
) -> None:
    scene = Scene(rule_book(rule_file("return LONG if bar.close > 100 else FLAT", "mood=sentiment")))
    scene.send(clock(0), bar(1, 100.0), tweet(text_seen, "BTC surges to a record high"))
    answers = scene.send(bar(2, 101.0, observed_at=at(bar_seen)))
    assert all_of(OrderRequested, answers)[-1].on_news == on_news
