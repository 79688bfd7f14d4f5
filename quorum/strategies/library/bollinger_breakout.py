"""Follow a close outside the Bollinger bands, until the price returns to their middle."""

from typing import Any

from quorum import FLAT, LONG, SHORT, Bar, Want, rule
from quorum.indicators import bollinger


@rule
def bollinger_breakout(bar: Bar, last: float, bands: Any = bollinger(20, 2.0)) -> float | Want:
    """Go long above the upper band, and short below the lower one."""
    if bar.close > bands.upper:
        return Want(LONG, reason="closed above the upper band")
    if bar.close < bands.lower:
        return Want(SHORT, reason="closed below the lower band")
    if last * (bar.close - bands.middle) < 0:
        return Want(FLAT, reason="closed past the middle band")
    return last
