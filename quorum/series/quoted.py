"""The series that are derived from quotes without any import: the spread, and the imbalance of the sizes."""

from quorum.market.frame import Row

SPREAD = "quote.spread_bps"
QUOTED = SPREAD, "quote.imbalance"


def of_quote(name: str, quote: Row) -> float:
    """Compute the named series, the spread or the imbalance, from a quote.

    A quote without sizes has an imbalance of 0.
    """
    *_, (bid, ask, bids, asks, _, _), _ = quote
    part, whole = (20_000.0 * (ask - bid), abs(ask) + abs(bid)) if name == SPREAD else (bids - asks, bids + asks)
    return part / (whole or 1.0)
