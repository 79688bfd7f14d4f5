"""The maximum of a rolling window, kept as a monotonic queue of (time slot, value).

Time counts in slots of a sixtieth of the window. So a window reaches back its full length and at most a sixtieth more,
and it stays small however many ticks arrive. For a minimum, add the negated values.
"""

from math import inf
from typing import Final

from quorum.agents.state.breakers import RollingMax

SLOTS = 60
SLOT: Final = 0
"""This and `VALUE` index an item of the queue. Items are plain tuples, because each tick may add one."""
VALUE: Final = 1


def add_to_window(window: RollingMax, slot: int, value: float) -> None:
    """Add the value of a time slot to a rolling maximum, which is a queue with falling values and rising slots."""
    # A late value counts for the newest slot, so that the queue stays in order.
    if window and window[-1][SLOT] > slot:
        slot = window[-1][SLOT]

    # An older value that is no higher can never be the maximum again.
    while window and window[-1][VALUE] <= value:
        window.pop()

    # Each slot keeps only its highest value.
    if not window or window[-1][SLOT] < slot:
        window.append((slot, value))


def is_within_slot_high(window: RollingMax, slot: int, value: float) -> bool:
    """Return whether adding a value would leave a rolling maximum unchanged, because its time slot has one as high."""
    return bool(window) and window[-1][SLOT] == slot and window[-1][VALUE] >= value


def slide_and_get_max(window: RollingMax, slot: int) -> float:
    """Slide a rolling window forward to end at the time slot `slot`, and return its maximum; -inf if it is empty."""
    while window and window[0][SLOT] < slot - SLOTS:
        del window[0]
    return window[0][VALUE] if window else -inf


def fall_pct(value: float, baseline: float) -> float:
    """Return how far `value` is below `baseline`, in percent of `baseline`; 0 if `baseline` is not positive."""
    return 100.0 * (baseline - value) / baseline if baseline > 0.0 else 0.0
