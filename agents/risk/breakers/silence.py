"""Notices instruments whose market data has stopped while their market is open.

It asks for a clock tick at the earliest time at which a gap could be too long.
"""

from __future__ import annotations

from quorum.agents.common.records import SEEN_AT
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.board import breach
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged


def on_time(risk: Risk, event: ClockTicked | BookChanged) -> list[Event]:
    """Check each instrument's silence, in whole seconds. One that has never had a price cannot be traded anyway."""
    now, limit_s = event.observed_at, risk.book.breakers.max_data_gap_s or 0
    too_long = (limit_s + 1) * NS_PER_S
    answers: list[Event] = []
    risk.state.silence.due = NEVER
    for k, instrument in enumerate(risk.book.instruments):
        since, calendar = risk.view.market.seen.item(k, SEEN_AT), risk.view.entry_hours[k] or risk.view.calendars[k]
        is_gone = not (risk.view.is_member(k) or risk.view.portfolio.quantity(k))
        if not since or is_gone or (instrument.expiry and not risk.book.is_current(instrument, now)):
            since = now
        while calendar and now - since >= too_long and calendar.closes_at(since) <= now:
            since = calendar.next_open(since)  # only the silence of the current session counts
        if now - since >= too_long:
            answers += breach(risk, event, "data_gap", (now - since) // NS_PER_S, instrument.id)
            since = now
        risk.state.silence.due = min(risk.state.silence.due, since + too_long)
    return answers


HANDLERS = {ClockTicked: on_time, BookChanged: on_time}
