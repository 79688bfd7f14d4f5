"""The logs of model calls on Kafka, one for the books of each partition. A call is there before it costs money.

All questions of a book are in one partition, and so are its calls. A gateway that is assigned the partition opens its
log, which fences the previous writer, because both use the same transactional id. So the next gateway reads back every
call that was ever allowed, and two gateways never spend the same money.
"""

import secrets
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from queue import SimpleQueue
from typing import NamedTuple, cast

from confluent_kafka import KafkaException

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.verdicts import CallEvent, ModelCallStarted, VerdictFailed, VerdictGiven
from quorum.schemas.topics import CALLS, VERDICTS
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.transports.kafka.lag import current_partitions
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import offset_at, read_back, read_events
from quorum.streams.transports.kafka.records import header_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.workers.gateway.budgets import HISTORY_NS, BudgetAccount, ModelCall
from quorum.streams.workers.gateway.concurrent_calls import drained

WRITER = "writer"
"""Header with the id of the gateway process that made a call."""
MAX_BATCH = 500
"""Maximum number of events per transaction."""
CONFIRM_S = 20.0
"""How long to wait for Kafka to confirm a call's start. After that, the call is not made."""


class _PendingWrite:
    """An event waiting to be written, and its result for the thread that waits."""

    def __init__(self, event: CallEvent) -> None:
        self.event = event
        self.done = threading.Event()
        self.failure = "Kafka has not confirmed the start in time"


class CallLog:
    """Records model calls on Kafka, for the books of one partition.

    Any thread may call `append`; one background thread writes in batches.
    """

    def __init__(self, kafka: Kafka, partition: int, writer: str) -> None:
        """Take over the log and fence its previous writer. Raises KafkaException if the cluster fails."""
        self._kafka = kafka
        self._partition = partition
        self._writer = writer
        self._queue: SimpleQueue[_PendingWrite | None] = SimpleQueue()
        self.failure = ""
        """Why the log can no longer be written; empty while it can."""
        self._producer = open_transactions(kafka, f"{CALLS}-{partition}")
        self._thread = threading.Thread(target=self._run, name=f"calls-{partition}", daemon=True)
        self._thread.start()

    def append(self, event: CallEvent) -> None:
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


class OpenedLogs(NamedTuple):
    """The model-call logs that a gateway has just taken over, with the last day's calls and verdicts."""

    logs: Mapping[int, CallLog]
    generation: int
    """Number of the `open` call that this answers: a partition may have been lost and assigned again since."""
    started: Sequence[ModelCallStarted]
    """Calls that other processes made in the last day."""
    verdicts: Sequence[VerdictGiven | VerdictFailed]
    """Verdicts for these books in the last day."""


