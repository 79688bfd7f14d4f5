"""Exits act on closes whatever else the data has, unless the book asks for ticks."""

from typing import Any

import numpy as np
import pytest

from quorum import LONG, SHORT, Want
from quorum.schemas.events.execution import OrderRequested
from quorum.series.define import REMOVE
from tests.support.agents.backtests import Replayed, daily_book, days, late, quote, replayed, scripted

TICKS = {"follow": "ticks"}


def trades(done: Replayed) -> list[tuple[float, float]]:
    return [(quantity, price) for _, _, quantity, price in done.fills()]


def requests(done: Replayed) -> list[tuple[object, ...]]:
    return [(each.observed_at, each.purpose, each.quantity, each.trigger_price) for each in done.of(OrderRequested)]


@pytest.mark.parametrize(
    ("want", "exits"),
    [
        (Want(LONG, trail_pct=3), {}),
        (LONG, {"trail_pct": 3}),
        (LONG, {"trail_atr": 2}),
        (LONG, {"break_even_atr": 1.5}),
    ],
)
def test_quotes_between_the_closes_change_no_order_by_default(want: object, exits: dict[str, Any]) -> None:
    bars = days(*[(100, 101, 99, 100)] * 4, (100, 110, 99, 101), (101, 104, 101, 104))
    quotes = [quote(4.1 + n / 10, price) for n, price in enumerate((100, 110, 110, 99, 99, 101))]
    mixed = sorted([*bars, *quotes, quote(5.5, 104)])

    def run(market: Any, **more: str) -> object:
        book = daily_book(strategy={"stop_atr": 5}, features={"atr": 2}, exits=exits | more)
        return requests(replayed(book, scripted(None, None, want), market))

    assert run(mixed) == run(bars) != run(mixed, **TICKS)


def test_a_stop_follows_the_best_close_of_an_outage() -> None:
    bars = days(100, 100, 120, 115)
    market = [*bars[:2], *(late(bar, 4.4) for bar in bars[2:]), quote(4.41, 115)]
    done = replayed(daily_book(), scripted(Want(LONG, trail_pct=10)), market)
    assert requests(done)[-1][1:] == ("trailing stop", 100, 108)


@pytest.mark.parametrize(
    ("side", "bars", "exits", "guesses"),
    [
        (LONG, [(100, 120, 100, 105)], [(-100, 108)], 1),
        (SHORT, [(100, 100, 80, 95)], [(100, 88)], 1),
        (LONG, [(100, 120, 95, 118)], [], 1),
        (LONG, [(100, 110, 100, 101), (101, 101, 95, 95)], [(-100, 99)], 0),
        (LONG, [100, (130, 130, 110, 110)], [(-100, 117)], 0),
    ],
)
def test_a_stop_that_follows_ticks_trails_inside_bars(side: int, bars: Any, exits: object, guesses: int) -> None:
    done = replayed(daily_book(exits=TICKS), scripted(Want(side, trail_pct=10)), days(100, *bars))
    assert trades(done)[1:] == exits
    assert done.loop.exchange.lacking_data.get("guessed_trails", 0) == guesses
    assert done.audited(restart_every=1) == done.events


def test_a_stop_no_longer_trails_inside_bars_once_the_rule_has_ended_that() -> None:
    rule = scripted(Want(LONG, trail_pct=10), Want(LONG, trail_pct=REMOVE))
    assert replayed(daily_book(exits=TICKS), rule, days(100, 100, (100, 120, 100, 105))).held() == {"A": 100}


@pytest.mark.parametrize("seed", range(5))
def test_narrow_bars_give_the_exit_of_a_plain_loop_over_their_ticks(seed: int) -> None:
    ticks = 100 * np.exp(np.random.default_rng(seed).normal(0, 0.002, (400, 50)).cumsum()).reshape(400, 50)
    bars = days(100, *((float(x[0]), float(x.max()), float(x.min()), float(x[-1])) for x in ticks))
    stops = 0.9 * np.maximum.accumulate(ticks.ravel())
    done = replayed(daily_book(exits=TICKS), scripted(Want(LONG, trail_pct=10)), bars)
    assert trades(done)[1][1] == pytest.approx(stops[(ticks.ravel() <= stops).argmax()], rel=0.006)  # one step
