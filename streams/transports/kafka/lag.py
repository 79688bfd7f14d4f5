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
from quorum.streams.transports.kafka.cluster import TOPIC_ABSENT, TOPIC_NOT_AUTHORIZED, Cluster, missing_topics_message
from quorum.streams.transports.kafka.failover import offset_in_answer
from quorum.streams.transports.kafka.permissions import Right, missing_rights_message
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import GROWABLE_TOPICS, PARTITIONS_OF, PartitionId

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
    partition_counts = {topic: PARTITIONS_OF[topic] for topic in topics}

    # Only the cluster knows how many partitions an operator has added. Other topics never use added ones.
    growable_topics = [topic for topic in partition_counts if topic in GROWABLE_TOPICS]
    if growable_topics:
        cluster = Cluster(kafka)

        def count_partitions(wait_s: float) -> dict[str, int]:
            descriptions = cluster.describe(growable_topics, wait_s)
            return {topic: len(description.result().partitions) for topic, description in descriptions.items()}

        try:
            partition_counts |= cluster.request_with_failover(count_partitions, timeout_s)
        except KafkaException as error:
            full_names = set(map(kafka.name, partition_counts))
            raise KafkaError(_why_no_offsets(kafka, cluster, full_names, error)) from None

    return [(topic, partition) for topic, count in partition_counts.items() for partition in range(count)]


def bounds_of(
    kafka: Kafka,
    partition_ids: Iterable[PartitionId],
    timeout_s: float = TIMEOUT_S,
    level: IsolationLevel = IsolationLevel.READ_COMMITTED,
    *,
    reached: Mapping[PartitionId, int] | None = None,
) -> dict[PartitionId, tuple[int, int]]:
    """Return each partition's first available offset and the next one to be written. Raises KafkaError.

    Pass the offsets that partitions have `reached` before, if an earlier end would mean that records are lost. Such an
    end is asked for again, because a leader that was replaced answers from its stale log until it hears of that.
    """
    queries = {(topic, partition): TopicPartition(kafka.name(topic), partition) for topic, partition in partition_ids}
    cluster = Cluster(kafka)

    def fetch_offsets(spec: OffsetSpec, wait_s: float) -> dict[TopicPartition, int]:
        specs = dict.fromkeys(queries.values(), spec)
        answers = cluster.admin.list_offsets(specs, isolation_level=level, request_timeout=wait_s)
        return {query: offset_in_answer(answer) for query, answer in answers.items()}

    def fetch_bounds(wait_s: float) -> dict[PartitionId, tuple[int, int]]:
        starts = fetch_offsets(OffsetSpec.earliest(), wait_s)  # type: ignore[no-untyped-call]
        ends = fetch_offsets(OffsetSpec.latest(), wait_s)  # type: ignore[no-untyped-call]
        return {partition_id: (starts[query], ends[query]) for partition_id, query in queries.items()}

    def has_lost_nothing(bounds: Mapping[PartitionId, tuple[int, int]]) -> bool:
        return not reached or all(end >= reached.get(partition_id, 0) for partition_id, (_, end) in bounds.items())

    try:
        return cluster.repeat_until_expected(
            lambda: cluster.request_with_failover(fetch_bounds, timeout_s), has_lost_nothing
        )
    except KafkaException as error:
        topics = {query.topic for query in queries.values()}
        raise KafkaError(_why_no_offsets(kafka, cluster, topics, error)) from None


def _why_no_offsets(kafka: Kafka, cluster: Cluster, topics: set[str], error: KafkaException) -> str:
    """Return why a request for the offsets of `topics` failed: a missing right or topic, the login, or no answer."""
    address = f"{kafka.bootstrap} (namespace {kafka.namespace!r})" if kafka.namespace else kafka.bootstrap
    error_codes = cluster.topic_errors(topics)
    if missing_rights := [Right.to_read(name) for name, code in error_codes.items() if code == TOPIC_NOT_AUTHORIZED]:
        return missing_rights_message(kafka, missing_rights)
    if absent_topics := [name for name, code in error_codes.items() if code == TOPIC_ABSENT]:
        return missing_topics_message(kafka, absent_topics)
    return cluster.why_login_refused() or (
        f"Kafka at {address} does not answer ({error.args[0].str()}); check that the broker runs, and that "
        "QUORUM_KAFKA_SECURITY matches"
    )


