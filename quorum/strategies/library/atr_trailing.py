"""Buy a cross of two moving averages. From the next close on, trail a stop two average ranges below the closes."""

from typing import NamedTuple

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import crosses, position, sma, true_range


class Trail(NamedTuple):
    stop: float = 0.0


@rule(reenter=True)
def atr_trailing(bar, last, trail=Trail(), held=position, cross=crosses(sma(10), sma(25)), span=sma(100, true_range())):
    if not held.side:
        return LONG if cross > 0 else FLAT, Trail()
    stop = max(trail.stop, bar.close - 2 * span)
    return Want(LONG, stop=stop), Trail(stop)
