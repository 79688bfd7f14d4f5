"""Follow a break of a long channel, and leave on the opposite break of a short one."""

from typing import Any

from quorum import FLAT, LONG, SHORT, Bar, Want, rule
from quorum.indicators import donchian


@rule
def donchian_breakout(bar: Bar, last: float, enter: Any = donchian(55), leave: Any = donchian(20)) -> float | Want:
    """Trade closes outside the channels, which end at the bar before."""
    if bar.close > enter.upper:
        return Want(LONG, reason="closed above the channel")
    if bar.close < enter.lower:
        return Want(SHORT, reason="closed below the channel")
    if (last > 0 and bar.close < leave.lower) or (last < 0 and bar.close > leave.upper):
        return Want(FLAT, reason="closed beyond the exit channel")
    return last
