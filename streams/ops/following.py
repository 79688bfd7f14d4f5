"""Follows the topics of a cluster and keeps a timeline of every book.

Decisions and their results are read from each book's start, so positions and orders are complete. The journal, with its
market data and texts, is read only for a recent window. The follower joins no consumer group and writes nothing.
"""

from __future__ import annotations

import time
from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Iterator, Mapping
from logging import getLogger
from operator import attrgetter

from confluent_kafka import Message
from msgspec.structs import replace

from quorum.formats import moment
from quorum.reports.timeline.reading import add_events
from quorum.reports.timeline.timeline import BULKY, Timeline
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import book_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import OrderAnswer, OrderFilled
from quorum.schemas.events.lifecycle import BookChanged, BookRetired, SoftwareChanged
from quorum.schemas.events.operations import (
    AlertRaised,
    ExecutorReported,
    JournalProcessed,
    ProcessingFailed,
    RecordRefused,
)
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.schemas.topics import PARTITIONS, TOPIC_OF
from quorum.storage.log import DERIVED_TOPICS
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.reading import Reader, offset_at, read_back
from quorum.streams.kafka.records import entries_of, position_of, read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import (
    CONTROL,
    DEAD_LETTERS,
    EXECUTORS,
    FILL_TOPICS,
    JOURNAL,
    PARTITIONS_OF,
    PROGRESS,
    REQUESTS,
    Place,
    Position,
    places_of,
)
from quorum.streams.ops.overview import Overview

MIN_OFFSETS, MAX_OFFSETS = 2_000, 500_000
"""Bounds of the window per partition, so that a book that stood still has one and a busy cluster loads."""
MAX_MARKET_EVENTS = 1_000_000
"""Number of market events of one book at which the older half is forgotten."""
MAX_NOTICES = 200
"""Number of alerts, and of dead letters, that are kept."""
SHOWN_BYTES = 300
POLL_S = 0.02
_READ = (JOURNAL, PROGRESS, EXECUTORS, DEAD_LETTERS, *DERIVED_TOPICS)
_PLACES = places_of(topic for topic in PARTITIONS_OF if topic in _READ)
_PLACED_BY_TIME = OrderAnswer | PlacementStarted | PlacementChanged
_WINDOW = (
    "Prices, texts and verdicts before {} UTC were not loaded (see --history). The highest equity before then is taken"
    " from the marks, so the breaker may measure a slightly deeper drawdown."
)
log = getLogger("quorum.following")


