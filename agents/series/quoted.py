"""The series that are derived from quotes without any import: the spread, and the imbalance of the order book."""

from __future__ import annotations

from math import fsum

from quorum.agents.common.frame import Row
from quorum.schemas.events.market import DEPTH_IMBALANCE

SPREAD = "quote.spread_bps"
QUOTED = SPREAD, "quote.imbalance", DEPTH_IMBALANCE


def of_quote(name: str, quote: Row) -> float:
    """Compute the named series, the spread or an imbalance, from a quote.

    A quote without sizes has an imbalance of 0.
    """
    *_, (bid, ask, bids, asks, _, _), _, depth = quote
    if name == DEPTH_IMBALANCE:
        levels = memoryview(depth).cast("d")
        bids, asks = bids + fsum(levels[2::4]), asks + fsum(levels[3::4])
    part, whole = (20_000.0 * (ask - bid), abs(ask) + abs(bid)) if name == SPREAD else (bids - asks, bids + asks)
    return part / (whole or 1.0)
