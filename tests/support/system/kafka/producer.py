"""The `Producer` and the `AdminClient` of confluent-kafka, as far as the roles use them."""

from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple
from zlib import crc32

from confluent_kafka import IsolationLevel, KafkaError, KafkaException, Message, TopicCollection, TopicPartition
from confluent_kafka.admin import OffsetSpec

from quorum.schemas.base import NS_PER_MS
from tests.support.system.kafka.broker import Broker, Fields, Partition
from tests.support.system.kernel import Task
from tests.support.system.threads import Future

Report = Callable[[KafkaError | None, Message], None]


class _Record(NamedTuple):
    fields: Fields
    report: Report | None
    expires_at: int


class Producer:
    """An idempotent producer. Each partition gets its records in order, but independently of the others."""

    def __init__(self, broker: Broker, config: Mapping[str, Any]) -> None:
        self._broker = broker
        self._kernel = broker.kernel
        self._process = broker.kernel.task.process
        self._id: str = config.get("transactional.id", "")
        self._transaction_s: float = config.get("transaction.timeout.ms", 60_000) / 1e3
        self._timeout_s = self._transaction_s if self._id else config.get("message.timeout.ms", 300_000) / 1e3
        self._epoch = self._unreported = 0
        self._unsent: dict[Partition, list[_Record]] = {}
        self._reports: deque[tuple[Report | None, KafkaError | None, Message]] = deque()
        self._failure: KafkaError | None = None
        """Why the transaction cannot be committed."""
        self._topic = ""
        self._waiter: Task | None = None

    def __len__(self) -> int:
        return self._unreported

    def produce(
        self,
        topic: str,
        value: bytes | None = None,
        key: bytes | None = None,
        partition: int = -1,
        *,
        on_delivery: Report | None = None,
        timestamp: int = 0,
        headers: list[tuple[str, Any]] | None = None,
    ) -> None:
        kernel = self._kernel
        partitions = self._broker.topics[topic]
        kernel.point(f"produce {topic}")
        self._raise_failure()
        self._topic = topic
        target = partitions[partition if partition >= 0 else crc32(key or b"") % len(partitions)]
        encoded = [(name, text.encode() if isinstance(text, str) else text) for name, text in headers or ()]
        fields = key, value, encoded or None, timestamp or (kernel.now + self._process.skew) // NS_PER_MS
        if target not in self._unsent:
            self._unsent[target] = []
            kernel.at(self._broker.hop(), self._arrive, target)
        self._unsent[target].append(_Record(fields, on_delivery, kernel.after(self._timeout_s)))
        self._unreported += 1

    def poll(self, timeout: float = 0.0) -> None:
        if timeout:
            self._waiter = self._kernel.task
            self._kernel.wait(self._reports.__len__, timeout)
            self._waiter = None
        while self._reports:
            report, error, message = self._reports.popleft()
            self._unreported -= 1
            if report is not None:
                report(error, message)

    def flush(self, timeout: float) -> int:
        self._waiter = self._kernel.task
        self._kernel.wait(lambda: len(self._reports) == self._unreported, timeout)
        self._waiter = None
        self.poll()
        return self._unreported

    def init_transactions(self, timeout: float) -> None:
        name = f"fence {self._id.partition('-')[0]}"
        self._kernel.point(name)
        self._epoch = self._broker.request(name, partial(self._broker.fence, self._id), timeout)

    def begin_transaction(self) -> None:
        self._raise_failure()

    def commit_transaction(self, timeout: float) -> None:
        if self.flush(timeout):
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, retriable=True))
        self._raise_failure()
        name = f"commit {self._topic}"
        self._kernel.point(name)
        if not self._broker.request(name, partial(self._broker.commit, self._id, self._epoch), timeout):
            self._fenced()
            self._raise_failure()

    def abort_transaction(self, timeout: float) -> None:
        name = f"abort {self._topic}"
        self._kernel.point(name)
        abort = partial(self._broker.commit, self._id, self._epoch, is_aborted=True)
        if not self._broker.request(name, abort, timeout):
            self._fenced()
            self._raise_failure()

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise KafkaException(self._failure)

    def _fenced(self) -> KafkaError:
        self._kernel.note("kafka", f"fences {self._id} of {self._process.name}", "zombie writer fenced")
        self._failure = KafkaError(KafkaError._FENCED, "this producer has been fenced", fatal=True)
        return self._failure

    # In the background

    def _arrive(self, partition: Partition) -> None:
        """Append a partition's unsent records, or try again later."""
        broker = self._broker
        kernel = self._kernel
        records = self._unsent.pop(partition)
        blocked = max(broker.blocked_until(self._process), partition.leaderless_until)
        if self._process.is_dead and (blocked > kernel.now or kernel.random() < 0.5):
            kernel.counts["records died with their producer"] += 1
        elif blocked > kernel.now:
            self._fail([each for each in records if each.expires_at <= kernel.now], KafkaError._MSG_TIMED_OUT)
            if left := [each for each in records if each.expires_at > kernel.now]:
                self._unsent[partition] = left
                kernel.at(min(blocked + broker.hop() - kernel.now, left[0].expires_at), self._arrive, partition)
        elif self._id and broker.is_fenced(self._id, self._epoch):
            self._fail(records, self._fenced().code())
        else:
            transaction = broker.transaction(self._id, self._transaction_s) if self._id else None
            written = [(each, partition.append(each.fields, transaction, kernel.now)) for each in records]
            kernel.on_point(self._process, f"append {partition.topic} done")
            kernel.at(broker.hop(), self._acknowledge, written)

    def _acknowledge(self, written: list[tuple[_Record, Message]]) -> None:
        kernel = self._kernel
        expires_at = written[0][0].expires_at
        blocked = self._broker.blocked_until(self._process)
        if blocked <= kernel.now:
            self._report([(record.report, None, message) for record, message in written])
        elif expires_at > kernel.now:
            kernel.at(min(blocked, expires_at), self._acknowledge, written)
        else:
            kernel.counts["acknowledgement lost"] += 1
            self._fail([record for record, _ in written], KafkaError._MSG_TIMED_OUT)

    def _fail(self, records: list[_Record], code: int) -> None:
        if records and self._id and self._failure is None:
            self._failure = KafkaError(code, txn_requires_abort=True)
        self._report([(record.report, KafkaError(code), Message(error=KafkaError(code))) for record in records])

    def _report(self, reports: list[tuple[Report | None, KafkaError | None, Message]]) -> None:
        self._reports += reports
        if self._waiter is not None:
            self._waiter.wake()


