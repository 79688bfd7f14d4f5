"""Compares a book's offline voters with a recorded run's, whose verdicts are matched by name and prompt alone."""

from __future__ import annotations

from pathlib import Path

from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.storage.archive.files import Place
from quorum.storage.rundir import BOOK, RunDir


def check_voters(run: Place | None, book: Book) -> list[str]:
    """Return a warning for each voter whose latency the record overrules. Raises BookError if its kind differs."""
    if not isinstance(run, Path) or not (run / BOOK).is_file():  # a cassette or an archive has no book
        return []
    recorded, warnings = RunDir(run).book().models, []
    for name in book.asked:
        now, then = book.models[name], recorded.get(name)
        if then is None or now.is_outside or then.is_outside:  # an outside model's verdicts name its parameters
            continue
        if now.kind != then.kind:
            raise BookError(
                f"{run}: its model {name!r} is of kind {then.kind}, but the book's is {now.kind};"
                " rename it in the book, or omit --verdicts"
            )
        if now.latency_ms != then.latency_ms:
            warnings.append(
                f"models.{name}.latency_ms is {now.latency_ms:,}, but its recorded verdicts arrive after"
                f" {then.latency_ms:,} ms; omit --verdicts to see the effect"
            )
    return warnings
