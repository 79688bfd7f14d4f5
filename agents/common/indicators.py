"""The book's indicators: how each market event changes them. A rule's `ema`, `rsi` and `atr` use the same formulas.

The functions take and return scalars, so that a compiled loop can keep an instrument's whole row in registers.

EMA, RSI and ATR have TA-Lib's values, and are plain means until their period is full (Wilder 1978, New Concepts in
Technical Trading Systems). The variance of returns has exponential weights (RiskMetrics 1996, section 5.2).
"""

from __future__ import annotations

from math import sqrt

from quorum.agents.common.bars import Forming, add_full_bar, build_bar, price_of
from quorum.agents.common.frame import BAR, Floats, Ints
from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.common.periods import date_of
from quorum.agents.common.records import Features, Indicators, Settings, row_of, settings_of, store_row
from quorum.schemas.base import NS_PER_S

ANCHOR_BARS = 30
"""Window, in bars, of the price move that texts are checked against. The anchor is 30 to 60 bars old."""
REGIME_BARS = 1000
"""Number of bars over which the usual variance is averaged."""


@inlined
def smoothed(mean: float, value: float, count: float, period: float, weight: float) -> float:
    """Return an average after its `count`-th value: the mean of the first `period`, then each new one with `weight`.

    `mean` must be 0 before the first value.
    """
    if count <= period:
        return mean + (value - mean) * (1.0 / count)
    return mean + (value - mean) * weight


@inlined
def next_ema(mean: float, value: float, count: float, period: float) -> float:
    """Return an exponential moving average after its `count`-th value."""
    return smoothed(mean, value, count, period, 2.0 / (period + 1.0))


@inlined
def next_rma(mean: float, value: float, count: float, period: float) -> float:
    """Return Wilder's moving average after its `count`-th value."""
    return smoothed(mean, value, count, period, 1.0 / period)


@inlined
def next_gain_and_loss(gain: float, loss: float, change: float, count: float, period: float) -> tuple[float, float]:
    """Return the RSI's average rise and average fall after the `count`-th change."""
    return next_rma(gain, max(0.0, change), count, period), next_rma(loss, max(0.0, -change), count, period)


@inlined
def rsi(gain: float, loss: float) -> float:
    """Return the relative strength index, 0 to 100; 50 if prices have not moved."""
    total = gain + loss
    return 100.0 * (gain / total) if total > 0.0 else 50.0


@inlined
def true_range(high: float, low: float, close_before: float) -> float:
    """Return a bar's range, extended to the previous close."""
    return max(high, close_before) - min(low, close_before)


@inlined
def close_bar(c: Indicators, high: float, low: float, close: float, settings: Settings) -> Indicators:
    """Update the indicators with one closed bar. The first has no true range; until the second, its range stands in."""
    if c.bars == 0.0:
        return Indicators(
            1.0, close, c.move, close, close, c.gain, c.loss, high - low, c.variance, close, close, close, 0.0
        )
    change = close - c.close
    gain, loss = next_gain_and_loss(c.gain, c.loss, change, c.bars, settings.rsi_bars)
    move = change / abs(c.close) if c.close != 0.0 else 0.0
    decay = settings.decay if c.bars > 1.0 else 0.0
    is_new_window = int(c.bars) % ANCHOR_BARS == 0
    usual = c.usual_variance + (move * move - c.usual_variance) / min(REGIME_BARS, c.bars)
    return Indicators(
        c.bars + 1.0,
        close,
        move,
        next_ema(c.ema_fast, close, c.bars + 1.0, settings.fast_bars),
        next_ema(c.ema_slow, close, c.bars + 1.0, settings.slow_bars),
        gain,
        loss,
        next_rma(c.atr if c.bars > 1.0 else 0.0, true_range(high, low, c.close), c.bars, settings.atr_bars),
        decay * c.variance + (1.0 - decay) * move * move,
        max(c.peak, close),
        close if is_new_window else c.anchor,
        c.anchor if is_new_window else c.anchor_before,
        usual,
    )


@kernel
def learn(rows: Floats, k: int, bars: Floats, settings: Floats) -> None:
    """Rebuild an instrument's indicators from closed bars (high, low, close). The last price does not change."""
    row, given = row_of(rows, k), settings_of(settings)
    closed = Indicators(0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0)
    for i in range(len(bars)):
        closed = close_bar(closed, bars[i, 0], bars[i, 1], bars[i, 2], given)
    store_row(rows, k, Features(row.price, 0.0, closed, row.forming))


@inlined
def step(
    row: Features, kind: int, number: int, occurred_at: int, values: Floats, i: int, settings: Settings, sessions: Ints
) -> Features:
    """Apply the market event whose values are in row `i`. It sets the price, unless it is a repeated or late bar."""
    g, closed, bar_s = row.forming, row.closed, int(settings.bar_s)
    if kind == BAR and values[i, 5] == bar_s * NS_PER_S:  # the usual bar, kept apart for speed
        latest, is_new = add_full_bar(g, date_of(sessions, number // NS_PER_S, bar_s), values, i, bar_s)
        if is_new:
            done = Forming(0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, latest.done_until, latest.feed)  # fewer live registers
            return Features(latest.close, 1.0, close_bar(closed, latest.high, latest.low, latest.close, settings), done)
        return Features(row.price, 0.0, closed, latest)
    latest, closes_earlier, closes_latest = build_bar(g, kind, number, occurred_at, values, i, bar_s, sessions)
    if closes_earlier:
        closed = close_bar(closed, g.high, g.low, g.close, settings)
    if closes_latest:
        closed = close_bar(closed, latest.high, latest.low, latest.close, settings)
    return Features(price_of(kind, values, i), 1.0 if closes_earlier or closes_latest else 0.0, closed, latest)


@inlined
def ema_side(bars: float, ema_fast: float, ema_slow: float, bars_needed: int) -> int:
    """Return 1 if the fast EMA is above the slow one, -1 if it is below, and 0 if they are equal or still warm up."""
    if bars < bars_needed or ema_fast == ema_slow:
        return 0
    return 1 if ema_fast > ema_slow else -1


@inlined
def volatility(c: Indicators) -> float:
    """Return the standard deviation of returns per bar."""
    return sqrt(c.variance)


@inlined
def drawdown(c: Indicators) -> float:
    """Return the distance of the last close from the highest one, as a fraction; zero or negative."""
    return c.close / c.peak - 1.0 if c.peak > 0.0 else 0.0


@kernel
def shown(rows: Floats, k: int, before: float) -> tuple[float, float, float, float, float, float, float, float, float]:
    """Return the numbers that a question about the `k`-th instrument shows, in the order of `PricePart`.

    `before` is the price at the last question, 0 if there was none.
    """
    row = row_of(rows, k)
    c, since = row.closed, row.price / before - 1.0 if before > 0.0 else 0.0
    return row.price, since, c.ema_fast, c.ema_slow, rsi(c.gain, c.loss), c.atr, volatility(c), drawdown(c), c.bars
