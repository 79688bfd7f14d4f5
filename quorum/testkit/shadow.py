"""Shadow trading: shows what the executor would send for a paper copy of a book, at the venue's filters and prices.

It has no Kafka producer, and its driver trades on a simulated account that gets only the venue's `quote` function.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from logging import getLogger

import msgspec
from msgspec.structs import replace

from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderRejected
from quorum.schemas.topics import ORDERS
from quorum.schemas.venue import Market, OrderReport, Placement, Quote, Refusal
from quorum.streams.executor.driver import Driver
from quorum.streams.executor.live_executor import await_book, turn
from quorum.streams.executor.topics import History, Orders
from quorum.streams.journal.registry import Registry
from quorum.streams.kafka.reading import bounds
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka_log import KafkaLog
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import Engine

log = getLogger("quorum.shadow")


def shadow_of(book: Book) -> Book:
    """Return a paper copy of a book, with a name and therefore a log of its own."""
    return replace(book, name=f"{book.name[:56]}-shadow", accounts={})  # a name has at most 63 characters


def run_shadow(kafka: Kafka, book: Book, name: str, venue: Venue, stopping: threading.Event) -> None:
    """Follow the new orders of the book's paper copy until `stopping` is set. The simulated account starts flat."""
    copy, account = shadow_of(book).name, replace(book.accounts[name], other_holdings={})
    _, end = bounds(kafka, ORDERS, partition_of(copy))
    with closing(Registry(KafkaLog(kafka))) as registry:
        if not await_book(registry, copy, stopping):
            return
    driver = Driver(copy, account, _ShadowVenue(book, venue.markets(), venue.quote), _NoLog(), time.time_ns)
    log.info("shadowing; nothing is sent", extra={"book": copy})
    with closing(Orders(kafka, copy, History([], end))) as orders:
        while not stopping.is_set():
            turn(driver, orders)


class _ShadowVenue(DirectVenue):
    def __init__(self, book: Book, markets: Sequence[Market], quote: Callable[[str], Quote]) -> None:
        super().__init__(Engine(markets, {market.quote: book.cash for market in markets}))
        self._real_quote = quote
        for market in markets:
            self.quote(market.instrument)

    def quote(self, instrument: str) -> Quote:
        quote = self._real_quote(instrument)
        self.engine.set_price(instrument, quote.bid, quote.ask)
        return quote

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        for placement in placements:
            log.info("would place", extra=msgspec.to_builtins(placement))
        return super().place(placements)

    def cancel(self, placement: Placement, venue_order: str) -> None:
        log.info("would cancel", extra={"id": placement.id})
        super().cancel(placement, venue_order)


class _NoLog:
    def read(self) -> list[Event]:
        return []

    def append(self, events: Sequence[Event]) -> None:
        for event in events:
            if isinstance(event, OrderRejected):
                log.warning("would reject", extra={"order": event.order, "reason": event.reason})
