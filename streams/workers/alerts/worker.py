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

from confluent_kafka import ConsumerGroupState, KafkaException, Message
from confluent_kafka.admin import ConsumerGroupDescription

from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.notices import NoticeQueued, Severity
from quorum.schemas.topics import BOOKS, JOURNAL, ORDERS, TOPICS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.backlog_watch import BacklogWatch
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka import topic_check
from quorum.streams.transports.kafka.blocked_partitions import TransactionWatch, blocked_partitions_message
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.consumer_groups import describe_group, group_commits, lake_groups
from quorum.streams.transports.kafka.lag import bounds_of, why_unreachable
from quorum.streams.transports.kafka.permissions import ARCHIVER_GROUP, WATCHED_GROUPS
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import Reader, read_partition
from quorum.streams.transports.kafka.records import checkpoint_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import explain_unsafe_settings
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId, partitions_of
from quorum.streams.workers.alerts.alerting import (
    EQUITY_LOOKBACK_NS,
    FIRST_SCAN_NS,
    NOTICES,
    POLL_S,
    PORTFOLIO,
    REPORTED_TOPICS,
    WATCHED_TOPICS,
    Alerting,
    Sentinel,
)
from quorum.streams.workers.alerts.conditions import OpenProblem
from quorum.streams.workers.alerts.delivery import Dispatch
from quorum.streams.workers.alerts.membership import DIFFERENT_ROUTES, AlertsMembership, have_different_routes
from quorum.streams.workers.alerts.outbox import KEEP_NS, Change, Outbox

LAKE_S = 30.0
_READ_PARTITIONS = partitions_of(WATCHED_TOPICS)
LAKE_INCIDENT = "lake"
ROUTES_INCIDENT = "different-routes"
MAX_NAMED = 5
log = getLogger("quorum.alerts")


def alerts_role(kafka: Kafka, dispatch: Dispatch, health: Health, worker: str) -> AlertsMembership:
    """Return the service that delivers alerts. If several workers run it, one is active and the others stand by."""
    return AlertsMembership(kafka, dispatch.routes, partial(Alerter, kafka, dispatch), health, worker)


def kafka_sentinel(kafka: Kafka, dispatch: Dispatch) -> Sentinel:
    """Return the service that sends an alert when the Kafka cluster or one of its topics is unreachable."""
    return Sentinel("Kafka", partial(why_unreachable, kafka, (NOTICES, ORDERS, *WATCHED_TOPICS)), dispatch)


