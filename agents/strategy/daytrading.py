"""Leaves positions before the end of the trading day, and enters for the next open once the day is over."""

from __future__ import annotations

from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import close_gap
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the gap in the instruments that risk has just constrained or released."""
    names = strategy.view.risk.closes.changed
    return [proposal for name in names for proposal in close_gap(strategy, strategy.index_of[name], event)]
