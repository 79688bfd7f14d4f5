"""Buy after the first bar, and never sell."""

from quorum import LONG, Bar, rule


@rule
def buy_and_hold(bar: Bar, last: float) -> float:
    """Hold `risk.order_pct` of equity. The book's stops and breakers still apply."""
    return LONG
