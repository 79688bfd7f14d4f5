"""Finds a book's trained model without running it."""

from __future__ import annotations

from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code


def model_of(book: Book) -> Code | None:
    """Return the book's rule if it is a file whose `@columns` loads a model."""
    rule = book.strategy.rule
    return rule if isinstance(rule, Code) and rule.files is not None else None
