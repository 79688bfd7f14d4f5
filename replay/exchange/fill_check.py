"""Checks that each simulated fill's price lies within its bar, trade or quote, allowing for the configured costs.

It shares no arithmetic with the matching, so a mistake there stops the run instead of falsifying its result.
"""

from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.replay.exchange.state import Moment, Working
from quorum.schemas.errors import StoppedError

FLOAT_ERROR = 1e-12
"""Relative error that the check allows for its own arithmetic."""
_PRICES = {BAR: 4, QUOTE: 2, TRADE: 1}
"""Number of prices with which the values of each kind of row begin."""


def check_fill(order: Working, row: Moment, price: float, slippage_bps: float, tick: float) -> None:
    """Raise StoppedError if a fill is better than any market price, or worse than slippage and one tick explain."""
    request = order.request
    shown = row.values[: _PRICES[row.kind]]
    buys = request.side == "buy"
    sign = 1.0 if buys else -1.0
    if row.spreads:
        shown = [midpoint + sign * spread / 2 for midpoint, spread in zip(shown, row.spreads, strict=True)]
    low = min(shown)
    high = max(shown)

    # A sale's prices are negated, so that higher is worse on both sides.
    best = low if buys else -high
    worst = high if buys else -low
    if request.order_type in ("limit", "take_profit"):  # it may get only its own price when the market jumps past that
        worst = max(worst, sign * order.level)

    slippage = abs(worst) * slippage_bps / 10_000
    rounding = tick + abs(price) * FLOAT_ERROR
    if not best - rounding <= sign * price <= worst + slippage + rounding:
        reason = (
            f"{request.instrument} would fill at {price:g} while it traded from {low:g} to {high:g}, which"
            " the book's costs do not explain; please report this as a bug"
        )
        raise StoppedError("exchange", request.id, request.seq, reason)
