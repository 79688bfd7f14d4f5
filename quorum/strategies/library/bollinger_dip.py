"""Buy a close far below the Bollinger bands unless volume has surged, and sell at a gain of 1 % or at their middle."""

from math import sqrt

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import bollinger, ema, position, previous, sma, typical_price, volume

BANDS = bollinger(20, 2 * sqrt(20 / 19), typical_price())  # two standard deviations of a sample


@rule(reenter=True)
def bollinger_dip(bar, last, held=position, bands=BANDS, trend=ema(50), usual=previous(1, sma(30, volume)), dip=0.015):
    if held.side:
        return FLAT if bar.close > bands.middle else last
    if bar.close < min(trend, (1 - dip) * bands.lower) and bar.volume < 20 * usual:
        return Want(LONG, stop_pct=5, take_profit_pct=1)
    return FLAT
