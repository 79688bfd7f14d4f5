"""Hold the position that another program has computed."""

from quorum import Bar, rule
from quorum.indicators import series


@rule
def follow_signal(bar: Bar, last: float, signal: float = series("signal", default=0.0)) -> float:
    """Return the series `signal`, from -1 to 1."""
    return signal
