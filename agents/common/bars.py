"""Builds bars of the book's length from market events. The book's indicators and a rule's both get their bars here.

Bars come from the best source so far: bars of that length, trades, the midpoints of quotes, or shorter bars. A bar
closes at the event that proves it complete, never earlier.
"""

from __future__ import annotations

from typing import NamedTuple

from quorum.agents.common.frame import BAR, TRADE, Floats, Ints
from quorum.agents.common.kernels import inlined
from quorum.agents.common.periods import date_of, period_of, start_of
from quorum.schemas.base import NS_PER_S

FROM_SHORTER_BARS, FROM_QUOTES, FROM_TRADES, FROM_BARS = 0.5, 1.0, 2.0, 3.0
"""Sources of bars, worst first."""
LATE_BAR_S = 60
"""Delay from which a bar is late, and opens no position. Trades take over from a feed of bars once two bars are missing
and this time has passed, so exits keep working."""
BAR_POLL_NS = NS_PER_S
"""Interval at which a timer that waits for a bar looks again."""


class Forming(NamedTuple):
    """An instrument's latest bar, and where its bars come from. All fields are 0 before the first event."""

    open: float
    high: float
    low: float
    close: float
    volume: float
    time: float
    """When the bar opened, in s."""
    is_open: float
    done_until: float
    """Time in s up to which bars, or their parts, have been counted."""
    feed: float


@inlined
def forming_of(r: Floats) -> Forming:
    """Read a forming bar from the start of an array."""
    return Forming(r[0], r[1], r[2], r[3], r[4], r[5], r[6], r[7], r[8])


@inlined
def store_forming(r: Floats, g: Forming) -> None:
    """Write a forming bar to the start of an array."""
    r[0], r[1], r[2], r[3], r[4], r[5], r[6], r[7], r[8] = g


@inlined
def price_of(kind: int, values: Floats, i: int) -> float:
    """Return a bar's close, a trade's price, or the midpoint of a quote."""
    if kind == BAR:
        return float(values[i, 3])
    return float(values[i, 0] if kind == TRADE else 0.5 * (values[i, 0] + values[i, 1]))


@inlined
def build_bar(
    g: Forming, kind: int, number: int, occurred_at: int, values: Floats, i: int, bar_s: int, sessions: Ints
) -> tuple[Forming, bool, bool]:
    """Add the market event whose values are in row `i`. `sessions` are the instrument's; see `Periods`.

    Returns the latest bar, whether the event closes the bar `g` by starting a later one, and whether it closes the
    latest bar.
    """
    if kind == BAR:
        if values[i, 5] == bar_s * NS_PER_S:
            latest, is_new = add_full_bar(g, date_of(sessions, number // NS_PER_S, bar_s), values, i, bar_s)
            return latest, False, is_new
        return _add_part(g, number // NS_PER_S, int(values[i, 5]) // NS_PER_S, values, i, bar_s, sessions)
    price = price_of(kind, values, i)
    feed, volume = (FROM_TRADES, values[i, 1]) if kind == TRADE else (FROM_QUOTES, 0.0)
    is_open = feed == g.feed and g.is_open != 0.0
    if len(sessions):  # a tick counts as if it had occurred when its period began
        occurred_at = period_of(sessions, occurred_at // NS_PER_S, 1, bar_s)[0] * NS_PER_S
        if not occurred_at:
            return g, False, False
    if is_open and occurred_at < (int(g.time) + bar_s) * NS_PER_S:
        high, low = max(g.high, price), min(g.low, price)
        return Forming(g.open, high, low, price, g.volume + volume, g.time, 1.0, g.done_until, feed), False, False
    at = occurred_at // NS_PER_S
    if feed < g.feed and not (feed == FROM_TRADES and at >= g.done_until + 2 * bar_s + LATE_BAR_S):
        return g, False, False
    done_until = g.time + bar_s if is_open else g.done_until
    start = at if len(sessions) else start_of(at, bar_s)
    return Forming(price, price, price, price, volume, float(start), 1.0, done_until, feed), is_open, False


@inlined
def add_full_bar(g: Forming, at: int, values: Floats, i: int, bar_s: int) -> tuple[Forming, bool]:
    """Add a bar of the book's length that opened at `at`. Return the latest bar, and whether this one was new."""
    end, v = float(at + bar_s), values
    if end > g.done_until:
        return Forming(v[i, 0], v[i, 1], v[i, 2], v[i, 3], v[i, 4], float(at), 0.0, end, FROM_BARS), True
    if end == g.done_until:  # ticks or parts may have just built it, and the next will come from this feed
        return Forming(g.open, g.high, g.low, g.close, g.volume, g.time, 0.0, end, FROM_BARS), False
    return g, False


@inlined
def _add_part(
    g: Forming, at: int, length_s: int, values: Floats, i: int, bar_s: int, sessions: Ints
) -> tuple[Forming, bool, bool]:
    """Add a bar of another length. Ignore it if it is repeated, late, in no session, or no whole part of a bar.

    While bars of the book's length arrive, parts only stand by: they close a bar if the next one begins without it.
    """
    first, high, low, close, volume = values[i, 0], values[i, 1], values[i, 2], values[i, 3], values[i, 4]
    end = float(at + length_s)
    start, period_end = period_of(sessions, at, length_s, bar_s)
    if FROM_SHORTER_BARS < g.feed < FROM_BARS or bar_s % length_s or at < g.done_until or not period_end:
        return g, False, False
    begins_full_bar = (at == start or len(sessions) > 0) and (start - int(g.done_until)) % bar_s == 0
    if g.feed == FROM_BARS and not g.is_open and not begins_full_bar:
        return g, False, False
    is_later, is_last = g.is_open != 0.0 and start > g.time, end >= period_end
    if g.is_open and not is_later:
        first, high, low, volume = g.open, max(g.high, high), min(g.low, low), g.volume + volume
    if g.feed == FROM_BARS and not is_later:
        return Forming(first, high, low, close, volume, float(start), 1.0, g.done_until, FROM_BARS), False, False
    latest = Forming(first, high, low, close, volume, float(start), 0.0 if is_last else 1.0, end, FROM_SHORTER_BARS)
    return latest, is_later, is_last


@inlined
def routing_deadline(observed_at: int) -> int:
    """Return until when a routed symbol's other bars are awaited: a whole second, at least 1 s later, in ns."""
    rounded_up_s = (observed_at + NS_PER_S - 1) // NS_PER_S
    return (rounded_up_s + 1) * NS_PER_S


def grace_ns(bar_s: int) -> int:
    """Return for how long a bar and a timer count as simultaneous: a tenth of a bar in whole seconds, at most 60.

    In a replay, a bar precedes the clock tick of its end. Live, it arrives a little after it.
    """
    return min(bar_s // 10, LATE_BAR_S) * NS_PER_S
