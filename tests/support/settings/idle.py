"""Lets a builder of test books state values that only some of its books read."""

from collections.abc import Mapping
from typing import Any

from quorum.schemas.book.book import Book
from quorum.schemas.book.contradictions import contradictions
from quorum.schemas.book.idle import idle_settings, marked
from quorum.schemas.book.needs.trading import _PORTFOLIO
from quorum.schemas.book.needs.voting import ON_SINGLE_VOTES
from quorum.schemas.book.parse import book_as_stated
from quorum.schemas.book.risk import SIZING_NUMBERS
from quorum.schemas.errors import BookError

NEVER_STORED_IDLE = (
    "risk.may_rise_to.order_pct",
    "strategy.flat_before_close_min",
    "rag.show_to_models",
    "execution.route",
)


def dropping_idle(settings: Mapping[str, Any], *patterns: str) -> dict[str, Any]:
    """Return a book's settings, of which those with these paths are dropped if they are idle, and not refused."""
    return marked(dict(settings), accepted=patterns)


def keeping_idle(settings: Mapping[str, Any]) -> Book:
    """Return a book with its idle settings, as earlier releases stored it, so that a later change can wake them.

    Raises BookError for those that no release has stored.
    """
    book = book_as_stated(settings)
    for field, wrong in contradictions(book):
        raise BookError.at(field, wrong)
    for idle in idle_settings(book):
        is_of_portfolio = idle.need.advice in (_PORTFOLIO, ON_SINGLE_VOTES) and idle.steps[-1] not in SIZING_NUMBERS
        if is_of_portfolio or idle.pattern in NEVER_STORED_IDLE:
            raise BookError.at(idle.path, idle.need.advice)
    return book
