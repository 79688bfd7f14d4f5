"""The current state of every book, from the newest records of the topics and all that follow.

Settings are read first. The order of the other topics does not matter, and duplicates change nothing. Only the newest
records are read, so older facts may be missing; `Overview.partial` shows where.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from itertools import chain
from typing import Any, Self, get_args

from confluent_kafka import Message

from quorum.reports.projection import PROJECTED
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, Event
from quorum.schemas.codec import decode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    KillSwitchPulled,
    TextAccepted,
    TextRejected,
    TradeRequested,
)
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    NewsDiscarded,
    NewsFlagged,
    NewsVetted,
)
from quorum.schemas.events.execution import OrderAnswer, OrderRequested, ends_order
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised, ExecutorReported, JournalProcessed, ProcessingFailed
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.schemas.fields import BOOK_NAME
from quorum.schemas.topics import TOPICS_OF
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.reading import Reader
from quorum.streams.kafka.records import header_of, position_of, report_skipped
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import (
    BOOKS,
    EXECUTORS,
    FILL_TOPICS,
    JOURNAL,
    ORDERS,
    PAPER_FILLS,
    PARTITIONS_OF,
    PROGRESS,
    Place,
    places_of,
)
from quorum.streams.ops.bookview import BookView

PORTFOLIO = "portfolio"
ALL = 1 << 62
NEWEST = {
    BOOKS: ALL,
    PROGRESS: 500,
    EXECUTORS: 500,
    PORTFOLIO: 2_000,
    "risk-decisions": 2_000,
    ORDERS: 2_000,
    **dict.fromkeys(FILL_TOPICS, 4_000),
    "control": 2_000,
    "alerts": 500,
}
"""Number of newest offsets to read per partition, by topic. Of `portfolio`, everything since yesterday is read too."""
JOURNAL_NEWEST = 8
"""Number of offsets to search for a journal partition's newest record, because transactions leave markers."""
CLOCKS_MS = 60_000
"""Maximum difference between the clocks of desk and executor, in ms."""
_STATEFUL_TOPICS = frozenset({PORTFOLIO, "risk-decisions", ORDERS})
"""Topics whose older records may concern something that is still open."""


