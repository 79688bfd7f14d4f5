"""Tells the user which of a book's settings have no effect."""

import sys
from functools import cache
from pathlib import Path

from quorum.runtime.environment import is_job
from quorum.schemas.book.book import Book

MAX_NAMED = 6


def name_unused(book: Book, path: Path) -> None:
    """Name the settings that the book of a file has left out, with the reason for the first."""
    unused = book.origins.unused
    if not unused:
        return
    first, *others = unused
    sentence = f"{path}: unused: {first} has no effect {unused[first]}"
    if others:
        more = f" and {len(others) - MAX_NAMED} more" if len(others) > MAX_NAMED else ""
        sentence += f". Also unused: {', '.join(others[:MAX_NAMED])}{more}"
    _tell_once(sentence, Path.cwd())


@cache  # a command may build its book many times
def _tell_once(sentence: str, _folder: Path) -> None:
    sys.stderr.write(f"quorum: {sentence}\n")
    if is_job():
        from quorum.runtime.job_records import Warned, send

        send(Warned(sentence))
