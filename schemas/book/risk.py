"""The `risk` section of a book: position sizes and pre-trade limits."""

from __future__ import annotations

from typing import Annotated, get_type_hints

from quorum.schemas.book.code import Code
from quorum.schemas.book.settings import MANY, Count, Money, Percent, Quantity, Seconds, Section, Weight


class RiskSettings(Section, frozen=True, kw_only=True):
    """Position sizes and limits. Percentages are of equity. `RulesChanged` can tighten any of the numbers."""

    order_pct: Percent = 10.0
    """Notional of a trade with full conviction."""
    order_quantity: Quantity | None = None
    """Fixed quantity of every entry. Replaces the share of equity."""
    scale_by_conviction: bool = True
    max_position_pct: Percent = 25.0
    max_exposure_pct: Percent = 100.0
    """Maximum gross notional of all positions."""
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
