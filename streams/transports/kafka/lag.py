"""First and end offsets of partitions, and how far this worker's desks are behind the journal.

End offsets are those of committed records. Every transaction leaves a marker that takes an offset, so an idle desk is
one offset behind.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from logging import getLogger

from confluent_kafka import IsolationLevel, KafkaException, TopicPartition
from confluent_kafka.admin import OffsetSpec

from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import BOOKS, JOURNAL
from quorum.streams.supervisor.monitoring.metrics import DeskMeter
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.kafka.cluster import ABSENT, HIDDEN, Cluster, no_topic
from quorum.streams.transports.kafka.failover import listed_offset
from quorum.streams.transports.kafka.permissions import Right, denied
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import FOLLOWED, PARTITIONS_OF, PartitionId

TIMEOUT_S = 10.0
EVERY_S = 5.0
"""Seconds between requests for offsets."""
CAUGHT_UP_OFFSETS = 20
"""Maximum lag in offsets of a ready desk. An idle journal grows by one record, or two offsets, a second."""
STALLED_S = 30.0
"""Seconds without progress, although the journal has more records, after which a desk counts as stalled."""
log = getLogger("quorum.lag")


def current_partitions(kafka: Kafka, topics: Iterable[str], timeout_s: float = TIMEOUT_S) -> list[PartitionId]:
    """Return every partition of some topics that may have records, including added ones. Raises KafkaError."""
    counts = {topic: PARTITIONS_OF[topic] for topic in topics}
    if asked := [topic for topic in counts if topic in FOLLOWED]:
        cluster = Cluster(kafka)

        def count(wait_s: float) -> dict[str, int]:
            return {topic: len(each.result().partitions) for topic, each in cluster.describe(asked, wait_s).items()}

        try:
            counts |= cluster.ask(count, timeout_s)
        except KafkaException as error:
            raise KafkaError(_why_no_offsets(kafka, cluster, set(map(kafka.name, counts)), error)) from None
    return [(topic, n) for topic, number in counts.items() for n in range(number)]


def bounds_of(
    kafka: Kafka,
    places: Iterable[PartitionId],
    timeout_s: float = TIMEOUT_S,
    level: IsolationLevel = IsolationLevel.READ_COMMITTED,
    *,
    reached: Mapping[PartitionId, int] | None = None,
) -> dict[PartitionId, tuple[int, int]]:
    """Return the first available offset and the next one to be written, by (topic, partition). Raises KafkaError.

    Pass the offsets that partitions have `reached` before, if an earlier end would mean that records are lost. Such an
    end is verified, because a leader that was replaced answers from its own log until it hears of that.
    """
    requested = {(topic, n): TopicPartition(kafka.name(topic), n) for topic, n in places}
    cluster = Cluster(kafka)

    def ends(spec: OffsetSpec, wait_s: float) -> dict[TopicPartition, int]:
        specs = dict.fromkeys(requested.values(), spec)
        answers = cluster.admin.list_offsets(specs, isolation_level=level, request_timeout=wait_s)
        return {at: listed_offset(answer) for at, answer in answers.items()}

    def both(wait_s: float) -> dict[PartitionId, tuple[int, int]]:
        low = ends(OffsetSpec.earliest(), wait_s)  # type: ignore[no-untyped-call]
        high = ends(OffsetSpec.latest(), wait_s)  # type: ignore[no-untyped-call]
        return {place: (low[at], high[at]) for place, at in requested.items()}

    def is_whole(found: Mapping[PartitionId, tuple[int, int]]) -> bool:
        return not reached or all(high >= reached.get(place, 0) for place, (_, high) in found.items())

    try:
        return cluster.verified(lambda: cluster.ask(both, timeout_s), is_whole)
    except KafkaException as error:
        topics = {at.topic for at in requested.values()}
        raise KafkaError(_why_no_offsets(kafka, cluster, topics, error)) from None


def _why_no_offsets(kafka: Kafka, cluster: Cluster, topics: set[str], error: KafkaException) -> str:
    """Return the error message for a cluster that returns no offsets."""
    where = f"{kafka.bootstrap} (namespace {kafka.namespace!r})" if kafka.namespace else kafka.bootstrap
    refused = cluster.refused(topics)
    if hidden := [Right.to_read(name) for name, code in refused.items() if code == HIDDEN]:
        return denied(kafka, hidden)
    if absent := [name for name, code in refused.items() if code == ABSENT]:
        return no_topic(kafka, absent)
    return cluster.refusal() or (
        f"Kafka at {where} does not answer ({error.args[0].str()}); check that the broker runs, and that "
        "QUORUM_KAFKA_SECURITY matches"
    )


def why_unreachable(kafka: Kafka, topics: Iterable[str] = (BOOKS,)) -> str:
    """Return why topics cannot be used; empty if they answer. Kafka's clients report nothing for 30 s."""
    try:
        bounds_of(kafka, [(topic, 0) for topic in topics], EVERY_S)
    except KafkaError as error:
        return str(error)
    return ""


