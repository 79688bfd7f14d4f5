"""Reads an overview, or timelines, from the newest records on Kafka. It joins no consumer group."""

import time
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import merge
from itertools import chain
from operator import attrgetter
from typing import Self

from confluent_kafka import Message
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, Event
from quorum.schemas.codec import decode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.execution import OrderAnswer, OrderFilled
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.schemas.topics import (
    BOOKS,
    CONTROL,
    DEAD_LETTERS,
    EXECUTORS,
    FILL_TOPICS,
    JOURNAL,
    ORDERS,
    PARTITIONS,
    PROGRESS,
    REQUESTS,
    TOPIC_OF,
    TOPICS,
)
from quorum.streams.ops.live_timelines import MAX_NOTICES, POLL_S, READ, TimelineFollower
from quorum.streams.ops.overview import HANDLED_TYPES, PORTFOLIO, Overview, Watcher
from quorum.streams.transports.kafka.blocked_partitions import (
    BlockedPartition,
    TransactionWatch,
    blocked_partitions_message,
)
from quorum.streams.transports.kafka.cluster import Cluster, missing_topics_message
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import Reader, offset_at, read_partition
from quorum.streams.transports.kafka.records import (
    checkpoint_of,
    header_of,
    journal_records_of,
    read_trusted,
    report_skipped,
)
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId, SequencerCheckpoint, partitions_of

MIN_OFFSETS = 2_000
MAX_OFFSETS = 500_000
"""Minimum and maximum number of recent offsets read per partition.

The minimum gives an idle book some history, and the maximum limits the loading time on a busy cluster.
"""
JOURNAL_NEWEST = 8
"""Number of offsets to search for a journal partition's newest record, because transactions leave markers."""
CLOCKS_MS = 60_000
"""Maximum difference between the clocks of desk and executor, in ms."""
_STATEFUL_TOPICS = frozenset({PORTFOLIO, "risk-decisions", ORDERS})
"""Topics whose older records may concern something that is still open."""
_HANDLED_TYPES = frozenset(map(str.encode, HANDLED_TYPES))
_PLACES = partitions_of(topic for topic in PARTITIONS_OF if topic in READ)
_TRADING_TOPICS = (*(topic.name for topic in TOPICS if topic.is_input), JOURNAL, REQUESTS, ORDERS, PROGRESS, BOOKS)
_PLACED_BY_TIME = OrderAnswer | PlacementStarted | PlacementChanged


class KafkaWatcher(Watcher):
    """Reads the topics of a namespace into an overview."""

    def __init__(self, kafka: Kafka, newest: Mapping[str, int] | None = None) -> None:
        super().__init__(newest)
        self._kafka = kafka
        self._reader = _reader(kafka)
        self._transactions = TransactionWatch(kafka, _TRADING_TOPICS) if newest is None else None
        self._journal_read = dict.fromkeys(range(PARTITIONS_OF[JOURNAL]), 0)

    def skip_missing_topics(self) -> str:
        absent = Cluster(self._kafka).absent([*self._newest, JOURNAL])
        left = {topic: count for topic, count in self._newest.items() if self._kafka.name(topic) not in absent}
        if not (absent and left):
            return ""
        self.overview.missing_topics.update(self._newest.keys() - left.keys())
        if not self.overview.missing_topics.isdisjoint(FILL_TOPICS):
            left.pop(ORDERS, None)  # without their answers, all of them would seem to be working, old stops too
        self._newest = left
        if self._kafka.name(JOURNAL) in absent:
            self._journal_read.clear()
        return missing_topics_message(self._kafka, absent)

    def __enter__(self) -> Self:
        blocked = self._blocked()  # first, because it may take a while, and what is read should be fresh
        places = current_partitions(self._kafka, self._newest)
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
            for message in _by_time(chain.from_iterable(self._reader.read_to_end(each))):
                self._process(message)
        self._read_journal_ends()
        _note_blocked(self.overview, blocked)
        return self

    def __exit__(self, *_: object) -> None:
        self._reader.close()

    def _since_yesterday(self) -> dict[PartitionId, int]:
        """Return the offsets at which yesterday's `portfolio` records begin.

        A mark from before midnight shows which one is today's first.
        """
        now = time.time_ns()
        yesterday_ms = (now - now % NS_PER_DAY - NS_PER_DAY) // NS_PER_MS
        return self._reader.offsets_at(dict.fromkeys(partitions_of([PORTFOLIO]), yesterday_ms))

    def _since_orders(self, starts: Mapping[PartitionId, int]) -> dict[PartitionId, int]:
        """Return the offsets at which the fills begin that may answer the orders read from `starts` on.

        If an answer were missed, a completed order would appear as open.
        """
        orders = {place: at for place, at in starts.items() if place[0] == ORDERS}
        fills = [place for place in starts if place[0] in FILL_TOPICS]
        if not (orders and fills):
            return {}
        oldest: dict[int, int] = {}
        with _reader(self._kafka) as reader:
            for message in chain.from_iterable(reader.read_to_end(orders)):
                oldest.setdefault(message.partition() or 0, max(0, message.timestamp()[1] - CLOCKS_MS))
            # A user's executor may choose another partition than the book's.
            return reader.offsets_at({(topic, n): oldest.get(n, min(oldest.values())) for topic, n in fills if oldest})

    def follow(self, seconds: float) -> None:
        _note_blocked(self.overview, self._blocked())
        for message in _by_time(self._reader.gather(seconds, 10_000)):
            self._process(message)
        self._read_journal_ends()

    def _blocked(self) -> list[BlockedPartition]:
        return self._transactions.blocked() if self._transactions else []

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
                if (position := checkpoint_of(message)) is not None:
                    self.overview.at_end_of_journal(position.seqs, message.timestamp()[1] * NS_PER_MS)


