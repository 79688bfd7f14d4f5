"""Buy once a fast EMA is a margin above a slow one, and sell when it is below."""

from quorum import FLAT, LONG, rule
from quorum.indicators import ema


@rule
def ema_margin(bar, last, fast=ema(15), slow=ema(30), margin_bps=1.5):
    if fast > slow * (1 + margin_bps / 10_000):
        return LONG
    return FLAT if fast < slow else last
