"""Takes a book's settings from its journal if `books` has lost them, so that its file cannot loosen its limits."""

from collections.abc import Sequence

from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.schemas.topics import BOOKS, PROGRESS
from quorum.streams.event_log import EventLog
from quorum.streams.ops.changes import Start, restore_runner, start_of
from quorum.streams.ops.overview import NEWEST
from quorum.streams.workers.sequencer.registry import Registry


def lost_books(event_log: EventLog, registry: Registry, books: Sequence[Book]) -> list[str]:
    """Return the names of those books that have run before, but whose settings the topic `books` has lost."""
    unregistered = {book.name for book in books} - {book.name for book in registry.books}
    if not unregistered:
        return []
    with event_log.watcher({topic: NEWEST[topic] for topic in (BOOKS, PROGRESS)}) as watcher:
        return [
            view.book
            for view in watcher.overview.sorted_views()
            if view.book in unregistered and view.has_lost_settings
        ]


def starts_of(event_log: EventLog, registry: Registry, files: Sequence[Book]) -> list[Start]:
    """Return the settings with which each book file starts or continues; see `start_of`.

    If the topic `books` has lost a book's settings, they are recovered from its journal.
    """
    lost_names = lost_books(event_log, registry, files)
    return [
        _start_from_journal(event_log, file) if file.name in lost_names else start_of(registry, file) for file in files
    ]


def _start_from_journal(event_log: EventLog, file: Book) -> Start:
    """Return a start with the settings in force, as replayed from the book's journal. Raises BookError if that fails.

    The book's `file` changes none of them. Without the topic `books`, a value that the user has just edited cannot be
    told from an old one that a command has since replaced.
    """
    runner = restore_runner(event_log, file.name)
    if runner.is_stopped or not runner.seq:
        raise BookError(
            f"{file.name} has run before, but neither `{BOOKS}` nor its journal shows the limits in force; run"
            " `quorum ops lake restore`, or choose another name (docs/runbook.md#lost-topic)"
        )
    if runner.running.is_retired:
        raise BookError(f"{file.name} has been retired, and its name can't be reused; choose another name")

    desk = runner.running.desk
    if desk is None:  # its first settings were refused, so the file starts it
        return Start(book=file, file=file)
    return Start(book=desk.book, file=file, running=desk.book, is_recovered=True)
