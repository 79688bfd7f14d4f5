"""Loads the books that are about to trade."""

from collections.abc import Sequence
from pathlib import Path

from quorum.books.definitions import missing_definitions
from quorum.books.files import admit_book, read_settings, require_checked
from quorum.cli.printing import warn
from quorum.cli.real_money import continued_book, stated_book
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import as_stored
from quorum.schemas.errors import IdleSettingError
from quorum.strategies.isolation import run_isolated
from quorum.strategies.runtime import check_code


def load_live_book(path: Path, overrides: Sequence[str] | None, *, is_simulated: bool = False) -> Book:
    """Load a book, and warn if its archive is missing. A replay would notice that, but live trading needs no data.

    Raises BookError if it has real money and does not state what that requires. Any other book gets a warning,
    as does one that `is_simulated`. Its Python files are checked in a child process.
    """
    settings = read_settings(path, overrides)
    try:
        book = admit_book(settings, path)
    except IdleSettingError as error:
        # An earlier release has accepted it, and a book with positions must be able to start again.
        running = continued_book(
            str(settings.get("name")), is_simulated=is_simulated, has_accounts=bool(settings.get("accounts"))
        )
        if running is None:
            raise
        book = admit_book(as_stored(settings, running), path)
        warn(f"{book.name} continues as it ran, but a new book would be refused. {error}")
    require_checked(book, path)
    run_isolated([book], None, check_code, book)
    book = stated_book(settings, book, path, is_simulated=is_simulated)
    warn(*missing_definitions(settings, path))
    return book
