"""Recomputes excursions the plain way: for each outcome, from the bars of its own horizon."""

from quorum.market.frame import Floats, Ints
from quorum.schemas.events.accounting import OutcomeMeasured


def naive_excursion(outcome: OutcomeMeasured, closed_at: Ints, bars: Floats) -> tuple[float, float]:
    """Return the best and the worst excursion, given the instrument's minute bars as open, high, low and close."""
    own = bars[(closed_at > outcome.started_at) & (closed_at <= outcome.ended_at)]
    start = own[0, 0]
    moves = [(100 if outcome.action == "BUY" else -100) * (price / start - 1) for price in own.ravel().tolist()]
    return max(moves), min(moves)
