"""Fills that come between prices, or cross a cancel, a breaker or another order."""

from typing import Any

import pytest
from msgspec.structs import replace

from quorum.ledger.order_states import NOT_RESTING
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.events.decisions import Breaker, BreakerTripped, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.trades import TradeClosed
from tests.support.agents.answers import accepted, canceled, filled, rejected, vote, wants
from tests.support.agents.breakers import DAY, Stage
from tests.support.agents.builders import BTC, ETH, bar, clock, make_book
from tests.support.agents.position import RULE, TRAIL, Position, sent
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import orders_in


def long_at_100(rule: object = "none", **settings: Any) -> tuple[Scene, OrderRequested]:
    """Return a book that is long in BTC, and its stop at 90."""
    strategy = {"stop_atr": 5, "rule": rule}
    risk = {"order_quantity": "100"}
    scene = Scene(make_book([BTC, ETH], strategy=strategy, risk=risk, **settings))
    scene.send(clock(0), *(bar(m, 100.0, 101.0, 99.0, volume=50.0, key=key) for m in range(1, 5) for key in (ETH, BTC)))
    orders = orders_in(scene.send(vote(4, "BUY")))
    scene.send(accepted(orders["stop"]), filled(orders["entry"], 100))
    return scene, orders["stop"]


@pytest.mark.parametrize("rule", ["drawdown", "daily_loss", "rolling_loss"])
@pytest.mark.parametrize(("price", "losses"), [(96, []), (94, [3.0])])
def test_a_fill_trips_a_limit_on_losses(rule: Breaker, price: int, losses: list[float]) -> None:
    stage = Stage(**{BREAKERS[rule].setting: 2}, responses={rule: "stop"})
    stage.send(filled(stage.order(1, stop=96.0), 100))
    stage.send(filled(all_of(OrderRequested, stage.emitted)[0], price, minutes=1.5))
    assert [trip.value for trip in stage.trips()] == pytest.approx(losses)
    assert len(all_of(TradeRejected, stage.send(wants(1.6, "long", ETH)))) == len(losses)


def test_buying_after_a_gap_is_no_loss() -> None:
    stage = Stage(max_daily_loss_pct=2)
    stage.send(*[filled(stage.order(1, key=key), 106, minutes=1.5) for key in (BTC, ETH)])
    assert stage.trips() == []
    stage.send(bar(2, 100.0))
    assert [trip.value for trip in stage.trips()] == pytest.approx([3.0])


def test_a_fill_between_the_bars_of_a_hedge_is_no_loss() -> None:
    stage = Stage(max_daily_loss_pct=2)
    entry = stage.order(1)
    stage.send(filled(entry, 100, "499"), filled(stage.order(1, "short", ETH), 100))
    stage.moment(bar(2, 90.0), filled(entry, 90, "1", 2, number=1), bar(2, 90.0, key=ETH))
    assert stage.trips() == []


@pytest.mark.parametrize("keys", [(BTC,), (BTC, ETH)])
@pytest.mark.parametrize("close_at", [0, 21 * 60])
def test_on_daily_bars_the_windows_hold_one_day(keys: tuple[str, ...], close_at: int) -> None:
    stage = Stage(max_rolling_loss_pct=2.5 * len(keys), max_move_pct=5, move_window_min=DAY)
    stage.send(*[filled(stage.order(1, key=key), 100) for key in keys])
    for day, price in enumerate((100.0, 97.0, 94.0, 91.0, 85.0), 1):
        assert stage.trips() == []
        stage.moment(*(bar(day * DAY + close_at, price, key=key) for key in keys))
    assert {trip.rule for trip in stage.trips()} == {"rolling_loss", "fast_move"}


@pytest.mark.parametrize("is_stopped", [False, True])
def test_after_a_close_the_book_enters_again_unless_its_stop_came_first(*, is_stopped: bool) -> None:
    breakers = {"max_drawdown_pct": 0.5, "responses": {"drawdown": "close"}, "resets": {"drawdown": "cooldown"}}
    scene, stop = long_at_100(breakers=breakers | {"cooldown_min": 1})
    close = only(OrderRequested, scene.send(bar(5, 90.0)))
    first, second = (stop, close) if is_stopped else (close, stop)
    scene.restart()
    answers = scene.send(filled(first, 90, minutes=5), canceled(second, 5), clock(6), bar(7, 90.0))
    assert ("entry 100" in sent(answers)) is not is_stopped


@pytest.mark.parametrize(("stopped", "left"), [("100", 0), ("30", 70)])
def test_an_add_that_fills_after_the_stop_is_closed_at_once(stopped: str, left: int) -> None:
    position = Position({})
    add = orders_in(position.resized(75))["entry"]
    position.send(filled(position.stop, 90, stopped, 5))
    position.restart()
    answers = position.send(filled(add, 95))
    assert only(OrderRequested, answers).quantity == 50
    assert "wants long" not in only(TradeProposed, answers).reason
    while orders := all_of(OrderRequested, answers):
        answers = position.send(rejected(orders[0]))
    assert len(position.trade_at(95, volume=0.0) + position.trade_at(95, volume=0.0)) == 1
    assert position.held() == left, "which the stop that has triggered goes on to close"


def test_a_late_add_is_a_trade_of_its_own() -> None:
    scene, stop = long_at_100(RULE, rag={"min_weighted_win_rate": 0})
    add = orders_in(scene.send(bar(5, 100.0, low=99.0, volume=100.0)))["entry"]
    scene.send(filled(only(OrderRequested, scene.send(filled(stop, 90, minutes=5), filled(add, 95))), 94))
    assert [trade.pnl for trade in all_of(TradeClosed, scene.emitted)] == [-500, -50]


def test_a_rules_add_that_the_venue_cancels_is_placed_again_once() -> None:
    scene, _ = long_at_100(RULE)
    add = orders_in(scene.send(bar(5, 100.0, low=99.0, volume=100.0)))["entry"]
    assert "entry 50" in sent(scene.send(canceled(add, 5)))
    assert not sent(scene.send(bar(6, 100.0, volume=70.0, key=ETH), bar(6, 100.0, low=99.0, volume=100.0)))


@pytest.mark.parametrize(("reason", "is_flat", "trips"), [(NOT_RESTING, False, 0), ("no", True, 0), ("no", False, 1)])
def test_a_rejection_counts_only_if_the_order_was_still_needed(reason: str, trips: int, *, is_flat: bool) -> None:
    scene, stop = long_at_100(exits=TRAIL, breakers={"max_rejected_orders_pct": 1})
    moved = only(OrderRequested, scene.send(bar(5, 102.0)))
    scene.send(*[filled(stop, 90, minutes=5)] * is_flat, replace(rejected(moved), reason=reason))
    assert len(all_of(BreakerTripped, scene.emitted)) == trips
