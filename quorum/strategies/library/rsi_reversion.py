"""Buy what fell too far, and leave once it has recovered."""

from quorum import FLAT, LONG, Bar, rule
from quorum.indicators import rsi


@rule
def rsi_reversion(bar: Bar, last: float, strength: float = rsi(14), buy: float = 30.0, leave: float = 55.0) -> float:
    """Go long below `buy`, and flat above `leave`."""
    if strength < buy:
        return LONG
    return FLAT if strength > leave else last
