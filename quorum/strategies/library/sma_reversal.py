"""Reverse at every cross of two simple moving averages."""

from quorum import rule
from quorum.indicators import crosses, sma


@rule
def sma_reversal(bar, last, cross=crosses(sma(10), sma(20))):
    return cross or last
