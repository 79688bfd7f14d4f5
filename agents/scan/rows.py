"""Applies market events to the state: a span of rows that no agent answers in one pass, or a single row."""

from __future__ import annotations

from quorum.agents.common.frame import BAR, Columns, Floats, Ints
from quorum.agents.common.indicators import ema_side, step
from quorum.agents.common.kernels import in_place, inlined
from quorum.agents.common.limits import (
    are_all_priced,
    ends_moment,
    equity_with,
    is_limited,
    keeps_equity,
    last_moment,
    latest,
    losses,
)
from quorum.agents.common.periods import rows_of
from quorum.agents.common.records import (
    DAY_START,
    FLASH_MOVE,
    HIGHEST,
    PRICE,
    WAKES_STRATEGY,
    Features,
    row_of,
    settings_of,
    store_row,
)
from quorum.agents.scan.layout import Arrays, MarkBuffer, Terms, Watch, bounds_of, store_seen, terms_of
from quorum.agents.scan.touch import touches
from quorum.schemas.base import NS_PER_DAY

MAX_MARK_TICKS = 2048
"""Maximum number of clock ticks that one scan notes."""


# One row


@inlined
def check(
    row: Features,
    k: int,
    times: tuple[int, int],
    last: tuple[float, int, int],
    peak: float,
    terms: Terms,
    prices: Floats,
    seen: Ints,
    exposures: Floats,
    fills_at: Ints,
    cash: float,
    foreign: Floats,
) -> tuple[float, float, int]:
    """Return the highest equity up to a row, the equity that was checked, and the bits of broken limits.

    `times` are the row's `occurred_at` and `observed_at`. `last` is the instrument's price before the row, its moment,
    and that of the row which this scan has just passed, or 0. Equity is checked once every instrument held has a price
    of the same moment. If one of them gets none, the equity so far is checked when time moves on.
    """
    equity, is_judged, now = 0.0, False, times[0]
    if is_limited(terms.limits) and not keeps_equity(k, now, last[2], exposures, foreign):
        if are_all_priced(k, now, seen, exposures, fills_at):
            equity, is_judged = equity_with(k, row.price, prices, exposures, cash, foreign), True
        elif ends_moment(k, now, seen, last[1], terms.ended_moment):
            equity, is_judged = equity_with(k, last[0], prices, exposures, cash, foreign), True
    bits = FLASH_MOVE if row.closes != 0.0 and abs(row.closed.move) * 100.0 > terms.limits.move else 0
    if is_judged:
        peak = max(peak, equity)
        bits |= losses(equity, peak, terms.day_start, terms.limits, terms.open_until, times[1])
    return peak, equity, bits


@inlined
def wakes(row: Features, terms: Terms) -> int:
    """Return WAKES_STRATEGY if a row closes a bar that the strategy waits for, or on which its EMAs cross; else 0."""
    if row.closes == 0.0:
        return 0
    c = row.closed
    has_crossed = ema_side(c.bars, c.ema_fast, c.ema_slow, terms.ema_bars) != terms.ema_side
    return WAKES_STRATEGY if has_crossed or c.bars >= terms.wake_bar else 0


@in_place
def apply_one_row(frame: Columns, state: Arrays, cash: float, i: int) -> tuple[int, float]:
    """Apply row `i`. Return the bits of what it leads to, and the equity that was checked."""
    kind, instrument, number, occurred_at, observed_at, values = frame
    rows, seen, settings, _, _, prices, marks, _, _, exposures, fills_at, _, foreign, periods = state
    k = instrument[i]
    terms, sessions = terms_of(k, state), periods.sessions[rows_of(periods, k)]
    row = step(row_of(rows, k), kind[i], number[i], occurred_at[i], values, i, settings_of(settings), sessions)
    times, last = (occurred_at[i], observed_at[i]), (prices[k], last_moment(seen, k), 0)
    peak, equity, broken = check(
        row, k, times, last, marks[HIGHEST], terms, prices, seen, exposures, fills_at, cash, foreign
    )
    store_row(rows, k, row)
    store_seen(seen, k, observed_at[i], kind[i], number[i], int(values[i, 5]), occurred_at[i])
    marks[HIGHEST] = peak
    return wakes(row, terms) | broken, equity


# A span


