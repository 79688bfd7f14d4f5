"""Enter on a stop at a 20-bar extreme, add a quarter every half ATR, and leave 2 ATRs back or at a 10-bar extreme."""

from quorum import Want, rule
from quorum.indicators import atr, highest, lowest, position


@rule
def turtle(bar, last, held=position, n=atr(20), top=highest(20), bottom=lowest(20), high=highest(10), low=lowest(10)):
    if not held.side:
        return [Want(0.25, trigger=top, stop=top - 2 * n), Want(-0.25, trigger=bottom, stop=bottom + 2 * n)]
    newest = held.entry + held.side * held.adds * n / 4  # the last of entries that are half an ATR apart
    stop = max(newest - 2 * n, low) if held.side > 0 else min(newest + 2 * n, high)
    keep = Want(held.side * held.fraction, stop=stop)
    if held.fraction > 0.75:
        return keep
    return [keep, Want(held.side * (held.fraction + 0.25), trigger=newest + held.side * n / 2)]
