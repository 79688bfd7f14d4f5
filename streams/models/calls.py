"""The log of model calls for the books of one partition. A call is on Kafka before it costs money.

Opening a partition's log fences its previous writer, because both use the same transactional id. So the next gateway
reads back every call that was ever allowed, and two gateways never spend the same money.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from queue import Empty, SimpleQueue
from typing import NamedTuple

from confluent_kafka import KafkaException

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted
from quorum.streams.kafka.reading import TIMEOUT_S, read_back
from quorum.streams.kafka.records import header_of, read_own
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.transactions import open_transactions
from quorum.streams.kafka.wire import CALLS, headers_of, key_of

ModelCall = ModelCallStarted | ModelCallEnded
WRITER = "writer"
"""Header with the id of the gateway process that made a call."""
MAX_BATCH = 500
"""Maximum number of events per transaction."""
CONFIRM_S = 20.0
"""How long to wait for Kafka to confirm a call's start. After that, the call is not made."""


class _PendingWrite:
    """An event waiting to be written, and its result for the thread that waits."""

    def __init__(self, event: ModelCall) -> None:
        self.event = event
        self.done = threading.Event()
        self.failure = "Kafka has not confirmed the start in time"


class CallLog:
    """Writes the log of one partition. Any thread may call `append`; one background thread writes in batches."""

    def __init__(self, kafka: Kafka, partition: int, writer: str) -> None:
        """Take over the log and fence its previous writer. Raises KafkaException if the cluster fails."""
        self._kafka, self._partition = kafka, partition
        self._headers = [(WRITER, writer)]
        self._queue: SimpleQueue[_PendingWrite | None] = SimpleQueue()
        self.failure = ""
        """Why the log can no longer be written; empty while it can."""
        self._producer = open_transactions(kafka, f"{CALLS}-{partition}")
        self._thread = threading.Thread(target=self._run, name=f"calls-{partition}", daemon=True)
        self._thread.start()

    def append(self, event: ModelCall) -> None:
        """Write an event. For a call's start, wait until Kafka confirms it.

        Raises KafkaError if a start cannot be written: do not make the call. If an end cannot be written, the call
        counts at its worst-case cost, and its answer is still valid.
        """
        pending = _PendingWrite(event)
        self._queue.put(pending)
        if isinstance(event, ModelCallStarted):
            if not self.failure:
                pending.done.wait(CONFIRM_S)
            if pending.failure:
                raise KafkaError(f"no call was made: {self.failure or pending.failure}")

    def close(self) -> None:
        """Stop the writer once all queued events are written."""
        self._queue.put(None)

    def join(self) -> None:
        """Wait for the writer to stop."""
        self._thread.join(CONFIRM_S)

    def _run(self) -> None:
        while (first := self._queue.get()) is not None:
            batch, ends = [first], False
            while len(batch) < MAX_BATCH and not ends:
                try:
                    following = self._queue.get_nowait()
                except Empty:
                    break
                if following is None:
                    ends = True
                else:
                    batch.append(following)
            failure = self._write(batch)
            for pending in batch:
                pending.failure = failure
                pending.done.set()
            if failure:
                self.failure = failure
            if failure or ends:
                break
        self._fail_pending()

    def _write(self, batch: list[_PendingWrite]) -> str:
        """Write a batch in one transaction. Return why it failed, or an empty string."""
        try:
            self._producer.begin_transaction()
            for pending in batch:
                self._producer.produce(
                    self._kafka.name(CALLS),
                    key=key_of(pending.event),
                    value=encode(pending.event),
                    headers=[*headers_of(pending.event), *self._headers],
                    partition=self._partition,
                )
            self._producer.commit_transaction(TIMEOUT_S)
        except (KafkaException, BufferError) as error:
            reason = error.args[0].str() if isinstance(error, KafkaException) else str(error)
            return f"the log of model calls of partition {self._partition} cannot be written: {reason}"
        return ""

    def _fail_pending(self) -> None:
        self.failure = self.failure or "the log of calls is closed"
        while True:
            try:
                pending = self._queue.get_nowait()
            except Empty:
                return
            if pending is not None:
                pending.failure = self.failure
                pending.done.set()


class Written(NamedTuple):
    """A record read back from Kafka."""

    place: str
    event: Event | None
    """None if it cannot be read."""
    writer: str


def read_since(kafka: Kafka, topic: str, partition: int, start: int) -> Iterator[Written]:
    """Yield the records of a partition from an offset to its current end."""
    for message in read_back(kafka, topic, partition, start):
        writer = header_of(message, WRITER)
        yield Written(
            f"{topic}/{partition}/{message.offset()}",
            read_own(message, Event),
            (writer or b"").decode(errors="replace"),
        )
