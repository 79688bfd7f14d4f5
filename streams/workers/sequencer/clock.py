"""The time that the live parts use: this machine's clock without its jumps.

A time server, a hypervisor or a person can set a wall clock wrong for seconds. Time in a journal never goes back, so a
book that followed a clock one hour ahead would stand still for the next hour.
"""

import threading
import time
from collections.abc import Callable
from logging import getLogger

from quorum.schemas.base import NS_PER_S
from quorum.streams.supervisor.monitoring import metrics

JUMP_NS = NS_PER_S // 2
"""Largest difference in ns that is not a jump. Clocks synchronized by a time server differ by milliseconds."""
MIN_JUMP_AGE_NS = 150 * NS_PER_S
MAX_JUMP_AGE_NS = 3_600 * NS_PER_S
"""Minimum and maximum time in ns that a jump must last to be followed. In between, it is a tenth of the jump's size.

After following a wrong jump forward, the clock runs at half speed for twice the jump's size. Time servers are polled
every 64 s at first, so most errors are corrected before the minimum.
"""
SLEW = 20
"""Small clock errors are corrected gradually, by 1 s for every 20 s that pass."""
_BOOT_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
log = getLogger("quorum.clock")


def _uptime_ns() -> int:
    """Return the time since boot in ns, including time spent suspended."""
    return time.clock_gettime_ns(_BOOT_CLOCK)


class SteadyClock:
    """Returns the time in ns when called, from any thread. It never goes back and ignores jumps that do not last.

    If the wall clock was set back permanently, this clock runs at half speed until the two agree.
    """

    def __init__(self, wall: Callable[[], int] = time.time_ns, uptime: Callable[[], int] = _uptime_ns) -> None:
        """Start at the wall clock's time, which may be wrong."""
        self._wall = wall
        self._uptime = uptime
        self._now = wall()
        self._at = uptime()
        self._reading = self._now, self._at
        """The last complete result, with its uptime."""
        self._latest = self._now
        self._jump_ns = 0
        """How far the wall clock has jumped ahead of this one; negative if it is behind, and 0 if the two agree."""
        self._jumped_at = 0
        """The uptime at which that jump was first seen."""
        self._lock = threading.Lock()

    def __call__(self) -> int:
        """Return the time in ns.

        No caller waits for another. One that did would get the lock and then wait for the interpreter, so that the next
        caller waits too, and the roles of a busy worker would spend their time in that queue.
        """
        if not self._lock.acquire(blocking=False):
            now, at = self._reading
            return now + (self._uptime() - at) // 2  # the clock never runs slower, so no later reading is earlier
        try:
            self._advance()
            return self._now
        finally:
            self._lock.release()

    def _advance(self) -> None:
        """Add the uptime that has passed since the last call, and then correct the time towards the wall clock."""
        at = self._uptime()
        elapsed = at - self._at
        self._at = at
        self._now += elapsed
        self._latest += elapsed

        # A small difference is drift. A larger one is a jump, which is ignored until it has lasted.
        jump_before = self._jump_ns
        ahead = self._wall() - self._now
        if abs(ahead) <= JUMP_NS:
            drift = max(-elapsed // SLEW, min(ahead, elapsed // SLEW))
            self._now += drift
            self._latest += drift
            self._clear_jump()
        elif self._is_lasting(ahead):
            self._follow(ahead, max(ahead, -elapsed // 2))  # forward in one step, but back only by running slower

        self._latest = max(self._latest, self._now)
        if self._jump_ns != jump_before:
            metrics.CLOCK_JUMP.set(self._jump_ns / NS_PER_S)
        self._reading = self._now, at

    def latest(self) -> int:
        """Return the latest time in ns that may be correct.

        That is the wall clock's time, or the time that this clock would show if it had not followed a step back. If
        that step was a mistake, other machines keep sending events that are later than our time.
        """
        self()
        return max(self._latest, self._wall())

    def reason(self) -> str:
        """Return what is wrong with this machine's clock; empty if nothing is known to be wrong."""
        self()
        off_s = self._jump_ns / NS_PER_S
        if not off_s:
            return ""
        where = "ahead of" if off_s > 0 else "behind"
        return f"this machine's clock is {abs(off_s):,.0f} s {where} the workers' time; check its time synchronization"

    def _is_lasting(self, ahead: int) -> bool:
        """Return whether the wall clock has been off by `ahead` long enough to be followed."""
        min_age_ns = min(max(abs(ahead) // 10, MIN_JUMP_AGE_NS), MAX_JUMP_AGE_NS)
        is_new_jump = abs(ahead - self._jump_ns) > JUMP_NS
        if is_new_jump:
            self._jumped_at = self._at
            log.warning(
                "this machine's clock has jumped, and workers ignore the jump for now; check its time synchronization",
                extra={"ahead_s": round(ahead / NS_PER_S, 1), "followed_after_s": min_age_ns // NS_PER_S},
            )

        self._jump_ns = ahead
        return self._at - self._jumped_at >= min_age_ns

    def _follow(self, ahead: int, step: int) -> None:
        """Move by `step` towards the wall clock. The rest of the jump does not count as a new one."""
        self._now += step
        if step == ahead:
            self._clear_jump()
        else:
            self._jump_ns -= step

    def _clear_jump(self) -> None:
        if self._jump_ns:
            log.warning("this machine's clock agrees with the workers' time again")
            self._jump_ns = 0


class JournalClock:
    """Continues a journal's time that is ahead of `clock`, at half speed until the clock has caught up.

    This keeps a book from standing still if its journal was written with a wrong clock.
    """

    def __init__(self, clock: Callable[[], int], last: int) -> None:
        """`last` is the time of the journal's newest record, in ns."""
        self._clock = clock
        self._last = last
        self._seen = clock()
        self.is_ahead = last > self._seen + JUMP_NS
        """Whether the journal is still ahead of the clock, so that the true time is unknown."""
        if self.is_ahead:
            log.error(
                "the journal is ahead of this machine's clock; check time synchronization on all workers",
                extra={"ahead_s": round((last - self._seen) / NS_PER_S, 1)},
            )

    def __call__(self) -> int:
        """Return the time in ns."""
        now = self._clock()
        passed = now - self._seen
        self._seen = now
        self._last = max(now, self._last + min(passed, NS_PER_S) // 2)
        self.is_ahead = self._last > now + JUMP_NS
        return self._last
