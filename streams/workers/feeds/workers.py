"""The work of the Faust agents `build_bars`, which reads ticks, and `measure_sentiment`, which reads texts.

One worker of a role reads all partitions, and the others stand by: producers choose the partitions, so an instrument's
records may be in any of them.

A worker commits the offset of the first record whose interval is not over, with its publishing progress as metadata. It
commits after its results have arrived. If it dies in between, its successor publishes them again with the same ids, so
they count once. If the offsets are lost, its newest published result shows where to continue.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from logging import getLogger
from typing import Literal, NamedTuple

import msgspec
from confluent_kafka import IsolationLevel
from faust.types import TP

from quorum.display.formats import iso
from quorum.lake.processed.bars import LATENESS_NS
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import decode
from quorum.schemas.errors import KafkaError, RefusedError
from quorum.streams.supervisor.monitoring.metrics import PROCESSED, PROCESSED_LATE, PROCESSED_REFUSED
from quorum.streams.transports.kafka.faust.application import Handler
from quorum.streams.transports.kafka.faust.fetching import Fetched
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader, backwards
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.workers.feeds.windows import Watermark, Windows, bar_windows, sentiment_windows
from quorum.streams.workers.sequencer.clock import SteadyClock

ProcessedRole = Literal["bars", "sentiment"]
SETTLE_S = 1.0
"""Seconds allowed for a producer of historical records to write to all partitions.

Live records already have the allowance `LATENESS_NS`.
"""
MAX_CATCH_UP_NS = NS_PER_DAY
"""Age of the oldest inputs that a worker without offsets goes back to."""
MAX_RESULT_BLOCKS = 4
"""Number of blocks, about 8,800 offsets, searched for a partition's newest result."""
MARGIN_NS = 5 * NS_PER_MIN
MARGIN_OFFSETS = 64
"""How far before an interval such a worker starts. Only an older record shows that none of the interval is missing."""
log = getLogger("quorum.processing")


class _Role(NamedTuple):
    topics: tuple[str, ...]
    make: Callable[[], Windows]


ROLES: dict[ProcessedRole, _Role] = {
    "bars": _Role(("ticks",), bar_windows),
    "sentiment": _Role(("tweets", "news"), sentiment_windows),
}


class PartitionState(NamedTuple):
    """Offsets and progress of a partition, as stored by Kafka."""

    position: int
    """Committed offset; negative if there is none."""
    mark: Watermark
    low: int
    """Offset of the first record available; `high` is that of the next record to be written."""
    high: int


