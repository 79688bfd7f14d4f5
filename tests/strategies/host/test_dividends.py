"""A strategy sees earlier prices adjusted for the dividends so far, and the newest price as it really is."""

from typing import Any

import numpy as np
import pytest

from quorum import columns, history, rule
from quorum import indicators as ta
from quorum.agents.state.snapshot import pack, unpack
from quorum.replay.backtest import Backtest, Data
from quorum.schemas.codec import decode
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.weights import WeightsWanted
from quorum.series.define import Bar
from quorum.strategies.host.inputs import Parameters, SavedInputs
from quorum.strategies.host.loading import code_of
from quorum.strategies.host.playback import Playback
from tests.support.agents.backtests import daily_book, days, event, replayed
from tests.support.agents.scene import all_of
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.simulation.hostile import frame_of

A = "A/USD@x"
B = "B/USD@x"
IDS = A, B
FALLING = [100, 100, 100, 90, 90, 90, 40.5, 40.5, 40.5]
"""The closes of a stock that moves only by its `ACTIONS`."""


def action(day: float, kind: str, per_share: float) -> CorporateActionTaken:
    return event(CorporateActionTaken, day + 0.001, A, action=kind, per_share=per_share)


ACTIONS = [action(3, "dividend", 10.0), action(6, "dividend", 9.0), action(6.001, "split", 2.0)]


def logged(function: Any, closes: list[float], **options: Any) -> list[Any]:
    """Return the events of a vectorized strategy's backtest, which must be those of a call for each bar."""
    book = daily_book("AB", strategy={"rule": code_of(columns(function, frame="numpy", **options))})
    market = frame_of([*days(*closes), *days(*[50] * len(closes), of=1)], IDS)
    by_bar = MemoryLog()
    list(engine_of(book, by_bar).run([market], ACTIONS))
    run = Backtest(book, Data([market], ACTIONS), sink=(at_once := MemoryLog()))
    run.foresee()
    run.complete()
    assert at_once.lines == by_bar.lines
    return [decode(line) for lines in at_once.lines.values() for line in lines]


def test_a_table_of_closes_gives_total_returns() -> None:
    def weights(closes: Any, other: Any = ta.close.of("A")) -> dict[str, Any]:  # noqa: B008
        return {"A": np.round(closes.A / closes.A[0] / 10, 9), "B": np.round(other / other[0] / 10, 9)}

    wanted = all_of(WeightsWanted, logged(weights, FALLING, weights=True))
    assert len(wanted) > 6
    assert {weight for each in wanted for weight in each.weights.values()} == {0.1}


@pytest.mark.parametrize(
    ("stop", "prices"), [(lambda close: close * 0.5, [50, 45, 20.25]), (lambda close: close * 0 + 30, [30])]
)
def test_a_level_is_a_real_price_of_its_day(stop: Any, prices: list[float]) -> None:
    def wanted(close: Any, symbol: str) -> dict[str, Any]:
        return {"position": np.full(len(close), symbol == "A"), "stop": stop(close)}

    orders = all_of(OrderRequested, logged(wanted, FALLING))
    stops = [float(each.trigger_price) for each in orders if each.trigger_price]
    assert stops == prices


def test_a_threshold_is_compared_with_the_real_price() -> None:
    def wanted(close: Any) -> Any:
        return (close > 85) & (close < 95)

    orders = all_of(OrderRequested, logged(wanted, FALLING))
    assert [(each.side, (each.observed_at - orders[0].observed_at) // 86_400e9) for each in orders] == [
        ("buy", 0),
        ("sell", 3),
    ]


def test_history_and_returns_include_dividends_and_the_bar_is_real() -> None:
    seen = []

    @rule
    def wanted(bar: Bar, last: float, past: Any = history(), gain: float = ta.roc(2)) -> None:  # noqa: B008
        seen.append((bar.close, past.close, gain))

    replayed(daily_book(), wanted, days(*FALLING), ACTIONS)
    assert [close for close, _, _ in seen] == [100, 90, 90, 90, 81, 81, 81], "in the shares of the start"
    for close, past, gain in seen:
        assert past == pytest.approx(close)
        assert gain == pytest.approx(0)


SERIES = {
    **{name: getattr(ta, name)(5) for name in "roc sma ema dema tema wma hma rsi cci atr adx plus_di".split()},
    **{name: getattr(ta, name)(5) for name in "stddev zscore slope change williams_r highest".split()},
    "macd": ta.macd(3, 6, 4).histogram,
    "bollinger": ta.previous(3, ta.bollinger(5).upper),
    "keltner": ta.keltner(5).lower,
    "donchian": ta.donchian(5).upper,
    "stochastic": ta.stochastic(5).d,
    "supertrend": ta.supertrend(5).line,
    "ichimoku": ta.ichimoku(3, 5, 8).span_a,
    "sar": ta.sar(),
    "obv": ta.obv(),
    "weekly": ta.roc(2).every("1w"),
    "weekly high": ta.high.every("1w"),
    "of another": ta.sma(5, ta.close.of("A") / 2),
    "volume": ta.sma(5, ta.volume),
}


@pytest.mark.parametrize("ex_day", [36, 37, 39])
def test_indicators_are_those_of_adjusted_prices_also_after_a_restart(ex_day: int) -> None:
    closes = 100 + np.random.default_rng(1).normal(size=42).cumsum()
    adjusted = np.column_stack([closes, closes + 1, closes - 1, closes])
    real = np.vstack([adjusted[:ex_day] / 0.9, adjusted[ex_day:]])
    book = daily_book("AB")
    parameters = Parameters(SERIES)

    def last_values(prices: Any, actions: list[CorporateActionTaken]) -> list[list[float]]:
        playback = Playback(book, parameters)
        found = []
        market = frame_of([*days(*map(tuple, prices.tolist())), *days(*closes.tolist(), of=1)], IDS)
        for lo in range(0, len(market), 2):
            piece = market.cut(lo, lo + 2)
            list(playback.play([], actions))
            list(playback.wait_until(piece.observed_at.item(0)))
            saved = pack(playback.inputs.saved())
            playback.inputs = type(playback.inputs)(playback.desk, parameters)
            playback.inputs.restore(unpack(saved, SavedInputs))
            found += [playback.values(bar) for bar in playback.play([piece])]
        return found[-2:]

    paid = action(ex_day, "dividend", real.item(ex_day - 1, 3) / 10)
    for found, wanted in zip(last_values(real, [paid]), last_values(adjusted, []), strict=True):
        names = parameters.values
        assert dict(zip(names, found, strict=True)) == pytest.approx(dict(zip(names, wanted, strict=True)))