class Alerter(Alerting):
    """The alerts role on Kafka: scans the topics for problems and fills, and sends notifications."""

    def __init__(self, kafka: Kafka, dispatch: Dispatch) -> None:
        super().__init__(KafkaLog(kafka), dispatch)
        self._kafka = kafka
        self._transactions = TransactionWatch(kafka, (topic.name for topic in TOPICS))
        self._backlogs = BacklogWatch(kafka)
        self._newest_frames: dict[int, Message] = {}
        """By journal partition, the newest message since the backlogs were last measured."""
        self._roles_once_running: set[str] = set()
        self._lag_by_lake_group: dict[str, LakeLag] = {}
        self._late_lake_problems: list[OpenProblem] = []
        self._next_lake_check_s = 0.0
        self._topic_problems: list[OpenProblem] = []
        self._next_topic_check_s = 0.0

    def _open_outbox(self) -> Outbox:
        """Fence off the previous alerts worker, and return the outbox as rebuilt from the topic `notices`."""
        kafka = self._kafka
        routes = self._dispatch.routes
        self._producer = open_transactions(kafka, "alerts-0")
        self._cluster = Cluster(kafka)
        return Outbox(routes, self._record, map(_change_of, read_partition(kafka, NOTICES, 0, 0)))

    def _scan(self, outbox: Outbox) -> Generator[bool]:
        """Read the watched topics for ever. After each batch, yield whether all their ends have been reached."""
        with Reader(self._kafka, group="watcher", reset="earliest", finds_ends=True) as reader:
            reader.assign(self._start_offsets(reader, outbox.offsets))
            while True:
                for message in reader.gather(POLL_S, 10_000):
                    self._on_record(reader.topic_of(message), message, outbox)
                if self._backlogs.is_due:
                    self._measure_backlogs()
                yield reader.at_end.issuperset(_READ_PARTITIONS)

    def _measure_backlogs(self) -> None:
        """Find out which sequencers and desks are late, from the newest checkpoint of each journal partition."""
        while self._newest_frames:
            number, message = self._newest_frames.popitem()
            if checkpoint := checkpoint_of(message):
                self._backlogs.on_checkpoint(number, message.offset() or 0, checkpoint)
        self._backlogs.refresh(self._conditions.views)

    def _transport_problems(self, open_incidents: dict[str, NoticeQueued]) -> Iterator[OpenProblem]:
        """Yield Kafka's problems: roles without workers, a late archiver, unsafe topics and blocked partitions."""
        yield from self._role_problems(self._cluster, open_incidents)
        yield from self._lake_problems(self._cluster, open_incidents)
        yield from self._routes_problems(self._cluster, open_incidents)

        # The settings of topics are read only now and then. In between, the last result stands.
        if time.monotonic() >= self._next_topic_check_s:
            self._topic_problems = topic_problems(self._kafka, open_incidents)
            self._next_topic_check_s = time.monotonic() + topic_check.EVERY_S
        yield from self._topic_problems
        for topic, blocked in groupby(self._transactions.refresh_blocked(), attrgetter("topic")):
            yield OpenProblem(f"blocked/{topic}", "partition", "critical", blocked_partitions_message([*blocked]))

    def _start_offsets(self, reader: Reader, saved_offsets: dict[str, int]) -> dict[tuple[str, int], int]:
        """Return the offset from which to read each partition, and set `_offsets` to where new events begin.

        `saved_offsets` say how far earlier workers have scanned, by `topic/partition`.
        """
        now = time.time_ns()
        bounds = bounds_of(self._kafka, _READ_PARTITIONS)
        end_offsets = {partition: end for partition, (_, end) in bounds.items()}

        # The settings of all books are needed. Of journals, progress and executors, only the present counts.
        starts = {(topic, number): 0 if topic == BOOKS else end for (topic, number), end in end_offsets.items()}

        # A reported topic continues at its saved offset. If that lies beyond the end, it was deleted or restored,
        # and is read again as far back as the outbox recognizes repeats. Without a saved offset, no worker has scanned
        # it before, and only the last `FIRST_SCAN_NS` are reported.
        keys = {(topic, number): f"{topic}/{number}" for topic, number in partitions_of(REPORTED_TOPICS)}
        fallback_times_ms = {
            partition: (now - (KEEP_NS if key in saved_offsets else FIRST_SCAN_NS)) // NS_PER_MS
            for partition, key in keys.items()
        }
        starts |= reader.offsets_at(fallback_times_ms)
        for partition, key in keys.items():
            if key in saved_offsets and saved_offsets[key] <= end_offsets[partition]:
                starts[partition] = saved_offsets[key]
            self._offsets[key] = starts[partition]

        # Measuring losses takes a day of equity samples, even if they have been scanned before.
        equity_times_ms = dict.fromkeys(partitions_of([PORTFOLIO]), (now - EQUITY_LOOKBACK_NS) // NS_PER_MS)
        for partition, offset in reader.offsets_at(equity_times_ms).items():
            starts[partition] = min(offset, starts[partition])
        return starts

    def _on_record(self, topic: str, message: Message, outbox: Outbox) -> None:
        """Pass a Kafka record on to be watched and reported, and advance the scanned offset of its partition."""
        if topic == JOURNAL:
            _, written_at_ms = message.timestamp()
            self._conditions.on_journal(message.value() or b"", written_at_ms * NS_PER_MS)
            self._newest_frames[message.partition() or 0] = message
        elif event := read_trusted(message, Event):
            partition_key = f"{topic}/{message.partition()}"
            offset = message.offset() or 0
            is_new = topic in REPORTED_TOPICS and offset >= self._offsets[partition_key]
            if is_new:
                self._offsets[partition_key] = offset + 1
            self._on_event(event, outbox, is_new=is_new)

    def _record(self, changes: Sequence[Change]) -> None:
        """Write changes in one transaction. The broker refuses it once another worker has taken over."""
        topic = self._kafka.name(NOTICES)
        with transaction(self._producer) as producer:
            for change in changes:
                if isinstance(change, str):
                    producer.produce(topic, None, change, 0)  # a tombstone, which deletes this key
                else:
                    produce(producer, topic, change, 0)

    def _role_problems(self, cluster: Cluster, open_incidents: dict[str, NoticeQueued]) -> Iterator[OpenProblem]:
        """Yield a problem for each role whose last worker has stopped."""
        for role in WATCHED_GROUPS:
            try:
                group = describe_group(self._kafka, cluster, role)
            except KafkaException as error:  # as while its coordinator moves; that must not stop all other alerts
                log.warning("a role's workers are unknown", extra={"role": role, "error": str(error)})
                yield from _still_open(open_incidents, f"role/{role}")
                continue

            is_needed = role != "executor" or self._conditions.has_paper_book  # this group is the paper executors'
            if self._has_stopped(role, [group], open_incidents) and is_needed:
                yield self._stopped_role_problem(role)

    def _has_stopped(
        self, role: str, groups: Collection[ConsumerGroupDescription], open_incidents: dict[str, NoticeQueued]
    ) -> bool:
        """Note whether a role has run, and return whether it has, but has no worker left in any of its groups."""
        # An empty group once had members. Kafka forgets it in time, so it is remembered here.
        if any(group.members or group.state == ConsumerGroupState.EMPTY for group in groups):
            self._roles_once_running.add(role)
        has_run = role in self._roles_once_running or f"role/{role}" in open_incidents
        return has_run and not any(group.members for group in groups)

    def _stopped_role_problem(self, role: str) -> OpenProblem:
        """Return the problem that a role has no worker left, with advice on what to do."""
        severity: Severity = "warning" if role == ARCHIVER_GROUP else "critical"  # trading needs no archiver
        name = role
        advice = "start one"
        if role == "executor":  # only paper executors join this consumer group; those of real accounts send heartbeats
            name = "paper executor"
            advice = why_unreachable(self._kafka, [ORDERS]) or advice  # without its topic, a new one would not help
        return OpenProblem(f"role/{role}", "worker", severity, f"the last {name} has stopped; {advice}")

    def _lake_problems(self, cluster: Cluster, open_incidents: dict[str, NoticeQueued]) -> Iterator[OpenProblem]:
        """Yield a problem for each lake whose archivers have stopped or are late. Each lake has a consumer group."""
        try:
            groups = {name: describe_group(self._kafka, cluster, name) for name in lake_groups(self._kafka, cluster)}
        except KafkaException as error:
            log.warning("a role's workers are unknown", extra={"role": ARCHIVER_GROUP, "error": str(error)})
            yield from _still_open(open_incidents, f"role/{ARCHIVER_GROUP}", LAKE_INCIDENT)
            return

        if self._has_stopped(ARCHIVER_GROUP, groups.values(), open_incidents):
            yield self._stopped_role_problem(ARCHIVER_GROUP)
        else:
            for name in (name for name, group in groups.items() if not group.members):
                text = (
                    f"the lake with the consumer group {self._kafka.name(name)} has no archiver; start one, or delete"
                    " that group if the lake is no longer in use"
                )
                yield OpenProblem(f"role/{ARCHIVER_GROUP}/{name}", "worker", "warning", text)

        # The lag is measured only now and then. In between, the last result stands.
        if time.monotonic() >= self._next_lake_check_s:
            self._late_lake_problems = []
            for name, group in groups.items():
                progress = archiver_progress(self._kafka, name, group)
                self._late_lake_problems += self._lag_of(name, open_incidents).update(progress, time.time_ns())
            self._next_lake_check_s = time.monotonic() + LAKE_S
        yield from self._late_lake_problems

    def _lag_of(self, group: str, open_incidents: dict[str, NoticeQueued]) -> LakeLag:
        """Return what measures the lag of the lake with this consumer group, and create it at the first call."""
        if group not in self._lag_by_lake_group:
            is_late = _lake_incident(group) in open_incidents
            self._lag_by_lake_group[group] = LakeLag(self._dispatch.routes.lake_lag_min, is_late=is_late, group=group)
        return self._lag_by_lake_group[group]

    def _routes_problems(self, cluster: Cluster, open_incidents: dict[str, NoticeQueued]) -> list[OpenProblem]:
        """Return a problem if a worker that stands by has other routes, which get no alerts."""
        try:
            is_different = have_different_routes(self._kafka, cluster)
        except KafkaException:  # logged with the other groups
            return _still_open(open_incidents, ROUTES_INCIDENT)
        return [OpenProblem(ROUTES_INCIDENT, "worker", "warning", DIFFERENT_ROUTES)] if is_different else []


def _still_open(open_incidents: Mapping[str, NoticeQueued], *prefixes: str) -> list[OpenProblem]:
    """Return the open incidents whose names begin with a prefix, as problems. Without news, they stay open."""
    return [
        OpenProblem(name, notice.kind, notice.severity, notice.text)
        for name, notice in open_incidents.items()
        if name.startswith(prefixes)
    ]


def _lake_incident(group: str) -> str:
    """Return the name of the incident that a lake is behind. Releases with a single group have stored the plain one."""
    return LAKE_INCIDENT if group == ARCHIVER_GROUP else f"{LAKE_INCIDENT}/{group}"


def topic_problems(kafka: Kafka, open_incidents: Mapping[str, NoticeQueued]) -> list[OpenProblem]:
    """Return the topics' unsafe settings. While they cannot be read, the open incidents about them stay open."""
    reported_problems = _still_open(open_incidents, "topics/")
    try:
        unsafe_settings, why_unchecked = topic_check.check_topics(kafka)
    except KafkaError:  # the sentinel reports it
        return reported_problems

    # The correcting command is left out, since alerts rewrite whatever looks like a link, and would garble it.
    texts = [
        f"{fault}; `quorum status` shows how to correct it" for fault, _ in explain_unsafe_settings(unsafe_settings)
    ]

    # Incidents are named by their text, so that an open one does not hide the same fault in one more topic.
    problems = [OpenProblem(f"topics/{crc32(text.encode()):08x}", "topic", "critical", text) for text in texts]
    if why_unchecked:
        return [*reported_problems, *problems, OpenProblem("topics/unchecked", "topic", "warning", why_unchecked)]
    return problems


def _change_of(message: Message) -> Change | None:
    """Return what a record of `notices` does: its event, or the key that it deletes. Return None if it is refused."""
    if message.value() is None:  # a tombstone
        return (message.key() or b"").decode(errors="replace")
    return read_trusted(message, Event)


class LakeLag:
    """Detects that the archivers are too far behind Kafka, by timing how long they take to reach a noted end offset."""

    def __init__(self, limit_min: int, *, is_late: bool, group: str = ARCHIVER_GROUP) -> None:
        """`is_late` is whether the incident is open. It then lasts until the archivers are in time again."""
        self._group = group
        self._limit_min = limit_min
        self._is_late = is_late
        self._awaited_end_offsets: dict[PartitionId, int] = {}
        self._awaited_since = 0

    def update(self, progress: Mapping[PartitionId, tuple[int, int]], now: int) -> list[OpenProblem]:
        """Record the archivers' progress, and return one problem if they are late, or an empty list. Call it regularly.

        `progress` maps each partition to its archived offset and its end offset.
        """
        # The awaited offsets are the ends seen by an earlier call. The lag is the time taken to archive up to them.
        behind = [
            partition
            for partition, (archived, end) in progress.items()
            if archived < min(end, self._awaited_end_offsets.get(partition, 0))
        ]
        is_overdue = now - self._awaited_since > self._limit_min * NS_PER_MIN
        if behind:
            if is_overdue:
                self._is_late = True
        elif progress:  # it is empty while an archiver restarts
            # Only offsets that were reached in time end the problem.
            if self._awaited_end_offsets and not is_overdue:
                self._is_late = False
            self._awaited_end_offsets = {partition: end for partition, (_, end) in progress.items()}
            self._awaited_since = now

        if not self._is_late:
            return []
        names = ", ".join(f"{topic}/{number}" for topic, number in sorted(behind)[:MAX_NAMED]) or "some partitions"
        more = f" and {len(behind) - MAX_NAMED} more" if len(behind) > MAX_NAMED else ""
        text = (
            f"records of {names}{more} have waited over {self._limit_min} minutes for the archiver; read its log, which"
            f" names the group {self._group}"
        )
        return [OpenProblem(_lake_incident(self._group), "lake", "warning", text)]


def archiver_progress(kafka: Kafka, name: str, group: ConsumerGroupDescription) -> dict[PartitionId, tuple[int, int]]:
    """Return the archived offset and the end offset of each partition of the lake whose group has this `name`.

    The result is empty if Kafka fails, or if no archiver has a partition.
    """
    assigned = {
        (place.topic.removeprefix(kafka.namespace), place.partition)
        for member in group.members
        for place in member.assignment.topic_partitions
    }
    if not assigned:
        return {}
    try:
        # A partition that was archived once still counts if the remaining archivers have another `--topic`.
        commits = group_commits(kafka, name, {*assigned, *partitions_of(PARTITIONS_OF)})
        bounds = bounds_of(kafka, [place for place in {*assigned, *commits} if place[0] in PARTITIONS_OF])
    except (KafkaError, KafkaException) as error:  # one unreachable partition must not stop all other alerts
        log.warning("the lake's lag is unknown", extra={"error": str(error)})
        return {}

    # Where the archivers have committed nothing, they are at the oldest record.
    return {place: (commits[place].offset if place in commits else low, high) for place, (low, high) in bounds.items()}
