"""The breakers on an instrument's market: flash moves, fast moves, wide spreads, slippage and gaps in its data.

A flash move is one from a close to the next. A fast move is any fall or rise within a rolling window.
"""

from math import inf

import numpy as np
from numpy.typing import NDArray

from quorum.agents import agenda
from quorum.agents.breakers import board
from quorum.agents.breakers.windows import SLOTS, VALUE, add_to_window, fall_pct, slide_and_get_max
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import EXPIRING, NOT_CURRENT
from quorum.agents.state.orders import Order
from quorum.market.frame import BAR, QUOTE, Row
from quorum.market.tick_block import TickBlock
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.events.execution import OrderFilled


def measure_row(desk: Desk, instrument: InstrumentState, row: Row, close_before: float) -> None:
    """Check a bar, trade or quote against the breakers on price moves and spreads.

    `close_before` is the instrument's last close before this row.
    """
    kind, _, _, _, _, values, _ = row
    settings = desk.book.breakers
    market = instrument.market

    # A flash move is the change from one close to the next, in percent.
    if settings.flash_move_pct and close_before and market.close != close_before:
        board.record_if_over_limit(desk, "flash_move", _change_pct(close_before, market.close), instrument)

    # The spread counts in basis points.
    if kind == QUOTE and market.price:
        bid, ask, _, _, _, _ = values
        board.record_if_over_limit(desk, "spread", 10_000.0 * (ask - bid) / abs(market.price), instrument)

    if settings.max_move_pct:
        move_pct = _record_move(instrument, row, _slot_ns(settings))
        board.record_if_over_limit(desk, "fast_move", move_pct, instrument)


def breaker_about_to_trip(desk: Desk, instrument: InstrumentState, *responses: str) -> str:
    """Return the name of a breaker with one of these responses that the last price would trip as a close, or "".

    Only `flash_move` waits for the end of a bar. The others trip in the decision that follows their price.
    """
    settings = desk.book.breakers
    market = instrument.market
    if not (settings.flash_move_pct and market.close and settings.response("flash_move") in responses):
        return ""
    return "flash_move" if _change_pct(market.close, market.price) > settings.flash_move_pct else ""


def _change_pct(before: float, after: float) -> float:
    """Return the size of a rise or a fall, in percent."""
    return 100.0 * abs((after - before) / before)


def measure_slippage(desk: Desk, instrument: InstrumentState, order: Order, fill: OrderFilled) -> None:
    """Check a fill against the slippage breaker. A price that is better than expected never trips it."""
    expected = order.expected_price()
    if expected:
        slippage_bps = 10_000.0 * order.params.side * (float(fill.price) - expected) / abs(expected)
        board.record_if_over_limit(desk, "slippage", slippage_bps, instrument)


