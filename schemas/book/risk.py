"""The `risk` section of a book: position sizes and pre-trade limits."""

from __future__ import annotations

import re
from typing import Annotated, Literal, get_args, get_type_hints

from msgspec import Meta

from quorum.schemas.book.code import Code
from quorum.schemas.book.instrument import day_of
from quorum.schemas.book.settings import (
    MANY,
    Count,
    Money,
    Names,
    Percent,
    PercentOfAll,
    Quantity,
    Seconds,
    Section,
    Share,
    Weight,
    within,
)

Weekday = Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"]
WEEKDAYS: tuple[Weekday, ...] = get_args(Weekday)
ZONE_NAMES = (
    "UTC",
    "America/New_York",
    "America/Chicago",
    "Europe/London",
    "Europe/Berlin",
    "Asia/Tokyo",
    "Asia/Hong_Kong",
)
"""Zones whose rules are written out in `agents.indicators.sessions`."""
Collar = Annotated[float, within(0.01, 5_000, always=True)]
"""In basis points."""
_TIME = "([01][0-9]|2[0-3]):[0-5][0-9]"


class TradingHours(Section, frozen=True, kw_only=True):
    """When a venue takes entries, in its local time. A session belongs to the day on which it ends."""

    zone: str = "UTC"
    sessions: Annotated[tuple[str, ...], Meta(min_length=1)]
    """Such as `09:30-16:00`. `17:00-16:00` begins on the evening before."""
    days: Annotated[tuple[Weekday, ...], Meta(min_length=1)] = WEEKDAYS[:5]
    holidays: Names = ()
    early_closes: Annotated[dict[str, str], MANY] = {}
    utc_offsets: Annotated[dict[str, Annotated[float, within(-12, 14, always=True)]], MANY] = {}
    """Hours ahead of UTC from each date on, instead of the zone's: for other zones, or after a change in the law."""

    def __post_init__(self) -> None:
        """Refuse a zone, a date or a time that the calendar could not read."""
        if self.zone not in ZONE_NAMES:
            raise ValueError(f"`zone` must be one of {', '.join(ZONE_NAMES)}; for any other, use utc_offsets")
        for date in (*self.holidays, *self.early_closes, *self.utc_offsets):
            if not re.fullmatch(r"(19|20)\d\d-\d\d-\d\d", date) or day_of(date) is None:
                raise ValueError(f"there is no date {date[:20]!r}; write it like 2024-12-25")
        for session in self.sessions:
            if not re.fullmatch(f"{_TIME}-({_TIME}|24:00)", session):
                raise ValueError(f"{session[:20]!r} is no session; write it like 09:30-16:00")
        for time in self.early_closes.values():
            if not re.fullmatch(_TIME, time):
                raise ValueError(f"{time[:20]!r} is no time of day; write it like '13:00'")


class Group(Section, frozen=True, kw_only=True):
    """Instruments that move together."""

    instruments: Names
    max_exposure_pct: Percent
    """Maximum gross notional of their positions."""


class RiskSettings(Section, frozen=True, kw_only=True):
    """Position sizes and limits. Percentages are of equity. `RulesChanged` can tighten any of the numbers."""

    order_pct: Percent = 10.0
    """Notional of a trade with full conviction. Methods other than `fixed_fraction` ask for this much at most."""
    sizing: Literal["fixed_fraction", "volatility", "risk_per_trade", "kelly"] = "fixed_fraction"
    target_volatility_pct: Percent = 5.0
    """For `volatility`: the annualized standard deviation of one entry's value."""
    risk_per_trade_pct: Percent = 0.5
    """For `risk_per_trade`: what one entry loses at its stop."""
    kelly_fraction: Share = 0.25
    min_kelly_trades: Count = 30
    """Number of closed trades from which `kelly` trusts the win rate."""
    confidence_threshold: Share | None = None
    """Below this confidence, the size is halved. 0.7 in a book's file. Null also omits clamps for conviction."""
    order_quantity: Quantity | None = None
    """Fixed quantity of every entry. Replaces the share of equity."""
    scale_by_conviction: bool = True
    max_position_pct: Percent = 25.0
    max_exposure_pct: Percent = 100.0
    """Maximum gross notional of all positions."""
    max_net_exposure_pct: Percent | None = None
    """Maximum difference between the notional of long and of short positions."""
    groups: Annotated[dict[Annotated[str, Meta(pattern=r"^[\w-]{1,40}$(?!\n)")], Group], Meta(max_length=50)] = {}
    max_quantity: Annotated[dict[str, Quantity], MANY] = {}
    """Largest position by instrument. Here, in `groups` and in `restricted`, a symbol stands for all its listings."""
    min_cash_pct: PercentOfAll | None = None
    """Cash that must stay free after an entry and its fee. With 0, the book borrows nothing."""
    max_initial_margin_pct: Percent | None = None
    max_maintenance_margin_pct: Percent | None = None
    min_liquidation_distance_pct: PercentOfAll | None = None
    """Move against all perpetuals and futures at once that the account must survive, in percent of their prices."""
    min_reward_to_risk: Weight | None = None
    """Distance to the target over distance to the stop. An entry that lacks either fails."""
    collar_last_bps: Collar | None = None
    """Maximum distance of an entry's price from the last price. It also bounds the price of each fill."""
    collar_mid_bps: Collar | None = None
    """The same from the middle of bid and ask. An entry without a fresh quote fails."""
    hours: dict[str, TradingHours] = {}
    """By venue. Other venues never close."""
    restricted: Names = ()
    """Instruments in which nothing may be opened. Open positions keep their stops and exits."""
    max_open_orders: Count | None = None
    """Maximum number of entries that are working at once. Exits, stops and targets do not count."""
    max_order_notional: Money | None = None
    max_orders_per_day: Count | None = None
    max_price_age_s: Seconds = 300
    """Maximum age of the last price, by its time at the source, to open a position. An unfilled entry expires at
    that age, but not before two bars."""
    max_order_delay_s: Seconds = 10
    """Maximum time from the decision to sending the entry to the venue. A later entry expires unsent."""
    confirm_above_notional: Money | None = None
    """Larger trades need confirmation by a person."""
    confirm_within_s: Seconds = 300
    manual_trades: bool = False
    """Accept trades that an operator or an MCP client requests with `TradeRequested`."""
    log_checks: bool = False
    """List the checks that passed in each approval, and all that failed in each rejection. On in a book's file."""
    may_rise_to: Annotated[dict[str, Money], MANY] = {}
    """Highest value that `RulesChanged` may set, by limit. Limits that are not listed cannot be raised."""
    may_fall_to: Annotated[dict[str, Weight], MANY] = {}
    """The same for lower bounds, such as `min_cash_pct`: the lowest value that `RulesChanged` may set."""
    code: Code | None = None
    """File with the book's own risk rules and breakers."""


NUMERIC_LIMITS = tuple(
    name for name, kind in get_type_hints(RiskSettings).items() if kind in (int, float, int | None, float | None)
)
"""Limits that `RulesChanged` may set."""


def is_lower_bound(name: str) -> bool:
    """Return whether a limit gets looser as it falls. All others get looser as they rise."""
    return name.startswith("min_") or name.endswith("_threshold")
