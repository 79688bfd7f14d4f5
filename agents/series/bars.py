"""Builds the bars that a rule sees from market events: at the book's length, in step, and in longer timeframes.

Each stage reads and returns a table with one closed bar per row. A bar appears at the market event that proves it
complete, never earlier. Between calls, each stage remembers one forming bar per instrument.
"""

from __future__ import annotations

import numpy as np

from quorum.agents.common.bars import Forming, build_bar, forming_of, store_forming
from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.common.periods import Periods, period_of, rows_of, start_of
from quorum.agents.frame import Columns, Floats

(
    OPEN,
    HIGH,
    LOW,
    CLOSE,
    VOLUME,
    TIME,  # when the bar opened, in s
    INSTRUMENT,
    ROW,  # of the frame: the market event that closed the bar
    STEP,  # the same number for bars that close together
    TIMEFRAME,  # 0 for the book's own bars, then the longer ones
    MINUTE,  # of that market event, in trading time; 0 unless the rule reads its position
    SENTIMENT,
    TEXTS,
    WIDTH,
) = range(14)
"""Columns of a table of closed bars."""
IS_OPEN, DONE_UNTIL, FORMING_WIDTH = TIME + 1, TIME + 2, len(Forming._fields)
"""Further columns of a forming bar; see Forming."""
HAS_ENDED = DONE_UNTIL + 1
"""Column of the bars that form in step, in place of their feed: 1 once the instrument is delisted."""
Prices = tuple[float, float, float, float, float]


@inlined
def prices_of(table: Floats, i: int) -> Prices:
    """Read open, high, low, close and volume."""
    return table[i, OPEN], table[i, HIGH], table[i, LOW], table[i, CLOSE], table[i, VOLUME]


@kernel
def extend(forming: Floats, k: int, prices: Prices, start: float) -> None:
    """Add prices to an instrument's forming bar, or open one at `start`."""
    first, high, low, last, volume = prices
    if forming[k, IS_OPEN]:
        high, low, volume = max(forming[k, HIGH], high), min(forming[k, LOW], low), forming[k, VOLUME] + volume
    else:
        forming[k, OPEN], forming[k, TIME], forming[k, IS_OPEN] = first, start, 1.0
    forming[k, HIGH], forming[k, LOW], forming[k, CLOSE], forming[k, VOLUME] = high, low, last, volume


@kernel
def finish(forming: Floats, k: int, table: Floats, n: int, row: float, step: float) -> int:
    """Close an instrument's forming bar as row `n` of a table, and return the next row."""
    for column in range(WIDTH):
        table[n, column] = forming[k, column] if column <= TIME else 0.0
    table[n, INSTRUMENT], table[n, ROW], table[n, STEP] = k, row, step
    forming[k, IS_OPEN] = 0.0
    return n + 1


@kernel
def from_events(frame: Columns, lo: int, hi: int, forming: Floats, bar_s: int, periods: Periods) -> Floats:
    """Return the bars of the book's length that rows [lo, hi) close."""
    kind, instrument, number, occurred_at, _, values = frame
    table, n = np.empty((2 * (hi - lo), WIDTH)), 0
    for i in range(lo, hi):
        k = instrument[i]
        g, sessions = forming_of(forming[k]), periods.sessions[rows_of(periods, k)]
        latest, closes_earlier, closes_latest = build_bar(
            g, kind[i], number[i], occurred_at[i], values, i, bar_s, sessions
        )
        if closes_earlier:
            n = finish(forming, k, table, n, float(i), float(n))
        store_forming(forming[k], latest)
        if closes_latest:
            n = finish(forming, k, table, n, float(i), float(n))
    return table[:n]


@kernel
def finish_all(forming: Floats, table: Floats, n: int, row: float, start: float, bar_s: int) -> int:
    """Close the bar at `start` for every instrument that has a price. A missing bar repeats the last close."""
    step = float(n)
    for k in range(len(forming)):
        price = forming[k, CLOSE]
        forming[k, DONE_UNTIL] = start + bar_s
        if price:
            extend(forming, k, (price, price, price, price, 0.0), start)
            forming[k, TIME] = start
            n = finish(forming, k, table, n, row, step)
    return n


@kernel
def aligned(bars: Floats, forming: Floats, bar_s: int) -> Floats:
    """Return the bars in steps of all instruments, so that a rule never compares a new price with an old one.

    A step is taken once all its bars are in, or else when a later bar arrives. A late bar counts towards the next step.
    Nobody waits for an instrument's first bar, so that one gets a step of its own if it comes just after the others.
    """
    table, n = np.empty(((len(bars) + 1) * len(forming), WIDTH)), 0
    for i in range(len(bars)):
        k, start = int(bars[i, INSTRUMENT]), start_of(bars[i, TIME], bar_s)
        newest, done = 0.0, 0.0
        for other in range(len(forming)):
            newest, done = max(newest, forming[other, TIME]), max(done, forming[other, DONE_UNTIL])
        if newest and done <= newest < start:
            n, done = finish_all(forming, table, n, bars[i, ROW], newest, bar_s), newest + bar_s
        has_joined_late = not forming[k, CLOSE] and newest == start < done
        extend(forming, k, prices_of(bars, i), start)
        forming[k, TIME] = max(start, forming[k, TIME])
        if has_joined_late:
            n = finish(forming, k, table, n, bars[i, ROW], float(n))
        is_complete = start >= done
        for other in range(len(forming)):
            if forming[other, TIME] != start and (forming[other, CLOSE] or not done) and not forming[other, HAS_ENDED]:
                is_complete = False
        if is_complete:
            n = finish_all(forming, table, n, bars[i, ROW], start, bar_s)
    return table[:n]


@kernel
def resampled(bars: Floats, forming: Floats, bar_s: int, every_s: int, timeframe: int, periods: Periods) -> Floats:
    """Return longer bars. Each closes with its last part or, if that is missing, half a step before the next bar."""
    table, n = np.empty((2 * len(bars), WIDTH)), 0
    for i in range(len(bars)):
        k, at = int(bars[i, INSTRUMENT]), int(bars[i, TIME])
        start, end = period_of(periods.sessions[rows_of(periods, k)], at, bar_s, every_s)
        if not end:
            continue
        if forming[k, IS_OPEN] and start > forming[k, TIME]:
            n = finish(forming, k, table, n, bars[i, ROW], bars[i, STEP] - 0.5)
        extend(forming, k, prices_of(bars, i), float(start))
        if at + bar_s >= end:
            n = finish(forming, k, table, n, bars[i, ROW], bars[i, STEP])
    for i in range(n):
        table[i, TIMEFRAME] = timeframe
    return table[:n]
