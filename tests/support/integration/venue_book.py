"""A book that trades at the test venue."""

from quorum.schemas.book.parse import parse_book
from tests.support.streams.accounts import REAL_BOOK

BOOK = parse_book(REAL_BOOK)
PROMPT = "from quorum.connectors.venues import ccxt_binance as binance; binance.IN_FLIGHT_S = 2\n"
"""The test venue matches an order at once or never, so a successor need not wait as long as for Binance."""