class JournalLag(WorkerService):
    """Measures how far this worker's desks are behind the journal. Any thread may call `reason`."""

    def __init__(
        self,
        kafka: Kafka,
        running: Callable[[], Iterable[Book]],
        offsets: Callable[[], Mapping[int, int | None]],
        on_stall: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Create the check; it sends no request yet.

        `offsets` returns the next offset to process of each journal partition assigned to this worker, or None before
        its first record. `running` returns the books that run on the cluster. `on_stall` is called with the reason if a
        desk has stalled.
        """
        self._kafka = kafka
        self._running = running
        self._offsets = offsets
        self._on_stall = on_stall
        self._lags: dict[int, int] | None = None
        self._behind: dict[int, int | None] = {}
        """Next offset of each partition that is behind."""
        self._behind_since = 0.0
        """Since when these have been the same."""
        self._exported: dict[int, set[str]] = {}
        """Books whose gauges this worker exports, by partition."""

    def turns(self) -> Turns:
        """Measure every few seconds, even if the cluster does not answer for a while."""
        while True:
            try:
                self.measure()
            except KafkaError as error:
                self._lags = None
                log.warning("the journal's end offsets are unknown", extra={"error": str(error)})
            yield EVERY_S

    def measure(self) -> None:
        """Update the lag gauges and remove those of books and partitions that have left. Raises KafkaError."""
        offsets = self._offsets()
        books: dict[int, set[str]] = {n: set() for n in offsets}
        for book in self._running():
            books.get(partition_of(book.name), set()).add(book.name)
        for n, names in self._exported.items():
            if removed := names - books.get(n, set()):
                DeskMeter(n).forget(removed)
        self._exported = books
        # A partition without a running book gets no more records. After a restart its desk receives none, so its offset
        # remains unknown and nothing may wait for it.
        active = [n for n in offsets if books[n]]
        lags = dict.fromkeys(offsets, 0)
        bounds = bounds_of(self._kafka, [(JOURNAL, n) for n in active]) if active else {}
        for n in active:
            low, high = bounds[JOURNAL, n]
            at = offsets[n]
            lags[n] = max(0, high - (low if at is None else at))
            DeskMeter(n).lag(lags[n])
        self._lags = lags
        self._find_stalled(offsets, lags)

    def _find_stalled(self, offsets: Mapping[int, int | None], lags: Mapping[int, int]) -> None:
        """Report a desk that is behind and has made no progress on any partition that is.

        A partition may wait for long while the desk works off the backlog of another.
        """
        behind = {n: offsets[n] for n, lag in lags.items() if lag > CAUGHT_UP_OFFSETS}
        now = time.monotonic()
        if not behind or behind != self._behind:
            self._behind = behind
            self._behind_since = now
        elif now - self._behind_since > STALLED_S:
            self._behind = {}
            partitions = ", ".join(map(str, sorted(behind)))
            self._on_stall(f"no progress on journal partition {partitions} for {now - self._behind_since:.0f} s")

    def reason(self) -> str:
        """Return why the desks are not ready; empty if they have caught up with all partitions."""
        if self._lags is None:
            return "the journal's end offsets are unknown"
        if not self._lags:
            return "no journal partition is assigned"
        behind = {n: lag for n, lag in self._lags.items() if lag > CAUGHT_UP_OFFSETS}
        return "; ".join(f"journal partition {n} is {lag:,} offsets behind" for n, lag in sorted(behind.items()))
