"""Builds books and clients with one voter, `m`, that runs on this machine."""

from collections.abc import Iterator
from contextlib import contextmanager

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import close_clients, model_clients
from quorum.connectors.voters import Voter
from quorum.schemas.book.book import Book, Instrument, ModelSettings
from quorum.schemas.book.code import Code
from quorum.schemas.book.voting import AnalystSettings

BUY = "dict(action='BUY', confidence=0.5, reasoning='Up.')"
PATIENCE_S = 600


def book_with(source: str) -> Book:
    return Book(
        name="book",
        instruments=(Instrument(id="BTC/USDT@x"),),
        analysts=AnalystSettings(models=("m",)),
        models={"m": ModelSettings(kind="python", code=Code.of("mine.py", source))},
    )


@contextmanager
def voter_of(book: Book) -> Iterator[Voter]:
    voters = model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
    try:
        yield voters["m"]
    finally:
        close_clients(voters.values())