class Follower:
    """`poll` waits for Kafka and may run in any thread. `apply` changes the timelines and never waits."""

    def __init__(self, kafka: Kafka, history_s: float) -> None:
        self._kafka, self._history_ns = kafka, int(history_s * NS_PER_S)
        self._reader = Reader(kafka, group="watcher", reset="earliest", finds_ends=True)
        self.timelines: dict[str, Timeline] = {}
        self.overview = Overview()
        """Shows how far each desk is behind its journal."""
        self.alerts: deque[AlertRaised | ProcessingFailed] = deque(maxlen=MAX_NOTICES)
        self.dead_letters: deque[RecordRefused] = deque(maxlen=MAX_NOTICES)
        self.unreadable: dict[str, str] = {}
        """Books whose settings or records this version cannot use, with the reason."""
        self._pending: dict[str, list[Event]] = defaultdict(list)
        self._skipped: dict[str, int] = {}
        """Last entry before the window, by book."""
        self._journaled: dict[str, int] = defaultdict(int)
        self._processed: dict[str, int] = defaultdict(int)

    def close(self) -> None:
        """Close the connection."""
        self._reader.close()

    def catch_up(self) -> None:
        """Read everything up to now. Raises KafkaError if the cluster does not answer."""
        starts, skipped = self._starts()
        self._skipped = {book: seq for position in skipped.values() for book, seq in position.seqs.items()}
        self._journaled.update(self._skipped)
        for messages in self._reader.read_to_end({place: at for place, at in starts.items() if place[0] != JOURNAL}):
            self._sort(messages)
        self._add_skipped_inputs(skipped)
        for messages in self._reader.read_to_end({place: at for place, at in starts.items() if place[0] == JOURNAL}):
            self.apply(messages)
        for book, timeline in list(self.timelines.items()):
            try:
                if book in self._skipped:
                    timeline.caveats.append(_WINDOW.format(moment(timeline.time_at(timeline.first_seq))))
                timeline.state_at(timeline.last_seq)  # builds the checkpoints
            except Exception as error:  # noqa: BLE001 - as in `apply`
                self._give_up(book, error)

    def poll(self) -> list[Message]:
        """Return the records that arrive within a moment. Raises KafkaError."""
        return self._reader.gather(POLL_S, 1_000)

    def apply(self, messages: list[Message]) -> None:
        """Add records to the timelines."""
        self._sort(messages)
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
            self.timelines[book] = Timeline(book_of(first.settings))
            self.timelines[book].first_seq = self._skipped.get(book, 0) + 1
        timeline = self.timelines[book]
        add_events(timeline, self._pending.pop(book))
        timeline.last_seq = min(self._journaled[book], self._processed[book])
        timeline.warm_at = self.overview.books[book].warm_at or min(timeline.warm_at, timeline.now)
        if timeline.first_seq >= timeline.last_seq:
            return
        if sum(map(len, timeline.market.values())) > MAX_MARKET_EVENTS:
            timeline.forget_before((timeline.first_seq + timeline.last_seq + 1) // 2)
        elif timeline.now - timeline.time_at(timeline.first_seq + 1) > 2 * self._history_ns:
            timeline.forget_before(timeline.seq_at(timeline.now - self._history_ns))

    def _sort(self, messages: list[Message]) -> None:
        """Decode records, and queue their events by book."""
        for message in messages:
            topic = self._reader.topic_of(message)
            if topic == JOURNAL:
                self._on_journal(message)
            elif (event := read_own(message, Event)) and TOPIC_OF[type(event)] == topic:
                self._on_output(event)

    def _on_journal(self, message: Message) -> None:
        for entry in entries_of(message):
            if entry.seq > self._journaled[entry.book]:
                self._journaled[entry.book] = entry.seq
                self._pending[entry.book].append(entry)
        if position := position_of(message):
            self.overview.at_end_of_journal(position.seqs, message.timestamp()[1] * NS_PER_MS)

    def _on_output(self, event: Event) -> None:
        if isinstance(event, ExecutorReported):
            self.overview.apply(event)
            return
        if isinstance(event, RecordRefused):
            self.dead_letters.append(replace(event, payload=event.payload[:SHOWN_BYTES]))
        elif isinstance(event, AlertRaised | ProcessingFailed) and event not in self.alerts:
            self.alerts.append(event)
        if not event.book or not event.seq:
            return
        if isinstance(event, JournalProcessed | ProcessingFailed | BookChanged | BookRetired):
            self.overview.apply(event)
        self._processed[event.book] = max(self._processed[event.book], event.seq)
        events = self._pending[event.book]
        is_old = type(event) in BULKY and event.seq <= self._skipped.get(event.book, 0)
        if not is_old and not isinstance(event, JournalProcessed | SoftwareChanged):
            events.append(event)

    # The window

    def _starts(self) -> tuple[dict[Place, int], dict[int, Position]]:
        """Return the offset at which to begin each partition, and how far each shortened journal had come by then."""
        kafka, bounds = self._kafka, bounds_of(self._kafka, _PLACES)
        starts = {place: low for place, (low, _) in bounds.items()}
        since_ms = max(0, time.time_ns() - self._history_ns) // NS_PER_MS
        for (topic, n), (low, high) in bounds.items():
            if topic in (PROGRESS, DEAD_LETTERS, EXECUTORS):
                starts[topic, n] = max(low, high - (MAX_NOTICES if topic == DEAD_LETTERS else MIN_OFFSETS))
            elif topic in (JOURNAL, REQUESTS):
                recent = offset_at(kafka, topic, n, since_ms) if high - low > MIN_OFFSETS else low
                starts[topic, n] = max(low, high - MAX_OFFSETS, min(recent, high - MIN_OFFSETS))
        skipped = {}
        for n in (n for n in range(PARTITIONS) if starts[JOURNAL, n]):
            positions = (position_of(each) for each in read_back(kafka, JOURNAL, n, starts[JOURNAL, n]))
            skipped[n] = next(filter(None, positions), Position())
        return starts, skipped

    def _add_skipped_inputs(self, skipped: Mapping[int, Position]) -> None:
        """Queue the commands and the venue's answers that were journaled before the window, from their own topics."""
        inputs: dict[str, list[Event]] = defaultdict(list)
        for topic in (CONTROL, *FILL_TOPICS):
            for n in sorted({n for position in skipped.values() for n in position.offsets.get(topic, ())}):
                for message in read_back(self._kafka, topic, int(n), 0):
                    event = read_own(message, Event)
                    if event is None or not self.overview.trusts(topic, event):
                        continue
                    book = event.key if topic == CONTROL else event.book
                    read = skipped.get(partition_of(book), Position()).offsets.get(topic, {}).get(n, 0)
                    if book in self._skipped and (message.offset() or 0) < read:
                        inputs[book].append(event)
        for book, events in inputs.items():
            self._pending[book] += list(_positioned(events, self._pending[book], self._skipped[book]))


def _positioned(inputs: list[Event], outputs: list[Event], last: int) -> Iterator[Event]:
    """Yield inputs with journal positions up to `last`, as far as the desk's outputs reveal them.

    Commands and fills have the position of their result; without one, the desk never saw them. The venue's other
    answers often have no result, and are placed by their time.
    """
    outputs = sorted((each for each in outputs if each.seq <= last), key=attrgetter("seq"))
    results, by_id = {each.cause: each for each in reversed(outputs)}, {each.id: each for each in outputs}
    for event in inputs:
        if result := results.get(event.id):
            yield replace(event, book=result.book, seq=result.seq, observed_at=result.observed_at)
        elif outputs and isinstance(event, _PLACED_BY_TIME) and not isinstance(event, OrderFilled):
            before = outputs[max(0, bisect_right(outputs, event.observed_at, key=attrgetter("observed_at")) - 1)]
            if isinstance(event, OrderAnswer):
                before = max(before, by_id.get(event.order, before), key=attrgetter("seq"))
            yield replace(event, seq=min(before.seq + 1, last), observed_at=before.observed_at)
