"""The role `alerts` on Kafka, which also reports roles without workers, a late archiver and unsafe topics.

Of several workers, the one with the partition of `notices` delivers, and its transactional id fences the one before.
"""

import time
from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from logging import getLogger
from operator import attrgetter
from zlib import crc32

from confluent_kafka import ConsumerGroupState, ConsumerGroupTopicPartitions, KafkaException, Message

from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.notices import NoticeQueued, Severity
from quorum.schemas.topics import BOOKS, JOURNAL, ORDERS, TOPICS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka import topic_check
from quorum.streams.transports.kafka.blocked_partitions import TransactionWatch, about_blocked
from quorum.streams.transports.kafka.cluster import REQUEST_TIMEOUT_S, Cluster
from quorum.streams.transports.kafka.lag import bounds_of, why_unreachable
from quorum.streams.transports.kafka.membership import Membership
from quorum.streams.transports.kafka.permissions import ARCHIVER_GROUP, WATCHED_GROUPS
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import Reader, read_back
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import explained
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.transports.kafka.wire import PartitionId, partitions_of
from quorum.streams.workers.alerts.alerting import (
    FIRST_SCAN_NS,
    MARKS_NS,
    NOTICES,
    POLL_S,
    PORTFOLIO,
    READ,
    SCANNED,
    Alerting,
    Sentinel,
)
from quorum.streams.workers.alerts.conditions import OpenProblem
from quorum.streams.workers.alerts.delivery import Dispatch
from quorum.streams.workers.alerts.outbox import KEEP_NS, Change, Outbox

LAKE_S = 30.0
_PLACES = partitions_of(READ)
INCIDENT = "lake"
MAX_NAMED = 5
log = getLogger("quorum.alerts")


def alerts_role(kafka: Kafka, dispatch: Dispatch, health: Health, worker: str) -> Membership:
    """Return the worker part that delivers alerts. If several workers run it, one is active and the others stand by."""
    return Membership(kafka, "alerts", NOTICES, lambda _: Alerter(kafka, dispatch), health=health, worker=worker)


def kafka_sentinel(kafka: Kafka, dispatch: Dispatch) -> Sentinel:
    """Return the worker part that sends an alert when the Kafka cluster or one of its topics is unreachable."""
    return Sentinel("Kafka", partial(why_unreachable, kafka, (NOTICES, ORDERS, *READ)), dispatch)


