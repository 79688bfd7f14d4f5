"""Finds the money that was paid for a question and is in none of its answers."""

from collections import defaultdict
from decimal import Decimal

from quorum.schemas.events.verdicts import (
    NOTHING,
    ModelCallEnded,
    ModelCallStarted,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)


class QuestionBills:
    """For each question in a cassette, the cost of its calls less the cost that its recorded answers state."""

    def __init__(self) -> None:
        """Start with no calls."""
        self._unexplained_usd = defaultdict[tuple[str, str], Decimal](Decimal)
        """By model and prompt."""
        self._open_calls: dict[str, ModelCallStarted] = {}

    def add(self, entry: object) -> None:
        """Count an entry of the cassette. A provider bills a call that was cut off, so that costs its worst case."""
        if isinstance(entry, ModelCallStarted):
            self._open_calls[entry.id] = entry
            self._unexplained_usd[entry.model, entry.prompt_sha256] += entry.worst_cost_usd
        elif isinstance(entry, ModelCallEnded) and (started := self._open_calls.pop(entry.cause, None)):
            self._unexplained_usd[started.model, started.prompt_sha256] += entry.cost_usd - started.worst_cost_usd
        elif isinstance(entry, VerdictGiven | VerdictFailed):
            self._unexplained_usd[entry.model, entry.prompt_sha256] -= entry.cost_usd

    def lost_usd(self, request: VerdictRequested, failure: VerdictFailed | None) -> Decimal:
        """Return what a question cost beyond its answers and this run's `failure`, which no cassette keeps."""
        unexplained_usd = self._unexplained_usd.get((request.model, request.prompt_sha256), NOTHING)
        return max(unexplained_usd - (failure.cost_usd if failure else NOTHING), NOTHING)
