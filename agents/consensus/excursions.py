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
    kind, _, _, occurred_at, _, values, _ = row
    if kind == BAR:
        first, high, low, _, _, length_ns = values
        began_at = occurred_at - int(length_ns)
    else:
        first = last
        high = last
        low = last
        began_at = occurred_at

    # Most events count in full for all predictions, so only the shared high and low change; see `settle`.
    newest = predictions.open[-1]
    if began_at >= newest.made_at and not newest.awaits:
        if high > predictions.high or low < predictions.low:
            predictions.high = max(predictions.high, high)
            predictions.low = min(predictions.low, low)
        return

    for each in predictions.open:
        if occurred_at < each.made_at:
            continue
        is_whole = began_at >= each.made_at or each.awaits == "open"

        # A prediction that waits for its first price starts at the bar's open, if it could have traded there.
        if each.awaits:
            starts_at_open = is_whole and kind == BAR
            price = first if starts_at_open else last
            each.started_at = each.made_at if starts_at_open else occurred_at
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
