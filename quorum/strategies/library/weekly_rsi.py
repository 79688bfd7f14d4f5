"""Buy an orderly uptrend whose weekly RSI is above a strong daily one, and sell 2 % below the 10-day average."""

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import close, position, rsi, sign, sma

STACKED = sign(close - sma(10)) + sign(sma(10) - sma(20)) + sign(sma(20) - sma(50)) + sign(sma(50) - sma(100))


@rule(reenter=True)
def weekly_rsi(bar, last, held=position, day=rsi(31), week=rsi(11).every("1w"), stacked=STACKED, mean=sma(10)):
    if held.side:
        return FLAT if bar.close < 0.98 * mean else last
    return Want(LONG, stop=0.92 * bar.close) if week > day > 60 and stacked == 4 else FLAT
