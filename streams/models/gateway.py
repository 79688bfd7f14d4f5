"""The model gateway: sends each request on `verdict-requests` to its model and publishes the answer on `verdicts`.

Gateways share the topic's partitions as a consumer group. A request is done once its verdict is on the topic, and the
group never commits past an open request. After a crash, open requests are asked again under the same ids, and readers
drop the second answer. Unreadable requests go to the dead-letter topic.

Calls over a network cost money: `streams.models.accounts` decides whether a call is allowed, `streams.models.recall`
whether it is needed at all.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from logging import getLogger
from queue import SimpleQueue
from typing import cast, get_args

from confluent_kafka import Consumer, Message, TopicPartition

from quorum.connectors.models import model_clients
from quorum.connectors.models.budget import CappedBudget
from quorum.connectors.voters import Voter, offline_voters
from quorum.replay.cassette.gateway import ReplayGateway, failed
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode
from quorum.schemas.errors import BookError, RefusedError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import VerdictGiven, VerdictRequested
from quorum.streams.kafka.letters import Record, refusal
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.reading import Reader
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import REQUESTS
from quorum.streams.models.accounts import Accounts, ModelClients, Opened, alert_of
from quorum.streams.models.asking import Asking, latency_ms
from quorum.streams.models.calls import drained
from quorum.streams.models.limits import Circuit, State, terms_of
from quorum.streams.models.recall import Key, Recall, repeated
from quorum.streams.monitoring import metrics
from quorum.streams.monitoring.health import Health
from quorum.streams.supervision import Part, Turns, until_stopped

GROUP = "gateway"
MAX_POLL_RECORDS = 200
REMEMBERED_ANSWERS = 20_000
"""Number of answered requests remembered, so that one sent again is recognized."""
BUSY_WAIT_S, IDLE_WAIT_S = 0.01, 0.2
COMMIT_EVERY_S = 0.5
DRAIN_S = 10.0
"""How long shutdown waits for calls under way, which are already paid for."""
log = getLogger("quorum.gateway")


class OffsetTracker:
    """Tracks which records are unfinished, and so how far each partition may be committed."""

    def __init__(self) -> None:
        """Start without partitions."""
        self._next_offset: dict[int, int] = {}
        self._unfinished: dict[int, dict[int, None]] = {}

    def add(self, partition: int, offset: int) -> None:
        """Register a record. Records of a partition are read in order."""
        self._next_offset[partition] = offset + 1
        self._unfinished.setdefault(partition, {})[offset] = None

    def done(self, partition: int, offset: int) -> None:
        """Mark a record as finished. Ignored if its partition has moved to another gateway."""
        self._unfinished.get(partition, {}).pop(offset, None)

    def positions(self) -> dict[int, int]:
        """Return the first unfinished offset of each partition."""
        return {partition: next(iter(self._unfinished[partition]), end) for partition, end in self._next_offset.items()}

    def drop(self, partition: int) -> None:
        """Forget a partition that has moved to another gateway."""
        self._next_offset.pop(partition, None)
        self._unfinished.pop(partition, None)


class Gateway(Part):
    """One member of the consumer group."""

    def __init__(
        self,
        kafka: Kafka,
        books: Sequence[Book],
        *,
        worker: str = "",
        voters: Callable[[Book], Mapping[str, Voter]] = offline_voters,
        outside: ModelClients = model_clients,
        rehearsal: RecordedVerdicts | None = None,
        health: Health | None = None,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """`books` are all known books; `worker` is a stable name that keeps its partitions over a restart.

        `voters` returns a book's offline voters, `outside` its other models.

        With `rehearsal`, even an empty one, the gateway runs on the archive's time: it answers as a replay does, with
        the latency from the recording or the book. Deadlines do not apply, and no outside model is called.
        """
        self._kafka, self._worker, self._clock = kafka, worker, clock
        self._replays = {
            book.name: ReplayGateway(book, rehearsal, voters(book)) for book in books if rehearsal is not None
        }
        self._is_rehearsal = rehearsal is not None
        live = [] if self._is_rehearsal else list(books)
        self._alerts: SimpleQueue[AlertRaised] = SimpleQueue()
        self._accounts = Accounts(kafka, live, outside, self._alerts.put, clock)
        self._recall = Recall(live)
        self._terms = terms_of(live)
        self._circuits = {circuit: set[str]() for terms in self._terms.values() for circuit in terms.circuits}
        for (book, _), terms in self._terms.items():
            for circuit in terms.circuits:
                self._circuits[circuit].add(book)
        free = {(book.name, model): voter for book in live for model, voter in voters(book).items()}
        self._asking = Asking(free | self._accounts.voters, clock, self._terms)
        self._assigned: set[int] = set()
        self._offset_tracker = OffsetTracker()
        self._offsets_by_request: dict[str, list[tuple[int, int]]] = {}
        self._answered_requests: OrderedDict[str, None] = OrderedDict()
        self._unpublished_verdicts: list[Verdict] = []
        self._deferred_requests: list[VerdictRequested] = []
        self._key_by_request: dict[str, Key] = {}
        self._request_by_key: dict[Key, str] = {}
        self._alerted_circuits: set[Circuit] = set()
        self._committed: dict[int, int] = {}
        self._next_commit = 0.0
        self.answered = 0
        """Verdicts produced since the start."""
        if health is not None and not self._is_rehearsal:
            health.probe("gateway", self._why_not_ready)
            health.show("circuits", self._states)

    @property
    def partitions(self) -> list[int]:
        """Partitions assigned to this gateway, sorted."""
        return sorted(self._assigned)

    def turns(self) -> Turns:
        """Answer requests. Raises KafkaException or KafkaError if the cluster fails.

        In a rehearsal, also raises what `ReplayGateway.answer` raises.
        """
        self._publisher = Publisher(self._kafka)
        self._reader = Reader(self._kafka, group=GROUP, member=self._worker, reset="earliest")
        topic = self._kafka.name(REQUESTS)
        self._reader.client.subscribe(
            [topic], on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_lost
        )
        try:
            with until_stopped():
                while True:
                    yield 0
                    self._turn()
            self._drain()
        finally:
            self._accounts.end()
            self._reader.close()

    def _turn(self) -> None:
        wait_s = BUSY_WAIT_S if len(self._asking) or self._deferred_requests else IDLE_WAIT_S
        for message in self._reader.poll(wait_s, MAX_POLL_RECORDS):
            self._process(message)
        for opened in self._accounts.opened():
            self._admit(opened)
        deferred, self._deferred_requests = self._deferred_requests, []
        for request in deferred:
            self._ask_outside(request)
        for account in self._accounts:
            for call in account.retries():
                self._asking.record_call((call.book, call.model), call.observed_at)
        self._publish([*self._unpublished_verdicts, *self._asking.answers()])
        self._unpublished_verdicts = []
        self._watch_circuits()
        if time.monotonic() >= self._next_commit:
            self._commit()
            for account in self._accounts:
                account.update_metrics()

    def _drain(self) -> None:
        """Wait up to `DRAIN_S` for calls under way: their answers are already paid for."""
        until = time.monotonic() + DRAIN_S
        while self._key_by_request and time.monotonic() < until:
            self._publish(self._asking.answers())
            time.sleep(BUSY_WAIT_S)

    def _process(self, message: Message) -> None:
        place = cast("int", message.partition()), cast("int", message.offset())
        self._offset_tracker.add(*place)
        record = Record(REQUESTS, *place, message.timestamp()[1], message.value())
        try:
            request = _request(record)
        except RefusedError as refused:
            letter = refusal(record, refused.event_id or REQUESTS, str(refused), self._clock())
            self._publisher.publish([letter])
            log.warning("request refused", extra={"place": record.place, "reason": letter.reason})
            self._offset_tracker.done(*place)
            return
        if request.id in self._answered_requests:
            self._offset_tracker.done(*place)
            return
        self._offsets_by_request.setdefault(request.id, []).append(place)
        if self._is_rehearsal:
            self._unpublished_verdicts.append(self._replay(request))
        elif (request.book, request.model) not in self._accounts.voters:
            self._asking.ask(request)
        elif place[0] == partition_of(request.book):
            self._ask_outside(request)
        else:
            latency = latency_ms(request, self._clock())
            self._unpublished_verdicts.append(
                failed(request, "unavailable", latency, "lies in another partition than its book's")
            )

    def _ask_outside(self, request: VerdictRequested) -> None:
        """Ask the outside model, or reuse a known answer. Hold the request if neither is possible yet."""
        if request.id in self._answered_requests:
            self._finish(request.id)
            return
        if request.deadline_at <= self._clock():
            self._asking.ask(request)  # fails it, as its deadline has passed
            return
        if not self._accounts.is_open(request.book):
            self._deferred_requests.append(request)
            return
        key = self._key_by_request.get(request.id) or self._recall.key(request)
        recorded = self._recall.find(key) if key else None
        if recorded is not None:
            self._unpublished_verdicts.append(repeated(recorded, request, latency_ms(request, self._clock())))
            metrics.REPEATED.labels(request.model).inc()
        elif key is None or self._request_by_key.setdefault(key, request.id) == request.id:
            if key is not None:
                self._key_by_request[request.id] = key
            self._asking.ask(request)
        else:
            self._deferred_requests.append(request)

    def _admit(self, opened: Opened) -> None:
        """Load the history that was read back, then let the books call their models."""
        keys = opened.keys()
        for verdict in opened.verdicts:
            self._remember_answered(verdict.cause)
            key = keys.get(verdict.cause)
            if isinstance(verdict, VerdictGiven) and key is not None:
                self._recall.add(key, verdict)
        for call in opened.started:
            self._asking.record_call((call.book, call.model), call.observed_at)
        self._accounts.admit(opened)

    def _replay(self, request: VerdictRequested) -> Verdict:
        replay = self._replays.get(request.book)
        if replay is None:
            raise BookError(
                f"request {request.id} is for book {request.book}, which this gateway does not have; add it"
            )
        return replay.answer(request)

    def _publish(self, verdicts: Sequence[Verdict]) -> None:
        """Publish verdicts. Once Kafka confirms them, mark every copy of their requests as finished."""
        sent = [verdict for verdict in verdicts if self._should_publish(verdict)]
        alerts = list(drained(self._alerts))
        if sent or alerts:
            self._publisher.publish([*sent, *alerts])
        for verdict in sent:
            self._finish(verdict.cause)
            self._remember_answered(verdict.cause)
            metrics.verdict(verdict)
        for verdict in verdicts:
            key = self._key_by_request.pop(verdict.cause, None)
            if key is not None:
                del self._request_by_key[key]
                if isinstance(verdict, VerdictGiven):
                    self._recall.add(key, verdict)
        for alert in alerts:
            metrics.ALERTS.labels(alert.book, alert.severity).inc()
        self.answered += len(sent)

    def _should_publish(self, verdict: Verdict) -> bool:
        """Return whether to publish a verdict. A failure is dropped if another gateway now has the request."""
        return isinstance(verdict, VerdictGiven) or verdict.cause in self._offsets_by_request

    def _finish(self, request: str) -> None:
        """Mark every copy of a request as finished."""
        for place in self._offsets_by_request.pop(request, ()):
            self._offset_tracker.done(*place)

    def _remember_answered(self, request: str) -> None:
        self._answered_requests[request] = None
        if len(self._answered_requests) > REMEMBERED_ANSWERS:
            self._answered_requests.popitem(last=False)

    # State

    def _watch_circuits(self) -> None:
        """Update the circuit metrics, and alert each book when one of its circuits opens."""
        now = self._clock()
        for circuit, books in self._circuits.items():
            state = circuit.state(now)
            metrics.CIRCUIT.labels(circuit.endpoint).set(get_args(State).index(state))
            if state == "closed":
                self._alerted_circuits.discard(circuit)
            elif circuit not in self._alerted_circuits:
                self._alerted_circuits.add(circuit)
                text = f"calls to {circuit.endpoint} are paused: {circuit.reason}"
                for book in sorted(books):
                    if self._accounts.is_open(book):
                        self._alerts.put(alert_of(book, f"{book}/{circuit.endpoint}/{now}", now, "warning", text))

    def _states(self) -> dict[str, str]:
        now = self._clock()
        return {circuit.endpoint: circuit.state(now) for circuit in self._circuits}

    def _why_not_ready(self) -> str:
        opening = self._accounts.opening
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
        self._accounts.open(assigned)

    def _on_revoke(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        self._commit()
        self._on_lost(consumer, partitions)

    def _on_lost(self, _: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Forget partitions. Calls under way still publish their answers; the new owner asks those questions again."""
        lost = {each.partition for each in partitions}
        self._accounts.close(lost)
        for partition in lost:
            self._assigned.discard(partition)
            self._offset_tracker.drop(partition)
            self._committed.pop(partition, None)
        for request, places in list(self._offsets_by_request.items()):
            self._offsets_by_request[request] = [place for place in places if place[0] not in lost]
        dropped = {request for request, places in self._offsets_by_request.items() if not places}
        for request in dropped:
            del self._offsets_by_request[request]
        self._deferred_requests = [request for request in self._deferred_requests if request.id not in dropped]
        for request in self._asking.drop(dropped):
            key = self._key_by_request.pop(request, None)
            if key is not None:
                del self._request_by_key[key]


def _request(record: Record) -> VerdictRequested:
    if record.value is None:
        raise RefusedError("record", "", "is empty")
    event = decode(record.value)
    if not isinstance(event, VerdictRequested):
        raise RefusedError(type(event).__name__, "type", f"does not belong on topic {REQUESTS}", event.id)
    return event


def askable(books: Sequence[Book]) -> list[Book]:
    """Return the books whose models can be called from here. Only questions of the other books fail."""
    found = []
    for book in books:
        try:
            model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
        except (BookError, LookupError) as error:  # settings on `books` may be forged, and name an undefined model
            log.error("models cannot be called", extra={"book": book.name, "error": str(error)})  # noqa: TRY400
        else:
            found.append(book)
    return found
