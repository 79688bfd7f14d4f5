"""Turns market events into candles, for the page and the report: their prices, their intervals, and splits."""

from collections.abc import Iterable
from math import prod

import msgspec
import numpy as np

from quorum.market.frame import BAR, QUOTE, TRADE, Floats, Ints
from quorum.market.periods import FIRST_MONDAY_S, WEEK_S
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.corporate_actions import CorporateActionApplied

Curve = tuple[Ints, Floats]
"""Times in ns, ascending, and values."""
OPEN, HIGH, LOW, CLOSE, VOLUME = range(5)
"""The first index of `bars`, and of the `values` of market events. The second is the time."""
TRADE_SIZE = ASK = 1


class Candles(msgspec.Struct, frozen=True):
    """OHLCV candles as columns, without intervals that had no data."""

    time_s: list[int] = []
    close: list[float] = []
    open: list[float] = []
    high: list[float] = []
    low: list[float] = []
    volume: list[float] = []

    @classmethod
    def of(cls, time_s: Ints, bars: Floats) -> Candles:
        """Return one candle for each bar."""
        opens, highs, lows, closes, volumes = bars.tolist()
        return cls(time_s.tolist(), closes, opens, highs, lows, volumes)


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


def prices_of(kind: Ints, values: Floats) -> Floats:
    """Return each bar's close, each trade's price, and the midpoint of each quote."""
    prices: Floats = np.where(kind == BAR, values[CLOSE], values[0])
    is_quote = kind == QUOTE
    return np.where(is_quote, 0.5 * (prices + values[ASK]), prices) if is_quote.any() else prices


def as_bars(kind: Ints, values: Floats) -> Floats:
    """Return market events as bars. That of a trade or a quote has only one price, and a quote has no volume."""
    prices = np.where(kind == BAR, values[:VOLUME], prices_of(kind, values))
    return np.vstack([prices, np.where(kind == TRADE, values[TRADE_SIZE], values[VOLUME])])


def adjusted(bars: Floats, factor: Floats) -> Floats:
    """Return bars in other shares; see `Shares.factor`."""
    return np.vstack([bars[:VOLUME] * factor, bars[VOLUME] / factor])


def merged(bars: Floats, firsts: Ints) -> Floats:
    """Merge consecutive bars into longer ones, which begin at the indexes `firsts`."""
    lasts = np.append(firsts[1:], bars.shape[1]) - 1
    highs = np.maximum.reduceat(bars[HIGH], firsts)
    lows = np.minimum.reduceat(bars[LOW], firsts)
    return np.array([bars[OPEN, firsts], highs, lows, bars[CLOSE, lasts], np.add.reduceat(bars[VOLUME], firsts)])


def candle_of[T: (int, Ints)](at: T, interval_s: int) -> T:
    """Return the start, in seconds, of the candle of length `interval_s` that contains the time `at`, in ns.

    A time exactly on a boundary belongs to the candle that ends there, so that what a bar's close causes is shown on
    that bar.
    """
    origin_s = 0 if interval_s % WEEK_S else FIRST_MONDAY_S
    return (at - (1 + origin_s * NS_PER_S)) // (interval_s * NS_PER_S) * interval_s + origin_s
