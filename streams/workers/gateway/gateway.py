"""The gateway on Kafka: sends each request on `verdict-requests` to its model and publishes the answer on `verdicts`.

Gateways share the topic's partitions as a consumer group. A request is done once its verdict is on the topic, and the
group never commits past an open request. After a crash, open requests are asked again under the same ids, and readers
drop the second answer. Unreadable requests go to the dead-letter topic.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from logging import getLogger
from typing import NamedTuple, cast

from confluent_kafka import Consumer, Message, TopicPartition

from quorum.connectors.voters import Voter, offline_voters
from quorum.replay.cassette.gateway import ReplayGateway, failed
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode
from quorum.schemas.errors import BookError, RefusedError
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.verdicts import QuestionAsked, VerdictRequested
from quorum.schemas.topics import REQUESTS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health, NextOffsets
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.raw_records import RawRecord, dead_letter
from quorum.streams.workers.gateway.answering import Answering
from quorum.streams.workers.gateway.budgets import ModelClients
from quorum.streams.workers.gateway.call_logs import CallLogs
from quorum.streams.workers.gateway.concurrent_calls import latency_ms
from quorum.streams.workers.gateway.tool_data import live_clients

GROUP = "gateway"
MAX_POLL_RECORDS = 200
COMMIT_EVERY_S = 0.5
log = getLogger("quorum.gateway")


class _RecordPosition(NamedTuple):
    partition: int
    offset: int


class OffsetTracker:
    """Tracks which records are unfinished, and so how far each partition may be committed."""

    def __init__(self) -> None:
        """Start without partitions."""
        self._next_offset: dict[int, int] = {}
        self._unfinished: dict[int, dict[int, set[str]]] = {}

    def add(self, partition: int, offset: int, request_ids: Collection[str]) -> None:
        """Register a record with the ids of its open requests. Records of a partition are read in order."""
        self._next_offset[partition] = offset + 1
        unfinished = self._unfinished.setdefault(partition, {})
        if request_ids:
            unfinished[offset] = set(request_ids)

    def done(self, partition: int, offset: int, request_id: str) -> None:
        """Mark one of a record's requests as finished. Ignored if its partition has moved to another gateway."""
        if open_ids := self._unfinished.get(partition, {}).get(offset):
            open_ids.discard(request_id)
            if not open_ids:
                del self._unfinished[partition][offset]

    def positions(self) -> dict[int, int]:
        """Return the offset to commit in each partition: its oldest unfinished record's, or else the next to read."""
        # Records are added in order, so the first key is the lowest offset.
        return {
            partition: next(iter(self._unfinished[partition]), next_offset)
            for partition, next_offset in self._next_offset.items()
        }

    def drop(self, partition: int) -> None:
        """Forget a partition that has moved to another gateway."""
        self._next_offset.pop(partition, None)
        self._unfinished.pop(partition, None)


