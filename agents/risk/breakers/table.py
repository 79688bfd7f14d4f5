"""Gives the pipeline the handlers of the modules that the table of breakers names."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorum.agents.risk import breakers
from quorum.agents.risk.breakers import *  # noqa: F403 # loads these modules: they are the package's `__all__`
from quorum.agents.state.agent import Handler
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS


def breakers_first(rows: dict[str, tuple[Handler, ...]]) -> dict[str, tuple[Handler, ...]]:
    """Put the modules' handlers before all others of the same event, in the order of the table."""
    for name in reversed(breakers.__all__):
        for kind, handler in getattr(breakers, name).HANDLERS.items():
            rows[kind.__name__] = handler, *rows.get(kind.__name__, ())
    return rows


def _is_used(module: str) -> Callable[[Book], bool]:
    return lambda book: book.breakers.uses(name for name, row in BREAKERS.items() if row.module == module)


IF_SET: dict[tuple[Any, ...], Callable[[Book], object]] = {
    (getattr(breakers, name),): _is_used(name) for name in breakers.__all__
}
"""A module runs only if the book sets the limit of one of its breakers."""
