"""Be long while a fast exponential average is above a slow one, and short while it is below. This is the default.

A book that names this rule may also set the periods with `features.ema_fast` and `features.ema_slow`.
"""

from quorum import LONG, SHORT, rule
from quorum.indicators import adjusted_close, ema


@rule
def ema_cross(bar, last, fast=ema(20, adjusted_close), slow=ema(50, adjusted_close)):  # a dividend is no fall
    if fast > slow:
        return LONG
    return SHORT if fast < slow else last