class Overview:
    """The state of all books, built from the records it receives."""

    def __init__(self) -> None:
        """Start without books."""
        self.books: dict[str, BookView] = {}
        self.partial: set[int] = set()
        """Partitions of which only the newest records were read."""
        self._seqs: dict[tuple[str, str], int] = {}
        self._closed: set[tuple[str, str, str]] = set()
        """Book, kind and id of the orders and texts that have ended. Another topic may bring their start later."""

    def at_end_of_journal(self, seqs: Mapping[str, int], written_at: int) -> None:
        """Update the last journal entry of each book. `written_at` is when the last record was written, in ns."""
        for book, seq in seqs.items():
            view = self._view(book)
            view.journal_seq = max(seq, view.journal_seq or 0)
            view.journal_at = max(written_at, view.journal_at)

    def apply(self, event: Event) -> None:
        """Process an event from any of the topics."""
        handler = _HANDLERS.get(type(event))
        book = event.book or event.key
        if handler is None or not BOOK_NAME.fullmatch(book):
            return
        stream = (book, _STREAM.get(type(event), ""))
        if stream[1]:
            if event.seq < self._seqs.get(stream, 0):
                return  # sent again after a restart
            self._seqs[stream] = event.seq
        handler(self, self._view(book), event)

    def trusts(self, topic: str, event: Event) -> bool:
        """Return whether the writers of a topic may send an event. The book's settings must have been applied."""
        view = self.books.get(event.book or event.key)
        return topic in TOPICS_OF[type(event)] and not (topic == PAPER_FILLS and view and view.accounts)

    def in_order(self, *, retired: bool = False) -> list[BookView]:
        """Return the books that have settings or a journal, by name; retired ones only if requested.

        All others are left out, because a command may name a book that does not exist.
        """
        known = (view for view in self.books.values() if view.has_settings or view.journal_seq or view.seq)
        return sorted((view for view in known if retired or not view.projection.is_retired), key=lambda view: view.book)

    def partial_of(self, book: str) -> bool:
        """Return whether older records may contain positions, breakers or orders that are not shown."""
        return partition_of(book) in self.partial

    def _view(self, book: str) -> BookView:
        if book not in self.books:
            self.books[book] = BookView(book=book)
            if self.partial_of(book):
                self.books[book].projection.profit_before_today = None
        return self.books[book]

    # Handlers hold back what arrives late or twice, and pass the rest to the projection

    def project(self, view: BookView, event: Event) -> None:
        view.projection.apply(event)

    def on_book_changed(self, view: BookView, event: BookChanged) -> None:
        view.take_settings(event)

    def on_executor_reported(self, view: BookView, event: ExecutorReported) -> None:
        view.executors[event.venue] = event

    def on_journal_processed(self, view: BookView, event: JournalProcessed) -> None:
        view.seq, view.entry_at = event.seq, event.observed_at
        view.bars_needed, view.warm_at = event.bars_needed, event.warm_at

    def on_alert_raised(self, view: BookView, event: AlertRaised | ProcessingFailed) -> None:
        view.projection.apply(event)
        view.answered.add(event.cause)
        if isinstance(event, AlertRaised) and event.refuses:
            view.refused.add(event.refuses)
        if view.alert is None or event.observed_at >= view.alert.observed_at:
            view.alert = event

    def on_order_requested(self, view: BookView, event: OrderRequested) -> None:
        view.ordered_at = max(view.ordered_at, event.observed_at)
        if (view.book, "order", event.id) not in self._closed:
            view.projection.apply(event)

    def on_order_answered(self, view: BookView, event: OrderAnswer) -> None:
        view.answered_at = max(view.answered_at, event.observed_at)
        if ends_order(event):
            self._closed.add((view.book, "order", event.order))
        view.projection.apply(event)

    def on_confirmation_requested(self, view: BookView, event: ConfirmationRequested) -> None:
        if event.id not in view.asked:
            view.asked.add(event.id)
            view.projection.apply(event)

    def on_trade_requested(self, view: BookView, event: TradeRequested) -> None:
        view.requests.add(event.id)

    def on_news_flagged(self, view: BookView, event: NewsFlagged) -> None:
        if (view.book, "text", event.cause) not in self._closed:
            view.projection.apply(event)

    def on_text_decided(self, view: BookView, event: TextAccepted | TextRejected | NewsVetted | NewsDiscarded) -> None:
        if event.text:
            self._closed.add((view.book, "text", event.text))
            view.projection.flagged.pop(event.text, None)

    def on_command(self, view: BookView, event: BookPaused | BookResumed | KillSwitchPulled) -> None:
        view.commands.append(event)


_HANDLERS: dict[type[Event], Callable[[Overview, BookView, Any], None]] = {
    **dict.fromkeys(PROJECTED - {PlacementStarted, PlacementChanged}, Overview.project),
    BookChanged: Overview.on_book_changed,
    ExecutorReported: Overview.on_executor_reported,
    JournalProcessed: Overview.on_journal_processed,
    ProcessingFailed: Overview.on_alert_raised,
    AlertRaised: Overview.on_alert_raised,
    OrderRequested: Overview.on_order_requested,
    **dict.fromkeys(get_args(OrderAnswer), Overview.on_order_answered),
    ConfirmationRequested: Overview.on_confirmation_requested,
    TradeRequested: Overview.on_trade_requested,
    NewsFlagged: Overview.on_news_flagged,
    NewsVetted: Overview.on_text_decided,
    NewsDiscarded: Overview.on_text_decided,
    TextAccepted: Overview.on_text_decided,
    TextRejected: Overview.on_text_decided,
    BookPaused: Overview.on_command,
    KillSwitchPulled: Overview.on_command,
    BookResumed: Overview.on_command,
}
_STREAM: dict[type[Event], str] = {
    JournalProcessed: "progress",
    EquityMarked: "equity",
    PositionChanged: "positions",
    BreakerTripped: "breakers",
    BreakerReset: "breakers",
}
"""Streams of events in which only the newest one counts. Older ones that arrive again are skipped."""
_HANDLED_TYPES = frozenset(kind.__name__.encode() for kind in _HANDLERS)