@inlined
def skip_rows(
    frame: Columns, state: Arrays, cash: float, watch: Watch, lo: int, hi: int, before: int, passed_at: int
) -> tuple[int, bool]:
    """Apply rows of one instrument from `lo` on, as long as they need no decision and are observed before `before`.

    Returns the index of the first row that was not applied, and whether an agent or the venue has to answer it.
    """
    kind, instrument, number, occurred_at, observed_at, values = frame
    rows, seen, settings, _, _, prices, marks, _, _, exposures, fills_at, _, foreign, periods = state
    fixed, i, k, needs_answer = settings_of(settings), lo, instrument[lo], False
    terms, sessions = terms_of(k, state), periods.sessions[rows_of(periods, k)]
    row, peak, wake, bound = row_of(rows, k), marks[HIGHEST], watch.wake_at[k], bounds_of(watch.bounds, k)
    last = prices[k], last_moment(seen, k), passed_at
    while i < hi and instrument[i] == k and observed_at[i] < before:
        after = step(row, kind[i], number[i], occurred_at[i], values, i, fixed, sessions)
        times = occurred_at[i], observed_at[i]
        high, _, broken = check(after, k, times, last, peak, terms, prices, seen, exposures, fills_at, cash, foreign)
        needs_answer = (wakes(after, terms) | broken) != 0 or touches(kind[i], occurred_at[i], values, i, wake, bound)
        if needs_answer:
            break
        row, peak, last = after, high, (after.price, occurred_at[i], 0)
        i += 1
        # Most ticks close no bar. Their own loop carries no indicators, so what it changes stays in registers.
        while i < hi and kind[i] != BAR and instrument[i] == k and observed_at[i] < before:
            after = step(row, kind[i], number[i], occurred_at[i], values, i, fixed, sessions)
            if after.closes != 0.0 or touches(kind[i], occurred_at[i], values, i, wake, bound):
                break
            times = occurred_at[i], observed_at[i]
            high, _, broken = check(
                after, k, times, last, peak, terms, prices, seen, exposures, fills_at, cash, foreign
            )
            if broken:
                break
            row = Features(after.price, 0.0, row.closed, after.forming)
            peak, last = high, (after.price, occurred_at[i], 0)
            i += 1
    if i > lo:
        store_row(rows, k, row)
        store_seen(seen, k, observed_at[i - 1], kind[i - 1], number[i - 1], int(values[i - 1, 5]), occurred_at[i - 1])
        marks[HIGHEST] = peak
    return i, needs_answer


@inlined
def note(buffer: MarkBuffer, n: int, row: int, tick: int, rows: Floats) -> None:
    """Note a clock tick before a row."""
    buffer.ticks[n, 0], buffer.ticks[n, 1] = row, tick
    for k in range(len(rows)):
        buffer.prices[n, k] = rows[k, PRICE]


@inlined
def begin_day(state: Arrays, cash: float, now: int) -> bool:
    """Record the book's equity at midnight. Return False instead if it breaks a limit, which risk has to answer."""
    equity, terms = (
        equity_with(0, state.prices[0], state.prices, state.exposures, cash, state.foreign),
        terms_of(0, state),
    )
    is_checked = are_all_priced(-1, latest(state.seen), state.seen, state.exposures, state.fills_at)
    if not is_checked and losses(equity, state.marks[HIGHEST], terms.day_start, terms.limits, terms.open_until, now):
        return False
    state.marks[DAY_START] = equity
    return True


@in_place
def scan(
    frame: Columns,
    state: Arrays,
    cash: float,
    watch: Watch,
    span: tuple[int, int, int, int],
    timers: tuple[int, int, int],
    buffer: MarkBuffer,
) -> tuple[int, int, bool]:
    """Apply the rows of a span up to the first that an agent or the venue has to answer.

    The span is its first row, its end row, its end time, and a row at which to stop, as for the book's rule. The timers
    are the time and the interval of the next equity mark, and the start of the next day, or NEVER if a breaker has to
    be reset then. The scan notes the clock tick of each mark, and ends early before one that it cannot handle.

    Returns the index of the first row that was not applied, or the end row; the number of clock ticks noted; and
    whether that row may affect a working order.
    """
    (lo, hi, until, stop_at), (mark_at, mark_every, day_at) = span, timers
    observed_at, i, noted = frame.observed_at, lo, 0
    while i < hi and observed_at[i] < until:
        if mark_at >= observed_at[i]:
            if i == stop_at:
                break
            before = until if mark_at >= until else mark_at + 1
            passed_at = frame.occurred_at[i - 1] if i > lo else 0
            i, needs_answer = skip_rows(frame, state, cash, watch, i, min(hi, stop_at), before, passed_at)
            if needs_answer:
                break
            continue
        if noted == len(buffer.ticks):
            break
        if day_at == mark_at:  # a day begins at a mark
            if not begin_day(state, cash, day_at):
                break
            day_at += NS_PER_DAY
        note(buffer, noted, i, mark_at, state.rows)
        mark_at, noted = mark_at + mark_every, noted + 1
    if i >= hi:
        return i, noted, False
    wake, bound = watch.wake_at[frame.instrument[i]], bounds_of(watch.bounds, frame.instrument[i])
    return i, noted, touches(frame.kind[i], frame.occurred_at[i], frame.values, i, wake, bound)
