"""Records that the rules for market events read and return, and the array columns that store them.

A compiled loop keeps such a record in registers. Its fields are in the order of the columns.
"""

from __future__ import annotations

from typing import NamedTuple

from quorum.agents.frame import Floats, Ints
from quorum.agents.rules.kernels import inlined

FROM_SHORTER_BARS, FROM_QUOTES, FROM_TRADES, FROM_BARS = 0.5, 1.0, 2.0, 3.0
"""Source of an instrument's bars, worst first; 0 until there is one."""
CONSENSUS, OVERRIDE, ADVISORY = range(3)
"""Modes of the strategy."""
NO_RULE, EMA_CROSS, OWN_RULE = range(3)
"""Kinds of rules."""
STAY_OUT = 2
"""Direction of a rule that wants no position. 1 is long, -1 short, and 0 means that it does not know yet."""
NO_BIAS, BUY, SELL, HOLD = 0, 1, -1, 2
"""The last vote on an instrument; NO_BIAS until there is one, and again once it has expired."""
DRAWDOWN, DAILY_LOSS, FLASH_MOVE, NEW_TARGET, RULE_ANSWERS = 1, 2, 4, 8, 16
"""Bits of what a row leads to: the limits that it breaks, a new target position, an answer of the book's own rule."""
WATCH_TRIPS = 1 << 10
"""One more such bit: the row trips a breaker of `MarketWatch`."""
PEAK, DAY_START = range(2)
"""Columns of the breakers' `marks`."""
DRAWDOWN_UNTIL, DAILY_UNTIL = range(2)
"""Columns of the breakers' `tripped`: the times until which they are open."""


class Closed(NamedTuple):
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
    """Stored in the last column of a row, after the forming bar."""


class Forming(NamedTuple):
    """The source of an instrument's bars, and the bar that is forming."""

    feed: float
    bucket: float
    open: float
    high: float
    low: float


class Row(NamedTuple):
    """An instrument's state after an event. The fields are the columns of `FeaturesState.rows`, in order."""

    price: float
    closes: float
    """1 if this event closed a bar."""
    closed: Closed
    forming: Forming


class Settings(NamedTuple):
    """Settings of the indicators."""

    alpha_fast: float
    alpha_slow: float
    rsi_bars: float
    atr_bars: float
    decay: float
    interval_ns: float
    regime_bars: float


class Limits(NamedTuple):
    """Limits of the breakers, in percent; infinite if not set."""

    drawdown: float
    daily_loss: float
    move: float


class Rules(NamedTuple):
    """Settings of the strategy."""

    mode: int
    kind: int
    """NO_RULE, EMA_CROSS or OWN_RULE."""
    slow_bars: int
    """Number of bars that must close before the first entry."""
    hold_exits: int


class Signal(NamedTuple):
    """What the strategy knows about an instrument. The fields are the columns of `StrategyState.signals`, in order."""

    bias: int
    strong: int
    spent: int
    """Side that is not entered again on the same grounds, because its stop or target has traded or a person declined
    it."""
    retry_at: int
    """Number of closed bars at which a rejected entry is proposed again; NEVER if an event must come first."""
    asked: int
    """Side of the trade that awaits a person's confirmation; 0 if none does."""
    shortable: int
    killed: int
    wanted: int
    """Direction of the book's own rule; 0 if it has none."""
    manual: int
    """1 while an operator trades the instrument by hand."""


class Terms(NamedTuple):
    """What an instrument's rows are checked against. It does not change until an agent answers."""

    signal: Signal
    rules: Rules
    heading: int
    """Side that the book will be on once its working orders are done."""
    limits: Limits
    drawdown_until: int
    """Time until which this breaker is open, 0 if it is closed. `daily_until` is the same for the daily loss."""
    daily_until: int
    day_start: float


@inlined
def settings_of(settings: Floats) -> Settings:
    """Read the settings of the indicators."""
    return Settings(settings[0], settings[1], settings[2], settings[3], settings[4], settings[5], settings[6])


@inlined
def rules_of(rules: Ints) -> Rules:
    """Read the strategy's rules."""
    return Rules(rules[0], rules[1], rules[2], rules[3])


@inlined
def signal_of(signals: Ints, k: int) -> Signal:
    """Read an instrument's signal."""
    s = signals[k]
    return Signal(s[0], s[1], s[2], s[3], s[4], s[5], s[6], s[7], s[8])


@inlined
def terms_of(k: int, signals: Ints, heading: Ints, rules: Ints, marks: Floats, limits: Floats, tripped: Ints) -> Terms:
    """Read the terms for an instrument's rows."""
    return Terms(
        signal_of(signals, k),
        rules_of(rules),
        heading[k],
        Limits(limits[0], limits[1], limits[2]),
        tripped[DRAWDOWN_UNTIL],
        tripped[DAILY_UNTIL],
        marks[DAY_START],
    )


@inlined
def row_of(rows: Floats, k: int) -> Row:
    """Read an instrument's row."""
    r = rows[k]
    closed = Closed(r[2], r[3], r[4], r[5], r[6], r[7], r[8], r[9], r[10], r[11], r[12], r[13], r[19])
    return Row(r[0], r[1], closed, Forming(r[14], r[15], r[16], r[17], r[18]))


@inlined
def store_row(rows: Floats, k: int, row: Row) -> None:
    """Write an instrument's row."""
    r, c, g = rows[k], row.closed, row.forming
    r[0], r[1] = row.price, row.closes
    r[2], r[3], r[4], r[5], r[6], r[7] = c.bars, c.close, c.move, c.ema_fast, c.ema_slow, c.gain
    r[8], r[9], r[10], r[11], r[12], r[13] = c.loss, c.atr, c.variance, c.peak, c.anchor, c.anchor_before
    r[14], r[15], r[16], r[17], r[18] = g.feed, g.bucket, g.open, g.high, g.low
    r[19] = c.usual_variance


@inlined
def store_vote(signals: Ints, k: int, signal: Signal) -> None:
    """Write the fields of an instrument's signal that a vote changes."""
    signals[k, 0], signals[k, 1], signals[k, 2] = signal.bias, signal.strong, signal.spent
