"""Recomputes excursions the plain way: for each outcome, from the bars of its own horizon."""

from __future__ import annotations

from quorum.market.frame import Floats, Ints
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.events.accounting import OutcomeMeasured


def naive_excursion(outcome: OutcomeMeasured, closed_at: Ints, bars: Floats) -> tuple[float, float]:
    """Return the best and the worst excursion, given the instrument's minute bars as open, high, low and close."""
    made_at = outcome.observed_at - outcome.horizon_ms * NS_PER_MS
    first, end = closed_at.searchsorted((made_at, outcome.observed_at), side="right")
    prices = [bars[first - 1, 3]]
    if made_at - closed_at[first - 1] > NS_PER_MIN:
        prices = [bars[first, 0 if closed_at[first] - NS_PER_MIN >= made_at else 3]]
    for at, (_, high, low, close) in zip(closed_at[first:end].tolist(), bars[first:end].tolist(), strict=True):
        prices += [high, low] if at - NS_PER_MIN >= made_at else [close]
    moves = [(100 if outcome.action == "BUY" else -100) * (price / prices[0] - 1) for price in prices]
    return max(moves), min(moves)
