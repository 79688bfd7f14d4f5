"""A desk that receives one event at a time, with the invariants checked after each."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

from quorum.agents.desk import Desk
from quorum.agents.series.evaluate import NO_CODE, Runtime
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import CancelRequested
from quorum.schemas.events.verdicts import QuestionAsked, VerdictRequested, requests_of
from tests.agents.builders import BTC, bar
from tests.agents.invariants import Witness

E = TypeVar("E", bound=Event)


class Scene:
    """Feeds a desk one event at a time, records what it emits, and checks the invariants."""

    def __init__(self, book: Book, runtime: Runtime = NO_CODE) -> None:
        """Create a desk for a book."""
        self.desk, self._runtime = Desk(book, runtime), runtime
        self.emitted: list[Event] = []
        self._witness = Witness(self.desk)

    def send(self, *events: Event) -> list[Event]:
        """Journal events one by one; return everything that the desk emits."""
        answers: list[Event] = []
        for event in events:
            answers += self._witness.apply(event)
        self.emitted += answers
        return answers

    def market(self, closes: Iterable[float], start: float = 1, key: str = BTC) -> list[Event]:
        """Close one bar per minute; return what the desk emits."""
        return self.send(*(bar(start + i, close, key=key) for i, close in enumerate(closes)))

    def restart(self) -> None:
        """Continue with a new desk that is restored from a snapshot."""
        saved, self.desk = self.snapshot(), Desk(self.desk.book, self._runtime)
        self.desk.restore(saved)
        self._witness.switch_to(self.desk)

    def snapshot(self) -> bytes:
        """Return the desk's encoded state."""
        return self.desk.snapshot()


def only(kind: type[E], events: Iterable[Event]) -> E:
    """Return the only event of a type; fail unless there is exactly one."""
    [found] = all_of(kind, events)
    return found


def all_of(kind: type[E], events: Iterable[Event]) -> list[E]:
    """Return the events of a type. A question counts as the requests that it contains."""
    if kind is VerdictRequested:
        events = requests_of(all_of(QuestionAsked, events)).values()
    return [event for event in events if type(event) is kind]


def kinds(events: Iterable[Event]) -> list[str]:
    """Return the type names of the events, in order."""
    return [type(event).__name__ for event in events]


def cancels(events: Iterable[Event]) -> set[str]:
    """Return the ids of the orders that the events ask to cancel."""
    return {event.order for event in all_of(CancelRequested, events)}
