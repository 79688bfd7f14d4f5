"""Buy an eighth when oversold, double it at each of three safety orders, and sell just above the average price."""

from typing import NamedTuple

from quorum import FLAT, Want, rule
from quorum.indicators import position, rsi


class Deal(NamedTuple):
    start: float = 0.0


@rule
def dca(bar, last, deal=Deal(), held=position, strength=rsi(14), step=0.02, gain=0.015, loss=0.15):
    if not held.side and strength >= 30:
        return FLAT
    start, average, size = (deal.start, held.entry, held.fraction) if held.side else (bar.close, bar.close, 1 / 8)
    start = start or average  # a vote may have opened the position
    safety = [Want(2**k / 8, limit=start * (1 - k * step)) for k in (1, 2, 3) if 2**k / 8 > size]
    return [Want(size, stop=start * (1 - loss), take_profit=average * (1 + gain)), *safety], Deal(start)
