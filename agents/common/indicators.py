"""Indicators of an instrument: how each market event changes them.

A rule takes and returns scalars, so that a compiled loop can keep an instrument's whole row in registers. Each rule is
written once: `agents.scan.rows` runs it over a span or a single event, and agents call it from Python.

Sources: EMA with alpha 2/(n+1), seeded by the first close; RSI and ATR with Wilder's smoothing (Wilder 1978, New
Concepts in Technical Trading Systems), as running means until n bars are known; variance of returns with exponential
weights (RiskMetrics Technical Document 1996, section 5.2).
"""

from __future__ import annotations

from math import sqrt

from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.common.records import (
    FROM_BARS,
    FROM_QUOTES,
    FROM_SHORTER_BARS,
    FROM_TRADES,
    Closed,
    Forming,
    Row,
    Settings,
    row_of,
    settings_of,
    store_row,
)
from quorum.agents.frame import BAR, TRADE, Floats

ANCHOR_BARS = 30
"""Window, in bars, of the price move that texts are checked against. The anchor is 30 to 60 bars old."""


@inlined
def close_bar(c: Closed, high: float, low: float, close: float, settings: Settings) -> Closed:
    """Update the indicators with one closed bar."""
    if c.bars == 0.0:
        return Closed(
            1.0, close, c.move, close, close, c.gain, c.loss, high - low, c.variance, close, close, close, 0.0
        )
    change = close - c.close
    up = max(0.0, change)
    down = -change if change < 0.0 else 0.0
    length = min(settings.rsi_bars, c.bars)
    true_range = max(high, c.close) - min(low, c.close)
    move = change / c.close
    decay = settings.decay if c.bars > 1.0 else 0.0
    is_new_window = int(c.bars) % ANCHOR_BARS == 0
    usual = c.usual_variance + (move * move - c.usual_variance) / min(settings.regime_bars, c.bars)
    return Closed(
        c.bars + 1.0,
        close,
        move,
        c.ema_fast + settings.alpha_fast * (close - c.ema_fast),
        c.ema_slow + settings.alpha_slow * (close - c.ema_slow),
        c.gain + (up - c.gain) / length,
        c.loss + (down - c.loss) / length,
        c.atr + (true_range - c.atr) / min(settings.atr_bars, c.bars + 1.0),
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
    closed = Closed(0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0)
    for i in range(len(bars)):
        closed = close_bar(closed, bars[i, 0], bars[i, 1], bars[i, 2], given)
    store_row(rows, k, Row(row.price, 0.0, closed, row.forming))


@kernel
def step_part(row: Row, bucket: float, is_last: bool, prices: tuple[float, float, float], settings: Settings) -> Row:  # noqa: FBT001
    """Apply a shorter bar's high, low and close. The book's bar closes with its last part, or else with a later one."""
    (high, low, close), g, closed, closes = prices, row.forming, row.closed, 0.0
    is_forming = g.open > 0.0
    if bucket < g.bucket or (bucket == g.bucket and not is_forming):
        return Row(close, 0.0, closed, g)
    if bucket == g.bucket:
        high, low = max(g.high, high), min(g.low, low)
    elif is_forming:
        closed, closes = close_bar(closed, g.high, g.low, row.price, settings), 1.0
    if is_last:
        closed, closes = close_bar(closed, high, low, close, settings), 1.0
    return Row(close, closes, closed, Forming(FROM_SHORTER_BARS, bucket, 0.0 if is_last else close, high, low))


@inlined
def bucket_of(at: int, interval_ns: int, last: float) -> float:
    """Return `at // interval_ns`. That is mostly `last` or the next, and comparing is cheaper than dividing."""
    since = at - int(last) * interval_ns
    if 0 <= since < 2 * interval_ns:
        return last if since < interval_ns else last + 1.0
    return float(at // interval_ns)


@inlined
def step_bar(row: Row, number: int, high: float, low: float, close: float, length_ns: int, settings: Settings) -> Row:
    """Apply a bar. One of the book's own length updates the indicators. So do shorter ones, if nothing better does.

    Any other bar only updates the price. Duplicate and late bars are ignored.
    """
    interval_ns, g = int(settings.interval_ns), row.forming
    bucket = bucket_of(number, interval_ns, g.bucket)
    if length_ns != interval_ns:
        if g.feed > FROM_SHORTER_BARS or interval_ns % length_ns:
            return Row(close, 0.0, row.closed, g)
        return step_part(row, bucket, (number + length_ns) % interval_ns == 0, (high, low, close), settings)
    last = g.bucket if g.feed == FROM_BARS or (g.feed == FROM_SHORTER_BARS and g.open == 0.0) else -1.0
    if bucket <= last:
        return Row(row.price, 0.0, row.closed, Forming(FROM_BARS, last, g.open, g.high, g.low))
    forming = Forming(FROM_BARS, bucket, g.open, g.high, g.low)
    return Row(close, 1.0, close_bar(row.closed, high, low, close, settings), forming)


@inlined
def step_price(row: Row, price: float, feed: float, occurred_at: int, settings: Settings) -> Row:
    """Apply the price of a trade or a quote.

    Without a feed of bars, trades build them; without trades, the midpoints of quotes do. A price in a later bucket
    closes the bar that is forming.
    """
    g = row.forming
    if g.feed > feed:
        return Row(price, 0.0, row.closed, g)
    last = g.bucket if g.feed == feed else -1.0
    bucket = bucket_of(occurred_at, int(settings.interval_ns), g.bucket)
    if last >= 0.0 and bucket <= last:
        return Row(price, 0.0, row.closed, Forming(feed, last, g.open, max(g.high, price), min(g.low, price)))
    forming = Forming(feed, bucket, price, price, price)
    if last < 0.0:
        return Row(price, 0.0, row.closed, forming)
    return Row(price, 1.0, close_bar(row.closed, g.high, g.low, row.price, settings), forming)


@inlined
def step(row: Row, kind: int, number: int, occurred_at: int, values: Floats, i: int, settings: Settings) -> Row:
    """Apply the market event whose values are in row `i`."""
    if kind == BAR:
        return step_bar(row, number, values[i, 1], values[i, 2], values[i, 3], int(values[i, 5]), settings)
    is_trade = kind == TRADE
    price = values[i, 0] if is_trade else 0.5 * (values[i, 0] + values[i, 1])
    return step_price(row, price, FROM_TRADES if is_trade else FROM_QUOTES, occurred_at, settings)


@inlined
def ema_side(bars: float, ema_fast: float, ema_slow: float, bars_needed: int) -> int:
    """Return 1 if the fast EMA is above the slow one, -1 if it is below, and 0 if they are equal or still warm up."""
    if bars < bars_needed or ema_fast == ema_slow:
        return 0
    return 1 if ema_fast > ema_slow else -1


@inlined
def rsi(c: Closed) -> float:
    """Return the relative strength index, 0 to 100; 50 if prices have not moved."""
    total = c.gain + c.loss
    return 100.0 * (c.gain / total) if total > 0.0 else 50.0


@inlined
def volatility(c: Closed) -> float:
    """Return the standard deviation of returns per bar."""
    return sqrt(c.variance)


@inlined
def drawdown(c: Closed) -> float:
    """Return the distance of the last close from the highest one, as a fraction; zero or negative."""
    return c.close / c.peak - 1.0 if c.peak > 0.0 else 0.0


@kernel
def shown(rows: Floats, k: int, before: float) -> tuple[float, float, float, float, float, float, float, float, float]:
    """Return the numbers that a question about the `k`-th instrument shows, in the order of `PricePart`.

    `before` is the price at the last question, 0 if there was none.
    """
    row = row_of(rows, k)
    c, since = row.closed, row.price / before - 1.0 if before > 0.0 else 0.0
    return row.price, since, c.ema_fast, c.ema_slow, rsi(c), c.atr, volatility(c), drawdown(c), c.bars
