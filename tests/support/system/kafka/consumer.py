"""The `Consumer` of confluent-kafka, as far as the roles use it.

It fetches in the background, each partition at its own pace. So a consumer that is cut off or has lost its partitions
still returns what it had fetched.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any, cast

from confluent_kafka import KafkaError, KafkaException, Message, TopicPartition

from quorum.schemas.base import NS_PER_S
from tests.support.system.kafka.broker import Broker, Partition
from tests.support.system.kafka.groups import Member, PartitionId
from tests.support.system.kernel import FOREVER_S, Task

Callback = Callable[[Any, list[TopicPartition]], None]
LAGGING = 0.2
"""Probability that a fetch leaves a partition to the next one."""
FETCH_SIZES = (1, 8, 64, 4_096)
"""Numbers of offsets that one fetch may cover."""
LEAVE_S = 5.0


class _Cursor:
    """An assigned partition."""

    __slots__ = ("consumer", "ended_at", "offset", "partition")

    def __init__(self, consumer: Consumer, partition: Partition, offset: int) -> None:
        self.consumer = consumer
        self.partition = partition
        self.offset = offset
        self.ended_at = -1
        """Offset at which the end of the partition was last reported."""

    def notify(self) -> None:
        self.consumer._fetch_soon(self)


class Consumer:
    def __init__(self, broker: Broker, config: Mapping[str, Any]) -> None:
        self._broker = broker
        self._kernel = broker.kernel
        self._process = broker.kernel.task.process
        self._config = config
        self._is_committed = config["isolation.level"] == "read_committed"
        self._cursors: dict[PartitionId, _Cursor] = {}
        self._due: dict[_Cursor, None] = {}
        self._queue: deque[Message] = deque()
        self._is_fetching = self._is_notified = self._has_news = self._has_assigned = False
        self._waiter: Task | None = None
        self._member: Member | None = None
        self._owned: list[PartitionId] = []

    # Reading

    def poll(self, timeout: float) -> Message | None:
        self._wait(1, timeout)
        return self._queue.popleft() if self._queue else None

    def consume(self, count: int, timeout: float) -> list[Message]:
        """Return `count` messages, or those that have arrived when the timeout ends."""
        if timeout:
            self._wait(count, timeout)
        return [self._queue.popleft() for _ in range(min(count, len(self._queue)))]

    def _wait(self, count: int, timeout_s: float) -> None:
        kernel = self._kernel
        queue = self._queue
        if len(queue) < count:
            task = self._waiter = kernel.task
            task.is_stirred |= bool(queue)
            kernel.poll(lambda: len(queue) >= count or self._has_news, timeout_s)
            self._waiter = None
            if queue:
                kernel.point(f"read {queue[0].topic()}")
        if self._has_news:
            self._rebalance()

    def _fetch_soon(self, cursor: _Cursor) -> None:
        self._due[cursor] = None
        if not self._is_fetching:
            self._is_fetching = True
            self._kernel.at(self._broker.hop(), self._fetch)

    def _fetch(self, _: None) -> None:
        kernel = self._kernel
        queued = len(self._queue)
        if self._process.is_dead:
            self._unassign(list(self._cursors))
            return
        if (blocked := self._broker.blocked_until(self._process)) > kernel.now:
            kernel.at(blocked + self._broker.hop() - kernel.now, self._fetch)
            return
        due = self._due
        self._due = {}
        self._is_fetching = False
        for cursor in due:
            partition = cursor.partition
            if cursor not in partition.readers:
                continue
            if partition.leaderless_until > kernel.now:
                kernel.at(partition.leaderless_until, self._fetch_soon, cursor)
            elif len(due) > 1 and partition.messages and kernel.random() < LAGGING:
                self._fetch_soon(cursor)
            else:
                self._read(cursor)
        if len(self._queue) > queued and self._waiter is not None:
            self._waiter.stir()

    def _read(self, cursor: _Cursor) -> None:
        partition = cursor.partition
        end = partition.end(is_committed=self._is_committed)
        if end > cursor.offset:
            stop = min(end, cursor.offset + self._kernel.rng.choice(FETCH_SIZES))
            self._queue += partition.read(cursor.offset, stop, is_committed=self._is_committed)
            cursor.offset = stop
            if stop < end:
                self._fetch_soon(cursor)
        if cursor.ended_at != end == cursor.offset and self._config.get("enable.partition.eof"):
            cursor.ended_at = end
            self._queue.append(Message(partition.topic, partition.number, end, error=_END))

    # Positions

    def assign(self, places: Iterable[TopicPartition]) -> None:
        self._unassign(list(self._cursors))
        self.incremental_assign(places)

    def incremental_assign(self, places: Iterable[TopicPartition]) -> None:
        self._has_assigned = True
        for at in places:
            place = (at.topic, at.partition)
            offset = at.offset
            partition = self._broker.partition(place)
            if offset < 0:
                reset = partition.end() if self._config["auto.offset.reset"] == "latest" else 0
                offset = self._broker.group(self._config["group.id"]).offsets.get(place, reset)
            if offset > partition.end(is_committed=False) and self._config["auto.offset.reset"] == "earliest":
                offset = 0  # as after a restore to an earlier point
            cursor = self._cursors[place] = _Cursor(self, partition, offset)
            partition.readers[cursor] = None
            self._fetch_soon(cursor)

    def incremental_unassign(self, places: Iterable[TopicPartition]) -> None:
        self._unassign([(at.topic, at.partition) for at in places])

    def _unassign(self, places: Iterable[PartitionId]) -> None:
        for place in places:
            if (cursor := self._cursors.pop(place, None)) is not None:
                cursor.partition.readers.pop(cursor, None)
                self._purge(cursor)

    def seek(self, at: TopicPartition) -> None:
        cursor = self._cursors[at.topic, at.partition]
        self._purge(cursor)
        cursor.offset = at.offset
        self._fetch_soon(cursor)

    def pause(self, places: Iterable[TopicPartition]) -> None:
        for cursor in (self._cursors[at.topic, at.partition] for at in places):
            cursor.partition.readers.pop(cursor, None)
            self._purge(cursor)

    def resume(self, places: Iterable[TopicPartition]) -> None:
        for cursor in (self._cursors[at.topic, at.partition] for at in places):
            cursor.partition.readers[cursor] = None
            self._fetch_soon(cursor)

    def _purge(self, cursor: _Cursor) -> None:
        """Drop what was fetched of a partition and not returned."""
        place = (cursor.partition.topic, cursor.partition.number)
        cursor.ended_at = -1
        for _ in range(len(self._queue)):
            message = self._queue.popleft()
            if (message.topic(), message.partition()) == place:
                cursor.offset = min(cursor.offset, cast("int", message.offset()))
            else:
                self._queue.append(message)

    def list_topics(self, timeout: float) -> SimpleNamespace:
        return self._broker.request("metadata", lambda: SimpleNamespace(brokers=[1]), timeout)

    def get_watermark_offsets(
        self, at: TopicPartition, timeout: float = FOREVER_S, *, cached: bool = False
    ) -> tuple[int, int]:
        partition = self._broker.topics[at.topic][at.partition]
        if cached:
            return 0, len(partition.messages)
        return 0, self._broker.request("list offsets", partial(partition.end, is_committed=self._is_committed), timeout)

    def offsets_for_times(self, places: list[TopicPartition], timeout: float) -> list[TopicPartition]:
        def find(at: TopicPartition) -> TopicPartition:
            partition = self._broker.topics[at.topic][at.partition]
            messages = partition.read(0, partition.end(is_committed=self._is_committed), is_committed=False)
            offsets = (cast("int", each.offset()) for each in messages if each.timestamp()[1] >= at.offset)
            return TopicPartition(at.topic, at.partition, next(offsets, -1))

        return self._broker.request("list offsets", lambda: [find(at) for at in places], timeout)

    # The group

    def subscribe(self, topics: list[str], *, on_assign: Callback, on_revoke: Callback, on_lost: Callback) -> None:
        self._on_assign = on_assign
        self._on_revoke = on_revoke
        self._on_lost = on_lost
        self._group = self._broker.group(self._config["group.id"])
        places = [(topic, partition.number) for topic in topics for partition in self._broker.topics[topic]]
        instance = self._config.get("group.instance.id", "")
        session_s = self._config["session.timeout.ms"] / 1e3
        self._member = Member(self._process, instance, session_s, places, self._notify)
        self._notify()

    def commit(self, *, offsets: list[TopicPartition]) -> None:
        """Commit in the background. A commit that fails is not reported."""
        positions = {(at.topic, at.partition): at.offset for at in offsets}
        if self._broker.blocked_until(self._kernel.alive()) <= self._kernel.now:
            self._kernel.at(self._broker.hop(), partial(self._group.commit, cast("Member", self._member)), positions)
        self._kernel.point(f"commit offsets of {self._group.name}")

    def committed(self, places: list[TopicPartition], timeout: float) -> list[TopicPartition]:
        """Return the group's offsets, without their metadata."""
        offsets = self._broker.group(self._config["group.id"]).offsets

        def find() -> list[TopicPartition]:
            return [TopicPartition(at.topic, at.partition, offsets.get((at.topic, at.partition), -1)) for at in places]

        return self._broker.request("fetch offsets", find, timeout)

    def close(self) -> None:
        """Close. Outside a group this never blocks, because a generator may call it when it is freed."""
        member = self._member
        try:
            if member is not None and not self._process.is_dead:
                self._give_up(self._owned, self._on_revoke if member in self._group.members else self._on_lost)
                if not member.instance:
                    with suppress(KafkaException):
                        self._broker.request("leave", partial(self._group.leave, member), LEAVE_S)
        finally:
            self._queue.clear()
            self._unassign(list(self._cursors))
            if member is not None:
                member.is_closed = True

    def _notify(self) -> None:
        if not self._is_notified:
            self._is_notified = True
            interval_s = self._config["heartbeat.interval.ms"] / 1e3 if self._owned else 0.3
            self._kernel.at(self._kernel.after(self._kernel.random() * interval_s), self._heartbeat)

    def _heartbeat(self, _: None) -> None:
        """Join the group if necessary, and let the next poll act on what has changed."""
        member = cast("Member", self._member)
        now = self._kernel.now
        if member.is_closed or self._process.is_dead:
            return
        is_out = member not in self._group.members
        is_blocked = self._broker.blocked_until(self._process) > now and not (is_out and self._owned)
        if is_blocked or self._process.unaware_until > now:
            self._kernel.at(now + NS_PER_S // 2, self._heartbeat)
            return
        self._is_notified = False
        if is_out and not self._owned and not member.is_replaced:
            member.target = {}
            self._group.join(member)
            return
        self._has_news = True
        if self._waiter is not None:
            self._waiter.wake()

    def _rebalance(self) -> None:
        member = cast("Member", self._member)
        group = self._group
        self._has_news = False
        if member.is_replaced:
            self._queue.appendleft(Message(error=KafkaError(KafkaError._FATAL, "static member fenced by another")))
        elif member not in group.members:
            self._give_up(self._owned, self._on_lost)
            self._notify()
        elif revoked := [place for place in self._owned if place not in member.target]:
            self._kernel.counts["partitions handed over"] += 1
            self._give_up(revoked, self._on_revoke)
            group.release(member, revoked)
        elif taken := sorted(group.take(member)):
            self._kernel.note(self._process.name, f"gets {len(taken)} partitions of group {group.name}")
            self._owned = self._owned + taken
            self._has_assigned = False
            places = [TopicPartition(*place) for place in taken]
            self._on_assign(self, places)
            if not self._has_assigned:
                self.incremental_assign(places)

    def _give_up(self, places: list[PartitionId], callback: Callback) -> None:
        if places:
            self._owned = [place for place in self._owned if place not in places]
            callback(self, [TopicPartition(*place) for place in places])
            self._unassign(places)


_END = KafkaError(KafkaError._PARTITION_EOF)
