"""Reads what `quorum.sweep` is to vary: settings, a rule's parameters, and signals or weights."""

from collections.abc import Iterable, Mapping
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec

from quorum.books.files import build_book
from quorum.research.books import plain
from quorum.research.experiments.matrix_schema import Matrix
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import Scalar, with_values
from quorum.schemas.errors import BookError
from quorum.schemas.mismatch import Mismatch
from quorum.strategies.library import FOLLOWERS, follower, suffix_of

_SECTIONS = {*Book.__struct_fields__}


def read_vary(vary: object) -> tuple[dict[str, list[Scalar]], dict[str, dict[str, Any]]]:
    """Parse the argument `vary` of `quorum.sweep`. Raises BookError if it is not a dict of lists of values.

    Return the values to try, by the path of their setting, and any alternative signals or weights, by name. A key that
    does not begin with a setting of a book is taken as a parameter of the strategy.
    """
    if not isinstance(vary, Mapping) or not vary:
        raise BookError('vary must be a dict of settings and their values, such as {"risk.order_pct": [5, 10]}')
    varied = {}
    followed = {kind: _named(vary[kind], kind) for kind in FOLLOWERS if _has_columns(vary.get(kind))}
    for place, given in {**vary, **{kind: list(each) for kind, each in followed.items()}}.items():
        values = plain(list(given)) if isinstance(given, Iterable) and not isinstance(given, str | Mapping) else []
        values = [float(value) if isinstance(value, Decimal) else value for value in values]
        if not values or not all(isinstance(value, Scalar) for value in values):
            raise BookError(f'vary: {place} needs a list of numbers or strings, as in {{"risk.order_pct": [5, 10]}}')
        is_parameter = place not in followed and str(place).partition(".")[0] not in _SECTIONS
        varied[f"strategy.with.{place}" if is_parameter else place] = values
    return varied, followed


def read_validation(validation: object) -> Matrix:
    """Parse the argument `validation` of `quorum.sweep` as in a matrix. Raises BookError."""
    try:
        return msgspec.convert({"validation": plain(validation), "books": [""], "timeout_s": None}, Matrix)
    except msgspec.ValidationError as error:
        example = '{"method": "walk_forward", "train_days": 500, "test_days": 125}'
        raise BookError(f"{Mismatch.of(error).sentence}; write for example validation={example}") from None


def _has_columns(given: Any) -> bool:
    """Return whether these are signals or weights. A MACD has a period that is called `signal` too."""
    if isinstance(given, list | tuple):
        return any(isinstance(each, Iterable) for each in given)
    return isinstance(given, Mapping) or hasattr(given, "columns")


def _named(given: Any, kind: str) -> dict[str, Any]:
    """Return the entries of a dict, the columns of a frame, or those of a list under their names or numbers."""
    if isinstance(given, list | tuple):
        pairs = [(each if isinstance(each, str) else n, each) for n, each in enumerate(given)]
    elif hasattr(given, "items"):
        pairs = list(given.items())
    else:
        from quorum.research.frames.tables import fields_of, table_of  # noqa: PLC0415 - loads the importers

        table = table_of(given, kind)
        labels = [*fields_of(table).values()]
        pairs = [(name, table.select([*labels, name])) for name in table.column_names if name not in labels]
    named = {str(name): each for name, each in pairs}
    if len(named) < len(pairs):
        raise BookError(f"vary: two alternatives for {kind} have the same name; rename one")
    return named


def build_alternative(settings: dict[str, Any], path: Path) -> Book:
    """Build the book for one combination of a sweep that may vary the signal or the weights.

    If `settings` has the key `signal` or `weights`, its value names one of the alternatives, and the book gets a
    built-in strategy that follows that one.
    """
    for kind in FOLLOWERS.keys() & settings.keys():
        code = follower(FOLLOWERS[kind], suffix_of(settings[kind]))
        settings = with_values({name: x for name, x in settings.items() if name != kind}, {"strategy.rule": code})
    return build_book(settings, path)
