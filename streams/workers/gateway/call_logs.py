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
from quorum.streams.transports.kafka.reading import offset_at, read_events, read_partition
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
        self._writer_id = writer
        self._queue: SimpleQueue[_PendingWrite | None] = SimpleQueue()
        self.failure = ""
        """Why the log can no longer be written; empty while it can."""
        self._producer = open_transactions(kafka, f"{CALLS}-{partition}")
        self._thread = threading.Thread(target=self._write_until_closed, name=f"calls-{partition}", daemon=True)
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
            if pending.failure:  # it stays set until the writer has stored the event
                raise KafkaError(f"no call was made: {self.failure or pending.failure}")

    def close(self) -> None:
        """Stop the writer once all queued events are written."""
        self._queue.put(None)

    def join(self) -> None:
        """Wait for the writer to stop."""
        self._thread.join(CONFIRM_S)

    def _write_until_closed(self) -> None:
        """Write the queued events in batches. After `close` or a failure, fail the writes that are still queued."""
        while not self.failure:
            # Wait for one event, then add those that have queued up meanwhile. `close` queues a None.
            queued = [self._queue.get(), *islice(drained(self._queue), MAX_BATCH - 1)]
            is_closing = None in queued
            batch_size = queued.index(None) if is_closing else len(queued)
            batch = cast("list[_PendingWrite]", queued[:batch_size])

            failure = self._write(batch) if batch else ""
            _wake_waiters(batch, failure)

            if failure or is_closing:
                self.failure = failure or "the log of calls is closed"
                _wake_waiters([*queued[batch_size:], *drained(self._queue)], self.failure)

    def _write(self, batch: list[_PendingWrite]) -> str:
        """Write a batch in one transaction. Return why it failed, or an empty string."""
        try:
            with transaction(self._producer) as producer:
                for pending in batch:
                    produce(
                        producer, self._kafka.name(CALLS), pending.event, self._partition, (WRITER, self._writer_id)
                    )
        except (KafkaException, KafkaError, BufferError) as error:
            reason = error.args[0].str() if isinstance(error, KafkaException) else str(error)
            return f"the log of model calls of partition {self._partition} cannot be written: {reason}"
        return ""


