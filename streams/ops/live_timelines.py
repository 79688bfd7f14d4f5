"""Follows the topics of live books, and keeps a timeline of every book.

Decisions and their results are read from each book's start, so positions and orders are complete. The journal, with its
market data and texts, is read only for a recent window. Older decisions move to a shelf. The log is never written.
"""

from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from itertools import islice
from logging import getLogger
from typing import Any

from msgspec.structs import replace

from quorum.agents.executor.messages import original_of
from quorum.display.formats import moment
from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.spilled_events import Shelf
from quorum.projection.timeline.timeline import BULKY, Timeline
from quorum.runs.log import DERIVED_TOPICS
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import book_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderAccepted
from quorum.schemas.events.lifecycle import BookChanged, BookRetired, SoftwareChanged
from quorum.schemas.events.operations import (
    AlertRaised,
    ExecutorReported,
    JournalProcessed,
    ProcessingFailed,
    RecordRefused,
)
from quorum.schemas.events.placements import RequestCopied
from quorum.schemas.refusals import distinct_letters
from quorum.schemas.topics import (
    DEAD_LETTERS,
    EXECUTORS,
    JOURNAL,
    ORDERS,
    PROGRESS,
    TOPIC_OF,
)
from quorum.streams.ops.overview import Overview

MAX_MARKET_EVENTS = 1_000_000
"""Number of market events of one book at which the older half is forgotten."""
SLACK = 1.125
"""Old market data is dropped once the history in memory is this many times as long as the window to keep."""
RECENT_ORDERS = 1_000
MAX_NOTICES = 200
"""Number of alerts, and of dead letters, that are kept."""
SHOWN_BYTES = 300
POLL_S = 0.02
READ = (JOURNAL, PROGRESS, EXECUTORS, DEAD_LETTERS, *DERIVED_TOPICS)
_WINDOW = (
    "Prices, texts and verdicts before {} UTC were not loaded (see --history). The highest equity before then is taken"
    " from the marks, so the breaker may measure a slightly deeper drawdown."
)
log = getLogger("quorum.following")


class OrderTopic:
    """A book's events on `orders`, each once, in the order of the topic."""

    def __init__(self, shelf: Shelf | None = None) -> None:
        self._shelf = shelf or Shelf()
        self._recent = dict[str, Event]()

    def __len__(self) -> int:
        return self._shelf.count + len(self._recent)

    def add(self, event: Event) -> None:
        """Append an event, unless it is a repeat."""
        if event.id not in self._recent and self._shelf.get(event.id, ORDERS) is None:
            self._recent[event.id] = event
            if len(self._recent) % RECENT_ORDERS == 0 and self._shelf.put(list(self._recent.values())):
                self._recent.clear()

    def page(self, offset: int, count: int) -> list[Event]:
        """Return up to `count` events after the first `offset`."""
        older = self._shelf.page(offset, count)
        start = max(0, offset - self._shelf.count)
        return [*older, *islice(self._recent.values(), start, start + count - len(older))]


