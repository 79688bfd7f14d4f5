"""Bars with a bid and an ask. Their prices are midpoints, and an order meets the prices of the side that it trades at.

The path through such a bar is still that of its midpoints. Between the open and an extreme, the spread changes evenly.
"""

from msgspec.structs import replace

from quorum.replay.exchange.bar_path import Stretch
from quorum.replay.exchange.state import CLOSE, HIGH, LOW, OPEN, Moment


def side_of(row: Moment, *, buys: bool) -> Moment:
    """Return a bar of asks for a purchase, or of bids for a sale. A row without spreads is returned as it is."""
    if not row.spreads:
        return row
    half = 0.5 if buys else -0.5
    prices = [_denoised(midpoint + half * spread) for midpoint, spread in zip(row.values, row.spreads, strict=False)]
    values = [prices[OPEN], max(prices), min(prices), prices[CLOSE], *row.values[len(prices) :]]
    return replace(row, values=values, spreads=())


def stretch_on_side(stretch: Stretch, bar: Moment, side: Moment) -> Stretch:
    """Return the prices that one `side_of` a bar passes while its midpoint follows a stretch."""

    def on_side(midpoint: float) -> float:
        is_close = stretch.phase == "close" and midpoint == bar.values[CLOSE]
        return side.values[CLOSE] if is_close else _translated(midpoint, bar, side)

    extreme = None if stretch.extreme is None else on_side(stretch.extreme)
    return Stretch(stretch.phase, on_side(stretch.start), on_side(stretch.end), extreme)


def midpoint_at(price: float, stretch: Stretch, bar: Moment, side: Moment) -> float:
    """Return where on a stretch the midpoint is while one `side_of` the bar has a price."""
    lowest, highest = sorted((stretch.start, stretch.end))
    return min(max(_translated(price, side, bar), lowest), highest)


def _translated(price: float, source: Moment, target: Moment) -> float:
    """Return the price that lies as far from one bar's open towards its high or low as `price` does in another."""
    first = source.values[OPEN]
    extreme = HIGH if price > first else LOW
    span = source.values[extreme] - first
    if price == first or not span:
        return target.values[OPEN] + (price - first)
    if price == source.values[extreme]:
        return target.values[extreme]
    return _denoised(target.values[OPEN] + (price - first) / span * (target.values[extreme] - target.values[OPEN]))


def _denoised(price: float) -> float:
    """Return a price without the noise of floats, which would miss a touch, or cost a tick when it is rounded."""
    return float(f"{price:.14g}")
