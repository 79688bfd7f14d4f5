"""A Faust transport that reads only committed records, and delivers each partition's fetch as one event.

Faust processes 5,000 to 9,000 events a second, whatever their size, so one event carries up to thousands of records.
An agent may decide where to start reading, and only `FetchConsumer.commit_with_note` commits offsets.

This module alone overrides private methods of Faust, which is why pyproject.toml bounds Faust's version.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from aiokafka import AIOKafkaConsumer, ConsumerRecord
from aiokafka.errors import CommitFailedError, IllegalStateError
from aiokafka.structs import OffsetAndMetadata, TopicPartition
from faust.assignor.partition_assignor import PartitionAssignor
from faust.transport.drivers.aiokafka import AIOKafkaConsumerThread, Consumer, Transport
from faust.types import TP
from faust.types.tuples import ConsumerMessage

from quorum.streams.transports.kafka.settings import FETCH_WAIT_MS

COMMIT_S = 5.0
SESSION_S = 10.0
"""Seconds of silence after which a worker loses its partitions."""
Records = Sequence[ConsumerRecord[bytes, bytes]]
StartOffsets = Callable[[set[TP], int], Awaitable[Mapping[TP, int]]]
"""Returns the offsets to start from, given the assigned partitions and the generation of the consumer group."""


class Fetched(NamedTuple):
    """Result of a fetch from one partition."""

    place: TP
    generation: int
    """The consumer group's generation, which each rebalance raises."""
    start: int
    """First offset of the fetch. Where the agent chose the offsets, that is the end of the previous one."""
    records: Records
    end: int
    """First offset of the next fetch. Transaction markers take offsets too, so `records` may be empty."""


class _FetchThread(AIOKafkaConsumerThread):
    """Owns the Kafka client. Its methods run in its own loop, except those that Faust calls from the application's."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401 - Faust's own
        super().__init__(*args, **kwargs)
        self._next: dict[TP, int] = {}
        """Next offset of each partition whose start an agent has chosen."""
        self._chosen_topics: set[str] = set()
        self._rejoin_at = 0.0

    def _create_worker_consumer(self, transport: Any) -> AIOKafkaConsumer:  # noqa: ANN401
        """Create a consumer that skips aborted transactions.

        Faust does so only with its `exactly_once` setting, which does not guarantee exactly-once processing.
        """
        self.consumer.in_transaction = True
        try:
            consumer = super()._create_worker_consumer(transport)
        finally:
            self.consumer.in_transaction = False
        # Once records have waited for 100 ms, aiokafka fetches without their partition. If the others are quiet, that
        # takes the whole wait, which Faust fixes at 1.5 s: a short pause of an agent would become a long one.
        consumer._fetch_max_wait_ms = FETCH_WAIT_MS  # noqa: SLF001 - Faust has no setting for it
        return consumer

    async def on_thread_stop(self) -> None:
        """Close the consumer. Without a broker, aiokafka raises a fetch's cancellation, and Faust would then hang."""
        try:
            await super().on_thread_stop()
        except asyncio.CancelledError:
            await self._ensure_consumer()._client.close()  # noqa: SLF001 - the step that it has skipped

    def _stopped_set(self) -> None:
        with suppress(RuntimeError):  # after a crash, the thread ends by itself and closes its event loop
            super()._stopped_set()

    async def begin(self, positions: Mapping[TP, int]) -> None:
        """Continue reading at `positions`. Raises IllegalStateError and reads nothing during a rebalance."""
        self._next = {}
        self._chosen_topics |= {place.topic for place in positions}
        for place, offset in positions.items():
            self._ensure_consumer().seek(TopicPartition(*place), offset)
        self._next = dict(positions)

    async def skip_to(self, place: TopicPartition, offset: int) -> None:
        consumer = self._ensure_consumer()
        with suppress(IllegalStateError):  # the partition has gone to another worker
            if await consumer.position(place) < offset:
                consumer.seek(place, offset)

    async def commit_with_note(self, positions: Mapping[TP, int], note: str) -> None:
        """Commit offsets as a member of the group, so that a worker that has lost the partitions cannot."""
        metadata = (
            f"{note}\0"  # confluent-kafka reads a note up to its first zero byte, and past its end if there is none
        )
        offsets = {TopicPartition(*place): OffsetAndMetadata(offset, metadata) for place, offset in positions.items()}
        await self._ensure_consumer().commit(offsets)

    async def _fetch_records(
        self,
        consumer: AIOKafkaConsumer,
        active_partitions: set[TP],
        timeout: float | None = None,  # noqa: ASYNC109 - Faust's own
        max_records: int | None = None,
    ) -> dict[TP, list[tuple[int, Records, int]]]:
        """Return each partition's records as one item, with the offsets at which they start and end."""
        records = await super()._fetch_records(consumer, active_partitions, timeout, max_records)
        fetched: dict[TP, list[tuple[int, Records, int]]] = {
            place: [(own[0].offset, own, own[-1].offset + 1)]
            for place, own in records.items()
            if own and place.topic not in self._chosen_topics
        }
        for place in self._next.keys() & consumer.assignment():
            start = self._next[place]
            end = await consumer.position(place)
            if end > start:
                fetched[place] = [(start, records.get(place, ()), end)]
                self._next[place] = end
        self._claim_added(consumer)
        return fetched

    def _claim_added(self, consumer: AIOKafkaConsumer) -> None:
        """Ask for a new assignment if ours lacks partitions. A named worker that restarts gets its old one back."""
        if not self._next or time.monotonic() < self._rejoin_at:
            return
        self._rejoin_at = time.monotonic() + SESSION_S
        topics = {topic for topic, _ in self._next}
        if any((topic, n) not in self._next for topic in topics for n in consumer.partitions_for_topic(topic) or ()):
            consumer._coordinator.request_rejoin()  # noqa: SLF001 - aiokafka has no public call for it


