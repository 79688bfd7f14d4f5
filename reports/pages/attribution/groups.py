"""Sorts round trips into groups. A round trip, with its adds and partial exits, belongs where its first entry does."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Sequence
from operator import itemgetter

from quorum.reports.measures.trades import RoundTrip
from quorum.reports.pages.results import Results
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.trades import TradeClosed
from quorum.schemas.topics import TOPIC_OF

NO_VOTE, NOT_LOGGED, STILL_OPEN = "no vote", "not logged", "still open"
HOLDING_LIMITS_MIN = (5, 60, 240, 1440, 10_080)
HOLDING_TIMES = ("under 5 min", "5 min to 1 h", "1 to 4 h", "4 h to 1 d", "1 to 7 d", "7 d or more")
_RANKED = (*HOLDING_TIMES, STILL_OPEN, NO_VOTE, NOT_LOGGED)

Grouping = Callable[[RoundTrip], Sequence[str]]
"""Returns the groups that share a round trip equally."""


def groupings(results: Results) -> dict[str, Grouping]:
    """Return every way to group the round trips of a run, by name."""
    entries = _Entries(results)
    return {
        "model": entries.models,
        "instrument": lambda trip: [trip.instrument],
        "regime": lambda trip: [entries.regime(trip)],
        "side": lambda trip: [trip.side],
        "holding": lambda trip: [_holding_time(trip)],
        "hour": lambda trip: [f"{trip.opened_at // (60 * NS_PER_MIN) % 24:02}:00"],
    }


def rank(group: str) -> tuple[int, str]:
    """Return a sort key: names by the alphabet, holding times by length, and the leftovers last."""
    return _RANKED.index(group) if group in _RANKED else -1, group


def _holding_time(trip: RoundTrip) -> str:
    if trip.closed_at is None:
        return STILL_OPEN
    return HOLDING_TIMES[bisect_right(HOLDING_LIMITS_MIN, (trip.closed_at - trip.opened_at) // NS_PER_MIN)]


class _Entries:
    """What the log says about the first entry of each round trip."""

    def __init__(self, results: Results) -> None:
        self._reasons, self._max_age = results.reasons, results.book.strategy.bias_ttl_min * NS_PER_MIN
        closed = results.run.events(TOPIC_OF[TradeClosed], TradeClosed)
        self._regimes = {trade.proposal: trade.situation.regime for trade in closed}
        self._predicted: dict[str, list[tuple[int, str]]] = defaultdict(list)
        """Time and regime of the predictions, by instrument."""
        for each in results.outcomes:
            if each.regime:
                self._predicted[each.instrument].append((each.observed_at - each.horizon_ms * NS_PER_MS, each.regime))
        for predictions in self._predicted.values():
            predictions.sort()

    def models(self, trip: RoundTrip) -> Sequence[str]:
        """Return the models whose votes for the entry's side were counted."""
        proposal = self._proposal(trip)
        if proposal is None or not proposal.consensus:
            return [NO_VOTE]
        signal = self._reasons.signals.get(proposal.consensus)
        if signal is None:
            return [NOT_LOGGED]
        action = "BUY" if trip.side == "long" else "SELL"
        return [vote.model for vote in signal.votes if vote.action == action] or [NO_VOTE]

    def regime(self, trip: RoundTrip) -> str:
        """Return the regime at the proposal, or else at the last prediction that could still be in force."""
        proposal = self._proposal(trip)
        if proposal is None:
            return NOT_LOGGED
        if proposal.id in self._regimes:
            return self._regimes[proposal.id]
        predictions, at = self._predicted[proposal.instrument], proposal.observed_at
        count = bisect_right(predictions, at + NS_PER_MS, key=itemgetter(0))  # horizons are whole milliseconds
        return predictions[count - 1][1] if count and at - predictions[count - 1][0] <= self._max_age else NOT_LOGGED

    def _proposal(self, trip: RoundTrip) -> TradeProposed | None:
        order = self._reasons.orders.get(trip.entries.orders[0]) if trip.entries.orders else None
        return self._reasons.chain(order)[1] if order else None
