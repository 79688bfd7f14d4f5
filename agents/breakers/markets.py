"""The breakers on an instrument's market: flash moves, fast moves, wide spreads and gaps in its data."""

import numpy as np
from numpy.typing import NDArray

from quorum.agents import agenda
from quorum.agents.breakers import board
from quorum.agents.breakers.windows import SLOTS, add_to_window, fall_pct, window_max
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import EXPIRING, NOT_CURRENT
from quorum.market.frame import BAR, QUOTE, Floats, Ints, Row
from quorum.schemas.base import NS_PER_MIN, NS_PER_S


def measure_row(desk: Desk, instrument: InstrumentState, row: Row, close_before: float) -> None:
    """Check a bar, trade or quote against the breakers on price moves and spreads.

    `close_before` is the prior close.
    """
    kind, _, _, _, _, values, _ = row
    settings = desk.book.breakers
    market = instrument.market

    if settings.flash_move_pct and close_before and market.close != close_before:
        board.measure(desk, "flash_move", 100.0 * abs((market.close - close_before) / close_before), instrument)
    if kind == QUOTE and market.price:
        bid, ask, _, _, _, _ = values
        board.measure(desk, "spread", 10_000.0 * (ask - bid) / abs(market.price), instrument)
    if settings.max_move_pct:
        board.measure(desk, "fast_move", _move_pct(desk, instrument, row), instrument)


def _move_pct(desk: Desk, instrument: InstrumentState, row: Row) -> float:
    """Add a row to the window, and return the largest fall or rise that ends in it.

    A bar does not say whether its high or its low came first. Its range counts as a fall, the smaller percentage.
    """
    kind, _, _, occurred_at, observed_at, values, _ = row
    first, high, low, close = values[:4] if kind == BAR else [instrument.market.price] * 4
    slot_ns = _slot_ns(desk)
    ended_at = min(occurred_at, observed_at)
    slot = ended_at // slot_ns

    # The window keeps only maxima, so its lows are negated.
    top = max(window_max(instrument.recent_highs, slot), high)
    bottom = min(-window_max(instrument.negated_lows, slot), first)

    # A bar's high and low count from its start, and its close from its end.
    if kind == BAR:
        length_ns = int(values[5])
        first_slot = (ended_at - length_ns) // slot_ns
        add_to_window(instrument.recent_highs, first_slot, high)
        add_to_window(instrument.negated_lows, first_slot, -low)
    add_to_window(instrument.recent_highs, slot, close)
    add_to_window(instrument.negated_lows, slot, -close)

    fall = fall_pct(low, top)
    rise = -fall_pct(high, bottom)
    rebound = -fall_pct(close, low)
    return max(fall, rise, rebound)


def may_be_fast(instrument: InstrumentState, prices: Floats, most_pct: float) -> NDArray[np.bool_]:
    """Return for each of an instrument's next ticks whether it may end a move of more than `most_pct`.

    No price leaves the window here, so a move may be overstated, but is never missed.
    """
    tops = np.maximum.accumulate(prices)
    bottoms = np.minimum.accumulate(prices)
    if instrument.recent_highs:
        tops = np.maximum(tops, instrument.recent_highs[0][1])  # a window's first value is its highest
        bottoms = np.minimum(bottoms, -instrument.negated_lows[0][1])
    most = 0.999 * most_pct / 100  # with a margin for rounding
    return (tops - prices >= most * tops) | (prices - bottoms >= most * bottoms)


def record_ticks(desk: Desk, instrument: InstrumentState, prices: Floats, times: Ints) -> None:
    """Add many ticks to the window as `_move_pct` would, one slot at a time. None of them may be a fast move."""
    slots = times // _slot_ns(desk)
    # These are the indices at which a new slot begins. Only each slot's extreme is kept.
    firsts = np.append(0, (slots[1:] != slots[:-1]).nonzero()[0] + 1)
    for peaks, values in (instrument.recent_highs, prices), (instrument.negated_lows, -prices):
        for slot, peak in zip(slots[firsts].tolist(), np.maximum.reduceat(values, firsts).tolist(), strict=True):
            window_max(peaks, slot)  # drops what has left the window
            add_to_window(peaks, slot, peak)


def _slot_ns(desk: Desk) -> int:
    return desk.book.breakers.move_window_min * NS_PER_MIN // SLOTS


def forget_moves(instrument: InstrumentState) -> None:
    """Clear the recent highs and lows of the fast-move breaker, so that it starts again from the next price."""
    instrument.recent_highs = []
    instrument.negated_lows = []


def adjust_moves(instrument: InstrumentState, factor: float) -> None:
    """Adjust the fast-move breaker's recent prices for a split or a dividend, so that it does not see a crash."""
    for peaks in instrument.recent_highs, instrument.negated_lows:
        peaks[:] = [(slot, price * factor) for slot, price in peaks]


def measure_silence(desk: Desk, instrument: InstrumentState, limit_s: int) -> None:
    """Check how long an instrument has had no data in the current session, and set a timer for when that exceeds the
    limit.
    """
    now = desk.now
    too_long_ns = (limit_s + 1) * NS_PER_S

    # An instrument that the book no longer trades, or does not trade yet, needs data only while it is held.
    is_idle = instrument.is_gone or EXPIRING in instrument.restrictions or NOT_CURRENT in instrument.restrictions
    needs_data = not is_idle or instrument.position.quantity
    since = (instrument.market.seen_at or now) if needs_data else now

    # The silence counts again from each open.
    calendar = instrument.entry_hours or instrument.calendar
    while calendar and now - since >= too_long_ns and calendar.closes_at(since) <= now:
        since = calendar.next_open(since)

    # After a breach, the next look is one more limit from now.
    if now - since >= too_long_ns:
        board.measure(desk, "data_gap", (now - since) // NS_PER_S, instrument)
        since = now
    agenda.set_timer(desk, since + too_long_ns, instrument)
