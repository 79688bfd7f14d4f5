"""How long a live book waits for a bar."""

from msgspec import Struct

from quorum.schemas.base import NS_PER_S

LATE_BAR_S = 60
"""Delay from which a bar is late, and opens no position. Trades take over from a feed of bars once two bars are missing
and this time has passed, so exits keep working."""
LATE_BARS = 2
"""Age, in bars, up to which the answer to a bar is fresh. Another program's older answer can only reduce."""
BAR_POLL_NS = NS_PER_S
"""Interval at which a timer that waits for a bar looks again."""


def grace_ns(bar_s: int) -> int:
    """Return how long to wait for a live bar after its end, in ns: a tenth of its length, and at most 60 seconds.

    In a backtest, a bar comes before any timer at its end time. Waiting gives live trading the same order.
    """
    return min(bar_s // 10, LATE_BAR_S) * NS_PER_S


class Candle(Struct, gc=False):
    """A bar, or the part of one that is known so far. Its times are in s."""

    start: int
    end: int
    open: float
    high: float
    low: float
    close: float
    volume: float

    def of_shares(self, n: float) -> Candle:
        """Return this bar adjusted for a split: prices times `n`, and volume divided by `n`."""
        return Candle(self.start, self.end, self.open * n, self.high * n, self.low * n, self.close * n, self.volume / n)