def why_unreachable(kafka: Kafka, topics: Iterable[str] = (BOOKS,)) -> str:
    """Return why topics cannot be used, or an empty string if they answer.

    This tells within seconds what a consumer or a producer would not report for 30 s.
    """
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
        self._running_books = running
        self._next_offsets = offsets
        self._on_stall = on_stall
        self._lags: dict[int, int] | None = None
        """The lag of each assigned partition, in offsets; None while Kafka does not answer."""
        self._lagging_offsets: dict[int, int | None] = {}
        """Next offset of each partition that is behind."""
        self._no_progress_since = 0.0
        """The monotonic time at which `_lagging_offsets` last changed."""
        self._exported_books: dict[int, set[str]] = {}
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
        """Measure the lag of this worker's journal partitions, update its gauges, and report a stall.

        Raises KafkaError.
        """
        next_offsets = self._next_offsets()
        books_by_partition: dict[int, set[str]] = {partition: set() for partition in next_offsets}
        for book in self._running_books():
            partition = partition_of(book.name)
            if partition in books_by_partition:
                books_by_partition[partition].add(book.name)

        # The gauges of a book that has retired or moved to another worker would keep their last values for ever.
        for partition, exported_books in self._exported_books.items():
            if departed_books := exported_books - books_by_partition.get(partition, set()):
                DeskMeter(partition).forget(departed_books)
        self._exported_books = books_by_partition

        # A partition without a running book gets no more records. After a restart its desk receives none, so its offset
        # remains unknown and nothing may wait for it.
        active = [partition for partition in next_offsets if books_by_partition[partition]]
        bounds = bounds_of(self._kafka, [(JOURNAL, partition) for partition in active]) if active else {}

        lags = dict.fromkeys(next_offsets, 0)
        for partition in active:
            start, end = bounds[JOURNAL, partition]
            next_offset = next_offsets[partition]
            lags[partition] = max(0, end - (start if next_offset is None else next_offset))
            DeskMeter(partition).lag(lags[partition])
        self._lags = lags
        self._report_stall(next_offsets, lags)

    def _report_stall(self, next_offsets: Mapping[int, int | None], lags: Mapping[int, int]) -> None:
        """Call `on_stall` if the desk is behind, and none of its lagging partitions has advanced for `STALLED_S`.

        Progress on any of them counts, because one partition may wait long while the desk works off another's backlog.
        """
        lagging_offsets = {
            partition: next_offsets[partition] for partition, lag in lags.items() if lag > CAUGHT_UP_OFFSETS
        }
        now = time.monotonic()
        if not lagging_offsets or lagging_offsets != self._lagging_offsets:
            self._lagging_offsets = lagging_offsets
            self._no_progress_since = now
        elif now - self._no_progress_since > STALLED_S:
            self._lagging_offsets = {}  # so the next report takes another `STALLED_S`
            partitions = ", ".join(map(str, sorted(lagging_offsets)))
            self._on_stall(f"no progress on journal partition {partitions} for {now - self._no_progress_since:.0f} s")

    def reason(self) -> str:
        """Return why the desks are not ready; empty if they have caught up with all partitions."""
        if self._lags is None:
            return "the journal's end offsets are unknown"
        if not self._lags:
            return "no journal partition is assigned"
        large_lags = {partition: lag for partition, lag in self._lags.items() if lag > CAUGHT_UP_OFFSETS}
        return "; ".join(
            f"journal partition {partition} is {lag:,} offsets behind" for partition, lag in sorted(large_lags.items())
        )
