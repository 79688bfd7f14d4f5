"""Finds the rows that may affect a working order at a simulated venue."""

from __future__ import annotations

from quorum.agents.common.frame import BAR, QUOTE, Floats, Ints
from quorum.agents.common.kernels import in_place, inlined
from quorum.agents.scan.layout import Bounds, bounds_of


@inlined
def touches(kind: int, occurred_at: int, values: Floats, i: int, wake_at: int, bounds: Bounds) -> bool:
    """Return whether an event may affect a working order. False positives are possible, false negatives are not."""
    at = occurred_at
    if kind == BAR:
        at = occurred_at - 1
        buy_low = sell_low = values[i, 2]
        buy_high = sell_high = values[i, 1]
    elif kind == QUOTE:
        sell_low = sell_high = values[i, 0]
        buy_low = buy_high = values[i, 1]
    else:
        buy_low = sell_low = buy_high = sell_high = values[i, 0]
    return (
        at >= wake_at
        or buy_low <= bounds.buy_below
        or sell_low <= bounds.sell_below
        or buy_high >= bounds.buy_above
        or sell_high >= bounds.sell_above
    )


@in_place
def first_touch(
    kind: Ints,
    instrument: Ints,
    occurred_at: Ints,
    values: Floats,
    wake_at: Ints,
    bounds: Floats,
    lo: int,
    hi: int,
) -> int:
    """Return the index of the first row in [lo, hi) that may affect a working order, or `hi`."""
    for i in range(lo, hi):
        k = instrument[i]
        if touches(kind[i], occurred_at[i], values, i, wake_at[k], bounds_of(bounds, k)):
            return i
    return hi
