"""Opens a book's account with the adapter for its kind."""

import time
from collections.abc import Callable, Sequence
from pkgutil import resolve_name
from typing import NamedTuple

from quorum.connectors.keys import origin_of
from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.protocol import Venue
from quorum.runtime.environment import VARIABLES
from quorum.schemas.base import venue_of
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import SecretError, VenueError


class Support(NamedTuple):
    """An adapter, and what `quorum venue list` says about it."""

    adapter: str
    markets: str
    stops: str
    testnet: str = ""
    evidence: str = ""
    """What it has been checked against, besides our own test venue."""


_BOTH = "spot, perpetuals"
ADAPTERS = {
    ("ccxt", "alpaca"): Support("ccxt_alpaca:AlpacaVenue", "stocks", "rest", "paper", "examples in its docs and SDK"),
    ("ccxt", "binance"): Support("ccxt_binance:BinanceVenue", "spot", "rest, with the target", "demo"),
    ("ccxt", "binanceusdm"): Support("ccxt_binance:BinanceFuturesVenue", "perpetuals", "rest", "demo"),
    ("ccxt", "bybit"): Support("ccxt_bybit:BybitVenue", _BOTH, "rest", "demo", "its docs, others' test data"),
    ("ccxt", "coinbase"): Support("ccxt_coinbase:CoinbaseVenue", "spot", "rest, with a limit"),
    ("ccxt", "hyperliquid"): Support(
        "ccxt_hyperliquid:HyperliquidVenue", _BOTH, "rest; spot has none: watched", "testnet", "its SDK's recordings"
    ),
    ("ccxt", "kraken"): Support("ccxt_kraken:KrakenVenue", "spot", "rest"),
    ("ccxt", "okx"): Support("ccxt_okx:OkxVenue", _BOTH, "rest; UNVERIFIED on spot", "demo", "others' test data"),
    ("ccxt", ""): Support("ccxt_venue:CcxtVenue", "spot", "watched"),
    ("ib", ""): Support("ib:IbVenue", "stocks, futures", "rest, with the target", "paper"),
    ("metatrader", ""): Support("metatrader:MetaTraderVenue", "CFDs", "rest", "demo"),
}
"""By kind and exchange. Each is imported when it is used, so that only its own library must be installed."""
Adapter = Callable[[AccountSettings, Sequence[Instrument], Credentials, str | None, Callable[[], int]], Venue]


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
    url = url or VARIABLES.get(f"QUORUM_VENUE_{account.name.upper()}_URL", "")
    if url and account.kind != "ib" and not origin_of(url).is_private:  # TWS gets no key
        raise SecretError(f"keys are sent to {origin_of(url)} only over https; write https://, or use a tunnel")
    support = ADAPTERS.get((account.kind, account.exchange)) or ADAPTERS[account.kind, ""]
    if account.testnet and not support.testnet:
        raise VenueError(f"accounts.{venue}.testnet: none is supported at this venue; see `quorum venue list`")
    if account.testnet and url and account.kind == "ccxt" and not origin_of(url)._replace(scheme="http").is_private:
        raise VenueError(f"accounts.{venue}.testnet chooses the address; leave out {origin_of(url)}, which may be real")
    adapter: Adapter = resolve_name(f"{__package__}.{support.adapter}")
    return adapter(account, instruments_at(book, venue), credentials, url or None, clock)