class Watcher:
    """Reads the topics of a namespace into an overview. A context manager that closes the connection at the end."""

    def __init__(self, kafka: Kafka, newest: Mapping[str, int] | None = None) -> None:
        """`newest` maps the topics to read to their number of newest offsets; by default `NEWEST`."""
        self._kafka = kafka
        self._newest = NEWEST if newest is None else newest
        self._reader = _reader(kafka)
        self._journal_read = dict.fromkeys(range(PARTITIONS_OF[JOURNAL]), 0)
        self.overview = Overview()

    def __enter__(self) -> Self:
        """Read the newest records. Raises KafkaError if the cluster does not return them."""
        places = places_of(self._newest)
        starts = {}
        bounds = bounds_of(self._kafka, places)
        since = self._since_yesterday() if PORTFOLIO in self._newest else {}
        for (topic, n), (low, high) in bounds.items():
            starts[topic, n] = max(low, min(high - self._newest[topic], since.get((topic, n), high)))
            if starts[topic, n] > low and topic in _STATEFUL_TOPICS:
                self.overview.partial.add(n)
        for place, at in self._since_orders(starts).items():
            starts[place] = min(at, starts[place])
        settings = {place: starts.pop(place) for place in places if place[0] == BOOKS}
        for each in (settings, starts):
            for message in chain.from_iterable(self._reader.read_to_end(each)):
                self._process(message)
        self._read_journal_ends()
        return self

    def __exit__(self, *_: object) -> None:
        self._reader.close()

    def _since_yesterday(self) -> dict[Place, int]:
        """Return the offsets at which yesterday's `portfolio` records begin.

        A mark from before midnight shows which one is today's first.
        """
        now = time.time_ns()
        yesterday_ms = (now - now % NS_PER_DAY - NS_PER_DAY) // NS_PER_MS
        return self._reader.offsets_at(dict.fromkeys(places_of([PORTFOLIO]), yesterday_ms))

    def _since_orders(self, starts: Mapping[Place, int]) -> dict[Place, int]:
        """Return the offsets at which the fills begin that may answer the orders read from `starts` on.

        If an answer were missed, a completed order would appear as open.
        """
        orders = {place: at for place, at in starts.items() if place[0] == ORDERS}
        if not orders or (PAPER_FILLS, 0) not in starts:
            return {}
        oldest: dict[int, int] = {}
        with _reader(self._kafka) as reader:
            for message in chain.from_iterable(reader.read_to_end(orders)):
                oldest.setdefault(message.partition() or 0, max(0, message.timestamp()[1] - CLOCKS_MS))
            return reader.offsets_at({(topic, n): at_ms for topic in FILL_TOPICS for n, at_ms in oldest.items()})

    def follow(self, seconds: float) -> None:
        """Process new records for up to `seconds`, then update how far the journals reach."""
        for message in self._reader.gather(seconds, 10_000):
            self._process(message)
        self._read_journal_ends()

    def _process(self, message: Message) -> None:
        kind = header_of(message, "type")
        if kind is not None and kind not in _HANDLED_TYPES:
            return
        try:
            event = decode(message.value() or b"")
        except RefusedError:
            report_skipped(message, "a record that is not an event")
            return
        if self.overview.trusts(self._reader.topic_of(message), event):
            self.overview.apply(event)

    def _read_journal_ends(self) -> None:
        """Read the newest record of each journal partition that has grown. Other journal records are not read."""
        starts = {}
        for (topic, n), (low, high) in bounds_of(self._kafka, [(JOURNAL, n) for n in self._journal_read]).items():
            if high > self._journal_read[n]:
                starts[topic, n] = max(low, high - JOURNAL_NEWEST)
                self._journal_read[n] = high
        if not starts:
            return
        with _reader(self._kafka) as reader:
            for message in chain.from_iterable(reader.read_to_end(starts)):
                if (position := position_of(message)) is not None:
                    self.overview.at_end_of_journal(position.seqs, message.timestamp()[1] * NS_PER_MS)


def _reader(kafka: Kafka) -> Reader:
    return Reader(kafka, group="watcher", reset="earliest", finds_ends=True)