class KafkaGateway(WorkerService):
    """The gateway role on Kafka: sends requests to their models and publishes the verdicts.

    Several gateways share the partitions as a consumer group.
    """

    def __init__(
        self,
        kafka: Kafka,
        books: Sequence[Book],
        *,
        worker: str = "",
        voters: Callable[[Book], Mapping[str, Voter]] = offline_voters,
        outside: ModelClients | None = None,
        rehearsal: RecordedVerdicts | None = None,
        health: Health | None = None,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Create the gateway for `books`, which are all known books. It connects in `turns`.

        `worker` is a stable name by which it keeps its partitions over a restart. `voters` returns a book's offline
        voters, and `outside` builds the clients of its other models, which are called through an API.

        `rehearsal` has the recorded verdicts for a run on historical data. With it, even if it is empty, the gateway
        answers as a replay does, with the latency from the recording or from the book's settings. Deadlines then do not
        apply, and no API is called.
        """
        self._kafka = kafka
        self._worker = worker
        self._clock = clock
        self._replays = {
            book.name: ReplayGateway(book, rehearsal, voters(book)) for book in books if rehearsal is not None
        }
        self._is_rehearsal = rehearsal is not None
        live_books = [] if self._is_rehearsal else list(books)
        outside = outside or live_clients(KafkaLog(kafka))
        self._answering = Answering(
            live_books, self._publish, clock, on_finished=self._finish, voters=voters, outside=outside
        )
        self._call_logs = CallLogs(kafka, self._answering.accounts, clock)
        self._assigned_partitions: set[int] = set()
        self._offset_tracker = OffsetTracker()
        self._records_by_request: dict[str, list[_RecordPosition]] = {}
        """Where each open request was read. A desk that restarts may send a request more than once."""
        self._committed_offsets: dict[int, int] = {}
        self._next_commit_s = 0.0
        if health is not None and not self._is_rehearsal:
            health.probe("gateway", self._why_not_ready)
            health.show("circuits", self._answering.circuit_states)

    @property
    def answered(self) -> int:
        """Verdicts produced since the start."""
        return self._answering.count

    @property
    def partitions(self) -> list[int]:
        """Partitions assigned to this gateway, sorted."""
        return sorted(self._assigned_partitions)

    def next_offsets(self) -> NextOffsets:
        partitions = [(REQUESTS, number) for number in self._assigned_partitions.copy()]
        return {partition: self._reader.offsets.get(partition) for partition in partitions}

    def turns(self) -> Turns:
        """Answer requests. Raises KafkaException or KafkaError if the cluster fails.

        In a rehearsal, also raises what `ReplayGateway.answer` raises.
        """
        self._publisher = KafkaPublisher(self._kafka, self._clock)
        self._reader = Reader(self._kafka, group=GROUP, member=self._worker, reset="earliest", finds_ends=True)
        self._reader.subscribe([REQUESTS], on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_lost)
        try:
            with until_stopped():
                while True:
                    yield 0
                    self._poll_and_answer()
            self._answering.drain()  # a normal shutdown leaves the loop and gets here; an error does not
        finally:
            self._answering.close()
            self._call_logs.end()
            self._reader.close()

    def _poll_and_answer(self) -> None:
        """Read new requests, publish the verdicts that are ready, and now and then commit the offsets."""
        for message in self._reader.poll(self._answering.wait_s, MAX_POLL_RECORDS):
            self._accept_record(message)

        # A new partition's models may be called only once its earlier calls and answers are loaded.
        for opened in self._call_logs.take_opened():
            self._answering.remember(opened.started, opened.verdicts)
            self._call_logs.admit(opened)
        self._answering.step()

        if time.monotonic() >= self._next_commit_s:
            self._commit()
            for account in self._answering.accounts.values():
                account.update_metrics()

    def _accept_record(self, message: Message) -> None:
        """Start the model calls or the document search that a record asks for. A bad record becomes a dead letter."""
        position = _RecordPosition(cast("int", message.partition()), cast("int", message.offset()))
        _, written_at_ms = message.timestamp()
        record = RawRecord(REQUESTS, position.partition, position.offset, written_at_ms, message.value())
        try:
            event = _decode_request(record)
        except RefusedError as refused:
            letter = dead_letter(record, refused, self._clock())
            self._publisher.publish([letter])
            log.warning("request refused", extra={"place": record.location, "reason": letter.reason})
            event = None

        # A question holds one request for each model. Some may have been answered before a restart.
        requests: list[VerdictRequested] = []
        if isinstance(event, QuestionAsked):
            requests = [request for request in event.requests() if not self._answering.is_answered(request.id)]
        elif isinstance(event, PassagesRequested):
            self._answering.searching.start(event)

        # A record without open requests is tracked too, so that the committed offset moves past it.
        self._offset_tracker.add(position.partition, position.offset, [request.id for request in requests])
        for request in requests:
            self._start_request(request, position)

    def _start_request(self, request: VerdictRequested, position: _RecordPosition) -> None:
        """Start answering a request, and remember its record so that the offset can be committed afterwards."""
        self._records_by_request.setdefault(request.id, []).append(position)
        is_outside_model = (request.book, request.model) in self._answering.outside_models
        if self._is_rehearsal:
            self._answering.add_verdict(self._replay(request))
        elif is_outside_model and position.partition != partition_of(request.book):
            # Only the gateway with the book's partition may spend its budget.
            latency = latency_ms(request, self._clock())
            failure = failed(request, "unavailable", latency, "lies in another partition than its book's")
            self._answering.add_verdict(failure)
        else:
            self._answering.ask(request)

    def _replay(self, request: VerdictRequested) -> Verdict:
        """Return a rehearsal's verdict on a request. Raises BookError if the book is unknown."""
        replay = self._replays.get(request.book)
        if replay is None:
            raise BookError(
                f"request {request.id} is for book {request.book}, which this gateway does not have; add it"
            )
        return replay.answer(request)

    def _publish(self, events: Sequence[Event]) -> None:
        """Publish events, and wait for their delivery. The publisher exists only once `turns` has begun."""
        self._publisher.publish(events)

    def _finish(self, request_id: str) -> None:
        """Mark every copy of a request as finished."""
        for position in self._records_by_request.pop(request_id, ()):
            self._offset_tracker.done(*position, request_id)

    def _why_not_ready(self) -> str:
        """Return why the gateway cannot call models yet, for the health check; an empty string if it can."""
        opening = self._call_logs.opening
        return f"still reading what the models of partitions {opening} have spent" if opening else ""

    # Consumer group

    def _commit(self) -> None:
        """Commit finished offsets. A failed commit only means that some questions are asked twice after a crash."""
        self._next_commit_s = time.monotonic() + COMMIT_EVERY_S
        positions = self._offset_tracker.positions()
        new_offsets = {
            partition: offset
            for partition, offset in positions.items()
            if self._committed_offsets.get(partition) != offset
        }
        if new_offsets:
            topic = self._kafka.name(REQUESTS)
            self._reader.client.commit(
                offsets=[TopicPartition(topic, partition, offset) for partition, offset in new_offsets.items()]
            )
            self._committed_offsets |= new_offsets

    def _on_assign(self, _: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Take over partitions, and begin to read their earlier model calls, which count towards the books' budgets."""
        assigned = [topic_partition.partition for topic_partition in partitions]
        self._assigned_partitions.update(assigned)
        self._call_logs.open(assigned)

    def _on_revoke(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Commit the finished offsets while the partitions are still this gateway's, and then forget the partitions."""
        self._commit()
        self._on_lost(consumer, partitions)

    def _on_lost(self, _: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Forget partitions. Calls under way still publish their answers; the new owner asks those questions again."""
        lost_partitions = {topic_partition.partition for topic_partition in partitions}
        self._call_logs.close(lost_partitions)
        for partition in lost_partitions:
            self._assigned_partitions.discard(partition)
            self._offset_tracker.drop(partition)
            self._committed_offsets.pop(partition, None)

        # A request is abandoned unless a copy of it lies in a partition that this gateway keeps.
        for request_id, positions in list(self._records_by_request.items()):
            self._records_by_request[request_id] = [
                position for position in positions if position.partition not in lost_partitions
            ]
        dropped_ids = {request_id for request_id, positions in self._records_by_request.items() if not positions}
        for request_id in dropped_ids:
            del self._records_by_request[request_id]
        self._answering.drop(dropped_ids)


def _decode_request(record: RawRecord) -> QuestionAsked | PassagesRequested:
    """Return the question or the search request in a record. Raises RefusedError for anything else."""
    if record.value is None:
        raise RefusedError("record", "", "is empty")
    event = decode(record.value)
    if not isinstance(event, QuestionAsked | PassagesRequested):
        raise RefusedError(type(event).__name__, "type", f"does not belong on topic {REQUESTS}", event.id)
    return event
