"""A running book whose settings a test changes."""

from collections.abc import Iterable
from decimal import Decimal
from typing import Any

from quorum.agents import valuation
from quorum.agents.running import RunningBook, open_positions
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.decisions import (
    ConsensusReached,
)
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import filled, wants
from tests.support.agents.builders import (
    BTC,
    bar,
    clock,
    make_book,
    make_input,
    target_book,
)
from tests.support.agents.invariants import step_or_vote
from tests.support.agents.scene import all_of, journaled, tick_of

WIDE = {"order_pct": 10.0, "max_position_pct": 100.0, "max_exposure_pct": 1000.0, "max_price_age_s": 10**6}


class Stage:
    """Feeds a running book one moment at a time. It trades on votes if it has `models`, else on stated targets."""

    def __init__(self, *instruments: Any, **sections: Any) -> None:
        self.running = RunningBook("book")
        self.seq = 0
        self.sections = sections
        self.change(0, *instruments)
        names = [instrument.id for instrument in self.book.instruments]
        self.send(clock(0), *(bar(1, 100.0, key=name) for name in names))

    @property
    def desk(self) -> Any:
        return self.running.desk

    @property
    def book(self) -> Book:
        book: Book = self.desk.book
        return book

    def send(self, *events: Event) -> list[Event]:
        answers: list[Event] = []
        for event in events:
            answers += self.record(event)
            while self.running.desk and self.running.due <= self.desk.now:
                answers += self.record(tick_of(self.desk))
        return answers

    def record(self, event: Event) -> list[Event]:
        self.seq += 1
        entry = journaled(event, "book", self.seq)
        return step_or_vote(self.desk, entry) if type(entry) is ConsensusReached else self.running.process(entry)

    def held(self, key: str = BTC) -> Decimal:
        return open_positions(self.desk).get(key, Decimal(0))

    def change(self, minutes: float, *instruments: Any, **sections: Any) -> list[Event]:
        """Request the stage's initial settings with the given changes."""
        settings = {"risk": WIDE} | self.sections
        settings |= {
            name: settings.get(name, {}) | section if isinstance(section, dict) else section
            for name, section in sections.items()
        }
        book = (make_book if "models" in settings else target_book)(instruments or (BTC,), **settings)
        return self.send(make_input(BookChangeRequested, minutes, "book", operator="ann", settings=settings_of(book)))

    def fill(self, answers: Iterable[Event], price: float = 100.0) -> list[Event]:
        return self.send(*(filled(o, price) for o in all_of(OrderRequested, answers) if o.order_type == "market"))

    def set_position(self, target: str = "long", minutes: float = 1, key: str = BTC, **levels: Any) -> list[Event]:
        """Move the book to a position; return the events that led to it."""
        answers = self.send(wants(minutes, target, key, **levels))
        self.fill(answers)
        return answers

    def equity(self) -> Decimal:
        equity: Decimal = valuation.equity(self.desk)
        return equity
