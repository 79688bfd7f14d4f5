"""Runs the parts of a sweep without a folder or a progress bar."""

import threading
from collections.abc import Sequence
from contextlib import closing
from typing import Any

from quorum.replay.settings import Sources
from quorum.reports.measures.sweep_outcomes import Setting, SweepOutcome
from quorum.research.experiments.combinations import Build
from quorum.research.experiments.sweep_questions import ask_models
from quorum.research.experiments.sweep_runner import Sweeper, local_pool
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book, with_values


def book_with(data: dict[str, Any], setting: Setting) -> Book:
    return parse_book(with_values(data, setting))


def sweep(
    data: dict[str, Any], settings: Sequence[Setting], sources: Sources, workers: int, build: Build = parse_book
) -> list[SweepOutcome]:
    """Return the outcome of each setting."""
    sweeper = Sweeper(data, settings, sources, build)
    with closing(local_pool(workers)) as pool:
        sweeper.run(pool, None, lambda *_: None)
    return sweeper.outcomes


def ask_for_sweep(data: dict[str, Any], settings: Sequence[Setting], sources: Sources) -> list[str]:
    """Ask a sweep's models, and return the caveats."""
    books = Sweeper(data, settings, sources, parse_book).books
    return ask_models(books, sources, lambda _: None, lambda _: None, threading.Event())
