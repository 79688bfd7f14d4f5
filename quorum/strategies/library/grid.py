"""Buy one part at each step below a high, and sell it one step higher. There is no stop."""

from typing import NamedTuple

from quorum import Want, rule
from quorum.indicators import position


class Anchor(NamedTuple):
    top: float = 0.0


@rule
def grid(bar, last, anchor=Anchor(), held=position, parts=4, step=0.02):
    top = anchor.top if held.side else max(anchor.top, bar.close)
    bought = round(held.fraction * parts)
    return [Want(k / parts, limit=top * (1 - k * step)) for k in range(parts + 1) if k != bought], Anchor(top)
