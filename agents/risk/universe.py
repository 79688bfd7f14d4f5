"""Keeps an instrument flat while it is no member of the book's universe."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from quorum.agents.common.members import is_outside
from quorum.agents.common.rejections import NO_MEMBER
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.agents.state.risk import Constraint
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.instrument import ERA_S
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged


def on_time(risk: Risk, event: ClockTicked | BookChanged) -> Iterable[Event]:
    """Constrain the instruments that have left, release those that have joined, and note both."""
    view, state, now_s = risk.view, risk.state.universe, event.observed_at // NS_PER_S
    state.changed = []
    if type(event) is ClockTicked and event.observed_at < state.due < NEVER:
        return ()
    outside, times = is_outside.plain(risk.members, np.arange(len(view.instruments)), now_s), risk.members % ERA_S
    state.changed = sorted(view.instruments[k] for k in np.flatnonzero(outside != state.outside))
    state.outside, state.due = outside, min(int(times[times > now_s].min(initial=ERA_S)) * NS_PER_S, NEVER)
    for name in state.changed:
        if outside[risk.index_of[name]]:
            risk.impose(Constraint("universe", NO_MEMBER, "flat", name))
        else:
            risk.lift("universe", name)
    return ()
