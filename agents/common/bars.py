"""How long a live book waits for a bar."""

from __future__ import annotations

from quorum.schemas.base import NS_PER_S

LATE_BAR_S = 60
"""Delay from which a bar is late, and opens no position. Trades take over from a feed of bars once two bars are missing
and this time has passed, so exits keep working."""
BAR_POLL_NS = NS_PER_S
"""Interval at which a timer that waits for a bar looks again."""


def grace_ns(bar_s: int) -> int:
    """Return for how long a bar and a timer count as simultaneous: a tenth of a bar in whole seconds, at most 60.

    In a replay, a bar precedes the clock tick of its end. Live, it arrives a little after it.
    """
    return min(bar_s // 10, LATE_BAR_S) * NS_PER_S
