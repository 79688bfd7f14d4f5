"""The books that run, with their settings. Every worker reads them from topic `books`.

Desks write the topic as they process the journal. Workers therefore need no book lists of their own, and any
disagreement between them is short.
"""

import zlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from itertools import chain
from logging import getLogger

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.book.parse import as_read_now
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.fields import MAX_SETTINGS_CHARS
from quorum.schemas.migrations.books import as_its_file_reads
from quorum.schemas.topics import BOOKS
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor.monitoring.health import NextOffsets
from quorum.streams.supervisor.restart_loop import Turns, WorkerService

POLL_S = 0.5
LOST_SETTINGS = (
    f"`{BOOKS}` lacks its settings; `quorum books apply BOOK.yaml --edits` or `quorum live` takes them from its journal"
    " (docs/runbook.md#lost-topic)"
)
log = getLogger("quorum.registry")


class Registry(WorkerService):
    """The running books. One thread reads the topic; any thread may query the result."""

    def __init__(self, event_log: EventLog, books: Iterable[Book] = ()) -> None:
        """Start with `books` only; `load` reads the topic."""
        self._tail = event_log.tail(BOOKS)
        self._running = {book.name: book for book in books}
        self.books = tuple(self._running.values())
        """The running books, sorted by name. The tuple remains the same object until something changes."""
        self.retired: frozenset[str] = frozenset()
        """The names of the retired books."""
        self.files = dict(self._running)
        """What each book's file said at the last start that applied it, or else the book's first settings."""
        self.unreadable: dict[str, str] = {}
        """Why this version cannot read the latest settings of a book, by name."""
        self._started_at: dict[str, int] = {}

    def unknown(self, books: Iterable[Book]) -> list[str]:
        """Return the names of those books that neither run nor have been retired."""
        return sorted({book.name for book in books} - {book.name for book in self.books} - self.retired)

    def book(self, name: str) -> Book:
        """Return the settings of a running book. Raises QuorumError if there is none of that name."""
        book = self._running.get(name)
        if book:
            return book
        retired = " (it has been retired)" if name in self.retired else ""
        running = ", ".join(sorted(self._running))
        raise QuorumError(f"no book {name!r} is running{retired}; running books: {running or 'none'}")

    def started_at(self, book: str) -> int:
        """Return the time in ns at which a book began; 0 if unknown."""
        return self._started_at.get(book, 0)

    @property
    def first_book(self) -> str:
        """Return the first book that ever ran here, retired or not; empty if there was none.

        All workers agree on it, whatever changes later, so it determines which of them does the work that only one may
        do.
        """
        names = self._started_at or self._running  # books that were only given to the constructor have no start time
        return min(names, key=lambda book: (self.started_at(book), book), default="")

    def load(self) -> None:
        """Read the topic to its current end. Raises LogError if it cannot be read."""
        for event in chain.from_iterable(self._tail.catch_up()):
            self._apply(event)

    def turns(self) -> Turns:
        """Keep the running books' settings up to date from the topic `books`, until stopped."""
        while True:
            yield 0
            self.refresh(POLL_S)

    def refresh(self, wait_s: float = 0.0) -> bool:
        """Apply the new records of the topic `books`, waiting up to `wait_s` for one. Return whether there were any."""
        events = self._tail.poll(wait_s)
        for event in events:
            self._apply(event)
        return bool(events)

    def _apply(self, event: Event) -> None:
        """Start, change or retire a book, as a record of the topic `books` says."""
        # Other threads read the attributes, so they are replaced and not changed in place.
        if isinstance(event, BookChanged) and event.book not in self.retired:  # desks may resend it
            book = self._read_settings(event)
            if book is None:
                return
            self._update_file(event)
            self._started_at = {book.name: event.observed_at} | self._started_at  # the first time stays
            self._running = self._running | {book.name: book}
        elif isinstance(event, BookRetired):
            self._running = {name: book for name, book in self._running.items() if name != event.book}
            self.retired = self.retired | {event.book}

        self.books = tuple(self._running[name] for name in sorted(self._running))

    def _read_settings(self, change: BookChanged) -> Book | None:
        """Return a book's new settings, and update `unreadable`. Log an error and return None if they are unusable."""
        try:
            book = book_of(change.settings)
        except BookError as error:  # written by another version of the software
            self.unreadable[change.book] = str(error)
            log.error(  # noqa: TRY400 - one sentence
                "book ignored: this version cannot read its settings",
                extra={"book": change.book, "error": str(error)},
            )
            return None

        if book.name != change.book:
            log.error("settings ignored: they are another book's", extra={"book": change.book})
            return None
        self.unreadable.pop(book.name, None)
        return book

    def _update_file(self, change: BookChanged) -> None:
        """Record what a book's file said at this change, so that a later start can tell whether it was edited."""
        # A change may carry the book's file, compressed. Until one does, the book's first settings stand for the file.
        first_file = {change.book: file_of(change.settings)}
        self.files = first_file | self.files  # a file that is already recorded wins
        if not change.file:
            return

        with suppress(zlib.error, UnicodeError, BookError):  # a damaged file must not stop the book
            max_bytes = 4 * MAX_SETTINGS_CHARS  # UTF-8 takes up to four bytes for a character
            text = zlib.decompressobj().decompress(change.file, max_bytes).decode()
            self.files = self.files | {change.book: file_of(text)}

    def close(self) -> None:
        """Disconnect."""
        self._tail.close()


def loaded_registry(event_log: EventLog) -> Registry:
    """Return the books that run now. Raises LogError if they cannot be read."""
    with closing(Registry(event_log)) as registry:
        registry.load()
    return registry


class ServiceForBooks(WorkerService):
    """Runs a service for the running books that need it, and rebuilds it when those books or their settings change.

    While there is no such book, nothing runs.
    """

    def __init__(
        self,
        registry: Registry,
        needs_service: Callable[[Book], object],
        make_service: Callable[[Sequence[Book]], WorkerService],
    ) -> None:
        self._registry = registry
        self._needs_service = needs_service
        self._make_service = make_service
        self._service: WorkerService | None = None

    def next_offsets(self) -> NextOffsets:
        service = self._service
        return service.next_offsets() if service else {}

    def turns(self) -> Turns:
        """Run the service, passing on the pauses that it yields, and build a new one whenever its books change."""
        while True:
            running_books = self._registry.books
            served_books = list(filter(self._needs_service, running_books))
            self._service = self._make_service(served_books) if served_books else None
            service_turns = self._service.turns() if self._service else _idle()

            with closing(service_turns):
                for pause_s in service_turns:
                    yield pause_s

                    # A change to a book that does not need the service leaves the service running.
                    if self._registry.books is not running_books:
                        running_books = self._registry.books
                        if list(filter(self._needs_service, running_books)) != served_books:
                            break


def _idle() -> Turns:
    """Pause forever, in place of a service that no book needs."""
    while True:
        yield POLL_S


def file_of(settings: str) -> Book:
    """Convert a book's stored settings to what this release would read from the unedited file that they came from.

    An older release may have stored other defaults than this one fills in. After the conversion, any difference from
    the real file is an edit by the user, and a changed default does not alter a running book. Raises BookError.
    """
    return as_read_now(book_of(settings, as_its_file_reads))
