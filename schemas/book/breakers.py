"""The table of circuit breakers, and the `breakers` section of a book."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Annotated, Literal, NamedTuple

from quorum.schemas.book.settings import Count, Minutes, Percent, Seconds, Section, within
from quorum.schemas.events.decisions import Breaker, BreakerAction

Reset = Literal["operator", "day_end", "cooldown"]
Rate = Annotated[float, within(0.0001, 99.9999)]
"""In percent. No rate exceeds 100, so such a limit would never trip."""
BasisPoints = Annotated[float, within(0.0001, 1_000_000)]
Window = Annotated[int, within(1, 1_000)]

EFFECTS: dict[BreakerAction, str] = {
    "stop": "blocks entries",
    "close": "closes positions and blocks entries",
    "ask": "holds entries for confirmation",
    "alert": "blocks nothing",
}


class Row(NamedTuple):
    """A breaker that a book turns on by setting its limit. The book may choose another action and reset."""

    setting: str
    unit: str
    scope: Literal["book", "instrument"]
    action: BreakerAction
    reset: Reset


BREAKERS: dict[Breaker, Row] = {
    "drawdown": Row("max_drawdown_pct", " %", "book", "stop", "operator"),
    "daily_loss": Row("max_daily_loss_pct", " %", "book", "stop", "day_end"),
    "rolling_loss": Row("max_rolling_loss_pct", " %", "book", "alert", "day_end"),
    "losing_streak": Row("max_losing_streak", "", "book", "stop", "cooldown"),
    "flash_move": Row("flash_move_pct", " %", "instrument", "stop", "cooldown"),
    "fast_move": Row("max_move_pct", " %", "instrument", "ask", "cooldown"),
    "spread": Row("max_spread_bps", " bps", "instrument", "stop", "cooldown"),
    "data_gap": Row("max_data_gap_s", " s", "instrument", "stop", "cooldown"),
    "slippage": Row("max_slippage_bps", " bps", "instrument", "stop", "cooldown"),
    "rejected_orders": Row("max_rejected_orders_pct", " %", "book", "stop", "cooldown"),
    "model_outage": Row("max_failed_votes", "", "book", "stop", "cooldown"),
    "failed_verdicts": Row("max_failed_verdicts_pct", " %", "book", "stop", "cooldown"),
    "disagreement": Row("max_disagreement_pct", " %", "book", "alert", "cooldown"),
}
"""The other breakers guard the system itself. They are always on, and stop the whole book."""


class BreakerSettings(Section, frozen=True, kw_only=True):
    """Circuit breakers. A breaker whose limit is null is off. No breaker blocks an exit or a stop."""

    max_drawdown_pct: Percent | None = None
    """Maximum loss from the highest equity, in percent."""
    max_daily_loss_pct: Percent | None = None
    """Maximum loss since midnight UTC or a later resume, in percent of equity."""
    max_losing_streak: Count | None = None
    """Maximum number of losing trades in a row."""
    flash_move_pct: Percent | None = None
    """Maximum price move from one bar's close to the next, in percent."""
    max_failed_votes: Count | None = None
    """Maximum number of consecutive questions without a usable answer."""
    cooldown_min: Minutes = 60
    """Time from the last breach until a breaker with the reset `cooldown` resets, in minutes."""
    max_rolling_loss_pct: Percent | None = None
    """Maximum loss from the highest equity of the last 24 hours, in percent."""
    max_move_pct: Percent | None = None
    """Maximum fall from the high, or rise from the low, within `move_window_min`, in percent."""
    move_window_min: Minutes = 5
    """Window over which `max_move_pct` is measured, in minutes."""
    max_spread_bps: BasisPoints | None = None
    """Maximum spread between bid and ask, in basis points. It needs quotes."""
    max_data_gap_s: Seconds | None = None
    """Maximum time without market data while the market is open, in seconds."""
    max_slippage_bps: BasisPoints | None = None
    """Maximum slippage of a fill, in basis points. It is measured from the order's trigger, its limit, or the price
    when it was sent."""
    max_rejected_orders_pct: Rate | None = None
    """Maximum share of rejected orders among the last `rate_window`, in percent."""
    max_failed_verdicts_pct: Rate | None = None
    """Maximum share of failed verdicts among the last `rate_window`, in percent."""
    max_disagreement_pct: Rate | None = None
    """Maximum share of votes with disagreement among the last `rate_window`, in percent."""
    rate_window: Window = 20
    """Number of latest orders, verdicts or votes over which rejections, failures and disagreement are measured."""
    actions: dict[str, BreakerAction] = {}
    """What a breaker does instead of its default, by breaker, as in `{drawdown: close}`. `stop` blocks entries, `close`
    also closes positions, `ask` holds entries for confirmation, and `alert` blocks nothing."""
    resets: dict[str, Reset] = {}
    """How a breaker resets instead of its default, by breaker. `operator` waits for a person, `day_end` for midnight
    UTC, and `cooldown` for `cooldown_min`."""

    def limit(self, breaker: Breaker) -> float | None:
        """Return a breaker's limit; None if it is off or has none."""
        return getattr(self, BREAKERS[breaker].setting) if breaker in BREAKERS else None

    def uses(self, breakers: Iterable[Breaker]) -> bool:
        """Return whether any of these breakers is on."""
        return any(map(self.limit, breakers))

    def action(self, breaker: Breaker) -> BreakerAction:
        """Return what a breaker does while it is open."""
        return self.actions.get(breaker, BREAKERS[breaker].action) if breaker in BREAKERS else "stop"

    def reset(self, breaker: Breaker) -> Reset | None:
        """Return how a breaker resets; None if it is not in the table."""
        return self.resets.get(breaker, BREAKERS[breaker].reset) if breaker in BREAKERS else None

    def contradictions(self) -> Iterator[tuple[str, str]]:
        """Yield each action and reset that could have no effect: the field, and what is wrong with it."""
        settings: dict[str, str] = {breaker: row.setting for breaker, row in BREAKERS.items()}
        for field, chosen in (("actions", self.actions), ("resets", self.resets)):
            for name in chosen:
                if name not in settings:
                    yield f"breakers.{field}.{name}", f"is no breaker that can be set; use one of {', '.join(settings)}"
                elif getattr(self, settings[name]) is None:
                    yield f"breakers.{field}.{name}", f"that breaker is off; set {settings[name]} or remove this"
