"""Checks that each simulated fill's price lies within its bar, trade or quote, allowing for the configured costs.

It shares no arithmetic with the matching, so a mistake there stops the run instead of falsifying its result.
"""

from __future__ import annotations

from quorum.agents.common.frame import BAR, QUOTE
from quorum.replay.exchange.state import Moment, Working
from quorum.schemas.errors import StoppedError

FLOAT_ERROR = 1e-12
"""Relative error that the check allows for its own arithmetic."""


def check_fill(order: Working, row: Moment, price: float, slippage_bps: float, tick: float) -> None:
    """Raise StoppedError if a simulated fill is better than any market price, or worse than slippage and one tick
    explain.
    """
    request = order.request
    if row.kind == QUOTE:
        shown = [*row.values[:2], *(row.offers(request.side) if row.sides else ())]
    else:
        shown = row.values[: 4 if row.kind == BAR else 1]
    low, high = min(shown), max(shown)
    sign, best, worst = (1.0, low, high) if request.side == "buy" else (-1.0, -high, -low)  # higher is worse for both
    if request.order_type in ("limit", "take_profit"):  # it may get only its own price when the market jumps past that
        worst = max(worst, sign * order.level)
    if order.walked_to is not None:  # it has used up the better levels of an earlier quote
        worst = max(worst, sign * order.walked_to)
    rounding = tick + abs(price) * FLOAT_ERROR
    if not best - rounding <= sign * price <= worst + abs(worst) * slippage_bps / 10_000 + rounding:
        reason = (
            f"{request.instrument} would fill at {price:g} while it traded from {low:g} to {high:g}, which"
            " the book's costs do not explain; please report this as a bug"
        )
        raise StoppedError("exchange", request.id, request.seq, reason)
