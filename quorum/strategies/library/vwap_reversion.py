"""Trade back towards the day's volume-weighted average price."""

from quorum import FLAT, LONG, SHORT, Bar, rule
from quorum.indicators import atr, vwap


@rule
def vwap_reversion(bar: Bar, last: float, fair: float = vwap(), span: float = atr(60), enter: float = 5.0) -> float:
    """Enter `enter` ATRs away from the VWAP, and leave at it."""
    if abs(bar.close - fair) > enter * span > 0:
        return SHORT if bar.close > fair else LONG
    return FLAT if last * (bar.close - fair) >= 0 else last
