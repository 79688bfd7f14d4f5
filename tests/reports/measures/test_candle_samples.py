"""The candles of a report do not depend on how its market data was batched."""

import numpy as np
import pytest

from quorum.market.frame import BAR, TRADE, Frame
from quorum.projection.candles import Candles, Shares
from quorum.reports.measures import candle_samples
from quorum.reports.measures.candle_samples import CandleSampler
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from tests.support.replay.fake_run import START, book_of

IDS = ("A/USD@x", "B/USD@x")
MINUTES = 2 * 1_440
PRICES = np.random.default_rng(0).uniform(90, 110, MINUTES).round(2)


def market() -> Frame:
    """Return two days in which each minute has a bar and a stray trade of A, and a trade of B."""
    rows = [(x, x + 1, x - 1, x + 0.5, 0.1, NS_PER_MIN, 999, 5, 0, 0, 0, 0, x, 2, 0, 0, 0, 0) for x in PRICES]
    at = (START + NS_PER_MIN * np.arange(1, MINUTES + 1)).repeat(3) - np.tile([0, 0, 1], MINUTES)
    kinds = np.tile([BAR, TRADE, TRADE], MINUTES)
    instruments = np.tile([0, 0, 1], MINUTES)
    return Frame(IDS, kinds, instruments, np.arange(len(at)), at, at, np.array(rows).reshape(-1, 6))


def sampled(batch: int, interval_s: int, shares: Shares) -> list[Candles]:
    sampler = CandleSampler(book_of(*IDS))
    frame = market()
    for lo in range(0, len(frame), batch):
        sampler.add(frame.cut(lo, min(lo + batch, len(frame))))
    assert sampler.interval_s == 900, "two days in at most 100 candles"
    return list(sampler.candles(interval_s, [shares, Shares([], 1.0)]))


@pytest.fixture(autouse=True)
def _few(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(candle_samples, "MAX_CANDLES", 200)


@pytest.mark.parametrize("batch", [7, 1_000, 10_000])
def test_bars_or_else_trades_become_candles_in_any_batches(batch: int) -> None:
    bars, trades = sampled(batch, 3_600, Shares([], 1.0))
    hours = PRICES.reshape(-1, 60)
    times = [START // 10**9 + 3_600 * n for n in range(48)]
    columns = hours[:, -1] + 0.5, hours[:, 0], hours.max(axis=1) + 1, hours.min(axis=1) - 1
    assert bars == Candles(times, *(each.round(2).tolist() for each in (*columns, np.full(48, 6.0))))
    assert (trades.time_s, trades.high, trades.volume) == (times, hours.max(axis=1).tolist(), [120.0] * 48)


def test_a_candle_that_spans_a_split_is_in_the_new_shares() -> None:
    bars, _ = sampled(500, 28 * 86_400, Shares([(START + NS_PER_DAY + 1, 2.0)], 2.0))
    assert (bars.open[0], bars.close[-1]) == pytest.approx((PRICES[0] / 2, PRICES[-1] + 0.5))
    assert sum(bars.volume) == 144 * 2 + 144
