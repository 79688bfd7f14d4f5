"""Requests that change the settings of books, and the current state of a book."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence

from quorum.connectors.files.trust import is_trusted
from quorum.envelope import envelope
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import check_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.fields import MAX_SETTINGS_CHARS
from quorum.schemas.topics import BOOKS
from quorum.streams.desk.bookhost import BookHost
from quorum.streams.eventlog import EventLog
from quorum.streams.ops.operators import signed


def present_state(event_log: EventLog, name: str, named: Sequence[Code] = ()) -> BookHost:
    """Return a book restored from its newest snapshot and brought to the end of its journal. Publishes nothing.

    Raises BookError if that takes code which is neither trusted nor `named`.
    """
    host = BookHost(name, named=named)
    for entries in event_log.journal(name, host):
        host.feed(entries)
    if host.untrusted and host.failure:
        raise BookError(host.failure.error)
    return host


def code_run_by(event_log: EventLog, name: str) -> list[Code]:
    """Return every Python file in the settings that a book has had, oldest first."""
    books = (book_of(each.settings) for each in event_log.events(BOOKS, name) if isinstance(each, BookChanged))
    return list(dict.fromkeys(code for book in books for code in book.code))


def with_edits(running: Book, old_file: str | None, file: Book) -> Book:
    """Return a running book with the edits of its file since that had the settings `old_file`; all of it without those.

    Raises BookError if they contradict the other settings, or if those have code that is not trusted.
    """
    books = running, book_of(old_file) if old_file else running, file
    if books[1] == file:
        return running
    book = book_of(json.dumps(_merged(*(json.loads(settings_of(each)) for each in books))))
    check_book(book)
    for code in book.code:
        if code not in file.code and not is_trusted(code):
            raise BookError(f"{book.name} runs {code}, which is not trusted here; use `quorum books apply`")
    return book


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
    settings = settings_of(book)
    if len(settings) > MAX_SETTINGS_CHARS:
        raise BookError(
            f"{book.name} cannot run live: its settings have {len(settings):,} characters, and a Kafka message has room"
            f" for {MAX_SETTINGS_CHARS:,}; split its {len(book.instruments):,} instruments over several books"
        )
    return BookChangeRequested(**envelope(book.name, "change", operator), reason=reason, settings=settings)


def request_changes(event_log: EventLog, books: Iterable[Book], operator: str, reason: str = "") -> None:
    """Request new settings for books. They apply once the sequencer and the desk have processed the request."""
    requests = [change_request(book, operator, reason) for book in books]
    event_log.publisher().publish(signed(request, event_log) for request in requests)
