"""Tracks the first, highest and lowest price since each open prediction.

A market event counts if it follows the prediction in the journal and did not occur before it. A bar that began before
the prediction counts with its close only: its high and low may be older.
"""

from __future__ import annotations

from math import inf

from quorum.agents.state.consensus import Predictions
from quorum.market.frame import BAR, Row


def follow_row(predictions: Predictions, row: Row, last: float) -> None:
    """Update the highest and lowest price since each open prediction with a market event whose last price is `last`."""
    kind, _, _, at, _, values, _ = row
    began, (first, high, low) = (at - int(values[5]), values[:3]) if kind == BAR else (at, [last] * 3)
    newest = predictions.open[-1]
    if began >= newest.made_at and not newest.awaits:  # it counts in full for all of them
        if high > predictions.high or low < predictions.low:
            predictions.high = max(predictions.high, high)
            predictions.low = min(predictions.low, low)
        return
    for each in predictions.open:
        if at < each.made_at:
            continue
        is_whole = began >= each.made_at or each.awaits == "open"
        if each.awaits:
            price, each.started_at = (first, each.made_at) if is_whole and kind == BAR else (last, at)
            each.price = price if price > 0.0 else each.price  # no return is measured from below zero
            each.awaits = ""
            each.high = price
            each.low = price
        each.high = max(each.high, high if is_whole else last)
        each.low = min(each.low, low if is_whole else last)


def follow_ticks(predictions: Predictions, high: float, low: float) -> None:
    """Update the highest and lowest price with the range of many ticks, which all came after the newest prediction."""
    predictions.high = max(predictions.high, high)
    predictions.low = min(predictions.low, low)


def settle(predictions: Predictions) -> None:
    """Copy the running high and low, which all open predictions share for speed, into each prediction,
    and reset them.
    """
    if predictions.high > -inf:
        for each in predictions.open:
            each.high = max(each.high, predictions.high)
            each.low = min(each.low, predictions.low)
        predictions.high = -inf
        predictions.low = inf


def adjust_prices(predictions: Predictions, factor: float) -> None:
    """Adjust the start, high and low prices of open predictions for a split or a dividend."""
    settle(predictions)
    for each in predictions.open:
        each.price = each.price * factor
        each.high = each.high * factor
        each.low = each.low * factor
