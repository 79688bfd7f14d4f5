"""A live book and the host of its code, joined by a journal in memory. The test decides when answers arrive."""

from typing import Any

from msgspec.structs import replace

from quorum.agents.running import RunningBook
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookChangeRequested, ClockTicked
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.host.loading import load_file


class LiveBook:
    """Both restart from their snapshots before each input. Methods return the desk's events."""

    def __init__(self, book: Book, now: int) -> None:
        self.book = book
        self.now = now
        self.seq = 0
        self.running = RunningBook(book.name)
        self.follower = StrategyRunner(book.name, load=load_file)
        self.emitted: list[Event] = []
        self.command(BookChangeRequested, settings=settings_of(book))
        self.answer()

    def journal(self, *events: Event) -> list[Event]:
        """Journal the inputs of a moment, and the clock events that they call for."""
        first = len(self.emitted)
        self.running.restore(self.running.snapshot())
        if saved := self.follower.snapshot():
            self.follower = StrategyRunner(self.book.name, load=load_file)
            assert self.follower.restore(saved)
        for event in events:
            self._append(event)
        while self.running.due <= self.now:
            self._append(self._input(ClockTicked))
        return self.emitted[first:]

    def answer(self) -> list[Event]:
        """Journal what the host owes, until it owes nothing."""
        emitted: list[Event] = []
        while answers := self.follower.answers(self.now):
            emitted += self.journal(*answers)
        return emitted

    def send(self, *events: Event) -> list[Event]:
        """Journal inputs, each with the host's answers."""
        return [each for event in events for each in self.journal(event) + self.answer()]

    def command(self, kind: Any, **fields: str) -> list[Event]:
        return self.journal(self._input(kind, operator="ann", **fields))

    def wait(self, seconds: int) -> list[Event]:
        self.now += seconds * NS_PER_S
        return self.journal(self._input(ClockTicked))

    def _input(self, kind: type[Event], **fields: Any) -> Event:
        return kind(id=f"input-{self.seq}", key=self.book.name, occurred_at=self.now, observed_at=self.now, **fields)

    def _append(self, event: Event) -> None:
        self.seq, self.now = self.seq + 1, max(self.now, event.observed_at)
        entry = replace(decode(encode(event)), book=self.book.name, seq=self.seq, observed_at=self.now)
        self.follower.feed([entry, entry])  # a repeated entry counts once
        self.emitted += self.running.process(entry)
