"""The Faust application that runs the desk as an agent on the journal.

Faust manages group membership, partitions and offsets; `streams.desk.worker` processes the records. The journal is
written in transactions, so the desk reads only committed records. A record is acknowledged once its outputs have been
delivered.

One Faust event contains all records that a fetch returned for a partition. Faust passes each event between threads and
tasks several times, and each step waits for the interpreter lock. A desk that falls behind gets larger events, so it
catches up.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol, cast

import faust
from aiokafka import ConsumerRecord, TopicPartition
from aiokafka.errors import IllegalStateError
from faust.transport.drivers.aiokafka import Transport
from faust.types import TP
from faust.types.tuples import ConsumerMessage

from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL, PARTITIONS
from quorum.streams.desk.worker import DeskPartition
from quorum.streams.kafka.faust import running as fausthost
from quorum.streams.kafka.faust.running import CommittedConsumer, CommittedThread
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.records import JournalRecord
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import is_filler

Records = Sequence[ConsumerRecord[bytes, bytes]]


class _JournalThread(CommittedThread):
    async def _fetch_records(self, *args: Any, **kwargs: Any) -> dict[TP, list[Records]]:  # noqa: ANN401 - Faust's own
        fetched = await super()._fetch_records(*args, **kwargs)
        return {place: [records] for place, records in fetched.items() if records}

    async def skip_to(self, place: TopicPartition, offset: int) -> None:
        consumer = self._ensure_consumer()
        with suppress(IllegalStateError):  # the partition has gone to another worker
            if await consumer.position(place) < offset:
                consumer.seek(place, offset)


class _JournalConsumer(CommittedConsumer):
    _thread: _JournalThread

    async def skip_to(self, tp: TP, offset: int) -> None:
        """Fetch no more records before `offset`."""
        await self._thread.call_thread(self._thread.skip_to, TopicPartition(*tp), offset)

    def _new_consumer_thread(self) -> _JournalThread:
        return _JournalThread(self, loop=self.loop, beacon=self.beacon)

    def _to_message(self, tp: TP, record: Records) -> ConsumerMessage:
        return self.wrap(tp, record[-1].offset, record)

    async def _add_gap(self, tp: TP, offset_from: int, offset_to: int) -> None:
        """Ignore offsets without a record: those of transaction markers and aborted records."""

    def _new_offset(self, tp: TP) -> int | None:
        """Return the offset after the last processed record, or None if there is nothing new to commit.

        One agent processes the records in order, so all earlier records are processed too. Faust instead searches for
        the first missing offset. It counts the record after a transaction marker as missing and, once processed, lists
        it twice. Each commit then advances by only one transaction while processed offsets pile up.
        """
        acked = self._acked[tp]
        if not acked:
            return None
        position = max(acked) + 1
        acked.clear()
        self._acked_index[tp].clear()
        return position


class JournalTransport(Transport):
    """Faust's aiokafka transport with the journal consumer."""

    Consumer = _JournalConsumer


class JournalAgent(Protocol):
    """Processes the journal: the desk, or the host of the strategies."""

    async def on_assigned(self, _app: object, assigned: set[TP], **_: object) -> None:
        """Note which partitions this worker has after a rebalance."""

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive records of a journal partition, and return the first offset that is still needed.

        That offset may lie far beyond these records: if the consumer group has lost its offsets, they come from the
        journal's start, while the agent has resumed from a snapshot.
        """


def make_app(
    kafka: Kafka, agent: JournalAgent, *, group: str = "desk", worker: str = "", data_dir: Path | None = None
) -> faust.App:
    """Build a Faust application that passes the journal to an agent.

    With a fixed `worker` name, the worker gets its partitions back immediately after a crash.
    """
    app = fausthost.make_app(
        kafka,
        group,
        JournalTransport,
        worker=worker,
        data_dir=data_dir,
        consumer_auto_offset_reset="earliest",
        broker_commit_interval=1.0,
        broker_max_poll_records=50,
        stream_buffer_maxsize=1,  # further records wait on the broker, and arrive together
    )
    journal = app.topic(
        kafka.name(JOURNAL), key_type=bytes, value_type=bytes, key_serializer="raw", value_serializer="raw"
    )

    app.on_partitions_assigned.connect(cast("Any", agent.on_assigned), weak=True)  # receivers outlive their app

    @app.agent(journal, concurrency=1)
    async def decide(stream: faust.StreamT[bytes]) -> None:
        loop, ended = asyncio.get_running_loop(), threading.Event()
        try:
            async for event in stream.events():
                message = event.message
                needed = await loop.run_in_executor(None, _process, agent, cast("Records", message.value), ended)
                if needed > message.offset + 1:
                    await cast("_JournalConsumer", app.consumer).skip_to(message.tp, needed)
        finally:
            ended.set()

    return app


def _process(agent: JournalAgent, records: Records, ended: threading.Event) -> int:
    """Process records until the agent has ended. The next desk finds the rest by the books' positions."""
    pending = (each for each in records if not (ended.is_set() or is_filler(each.key, each.value)))
    converted = (JournalRecord(each.partition, each.offset, each.value or b"", each.headers) for each in pending)
    return agent.process(records[0].partition, converted)


class DeskAgent:
    """Passes journal records to the desks of this worker's partitions."""

    def __init__(self, kafka: Kafka, books: Sequence[Book] = (), clock: Callable[[], int] = time.time_ns) -> None:
        """Create the agent; nothing is read or sent yet.

        `books` are books whose settings are not in their journals. `clock` returns the timestamps of published records
        in ns; the paper executor relies on those of orders.
        """
        self._kafka, self._books = kafka, books
        self._publisher = Publisher(kafka, clock)
        self.partitions: dict[int, DeskPartition] = {}
        self._elsewhere, self._outdated = set[int](), set[int]()
        """Partitions that other desks have now, and those that they have had since this one last processed them."""
        self.is_idle = True
        """Whether no record is being processed and all resulting events have been sent; False after a failure."""

    def close(self) -> None:
        """Stop publishing decisions. A record in progress fails."""
        self._publisher.close()

    async def on_assigned(self, _app: object, assigned: set[TP], **_: object) -> None:
        """Note which partitions this desk has after a rebalance."""
        self._elsewhere = set(range(PARTITIONS)) - {place.partition for place in assigned}
        self._outdated |= self._elsewhere

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive records of a journal partition, and return the next offset that its books need."""
        self.is_idle = False
        desk = self.partitions.get(partition)
        if desk is None:
            desk = self.partitions[partition] = DeskPartition(self._kafka, partition, self._books, self._publisher)
        desk.process(records)
        if partition not in self._elsewhere:
            self._outdated.discard(partition)
        self.is_idle = True
        return desk.offset or 0

    def save(self) -> None:
        """Save every book's state, so that the next worker resumes from here even if it runs another version.

        After a failed record nothing is saved, because the state may reflect events that were never published. Nor
        is an outdated state, which would hide the one that another desk has saved.
        """
        for partition, desk in self.partitions.items():
            if self.is_idle and partition not in self._outdated:
                desk.close()
