"""Keeps each voter's measured accuracy, for books that weight or calibrate votes by it."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.accuracy import Accuracy
from quorum.agents.voting.agent import Voting
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import OutcomeMeasured


def on_outcome_measured(voting: Voting, event: OutcomeMeasured) -> Iterable[Event]:
    """Update a model's accuracy. Open questions keep their weights."""
    if event.model in voting.measured:
        voting.state.consensus.accuracy.setdefault(event.model, Accuracy()).add(event)
    return ()
