"""Finds the rows that may affect a working order at a simulated venue."""

from math import inf
from typing import NamedTuple

import numpy as np

from quorum.market.frame import BAR, QUOTE, Floats, Frame, Ints

FIRST_ROWS = 256
"""Rows that are compared at first. Each further look takes four times as many, so an early touch stays cheap."""


class Bounds(NamedTuple):
    """The nearest prices, above and below the market, at which any of an instrument's open orders could fill."""

    buy_below: float
    sell_below: float
    buy_above: float
    sell_above: float


UNBOUNDED = Bounds(-inf, -inf, inf, inf)


Limits = tuple[int, int, float, float]
"""For one instrument: the times from which a tick and after which a bar may affect an order, and the prices at or below
and at or above which any row may. It is a plain tuple, because those unpack fastest."""


class Watch(NamedTuple):
    """The prices and times at which simulated orders could fill, so that other data can be skipped.

    It is unused live.
    """

    wake_at: Ints
    """int64[instruments]: time from which every row matters to the venue; NEVER if there is none."""
    bounds: Floats
    """float64[instruments, 4]: see Bounds; infinite if no price matters."""
    trails_at: Ints
    """int64[instruments]: time from which every bar matters, because a stop trails inside it; else NEVER."""
    limits: list[Limits]
    """The same for each instrument, in the form that a loop over rows needs."""


def first_touch(watch: Watch, frame: Frame, lo: int, hi: int) -> int:
    """Return the index of the first row in [lo, hi) that may affect a working order, or `hi`.

    False positives are possible, false negatives are not.
    """
    count = FIRST_ROWS
    while lo < hi:
        rows = slice(lo, min(lo + count, hi))
        kind = frame.kind[rows]
        instrument = frame.instrument[rows]
        first, second, third = frame.values[rows, :3].T
        is_bar = kind == BAR

        # The first value is a bid, a trade's price or an open. Only a quote has another price for a buy.
        ask = np.where(kind == QUOTE, second, first)
        buy_below, sell_below, buy_above, sell_above = watch.bounds.take(instrument, axis=0).T
        last_at = frame.occurred_at[rows] - is_bar  # a bar's last price comes just before its end
        touches = last_at >= watch.wake_at.take(instrument)
        touches |= (ask <= buy_below) | (first <= sell_below) | (ask >= buy_above) | (first >= sell_above)
        if is_bar.any():  # so far, only its open was compared
            low = third
            high = second
            touches |= is_bar & (frame.occurred_at[rows] > watch.trails_at.take(instrument))
            touches |= is_bar & ((low <= buy_below) | (low <= sell_below) | (high >= buy_above) | (high >= sell_above))

        row = int(touches.argmax())
        if touches[row]:
            return lo + row
        lo = rows.stop
        count = 4 * count
    return hi
