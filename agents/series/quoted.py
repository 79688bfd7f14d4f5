"""The series that quotes publish by themselves: the spread, and the imbalance of the order book."""

from __future__ import annotations

from math import fsum

import numpy as np

from quorum.agents.common.frame import QUOTE, Frame, Ints, Published, Row
from quorum.schemas.events.market import DEPTH_IMBALANCE

SPREAD = "quote.spread_bps"
QUOTED = SPREAD, "quote.imbalance", DEPTH_IMBALANCE


def quoted(name: str, frame: Frame, lo: int, hi: int) -> tuple[Ints, Published]:
    """Return the quotes among rows [lo, hi), and their numbers of a series. Quotes without sizes are in balance."""
    rows = lo + np.flatnonzero(frame.kind[lo:hi] == QUOTE)
    bid, ask, bids, asks = frame.values[rows, :4].T
    if name == DEPTH_IMBALANCE and frame.depth is not None:
        for n, depth in enumerate(map(frame.depth_of, rows.tolist())):
            bids[n] += fsum(depth[2::4])
            asks[n] += fsum(depth[3::4])
    part, whole = (20_000.0 * (ask - bid), abs(ask) + abs(bid)) if name == SPREAD else (bids - asks, bids + asks)
    values = part / np.where(whole, whole, 1.0)
    return rows, Published(frame.observed_at[rows], frame.occurred_at[rows], frame.instrument[rows], values)


def of_quote(name: str, quote: Row) -> float:
    """Return a quote's number of a series. A quote without sizes is in balance."""
    *_, (bid, ask, bids, asks, _, _), _, depth = quote
    if name == DEPTH_IMBALANCE:
        levels = memoryview(depth).cast("d")
        bids, asks = bids + fsum(levels[2::4]), asks + fsum(levels[3::4])
    part, whole = (20_000.0 * (ask - bid), abs(ask) + abs(bid)) if name == SPREAD else (bids - asks, bids + asks)
    return part / (whole or 1.0)
