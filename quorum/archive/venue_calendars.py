"""Gives a live book's instruments the calendar that follows with certainty from their account."""

from functools import cache

import msgspec
from msgspec.structs import replace

from quorum.archive.calendars import with_calendars
from quorum.schemas.base import quote_of, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.real_money import always_open

US_STOCKS = "XNYS"
_US_EXCHANGES = frozenset({"NYSE", "NASDAQ", "ISLAND", "ARCA", "AMEX", "BATS", "IEX"})
"""As Interactive Brokers names them. SMART is not among them, because it also routes to London and Frankfurt."""


def with_venue_calendars(book: Book, running: Book | None) -> Book:
    """Return a book in which US stocks without a calendar have that of the NYSE.

    An instrument that the live book `running` already trades without a calendar stays so until its file states one.
    Otherwise an upgrade would look like an edit, and the book would wait for someone to confirm it.
    """
    ids = {instrument.id for instrument in book.instruments if _is_us_stock(instrument, book)}
    ids = ids.intersection(always_open(book)).difference(always_open(running))
    if not ids:
        return book
    instruments = tuple(replace(each, calendar=US_STOCKS) if each.id in ids else each for each in book.instruments)
    return replace(book, instruments=instruments, calendars={US_STOCKS: _us_hours()} | book.calendars)


def _is_us_stock(instrument: Instrument, book: Book) -> bool:
    account = book.accounts.get(venue_of(instrument.id))
    if account and (contract := account.contracts.get(instrument.id)):
        return contract.type == "stock" and contract.exchange in _US_EXCHANGES
    # Alpaca's adapter trades only US stocks, but a user who writes BTC/USD may mean the coin and not the fund.
    return bool(account and account.exchange == "alpaca" and not quote_of(instrument.id))


@cache
def _us_hours() -> TradingHours:
    hours = with_calendars({"instruments": [{"calendar": US_STOCKS}]})["calendars"][US_STOCKS]
    return msgspec.convert(hours, TradingHours)
