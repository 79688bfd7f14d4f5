"""The log of model calls for the books of one partition. A call is on Kafka before it costs money.

Opening a partition's log fences its previous writer, because both use the same transactional id. So the next gateway
reads back every call that was ever allowed, and two gateways never spend the same money.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from itertools import islice
from queue import Empty, SimpleQueue
from typing import TypeVar, cast

from confluent_kafka import KafkaException

from quorum.schemas.errors import KafkaError
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted
from quorum.streams.kafka.publisher import produce
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.transactions import open_transactions, transaction
from quorum.streams.kafka.wire import CALLS

ModelCall = ModelCallStarted | ModelCallEnded
T = TypeVar("T")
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
        self._writer = writer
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
        """Write all that is queued, up to the None of `close`. After that or a failure, refuse what is left."""
        while not self.failure:
            queued = [self._queue.get(), *islice(drained(self._queue), MAX_BATCH - 1)]
            batch = cast("list[_PendingWrite]", queued[: queued.index(None)] if None in queued else queued)
            failure = self._write(batch) if batch else ""
            _release(batch, failure)
            if failure or None in queued:
                self.failure = failure or "the log of calls is closed"
                _release([*queued[len(batch) :], *drained(self._queue)], self.failure)

    def _write(self, batch: list[_PendingWrite]) -> str:
        """Write a batch in one transaction. Return why it failed, or an empty string."""
        try:
            with transaction(self._producer) as producer:
                for pending in batch:
                    produce(producer, self._kafka.name(CALLS), pending.event, self._partition, (WRITER, self._writer))
        except (KafkaException, KafkaError, BufferError) as error:
            reason = error.args[0].str() if isinstance(error, KafkaException) else str(error)
            return f"the log of model calls of partition {self._partition} cannot be written: {reason}"
        return ""


def _release(waiting: Iterable[_PendingWrite | None], failure: str) -> None:
    for pending in filter(None, waiting):
        pending.failure = failure
        pending.done.set()


def drained(queue: SimpleQueue[T]) -> Iterator[T]:
    """Yield the items of a queue until it is empty."""
    while True:
        try:
            yield queue.get_nowait()
        except Empty:
            return
