"""A trade or a quote from before the current bar is no current price."""

import pytest
from msgspec.structs import replace

from tests.support.agents.builders import BTC, at, bar, quote, target_book, trade
from tests.support.agents.scene import Scene


@pytest.mark.parametrize(("minute", "price"), [(0.5, 101.0), (2.9, 101.0), (3.1, 90.0)])
@pytest.mark.parametrize("late", [trade(3.6, 90.0, 3), quote(3.6, 89.5, 90.5, 3)], ids=["trade", "quote"])
def test_only_a_tick_of_the_forming_bar_becomes_the_price(late, minute, price) -> None:
    scene = Scene(target_book())
    scene.send(trade(0.2, 101.0, 1), trade(3.5, 101.0, 2), replace(late, occurred_at=at(minute)))
    market = scene.desk.instruments[BTC].market
    assert market.price == price
    assert market.forming.low >= price


def test_a_trade_of_a_bar_that_the_feed_has_closed_is_left_out() -> None:
    scene = Scene(target_book())
    scene.send(bar(1, 101.0), replace(trade(1.1, 90.0, 1), occurred_at=at(0.9)))
    assert scene.desk.instruments[BTC].market.price == 101.0
