"""A desk and its strategy that receive scripted events, with the invariants checked after each."""

from collections.abc import Iterable
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.settings import new_desk
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import CancelRequested
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import QuestionAsked, VerdictRequested, requests_of
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.moments import Closed
from tests.support.agents.builders import BTC, bar
from tests.support.agents.invariants import Witness

MAX_TICKS = 100
"""A moment that needs more clock events is taken to be an endless loop."""


class Scene:
    """Hosts a book as a replay does, but the test plays the market, the venue, the models and the operators.

    Time passes only with the events that are sent. A deadline between two of them is noticed at the second.
    """

    def __init__(self, book: Book) -> None:
        """Start a book's desk, and load its strategy and its risk file."""
        self.desk = new_desk(book)
        self.host, self.witness = CodeHost(self.desk), Witness(self.desk)
        self.journal: list[Event] = []
        self.emitted: list[Event] = []
        self._closed: Closed = []

    def send(self, *events: Event) -> list[Event]:
        """Journal each event as a moment of its own; return everything that the desk emits."""
        return [answer for event in events for answer in self.moment(event)]

    def moment(self, *events: Event) -> list[Event]:
        """Journal events, then the strategy's answer, then clock events until all is decided; return what is
        emitted.
        """
        desk = self.desk
        first = len(self.emitted)
        self.record(*events)
        self._answer(desk.now)
        for _ in range(MAX_TICKS):
            if desk.decision_due_at > desk.now:
                return self.emitted[first:]
            self._journal(tick_of(desk))
        raise AssertionError("the desk never finishes deciding")

    def record(self, *events: Event) -> list[Event]:
        """Journal events without ending their moment; return what the desk emits."""
        first = len(self.emitted)
        for event in events:
            if type(event) is ClockTicked:
                self._answer(event.observed_at)
            self._journal(event)
        return self.emitted[first:]

    def market(self, closes: Iterable[float], start: float = 1, key: str = BTC) -> list[Event]:
        """Close one bar per minute; return what the desk emits."""
        return self.send(*(bar(start + i, close, key=key) for i, close in enumerate(closes)))

    def held(self, key: str = BTC) -> Decimal:
        """Return the signed quantity of a position."""
        return self.desk.instruments[key].position.quantity

    def restart(self) -> None:
        """Continue with a new desk and a newly loaded strategy, both restored from snapshots."""
        desk = self.desk.snapshot()
        host = self.host.snapshot()
        self.desk = self.witness.desk = new_desk(self.desk.book)
        self.desk.restore(desk)
        self.host = CodeHost(self.desk)
        self.host.restore(host)

    def change(self, book: Book) -> list[Event]:
        """Continue with other settings; return what follows from that."""
        events = self.witness.change(self.journal[-1], book)
        self.desk, self.host = self.witness.desk, self.host.continued(self.witness.desk)
        self.emitted += events
        return events + self.moment()

    def snapshot(self) -> bytes:
        """Return the desk's encoded state."""
        return self.desk.snapshot()

    def _answer(self, now: int) -> None:
        closed = self._closed
        self._closed = []
        if closed or self.host.due <= now:
            self.host.answer(closed, now, self._journal)

    def _journal(self, event: Event) -> None:
        entry = journaled(event, self.desk.book.name, self.desk.seq + 1)
        events = self.witness.apply(entry)
        self.journal.append(entry)
        self.emitted += events
        if type(entry) in MARKET_EVENTS:
            self._closed += [(self.desk.instruments[entry.key], each) for each in self.desk.closed_bars]
        else:
            for answer in list(self.host.follow(entry, events)):
                self._journal(answer)


def journaled(event: Event, book: str, seq: int) -> Event:
    """Return an event as a journal record. Targets that do not say what they saw have seen all entries before."""
    if isinstance(event, TargetsStated) and not (event.saw or event.bar_end):
        event = replace(event, saw=seq - 1)
    return replace(event, book=book, seq=seq)


def tick_of(desk: Desk) -> ClockTicked:
    """Return the clock event that ends a desk's present moment."""
    return ClockTicked(id=f"tick-{desk.seq}", key=desk.book.name, occurred_at=desk.now, observed_at=desk.now)


def only[E: Event](kind: type[E], events: Iterable[Event]) -> E:
    """Return the only event of a type; fail unless there is exactly one."""
    [found] = all_of(kind, events)
    return found


def all_of[E: Event](kind: type[E], events: Iterable[Event]) -> list[E]:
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
