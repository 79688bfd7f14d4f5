"""The breakers on how the venue treats orders: slippage, and the rate of rejections."""

from __future__ import annotations

from quorum.agents.core.breakers import board
from quorum.agents.core.desk import Desk, Holding
from quorum.agents.core.state import Order
from quorum.schemas.events.execution import OrderFilled


def measure_slippage(desk: Desk, holding: Holding, order: Order, fill: OrderFilled) -> None:
    """Compare a fill with the price that its order was expected to get. A better one trips nothing."""
    if desk.book.breakers.max_slippage_bps and (expected := order.expected_price()):
        worse_bps = 10_000.0 * order.terms.side * (float(fill.price) - expected) / abs(expected)
        board.measure(desk, "slippage", worse_bps, holding)


def count_answer(desk: Desk, *, is_rejection: bool) -> None:
    """Count an answer to an order. The rate is that of a full window, or the first rejection would be 100 %."""
    settings, latest = desk.book.breakers, desk.breakers.rejections
    if settings.max_rejected_orders_pct:
        latest.append(is_rejection)
        del latest[: -settings.rate_window]
        if is_rejection:
            board.measure(desk, "rejected_orders", 100 * latest.count(True) / settings.rate_window)
