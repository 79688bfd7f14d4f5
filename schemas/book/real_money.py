"""What a book must state before it trades real money. The commands and the sequencer both check this one list."""

from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple

from quorum.schemas.base import quote_of, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.required_limits import unstated_limits
from quorum.schemas.currencies import currency_of, is_coin

STOCK_VENUES = frozenset({"alpaca", "ib", "ibkr", "metatrader", "us", "nyse", "nasdaq", "yahoo"})
"""Names after the `@` that show that a user's own executor trades a market that closes."""
MAX_NAMED = 3


class Unstated(NamedTuple):
    """A setting that real money must state, and that a book leaves to its default."""

    name: str
    suggestion: float | str | None = None
    """A value to start from, if Quorum can name one."""
    default: str = ""
    """What the default does, and what to write instead."""


def unstated_settings(book: Book, running: Book | None = None) -> list[Unstated]:
    """Return what a book would have to state for real money. A value that Quorum has printed does not count.

    `running` is the live book of that name. It may keep the values with which it already trades real money: earlier
    releases did not ask for all of them, and a refusal would leave its positions unmanaged.
    """
    before = running if running and running.has_real_money else None
    limits = (Unstated(path, value) for path, value in unstated_limits(book).items() if not _keeps(book, before, path))
    if not book.accounts:  # on paper, only a missing limit is worth a warning
        return list(limits)
    return [*_rule(book, before), *_cash(book, before), *_calendars(book, before), *limits]


def refusal_for(unstated: list[Unstated]) -> str:
    """Return why a book cannot trade real money."""
    return f"a book with real money must state {', '.join(setting.name for setting in unstated)}"


def closes(instrument: Instrument, book: Book) -> bool:
    """Return whether an instrument is at an account whose markets close, as far as the book shows that."""
    venue = venue_of(instrument.id)
    account = book.accounts.get(venue)
    if account is None:
        return False
    if account.kind == "ccxt":
        return account.exchange == "alpaca"
    if account.kind != "own":
        return True

    # A coin is written as a pair. A ticker alone is a stock or a future.
    is_ticker = not (quote_of(instrument.id) or currency_of(instrument.id))
    return (is_ticker or venue in STOCK_VENUES) and instrument.kind != "perpetual" and not is_coin(instrument.id)


def always_open(book: Book | None) -> list[str]:
    """Return the ids of a book's instruments that have no calendar."""
    return [instrument.id for instrument in book.instruments if not instrument.calendar] if book else []


def _keeps(book: Book, before: Book | None, path: str) -> bool:
    value_in = attrgetter(path)
    return before is not None and value_in(before) == value_in(book)


def _rule(book: Book, before: Book | None) -> Iterator[Unstated]:
    rule = book.strategy.rule
    if book.is_stated("strategy.rule") or _keeps(book, before, "strategy.rule"):
        return
    # With voters, `none` would leave every trade to the vote, unlike the book's backtests.
    suggestion = str(rule) if book.analysts.models else "none"
    default = f"Without strategy.rule, it trades the example {rule}; with `none`, only votes and your own orders trade"
    yield Unstated("strategy.rule", suggestion, default)


def _cash(book: Book, before: Book | None) -> Iterator[Unstated]:
    if not (book.is_stated("cash") or _keeps(book, before, "cash")):
        yield Unstated("cash", default=f"Without cash, sizes and loss limits assume {book.cash:,f} {book.currency}")


def _calendars(book: Book, before: Book | None) -> Iterator[Unstated]:
    kept = set(always_open(before))
    traded = (instrument for instrument in book.instruments if instrument.traded and not instrument.calendar)
    ids = [instrument.id for instrument in traded if instrument.id not in kept and closes(instrument, book)]
    if ids:
        more = f" and {len(ids) - MAX_NAMED} more" if len(ids) > MAX_NAMED else ""
        default = "Without a calendar, it trades at night and on Sundays; write one such as XNYS, CMES, FOREX or 24/7"
        yield Unstated(f"the calendar of {', '.join(ids[:MAX_NAMED])}{more}", default=default)
