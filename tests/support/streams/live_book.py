"""A live book's desk and strategy host, joined by a journal in memory."""

from collections.abc import Sequence

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookChangeRequested
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.runtime import live
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.numbering import JournalNumbering
from tests.support.agents.builders import make_input


class LiveBook(BookRunner):
    def __init__(self, book: Book, later_code: Sequence[Code] = (), minute: int = 0) -> None:
        super().__init__(book.name)
        self.journal: list[Event] = []
        self._entries = JournalNumbering()
        self._load = live((*book.code, *later_code))
        self.restart_strategy()
        begin = make_input(BookChangeRequested, minute, book.name, operator="ann", settings=settings_of(book))
        self.send(replace(begin, id="begin"))

    @property
    def desk(self) -> Desk:
        assert self.running.desk
        return self.running.desk

    def restart_strategy(self, snapshot: bytes = b"") -> None:
        self.follower = StrategyRunner(self.name, load=self._load)
        assert not snapshot or self.follower.restore(snapshot)

    def send(self, *events: Event) -> list[Event]:
        """Journal each moment of some events with the strategy's answers, and return what the desk emits."""
        emitted: list[Event] = []
        for time in dict.fromkeys(each.observed_at for each in events):
            emitted += self.record(*(each for each in events if each.observed_at == time)) + self.answer()
        return emitted

    def record(self, *events: Event) -> list[Event]:
        """Journal events and a clock event while the strategy is down."""
        entries = [self._entries.next_record(each, self.name) for each in events]
        self._entries.end_moment(self.name, entries)
        self.journal += entries
        emitted = self.feed(entries)
        assert self.failure is None
        return emitted

    def answers(self) -> list[Event]:
        self.follower.feed(self.journal[self.follower.seq :])
        return [decode(encode(each)) for each in self.follower.answers(self.now)]

    def answer(self) -> list[Event]:
        emitted: list[Event] = []
        while answers := self.answers():
            emitted += self.record(*answers)
        return emitted
