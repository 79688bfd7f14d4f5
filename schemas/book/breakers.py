"""The `breakers` section of a book."""

from __future__ import annotations

from quorum.schemas.book.settings import Count, Minutes, Percent, Section


class BreakerSettings(Section, frozen=True, kw_only=True):
    """Circuit breakers. A breaker without a limit is off."""

    max_drawdown_pct: Percent | None = None
    """Maximum loss from the highest equity. Only an operator can reset this breaker."""
    max_daily_loss_pct: Percent | None = None
    """Maximum loss since midnight UTC. Resets at the next midnight."""
    max_losing_streak: Count | None = None
    flash_move_pct: Percent | None = None
    """Move from one bar's close to the next that halts the instrument."""
    max_failed_votes: Count | None = None
    """Maximum number of consecutive questions without a usable answer."""
    cooldown_min: Minutes = 60
    """Time until a breaker resets after a losing streak, a flash move or a model outage."""
