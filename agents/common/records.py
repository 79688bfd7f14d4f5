"""Records that the kernels for market events read and return, and the array columns that store them.

A compiled loop keeps such a record in registers. Its fields are in the order of the columns.
"""

from __future__ import annotations

from typing import NamedTuple

from quorum.agents.common.bars import Forming, forming_of, store_forming
from quorum.agents.common.frame import Floats
from quorum.agents.common.kernels import inlined

DRAWDOWN, DAILY_LOSS, FLASH_MOVE = 1, 2, 4
"""Bits of the limits that a row breaks."""
WAKES_STRATEGY = 8
"""One more such bit: the row closes a bar that the strategy waits for."""
HIGHEST, DAY_START = range(2)
"""Columns of the breakers' `marks`."""

(
    PRICE,  # last price: close, trade or midpoint of the quote
    CLOSED,  # 1 if this event closed a bar
    BARS,  # number of closed bars
    CLOSE,  # as of the last closed bar, like all values down to USUAL_VARIANCE
    RETURN,
    EMA_FAST,
    EMA_SLOW,
    GAIN,
    LOSS,
    ATR,
    VARIANCE,
    PEAK,
    ANCHOR,  # close at the start of the current window of bars
    ANCHOR_BEFORE,  # close at the start of the previous window
    USUAL_VARIANCE,  # over REGIME_BARS closed bars
    FORMING,  # the first of the columns of Forming
) = range(16)
COLUMNS = FORMING + len(Forming._fields)
(
    SEEN_AT,
    SEEN_KIND,
    SEEN_NUMBER,
    SEEN_INTERVAL_NS,
    SEEN_OCCURRED_AT,  # time at the source: gives the age of a price even if it was delivered late
) = range(5)


class Indicators(NamedTuple):
    """Indicators over an instrument's closed bars."""

    bars: float
    close: float
    move: float
    ema_fast: float
    ema_slow: float
    gain: float
    loss: float
    atr: float
    variance: float
    peak: float
    anchor: float
    anchor_before: float
    usual_variance: float


class Features(NamedTuple):
    """An instrument's price, indicators and forming bar after an event: the columns of `MarketState.rows`, in order."""

    price: float
    closes: float
    """1 if this event closed a bar."""
    closed: Indicators
    forming: Forming


class Settings(NamedTuple):
    """Settings of the indicators."""

    fast_bars: float
    slow_bars: float
    rsi_bars: float
    atr_bars: float
    decay: float
    bar_s: float


class Limits(NamedTuple):
    """Limits of the breakers, in percent; infinite if not set."""

    drawdown: float
    daily_loss: float
    move: float


@inlined
def settings_of(settings: Floats) -> Settings:
    """Read the settings of the indicators."""
    return Settings(settings[0], settings[1], settings[2], settings[3], settings[4], settings[5])


@inlined
def row_of(rows: Floats, k: int) -> Features:
    """Read an instrument's row."""
    r = rows[k]
    closed = Indicators(r[2], r[3], r[4], r[5], r[6], r[7], r[8], r[9], r[10], r[11], r[12], r[13], r[14])
    return Features(r[0], r[1], closed, forming_of(r[FORMING:]))


@inlined
def store_row(rows: Floats, k: int, row: Features) -> None:
    """Write an instrument's row."""
    r, c = rows[k], row.closed
    r[0], r[1] = row.price, row.closes
    r[2], r[3], r[4], r[5], r[6], r[7] = c.bars, c.close, c.move, c.ema_fast, c.ema_slow, c.gain
    r[8], r[9], r[10], r[11], r[12], r[13] = c.loss, c.atr, c.variance, c.peak, c.anchor, c.anchor_before
    r[14] = c.usual_variance
    store_forming(r[FORMING:], row.forming)