def _wake_waiters(waiting: Iterable[_PendingWrite | None], failure: str) -> None:
    """Tell the threads that wait for these writes the result: why they failed, or an empty string if stored."""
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
        """`accounts` track what each book spends on models, by its name.

        While a book's partition is assigned to this gateway, its account writes to that partition's log of calls.
        """
        self._kafka = kafka
        self._accounts = accounts
        self._clock = clock
        self._writer_id = secrets.token_hex(8)
        self._partitions = set(map(partition_of, accounts))
        self._logs: dict[int, CallLog] = {}
        self._next_read_offsets: dict[int, int] = {}
        self._generation_by_opening_partition: dict[int, int] = {}
        self._generation = 0
        """Numbers the takeovers, so that the result of one is ignored if its partition was reassigned meanwhile."""
        self._takeover_requests: SimpleQueue[tuple[int, list[int]] | None] = SimpleQueue()
        """Each request is a generation with its partitions. None ends the background thread."""
        self._opened: SimpleQueue[OpenedLogs | Exception] = SimpleQueue()
        if self._accounts:
            threading.Thread(target=self._serve_takeovers, name="accounts", daemon=True).start()

    def open(self, partitions: Iterable[int]) -> None:
        """Start taking over the call logs of partitions."""
        assigned = sorted(self._partitions.intersection(partitions))
        if assigned:
            self._generation += 1
            self._generation_by_opening_partition |= dict.fromkeys(assigned, self._generation)
            self._takeover_requests.put((self._generation, assigned))

    @property
    def opening(self) -> list[int]:
        """Partitions not yet taken over. Any thread may read it."""
        return sorted(self._generation_by_opening_partition)

    def take_opened(self) -> list[OpenedLogs]:
        """Return the call logs whose takeover has finished since the last call; pass each result to `admit`.

        Raises the error if reading or writing a log failed.
        """
        takeovers: list[OpenedLogs] = []
        for result in drained(self._opened):
            if isinstance(result, Exception):
                raise result
            takeovers.append(result)

        for log in self._logs.values():
            if log.failure:
                raise KafkaError(log.failure)
        return takeovers

    def admit(self, opened: OpenedLogs) -> None:
        """Allow model calls for the books of newly opened logs. Close the logs of partitions that were lost since."""
        for partition, log in opened.logs.items():
            # Each assignment of partitions has a number. With another or none, this partition was revoked meanwhile.
            is_still_assigned = self._generation_by_opening_partition.get(partition) == opened.generation
            if is_still_assigned:
                del self._generation_by_opening_partition[partition]
                self._logs[partition] = log
                for account in self._accounts_in(partition):
                    account.log = log
            else:
                log.close()

    def close(self, partitions: Iterable[int]) -> list[CallLog]:
        """Disable calls for the books of these partitions, and return the logs that are closing."""
        closing_logs = []
        for partition in partitions:
            self._generation_by_opening_partition.pop(partition, None)
            if partition in self._logs:
                closing_logs.append(self._logs.pop(partition))
            for account in self._accounts_in(partition):
                account.log = None
                metrics.remove_series(metrics.CAP_USED, {account.book.name})
        for log in closing_logs:
            log.close()
        return closing_logs

    def end(self) -> None:
        """Close all logs and wait for their writers."""
        self._takeover_requests.put(None)
        for log in self.close(self._partitions):
            log.join()
        for result in drained(self._opened):
            if isinstance(result, OpenedLogs):  # taken over, but never admitted
                for log in result.logs.values():
                    log.close()

    def _accounts_in(self, partition: int) -> list[BudgetAccount]:
        """Return the budget accounts of the books that belong to a partition."""
        return [account for name, account in self._accounts.items() if partition_of(name) == partition]

    # Reading history, in a background thread

    def _serve_takeovers(self) -> None:
        """Take over the requested partitions in turn, and queue each result, until `end` or the first error."""
        while request := self._takeover_requests.get():
            generation, partitions = request
            try:
                self._opened.put(self._take_over(generation, partitions))
            except Exception as error:  # noqa: BLE001 - the gateway's thread raises it
                self._opened.put(error)
                return

    def _take_over(self, generation: int, partitions: list[int]) -> OpenedLogs:
        """Open the call logs of partitions, and read the last day's calls and verdicts of their books."""
        # Opening a log fences its previous writer. That comes first, so that no call is added after the reading.
        logs = {partition: CallLog(self._kafka, partition, self._writer_id) for partition in partitions}

        since_ms = (self._clock() - HISTORY_NS) // NS_PER_MS
        started_calls = [call for partition in partitions for call in self._read_calls(partition, since_ms)]
        book_names = {account.book.name for partition in partitions for account in self._accounts_in(partition)}
        return OpenedLogs(logs, generation, started_calls, self._read_verdicts(book_names, since_ms))

    def _read_calls(self, partition: int, since_ms: int) -> list[ModelCallStarted]:
        """Charge the calls of other processes in a partition to their books' budgets, and return their starts."""
        # A partition that this gateway has had before is read on from there, so that nothing is charged twice.
        start_offset = self._next_read_offsets.get(partition)
        if start_offset is None:
            start_offset = offset_at(self._kafka, CALLS, partition, since_ms)

        started_calls: list[ModelCallStarted] = []
        for message in read_partition(self._kafka, CALLS, partition, start_offset):
            call = read_trusted(message, Event)
            offset = cast("int", message.offset())
            if not isinstance(call, CallEvent):
                location = f"{CALLS}/{partition}/{offset}"
                raise KafkaError(f"{location}: not a model call, so past spending is unknown; delete this record")
            self._next_read_offsets[partition] = offset + 1

            account = self._accounts.get(call.book)
            if account is None or not isinstance(call, ModelCall):
                continue
            if header_of(message, WRITER) == self._writer_id.encode():  # charged when this process made it
                continue
            account.budget.apply(call)
            if isinstance(call, ModelCallStarted):
                started_calls.append(call)
        return started_calls

    def _read_verdicts(self, book_names: set[str], since_ms: int) -> list[VerdictGiven | VerdictFailed]:
        """Return the verdicts of these books since a time, from all partitions."""
        return [
            event
            for partition in current_partitions(self._kafka, [VERDICTS])
            for event in read_events(self._kafka, *partition, Event, offset_at(self._kafka, *partition, since_ms))
            if isinstance(event, VerdictGiven | VerdictFailed) and event.book in book_names
        ]