class Processor:
    """Computes bars or sentiment per time window, from all partitions of the raw topics. It is not thread-safe.

    A record shows that an interval is over, but other partitions may still hold records of that interval, and a silent
    one looks like one that is slow. So the processor then `needs_ends`, and waits until each partition has been read to
    its end, or beyond the interval.
    """

    def __init__(
        self,
        role: ProcessedRole,
        windows: Windows,
        states: Mapping[PartitionId, PartitionState],
        start: Literal["earliest", "latest"],
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Continue from the committed offsets; `start` applies if there are none."""
        self._role = role
        self._windows = windows
        self._clock = clock
        self.next_offsets: dict[PartitionId, int] = {}
        """Next offset to read in each partition."""
        self._seen: dict[PartitionId, int] = {}
        """When the newest record of each partition was observed, in ns."""
        self._earlier: Mapping[PartitionId, int] = {}
        self._ends: Mapping[PartitionId, int] = {}
        self._covered = 0
        """Time of the newest record before `_earlier`. All that were sent before it lie before `_ends`."""
        self._truncated: set[PartitionId] = set()
        """Partitions whose beginning is lost: intervals that began before their first record are incomplete."""
        marks = [state.mark for state in states.values()]
        now = clock()
        windows.mark = Watermark(max(mark.finished_at for mark in marks), max(mark.complete_from for mark in marks))
        skips_old = start == "latest" and all(state.position < 0 for state in states.values())
        for place, state in states.items():
            position = state.position
            if position < 0:
                position = state.high if skips_old else state.low
            elif position < state.low:
                log.warning(
                    "records were deleted before they were read",
                    extra={"place": place, "wanted": position, "first_kept": state.low},
                )
            self.next_offsets[place] = max(position, state.low)
            if state.position < self.next_offsets[place] and self.next_offsets[place] > 0:
                if self.next_offsets[place] == state.high:
                    self._leave_out(place, now)
                else:
                    self._truncated.add(place)

    def _leave_out(self, place: PartitionId, before: int) -> None:
        """Publish no interval that began before a time in ns, and say so."""
        if before > self._windows.mark.complete_from:
            self._windows.mark = msgspec.structs.replace(self._windows.mark, complete_from=before)
            log.warning(
                "older inputs are deleted or not read, so unpublished intervals that began earlier are left out",
                extra={"role": self._role, "place": place, "before": iso(before)},
            )

    def to_commit(self) -> tuple[dict[PartitionId, int], Watermark]:
        """Return the offsets at which the next worker has to start reading, and the watermark to store with them."""
        return {
            place: self._windows.first_needed(place, after) for place, after in self.next_offsets.items()
        }, self._windows.mark

    @property
    def newest(self) -> int:
        """When the newest record of all was observed, in ns."""
        return max(self._seen.values(), default=0)

    @property
    def needs_ends(self) -> bool:
        """Whether a time window is over, but its results must wait for the partitions' end offsets; see `set_ends`."""
        return self._windows.due <= self.newest and not self._behind()

    def set_ends(self, earlier: Mapping[PartitionId, int], ends: Mapping[PartitionId, int]) -> Iterator[Event]:
        """Take the partitions' end offsets, now and a moment `earlier`, and yield the results of complete windows."""
        self._covered = self.newest
        self._earlier = earlier
        self._ends = ends
        return self._emit()

    def process(self, place: PartitionId, fetched: Fetched) -> Iterator[Event]:
        """Process records, and yield the results that they complete. Raises KafkaError if records are missing."""
        if fetched.start > self.next_offsets[place]:
            raise KafkaError(f"{place}: records from offset {self.next_offsets[place]} to {fetched.start} are missing")
        late = self._windows.late
        for record in fetched.records:
            if record.offset < self.next_offsets[place]:
                continue  # after a rebalance, Faust may deliver records again that were being processed
            self.next_offsets[place] = record.offset + 1
            event = self._read(record.value)
            if event is not None:
                self._add(event, place, record.offset)
        self.next_offsets[place] = max(self.next_offsets[place], fetched.end)
        yield from self._emit()
        if self._windows.late > late:
            PROCESSED_LATE.labels(self._role).inc(self._windows.late - late)
            log.info("late records", extra={"role": self._role, "records": self._windows.late - late})

    def _read(self, value: bytes | None) -> Event | None:
        """Decode a record. Skip one that the sequencer would refuse: the sequencer writes the dead letter."""
        try:
            event = decode(value or b"")
        except RefusedError:
            event = None
        if event is None or event.observed_at > self._clock() + MAX_CLOCK_SKEW_NS:
            PROCESSED_REFUSED.labels(self._role).inc()
            return None
        return event

    def _add(self, event: Event, place: PartitionId, offset: int) -> None:
        if place in self._truncated:
            self._truncated.discard(place)
            self._leave_out(place, event.observed_at)
        self._seen[place] = max(self._seen.get(place, 0), event.observed_at)
        if offset < self._earlier.get(place, 0):
            self._covered = max(self._covered, event.observed_at)
        self._windows.add(event, place, offset)

    def _behind(self) -> list[PartitionId]:
        """Return the partitions that are not read to their end, including added ones that are not assigned yet."""
        return [place for place, end in self._ends.items() if self.next_offsets.get(place, 0) < end]

    def _emit(self) -> Iterator[Event]:
        return self._windows.emit(min([self._covered, *(self._seen.get(place, 0) for place in self._behind())]))


class WindowHandler(Handler):
    """Builds a role's windows from each fetch, publishes their results, and commits its own offsets."""

    reads_alone = True

    def __init__(
        self,
        kafka: Kafka,
        role: ProcessedRole,
        *,
        group: str,
        start: Literal["earliest", "latest"] = "latest",
        windows: Callable[[], Windows] | None = None,
    ) -> None:
        """`group` is the application's; `start` is where a role begins on its first run; `windows` replaces its own."""
        self._topics = {kafka.name(topic): topic for topic in ROLES[role].topics}
        super().__init__(list(self._topics))
        self._kafka = kafka
        self._role = role
        self._group = group
        self._start = start
        self._windows = windows or ROLES[role].make
        self._publisher = KafkaPublisher(kafka)
        self._processor: Processor | None = None
        """None while this worker stands by."""
        self._has_published = False
        """Whether there are results since the last commit."""
        self._generation = 0
        self._clock = SteadyClock()

    def close(self) -> None:
        self._publisher.close()

    async def start_offsets(self, assigned: set[TP], generation: int) -> Mapping[TP, int]:
        """Return the offsets to read from. A worker that has kept its partitions continues unchanged."""
        async with self.turn:
            places = sorted((self._topics[topic], n) for topic, n in assigned)
            if not places or generation not in (self._generation, self._generation + 1):
                # Another worker may have published more.
                self._processor = None
                self._has_published = False
            self._generation = generation
            if not places:
                return {}
            if self._processor is None:
                self._processor = await asyncio.to_thread(self._resume, places)
            offsets = self._processor.next_offsets
            return {TP(self._kafka.name(topic), n): offsets.setdefault((topic, n), 0) for topic, n in places}

    def _resume(self, places: list[PartitionId]) -> Processor:
        """Continue from the offsets, or else from the newest result. Raises KafkaException, KafkaError."""
        windows = self._windows()
        states = self._read_states(places)
        start = self._start
        is_lost = start == "latest" and all(state.position < 0 for state in states.values())
        if is_lost and (end := max(self._result_ends(), default=0)):
            log.warning(
                "no offsets are saved; continuing from the newest published result",
                extra={"role": self._role, "from": iso(end)},
            )
            mark = windows.mark_before(end)  # a crash may have left that moment's results half published
            states = self._rewound(states, mark)
            start = "earliest"
        return Processor(self._role, windows, states, start, self._clock.latest)

    def _result_ends(self) -> Iterator[int]:
        """Yield when the newest result of each partition ended, in ns. A feed's bars lack our exact delay."""
        for place, (low, high) in bounds_of(self._kafka, current_partitions(self._kafka, [self._role])).items():
            for record in backwards(self._kafka, *place, MAX_RESULT_BLOCKS) if low < high else ():
                event = read_trusted(record, Event)
                if event and event.occurred_at + LATENESS_NS == event.observed_at <= self._clock.latest():
                    yield event.occurred_at
                    break

    def _rewound(
        self, states: Mapping[PartitionId, PartitionState], mark: Watermark
    ) -> dict[PartitionId, PartitionState]:
        """Return the states as if the partitions began shortly before the inputs that a mark needs."""
        since = max(mark.complete_from - MARGIN_NS, self._clock() - MAX_CATCH_UP_NS)
        with Reader(self._kafka) as reader:
            found = reader.offsets_at(dict.fromkeys(states, since // NS_PER_MS))
        return {
            place: state._replace(mark=mark, low=max(state.low, found.get(place, state.high) - MARGIN_OFFSETS))
            for place, state in states.items()
        }

    def _read_states(self, places: list[PartitionId]) -> dict[PartitionId, PartitionState]:
        """Return the committed and available offsets of partitions. Raises KafkaException, KafkaError."""
        with Reader(self._kafka, group=self._group) as reader:
            committed = reader.committed(places)
        bounds = bounds_of(self._kafka, places, reached={place: at.offset for place, at in committed.items()})
        found = {}
        for place, position in committed.items():
            mark = (
                msgspec.json.decode(position.metadata or "{}", type=Watermark) if position.offset >= 0 else Watermark()
            )
            found[place] = PartitionState(position.offset, mark, *bounds[place])
        return found

    async def process(self, fetched: Fetched) -> int:
        async with self.turn:
            if self._processor and fetched.generation == self._generation:
                place = self._topics[fetched.place.topic], fetched.place.partition
                results = self._results(self._processor, place, fetched)
                self._has_published |= await asyncio.to_thread(self._publish, results)
        return fetched.end

    def _results(self, processor: Processor, place: PartitionId, fetched: Fetched) -> Iterator[Event]:
        yield from processor.process(place, fetched)
        if processor.needs_ends:
            earlier = ends = self._read_ends()
            if self._clock() - processor.newest > LATENESS_NS:
                time.sleep(SETTLE_S)
                ends = self._read_ends()
            yield from processor.set_ends(earlier, ends)

    def _read_ends(self) -> dict[PartitionId, int]:
        """Return where the partitions end, including the records that an open transaction hides. Raises KafkaError."""
        places = current_partitions(self._kafka, self._topics.values())
        bounds = bounds_of(self._kafka, places, level=IsolationLevel.READ_UNCOMMITTED)
        return {place: high for place, (_, high) in bounds.items()}

    def _publish(self, results: Iterator[Event]) -> bool:
        """Publish results. Return whether there were any, once they have arrived."""
        has_results = False
        for event in results:
            self._publisher.send(event)
            PROCESSED.labels(self._role, type(event).__name__).inc()
            has_results = True
        if has_results:
            self._publisher.confirm()
        return has_results

    async def commit(self) -> None:
        """Finish the present turn, and commit the offsets if results have been published."""
        async with self.turn:
            if not (self._has_published and self._processor and self.consumer):
                return
            self._has_published = False
            positions, mark = self._processor.to_commit()
            offsets = {TP(self._kafka.name(topic), n): position for (topic, n), position in positions.items()}
            if not await self.consumer.commit_with_note(offsets, msgspec.json.encode(mark).decode()):
                log.info("another worker took over, and publishes some results again", extra={"role": self._role})
