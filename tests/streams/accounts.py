"""Books that trade real money."""

from __future__ import annotations

import msgspec

from quorum.schemas.base import venue_of
from quorum.schemas.book.account import Account
from quorum.schemas.book.book import Book

LIMITS = dict.fromkeys(("max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss"), 10**6)


def with_account(book: Book, name: str = "", **settings: object) -> Book:
    """Return the book with an account at the venue of its first instrument."""
    account = msgspec.convert({"exchange": "binance", **LIMITS, **settings}, Account)
    return msgspec.structs.replace(book, name=name or book.name, accounts={venue_of(book.instruments[0].id): account})
