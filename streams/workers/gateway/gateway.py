"""The gateway on Kafka: sends each request on `verdict-requests` to its model and publishes the answer on `verdicts`.

Gateways share the topic's partitions as a consumer group. A request is done once its verdict is on the topic, and the
group never commits past an open request. After a crash, open requests are asked again under the same ids, and readers
drop the second answer. Unreadable requests go to the dead-letter topic.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from logging import getLogger
from typing import cast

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
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.raw_records import RawRecord, refusal
from quorum.streams.workers.gateway.answering import Answering
from quorum.streams.workers.gateway.budgets import ModelClients
from quorum.streams.workers.gateway.call_logs import CallLogs
from quorum.streams.workers.gateway.concurrent_calls import latency_ms
from quorum.streams.workers.gateway.tool_data import live_clients

GROUP = "gateway"
MAX_POLL_RECORDS = 200
COMMIT_EVERY_S = 0.5
log = getLogger("quorum.gateway")


class OffsetTracker:
    """Tracks which records are unfinished, and so how far each partition may be committed."""

    def __init__(self) -> None:
        """Start without partitions."""
        self._next_offset: dict[int, int] = {}
        self._unfinished: dict[int, dict[int, set[str]]] = {}

    def add(self, partition: int, offset: int, requests: Collection[str]) -> None:
        """Register a record with the ids of its open requests. Records of a partition are read in order."""
        self._next_offset[partition] = offset + 1
        unfinished = self._unfinished.setdefault(partition, {})
        if requests:
            unfinished[offset] = set(requests)

    def done(self, partition: int, offset: int, request: str) -> None:
        """Mark one of a record's requests as finished. Ignored if its partition has moved to another gateway."""
        if requests := self._unfinished.get(partition, {}).get(offset):
            requests.discard(request)
            if not requests:
                del self._unfinished[partition][offset]

    def positions(self) -> dict[int, int]:
        """Return the first unfinished offset of each partition."""
        return {partition: next(iter(self._unfinished[partition]), end) for partition, end in self._next_offset.items()}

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
        """`books` are all known books; `worker` is a stable name that keeps its partitions over a restart.

        `voters` returns a book's offline voters, `outside` its other models.

        With `rehearsal`, even an empty one, the gateway runs on the archive's time: it answers as a replay does, with
        the latency from the recording or the book. Deadlines do not apply, and no outside model is called.
        """
        self._kafka = kafka
        self._worker = worker
        self._clock = clock
        self._replays = {
            book.name: ReplayGateway(book, rehearsal, voters(book)) for book in books if rehearsal is not None
        }
        self._is_rehearsal = rehearsal is not None
        live = [] if self._is_rehearsal else list(books)
        outside = outside or live_clients(KafkaLog(kafka))
        self._answering = Answering(
            live, self._publish, clock, on_finished=self._finish, voters=voters, outside=outside
        )
        self._calls = CallLogs(kafka, self._answering.accounts, clock)
        self._assigned: set[int] = set()
        self._offset_tracker = OffsetTracker()
        self._offsets_by_request: dict[str, list[tuple[int, int]]] = {}
        self._committed: dict[int, int] = {}
        self._next_commit = 0.0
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
        return sorted(self._assigned)

    def turns(self) -> Turns:
        """Answer requests. Raises KafkaException or KafkaError if the cluster fails.

        In a rehearsal, also raises what `ReplayGateway.answer` raises.
        """
        self._publisher = KafkaPublisher(self._kafka, self._clock)
        self._reader = Reader(self._kafka, group=GROUP, member=self._worker, reset="earliest")
        self._reader.subscribe([REQUESTS], on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_lost)
        try:
            with until_stopped():
                while True:
                    yield 0
                    self._turn()
            self._answering.drain()
        finally:
            self._answering.close()
            self._calls.end()
            self._reader.close()

    def _turn(self) -> None:
        for message in self._reader.poll(self._answering.wait_s, MAX_POLL_RECORDS):
            self._process(message)
        for opened in self._calls.opened():
            self._answering.remember(opened.started, opened.verdicts)
            self._calls.admit(opened)
        self._answering.step()
        if time.monotonic() >= self._next_commit:
            self._commit()
            for account in self._answering.accounts.values():
                account.update_metrics()

    def _process(self, message: Message) -> None:
        place = cast("int", message.partition()), cast("int", message.offset())
        record = RawRecord(REQUESTS, *place, message.timestamp()[1], message.value())
        try:
            asked = _asked(record)
        except RefusedError as refused:
            letter = refusal(record, refused.event_id or REQUESTS, str(refused), self._clock())
            self._publisher.publish([letter])
            log.warning("request refused", extra={"place": record.place, "reason": letter.reason})
            asked = None
        if isinstance(asked, PassagesRequested):
            self._answering.searching.start(asked)
        requests = asked.requests() if isinstance(asked, QuestionAsked) else []
        requests = [each for each in requests if not self._answering.is_answered(each.id)]
        self._offset_tracker.add(*place, [each.id for each in requests])
        for request in requests:
            self._open(request, place)

    def _open(self, request: VerdictRequested, place: tuple[int, int]) -> None:
        self._offsets_by_request.setdefault(request.id, []).append(place)
        if self._is_rehearsal:
            self._answering.give(self._replay(request))
        elif (request.book, request.model) in self._answering.outside and place[0] != partition_of(request.book):
            latency = latency_ms(request, self._clock())
            self._answering.give(failed(request, "unavailable", latency, "lies in another partition than its book's"))
        else:
            self._answering.ask(request)

    def _replay(self, request: VerdictRequested) -> Verdict:
        replay = self._replays.get(request.book)
        if replay is None:
            raise BookError(
                f"request {request.id} is for book {request.book}, which this gateway does not have; add it"
            )
        return replay.answer(request)

    def _publish(self, events: Sequence[Event]) -> None:
        self._publisher.publish(events)

    def _finish(self, request: str) -> None:
        """Mark every copy of a request as finished."""
        for place in self._offsets_by_request.pop(request, ()):
            self._offset_tracker.done(*place, request)

    def _why_not_ready(self) -> str:
        opening = self._calls.opening
        return f"still reading what the models of partitions {opening} have spent" if opening else ""

    # Consumer group

    def _commit(self) -> None:
        """Commit finished offsets. A failed commit only means that some questions are asked twice after a crash."""
        self._next_commit = time.monotonic() + COMMIT_EVERY_S
        positions = self._offset_tracker.positions()
        moved = {partition: at for partition, at in positions.items() if self._committed.get(partition) != at}
        if moved:
            topic = self._kafka.name(REQUESTS)
            self._reader.client.commit(
                offsets=[TopicPartition(topic, partition, at) for partition, at in moved.items()]
            )
            self._committed |= moved

    def _on_assign(self, _: Consumer, partitions: Sequence[TopicPartition]) -> None:
        assigned = [each.partition for each in partitions]
        self._assigned.update(assigned)
        self._calls.open(assigned)

    def _on_revoke(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        self._commit()
        self._on_lost(consumer, partitions)

    def _on_lost(self, _: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Forget partitions. Calls under way still publish their answers; the new owner asks those questions again."""
        lost = {each.partition for each in partitions}
        self._calls.close(lost)
        for partition in lost:
            self._assigned.discard(partition)
            self._offset_tracker.drop(partition)
            self._committed.pop(partition, None)
        for request, places in list(self._offsets_by_request.items()):
            self._offsets_by_request[request] = [place for place in places if place[0] not in lost]
        dropped = {request for request, places in self._offsets_by_request.items() if not places}
        for request in dropped:
            del self._offsets_by_request[request]
        self._answering.drop(dropped)


def _asked(record: RawRecord) -> QuestionAsked | PassagesRequested:
    if record.value is None:
        raise RefusedError("record", "", "is empty")
    event = decode(record.value)
    if not isinstance(event, QuestionAsked | PassagesRequested):
        raise RefusedError(type(event).__name__, "type", f"does not belong on topic {REQUESTS}", event.id)
    return event
