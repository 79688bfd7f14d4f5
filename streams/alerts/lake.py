"""Finds an archiver that runs but does not keep up, from the offsets that it commits to its consumer group."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from logging import getLogger

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException

from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import TOPICS
from quorum.streams.alerts.conditions import Problem
from quorum.streams.kafka.cluster import REQUEST_TIMEOUT_S, Cluster
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.permissions import ARCHIVER_GROUP
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import Place

INCIDENT = "lake"
MAX_NAMED = 5
log = getLogger("quorum.alerts")


class LakeLag:
    """Notes where the partitions end, and measures how long the archivers take to get there."""

    def __init__(self, limit_min: int, *, is_late: bool) -> None:
        """`is_late` is whether the incident is open. It then lasts until the archivers are in time again."""
        self._limit_min, self._is_late = limit_min, is_late
        self._goals: dict[Place, int] = {}
        self._set_at = 0

    def problems(self, progress: Mapping[Place, tuple[int, int]], now: int) -> list[Problem]:
        """Return the problem, if there is one. `progress` has each partition's archived offset and its end."""
        behind = [place for place, (at, end) in progress.items() if at < min(end, self._goals.get(place, 0))]
        is_overdue = now - self._set_at > self._limit_min * NS_PER_MIN
        if behind:
            self._is_late |= is_overdue
        elif progress:  # it is empty while an archiver restarts
            if self._goals:
                self._is_late &= is_overdue
            self._goals, self._set_at = {place: end for place, (_, end) in progress.items()}, now
        if not self._is_late:
            return []
        names = ", ".join(f"{topic}/{n}" for topic, n in sorted(behind)[:MAX_NAMED]) or "some partitions"
        more = f" and {len(behind) - MAX_NAMED} more" if len(behind) > MAX_NAMED else ""
        text = f"records of {names}{more} have waited over {self._limit_min} minutes for the archiver; read its log"
        return [Problem(INCIDENT, "lake", "warning", text)]


def progress_of(kafka: Kafka, cluster: Cluster, assigned: Collection[Place]) -> dict[Place, tuple[int, int]]:
    """Return the archived offset and the end of the archivers' partitions, which are named as on the cluster."""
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
