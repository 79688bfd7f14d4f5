"""Requests that change the settings of books, and the current state of a book."""

import json  # orjson would round a setting's integer of more than 64 bits
import zlib
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.policy.setting_changes import settings_sha256
from quorum.runtime.command_envelope import envelope
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import check_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.fields import MAX_SETTINGS_CHARS
from quorum.schemas.topics import BOOKS
from quorum.streams.event_log import EventLog
from quorum.streams.ops.command_signing import signed
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.registry import LOST_SETTINGS, Registry
from quorum.user_code.trust import may_run_live


def present_state(event_log: EventLog, name: str) -> BookRunner:
    """Return a book restored from its newest snapshot and brought to the end of its journal. Publishes nothing."""
    host = BookRunner(name)
    for entries in event_log.journal(name, host):
        host.feed(entries)
    return host


def code_run_by(event_log: EventLog, name: str) -> list[Code]:
    """Return every Python file in the settings that a book has had, oldest first."""
    books = (book_of(each.settings) for each in event_log.events(BOOKS, name) if isinstance(each, BookChanged))
    return list(dict.fromkeys(code for book in books for code in book.code))


class Start(NamedTuple):
    """The settings with which a book starts or continues (`book`), with those of its file and those now running."""

    book: Book
    file: Book
    running: Book | None = None
    is_edited: bool = True
    """Whether the file is new, or differs from that of the last start."""
    is_recovered: bool = False
    """Whether `books` has lost the settings. The request then makes the desk publish them again."""
    own_executor: bool = False
    """Whether a book that begins now is traded by the user's own executor."""

    def requests(self, operator: str, reason: str = "") -> list[BookChangeRequested]:
        """Return the request that applies the file's edits, if one is needed.

        Raises BookError if it is too long, or if this operator may not recover the book.
        """
        if not self.is_edited:
            return []
        request = change_request(self.book, operator, reason or "the book's file was new or had changed at start-up")
        if self.running is None:
            return [replace(request, own_executor=self.own_executor and not self.book.accounts)]
        if self.book == self.running and self.book.operators and request.operator not in self.book.operators:
            if self.is_recovered:
                raise BookError(f"{self.book.name} needs one of its operators: {LOST_SETTINGS}")
            return []  # it would only raise a critical alert
        file = zlib.compress(_settings_text(self.file).encode())
        return [replace(request, file=file, replaces_sha256=settings_sha256(settings_of(self.running)))]


def start_of(registry: Registry, file: Book) -> Start:
    """Return the settings with which a book starts or continues, given those in its `file`.

    A new book uses the file as it is. A running book keeps its current settings, plus the edits made to the file since
    the last start. Raises BookError if those edits contradict the other settings, or if the current settings are
    unreadable or have code that is not trusted.
    """
    if why := registry.unreadable.get(file.name):
        raise BookError(f"{file.name} cannot continue: {why}; close it with the version that started it, and rename it")
    running = next((book for book in registry.books if book.name == file.name), None)
    if running is None:
        return Start(file, file)
    if (old := registry.files[file.name]) == file:
        return Start(running, file, running, is_edited=False)
    book = book_of(json.dumps(_merged(*(json.loads(settings_of(each)) for each in (running, old, file)))))
    check_book(book, running)
    for code in book.code:
        if code not in file.code and not may_run_live(code):
            raise BookError(f"{book.name} runs {code}, which is not trusted here; use `quorum books apply`")
    return Start(running if book == running else book, file, running)


def _merged(running: object, old: object, new: object) -> object:
    """Merge three versions of a setting. `...` is a missing one. Lists and Python files change as a whole."""
    if old == new:
        return running
    if not (isinstance(running, dict) and isinstance(old, dict) and isinstance(new, dict)) or "sha256" in new:
        return new
    merged = {key: _merged(*(each.get(key, ...) for each in (running, old, new))) for key in new | running}
    return {key: value for key, value in merged.items() if value is not ...}


def change_request(book: Book, operator: str, reason: str = "") -> BookChangeRequested:
    """Return the request to run a book with these settings from now on. Raises BookError if they are too long."""
    return BookChangeRequested(**envelope(book.name, "change", operator), reason=reason, settings=_settings_text(book))


def _settings_text(book: Book) -> str:
    settings = settings_of(book)
    if (size := len(settings.encode())) > MAX_SETTINGS_CHARS:
        raise BookError(
            f"{book.name} cannot run live: its settings have {size:,} bytes, and a Kafka message has room"
            f" for {MAX_SETTINGS_CHARS:,}; split its {len(book.instruments):,} instruments over several books"
        )
    return settings


def request_changes(event_log: EventLog, books: Iterable[Book], operator: str) -> None:
    """Request new settings for books. They apply once the sequencer and the desk have processed the request."""
    requests = [change_request(book, operator) for book in books]
    event_log.publisher().publish(signed(request, event_log) for request in requests)
