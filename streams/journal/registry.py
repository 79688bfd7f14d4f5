"""The books that run on a cluster, with their settings. Every worker reads them from topic `books`.

Desks write the topic as they process the journal. Workers therefore need no book lists of their own, and any
disagreement between them is short.
"""

from __future__ import annotations

from collections.abc import Iterable
from logging import getLogger

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.errors import BookError, KafkaError
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.reading import Reader
from quorum.streams.kafka.records import read_own
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import BOOKS, places_of
from quorum.streams.supervision import Part, Turns

POLL_S = 0.5
TIMEOUT_S = 30.0
log = getLogger("quorum.registry")


class Registry(Part):
    """The running books. One thread reads the topic; any thread may query the result."""

    def __init__(self, kafka: Kafka, books: Iterable[Book] = ()) -> None:
        """Start with `books` only; `load` reads the topic."""
        self._kafka = kafka
        self._running = {book.name: book for book in books}
        self.books = tuple(self._running.values())
        """The running books, sorted by name. The tuple remains the same object until something changes."""
        self.retired: frozenset[str] = frozenset()
        """The names of the retired books."""
        self._started_at: dict[str, int] = {}
        self._reader: Reader | None = None
        self._next = dict.fromkeys(places_of([BOOKS]), 0)

    def started_at(self, book: str) -> int:
        """Return the time in ns at which a book began; 0 if unknown."""
        return self._started_at.get(book, 0)

    @property
    def first_book(self) -> str:
        """Return the first book that ever ran here, retired or not; empty if there was none.

        All workers agree on it, whatever changes later, so it determines which of them does the work that only one may
        do.
        """
        return min(self._started_at or self._running, key=lambda book: (self.started_at(book), book), default="")

    def load(self) -> None:
        """Read the topic to its current end. Raises KafkaError if the cluster does not answer."""
        bounds = bounds_of(self._kafka, self._next)
        waited_s = 0.0
        while any(self._next[place] < end for place, (_, end) in bounds.items()):
            if self.refresh(POLL_S):
                waited_s = 0.0
                continue
            waited_s += POLL_S
            if waited_s >= TIMEOUT_S:
                raise KafkaError(f"no records from {self._kafka.name(BOOKS)} for {TIMEOUT_S:g} s; check the broker")

    def turns(self) -> Turns:
        """Follow the topic."""
        while True:
            yield 0
            self.refresh(POLL_S)

    def refresh(self, wait_s: float = 0.0) -> bool:
        """Process new records. Return whether there were any."""
        if self._reader is None:
            self._reader = Reader(self._kafka, self._next, group="registry", reset="earliest", finds_ends=True)
        try:
            records = self._reader.gather(wait_s, 1_000)
        except KafkaError:
            self.close()  # the next reader repeats the records that came with the error
            raise
        for message in records:
            if event := read_own(message, Event):
                self._apply(event)
        before, self._next = self._next, dict(self._reader.offsets)
        return bool(records) or self._next != before

    def _apply(self, event: Event) -> None:
        if isinstance(event, BookChanged) and event.book not in self.retired:  # desks may resend it
            try:
                book = book_of(event.settings)
            except BookError as error:  # written by another version of the software
                log.error(  # noqa: TRY400 - one sentence
                    "book ignored: this version cannot read its settings",
                    extra={"book": event.book, "error": str(error)},
                )
                return
            if book.name != event.book:
                log.error("settings ignored: they are another book's", extra={"book": event.book})
                return
            self._started_at = {book.name: event.observed_at} | self._started_at
            self._running = self._running | {book.name: book}
        elif isinstance(event, BookRetired):
            self._running = {name: book for name, book in self._running.items() if name != event.book}
            self.retired = self.retired | {event.book}
        self.books = tuple(self._running[name] for name in sorted(self._running))

    def close(self) -> None:
        """Disconnect."""
        if self._reader is not None:
            self._reader.close()
            self._reader = None
