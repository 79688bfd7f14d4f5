"""A machine-learning model as the rule: its file, its features, its answers. The agents import none of this."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorum.schemas.book.book import Book
from quorum.schemas.book.model import model_of

if TYPE_CHECKING:
    from quorum.strategies.model.predictor import BatchPredictor


def predictor_of(book: Book) -> BatchPredictor | None:
    """Return the predictor for a replay of the user's own book, or None if its rule is not a model."""
    if not (code := model_of(book)):
        return None
    from quorum.strategies.model.predictor import BatchPredictor  # noqa: PLC0415 - most books have no model

    return BatchPredictor(book, code)
