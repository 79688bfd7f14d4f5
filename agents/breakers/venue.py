"""The breaker on slippage."""

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.orders import Order
from quorum.schemas.events.execution import OrderFilled


def measure_slippage(desk: Desk, instrument: InstrumentState, order: Order, fill: OrderFilled) -> None:
    """Check a fill's slippage from the expected price against the slippage breaker.

    Price improvement never trips it.
    """
    if expected := order.expected_price():
        worse_bps = 10_000.0 * order.params.side * (float(fill.price) - expected) / abs(expected)
        board.measure(desk, "slippage", worse_bps, instrument)
