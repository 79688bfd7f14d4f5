"""Candles, the intervals that they cover, and their prices across splits."""

from __future__ import annotations

from collections.abc import Iterable
from math import prod
from typing import TypeVar

import msgspec
import numpy as np

from quorum.market.frame import Floats, Ints
from quorum.market.periods import FIRST_MONDAY_S, WEEK_S
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.corporate_actions import CorporateActionApplied

T = TypeVar("T", int, Ints)
Curve = tuple[Ints, Floats]
"""Times in ns, ascending, and values."""


class Candles(msgspec.Struct, frozen=True):
    """OHLCV candles as columns, without intervals that had no data."""

    time_s: list[int] = []
    close: list[float] = []
    open: list[float] = []
    high: list[float] = []
    low: list[float] = []
    volume: list[float] = []


class Shares(msgspec.Struct, frozen=True):
    """Adjusts an instrument's prices for stock splits, to the shares of one day, so that a chart has no jumps."""

    splits: list[tuple[int, float]]
    """Time in ns, and new shares per old one."""
    unit: float
    """What the splits up to that day have made of one share."""

    @classmethod
    def of(cls, actions: Iterable[CorporateActionApplied], instrument: str, at: int) -> Shares:
        """Return a converter of prices to the shares that existed at a given time, allowing for splits."""
        own = (each for each in actions if each.key == instrument and each.action == "split")
        splits = [(each.observed_at, each.new_shares / each.old_shares) for each in own]
        return cls(splits, prod(ratio for since, ratio in splits if since < at))

    def factor(self, at: int | Ints) -> Floats:
        """Return the split factor by which the price at each of these times must be multiplied."""
        return np.asarray(prod(np.where(at > since, ratio, 1.0) for since, ratio in self.splits) / self.unit)


def joined(bars: Floats, time_s: Ints, factor: Floats) -> Candles:
    """Merge consecutive bars with the same `time_s` into candles, and multiply their prices by the split factor
    `factor`.
    """
    if not len(time_s):
        return Candles()
    opens, highs, lows, closes, volumes = (*(bars[:4] * factor), bars[4] / factor) if factor.ndim else bars[:5]
    firsts = np.append(0, np.flatnonzero(time_s[1:] != time_s[:-1]) + 1)
    return Candles(
        time_s=time_s[firsts].tolist(),
        open=opens[firsts].tolist(),
        high=np.maximum.reduceat(highs, firsts).tolist(),
        low=np.minimum.reduceat(lows, firsts).tolist(),
        close=closes[np.append(firsts[1:], len(time_s)) - 1].tolist(),
        volume=np.add.reduceat(volumes, firsts).tolist(),
    )


def candle_of(at: T, interval_s: int) -> T:
    """Return the start, in seconds, of the candle of length `interval_s` that contains the time `at`, in ns.

    A time exactly on a boundary belongs to the candle that ends there, so that what a bar's close causes is shown on
    that bar.
    """
    origin_s = 0 if interval_s % WEEK_S else FIRST_MONDAY_S
    return (at - (1 + origin_s * NS_PER_S)) // (interval_s * NS_PER_S) * interval_s + origin_s
