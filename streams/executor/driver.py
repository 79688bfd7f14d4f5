"""Runs the executor's core against a venue, a clock and a log. The live worker and the simulation share it.

The driver keeps one rule: the events of a step are durable before its command reaches the venue.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from quorum.agents.executor import messages as m
from quorum.agents.executor.core import restore, step
from quorum.agents.executor.state import Difference
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import Event
from quorum.schemas.book.account import Account
from quorum.schemas.errors import VenueError
from quorum.schemas.events.placements import DifferenceFound

_logger = logging.getLogger(__name__)


class Log(Protocol):
    """A book's records in `orders` and `fills`."""

    def read(self) -> Iterable[Event]:
        """Return all of `orders`, then all of `fills`. Every order that `fills` mentions must be among them."""

    def append(self, events: Sequence[Event]) -> None:
        """Write events to `fills`, durably and in order. Raise if that fails or another executor has taken over."""


class Driver:
    """The executor of one book at one venue. If a method raises, drop the driver and build a new one."""

    def __init__(self, book: str, account: Account, venue: Venue, log: Log, clock: Callable[[], int]) -> None:
        """Rebuild the state from the log. `clock` returns ns. Raises VenueError if the markets cannot be read."""
        self._venue, self._log, self._clock = venue, log, clock
        self.state = restore(book, account, venue.instruments, venue.markets(), log.read())
        self.failure, self.failed_at = "", 0
        """The last error of a call to the venue, and its time."""

    def submit(self, request: m.Request | m.Halt) -> None:
        """Take a record of `orders` or a halt, for `work` to act on. Repeats and other venues' orders are ignored."""
        step(self.state, request)

    def work(self) -> bool:
        """Make the most urgent call to the venue. Return False if none is due; call again within a second."""
        commands = self._step(m.Tick(self._clock()))
        for command in commands:
            try:
                result = _call(self._venue, command)
            except VenueError as error:
                _logger.warning("%s: %s failed: %s", self.state.book, type(command).__name__, error)
                if not self.state.is_known_to_fail(command):  # that has an alert of its own
                    self.failure, self.failed_at = str(error), self._clock()
                result = m.Failure()
            self._step(m.Answer(self._clock(), command, result))
        return bool(commands)

    def _step(self, given: m.Input) -> list[m.Command]:
        self.state, events, commands = step(self.state, given)
        if events:
            self._log.append(events)
        for event in events:
            if isinstance(event, DifferenceFound):
                _logger.warning("%s: %s. %s", event.key, event.text, event.advice)
        return commands


def compare(
    book: str, account: Account, venue: Venue, history: Iterable[Event], clock: Callable[[], int]
) -> tuple[list[Difference], list[Event]]:
    """Reconcile once without placing, canceling or writing anything. `history` is what `Log.read` returns.

    Return the differences, and the events that an executor would write to catch up. Raises VenueError.
    """
    state = restore(book, account, venue.instruments, venue.markets(), history)
    state.is_read_only = True
    missed: list[Event] = []
    now = clock()  # time stands still, so that no poll falls due twice
    while True:
        state, events, commands = step(state, m.Tick(now))
        missed += events
        if not commands:
            return list(state.differences), missed
        for command in commands:
            missed += step(state, m.Answer(now, command, _call(venue, command)))[1]


def _call(venue: Venue, command: m.Command) -> object:  # noqa: C901, PLR0911 # one per method of the port
    match command:
        case m.Place(placements):
            return venue.place(placements)
        case m.Cancel(placement, venue_order):
            venue.cancel(placement, venue_order)
            return None
        case m.Find(placement):
            return venue.find(placement)
        case m.ReadQuote(instrument):
            return venue.quote(instrument)
        case m.Identify(instrument, venue_order):
            return venue.client_id(instrument, venue_order)
        case m.ReadMarkets():
            return venue.markets()
        case m.ReadOrders(instrument):
            return venue.open_orders(instrument)
        case m.ReadTrades(instrument, since):
            return venue.trades(instrument, since)
        case m.ReadFunding(instrument, since):
            return venue.funding(instrument, since)
        case m.ReadHoldings():
            return venue.holdings()