class Alerter(Alerting):
    """The alerts role on Kafka: scans the topics for problems and fills, and sends notifications."""

    def __init__(self, kafka: Kafka, dispatch: Dispatch) -> None:
        super().__init__(KafkaLog(kafka), dispatch)
        self._kafka = kafka
        self._transactions = TransactionWatch(kafka, (topic.name for topic in TOPICS))
        self._staffed: set[str] = set()
        self._lake_problems: list[OpenProblem] = []
        self._lake_due_at = 0.0
        self._topic_problems: list[OpenProblem] = []
        self._topics_due_at = 0.0

    def _open_outbox(self) -> Outbox:
        kafka = self._kafka
        routes = self._dispatch.routes
        self._producer = open_transactions(kafka, "alerts-0")
        self._cluster = Cluster(kafka)
        outbox = Outbox(routes, self._record, map(_change_of, read_back(kafka, NOTICES, 0, 0)))
        self._lake = LakeLag(routes.lake_lag_min, is_late=INCIDENT in outbox.open_incidents())
        return outbox

    def _scan(self, outbox: Outbox) -> Generator[bool]:
        with Reader(self._kafka, group="watcher", reset="earliest", finds_ends=True) as reader:
            reader.assign(self._starts(reader, outbox.offsets))
            while True:
                for message in reader.gather(POLL_S, 10_000):
                    self._on_record(reader.topic_of(message), message, outbox)
                yield reader.at_end.issuperset(_PLACES)

    def _own_problems(self, known: dict[str, NoticeQueued]) -> Iterator[OpenProblem]:
        yield from self._role_problems(self._cluster, known)
        if time.monotonic() >= self._topics_due_at:
            self._topic_problems = topic_problems(self._kafka, known)
            self._topics_due_at = time.monotonic() + topic_check.EVERY_S
        yield from self._topic_problems
        for topic, blocked in groupby(self._transactions.blocked(), attrgetter("topic")):
            yield OpenProblem(f"blocked/{topic}", "partition", "critical", about_blocked([*blocked]))

    def _starts(self, reader: Reader, saved: dict[str, int]) -> dict[tuple[str, int], int]:
        """Return where to read each partition from.

        An offset beyond the end belongs to a topic that was deleted or restored. That topic is read again as far back
        as the outbox remembers.
        """
        now = time.time_ns()
        bounds = bounds_of(self._kafka, _PLACES)
        starts = {place: 0 if place[0] == BOOKS else high for place, (_, high) in bounds.items()}
        names = {place: f"{place[0]}/{place[1]}" for place in partitions_of(SCANNED)}
        back_ns = {place: KEEP_NS if name in saved else FIRST_SCAN_NS for place, name in names.items()}
        starts |= reader.offsets_at({place: (now - back) // NS_PER_MS for place, back in back_ns.items()})
        for place, name in names.items():
            at = saved.get(name, starts[place])
            starts[place] = self._offsets[name] = at if at <= bounds[place][1] else starts[place]
        marks = reader.offsets_at(dict.fromkeys(partitions_of([PORTFOLIO]), (now - MARKS_NS) // NS_PER_MS))
        return starts | {place: min(at, starts[place]) for place, at in marks.items()}

    def _on_record(self, topic: str, message: Message, outbox: Outbox) -> None:
        if topic == JOURNAL:
            self._conditions.on_journal(message.value() or b"", message.timestamp()[1] * NS_PER_MS)
        elif event := read_trusted(message, Event):
            name = f"{topic}/{message.partition()}"
            offset = message.offset() or 0
            if is_new := topic in SCANNED and offset >= self._offsets[name]:
                self._offsets[name] = offset + 1
            self._on_event(event, outbox, is_new=is_new)

    def _record(self, changes: Sequence[Change]) -> None:
        """Write changes in one transaction. The broker refuses it once another worker has taken over."""
        topic = self._kafka.name(NOTICES)
        with transaction(self._producer) as producer:
            for change in changes:
                if isinstance(change, str):
                    producer.produce(topic, None, change, 0)
                else:
                    produce(producer, topic, change, 0)

    def _role_problems(self, cluster: Cluster, known: dict[str, NoticeQueued]) -> Iterator[OpenProblem]:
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
                    yield OpenProblem(incident.incident, incident.kind, incident.severity, incident.text)
                yield from self._lake_problems if role == ARCHIVER_GROUP else ()
                continue
            if group.members or group.state == ConsumerGroupState.EMPTY:
                self._staffed.add(role)
            is_needed = role != "executor" or self._conditions.has_paper_book
            if is_needed and not group.members and (role in self._staffed or f"role/{role}" in known):
                severity: Severity = "warning" if role == ARCHIVER_GROUP else "critical"
                advice = (role == "executor" and why_unreachable(self._kafka, [ORDERS])) or "start one"
                name = "paper executor" if role == "executor" else role
                yield OpenProblem(f"role/{role}", "worker", severity, f"the last {name} has stopped; {advice}")
            if role == ARCHIVER_GROUP:
                assigned = [
                    (at.topic, at.partition) for each in group.members for at in each.assignment.topic_partitions
                ]
                yield from self._lake_lag(cluster, assigned)

    def _lake_lag(self, cluster: Cluster, assigned: Sequence[PartitionId]) -> list[OpenProblem]:
        if time.monotonic() >= self._lake_due_at:
            self._lake_problems = self._lake.problems(progress_of(self._kafka, cluster, assigned), time.time_ns())
            self._lake_due_at = time.monotonic() + LAKE_S
        return self._lake_problems


def topic_problems(kafka: Kafka, known: Mapping[str, NoticeQueued]) -> list[OpenProblem]:
    """Return the topics' unsafe settings. While they cannot be read, the `known` incidents about them stay open."""
    kept = [OpenProblem(name, x.kind, x.severity, x.text) for name, x in known.items() if name.startswith("topics/")]
    try:
        unsafe, unchecked = topic_check.check_topics(kafka)
    except KafkaError:  # the sentinel reports it
        return kept
    # Without the command itself, which would not survive the defusing of links.
    texts = [f"{fault}; `quorum status` shows how to correct it" for fault, _ in explained(unsafe)]
    # Named by their text, so that an open incident does not hide the same fault in one more topic.
    found = [OpenProblem(f"topics/{crc32(text.encode()):08x}", "topic", "critical", text) for text in texts]
    return [*kept, *found, OpenProblem("topics/unchecked", "topic", "warning", unchecked)] if unchecked else found


def _change_of(message: Message) -> Change | None:
    return (message.key() or b"").decode(errors="replace") if message.value() is None else read_trusted(message, Event)


class LakeLag:
    """Detects that the archivers are too far behind Kafka, by timing how long they take to reach a noted end offset."""

    def __init__(self, limit_min: int, *, is_late: bool) -> None:
        """`is_late` is whether the incident is open. It then lasts until the archivers are in time again."""
        self._limit_min = limit_min
        self._is_late = is_late
        self._goals: dict[PartitionId, int] = {}
        self._set_at = 0

    def problems(self, progress: Mapping[PartitionId, tuple[int, int]], now: int) -> list[OpenProblem]:
        """Return one problem if archiving is overdue, or an empty list.

        `progress` maps each partition to its archived offset and its end offset.
        """
        behind = [place for place, (at, end) in progress.items() if at < min(end, self._goals.get(place, 0))]
        is_overdue = now - self._set_at > self._limit_min * NS_PER_MIN
        if behind:
            self._is_late |= is_overdue
        elif progress:  # it is empty while an archiver restarts
            if self._goals:
                self._is_late &= is_overdue
            self._goals = {place: end for place, (_, end) in progress.items()}
            self._set_at = now
        if not self._is_late:
            return []
        names = ", ".join(f"{topic}/{n}" for topic, n in sorted(behind)[:MAX_NAMED]) or "some partitions"
        more = f" and {len(behind) - MAX_NAMED} more" if len(behind) > MAX_NAMED else ""
        text = f"records of {names}{more} have waited over {self._limit_min} minutes for the archiver; read its log"
        return [OpenProblem(INCIDENT, "lake", "warning", text)]


def progress_of(
    kafka: Kafka, cluster: Cluster, assigned: Collection[PartitionId]
) -> dict[PartitionId, tuple[int, int]]:
    """Return the archived offset and the end offset of each partition in `assigned`; empty if Kafka fails.

    Topic names include the namespace in `assigned`, but not in the result.
    """
    topics = {kafka.name(topic.name): topic.name for topic in TOPICS}
    places = [(topics[name], n) for name, n in assigned if name in topics]
    if not places:
        return {}
    query = ConsumerGroupTopicPartitions(kafka.name(ARCHIVER_GROUP))
    try:
        (answer,) = cluster.admin.list_consumer_group_offsets([query], request_timeout=REQUEST_TIMEOUT_S).values()
        committed = {(topics.get(at.topic), at.partition): at.offset for at in answer.result().topic_partitions}
        bounds = bounds_of(kafka, places)
    except (KafkaError, KafkaException) as error:  # one unreachable partition must not stop all other alerts
        log.warning("the lake's lag is unknown", extra={"error": str(error)})
        return {}
    return {place: (committed.get(place, low), high) for place, (low, high) in bounds.items()}
