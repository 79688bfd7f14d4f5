"""Keeps two live books from sharing a name or an account, whichever logs they run on."""

from __future__ import annotations

from collections.abc import Sequence

from quorum.agents.common.changes import sharing_refusal
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.streams.embedded.log import EmbeddedLog
from quorum.streams.event_log import EventLog
from quorum.streams.journal.registry import Registry, loaded_registry


def check_admissible(event_log: EventLog, registry: Registry, books: Sequence[Book], *, is_kafka_chosen: bool) -> None:
    """Raise BookError if a book's name is duplicated or retired, or if it conflicts with another over an account.

    A book that is new on Kafka is also checked against SQLite logs of the same name. `is_kafka_chosen` says that the
    user has named a cluster explicitly.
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
            _refuse_second_copy(book, event_log, is_kafka_chosen=is_kafka_chosen)


def _refuse_second_copy(book: Book, kafka: EventLog, *, is_kafka_chosen: bool) -> None:
    """Raise BookError if a book that is new on Kafka is on its way there, or could be mistaken for an embedded one."""
    embedded = EmbeddedLog.of(book.name)
    if embedded.store.is_moving and embedded.store.fact("moved_to") == kafka.deployment():
        raise BookError(f"the move of {book.name} is not finished; finish it with `quorum live BOOK.yaml --move`")
    if embedded.has_book and not is_kafka_chosen:
        raise BookError(
            f"{book.name} has a log in {embedded.where}; bring it along with `quorum live BOOK.yaml --move`, or use"
            " another name"
        )
