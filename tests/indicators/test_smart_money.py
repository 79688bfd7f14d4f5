"""The definitions of docs/indicators.md, on charts small enough to check by hand."""

from typing import Any

import pytest

from quorum import indicators as ta
from tests.support.indicators.charts import chart, mirrored, random_chart, values

SWINGS = (15, 20, 10, 15)
"""With a period of 1, a swing high of 20 and a swing low of 10."""
QUIET = ((11, 12, 10, 11),) * 15


def after(opening: tuple[Any, ...], series: Any, *candles: Any) -> list[float | None]:
    return values(series, chart(*opening, *candles))[len(opening) :]


def test_a_swing_is_known_only_once_it_is_confirmed() -> None:
    assert values(ta.swing_high(2), chart(1, 2, 5, 3, 2, 1, 4, 4, 1, 1)) == [None] * 4 + [5] * 4 + [4, 4]


def test_structure_breaks_once_per_swing_and_only_on_a_close() -> None:
    candles = ((15, 21, 15, 20), 22, 23, 9, 8)
    structure = ta.market_structure(1)
    assert after(SWINGS, structure.bos, *candles) == [0, 1, 0, 0, 0]
    assert after(SWINGS, structure.choch, *candles) == [0, 0, 0, -1, 0]
    assert after(SWINGS, structure.trend, *candles) == [0, 1, 1, -1, -1]


def test_only_the_first_bar_beyond_a_swing_can_sweep_it() -> None:
    sweep = ta.liquidity_sweep(1)
    assert after(SWINGS, sweep, (15, 15, 10, 12), (12, 12, 9, 11), (11, 11, 8, 11)) == [0, 1, 0]
    assert after(SWINGS, sweep, (15, 15, 9, 9), (9, 11, 8, 11)) == [0, 0]
    assert after(SWINGS, sweep, (15, 21, 9, 15)) == [0]


def test_discount_is_the_place_between_the_swings() -> None:
    assert after(SWINGS, ta.discount(1), (15, 16, 12, 12.5), (15, 30, 11, 30)) == [0.5, -1]


def test_a_gap_lasts_until_a_close_beyond_it() -> None:
    candles = (11, 16, 11, 16), (16, 17, 14, 16), 15, (15, 15, 11, 12), (12, 15, 11, 11)
    gap = ta.fair_value_gap()
    assert after(QUIET, gap.top, *candles) == [0, 14, 14, 14, 0]
    assert after(QUIET, gap.bottom, *candles) == [0, 12, 12, 12, 0]
    assert after(QUIET, gap.retest, *candles) == [0, 0, 0, 1, 0]
    assert after(QUIET, ta.fair_value_gap(min_atr=1).side, *candles) == [0] * 5


def test_an_order_block_is_the_last_opposite_candle_before_a_break() -> None:
    candles = ((16, 17, 13, 14), (14, 19, 12, 19), (19, 22, 17, 22), (22, 22, 16, 18), 12.5)
    block = ta.order_block(1)
    assert after(SWINGS, block.top, *candles) == [0, 0, 17, 17, 0]
    assert after(SWINGS, block.bottom, *candles) == [0, 0, 13, 13, 0]
    assert after(SWINGS, block.retest, *candles) == [0, 0, 0, 1, 0]


def test_a_range_keeps_its_box_until_a_close_leaves_it() -> None:
    candles = ((11, 13, 11, 12), 20, 30)
    box = ta.trading_range(3, 1.5)
    assert after(QUIET, box.top, *candles) == [12, 12, 0]
    assert after(QUIET, box.breakout, *candles) == [0, 1, 0]


@pytest.mark.parametrize(
    ("candles", "phases"),
    [
        pytest.param((11, 9, 11, 12, 13, 14, 15), [1, 2, 2, 3, 3, 3, 0], id="a whole cycle"),
        pytest.param((9, 9, 9, 12), [2, 2, 2, 0], id="back too late"),
        pytest.param((9, 8, 12, 8.5, 7), [2, 2, 3, 3, 0], id="a close beyond the extreme"),
        pytest.param(((11, 12, 9, 12),), [3], id="a wick"),
        pytest.param(((11, 13, 9, 12),), [0], id="both sides"),
    ],
)
def test_amd_phases(candles: Any, phases: list[int]) -> None:
    cycle = ta.amd(3, 1.5, patience=3)
    assert after(QUIET, cycle.phase, *candles) == phases
    assert after(QUIET, cycle.side, *candles) == [phase == 3 for phase in phases]


@pytest.mark.parametrize(
    "signal",
    [
        ta.market_structure().bos,
        ta.market_structure().choch,
        ta.liquidity_sweep(),
        ta.fair_value_gap().retest,
        ta.order_block().retest,
        ta.trading_range(10).breakout,
        ta.amd(10).side,
    ],
)
def test_bearish_is_the_mirror_image_of_bullish(signal: Any) -> None:
    bars = random_chart(1_000)
    found = values(signal, bars)
    assert set(found) == {None, -1, 0, 1}
    assert values(-signal, mirrored(bars)) == found
