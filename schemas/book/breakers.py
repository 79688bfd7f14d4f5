"""The table of circuit breakers, which is a book's `breakers` section: a limit with a `BreakerRow` is a breaker."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Annotated, Literal, NamedTuple

from quorum.schemas.book.settings import Count, Minutes, Percent, Seconds, Section, rows_of, within
from quorum.schemas.events.decisions import Breaker, BreakerAction, BreakerTripped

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


class BreakerRow(NamedTuple):
    """A breaker that a book turns on by setting its limit. The book may choose another action and reset."""

    name: Breaker
    unit: str
    scope: Literal["book", "instrument"]
    """Whether it measures and blocks the whole book, or each instrument on its own."""
    action: BreakerAction = "stop"
    reset: Reset = "cooldown"
    setting: str = ""
    """Name of the limit, which `BREAKERS` fills in."""


class BreakerSettings(Section, frozen=True, kw_only=True):
    """Circuit breakers. A breaker whose limit is null is off. No breaker blocks an exit or a stop."""

    max_drawdown_pct: Annotated[Percent | None, BreakerRow("drawdown", " %", "book", reset="operator")] = None
    """Maximum loss from the highest equity, in percent."""
    max_daily_loss_pct: Annotated[Percent | None, BreakerRow("daily_loss", " %", "book", reset="day_end")] = None
    """Maximum loss since the calendar's last close (or else midnight UTC) or a later resume, in percent of equity."""
    max_rolling_loss_pct: Annotated[
        Percent | None, BreakerRow("rolling_loss", " %", "book", action="alert", reset="day_end")
    ] = None
    """Maximum loss from the highest equity of the last 24 hours, in percent."""
    max_losing_streak: Annotated[Count | None, BreakerRow("losing_streak", "", "book")] = None
    """Number of losing trades in a row that trips the breaker."""
    flash_move_pct: Annotated[Percent | None, BreakerRow("flash_move", " %", "instrument")] = None
    """Maximum price move from one bar's close to the next, in percent."""
    max_move_pct: Annotated[Percent | None, BreakerRow("fast_move", " %", "instrument", action="ask")] = None
    """Maximum fall from the high, or rise from the low, within `move_window_min`, in percent."""
    max_spread_bps: Annotated[BasisPoints | None, BreakerRow("spread", " bps", "instrument")] = None
    """Maximum spread between bid and ask, in basis points. It needs quotes."""
    max_data_gap_s: Annotated[Seconds | None, BreakerRow("data_gap", " s", "instrument")] = None
    """Maximum time without market data while the market is open, in seconds."""
    max_slippage_bps: Annotated[BasisPoints | None, BreakerRow("slippage", " bps", "instrument")] = None
    """Maximum slippage of a fill, in basis points. It is measured from the order's trigger, its limit, or the price
    when it was sent."""
    max_rejected_orders_pct: Annotated[Rate | None, BreakerRow("rejected_orders", " %", "book")] = None
    """Maximum share of rejected orders among the last `rate_window`, in percent."""
    max_failed_votes: Annotated[Count | None, BreakerRow("model_outage", "", "book")] = None
    """Number of consecutive questions without a usable answer that trips the breaker."""
    max_failed_verdicts_pct: Annotated[Rate | None, BreakerRow("failed_verdicts", " %", "book")] = None
    """Maximum share of failed verdicts among the last `rate_window`, in percent."""
    max_disagreement_pct: Annotated[Rate | None, BreakerRow("disagreement", " %", "book", action="alert")] = None
    """Maximum share of votes with disagreement among the last `rate_window`, in percent."""
    cooldown_min: Minutes = 60
    """Time from the last breach until a breaker with the reset `cooldown` resets, in minutes."""
    move_window_min: Minutes = 5
    """Window over which `max_move_pct` is measured, in minutes."""
    rate_window: Window = 20
    """Number of latest orders, verdicts or votes over which rejections, failures and disagreement are measured."""
    actions: dict[str, BreakerAction] = {}
    """What a breaker does instead of its default, by breaker, as in `{drawdown: close}`. `stop` blocks entries, `close`
    also closes positions, `ask` holds entries for confirmation, and `alert` blocks nothing."""
    resets: dict[str, Reset] = {}
    """How a breaker resets instead of its default, by breaker. `operator` waits for a person, `day_end` for the
    day's end, and `cooldown` for `cooldown_min`."""

    def limit(self, breaker: Breaker) -> float | None:
        """Return a breaker's limit; None if it is off or has none."""
        return getattr(self, BREAKERS[breaker].setting) if breaker in BREAKERS else None

    def uses(self, breakers: Iterable[Breaker]) -> bool:
        """Return whether any of these breakers is on."""
        return any(self.limit(breaker) is not None for breaker in breakers)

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


BREAKERS: dict[Breaker, BreakerRow] = {
    row.name: row._replace(setting=setting) for setting, row in rows_of(BreakerSettings, BreakerRow).items()
}
"""The breakers that a book can set, by name. The others guard the system itself, are always on, and stop the book."""


def measured(trip: BreakerTripped) -> str:
    """Return words such as " at 5.2 % (limit 5 %)"; none if the breaker has no limit, or is open for another reason."""
    row = None if trip.reason else BREAKERS.get(trip.rule)
    return f" at {round(trip.value, 2):g}{row.unit} (limit {trip.limit:g}{row.unit})" if row else ""