class TimelineFollower(ABC):
    """Keeps the timelines of live books up to date from their log.

    `poll` waits for new records and may run in any thread. `apply` adds them to the timelines and never waits.
    """

    def __init__(self, history_s: float) -> None:
        self._history_ns = int(history_s * NS_PER_S)
        self.timelines: dict[str, Timeline] = {}
        self.overview = Overview()
        """Shows how far each desk is behind its journal, and whether positions are missing."""
        self.alerts: deque[AlertRaised | ProcessingFailed] = deque(maxlen=MAX_NOTICES)
        self.dead_letters: deque[RecordRefused] = deque(maxlen=MAX_NOTICES)
        self.orders: dict[str, OrderTopic] = defaultdict(OrderTopic)
        self.unreadable: dict[str, str] = {}
        """Books whose settings or records this version cannot use, with the reason."""
        self._pending: dict[str, list[Event]] = defaultdict(list)
        self._skipped: dict[str, int] = {}
        """Last entry before the window, by book."""
        self._journaled: dict[str, int] = defaultdict(int)
        self._processed: dict[str, int] = defaultdict(int)

    @abstractmethod
    def close(self) -> None:
        """Close the connection."""

    @abstractmethod
    def poll(self) -> Sequence[Any]:
        """Return the records that arrive within a moment. Raises LogError."""

    @abstractmethod
    def _load(self) -> None:
        """Note the entries before the window in `_skipped` and `_journaled`, and apply all records up to now."""

    @abstractmethod
    def _sort(self, records: Sequence[Any]) -> None:
        """Decode records, and pass them to `_on_entries` or `_on_output`."""

    def _new_shelf(self) -> Shelf:
        """Return the shelf of a new timeline."""
        return Shelf()

    def catch_up(self) -> None:
        """Read everything up to now. Raises LogError if the log cannot be read."""
        self._load()
        for book, timeline in list(self.timelines.items()):
            try:
                if book in self._skipped and not timeline.caveats:
                    timeline.caveats.append(_WINDOW.format(moment(timeline.time_at(timeline.first_seq))))
                timeline.state_at(timeline.last_seq)  # builds the checkpoints
            except Exception as error:  # noqa: BLE001 - as in `apply`
                self._give_up(book, error)

    def apply(self, records: Sequence[Any]) -> None:
        """Add records to the timelines."""
        self._sort(records)
        for book, events in list(self._pending.items()):
            try:
                self._extend(book, events)
            except Exception as error:  # noqa: BLE001 - one book's records must not hide the other books
                self._give_up(book, error)

    def _give_up(self, book: str, error: Exception) -> None:
        log.error("book is no longer followed", extra={"book": book, "error": repr(error)})
        reason = str(error) if isinstance(error, BookError) else "its records contradict each other; see the log"
        self.unreadable[book] = reason
        self.timelines.pop(book, None)

    def _extend(self, book: str, events: list[Event]) -> None:
        if book in self.unreadable:
            events.clear()
        if book not in self.timelines:
            first = next((event for event in events if isinstance(event, BookChanged)), None)
            if first is None:
                del events[:-MAX_MARKET_EVENTS]
                return  # no desk has started the book yet
            self.timelines[book] = Timeline(book_of(first.settings), self._new_shelf())
            self.timelines[book].first_seq = self._skipped.get(book, 0) + 1
        timeline = self.timelines[book]
        for event in events:
            if type(event) is OrderAccepted:
                self.overview.books[book].detect_other_executor(event)
        add_events(timeline, self._pending.pop(book))
        timeline.last_seq = min(self._journaled[book], self._processed[book])
        timeline.locked = self.overview.books[book].locked
        timeline.warm_at = self.overview.books[book].warm_at or min(timeline.warm_at, timeline.now)
        if timeline.first_seq >= timeline.last_seq:
            return
        if sum(map(len, timeline.market.values())) > MAX_MARKET_EVENTS:
            timeline.forget_before((timeline.first_seq + timeline.last_seq + 1) // 2)
        elif timeline.now - timeline.time_at(timeline.first_seq + 1) > SLACK * self._history_ns:
            timeline.forget_before(timeline.seq_at(timeline.now - self._history_ns))

    def _on_entries(self, entries: Iterable[Event]) -> None:
        for entry in entries:
            if entry.seq > self._journaled[entry.book]:
                self._journaled[entry.book] = entry.seq
                self._pending[entry.book].append(entry)
                self._add_original(entry)

    def _add_original(self, event: Event) -> None:
        """Show the request in an executor's copy, in case it is lost. It stays out of `orders`, which others trade."""
        if type(event) is RequestCopied and (request := original_of(event)) and request.seq:
            self._pending[event.book].append(request)

    def _on_output(self, event: Event) -> None:
        if isinstance(event, ExecutorReported):
            self.overview.apply(event)
            return
        if isinstance(event, RecordRefused):
            known = [each for each in self.dead_letters if each.position == event.position]
            letters = distinct_letters([*known, replace(event, payload=event.payload[:SHOWN_BYTES])])
            self.dead_letters.extend(islice(letters, len(known), None))
        elif isinstance(event, AlertRaised | ProcessingFailed) and event not in self.alerts:
            self.alerts.append(event)
        if isinstance(event, AlertRaised) and event.book and not event.seq:  # such as a feed's hold of prices
            self.overview.apply(event)
        if not event.book or not event.seq:
            return
        if TOPIC_OF[type(event)] == ORDERS:
            self.orders[event.book].add(event)
        elif isinstance(event, JournalProcessed | ProcessingFailed | BookChanged | BookRetired | PositionChanged):
            self.overview.apply(event)
        self._processed[event.book] = max(self._processed[event.book], event.seq)
        events = self._pending[event.book]
        is_old = type(event) in BULKY and event.seq <= self._skipped.get(event.book, 0)
        if not is_old and not isinstance(event, JournalProcessed | SoftwareChanged):
            events.append(event)