class CallLogs:
    """Manages the logs of model calls for the partitions that are assigned to one gateway.

    Call it from the gateway's thread. Another thread reads the history of new partitions.
    """

    def __init__(self, kafka: Kafka, accounts: Mapping[str, BudgetAccount], clock: Callable[[], int]) -> None:
        """`accounts` are those of all books, by name. Each gets its partition's log while this gateway has that."""
        self._kafka = kafka
        self._books = accounts
        self._clock = clock
        self._writer = secrets.token_hex(8)
        self._partitions = set(map(partition_of, accounts))
        self._logs: dict[int, CallLog] = {}
        self._offsets: dict[int, int] = {}
        self._opening: dict[int, int] = {}
        self._generation = 0
        self._open_requests: SimpleQueue[tuple[int, list[int]]] = SimpleQueue()
        self._opened: SimpleQueue[OpenedLogs | Exception] = SimpleQueue()
        if self._books:
            threading.Thread(target=self._open_all, name="accounts", daemon=True).start()

    def open(self, partitions: Iterable[int]) -> None:
        """Start taking over the call logs of partitions."""
        assigned = sorted(self._partitions.intersection(partitions))
        if assigned:
            self._generation += 1
            self._opening |= dict.fromkeys(assigned, self._generation)
            self._open_requests.put((self._generation, assigned))

    @property
    def opening(self) -> list[int]:
        """Partitions not yet taken over. Any thread may read it."""
        return sorted(self._opening)

    def opened(self) -> list[OpenedLogs]:
        """Return the call logs whose takeover has finished since the last call; pass each result to `admit`.

        Raises the error if reading or writing a log failed.
        """
        found: list[OpenedLogs] = []
        for result in drained(self._opened):
            if isinstance(result, Exception):
                raise result
            found.append(result)
        for log in self._logs.values():
            if log.failure:
                raise KafkaError(log.failure)
        return found

    def admit(self, opened: OpenedLogs) -> None:
        """Allow model calls for the books of newly opened logs. Close the logs of partitions that were lost since."""
        for partition, log in opened.logs.items():
            if self._opening.get(partition) == opened.generation:
                del self._opening[partition]
                self._logs[partition] = log
                for account in self._accounts_in(partition):
                    account.log = log
            else:
                log.close()

    def close(self, partitions: Iterable[int]) -> list[CallLog]:
        """Disable calls for the books of these partitions, and return the logs that are closing."""
        closing = []
        for partition in partitions:
            self._opening.pop(partition, None)
            if partition in self._logs:
                closing.append(self._logs.pop(partition))
            for account in self._accounts_in(partition):
                account.log = None
                metrics.remove_series(metrics.CAP_USED, {account.book.name})
        for log in closing:
            log.close()
        return closing

    def end(self) -> None:
        """Close all logs and wait for their writers."""
        self._open_requests.put((0, []))
        for log in self.close(self._partitions):
            log.join()
        for result in drained(self._opened):
            for unused in result.logs.values() if isinstance(result, OpenedLogs) else ():
                unused.close()

    def _accounts_in(self, partition: int) -> list[BudgetAccount]:
        return [account for name, account in self._books.items() if partition_of(name) == partition]

    # Reading history, in a background thread

    def _open_all(self) -> None:
        while (request := self._open_requests.get())[1]:
            try:
                self._opened.put(self._open(*request))
            except Exception as error:  # noqa: BLE001 - the gateway's thread raises it
                self._opened.put(error)
                return

    def _open(self, generation: int, partitions: list[int]) -> OpenedLogs:
        """Fence the previous writers before reading, so that they cannot add calls that are missed."""
        logs = {partition: CallLog(self._kafka, partition, self._writer) for partition in partitions}
        since_ms = (self._clock() - HISTORY_NS) // NS_PER_MS
        started = [call for partition in partitions for call in self._read_calls(partition, since_ms)]
        names = {account.book.name for partition in partitions for account in self._accounts_in(partition)}
        return OpenedLogs(logs, generation, started, self._read_verdicts(names, since_ms))

    def _read_calls(self, partition: int, since_ms: int) -> list[ModelCallStarted]:
        """Count what other processes spent, and return the calls that they started."""
        start = self._offsets.get(partition)
        if start is None:
            start = offset_at(self._kafka, CALLS, partition, since_ms)
        started: list[ModelCallStarted] = []
        for message in read_back(self._kafka, CALLS, partition, start):
            call = read_trusted(message, Event)
            offset = cast("int", message.offset())
            if not isinstance(call, CallEvent):
                place = f"{CALLS}/{partition}/{offset}"
                raise KafkaError(f"{place}: not a model call, so past spending is unknown; delete this record")
            self._offsets[partition] = offset + 1
            account = self._books.get(call.book)
            if not (account and isinstance(call, ModelCall)) or header_of(message, WRITER) == self._writer.encode():
                continue
            account.budget.apply(call)
            if isinstance(call, ModelCallStarted):
                started.append(call)
        return started

    def _read_verdicts(self, books: set[str], since_ms: int) -> list[VerdictGiven | VerdictFailed]:
        return [
            event
            for place in current_partitions(self._kafka, [VERDICTS])
            for event in read_events(self._kafka, *place, Event, offset_at(self._kafka, *place, since_ms))
            if isinstance(event, VerdictGiven | VerdictFailed) and event.book in books
        ]
