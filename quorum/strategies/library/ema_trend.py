"""Follow the cross of two exponential moving averages."""

from quorum import LONG, SHORT, Bar, rule
from quorum.indicators import ema


@rule
def ema_trend(bar: Bar, last: float, fast: float = ema(12), slow: float = ema(26)) -> float:
    """Be long while the fast average is above the slow one, and short while it is below."""
    if fast > slow:
        return LONG
    return SHORT if fast < slow else last
