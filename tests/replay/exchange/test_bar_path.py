"""Whole backtests of a few bars, in which orders, marks and breakers must follow one path through each bar.

Every market is also mirrored at 100 and traded short, which must give the same profit.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import pytest

from quorum.market.frame import BAR
from quorum.replay.backtest import Backtest, Data
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import Observer, merged
from tests.support.simulation.hostile import START, Row, frame_of
from tests.support.simulation.outside import RandomModels
from tests.support.strategies.rules import rule_book, rule_file

CASH = 100_000
FLAT = "100 100 100 100"
THIN = f"{FLAT} 10"
"""A bar in which the book may buy one unit."""
both_sides = pytest.mark.parametrize("side", [1, -1], ids=["long", "short"])


class Result(NamedTuple):
    """The fills as quantity and price on the long side, the profit at each mark, and the breakers that tripped."""

    fills: list[tuple[float, float]]
    profits: list[float]
    tripped: list[str]
    doubt: float


def backtest(side: int, terms: dict[str, float], *markets: Sequence[str], **sections: dict[str, Any]) -> Result:
    """Enter each market with 100 units after its first bar, at no cost. A bar is "open high low close [volume]"."""

    def mirrored(price: float) -> float:
        return 100 + side * (price - 100)

    names = tuple(f"X{k}/USD@x" for k in range(len(markets)))
    rows = []
    for k, bars in enumerate(markets):
        for count, bar in enumerate(bars):
            first, high, low, last, volume = [*map(float, bar.split()), 1e6][:5]
            prices = map(mirrored, (first, *(high, low)[::side], last))
            start = START + count * NS_PER_MIN
            rows.append(Row(start + NS_PER_MIN, BAR, k, start, start + NS_PER_MIN, (*prices, volume, NS_PER_MIN)))
    levels = (f"{name}={value if name.endswith('_pct') else mirrored(value)}" for name, value in terms.items())
    want = f"Want({side}, {', '.join(levels)})"
    free = dict.fromkeys(("latency_ms", "maker_bps", "taker_bps", "slippage_bps", "stop_overrun_pct"), 0)
    book = rule_book(
        rule_file(f"return {want} if bar.time == {START // NS_PER_S} else last"),
        [{"id": name, "lot_size": 1} for name in names],
        cash=CASH,
        mark_every_min=1,
        venue=free | sections.get("venue", {}),
        risk={"order_quantity": 100} | sections.get("risk", {}),
        breakers=sections.get("breakers", {}),
    )
    log = Observer(0)
    frame = frame_of(rows, names)
    exchange = SimulatedExchange(book)
    list(Backtest(book, Data([frame]), RandomModels(0), exchange, log))
    assert violations(book, merged(log.events, frame)) == []
    return Result(
        [(float(e.quantity), mirrored(float(e.price))) for e in log.events if isinstance(e, OrderFilled)],
        [float(e.equity - CASH) for e in log.events if isinstance(e, EquityMarked)],
        [e.rule for e in log.events if isinstance(e, BreakerTripped)],
        exchange.doubt,
    )


@both_sides
@pytest.mark.parametrize("risk", [{}, {"collar_last_bps": 100}], ids=["market", "collar"])
def test_the_rest_of_an_entry_fills_at_the_open_before_its_stop(side: int, risk: dict[str, Any]) -> None:
    found = backtest(side, {"stop": 95}, [FLAT, THIN, "100 100 95 95", "95 95 95 95"], risk=risk)
    assert (found.fills, found.profits[-1]) == ([(1, 100), (99, 100), (100, 95)], -500)


@both_sides
@pytest.mark.parametrize("latency_ms", [0, 100])
def test_the_price_passes_a_resting_limit_on_its_way_to_the_stop(side: int, latency_ms: int) -> None:
    bars = [FLAT, FLAT, "100 100 97 99 10", "99 99 94 96", FLAT]
    found = backtest(side, {"limit": 98, "stop": 95}, bars, venue={"latency_ms": latency_ms})
    assert (found.fills, found.profits[-1]) == ([(1, 98), (99, 98), (100, 95)], -300)


@both_sides
@pytest.mark.parametrize("latency_ms", [0, 100])
def test_a_bar_that_opens_beyond_the_target_takes_the_profit(side: int, latency_ms: int) -> None:
    bars = [FLAT, FLAT, "110 111 90 91", "91 91 91 91"]
    found = backtest(side, {"stop": 95, "take_profit": 105}, bars, venue={"latency_ms": latency_ms})
    assert (found.fills, found.profits[-1]) == ([(100, 100), (100, 105)], 500)


@both_sides
@pytest.mark.parametrize(
    ("terms", "fills"), [({}, [(100, 98)]), ({"stop": 95}, [(100, 98), (100, 90)])], ids=["no stop", "stop"]
)
def test_a_limit_that_a_bar_opens_beyond_fills_at_its_price(side: int, terms: dict[str, float], fills: object) -> None:
    found = backtest(side, {"limit": 98, **terms}, [FLAT, FLAT, "90 91 89 90", "90 90 90 90"])
    assert (found.fills, found.profits[-1]) == (fills, -800)


@both_sides
@pytest.mark.parametrize("latency_ms", [0, 100, 30_000])
@pytest.mark.parametrize("limit", ["max_drawdown_pct", "max_daily_loss_pct", "max_rolling_loss_pct"])
def test_marks_and_breakers_see_the_stop_before_the_close(side: int, latency_ms: int, limit: str) -> None:
    bars = [FLAT, FLAT, FLAT, "100 100 50 50", "50 50 50 50"]
    venue = {"stop_overrun_pct": 50, "latency_ms": latency_ms}
    found = backtest(side, {"stop": 98}, bars, venue=venue, breakers={limit: 4})
    assert (found.fills[-1], min(found.profits), found.tripped) == ((100, 74), -2600, [])


@both_sides
@pytest.mark.parametrize(("latency_ms", "price"), [(100, 101), (5_999, 101), (6_000, 103)])
def test_a_short_delay_does_not_cost_a_bar(side: int, latency_ms: int, price: float) -> None:
    assert backtest(side, {}, [FLAT, "101 104 101 103"], venue={"latency_ms": latency_ms}).fills == [(100, price)]


@both_sides
def test_the_bar_of_arrival_stops_an_entry_out_by_the_usual_overrun(side: int) -> None:
    venue = {"latency_ms": 600, "stop_overrun_pct": None, "slippage_bps": 1}
    found = backtest(side, {"stop": 95}, [FLAT, "100 102 85 90", FLAT], venue=venue)
    assert found.fills == [(100, 100.01), (100, 93.49 if side > 0 else 93.48)]
    assert found.doubt == pytest.approx(100 * (2 / 10 + 8.5)), "a tenth of the way to the high, and the stop at the low"


@both_sides
@pytest.mark.parametrize(("slippage_bps", "prices"), [(0, [106, 102.5]), (200, [108, 104])])
def test_a_stop_does_not_fill_at_a_price_from_before_its_entry(
    side: int, slippage_bps: int, prices: list[float]
) -> None:
    """It fills on the way back to the low, or at once if slippage has put it beyond the market."""
    venue = {"stop_overrun_pct": 50, "slippage_bps": slippage_bps}
    found = backtest(side, {"trigger": 101, "stop_pct": 1}, [FLAT, FLAT, "100 111 100 111"], venue=venue)
    assert [price for _, price in found.fills] == pytest.approx(prices, abs=0.15)


@both_sides
def test_a_close_beyond_the_target_sets_no_peak(side: int) -> None:
    bars = [FLAT, FLAT, "100 150 100 150", "150 150 150 150"]
    found = backtest(side, {"take_profit": 105}, bars, venue={"latency_ms": 100}, breakers={"max_drawdown_pct": 4})
    assert (max(found.profits), found.tripped) == (500, [])


@both_sides
def test_two_stops_in_one_crash_both_come_before_the_closes(side: int) -> None:
    bars = [FLAT, FLAT, "100 100 50 50", "50 50 50 50"]
    found = backtest(side, {"stop": 98}, bars, bars, venue={"latency_ms": 100}, breakers={"max_drawdown_pct": 4})
    assert (min(found.profits), found.tripped) == (-400, [])


@both_sides
@pytest.mark.parametrize("turn", [1, -1], ids=["held first", "held last"])
def test_a_breaker_at_the_close_does_not_undo_a_limit_entry_within_the_bar(side: int, turn: int) -> None:
    held = [FLAT, "100 100 97 98", "98 98 48 48"]
    waiting = [FLAT, FLAT, "100 100 48 48"]
    found = backtest(side, {"limit": 98}, *(held, waiting)[::turn], breakers={"max_drawdown_pct": 4})
    assert (found.profits[-1], found.tripped) == (-10_000, ["drawdown"])


@both_sides
@pytest.mark.parametrize("slippage_bps", [0, 100])
def test_a_pessimist_fills_a_stop_that_sees_only_the_close_at_the_extreme(side: int, slippage_bps: int) -> None:
    venue = {"latency_ms": 6_000, "slippage_bps": slippage_bps}
    found = backtest(side, {"trigger": 101}, [FLAT, "100 112 100 102"], venue=venue)
    assert len(found.fills) == 1
    assert found.doubt == pytest.approx(100 * (112 - 102) * (1 + side * slippage_bps / 10_000))
