"""Finds a book's trained model without running it."""

from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code


def model_of(book: Book) -> Code | None:
    """Return the book's strategy file if it is a `@columns` strategy that loads a trained model; otherwise None."""
    rule = book.strategy.rule
    return rule if isinstance(rule, Code) and rule.files is not None else None
