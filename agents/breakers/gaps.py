"""Notices instruments whose market data has stopped while their market is open."""

from __future__ import annotations

from collections.abc import Mapping

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.breakers.board import Board
from quorum.agents.calendar import calendars
from quorum.agents.features import SEEN_AT, Features
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import Breaker
from quorum.schemas.events.lifecycle import BookChanged


class Gaps(Agent[State]):
    """Trips the data gap breaker. It asks for a clock tick at the earliest time at which a gap could be too long."""

    name = "gaps"
    rules: tuple[Breaker, ...] = ("data_gap",)

    def __init__(self, book: Book, board: Board, features: Features) -> None:
        """`features` provides the time of each instrument's last market event."""
        super().__init__(book, State())
        self._board, self._features, self._calendars = board, features, calendars(book)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the time."""
        return {ClockTicked: self.on_time, BookChanged: self.on_time}

    def on_time(self, event: ClockTicked | BookChanged) -> list[Event]:
        """Check each instrument's silence, in whole seconds. One that has never had a price cannot be traded anyway."""
        now, limit_s = event.observed_at, self.book.breakers.max_data_gap_s or 0
        too_long = (limit_s + 1) * NS_PER_S
        answers: list[Event] = []
        self.state.due = NEVER
        for k, instrument in enumerate(self.book.instruments):
            since, calendar = self._features.state.seen.item(k, SEEN_AT), self._calendars[k]
            if not since or (instrument.expiry and not self.book.is_current(instrument, now)):
                since = now
            while calendar and now - since >= too_long and calendar.closes_at(since) <= now:
                since = calendar.next_open(since)  # only the silence of the current session counts
            if now - since >= too_long:
                answers += self._board.breach(event, "data_gap", (now - since) // NS_PER_S, instrument.id)
                since = now
            self.state.due = min(self.state.due, since + too_long)
        return answers
