"""A Kafka cluster in memory: partitions, transactions, and the network that leads to it.

It never loses what it has acknowledged, as with three replicas and `acks=all`. It neither compacts nor expires records.
But it can lose a transaction's marker, as Apache Kafka does if the partition has no leader at that moment.
"""

from collections.abc import Callable, Iterator
from typing import Any, Protocol

from confluent_kafka import TIMESTAMP_CREATE_TIME, KafkaError, KafkaException, Message

from quorum.schemas.base import NS_PER_S
from quorum.schemas.topics import TOPICS
from tests.support.system.kafka.groups import Group, PartitionId
from tests.support.system.kernel import Kernel, Process

Fields = tuple[bytes | None, bytes | None, list[tuple[str, Any]] | None, int]
"""Key, value, headers and timestamp in ms."""
EXPIRY_S = 10
"""Interval at which the coordinator aborts transactions that have timed out, as in Apache Kafka."""


class Reader(Protocol):
    def notify(self) -> None:
        """Note that the partition has more to read."""


class Transaction:
    def __init__(self, name: str, expires_at: int) -> None:
        self.name = name
        self.expires_at = expires_at
        self.unmarked: dict[Partition, None] = {}
        """Its partitions that have no marker yet."""
        self.is_ended = self.is_aborted = False


class Partition:
    """A log. A transaction's marker takes an offset and has no message."""

    def __init__(self, topic: str, number: int) -> None:
        self.topic = topic
        self.number = number
        self.messages: list[Message | None] = []
        self.written_at: list[int] = []
        self.readers: dict[Reader, None] = {}
        self.leaderless_until = self.start = 0
        self.markers_to_lose = 0
        """How many of the next markers are never written, which leaves their transactions hanging."""
        self._transactions: list[Transaction | None] = []
        self._open: dict[Transaction, int] = {}

    def end(self, *, is_committed: bool = True) -> int:
        """Return the last stable offset, at which the oldest open transaction begins, or else the log's end."""
        return next(iter(self._open.values())) if is_committed and self._open else len(self.messages)

    def read(self, start: int, end: int, *, is_committed: bool = True) -> list[Message]:
        return [
            message
            for message, transaction in zip(self.messages[start:end], self._transactions[start:end], strict=True)
            if message is not None and not (is_committed and transaction is not None and transaction.is_aborted)
        ]

    def append(self, fields: Fields, transaction: Transaction | None, now: int) -> Message:
        key, value, headers, at_ms = fields
        offset = len(self.messages)
        message = Message(self.topic, self.number, offset, key, value, headers, None, (TIMESTAMP_CREATE_TIME, at_ms))
        if transaction is not None:
            self._open.setdefault(transaction, offset)
            transaction.unmarked[self] = None
        self._add(message, transaction, now)
        return message

    def delete_records(self) -> None:
        """Delete all records. A consumer that is behind gets no error, unlike Kafka's."""
        self.start = len(self.messages)
        self.messages = [None] * self.start

    def mark(self, transaction: Transaction, now: int) -> None:
        """Write the marker of a transaction that the coordinator has ended, unless it is lost."""
        if self not in transaction.unmarked:
            return
        del transaction.unmarked[self]
        if self.markers_to_lose:
            self.markers_to_lose -= 1
        else:
            self._end(transaction.name, now, is_aborted=transaction.is_aborted)

    def hanging(self) -> list[Transaction]:
        """Return the open transactions for which no marker will come."""
        return [transaction for transaction in self._open if self not in transaction.unmarked]

    def abort_hanging(self, now: int) -> None:
        """Abort the hanging transactions, as an administrator does with kafka-transactions.sh."""
        for transaction in self.hanging():
            self._end(transaction.name, now, is_aborted=True)

    def _end(self, name: str, now: int, *, is_aborted: bool) -> None:
        """Write a marker. It names only the producer, so it also decides that producer's hanging transactions."""
        for transaction in [each for each in self._open if each.name == name]:
            del self._open[transaction]
            transaction.is_aborted = is_aborted
        self._add(None, None, now)

    def _add(self, message: Message | None, transaction: Transaction | None, now: int) -> None:
        self.messages.append(message)
        self._transactions.append(transaction)
        self.written_at.append(now)
        for reader in self.readers:
            reader.notify()


