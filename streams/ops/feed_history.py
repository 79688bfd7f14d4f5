"""Checks a book's exchange feeds before it starts, and fetches its history from them. Nothing is written.

The functions run their own event loop, so call them outside of one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from logging import getLogger
from operator import attrgetter

from quorum.agents.common.frame import Frame
from quorum.connectors.feeds.protocol import Newest, Stream
from quorum.connectors.feeds.settings import ExchangeFeed, Kind
from quorum.schemas.book.book import Book
from quorum.schemas.errors import FeedError
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.market import BarClosed
from quorum.storage.warm_up_events import History, bar_tables, end_of
from quorum.strategies.runtime import live

MAX_FETCHED_BARS = 100_000
"""Most bars that are fetched of one instrument. A rule that needs more goes on warming up on live bars."""
log = getLogger("quorum.history")


def check_feeds(book: Book, feeds: Mapping[str, Kind]) -> None:
    """Load the markets of every exchange feed, and log the book's trading filters that a venue would not accept.

    Raises FeedError for a symbol that an exchange lacks, and UnreachableError if it does not answer. A feed that is
    opened with the same settings starts with these markets.
    """
    _fetch(book, feeds, 0, 0)


def venue_histories(book: Book, feeds: Mapping[str, Kind], now: int, operator: str) -> list[HistoryGiven]:
    """Do what `check_feeds` does, and return the bars before `now` as one event per instrument that has candles.

    The newest closed bar is left to a feed of the book's bars. The rule is then called on it at once, and the book
    takes its bars from that feed before any quote arrives. Start the feeds from `history_ends`. The book may come from
    a topic, so this raises UntrustedError unless its files may run here.
    """
    history, instruments = History(book, live()), tuple(instrument.id for instrument in book.instruments)
    bars = _fetch(book, feeds, now, min(history.wanted, MAX_FETCHED_BARS))
    frames = [Frame.of_events(sorted(bars, key=attrgetter("occurred_at")), instruments)]
    found = bar_tables(frames, book, book.features.bar_s)
    try:
        return history.events(found, lambda: frames, now, operator)
    except ValueError as error:
        raise FeedError(f"an indicator of {book.name} fails on the venue's history: {error}") from None


def history_ends(histories: Iterable[HistoryGiven]) -> dict[Stream, Newest]:
    """Return the `since` from which feeds continue these histories, without a hole or an overlap."""
    return {(BarClosed, each.instrument): Newest(end_of(each), each.id) for each in histories}


def _fetch(book: Book, feeds: Mapping[str, Kind], now: int, count: int) -> list[BarClosed]:
    """Check each exchange feed, and return up to `count` bars of each instrument from the first feed that has any."""
    bars: list[BarClosed] = []
    for name, settings in feeds.items():
        if isinstance(settings, ExchangeFeed):
            from quorum.connectors.feeds.exchange import Exchange  # noqa: PLC0415 - other feeds need no ccxt

            done = {bar.key for bar in bars}
            wanted = [instrument for instrument in book.instruments if instrument.id not in done]
            found, warnings = asyncio.run(Exchange(name, settings).prepare(wanted, book.features.bar_s, now, count))
            bars += found
            for warning in warnings:
                log.warning(warning)
    return bars