def _note_blocked(overview: Overview, blocked: Sequence[BlockedPartition]) -> None:
    for name, view in overview.books.items():
        view.blocked_partitions_message = blocked_partitions_message(
            [each for each in blocked if each.concerns(name, has_accounts=bool(view.accounts))]
        )


def _by_time(messages: Iterable[Message]) -> Iterable[Message]:
    """Merge partitions by the time of writing, so that a split restates only the fills before it."""
    partitions = defaultdict(list)
    for each in messages:
        partitions[each.topic(), each.partition()].append(each)
    return merge(*partitions.values(), key=lambda each: each.timestamp()[1])


def _reader(kafka: Kafka) -> Reader:
    return Reader(kafka, group="watcher", reset="earliest", finds_ends=True, reads_added_partitions=True)


class KafkaFollower(TimelineFollower):
    """Follows all books of a namespace."""

    def __init__(self, kafka: Kafka, history_s: float) -> None:
        super().__init__(history_s)
        self._kafka = kafka
        self._reader = _reader(kafka)
        self._transactions = TransactionWatch(kafka, _TRADING_TOPICS)

    def close(self) -> None:
        self._reader.close()

    def poll(self) -> list[Message]:
        _note_blocked(self.overview, self._transactions.blocked())
        return self._reader.gather(POLL_S, 1_000)

    def _load(self) -> None:
        starts, skipped = self._starts()
        self._skipped = {book: seq for position in skipped.values() for book, seq in position.seqs.items()}
        self._journaled.update(self._skipped)
        for messages in self._reader.read_to_end({place: at for place, at in starts.items() if place[0] != JOURNAL}):
            self._sort(messages)
        self._add_skipped_inputs(skipped)
        for messages in self._reader.read_to_end({place: at for place, at in starts.items() if place[0] == JOURNAL}):
            self.apply(messages)

    def _sort(self, records: Sequence[Message]) -> None:
        for message in records:
            topic = self._reader.topic_of(message)
            if topic == JOURNAL:
                self._on_entries(journal_records_of(message))
                if position := checkpoint_of(message):
                    self.overview.at_end_of_journal(position.seqs, message.timestamp()[1] * NS_PER_MS)
            elif (event := read_trusted(message, Event)) and TOPIC_OF[type(event)] == topic:
                self._on_output(event)

    # The window

    def _starts(self) -> tuple[dict[PartitionId, int], dict[int, SequencerCheckpoint]]:
        """Return the offset at which to begin each partition, and how far each shortened journal had come by then."""
        kafka = self._kafka
        bounds = bounds_of(self._kafka, _PLACES)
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
            positions = (checkpoint_of(each) for each in read_partition(kafka, JOURNAL, n, starts[JOURNAL, n]))
            skipped[n] = next(filter(None, positions), SequencerCheckpoint())
        return starts, skipped

    def _add_skipped_inputs(self, skipped: Mapping[int, SequencerCheckpoint]) -> None:
        """Queue the commands and the venue's answers that were journaled before the window, from their own topics."""
        inputs: dict[str, list[Event]] = defaultdict(list)
        for topic, n in current_partitions(self._kafka, (CONTROL, *FILL_TOPICS)) if skipped else ():
            if any(position.offsets.get(topic, {}).get(str(n)) for position in skipped.values()):
                for message in read_partition(self._kafka, topic, n, 0):
                    event = read_trusted(message, Event)
                    if event is None or not self.overview.trusts(topic, event):
                        continue
                    book = event.key if topic == CONTROL else event.book
                    read = skipped.get(partition_of(book), SequencerCheckpoint()).offsets.get(topic, {}).get(str(n), 0)
                    if book in self._skipped and (message.offset() or 0) < read:
                        inputs[book].append(event)
                        self._add_original(event)
        for book, events in inputs.items():
            self._pending[book] += list(_positioned(events, self._pending[book], self._skipped[book]))


def _positioned(inputs: list[Event], outputs: list[Event], last: int) -> Iterator[Event]:
    """Yield inputs with journal positions up to `last`, as far as the desk's outputs reveal them.

    Commands and fills have the position of their result; without one, the desk never saw them. The venue's other
    answers often have no result, and are placed by their time.
    """
    outputs = sorted((each for each in outputs if each.seq <= last), key=attrgetter("seq"))
    results = {each.cause: each for each in reversed(outputs)}
    by_id = {each.id: each for each in outputs}
    for event in inputs:
        if result := results.get(event.id):
            yield replace(event, book=result.book, seq=result.seq, observed_at=result.observed_at)
        elif outputs and isinstance(event, _PLACED_BY_TIME) and not isinstance(event, OrderFilled):
            before = outputs[max(0, bisect_right(outputs, event.observed_at, key=attrgetter("observed_at")) - 1)]
            if isinstance(event, OrderAnswer):
                before = max(before, by_id.get(event.order, before), key=attrgetter("seq"))
            yield replace(event, seq=min(before.seq + 1, last), observed_at=before.observed_at)
