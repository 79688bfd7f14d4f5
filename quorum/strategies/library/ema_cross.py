"""Be long while a fast exponential average is above a slow one, and short while it is below. This is the default."""

from quorum import LONG, SHORT, rule
from quorum.indicators import ema


@rule(reenter=False)
def ema_cross(bar, last, fast=ema(12), slow=ema(26)):
    if fast > slow:
        return LONG
    return SHORT if fast < slow else last