class FetchConsumer(Consumer):
    """Reads from the offsets that the agents choose, and commits only when an agent asks for it."""

    transport: FetchTransport
    _thread: _FetchThread

    def _new_consumer_thread(self) -> _FetchThread:
        return _FetchThread(self, loop=self.loop, beacon=self.beacon)

    async def seek_to_committed(self) -> Mapping[TP, int]:
        """Start at the agents' offsets, or else at the committed ones. Faust calls this after each assignment."""
        assigned = self.assignment()
        chosen = await self.transport.start_offsets(assigned, self.app.consumer_generation_id)
        committed = await super().seek_to_committed() if assigned - chosen.keys() else {}
        try:
            await self._thread.call_thread(self._thread.begin, chosen)
        except IllegalStateError:
            return {}  # a rebalance is under way, and Faust will call again
        return {**committed, **chosen}

    async def skip_to(self, place: TP, offset: int) -> None:
        """Fetch no more records before `offset`."""
        await self._thread.call_thread(self._thread.skip_to, TopicPartition(*place), offset)

    async def commit_with_note(self, positions: Mapping[TP, int], note: str) -> bool:
        """Commit offsets, with `note` as their metadata. Return False if other workers now have the partitions."""
        try:
            await self._thread.call_thread(self._thread.commit_with_note, positions, note)
        except CommitFailedError, IllegalStateError:
            return False
        return True

    def _to_message(self, tp: TP, record: tuple[int, Records, int]) -> ConsumerMessage:
        """Wrap a fetch as a message. Its offset is that of the next fetch, so it increases even without records."""
        generation = self.app.consumer_generation_id
        value: Any = Fetched(tp, generation, *record)  # Faust passes it on unread
        return ConsumerMessage(*tp, value.end, 0.0, 0, None, None, value, None, 0, 0, tp, generation_id=generation)

    def on_buffer_full(self, tp: TP) -> None:
        """Keep fetching the partition. The consumer then waits for space in the queue; Faust would sleep for 1 s."""

    def verify_event_path(self, now: float, tp: TP) -> None:
        """Check nothing: Faust's check reports every partition that a worker has just received.

        `streams.transports.kafka.lag` finds desks that have stalled.
        """

    async def on_stop(self) -> None:
        """Commit processed records, within a time limit.

        After a crash, the thread that commits may have ended, and Faust would fail or keep waiting for it.
        """
        with suppress(TimeoutError, *([RuntimeError] if self.crashed else [])):
            await asyncio.wait_for(super().on_stop(), COMMIT_S)


class FetchTransport(Transport):
    """Faust's aiokafka transport with `FetchConsumer`."""

    Consumer = FetchConsumer

    def __init__(self, start_offsets: StartOffsets, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401 - Faust's own
        super().__init__(*args, **kwargs)
        self.start_offsets = start_offsets


class OneWorker(PartitionAssignor):
    """Assigns all partitions to one worker, preferably the one that already has them. The others are on standby."""

    def assign(self, cluster: Any, member_metadata: Mapping[str, Any]) -> Any:  # noqa: ANN401 - aiokafka's own
        """Assign nothing to the other workers, as if they had subscribed to no topic."""

        def partition_count(member: str) -> int:
            return len(self._get_client_metadata(member_metadata[member]).assignment.active_tps)

        chosen = max(sorted(member_metadata), key=partition_count)
        members = {
            name: data if name == chosen else type(data)(self.version, [], data.user_data)
            for name, data in member_metadata.items()
        }
        return super().assign(cluster, members)
