"""A Faust transport that delivers each partition's fetch as one event, and commits offsets with a note.

Faust processes 5,000 to 9,000 events a second, whatever their size, so one event carries thousands of records. The
agent decides where to start reading, and only `FetchConsumer.commit_with_note` commits offsets.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, NamedTuple

from aiokafka import AIOKafkaConsumer, ConsumerRecord
from aiokafka.errors import CommitFailedError, IllegalStateError
from aiokafka.structs import OffsetAndMetadata, TopicPartition
from faust.assignor.partition_assignor import PartitionAssignor
from faust.transport.drivers.aiokafka import Transport
from faust.types import TP
from faust.types.tuples import ConsumerMessage

from quorum.streams.kafka.faust.running import SESSION_S, CommittedConsumer, CommittedThread

StartOffsets = Callable[[set[TP], int], Awaitable[Mapping[TP, int]]]
"""Returns the offsets to start from, given the assigned partitions and the generation of the consumer group."""


class Fetched(NamedTuple):
    """Result of a fetch from one partition."""

    start: int
    """First offset of the fetch: the end of the previous one."""
    records: Sequence[ConsumerRecord[bytes, bytes]]
    end: int
    """First offset of the next fetch. Transaction markers take offsets too, so `records` may be empty."""


class _FetchThread(CommittedThread):
    """Owns the Kafka client. Its methods run in its own loop, except those that Faust calls from the application's."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401 - Faust's own
        super().__init__(*args, **kwargs)
        self._next: dict[TP, int] = {}
        self._rejoin_at = 0.0

    async def begin(self, positions: Mapping[TP, int]) -> None:
        """Continue reading at `positions`. Raises IllegalStateError and reads nothing during a rebalance."""
        self._next = {}
        for place, offset in positions.items():
            self._ensure_consumer().seek(TopicPartition(*place), offset)
        self._next = dict(positions)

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
    ) -> dict[TP, list[Fetched]]:
        records = await super()._fetch_records(consumer, active_partitions, timeout, max_records)
        fetched: dict[TP, list[Fetched]] = {}
        for place in self._next.keys() & consumer.assignment():
            start, end = self._next[place], await consumer.position(place)
            if end > start:
                fetched[place] = [Fetched(start, records.get(place, ()), end)]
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


class FetchConsumer(CommittedConsumer):
    """Reads from the offsets that the agent chooses, and commits only when the agent asks for it."""

    transport: FetchTransport
    _thread: _FetchThread

    def _new_consumer_thread(self) -> _FetchThread:
        return _FetchThread(self, loop=self.loop, beacon=self.beacon)

    async def seek_to_committed(self) -> Mapping[TP, int]:
        """Start at the agent's offsets. Faust calls this after each assignment, before reading."""
        positions = await self.transport.start_offsets(self.assignment(), self.app.consumer_generation_id)
        try:
            await self._thread.call_thread(self._thread.begin, positions)
        except IllegalStateError:
            return {}  # a rebalance is under way, and Faust will call again
        return positions

    async def commit_with_note(self, positions: Mapping[TP, int], note: str) -> bool:
        """Commit offsets, with `note` as their metadata. Return False if other workers now have the partitions."""
        try:
            await self._thread.call_thread(self._thread.commit_with_note, positions, note)
        except (CommitFailedError, IllegalStateError):
            return False
        return True

    def _to_message(self, tp: TP, record: Fetched) -> ConsumerMessage:
        """Wrap a fetch as a message. Its offset is that of the next fetch, so it increases even without records."""
        return self.wrap(tp, record.end, record)


class FetchTransport(Transport):
    """Faust's aiokafka transport with `FetchConsumer`. Use it with `OneWorker`."""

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
