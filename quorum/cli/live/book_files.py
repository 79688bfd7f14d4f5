"""Loads the books that are about to trade."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from quorum.books.deciding import require_stop, session_ends_named
from quorum.books.definitions import missing_definitions
from quorum.books.files import admit_book, build_book, parse_settings, read_settings, require_checked
from quorum.cli.printing import warn
from quorum.cli.real_money import continued_book, stated_book
from quorum.reports.measures.price_watch import kind_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import as_stored
from quorum.schemas.book.logins import LoginInBookError
from quorum.schemas.errors import BookError, IdleSettingError
from quorum.schemas.zones import DAY_S
from quorum.strategies.isolation import run_isolated
from quorum.strategies.runtime import check_code


def load_live_book(path: Path, overrides: Sequence[str] | None, *, is_simulated: bool = False) -> Book:
    """Load a book, and warn if its archive is missing. A replay would notice that, but live trading needs no data.

    Raises BookError if it has real money and does not state what that requires. Any other book gets a warning,
    as does one that `is_simulated`. Its Python files are checked in a child process.
    """
    settings = read_settings(path, overrides)
    book = _admitted(settings, path, admit_book, is_simulated=is_simulated)
    require_checked(book, path)
    run_isolated([book], None, check_code, book)
    book = stated_book(settings, book, path, is_simulated=is_simulated)
    _require_deciding_settings(book, path, is_simulated=is_simulated)
    warn(*missing_definitions(settings, path))
    return book


def load_for_worker(path: Path, overrides: Sequence[str] | None, *, runs_code: bool = True) -> Book:
    """Load a book that was named to a worker, which must start again if the book is running. Raises BookError."""
    build = build_book if runs_code else parse_settings
    return _admitted(read_settings(path, overrides), path, build, is_simulated=False)


def _admitted(settings: dict[str, Any], path: Path, build: Callable[..., Book], *, is_simulated: bool) -> Book:
    try:
        return build(settings, path)
    except (IdleSettingError, LoginInBookError) as error:
        # An earlier release has accepted it, and a book with positions must be able to start again.
        running = continued_book(
            str(settings.get("name")), is_simulated=is_simulated, has_accounts=bool(settings.get("accounts"))
        )
        if running is None:
            raise
        book = build(as_stored(settings, running), path, running=running)
        warn(f"{book.name} continues as it ran, but a new book would be refused. {error}")
        return book


def _require_deciding_settings(book: Book, path: Path, *, is_simulated: bool) -> None:
    """Raise BookError if a book lacks a stop or a calendar that its trades depend on, unless it already runs so."""
    error = _left_open(book)
    if error is None:
        return

    # A book with positions must be able to start again.
    running = continued_book(book.name, is_simulated=is_simulated, has_accounts=bool(book.accounts))
    inherited = running and _left_open(running)
    if not inherited or inherited.code != error.code:
        raise error.in_file(path)
    warn(f"{book.name} continues, but a new book would be refused. {error}")


def _left_open(book: Book) -> BookError | None:
    """Return the error for a stop or a calendar that a book's trades depend on, and that it lacks."""
    try:
        require_stop(book)
    except BookError as error:
        return error
    if book.features.bar_s >= DAY_S or not session_ends_named(book):
        return None

    # A backtest sees in the bars whether a market closes. Before the first live bar, only the name can tell.
    for instrument in book.instruments:
        if instrument.traded and not instrument.calendar and kind_of(instrument) not in ("crypto", "perpetual"):
            problem = "the book trades by its open or its close; set its `calendar`, such as XNYS, CME, FOREX or 24/7"
            return BookError(f"{instrument.id}: {problem}", code="unknown_close", instrument=instrument.id)
    return None
