"""Tells whether a moment's bars have all arrived.

An archive's bar comes exactly at its end, before the clock tick of that time. A live one comes a little after it. To
decide as its backtest does, a live book waits for it: for a tenth of a bar, and at most a minute.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.bars import grace_ns
from quorum.agents.common.frame import BAR
from quorum.agents.desk import Desk, Holding
from quorum.schemas.base import NS_PER_S


def is_bar_due(desk: Desk, holding: Holding) -> bool:
    """Return whether a bar has just ended and is still missing. One that is built from ticks needs the next tick."""
    market, now, calendar = holding.market, desk.now, holding.calendar
    if not market.row or (market.row[0] == BAR and not market.bar_delay):
        return False
    bar_ns, grace = desk.bar_s * NS_PER_S, grace_ns(desk.bar_s)
    start = (market.forming.start if market.forming else market.closed_until) * NS_PER_S
    end = now - (now - start) % bar_ns
    if start < end and now - end < grace and holding.clock.age(end - bar_ns, end) > 0:
        return True
    return bool(market.bar_delay and calendar and market.priced_at < calendar.next_close(now - grace) <= now)


def are_bars_due(desk: Desk, instruments: Iterable[str]) -> bool:
    """Return whether a live feed owes a bar of one of these instruments: by the clock, or because another has come.

    Nobody waits for a feed that has missed the bar before, too, or whose last bar has only just ended. But right after
    a downtime, every feed gets the time to fetch what it has missed.
    """
    ended_at, observed_at = desk.live_bar
    if not ended_at:
        return False
    bar_ns, has_just_come = desk.bar_s * NS_PER_S, desk.now - observed_at < grace_ns(desk.bar_s)
    back_at = desk.breakers.catching_up_until
    is_just_back = 0 <= desk.now - back_at < grace_ns(desk.bar_s)
    for holding in map(desk.holdings.__getitem__, instruments):
        market, age = holding.market, holding.clock.age
        if is_just_back and market.closed_until and age(market.closed_until * NS_PER_S, back_at) >= bar_ns:
            return True
        is_alive = market.bar_delay and age(market.priced_at, desk.now) < 2 * bar_ns
        if not is_alive or desk.now - market.priced_at < grace_ns(_length_ns(holding) // NS_PER_S):
            continue
        if is_bar_due(desk, holding) or (has_just_come and age(market.priced_at, ended_at) > 0):
            return True
    return False


def are_fills_due(desk: Desk) -> bool:
    """Return whether a live bar has just come that will fill a market order on one of several positions.

    A paper fill follows the bar that shows it. Until then, equity has only one leg of a new hedge.
    """
    ended_at, observed_at = desk.live_bar
    if not ended_at or len(desk.active) <= 1:
        return False
    for holding in map(desk.holdings.__getitem__, desk.active):
        length_ns, orders = _length_ns(holding), holding.orders.working.values()
        ages = (holding.clock.age(x.placed_at, ended_at) for x in orders if not (x.terms.limit or x.terms.trigger))
        if any(0 < age <= length_ns for age in ages) and desk.now - observed_at < grace_ns(length_ns // NS_PER_S):
            return True
    return False


def _length_ns(holding: Holding) -> int:
    """Return the length of the bar that gave an instrument's last price; 0 if that was a tick."""
    row = holding.market.row
    return int(row[5][-1]) if row and row[0] == BAR else 0
