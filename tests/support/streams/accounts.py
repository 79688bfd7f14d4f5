"""Books that trade real money."""

from typing import Any

import msgspec

from quorum.schemas.base import venue_of
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.book import Book
from quorum.schemas.book.origins import Origins
from quorum.testkit.venue.server import ExchangeApi
from tests.support.pinned import pinned

LIMITS = dict.fromkeys(("max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss"), 10**6)
KEYS = {"QUORUM_VENUE_BINANCE_KEY": ExchangeApi.key, "QUORUM_VENUE_BINANCE_SECRET": ExchangeApi.secret}
REAL_BOOK: dict[str, Any] = pinned(
    {
        "name": "real",
        "currency": "USDT",
        "instruments": [{"id": "BTC/USDT@test", "tick_size": "0.01", "shortable": False}],
        "risk": {"manual_trades": True, "order_quantity": "0.01", "max_order_delay_s": 3600, "max_price_age_s": 3600},
        "accounts": {"test": {"exchange": "binance", **LIMITS}},
    }
)


def with_account(book: Book, name: str = "", **settings: object) -> Book:
    """Return the book with an account at the venue of its first instrument."""
    account = msgspec.convert({"exchange": "binance", **LIMITS, **settings}, AccountSettings)
    accounts = {venue_of(book.instruments[0].id): account}
    return all_stated(msgspec.structs.replace(book, name=name or book.name, accounts=accounts))


def all_stated(book: Book) -> Book:
    """Return a book whose settings all count as its user's when they are sent, as real money requires."""
    return msgspec.structs.replace(book, origins=Origins())
