"""Trade when the MACD line crosses its signal line."""

from quorum import LONG, SHORT, Bar, rule
from quorum.indicators import macd


@rule
def macd_cross(bar: Bar, last: float, histogram: float = macd(12, 26, 9).histogram) -> float:
    """Be long while the line is above its signal, and short while it is below."""
    if histogram > 0:
        return LONG
    return SHORT if histogram < 0 else last
