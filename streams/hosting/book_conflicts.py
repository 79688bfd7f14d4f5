"""Keeps two live books from sharing a name or an account, whichever logs they run on."""

from collections.abc import Sequence
from contextlib import closing, suppress

from quorum.agents.policy.setting_changes import account_names, sharing_refusal
from quorum.files.user_folders import KafkaNote, add_books_folder_to_user_index, books_folder, kafka_notes
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.streams.event_log import EventLog
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.workers.sequencer.registry import Registry, loaded_registry


def check_admissible(event_log: EventLog, registry: Registry, books: Sequence[Book]) -> None:
    """Raise BookError if a book's name is duplicated or retired, or if it conflicts with another over an account.

    A book that has run on Kafka never starts on a SQLite log, nor the other way round: it would lack its positions.
    """
    names = [book.name for book in books]
    duplicates = {name for name in names if names.count(name) > 1}
    if duplicates:
        raise BookError(f"two files have a book named {min(duplicates)!r}; book names must be unique")

    running_names = {book.name for book in registry.books}
    for book in books:
        if book.name in registry.retired:
            raise BookError(f"{book.name} has been retired, and its name can't be reused; choose another name")

        # Two books in one account could not be reconciled with the venue. Books in SQLite logs count too.
        embedded_books: list[Book] = []
        if book.accounts:
            embedded_books = [other for log in EmbeddedLog.all() for other in loaded_registry(log).books]
        if refusal := sharing_refusal(book, [*registry.books, *books, *embedded_books]):
            raise BookError(refusal)

        # A book that is new to this log must not have run on the other kind.
        if book.name in running_names:
            continue
        if isinstance(event_log, EmbeddedLog):
            _refuse_book_of_kafka(book)
        else:
            _refuse_book_of_sqlite(book.name)


def remember_kafka(event_log: EventLog, books: Sequence[Book]) -> None:
    """If `event_log` is on Kafka, leave a note on this machine that these books run there, and in which accounts.

    A later start on a SQLite log reads the notes, so that it does not take one of these names or accounts. Their
    folder is added to the user's index of book folders, so that a shell with another folder setting finds them too.
    """
    if isinstance(event_log, EmbeddedLog):
        return
    for book in books:
        with suppress(OSError):  # a read-only folder can get no SQLite log either
            books_folder().mkdir(mode=0o700, parents=True, exist_ok=True)
            KafkaNote(books_folder() / f"{book.name}.kafka", event_log.address, frozenset(account_names(book))).write()
            add_books_folder_to_user_index()


def release_accounts(event_log: EventLog, name: str) -> None:
    """Note on this machine that a book on Kafka has been retired, so another may use its accounts."""
    brokers, _, _ = event_log.address.partition("/")
    for note in kafka_notes(name):
        if note.address in (event_log.address, brokers):  # a stored note may lack the namespace
            with suppress(OSError):
                note._replace(accounts=frozenset()).write()


def is_taken_by_live_book(name: str) -> bool:
    """Return whether a book of this name has run on Kafka, or has a SQLite log with accounts."""
    embedded = EmbeddedLog.of(name)
    if not embedded.store.exists:
        return bool(kafka_notes(name))
    with closing(embedded.store):
        registry = loaded_registry(embedded)

    # Accounts count whether the book's present settings have them, or the file it was started from. The registry keeps
    # that file even for a retired book.
    return any(book.accounts for book in (*registry.books, *registry.files.values()))


def _refuse_book_of_kafka(book: Book) -> None:
    """Raise BookError if a book on Kafka has this book's name, or one of its accounts."""
    for note in kafka_notes(book.name):
        raise BookError(
            f"{book.name} has its log on {note.where}; continue it there with --kafka or"
            f" QUORUM_KAFKA_BOOTSTRAP. To start a new book without Kafka, choose another name, or delete {note.path}"
        )
    for note in kafka_notes():
        if accounts := note.accounts & account_names(book):
            raise BookError(
                f"{note.path.stem} already trades in the account {min(accounts)}, on {note.where}; retire it there, or"
                f" give {book.name} a subaccount and a `profile`. If it is already retired, delete {note.path}"
            )


def _refuse_book_of_sqlite(name: str) -> None:
    """Raise BookError if a SQLite log has this name. On Kafka, the book would start without its positions."""
    embedded = EmbeddedLog.of(name)
    if embedded.store.exists:
        raise BookError(
            f"{name} has a log in {embedded.where}; close its positions, retire it with `quorum books retire {name}`,"
            " and start it on Kafka under a new name (docs/live.md#switch-to-kafka)"
        )
