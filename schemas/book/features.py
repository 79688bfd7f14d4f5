"""How a book builds its bars and indicators."""

from quorum.schemas.book.settings import (
    Count,
    Seconds,
    Section,
    Share,
)
from quorum.schemas.zones import DAY_S

_HOUR_S = 3_600


class FeatureSettings(Section, frozen=True, kw_only=True):
    """The length of the book's bars, and the periods of its built-in indicators."""

    bar_s: Seconds = 60
    """Length of a bar, in seconds. Bars of this length are built from trades if the feed has none."""
    ema_fast: Count = 20
    """Period of the fast exponential moving average (EMA), in bars. The default rule is long while the fast EMA is
    above the slow EMA."""
    ema_slow: Count = 50
    """Period of the slow exponential moving average, in bars. It is also the warm-up: voters are first asked, and the
    default rule first trades, after this many bars."""
    rsi: Count = 14
    """Period of the relative strength index, in bars."""
    atr: Count = 14
    """Period of the average true range (ATR), in bars. Stop-losses and take-profits are measured in multiples of it."""
    volatility_decay: Share = 0.94
    """Decay factor per bar of the exponentially weighted variance of returns. With 0.94, the newest squared return has
    a weight of 6 %."""


def starter_averages(bar_s: int) -> tuple[int, int]:
    """Return the periods of the fast and the slow average that `quorum new` writes for bars of this length."""
    if bar_s < _HOUR_S:
        return 60, 240
    return (24, 96) if bar_s < DAY_S else (10, 50)
