"""What each market event measures for the breakers: the move over minutes, the spread, and the loss over 24 hours.

A rolling window is a ring of slots, each with the high and the low of a sixtieth of its length. It therefore reaches
back its full length, and at most a sixtieth more.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from quorum.agents.frame import BAR, QUOTE, Columns, Floats, Ints
from quorum.agents.rules.kernels import inlined, kernel
from quorum.agents.rules.limits import equity_with, fall_pct, is_later, is_whole
from quorum.schemas.base import NS_PER_DAY

PARTS = 60
RING = 3 * (PARTS + 1)
"""Length of a ring. A slot has its number since 1970, its high and its low."""
MOVE, SPREAD, LOSS = range(3)
"""Columns of what is kept per breaker. The loss is the whole book's, and uses the first row."""


class Windows(NamedTuple):
    """The arrays of `MarketState`."""

    moves: Floats
    prices: Floats
    seen: Ints
    equities: Floats
    equity: Floats


class Breaches(NamedTuple):
    """Limits, and the last breach of each. All but `limits` have a row per instrument."""

    limits: Floats
    is_open: Ints
    at: Ints
    """0 if there was none."""
    values: Floats


@kernel
def remember(ring: Floats, slot: int, high: float, low: float) -> None:
    """Add a high and a low to a slot, unless the ring has moved past it."""
    j = 3 * (slot % (PARTS + 1))
    if ring[j] < slot:
        ring[j], ring[j + 1], ring[j + 2] = slot, high, low
    elif ring[j] == slot:
        ring[j + 1], ring[j + 2] = max(ring[j + 1], high), min(ring[j + 2], low)


@kernel
def extremes(ring: Floats, slot: int, value: float) -> tuple[float, float]:
    """Return the highest and the lowest of `value` and the window that ends with `slot`."""
    high = low = value
    for j in range(0, RING, 3):
        if slot - PARTS <= ring[j] <= slot:
            high, low = max(high, ring[j + 1]), min(low, ring[j + 2])
    return high, low


@kernel
def move_pct(ring: Floats, began: int, ended: int, prices: tuple[float, float, float, float]) -> float:
    """Add a bar, given by its slots, and return the largest fall or rise within the window that ends in this bar.

    A tick is a bar with one price. A bar does not say whether its high or its low came first, so its range counts as
    a fall, which is the smaller percentage.
    """
    first, high, low, close = prices
    highest, lowest = extremes(ring, ended, first)
    remember(ring, began, high, low)
    remember(ring, ended, close, close)
    return max(fall_pct(low, max(highest, high)), -fall_pct(high, lowest), -fall_pct(close, low))


@kernel
def loss_pct(ring: Floats, last: Floats, now: int, equity: float) -> float:
    """Add the book's equity, and return how far it is below the highest of the last 24 hours."""
    slot = now // (NS_PER_DAY // PARTS)
    remember(ring, slot, max(equity, last[0]), equity)  # the last equity held until now, even over a weekend
    last[0] = equity
    return fall_pct(equity, extremes(ring, slot, equity)[0])


@inlined
def is_new_breach(breaches: Breaches, k: int, column: int, now: int, value: float) -> bool:
    """Record a value if it is beyond its limit, and return whether that trips a breaker."""
    if value <= breaches.limits[column]:
        return False
    breaches.at[k, column], breaches.values[k, column] = now, value
    return not breaches.is_open[k, column]


@kernel
def measure(
    frame: Columns, lo: int, hi: int, windows: Windows, slot_ns: int, exposures: Floats, cash: float, found: Breaches
) -> int:
    """Apply rows up to and including the first that trips a breaker. Return its index, or `hi` if none does."""
    kind, instrument, _, occurred_at, observed_at, values = frame
    moves, prices, seen, equities, last = windows
    for i in range(lo, hi):
        k, now, trips = instrument[i], observed_at[i], False
        began = ended = min(occurred_at[i], now)  # a time in the future would block its slot
        price = 0.5 * (values[i, 0] + values[i, 1]) if kind[i] == QUOTE else values[i, 0]
        bar = price, price, price, price
        if kind[i] == BAR:
            began, bar = ended - int(values[i, 5]), (price, values[i, 1], values[i, 2], values[i, 3])
            price = values[i, 3] if ended >= seen[k, 1] else prices[k]
        elif kind[i] == QUOTE:
            trips = is_new_breach(found, k, SPREAD, now, 10_000.0 * (values[i, 1] - values[i, 0]) / price)
        if found.limits[MOVE] < inf:
            trips |= is_new_breach(found, k, MOVE, now, move_pct(moves[k], began // slot_ns, ended // slot_ns, bar))
        whole = is_whole(k, now, seen, exposures)
        if found.limits[LOSS] < inf and (whole or is_later(now, seen, seen[k, 0])):
            equity = equity_with(k, price if whole else prices[k], prices, exposures, cash)
            trips |= is_new_breach(found, 0, LOSS, now, loss_pct(equities, last, now, equity))
        prices[k], seen[k, 0], seen[k, 1] = price, now, max(ended, seen[k, 1])
        if trips:
            return i
    return hi
