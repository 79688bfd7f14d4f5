"""Loads the books that are about to trade."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from quorum.cli.printing import tell
from quorum.schemas.book.book import Book
from quorum.storage.book.definitions import missing_definitions
from quorum.storage.book.files import build_book, read_settings


def load_live_book(path: Path, overrides: Sequence[str] | None) -> Book:
    """Load a book, and warn if its archive is missing. A replay would notice that, but live trading needs no data."""
    settings = read_settings(path, overrides)
    book = build_book(settings, path)
    for warning in missing_definitions(settings, path):
        tell(warning)
    return book
