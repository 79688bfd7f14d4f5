"""Moves a stop that follows ticks along the path of a bar, as the book would have moved it on the bar's ticks.

The path is an assumption: it runs straight between the bar's four prices. If the bar spans less than the stop's
distance, every path gives the same result.
"""

from quorum.replay.exchange.state import HIGH, LOW, OPEN, Moment, SimulatedLot, Working


def trailed(order: Working, lot: SimulatedLot, price: float) -> float:
    """Return where a trailing stop lies after the market has reached a price."""
    side = _side(order)
    level = order.level
    for trail in order.request.trails:
        distance = float(trail.distance) * (abs(price) / 100 if trail.in_percent else 1.0)
        has_begun = not trail.after_gain or side * (price - float(lot.first_price)) >= trail.after_gain
        if has_begun and side * (price - level) > distance:
            level = float(f"{price - side * distance:.12g}")  # without the noise of floats, so that a touch counts
    return level


def depends_on_path(order: Working, lot: SimulatedLot, bar: Moment) -> bool:
    """Return whether a trailing stop would be hit inside a bar if the bar's best price came before its worst."""
    side = _side(order)
    best = bar.values[HIGH if side > 0 else LOW]
    worst = bar.values[LOW if side > 0 else HIGH]
    level = trailed(order, lot, best)
    return level != trailed(order, lot, bar.values[OPEN]) and side * worst <= side * level


def _side(stop: Working) -> int:
    """Return the side of the position that a stop protects."""
    return 1 if stop.request.side == "sell" else -1