class AdminClient:
    def __init__(self, broker: Broker, _config: Mapping[str, Any]) -> None:
        self._broker = broker

    def list_offsets(
        self, specs: Mapping[TopicPartition, Any], *, isolation_level: IsolationLevel, request_timeout: float
    ) -> dict[TopicPartition, SimpleNamespace]:
        """Answer every request but that for the end with the first offset, also one for a time."""
        broker = self._broker
        is_committed = isolation_level == IsolationLevel.READ_COMMITTED
        latest = type(OffsetSpec.latest())  # type: ignore[no-untyped-call]

        def find() -> dict[TopicPartition, int]:
            logs = {at: broker.topics[at.topic][at.partition] for at in specs}
            return {
                at: logs[at].end(is_committed=is_committed) if type(spec) is latest else logs[at].start
                for at, spec in specs.items()
            }

        found = Future(broker.kernel).resolve(broker.request, "list offsets", find, request_timeout)
        return {at: SimpleNamespace(result=lambda at=at: SimpleNamespace(offset=found.result()[at])) for at in specs}

    def list_topics(self, timeout: float) -> SimpleNamespace:
        topics = {name: SimpleNamespace(partitions=partitions) for name, partitions in self._broker.topics.items()}
        found = SimpleNamespace(cluster_id="simulated", topics=topics, brokers=[1])
        return self._broker.request("metadata", lambda: found, timeout)

    def describe_topics(self, topics: TopicCollection, request_timeout: float) -> dict[str, Future]:
        """Answer at once, and without errors: the cluster has no access control."""

        def describe(name: str) -> SimpleNamespace:
            return SimpleNamespace(topic_id=name, partitions=list(self._broker.topics[name]))

        return {name: Future(self._broker.kernel).resolve(describe, name) for name in topics.topic_names}

    def poll(self, timeout: float) -> None:
        """Report no connection errors."""
