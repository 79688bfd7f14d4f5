"""Slows a replay down to a multiple of real time."""

import time
from collections.abc import Callable

from quorum.schemas.base import NS_PER_S

SLICE_S = 0.05
"""Wall time for which a paced replay runs before it checks the clock again."""


class WallPacer:
    """Limits a replay to `speed` times real time. A replay that cannot keep up runs as fast as it can."""

    def __init__(self, speed: float, on_wait: Callable[[], None]) -> None:
        """Create a pacer. `on_wait` is called at each check of the clock, so that progress can be shown."""
        self._speed = speed
        self._on_wait = on_wait
        self._origin: tuple[int, float] | None = None

    def horizon(self, now: int) -> int:
        """Sleep until wall time has caught up with the replay. Return the time up to which the replay may run."""
        if self._origin is None:
            self._origin = (now, time.monotonic())
        start, wall = self._origin
        ahead_s = (now - start) / NS_PER_S / self._speed - (time.monotonic() - wall)
        self._on_wait()
        if ahead_s > 0:
            time.sleep(ahead_s)
        return now + max(1, int(SLICE_S * self._speed * NS_PER_S))
