"""Checks that a book's models have their keys and prices, before anything is downloaded or paid."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from quorum.books.files import build_book
from quorum.books.model_option import model_named
from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import close_clients, own_book_clients
from quorum.schemas.book.book import Book


def require_callable(book: Book) -> None:
    """Raise BookError if a model that the book asks has no key or no price. Sends nothing."""
    close_clients(own_book_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0).values())


def callable_models(file: Path, name: str, options: Sequence[str]) -> dict[str, Any]:
    """Return the `models` of the book `name` in `file` for some values of `--model`.

    Raises BookError if one has no key or no price.
    """
    # The book's folder may not exist yet, so the models' files are tried from the current one.
    here = _models_named(options, Path())
    voting = {"models": here, "analysts": {"models": list(here)}, "consensus": {"agree": 1}}
    sample = {"name": name, "instruments": [{"id": "ANY@any"}], **voting}
    require_callable(build_book(sample, Path(file.name), is_sample=True))
    return _models_named(options, file.parent)


def _models_named(options: Sequence[str], folder: Path) -> dict[str, Any]:
    named = [model_named(each, folder) for each in options]
    names = [each for each, _ in named]
    return {f"{each}-{n}" if names.count(each) > 1 else each: model for n, (each, model) in enumerate(named, 1)}
