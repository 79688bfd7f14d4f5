"""Buy an oversold close below the Bollinger bands, and sell when the RSI is overbought."""

from math import sqrt

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import bollinger, position, rsi, typical_price

BANDS = bollinger(20, 2 * sqrt(20 / 19), typical_price())  # two standard deviations of a sample


@rule(reenter=True)
def bollinger_rsi(bar, last, held=position, bands=BANDS, strength=rsi(14), buy=30.0, leave=70.0):
    if held.side:
        return FLAT if strength > leave else last
    return Want(LONG, stop_pct=25, take_profit_pct=10) if strength < buy and bar.close < bands.lower else FLAT