def measure_data_gap(desk: Desk, instrument: InstrumentState, limit_s: int) -> None:
    """Check how long an instrument has had no data in the current session, and set a timer for the next check."""
    now = desk.now
    too_long_ns = (limit_s + 1) * NS_PER_S  # the first whole second above the limit

    # An instrument that the book does not trade needs data only while it has a position. It may have left the universe,
    # or be a future that is about to expire, or one that the book has yet to roll into.
    is_idle = instrument.is_gone or EXPIRING in instrument.restrictions or NOT_CURRENT in instrument.restrictions
    needs_data = not is_idle or instrument.position.quantity
    silent_since = (instrument.market.seen_at or now) if needs_data else now

    # A closed market sends nothing. So while a gap seems too long but includes a close, it counts from the next open.
    # If the book enters only in certain hours, those take the place of the market's sessions.
    calendar = instrument.entry_hours or instrument.calendar
    while calendar and now - silent_since >= too_long_ns:
        has_closed_since = calendar.closes_at(silent_since) <= now
        if not has_closed_since:
            break
        silent_since = calendar.next_open(silent_since)

    # A recorded breach trips the breaker in this same decision. The next check is then one more limit from now.
    if now - silent_since >= too_long_ns:
        board.record_if_over_limit(desk, "data_gap", (now - silent_since) // NS_PER_S, instrument)
        silent_since = now
    agenda.set_timer(desk, silent_since + too_long_ns, instrument)


# Fast moves


def _slot_ns(settings: BreakerSettings) -> int:
    """Return the length of one time slot of the window in which fast moves are measured."""
    return settings.move_window_min * NS_PER_MIN // SLOTS


def _record_move(instrument: InstrumentState, row: Row, slot_ns: int) -> float:
    """Add a bar or a tick to the rolling highs and lows, and return the largest fall or rise that ends in it, in %.

    The rolling window counts time in slots of `slot_ns`.
    """
    kind, _, _, occurred_at, observed_at, values, _ = row
    open_price, high, low, close = values[:4] if kind == BAR else [instrument.market.price] * 4
    ended_at = min(occurred_at, observed_at)
    slot = ended_at // slot_ns

    # A bar does not say whether its high or its low came first. Its range counts as a fall, the smaller percentage.
    # So a fall may start at this bar's high, but a rise only at its open.
    top = max(slide_and_get_max(instrument.recent_highs, slot), high)
    bottom = min(-slide_and_get_max(instrument.negated_lows, slot), open_price)

    # A bar's high and low count from its start, and its close from its end.
    if kind == BAR:
        _, _, _, _, _, length_ns = values
        start_slot = (ended_at - int(length_ns)) // slot_ns
        add_to_window(instrument.recent_highs, start_slot, high)
        add_to_window(instrument.negated_lows, start_slot, -low)
    add_to_window(instrument.recent_highs, slot, close)
    add_to_window(instrument.negated_lows, slot, -close)

    fall = fall_pct(low, top)
    rise = -fall_pct(high, bottom)
    rebound = -fall_pct(close, low)  # the close surely came after the low
    return max(fall, rise, rebound)


def may_be_fast(desk: Desk, ticks: TickBlock, max_move_pct: float) -> NDArray[np.bool_]:
    """Return for each of the next ticks whether it may end a fall or rise of more than `max_move_pct`.

    No price leaves the rolling window here, so a move may be overstated, but is never missed.
    """
    threshold = 0.999 * max_move_pct / 100  # with a margin for rounding
    is_fast = np.zeros(len(ticks.rows), np.bool_)
    for group, (index, high, low) in enumerate(zip(ticks.indexes, ticks.highs(), ticks.lows(), strict=True)):
        instrument = desk.instrument_list[index]
        recent_high = -inf
        recent_low = inf
        if instrument.recent_highs:
            recent_high = instrument.recent_highs[0][VALUE]  # a window's first value is its highest
            recent_low = -instrument.negated_lows[0][VALUE]

        # Usually all prices together span too little, and their order does not matter.
        bottom = min(low, recent_low)
        if max(high, recent_high) - bottom < threshold * bottom:
            continue

        span = slice(ticks.starts.item(group), ticks.ends.item(group))
        prices = ticks.prices[span]
        tops = np.maximum(np.maximum.accumulate(prices), recent_high)
        bottoms = np.minimum(np.minimum.accumulate(prices), recent_low)
        is_fast[span] = (tops - prices >= threshold * tops) | (prices - bottoms >= threshold * bottoms)
    return is_fast


def record_ticks(desk: Desk, ticks: TickBlock) -> None:
    """Add many ticks to the rolling highs and lows of the fast-move breaker. None of them may be a fast move."""
    # A tick cannot have occurred after it was observed, whatever its source's clock says.
    frame = ticks.frame
    slots = np.minimum(frame.occurred_at[ticks.rows], frame.observed_at[ticks.rows]) // _slot_ns(desk.book.breakers)

    # A window keeps only the extreme of each time slot, so an instrument's ticks are grouped by slot.
    begins_slot = np.append(True, slots[1:] != slots[:-1])
    begins_slot[ticks.starts] = True
    starts = begins_slot.nonzero()[0]
    indexes = frame.instrument[ticks.rows[starts]].tolist()
    highs = np.maximum.reduceat(ticks.prices, starts).tolist()
    lows = np.minimum.reduceat(ticks.prices, starts).tolist()

    for index, slot, high, low in zip(indexes, slots[starts].tolist(), highs, lows, strict=True):
        instrument = desk.instrument_list[index]
        for window, extreme in (instrument.recent_highs, high), (instrument.negated_lows, -low):
            slide_and_get_max(window, slot)  # only the slide matters here: it drops the slots that are too old
            add_to_window(window, slot, extreme)


def forget_moves(instrument: InstrumentState) -> None:
    """Clear the recent highs and lows of the fast-move breaker, so that it starts again from the next price."""
    instrument.recent_highs = []
    instrument.negated_lows = []


def rescale_recent_prices(instrument: InstrumentState, factor: float) -> None:
    """Adjust the fast-move breaker's recent prices for a split or a dividend, so that it does not see a crash."""
    for window in instrument.recent_highs, instrument.negated_lows:
        window[:] = [(slot, price * factor) for slot, price in window]
