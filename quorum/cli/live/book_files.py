"""Loads the books that are about to trade."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import yaml

from quorum.books.definitions import missing_definitions
from quorum.books.files import admit_book, read_settings, require_checked
from quorum.cli.printing import tell
from quorum.display.output import data_output
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import with_values
from quorum.schemas.book.required_limits import unstated_limits
from quorum.schemas.errors import BookError
from quorum.strategies.isolation import run_isolated
from quorum.strategies.runtime import check_code


def load_live_book(path: Path, overrides: Sequence[str] | None, *, is_simulated: bool = False) -> Book:
    """Load a book, and warn if its archive is missing. A replay would notice that, but live trading needs no data.

    Raises BookError if it has real money and does not state its size and limits. Any other book gets a warning,
    as does one that `is_simulated`. Its Python files are checked in a child process.
    """
    settings = read_settings(path, overrides)
    book = admit_book(settings, path)
    require_checked(book, path)
    run_isolated([book], None, check_code, book)
    if unstated := unstated_limits(settings, book):
        names = ", ".join(unstated)
        if book.has_real_money and not is_simulated:
            print(_sections(settings, unstated), file=data_output(), flush=True)
            raise BookError(
                f"{path}: a book with real money must state {names}. Paste the block above in place of any sections"
                " of the same names, and choose your own values; `null` turns a limit off"
            )
        tell(f"{path} does not state {names}. No limit is on by default, and real money would require these.")
    for warning in missing_definitions(settings, path):
        tell(warning)
    return book


def _sections(settings: dict[str, Any], additions: dict[str, float]) -> str:
    """Return the YAML of the sections that get additions, with all that they already state."""
    completed = with_values(settings, additions)
    names = (path.partition(".")[0] for path in additions)
    return yaml.safe_dump(msgspec.to_builtins({name: completed[name] for name in names}), sort_keys=False)
