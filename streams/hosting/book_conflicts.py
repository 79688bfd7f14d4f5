"""Keeps two live books from sharing a name or an account, whichever logs they run on."""

from __future__ import annotations

from collections.abc import Sequence

from quorum.agents.common.changes import sharing_refusal
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.streams.embedded.log import EmbeddedLog
from quorum.streams.event_log import EventLog
from quorum.streams.journal.registry import Registry, loaded_registry


def check_admissible(event_log: EventLog, registry: Registry, books: Sequence[Book]) -> None:
    """Raise BookError if a book's name is duplicated or retired, or if it conflicts with another over an account.

    A book that is new on Kafka may not have the name of a SQLite log either.
    """
    names, running = [book.name for book in books], {book.name for book in registry.books}
    if twice := sorted({name for name in names if names.count(name) > 1}):
        raise BookError(f"two files have a book named {twice[0]!r}; book names must be unique")
    for book in books:
        if book.name in registry.retired:
            raise BookError(f"{book.name} has been retired, and its name can't be reused; choose another name")
        embedded = [each for log in EmbeddedLog.all() for each in loaded_registry(log).books] if book.accounts else []
        if refusal := sharing_refusal(book, [*registry.books, *books, *embedded]):
            raise BookError(refusal)
        if book.name not in running and not isinstance(event_log, EmbeddedLog):
            _refuse_second_copy(book.name)


def _refuse_second_copy(name: str) -> None:
    """Raise BookError if a SQLite log has this name. On Kafka, the book would start without its positions."""
    embedded = EmbeddedLog.of(name)
    if embedded.store.exists:
        raise BookError(
            f"{name} has a log in {embedded.where}; close its positions, retire it with `quorum books retire {name}`,"
            " and start it on Kafka under a new name (docs/guides/paper.md#switch-to-kafka)"
        )
