"""The highest value of a rolling window, kept as a monotonic queue.

Time counts in slots of a sixtieth of the window. So a window reaches back its full length and at most a sixtieth more,
and it stays small however many ticks arrive. For the lowest value, keep the negated ones.
"""

from math import inf

from quorum.agents.state.breakers import RollingMax

SLOTS = 60


def add_to_window(peaks: RollingMax, slot: int, value: float) -> None:
    """Add a value to a rolling maximum. A value with an older time slot than the last is put into the newest slot."""
    if peaks and peaks[-1][0] > slot:
        slot = peaks[-1][0]
    # An older value that is no higher can never be the maximum again. Each slot keeps only its highest.
    while peaks and peaks[-1][1] <= value:
        peaks.pop()
    if not peaks or peaks[-1][0] < slot:
        peaks.append((slot, value))


def has_as_high(peaks: RollingMax, slot: int, value: float) -> bool:
    """Return whether adding a value would leave a rolling maximum unchanged, because its time slot has one as high."""
    return bool(peaks) and peaks[-1][0] == slot and peaks[-1][1] >= value


def window_max(peaks: RollingMax, slot: int) -> float:
    """Return the maximum of the rolling window that ends at time slot `slot`, and drop older values."""
    while peaks and peaks[0][0] < slot - SLOTS:
        del peaks[0]
    return peaks[0][1] if peaks else -inf


def fall_pct(value: float, mark: float) -> float:
    """Return how far `value` is below the reference level `mark`, in percent of `mark`; 0 if `mark` is not positive."""
    return 100.0 * (mark - value) / mark if mark > 0.0 else 0.0
