"""Trade against a false break of a range, with a stop at its extreme."""

from typing import Any

from quorum import FLAT, Bar, Want, rule
from quorum.indicators import amd


@rule(reenter=True)
def amd_reversal(bar: Bar, last: float, cycle: Any = amd()) -> float | Want:
    """Hold a position during the distribution phase."""
    if cycle.side:
        return Want(cycle.side, stop=cycle.extreme, reason="the break of the range was false")
    return FLAT
