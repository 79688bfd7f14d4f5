"""What the loss breakers count as equity, and from where they measure."""

from typing import Any

import pytest

from quorum.schemas.events.decisions import BreakerTripped
from tests.support.agents.answers import filled
from tests.support.agents.breakers import Stage
from tests.support.agents.builders import bar, clock, target_book
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.trading import set_position

LIMITS = ["max_drawdown_pct", "max_daily_loss_pct", "max_rolling_loss_pct"]
STOCK = "SAP@x"
PAIR = "EUR/USD@x"


@pytest.mark.parametrize(
    ("foreign_cash", "price", "rate", "loss_pct"),
    [("exchange", 90, 2, 4), ("exchange", 100, 1.5, 10), ("borrow", 90, 2, 4), ("borrow", 90, 3, 6)],
)
def test_a_foreign_position_is_valued_at_the_latest_rate(
    foreign_cash: str, price: float, rate: float, loss_pct: float
) -> None:
    """200 shares at 100 EUR are worth 40,000 of the book's 100,000 USD."""
    book = target_book(
        [{"id": STOCK, "currency": "EUR"}, {"id": PAIR, "traded": False}],
        foreign_cash=foreign_cash,
        risk={"order_quantity": "200", "max_position_pct": 90, "max_exposure_pct": 90},
        breakers={"max_drawdown_pct": 3},
        mark_every_min=1,
    )
    scene = Scene(book)
    scene.send(clock(0), bar(1, 2.0, key=PAIR), bar(1, 100.0, key=STOCK))
    assert set_position(scene, "long", key=STOCK) == 200
    scene.moment(bar(2, float(price), key=STOCK), bar(2, float(rate), key=PAIR))
    set_position(scene, "flat", 2, price, STOCK)
    scene.send(clock(3))
    trips = all_of(BreakerTripped, scene.emitted)
    assert [trip.rule for trip in trips] == ["drawdown"]
    assert trips[0].value == pytest.approx(loss_pct)


@pytest.mark.parametrize("limit", LIMITS)
def test_a_deposit_leaves_a_loss_the_same_in_percent(limit: str) -> None:
    """Equity of 96,000 doubles, so the mark doubles to 200,000. Another 4,000 make the loss 6 %."""
    settings: dict[str, Any] = {limit: 5}
    stage = Stage(**settings)
    stage.send(filled(stage.order(1), 100), bar(2, 92.0))
    stage.use(cash=196_000, **settings)
    stage.send(bar(3, 84.0))
    assert [trip.value for trip in stage.trips()] == pytest.approx([6])


@pytest.mark.parametrize("limit", LIMITS)
def test_a_new_limit_counts_from_the_present_equity(limit: str) -> None:
    settings: dict[str, Any] = {limit: 5}
    stage = Stage()
    stage.send(filled(stage.order(1), 100), bar(2, 80.0))
    stage.use(**settings)
    stage.send(bar(3, 69.2))
    assert [trip.value for trip in stage.trips()] == pytest.approx([6])


@pytest.mark.parametrize("side", ["long", "short"])
def test_fills_after_a_gap_are_valued_at_their_average_until_the_next_price(side: str) -> None:
    """Both fills are worth their average, so nothing is lost until the price is 4 beyond that: 2,000 on 500 units."""
    sign = 1 if side == "long" else -1
    stage = Stage(max_drawdown_pct=0.01)
    entry = stage.order(1, side)
    stage.send(filled(entry, 100 + sign * 10, "100", 1.5), filled(entry, 100 + sign * 20, "400", 1.6, number=1))
    stage.send(clock(1.7))
    assert not stage.trips()
    stage.send(bar(2, 100.0 + sign * 14))
    assert [trip.value for trip in stage.trips()] == pytest.approx([2])


def test_a_loss_of_exactly_the_limit_does_not_trip_when_the_book_decides() -> None:
    stage = Stage(max_drawdown_pct=5)
    stage.send(filled(stage.order(1), 100), bar(2, 90.0), clock(2))
    assert not stage.trips()


def test_the_end_of_another_breaker_leaves_the_peak_of_the_drawdown() -> None:
    stage = Stage(max_drawdown_pct=5, flash_move_pct=5)
    stage.send(filled(stage.order(1), 100), bar(2, 92.0), clock(12), bar(13, 88.0))
    assert [(trip.rule, trip.value) for trip in stage.trips()] == [("flash_move", 8), ("drawdown", 6)]
