"""Tells whether all bars that end at the same time have arrived.

In a backtest, a bar arrives exactly at its end. A live bar arrives a little later. To decide as its backtest does, a
live book waits for the bar: for a tenth of its length, and at most a minute.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.desk import Desk, InstrumentState
from quorum.market.bars import grace_ns
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S


def is_bar_due(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's bar has just ended but not yet arrived.

    A bar built from ticks needs one more tick.
    """
    market = instrument.market
    now = desk.now
    calendar = instrument.calendar
    if not market.row or (market.row[0] == BAR and not market.bar_delay):
        return False
    bar_ns = desk.bar_s * NS_PER_S
    grace = grace_ns(desk.bar_s)
    start = (market.forming.start if market.forming else market.closed_until) * NS_PER_S
    end = now - (now - start) % bar_ns
    if start < end and now - end < grace and instrument.clock.age(end - bar_ns, end) > 0:
        return True
    return bool(market.bar_delay and calendar and market.priced_at < calendar.next_close(now - grace) <= now)


def are_bars_due(desk: Desk, instruments: Iterable[str]) -> bool:
    """Return whether to wait for a live bar of any of these instruments, because it has ended or its peers have
    arrived.

    There is no wait for a feed that also missed the previous bar, or whose last bar has only just ended. Right after a
    downtime, though, every feed gets time to catch up.
    """
    ended_at, observed_at = desk.live_bar
    if not ended_at:
        return False
    bar_ns = desk.bar_s * NS_PER_S
    has_just_come = desk.now - observed_at < grace_ns(desk.bar_s)
    back_at = desk.breakers.catching_up_until
    is_just_back = 0 <= desk.now - back_at < grace_ns(desk.bar_s)
    for instrument in map(desk.instruments.__getitem__, instruments):
        market = instrument.market
        age = instrument.clock.age
        if is_just_back and market.closed_until and age(market.closed_until * NS_PER_S, back_at) >= bar_ns:
            return True
        is_alive = market.bar_delay and age(market.priced_at, desk.now) < 2 * bar_ns
        if not is_alive or desk.now - market.priced_at < grace_ns(_length_ns(instrument) // NS_PER_S):
            continue
        if is_bar_due(desk, instrument) or (has_just_come and age(market.priced_at, ended_at) > 0):
            return True
    return False


def are_fills_due(desk: Desk) -> bool:
    """Return whether a paper fill is about to follow the latest live bar, in a book with several positions.

    Until that fill arrives, equity may include only one leg of a new hedge, and should not be checked for losses.
    """
    ended_at, observed_at = desk.live_bar
    if not ended_at or len(desk.active) <= 1:
        return False
    for instrument in map(desk.instruments.__getitem__, desk.active):
        length_ns = _length_ns(instrument)
        orders = instrument.orders.working.values()
        ages = (instrument.clock.age(x.placed_at, ended_at) for x in orders if not (x.terms.limit or x.terms.trigger))
        if any(0 < age <= length_ns for age in ages) and desk.now - observed_at < grace_ns(length_ns // NS_PER_S):
            return True
    return False


def _length_ns(instrument: InstrumentState) -> int:
    """Return the length of the bar that gave an instrument's last price; 0 if that was a tick."""
    row = instrument.market.row
    return int(row[5][-1]) if row and row[0] == BAR else 0
