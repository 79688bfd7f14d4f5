"""The workers that process raw topics: `bars` from ticks, `sentiment` from tweets and news. Each is a Faust agent.

A worker commits the offset of the first record whose interval is not over, with its publishing progress as metadata. It
commits after its results have arrived. If it dies in between, its successor publishes them again with the same ids, so
they count once.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from logging import getLogger
from pathlib import Path
from typing import Any, Literal, NamedTuple, cast

import faust
import msgspec
from faust.assignor.partition_assignor import PartitionAssignor
from faust.types import TP

from quorum.schemas.base import Event
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import decode
from quorum.schemas.errors import KafkaError, RefusedError
from quorum.streams.journal.clock import SteadyClock
from quorum.streams.kafka.faust.fetching import FetchConsumer, Fetched, FetchTransport, OneWorker
from quorum.streams.kafka.faust.running import COMMIT_S, FaustPart, make_app
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.reading import Reader
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import Place
from quorum.streams.monitoring.metrics import PROCESSED, PROCESSED_LATE, PROCESSED_REFUSED
from quorum.streams.processing.windows import Mark, Windows, bar_windows, sentiment_windows

ProcessedRole = Literal["bars", "sentiment"]
FETCH_RECORDS = 5_000
"""Maximum number of records in one turn of an agent."""
FETCHES = 8
"""Number of turns fetched in advance."""
COMMIT_EVERY_S = 1.0
log = getLogger("quorum.processing")


class _Role(NamedTuple):
    topics: tuple[str, ...]
    make: Callable[[], Windows]
    by_partition: bool
    """Whether all records of an instrument are in one partition. If not, one worker reads everything."""


ROLES: dict[ProcessedRole, _Role] = {
    "bars": _Role(("ticks",), bar_windows, by_partition=True),
    "sentiment": _Role(("tweets", "news"), sentiment_windows, by_partition=False),
}


class PartitionState(NamedTuple):
    """Offsets and progress of a partition, as stored by Kafka."""

    position: int
    """Committed offset; negative if there is none."""
    mark: Mark
    low: int
    """Offset of the first record available; `high` is that of the next record to be written."""
    high: int


class Processor:
    """Computes the results of some partitions. It belongs to one thread."""

    def __init__(
        self,
        role: ProcessedRole,
        windows: Windows,
        states: Mapping[Place, PartitionState],
        start: Literal["earliest", "latest"],
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Continue from the committed offsets; `start` applies to partitions without one."""
        self._role, self._windows, self._clock = role, windows, clock
        self.next_offsets: dict[Place, int] = {}
        """Next offset to read in each partition."""
        self._seen: dict[Place, int] = {}
        """When the newest record of each partition was observed, in ns."""
        self._at_end: set[Place] = set()
        """Partitions that are read to their end, and so delay no result."""
        self._truncated: set[Place] = set()
        """Partitions whose beginning is lost: intervals that began before their first record are incomplete."""
        complete_from = max(state.mark.complete_from for state in states.values())
        for place, state in states.items():
            position = state.position
            if position < 0:
                position = state.high if start == "latest" else state.low
            elif position < state.low:
                log.warning(
                    "records were deleted before they were read",
                    extra={"place": place, "wanted": position, "first_kept": state.low},
                )
            self.next_offsets[place] = max(position, state.low)
            if state.position < self.next_offsets[place] and self.next_offsets[place] > 0:
                if self.next_offsets[place] == state.high:
                    complete_from = max(complete_from, clock())
                else:
                    self._truncated.add(place)
        self._windows.mark = Mark(max(state.mark.finished_at for state in states.values()), complete_from)

    def to_commit(self) -> tuple[dict[Place, int], Mark]:
        """Return the offsets at which a successor has to start, and the mark that it needs."""
        return {
            place: self._windows.first_needed(place, after) for place, after in self.next_offsets.items()
        }, self._windows.mark

    def process(self, place: Place, fetched: Fetched) -> Iterator[Event]:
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
                yield from self._process_event(event, place, record.offset)
        self.next_offsets[place] = max(self.next_offsets[place], fetched.end)
        if fetched.is_at_end:
            self._at_end.add(place)
            yield from self._windows.emit(self._time())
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

    def _process_event(self, event: Event, place: Place, offset: int) -> Iterator[Event]:
        if place in self._truncated:
            self._truncated.discard(place)
            mark = self._windows.mark
            self._windows.mark = msgspec.structs.replace(mark, complete_from=max(mark.complete_from, event.observed_at))
        self._at_end.discard(place)
        self._seen[place] = max(self._seen.get(place, 0), event.observed_at)
        yield from self._windows.emit(self._time())
        self._windows.add(event, place, offset)

    def _time(self) -> int:
        """Return the time up to which all was seen: the slowest partition's, or the newest if all are at their end."""
        behind = [self._seen.get(place, 0) for place in self.next_offsets if place not in self._at_end]
        return min(behind) if behind else max(self._seen.values(), default=0)


