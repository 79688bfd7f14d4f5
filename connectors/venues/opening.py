"""Opens a book's account with the adapter for its kind."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from pkgutil import resolve_name

from quorum.connectors.keys import origin_of
from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import venue_of
from quorum.schemas.book.account import Account
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import SecretError

ADAPTERS = {
    ("ccxt", ""): "ccxt_venue:CcxtVenue",
    ("ccxt", "binance"): "ccxt_binance:BinanceVenue",
    ("ccxt", "binanceusdm"): "ccxt_binance:BinanceFuturesVenue",
    ("ccxt", "coinbase"): "ccxt_coinbase:CoinbaseVenue",
    ("ccxt", "kraken"): "ccxt_kraken:KrakenVenue",
    ("ib", ""): "ib:IbVenue",
    ("metatrader", ""): "metatrader:MetaTraderVenue",
}
"""By kind and exchange. Each is imported when it is used, so that only its own library must be installed."""
Adapter = Callable[[Account, Sequence[Instrument], Credentials, str | None, Callable[[], int]], Venue]


def instruments_at(book: Book, venue: str) -> list[Instrument]:
    """Return the book's instruments at one venue."""
    return [instrument for instrument in book.instruments if venue_of(instrument.id) == venue]


def open_venue(
    book: Book, venue: str, credentials: Credentials, url: str = "", clock: Callable[[], int] = time.time_ns
) -> Venue:
    """Return the adapter for one of the book's accounts. Raises SecretError or VenueError.

    `url` replaces the venue's address and receives the keys, so it must come from the operator, never from a file.
    The default is `QUORUM_VENUE_<ACCOUNT>_URL`.
    `clock` must be the executor's, because the adapter compares it with each placement's `send_by`.
    """
    account = book.accounts[venue]
    url = url or os.environ.get(f"QUORUM_VENUE_{account.name.upper()}_URL", "")
    if url and account.kind != "ib" and not origin_of(url).is_private:  # TWS gets no key
        raise SecretError(f"keys are sent to {origin_of(url)} only over https; write https://, or use a tunnel")
    path = ADAPTERS.get((account.kind, account.exchange)) or ADAPTERS[account.kind, ""]
    adapter: Adapter = resolve_name(f"{__package__}.{path}")
    return adapter(account, instruments_at(book, venue), credentials, url or None, clock)
