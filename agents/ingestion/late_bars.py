"""Tells whether all bars that end at the same time have arrived.

In a backtest, a bar arrives exactly at its end. A live bar arrives a little later. To decide as its backtest does, a
live book waits for the bar: for a tenth of its length, and at most a minute.
"""

from collections.abc import Iterable

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.market.bars import grace_ns
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S


def is_bar_due(instrument: InstrumentState, bar_s: int, now: int) -> bool:
    """Return whether an instrument's bar has just ended but not yet arrived, so that a decision should wait for it.

    A bar that is built from ticks arrives with the first tick after its end.
    """
    market = instrument.market
    if not market.row:  # no market data has arrived yet
        return False

    # In a backtest, a bar arrives exactly at its end, so there is nothing to wait for.
    last_kind, _, _, _, _, _, _ = market.row
    sends_live_bars = market.bar_delay != 0  # only a live bar is observed after its end
    if last_kind == BAR and not sends_live_bars:
        return False

    bar_ns = bar_s * NS_PER_S
    max_wait_ns = grace_ns(bar_s)

    # Bars follow one another from the start of the first one that has not closed. Find the last that has ended by now.
    unclosed_bar_start = (market.forming.start if market.forming else market.closed_until) * NS_PER_S
    ns_since_bar_end = (now - unclosed_bar_start) % bar_ns
    last_bar_end = now - ns_since_bar_end

    # That bar is due if it is still missing, its wait is not over, and the market was open during it.
    is_missing = unclosed_bar_start < last_bar_end
    if is_missing and ns_since_bar_end < max_wait_ns:
        trading_ns_in_bar = instrument.clock.age(last_bar_end - bar_ns, last_bar_end)
        if trading_ns_in_bar > 0:
            return True

    # The close of a trading day ends a live feed's bar too, even before its full length.
    calendar = instrument.calendar
    if not sends_live_bars or not calendar:
        return False
    session_close = calendar.next_close(now - max_wait_ns)
    return bool(market.priced_at < session_close <= now)


def are_bars_due(desk: Desk, instrument_names: Iterable[str]) -> bool:
    """Return whether a decision should wait for a live bar of any of these instruments.

    In a backtest, all bars that end together arrive together. Live bars come one by one, a little after their end. The
    book waits for them briefly, so that it decides on the same data as its backtest.
    """
    return _first_with_due_bar(desk, instrument_names) is not None


def is_any_bar_due(desk: Desk) -> bool:
    """Return whether a decision should wait for a live bar of any of the book's instruments."""
    # Each arriving bar asks this. The search resumes where it last ended, or it would pass all earlier bars each time.
    start = desk.last_awaited_index
    instrument = _first_with_due_bar(desk, desk.instrument_ids[start:] + desk.instrument_ids[:start])
    if instrument is None:
        return False
    desk.last_awaited_index = instrument.index
    return True


def _first_with_due_bar(desk: Desk, instrument_names: Iterable[str]) -> InstrumentState | None:
    """Return the first of these instruments whose live bar a decision should wait for, if there is one."""
    # This is the newest live bar of any instrument. A book that has had none never waits.
    newest_bar_end, newest_bar_arrival = desk.live_bar
    if newest_bar_end == 0:
        return None

    bar_ns = desk.bar_s * NS_PER_S
    max_wait_ns = grace_ns(desk.bar_s)
    has_other_bar_just_arrived = desk.now - newest_bar_arrival < max_wait_ns
    caught_up_at = desk.breakers.catching_up_until
    is_just_after_downtime = 0 <= desk.now - caught_up_at < max_wait_ns

    for name in instrument_names:
        instrument = desk.instruments[name]
        market = instrument.market
        trading_ns_between = instrument.clock.age

        # Every feed gets time to deliver the bars that ended during a downtime.
        last_closed_bar_end_s = market.closed_until  # 0 before the first bar
        may_be_catching_up = is_just_after_downtime and last_closed_bar_end_s != 0
        if may_be_catching_up and trading_ns_between(last_closed_bar_end_s * NS_PER_S, caught_up_at) >= bar_ns:
            return instrument

        # Only a feed of live bars is awaited. One that also missed the previous bar must not delay every decision.
        sends_live_bars = market.bar_delay != 0  # only a live bar is observed after its end
        if not sends_live_bars or trading_ns_between(market.priced_at, desk.now) >= 2 * bar_ns:
            continue

        # A price that is still within the wait for its bar is the one that the decision needs.
        has_just_delivered = desk.now - market.priced_at < grace_ns(_last_bar_length_ns(instrument) // NS_PER_S)
        if has_just_delivered:
            continue

        # Its bar has just ended, or another instrument's bar has just arrived and is newer than its last price.
        if is_bar_due(instrument, desk.bar_s, desk.now):
            return instrument
        if has_other_bar_just_arrived and trading_ns_between(market.priced_at, newest_bar_end) > 0:
            return instrument
    return None


def are_fills_due(desk: Desk) -> bool:
    """Return whether a paper fill is about to follow the newest live bar, in a book with several positions.

    Until that fill arrives, equity may include only one side of a new hedge, and should not be checked for losses.
    """
    bar_end, bar_arrival = desk.live_bar
    has_had_live_bar = bar_end != 0
    has_several_instruments = len(desk.active_instruments) > 1  # those with a position or an entry
    if not (has_had_live_bar and has_several_instruments):
        return False

    # The simulated exchange fills a market order on the bar during which it was placed. That fill is awaited only for
    # the bar's grace period.
    for name in desk.active_instruments:
        instrument = desk.instruments[name]
        bar_ns = _last_bar_length_ns(instrument)
        has_market_order_from_that_bar = any(
            0 < instrument.clock.age(order.placed_at, bar_end) <= bar_ns  # in trading time
            for order in instrument.orders.working.values()
            if not (order.params.limit or order.params.trigger)
        )
        if has_market_order_from_that_bar and desk.now - bar_arrival < grace_ns(bar_ns // NS_PER_S):
            return True
    return False


def _last_bar_length_ns(instrument: InstrumentState) -> int:
    """Return the length of the bar that gave an instrument's last price; 0 if that was a tick, or there is none."""
    last_row = instrument.market.row
    if not last_row:
        return 0
    kind, _, _, _, _, values, _ = last_row
    if kind != BAR:
        return 0
    _open, _high, _low, _close, _volume, length_ns = values
    return int(length_ns)
