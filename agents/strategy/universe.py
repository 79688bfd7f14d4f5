"""Closes the position in an instrument that has left the book's universe."""

from __future__ import annotations

from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import close_gap
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the gap in the instruments that risk has just constrained."""
    changed = map(strategy.index_of.__getitem__, strategy.view.risk.universe.changed)
    return [proposal for k in changed if not strategy.view.is_member(k) for proposal in close_gap(strategy, k, event)]
