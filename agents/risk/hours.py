"""Lets the strategy retry an entry that was refused outside trading hours, once its venue opens."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.calendar import calendars
from quorum.agents.strategy import Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeRejected


class HoursState(State, kw_only=True):
    """`due` is the earliest time in `opens_at`."""

    opens_at: dict[str, int]
    """Instruments with a refused entry, to the time at which one of their venues opens."""


class Hours(Agent[HoursState]):
    """Ends the strategy's wait when a venue opens."""

    name = "hours"

    def __init__(self, book: Book, strategy: Strategy) -> None:
        """Start without waiting entries."""
        super().__init__(book, HoursState(opens_at={}))
        self._strategy, self._calendars = strategy, calendars(book)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the start and the end of a wait."""
        return {TradeRejected: self.on_trade_rejected, ClockTicked: self.on_clock_ticked}

    def adapt(self, before: Book) -> None:
        """Wait for nothing: under new settings, the strategy proposes every refused entry again."""
        self.state.opens_at, self.state.due = {}, NEVER

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """Wait until one of the instrument's venues opens."""
        if event.reason == "the venue is closed" and not event.request:
            venues = filter(None, (self._calendars[k] for k in self.listings[self.index_of[event.instrument]]))
            self.state.opens_at[event.instrument] = min(venue.next_open(event.observed_at) for venue in venues)
            self.state.due = min(self.state.opens_at.values())
        return ()

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Let the strategy propose again with the next price. The last one is from before the open."""
        state = self.state
        if event.observed_at >= state.due:
            for name in [name for name, at in state.opens_at.items() if at <= event.observed_at]:
                del state.opens_at[name]
                self._strategy.rest(self.lead_of[name], 0)
            state.due = min(state.opens_at.values(), default=NEVER)
        return ()
