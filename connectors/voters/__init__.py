"""Offline voters, which answer questions without a network, an API key or cost, and identically on every machine.

Each is a pure function of the question's prompt parts. Lexicons are loaded when a voter scores its first text, not on
import.
"""

from collections.abc import Mapping

from quorum.connectors.voters.coin import Coin
from quorum.connectors.voters.finance.model import FINANCE
from quorum.connectors.voters.lexicons import VADER
from quorum.connectors.voters.portfolio import PerInstrument
from quorum.connectors.voters.protocol import Answer, Failure, Opinion, Voter, computed
from quorum.connectors.voters.trend import TREND
from quorum.schemas.book.book import Book

__all__ = ["VOTERS", "Answer", "Failure", "Opinion", "Voter", "computed", "offline_voters"]

VOTERS: Mapping[str, Voter] = {
    "vader": VADER,
    "finance": FINANCE,
    "trend": TREND,
    "coin": Coin(),
}
"""Voter by kind of model, as a book names it."""


def offline_voters(book: Book) -> dict[str, Voter]:
    """Return the built-in voters of the book, by name."""
    voters = {name: VOTERS[model.kind] for name, model in book.models.items() if not model.is_outside}
    return {name: PerInstrument(each) for name, each in voters.items()} if book.votes_on_weights else voters
