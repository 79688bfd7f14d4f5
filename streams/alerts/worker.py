"""The role `alerts`: scan the topics, queue notices on `notices`, deliver them, and record each delivery.

    alerts, risk-decisions ─▶ events.py ─────┐
    journal, progress, ... ─▶ conditions.py ─┴▶ outbox.py ─▶ courier.py ─▶ channels

Of several workers, the one that has the partition of `notices` does this, and its transactional id fences the one
before. Every worker also watches Kafka itself, and reports an outage without it.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from logging import getLogger

from confluent_kafka import ConsumerGroupState, KafkaException, Message

from quorum.connectors.alerts.transports import DeliveryError, request
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.notices import NoticeQueued, Severity
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.alerts import lake
from quorum.streams.alerts.conditions import LOSS_WINDOW_NS, Conditions, Incidents, Problem, misrouted
from quorum.streams.alerts.courier import END_S, PENDING, Courier, Dispatch, start_couriers
from quorum.streams.alerts.events import report
from quorum.streams.alerts.outbox import KEEP_NS, Change, Outbox
from quorum.streams.journal.registry import Registry
from quorum.streams.kafka.cluster import Cluster
from quorum.streams.kafka.lag import bounds_of, why_unreachable
from quorum.streams.kafka.membership import Membership
from quorum.streams.kafka.permissions import ARCHIVER_GROUP, WATCHED_GROUPS
from quorum.streams.kafka.publisher import produce
from quorum.streams.kafka.reading import Reader, read_back
from quorum.streams.kafka.records import read_own
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.transactions import open_transactions, transaction
from quorum.streams.kafka.wire import BOOKS, EXECUTORS, JOURNAL, PROGRESS, Place, places_of
from quorum.streams.monitoring.health import Health
from quorum.streams.supervision import Part, Threads, Turns

NOTICES, PORTFOLIO = TOPIC_OF[NoticeQueued], TOPIC_OF[EquityMarked]
SCANNED = ("alerts", "risk-decisions")
"""Topics whose events are reported. A new worker continues where the last one stopped."""
FIRST_SCAN_NS = 60 * NS_PER_MIN
"""How far the very first worker looks back."""
POLL_S = 0.5
CHECK_S = 2.0
PROBE_S = 5.0
LAKE_S = 30.0
HEARTBEAT_S = 60.0
_LOOK_BACK_NS = {PORTFOLIO: LOSS_WINDOW_NS + 60 * NS_PER_MIN} | dict.fromkeys(SCANNED, FIRST_SCAN_NS)
_READ = (*_LOOK_BACK_NS, BOOKS, JOURNAL, PROGRESS, EXECUTORS)
_PLACES = places_of(_READ)
log = getLogger("quorum.alerts")


def alerts_role(kafka: Kafka, dispatch: Dispatch, health: Health, worker: str) -> Membership:
    """Return the part that stands by, and delivers alerts while no other worker does."""
    return Membership(kafka, "alerts", NOTICES, lambda _: Alerter(kafka, dispatch), health=health, worker=worker)


class Alerter(Part):
    """Finds and delivers alerts, from the state on Kafka."""

    def __init__(self, kafka: Kafka, dispatch: Dispatch) -> None:
        self._kafka, self._dispatch = kafka, dispatch
        self._conditions = Conditions(dispatch.routes.loss_pct)
        self._offsets: dict[str, int] = {}
        self._staffed: set[str] = set()
        self._lake_problems: list[Problem] = []
        self._beat_at = self._lake_due_at = 0.0

    def turns(self) -> Turns:
        """Scan and deliver. Raises if Kafka fails or another worker has taken over."""
        kafka, routes = self._kafka, self._dispatch.routes
        self._producer = open_transactions(kafka, "alerts-0")
        outbox = Outbox(routes, self._record, map(_change_of, read_back(kafka, NOTICES, 0, 0)))
        self._lake = lake.LakeLag(routes.lake_lag_min, is_late=lake.INCIDENT in outbox.open_incidents())
        for name in outbox.unreachable():
            log.warning("alerts wait for a channel that the routes no longer have", extra={"channel": name})
        incidents, cluster, checked_at = Incidents(outbox, routes.grace_s), Cluster(kafka), 0.0
        with (
            Reader(kafka, group="watcher", reset="earliest", finds_ends=True) as reader,
            closing(Registry(kafka)) as registry,
            Threads(END_S) as threads,
        ):
            couriers = start_couriers(self._dispatch, outbox, threads)
            registry.load()
            reader.assign(self._starts(reader, outbox.offsets))
            log.info("delivering alerts", extra={"channels": list(routes.channels)})
            while not threads.failures:
                yield 0
                for message in reader.gather(POLL_S, 10_000):
                    self._on_record(reader.topic_of(message), message, outbox)
                outbox.commit(time.time_ns(), self._offsets)
                is_current = reader.at_end.issuperset(_PLACES)  # until then, no condition can be judged
                if is_current and time.monotonic() - checked_at >= CHECK_S:
                    registry.refresh()
                    now, known = time.time_ns(), outbox.open_incidents()
                    problems = list(self._conditions.problems(registry.books, known, now))
                    problems += [*self._role_problems(cluster, known), *self._failing(couriers, outbox)]
                    problems += misrouted(routes, {book.name for book in registry.books} | registry.retired)
                    incidents.update(problems, now)
                    self._beat(couriers)
                    checked_at = time.monotonic()
        raise next(iter(threads.failures.values()))

    def _starts(self, reader: Reader, saved: dict[str, int]) -> dict[tuple[str, int], int]:
        """Return where to read each partition from.

        An offset beyond the end belongs to a topic that was deleted or restored. That topic is read again as far back
        as the outbox remembers.
        """
        now, bounds = time.time_ns(), bounds_of(self._kafka, _PLACES)
        starts = {place: 0 if place[0] == BOOKS else high for place, (_, high) in bounds.items()}
        back_ns = _LOOK_BACK_NS | (dict.fromkeys(SCANNED, KEEP_NS) if saved else {})
        starts |= reader.offsets_at({at: (now - back_ns[at[0]]) // NS_PER_MS for at in _PLACES if at[0] in back_ns})
        for (topic, n), (_, high) in bounds.items():
            if topic in SCANNED:
                at = saved.get(f"{topic}/{n}", starts[topic, n])
                starts[topic, n] = self._offsets[f"{topic}/{n}"] = at if at <= high else starts[topic, n]
        return starts

    def _on_record(self, topic: str, message: Message, outbox: Outbox) -> None:
        if topic == JOURNAL:
            self._conditions.on_journal(message.value() or b"", message.timestamp()[1] * NS_PER_MS)
        elif event := read_own(message, Event):
            if topic in SCANNED:
                self._offsets[f"{topic}/{message.partition()}"] = (message.offset() or 0) + 1
                report(event, outbox, time.time_ns())
            else:
                self._conditions.on_event(event)

    def _record(self, changes: Sequence[Change]) -> None:
        """Write changes in one transaction. The broker refuses it once another worker has taken over."""
        topic = self._kafka.name(NOTICES)
        with transaction(self._producer) as producer:
            for change in changes:
                if isinstance(change, str):
                    producer.produce(topic, None, change)
                else:
                    produce(producer, topic, change, 0)

    def _role_problems(self, cluster: Cluster, known: dict[str, NoticeQueued]) -> Iterator[Problem]:
        """Yield the roles whose consumer group had members and has none now, and an archiver that is behind.

        Kafka forgets an empty group in time.
        """
        groups = cluster.admin.describe_consumer_groups(list(map(self._kafka.name, WATCHED_GROUPS)), request_timeout=10)
        for role in WATCHED_GROUPS:
            try:
                group = groups[self._kafka.name(role)].result()
            except KafkaException as error:  # as while its coordinator moves; that must not stop all other alerts
                log.warning("a role's workers are unknown", extra={"role": role, "error": str(error)})
                if incident := known.get(f"role/{role}"):
                    yield Problem(incident.incident, incident.kind, incident.severity, incident.text)
                yield from self._lake_problems if role == ARCHIVER_GROUP else ()
                continue
            if group.members or group.state == ConsumerGroupState.EMPTY:
                self._staffed.add(role)
            if not group.members and (role in self._staffed or f"role/{role}" in known):
                severity: Severity = "warning" if role == ARCHIVER_GROUP else "critical"
                yield Problem(f"role/{role}", "worker", severity, f"the last {role} has stopped; start one")
            if role == ARCHIVER_GROUP:
                assigned = [
                    (at.topic, at.partition) for each in group.members for at in each.assignment.topic_partitions
                ]
                yield from self._lake_lag(cluster, assigned)

    def _lake_lag(self, cluster: Cluster, assigned: Sequence[Place]) -> list[Problem]:
        if time.monotonic() >= self._lake_due_at:
            self._lake_problems = self._lake.problems(lake.progress_of(self._kafka, cluster, assigned), time.time_ns())
            self._lake_due_at = time.monotonic() + LAKE_S
        return self._lake_problems

    def _failing(self, couriers: Sequence[Courier], outbox: Outbox) -> Iterator[Problem]:
        """Yield the channels that fail, so that the others report them."""
        for courier in couriers:
            PENDING.labels(courier.name).set(len(outbox.pending(courier.name)))
            if courier.failure:
                text = f"channel {courier.name} fails: {courier.failure}. Its alerts are kept, and sent when it works"
                yield Problem(f"channel/{courier.name}", "channel", "critical", text)

    def _beat(self, couriers: Sequence[Courier]) -> None:
        """Send a heartbeat to the outside monitor, unless every channel fails."""
        url = self._dispatch.heartbeat_url
        if url and time.monotonic() >= self._beat_at and not all(each.failure for each in couriers):
            self._beat_at = time.monotonic() + HEARTBEAT_S
            threading.Thread(target=_ping, args=(url,), name="heartbeat", daemon=True).start()


def _change_of(message: Message) -> Change | None:
    return (message.key() or b"").decode(errors="replace") if message.value() is None else read_own(message, Event)


def _ping(url: str) -> None:
    try:
        request(url)
    except DeliveryError as error:
        log.warning("heartbeat not delivered", extra={"error": str(error)})


class Sentinel(Part):
    """Reports that Kafka or a topic is unreachable. Its outbox is in memory, so each process reports each outage."""

    def __init__(self, kafka: Kafka, dispatch: Dispatch) -> None:
        self._kafka, self._dispatch = kafka, dispatch
        self.reason = "Kafka has not answered yet"
        """Why Kafka cannot be reached; empty if it can. Any thread may read it."""

    def turns(self) -> Turns:
        """Probe the cluster every few seconds."""
        outbox = Outbox(self._dispatch.routes, lambda _: None)
        incidents = Incidents(outbox, self._dispatch.routes.grace_s)
        with Threads(END_S) as threads:
            start_couriers(self._dispatch, outbox, threads)
            while True:
                self.reason = why_unreachable(self._kafka, (NOTICES, *_READ))
                text = f"{socket.gethostname()} cannot use Kafka, so nothing is decided: {self.reason}"
                incidents.update([Problem("kafka", "broker", "critical", text)] if self.reason else [], time.time_ns())
                outbox.commit(time.time_ns())
                yield PROBE_S
