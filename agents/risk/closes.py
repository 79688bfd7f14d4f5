"""Keeps instruments flat around the end of each trading day, for `strategy.flat_before_close_min`."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.rejections import DAY_IS_ENDING
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged


def on_time(risk: Risk, event: ClockTicked | BookChanged) -> Iterable[Event]:
    """Constrain the instruments whose day is ending, release those whose day is over, and note both."""
    state, now = risk.state.closes, event.observed_at
    state.changed = []
    if type(event) is ClockTicked and now < state.due < NEVER:
        return ()
    spans = {name: risk.view.flat_span(k, now) for name, k in risk.index_of.items()}
    flat = {name: DAY_IS_ENDING for name, (since, _) in spans.items() if since <= now}
    state.changed = [name for name in spans if (name in flat) != bool(risk.state.constraint("close", name))]
    state.due = min(until if since <= now else since for since, until in spans.values())
    risk.keep_flat("close", flat)
    return ()
