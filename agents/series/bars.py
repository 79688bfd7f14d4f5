"""Builds the bars that a rule sees from market events: at the book's length, and in longer timeframes.

Each stage reads and returns a table with one closed bar per row. A bar appears at the market event that proves it
complete, never earlier. Between calls, each stage remembers one forming bar per instrument.
"""

from __future__ import annotations

import numpy as np

from quorum.agents.common.bars import build_bar, forming_of, store_forming
from quorum.agents.common.frame import Columns, Floats
from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.common.periods import Periods, period_of, rows_of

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
    ABSENT,  # 1 if the instrument is no member of the universe
    SENTIMENT,
    TEXTS,
    WIDTH,
) = range(15)
"""Columns of a table of closed bars."""
IS_OPEN, DONE_UNTIL = TIME + 1, TIME + 2
"""Further columns of a forming bar; see Forming."""
(
    HAS_ENDED,  # 1 once the instrument is delisted
    WAS_MEMBER,  # at the last step
    DUE,  # until when the present step waits for its bar, in s; else 0
    LAG,  # of its last bar after the close, in s
    GRACE,  # by how much the next bar may be later than that, in s; 0 for bars that were observed at their close
    MISSED,  # steps in a row without a bar
    FORMING_WIDTH,
) = range(DONE_UNTIL + 1, DONE_UNTIL + 8)
"""Further columns of the bars that form in step; see `steps`."""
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


@inlined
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
            table[n - 1, ABSENT] = bars[i, ABSENT]
        extend(forming, k, prices_of(bars, i), float(start))
        if at + bar_s >= end:
            n = finish(forming, k, table, n, bars[i, ROW], bars[i, STEP])
            table[n - 1, ABSENT] = bars[i, ABSENT]
    for i in range(n):
        table[i, TIMEFRAME] = timeframe
    return table[:n]
