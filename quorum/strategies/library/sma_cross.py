"""Buy when a fast simple moving average crosses above a slow one, and sell when it crosses back."""

from quorum import FLAT, LONG, rule
from quorum.indicators import crosses, sma


@rule
def sma_cross(bar, last, cross=crosses(sma(10), sma(30))):
    if cross > 0:
        return LONG
    return FLAT if cross < 0 else last
