"""The `risk` section of a book: position sizes and pre-trade limits."""

from __future__ import annotations

from typing import Annotated, Literal, get_type_hints

from msgspec import Meta

from quorum.schemas.book.code import Code
from quorum.schemas.book.hours import TradingHours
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

Collar = Annotated[float, within(0.01, 5_000)]
"""In basis points."""
USUAL_PRICE_AGE_S = 300
ENTRY_S = 4
"""Time to allow for an entry and its stop. They take about five calls, and an executor makes one at a time."""


class Group(Section, frozen=True, kw_only=True):
    """Instruments that move together."""

    instruments: Names
    """Ids of the group's instruments. A symbol without `@venue` covers every venue."""
    max_exposure_pct: Percent
    """Maximum gross notional of the group's positions, in percent of equity."""


class RiskSettings(Section, frozen=True, kw_only=True):
    """Position sizes and limits. Null turns a limit off. `quorum control limits` can tighten any number."""

    order_pct: Percent | None = None
    """Notional of a full position, in percent of equity. Null shares 100 equally among the traded symbols. It is also
    the most that any `sizing` asks for. Weights do not use it."""
    sizing: Literal["fixed_fraction", "volatility", "risk_per_trade", "kelly"] = "fixed_fraction"
    """How the size of an entry is computed. `fixed_fraction` uses `order_pct`."""
    target_volatility_pct: Percent = 5.0
    """For sizing `volatility`: annualized standard deviation of one entry's value, in percent of equity."""
    risk_per_trade_pct: Percent = 0.5
    """For sizing `risk_per_trade`: loss of one entry at its stop, in percent of equity."""
    kelly_fraction: Share = 0.25
    """For sizing `kelly`: share of the size that maximizes growth."""
    min_kelly_trades: Count = 30
    """For sizing `kelly`: number of closed trades from which the win rate is trusted. Trades are small until then."""
    confidence_threshold: Share = 0.7
    """Confidence of a vote below which the size of an entry is halved; 0 never halves it."""
    order_quantity: Quantity | None = None
    """Fixed quantity of every entry, instead of a share of equity."""
    scale_by_conviction: bool = True
    """Trade smaller if the vote is less confident."""
    max_position_pct: Percent | None = None
    """Maximum notional of the position in one instrument, in percent of equity."""
    max_exposure_pct: Percent | None = None
    """Maximum gross notional of all positions, in percent of equity."""
    max_net_exposure_pct: Percent | None = None
    """Maximum difference between the notional of long and of short positions, in percent of equity."""
    groups: Annotated[
        dict[
            Annotated[str, Meta(pattern=r"^[\w-]{1,40}$(?!\n)", description="one word of up to 40 characters")], Group
        ],
        Meta(max_length=50),
    ] = {}
    """Limits on instruments that move together, each group under a name of your choice."""
    max_quantity: Annotated[dict[str, Quantity], MANY] = {}
    """Largest quantity of a position, by instrument. A symbol without `@venue` covers every venue."""
    min_cash_pct: PercentOfAll | None = None
    """Cash that must stay free after an entry and its fee, in percent of equity. With 0, no entry is approved
    on credit. Entries in flight can still exceed it by as much as their prices move before they fill."""
    max_initial_margin_pct: Percent | None = None
    """Maximum initial margin of all perpetuals and futures, in percent of equity."""
    max_maintenance_margin_pct: Percent | None = None
    """Maximum maintenance margin of all perpetuals and futures, in percent of equity."""
    min_liquidation_distance_pct: PercentOfAll | None = None
    """Move against all perpetuals and futures at once that the account must survive, in percent of their prices."""
    min_reward_to_risk: Weight | None = None
    """Minimum ratio of the distance to the target to the distance to the stop. An entry that lacks either is
    rejected."""
    collar_last_bps: Collar | None = None
    """Maximum distance of an entry's price from the last price, in basis points. It also bounds the price of each
    fill."""
    collar_mid_bps: Collar | None = None
    """Maximum distance of an entry's price from the middle of bid and ask, in basis points. An entry without a fresh
    quote is rejected."""
    hours: dict[str, TradingHours] = {}
    """Hours outside which entries are rejected, by venue. The market's own hours are an instrument's `calendar`."""
    restricted: Names = ()
    """Instruments in which nothing may be opened. Open positions keep their stops and exits. A symbol without `@venue`
    covers every venue."""
    max_open_orders: Count | None = None
    """Maximum number of entries that are working at once. Exits, stops and targets do not count."""
    max_order_notional: Money | None = None
    """Maximum notional of an entry, in the book's currency."""
    max_orders_per_day: Count | None = None
    """Maximum number of entries per trading day, or without a calendar per UTC day."""
    max_price_age_s: Seconds = USUAL_PRICE_AGE_S
    """Maximum age of the last price at which a position may be opened, in seconds. The age counts from the price's time
    at the source. An unfilled entry expires at that age, but not before two bars. A bar that arrives over a minute late
    is too old, unless this exceeds both 300 and two bars by the rest of the delay."""
    max_order_delay_s: Seconds = 10
    """Maximum time from the decision to sending the entry to the venue, in seconds. A later entry expires unsent.
    With `accounts`, the default is at least 4 for each instrument at one venue."""
    confirm_above_notional: Money | None = None
    """Notional above which a person must confirm a trade, in the book's currency."""
    confirm_within_s: Seconds = 300
    """Time that a person has to confirm a trade, in seconds."""
    manual_trades: bool = False
    """Accept an operator's entries, and all trades that an MCP client requests. An operator can close without it."""
    log_checks: bool = True
    """List the checks that passed in each approval, and all that failed in each rejection. Without it, an entry
    takes less time and space."""
    may_rise_to: Annotated[dict[str, Money], MANY] = {}
    """Highest value that an operator's command may set, by limit. Limits that are not listed cannot be raised."""
    may_fall_to: Annotated[dict[str, Weight], MANY] = {}
    """Lowest value that an operator's command may set, by lower bound such as `min_cash_pct`. Bounds that are not
    listed cannot be lowered."""
    code: Code | None = None
    """Python file with your own risk checks and breakers, relative to the book."""


NUMERIC_LIMITS = tuple(
    name for name, kind in get_type_hints(RiskSettings).items() if kind in (int, float, int | None, float | None)
)
"""Limits that `RulesChanged` may set."""


def is_lower_bound(name: str) -> bool:
    """Return whether a limit gets looser as it falls. All others get looser as they rise."""
    return name.startswith("min_") or name.endswith("_threshold")
