"""Finds the rows that may affect a working order at a simulated venue."""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from quorum.agents.common.frame import BAR, QUOTE, Floats, Ints
from quorum.agents.common.kernels import in_place, inlined


class Bounds(NamedTuple):
    """Prices at which a working order may trade, once the buyer's (seller's) price reaches or passes them."""

    buy_below: float
    sell_below: float
    buy_above: float
    sell_above: float


UNBOUNDED = Bounds(-inf, -inf, inf, inf)


class Watch(NamedTuple):
    """What a simulated venue waits for. A live desk's venue is external, and nothing is watched for it."""

    wake_at: Ints
    """int64[instruments]: time from which every row matters to the venue; NEVER if there is none."""
    bounds: Floats
    """float64[instruments, 4]: see Bounds; infinite if no price matters."""


@inlined
def bounds_of(bounds: Floats, k: int) -> Bounds:
    """Read an instrument's bounds."""
    return Bounds(bounds[k, 0], bounds[k, 1], bounds[k, 2], bounds[k, 3])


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