class Broker:
    """The cluster, with every topic of the topic table."""

    def __init__(self, kernel: Kernel, latency_s: float = 0.001) -> None:
        self.kernel = kernel
        self._latency_ns = latency_s * NS_PER_S
        self.topics = {topic.name: [Partition(topic.name, n) for n in range(topic.partitions)] for topic in TOPICS}
        self.down_until = 0
        self._groups: dict[str, Group] = {}
        self._epochs: dict[str, int] = {}
        self._newest: dict[str, Transaction] = {}
        kernel.at(kernel.after(1), self._sweep, 1)

    def __iter__(self) -> Iterator[Partition]:
        return (partition for partitions in self.topics.values() for partition in partitions)

    def partition(self, place: PartitionId) -> Partition:
        return self.topics[place[0]][place[1]]

    def group(self, name: str) -> Group:
        if name not in self._groups:
            self._groups[name] = Group(self.kernel, name)
        return self._groups[name]

    def evict(self, process: Process) -> None:
        """Drop a process from all its groups."""
        for group in self._groups.values():
            for member in [each for each in group.members if each.process is process]:
                group.leave(member)

    # The network

    def hop(self) -> int:
        """Return when a packet that is sent now arrives. One in thirty takes up to fifty times longer."""
        draw = self.kernel.random()
        return self.kernel.now + int(self._latency_ns * (0.5 + (draw * 1_500 if draw < 1 / 30 else draw)))

    def blocked_until(self, process: Process) -> int:
        """Return the time until which a process and the cluster cannot talk; it may be in the past."""
        return max(self.down_until, process.cut_until, process.paused_until)

    def request[T](self, name: str, action: Callable[[], T], timeout_s: float) -> T:
        """Run `action` at the broker, and return its result. After a timeout it may have run or not."""
        kernel = self.kernel
        task = self.kernel.task
        process = self.kernel.alive()
        until = kernel.after(timeout_s)
        results: list[T] = []
        answered: list[None] = []

        def travel(_: None) -> None:
            if (blocked := self.blocked_until(process)) > kernel.now:
                if blocked < until and not process.is_dead:
                    kernel.at(blocked, lambda _: kernel.at(self.hop(), travel))
            elif results:
                answered.append(None)
                task.resume(task.ticket)
            else:
                results.append(action())
                kernel.on_point(process, f"{name} done")
                kernel.at(self.hop(), travel)

        kernel.at(self.hop(), travel)
        if not kernel.wait(answered.__len__, timeout_s):
            kernel.note(process.name, f"{name} timed out", "request timed out after it took effect" * bool(results))
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, retriable=True))
        return results[0]

    # Transactions

    def fence(self, name: str) -> int:
        """Abort the open transaction of a transactional id, and return the id's next epoch."""
        newest = self._newest.pop(name, None)
        if newest is not None:
            if not newest.is_ended:
                newest.is_ended = newest.is_aborted = True
                self.kernel.note("kafka", f"aborts the open transaction of {name}", "transaction aborted")
            self._mark_all(newest)
        self._epochs[name] = self._epochs.get(name, 0) + 1
        return self._epochs[name]

    def is_fenced(self, name: str, epoch: int) -> bool:
        return self._epochs[name] != epoch

    def transaction(self, name: str, timeout_s: float) -> Transaction:
        """Return the open transaction of an id. A new one begins only after the last one's markers."""
        newest = self._newest.get(name)
        if newest is None or newest.is_ended:
            if newest is not None:
                self._mark_all(newest)
            newest = self._newest[name] = Transaction(name, self.kernel.after(timeout_s))
        return newest

    def commit(self, name: str, epoch: int, *, is_aborted: bool = False) -> bool:
        """Commit or abort, unless the producer is fenced. Readers see the records once the markers have followed."""
        if self.is_fenced(name, epoch):
            return False
        if (transaction := self._newest.get(name)) is not None and not transaction.is_ended:
            transaction.is_ended = True
            transaction.is_aborted = is_aborted
            for partition in transaction.unmarked:
                self.kernel.at(max(self.hop(), partition.leaderless_until), self._mark, (partition, transaction))
        return True

    def _mark(self, marker: tuple[Partition, Transaction]) -> None:
        marker[0].mark(marker[1], self.kernel.now)

    def _mark_all(self, transaction: Transaction) -> None:
        for partition in list(transaction.unmarked):
            partition.mark(transaction, self.kernel.now)

    def _sweep(self, second: int) -> None:
        now = self.kernel.now
        self.kernel.at(now + NS_PER_S, self._sweep, second + 1)
        for group in self._groups.values():
            group.check_sessions(is_down=now < self.down_until)
        if second % EXPIRY_S == 0 and now >= self.down_until:
            for name in [name for name, each in self._newest.items() if not each.is_ended and each.expires_at < now]:
                self.kernel.counts["transaction timed out"] += 1
                self.fence(name)
