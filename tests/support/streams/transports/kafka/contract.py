"""What the roles rely on in Kafka and its client. Apache Kafka and the simulation's cluster both pass `CHECKS`.

See tests/integration/test_kafka_contract.py and tests/system/test_kafka.py.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import pytest
from confluent_kafka import KafkaError, KafkaException, Message, TopicPartition

from quorum.schemas.topics import ORDERS, PARTITIONS
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import bounds, offset_at, read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.transactions import open_transactions
from tests.support.patience import PATIENCE_S

POLL_S = 0.05
ALL = set(range(PARTITIONS))


@dataclass
class Cluster:
    """A cluster whose topics are empty, and the classes of its clients."""

    kafka: Kafka
    consumer: Callable[[dict[str, Any]], Any]
    producer: Callable[[dict[str, Any]], Any]
    sleep: Callable[[float], object]

    @property
    def topic(self) -> str:
        return self.kafka.name(ORDERS)

    def until(self, is_done: Callable[[], object]) -> None:
        for _ in range(int(PATIENCE_S / POLL_S)):
            if is_done():
                return
            self.sleep(POLL_S)
        pytest.fail(f"not within {PATIENCE_S:g} s")

    def send(self, *values: bytes, producer: Any = None, **fields: Any) -> None:
        producer = self.producer(self.kafka.producer()) if producer is None else producer
        for value in values:
            producer.produce(self.topic, value, partition=0, **fields)
        assert producer.flush(PATIENCE_S) == 0

    def begin(self, *values: bytes, producer: Any = None) -> Any:
        """Return a producer whose open transaction has these records."""
        producer = open_transactions(self.kafka, "writer") if producer is None else producer
        producer.begin_transaction()
        self.send(*values, producer=producer)
        return producer

    def committed(self, end: int) -> list[tuple[int | None, bytes | None]]:
        """Wait until the last stable offset is `end`, and return the committed records with their offsets."""
        self.until(lambda: bounds(self.kafka, ORDERS, 0) == (0, end))
        return [(message.offset(), message.value()) for message in read_partition(self.kafka, ORDERS, 0, 0)]

    @contextmanager
    def reader(self, **settings: Any) -> Iterator[Any]:
        config = self.kafka.consumer("reader") | {name.replace("_", "."): value for name, value in settings.items()}
        with closing(self.consumer(config)) as consumer:
            consumer.assign([TopicPartition(self.topic, 0, 0)])
            yield consumer


@dataclass
class Member:
    """A member of a consumer group, with what its polls have brought."""

    cluster: Cluster
    name: str = ""
    owned: set[int] = field(default_factory=set)
    messages: list[Message] = field(default_factory=list)

    def __post_init__(self) -> None:
        quick = {"heartbeat.interval.ms": 200, "session.timeout.ms": 6_000}
        self.consumer = self.cluster.consumer(self.cluster.kafka.member("group", self.name, "earliest") | quick)
        self.consumer.subscribe([self.cluster.topic], on_assign=self._gain, on_revoke=self._lose, on_lost=self._lose)

    def _gain(self, _: object, places: list[TopicPartition]) -> None:
        self.owned |= {place.partition for place in places}

    def _lose(self, _: object, places: list[TopicPartition]) -> None:
        self.owned -= {place.partition for place in places}

    def poll(self) -> Member:
        if (message := self.consumer.poll(0)) is not None:
            self.messages.append(message)
        return self

    def close(self) -> None:
        self.consumer.close()


def records_arrive_in_order_and_unchanged(cluster: Cluster) -> None:
    offsets: list[int | None] = []
    fields = {"key": b"k", "headers": [("type", "text"), ("empty", None)], "timestamp": 4_000_000}
    cluster.send(b"a", b"b", on_delivery=lambda _, message: offsets.append(message.offset()), **fields)
    first, second = read_partition(cluster.kafka, ORDERS, 0, 0)
    assert offsets == [first.offset(), second.offset()] == [0, 1]
    assert (first.key(), first.value(), second.value(), first.timestamp()) == (b"k", b"a", b"b", (1, 4_000_000))
    assert first.headers() == [("type", b"text"), ("empty", None)]


def an_open_transaction_hides_itself_and_all_that_follows(cluster: Cluster) -> None:
    cluster.send(b"before")
    producer = cluster.begin(b"inside")
    cluster.send(b"after")
    assert cluster.committed(1) == [(0, b"before")]
    assert bounds_of(cluster.kafka, [(ORDERS, 0)]) == {(ORDERS, 0): (0, 1)}
    with cluster.reader(isolation_level="read_uncommitted") as reader:
        assert reader.get_watermark_offsets(TopicPartition(cluster.topic, 0), PATIENCE_S) == (0, 3)
        assert [message.value() for message in reader.consume(3, PATIENCE_S)] == [b"before", b"inside", b"after"]
    producer.commit_transaction(PATIENCE_S)
    assert cluster.committed(4) == [(0, b"before"), (1, b"inside"), (2, b"after")]


def the_end_of_a_partition_lies_after_its_last_marker(cluster: Cluster) -> None:
    cluster.begin(b"a").commit_transaction(PATIENCE_S)
    cluster.committed(2)
    with cluster.reader(enable_partition_eof=True) as reader:
        record, end = reader.consume(2, PATIENCE_S)
    assert (record.offset(), end.error().code(), end.offset()) == (0, KafkaError._PARTITION_EOF, 2)


def a_successor_aborts_the_open_transaction_and_fences_its_writer(cluster: Cluster) -> None:
    zombie = cluster.begin(b"zombie")
    cluster.begin(b"successor").commit_transaction(PATIENCE_S)
    with pytest.raises(KafkaException) as raised:
        zombie.commit_transaction(PATIENCE_S)
    assert (raised.value.args[0].code(), raised.value.args[0].fatal()) == (KafkaError._FENCED, True)
    assert cluster.committed(4) == [(2, b"successor")]


def a_fenced_writer_adds_nothing(cluster: Cluster) -> None:
    zombie = open_transactions(cluster.kafka, "writer")
    open_transactions(cluster.kafka, "writer")
    with pytest.raises((KafkaException, SystemError)):  # the client wraps its error if a log callback follows
        cluster.begin(b"zombie", producer=zombie).commit_transaction(PATIENCE_S)
    assert cluster.committed(0) == []


def a_transaction_that_times_out_is_aborted(cluster: Cluster) -> None:
    slow = cluster.producer(
        cluster.kafka.producer(transactional_id=cluster.topic)
        | {"transaction.timeout.ms": 5_000, "socket.timeout.ms": 4_900}
    )
    slow.init_transactions(PATIENCE_S)
    cluster.begin(b"slow", producer=slow)
    assert cluster.committed(2) == []
    with pytest.raises(KafkaException):
        slow.commit_transaction(PATIENCE_S)


def a_paused_partition_resumes_where_it_was_and_a_seek_goes_back(cluster: Cluster) -> None:
    cluster.send(b"a", b"b", b"c")
    place = TopicPartition(cluster.topic, 0)
    with cluster.reader() as reader:
        assert reader.poll(PATIENCE_S).value() == b"a"
        reader.pause([place])
        assert reader.poll(0.2) is None
        reader.resume([place])
        assert reader.poll(PATIENCE_S).value() == b"b"
        reader.seek(TopicPartition(cluster.topic, 0, 0))
        assert [message.value() for message in reader.consume(3, PATIENCE_S)] == [b"a", b"b", b"c"]


def a_time_leads_to_the_first_record_that_is_not_older(cluster: Cluster) -> None:
    for at_ms in (1_000, 3_000, 2_000):
        cluster.send(b"a", timestamp=at_ms)
    assert [offset_at(cluster.kafka, ORDERS, 0, at_ms) for at_ms in (1, 2_000, 3_001)] == [0, 1, 3]


def members_share_the_partitions_and_never_own_the_same(cluster: Cluster) -> None:
    with closing(Member(cluster)) as first:
        cluster.until(lambda: first.poll().owned == ALL)
        with closing(Member(cluster)) as second:

            def is_balanced() -> bool:
                assert first.poll().owned.isdisjoint(second.poll().owned)
                return len(first.owned) == len(second.owned) == PARTITIONS // 2

            cluster.until(is_balanced)
        assert not second.owned
        cluster.until(lambda: first.poll().owned == ALL)


def the_next_owner_gets_again_what_was_not_committed(cluster: Cluster) -> None:
    cluster.send(b"a", b"b")
    with closing(Member(cluster)) as first:
        cluster.until(lambda: len(first.poll().messages) == 2)
        first.consumer.commit(offsets=[TopicPartition(cluster.topic, 0, 1)])
        first.consumer.poll(0.5)
    with closing(Member(cluster)) as second:
        cluster.until(lambda: second.poll().messages)
    assert second.messages[0].value() == b"b"


def a_static_member_replaces_its_predecessor(cluster: Cluster) -> None:
    with ExitStack() as stack:
        old = Member(cluster, "worker")
        stack.enter_context(suppress(KafkaException))  # closing a fenced consumer may raise its error again
        stack.callback(old.close)
        cluster.until(lambda: old.poll().owned == ALL)
        new = stack.enter_context(closing(Member(cluster, "worker")))
        cluster.until(lambda: new.poll().owned == ALL)
        cluster.until(lambda: old.poll().messages)
        assert [error.code() for each in old.messages[:1] if (error := each.error())] == [KafkaError._FATAL]


def the_partitions_of_a_silent_member_move_when_its_session_ends(cluster: Cluster) -> None:
    with closing(Member(cluster, "silent")) as silent:  # a static member does not tell the group that it closes
        cluster.until(lambda: silent.poll().owned == ALL)
    with closing(Member(cluster, "other")) as other:
        cluster.until(lambda: other.poll().owned == ALL)


CHECKS: tuple[Callable[[Cluster], None], ...] = (
    records_arrive_in_order_and_unchanged,
    an_open_transaction_hides_itself_and_all_that_follows,
    the_end_of_a_partition_lies_after_its_last_marker,
    a_successor_aborts_the_open_transaction_and_fences_its_writer,
    a_fenced_writer_adds_nothing,
    a_transaction_that_times_out_is_aborted,
    a_paused_partition_resumes_where_it_was_and_a_seek_goes_back,
    a_time_leads_to_the_first_record_that_is_not_older,
    members_share_the_partitions_and_never_own_the_same,
    the_next_owner_gets_again_what_was_not_committed,
    a_static_member_replaces_its_predecessor,
    the_partitions_of_a_silent_member_move_when_its_session_ends,
)