class ProcessingPart(FaustPart):
    """The Faust application of a role, run as part of a worker. It shares the work with other workers of the role."""

    def __init__(
        self,
        kafka: Kafka,
        role: ProcessedRole,
        *,
        worker: str = "",
        start: Literal["earliest", "latest"],
        windows: Callable[[], Windows] | None = None,
    ) -> None:
        """`start` is where a role begins on its first run; `windows` replaces the role's own."""
        self._kafka, self._role, self._worker, self._start = kafka, role, worker, start
        self._windows = windows or ROLES[role].make
        self._topics = {kafka.name(topic): topic for topic in ROLES[role].topics}
        self._group = f"{role}-positions"
        self._publisher = Publisher(kafka)
        self._processors: dict[int, Processor] = {}
        """By partition, or a single one for all."""
        self._uncommitted: set[int] = set()
        """Processors that have published results since their last commit."""
        self._generation = 0
        self._clock = SteadyClock()

    def close(self) -> None:
        self._publisher.close()

    def make_app(self, data_dir: Path | None = None) -> faust.App:
        """Build the application: one agent that processes fetched records and commits its own offsets."""
        by_partition = ROLES[self._role].by_partition
        app = make_app(
            self._kafka,
            self._group,
            partial(FetchTransport, self._begin),
            worker=self._worker,
            data_dir=data_dir,
            PartitionAssignor=PartitionAssignor if by_partition else OneWorker,
            consumer_auto_offset_reset="none",
            broker_max_poll_records=FETCH_RECORDS,
            stream_buffer_maxsize=FETCHES,
        )
        inputs = app.topic(*self._topics, value_type=bytes, value_serializer="raw", acks=False)
        self._turn = asyncio.Lock()

        @app.agent(inputs)
        async def compute(fetches: faust.StreamT[Any]) -> None:
            async for event in fetches.events():
                async with self._turn:
                    if event.message.generation_id == self._generation:
                        await self._process(event.message.tp, event.value)

        @app.timer(COMMIT_EVERY_S)  # type: ignore[untyped-decorator]
        async def commit() -> None:
            async with self._turn:
                await self._commit(cast("FetchConsumer", app.consumer))

        @app.on_partitions_revoked.connect
        async def hand_over(*_: object, **__: object) -> None:
            """Finish the current turn before the partitions move, so that their next worker starts after it."""
            async with self._turn:
                await self._commit(cast("FetchConsumer", app.consumer))

        @app.on_before_shutdown.connect
        async def end(*_: object, **__: object) -> None:
            """Start no further turn. The wait is limited, because after a crash the committing thread may be gone."""
            with suppress(TimeoutError):
                async with asyncio.timeout(COMMIT_S):
                    await self._turn.acquire()
                    await self._commit(cast("FetchConsumer", app.consumer))

        return app

    async def _begin(self, assigned: set[TP], generation: int) -> Mapping[TP, int]:
        """Return the offsets to read from. Partitions that this worker had before continue unchanged."""
        async with self._turn:
            if generation not in (self._generation, self._generation + 1):
                self._processors = {}  # other workers may have had them since, and published more
            self._generation = generation
            parts: dict[int, set[Place]] = {}
            for topic, partition in assigned:
                parts.setdefault(self._part(partition), set()).add((self._topics[topic], partition))
            known = {part: self._processors.get(part) for part in parts}
            new = {
                part
                for part, places in parts.items()
                if (old := known[part]) is None or old.next_offsets.keys() != places
            }
            states = await asyncio.to_thread(self._read_states, [place for part in new for place in parts[part]])
            for part in new:
                part_states = {place: states[place] for place in parts[part]}
                known[part] = Processor(self._role, self._windows(), part_states, self._start, self._clock.latest)
            self._uncommitted &= parts.keys() - new
            self._processors = {part: processor for part, processor in known.items() if processor is not None}
            positions = [processor.next_offsets for processor in self._processors.values()]
            return {TP(self._kafka.name(topic), n): at for each in positions for (topic, n), at in each.items()}

    def _part(self, partition: int) -> int:
        return partition if ROLES[self._role].by_partition else 0

    def _read_states(self, places: list[Place]) -> dict[Place, PartitionState]:
        """Return the committed and available offsets of partitions. Raises KafkaException, KafkaError."""
        if not places:
            return {}
        bounds = bounds_of(self._kafka, places)
        with Reader(self._kafka, group=self._group) as reader:
            committed = reader.committed(places)
        found = {}
        for place, position in committed.items():
            mark = msgspec.json.decode(position.metadata or "{}", type=Mark) if position.offset >= 0 else Mark()
            found[place] = PartitionState(position.offset, mark, *bounds[place])
        return found

    async def _process(self, place: TP, fetched: Fetched) -> None:
        part = self._part(place.partition)
        processor, input_place = self._processors[part], (self._topics[place.topic], place.partition)
        if await asyncio.to_thread(self._publish, processor, input_place, fetched):
            self._uncommitted.add(part)

    def _publish(self, processor: Processor, place: Place, fetched: Fetched) -> bool:
        """Publish completed results. Return whether there were any, once they have arrived."""
        has_results = False
        for event in processor.process(place, fetched):
            self._publisher.send(event)
            PROCESSED.labels(self._role, type(event).__name__).inc()
            has_results = True
        if has_results:
            self._publisher.confirm()
        return has_results

    async def _commit(self, consumer: FetchConsumer) -> None:
        """Commit the offsets of all processors that have published results."""
        while self._uncommitted:
            positions, mark = self._processors[self._uncommitted.pop()].to_commit()
            offsets = {TP(self._kafka.name(topic), n): position for (topic, n), position in positions.items()}
            if not await consumer.commit_with_note(offsets, msgspec.json.encode(mark).decode()):
                log.info("another worker took over, and publishes some results again", extra={"role": self._role})
