"""Options of the commands that open an account."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book

BookFile = Annotated[Path, typer.Argument(help="A book with `accounts`.", metavar="BOOK.yaml")]
VenueName = Annotated[
    str, typer.Option("--venue", help="The account to use, by its name in the book's `accounts`.", metavar="NAME")
]
Url = Annotated[
    str,
    typer.Option(
        "--venue-url",
        help="Address of a test venue, of IB's TWS or of a MetaTrader bridge. Your venue keys are sent there.",
        metavar="URL",
    ),
]
Confirm = Annotated[
    str, typer.Option(help="Pass the book's name to confirm real-money trading without a prompt.", metavar="BOOK")
]
CannotWithdraw = Annotated[
    bool,
    typer.Option(
        "--key-cannot-withdraw",
        help="Confirm that the API key cannot withdraw funds, if the venue gives Quorum no way to check that.",
    ),
]


def chosen(book: Book, venue: str) -> str:
    """Return the venue whose account to open: `venue`, or the book's only one if that is empty.

    Raises BookError if the book has no such account, or if only the user's own executor can open it.
    """
    if not book.accounts:
        raise BookError(f"{book.name} has no `accounts`, so it trades on paper; see docs/venues.md")
    if not venue and len(book.accounts) == 1:
        venue = min(book.accounts)
    if venue not in book.accounts:
        raise BookError(f"--venue must name one of the accounts of {book.name}: {', '.join(book.accounts)}")
    if book.accounts[venue].kind == "own":
        raise BookError(f"accounts.{venue} is of kind own, so only your executor can open it; see docs/integrate.md")
    return venue
