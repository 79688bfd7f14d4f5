"""Runs the executor of a real account on Kafka. If a second executor starts, it takes over from the first."""

import threading
from collections.abc import Iterator

from quorum.agents.executor.messages import Halt
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.errors import RecreatedError, ReplacedError
from quorum.schemas.events.control import Command
from quorum.schemas.topics import CONTROL
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health, NextOffsets
from quorum.streams.transports.kafka.admin import deployment
from quorum.streams.transports.kafka.reading import Reader, bounds, newest_progress, offset_at, read_partition
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.executor.live_executor import Executing, halt_of
from quorum.streams.workers.executor.topics import FencedLog, newest_report
from quorum.streams.workers.sequencer.clock import SteadyClock

MAX_POLL_RECORDS = 500


class KafkaHalts:
    """Follows pauses and kills on `control`. A repeated halt is harmless: it ends only what was decided before it."""

    def __init__(self, kafka: Kafka, book: str) -> None:
        """Begin with the commands that the book's desk may not have processed yet."""
        # The desk's clock may be ahead of the one that dated a command, so a margin is taken off its progress.
        progress = newest_progress(kafka, partition_of(book), [book]).get(book)
        self._desk_reached_at = progress.observed_at - MAX_CLOCK_SKEW_NS if progress else 0
        _, self._initial_end_offset = bounds(kafka, CONTROL, 0)
        """The desk has obeyed or refused any pause or kill that is before this offset and `_desk_reached_at`."""
        self._deployment = deployment(kafka)

        # Offsets are found by the time of writing, which may come from yet another clock, hence a second margin.
        start = offset_at(kafka, CONTROL, 0, max(0, self._desk_reached_at - MAX_CLOCK_SKEW_NS) // NS_PER_MS)
        self._earlier_messages = list(read_partition(kafka, CONTROL, 0, start))
        """Commands from before the start. The first poll must have them, or an entry could be sent before."""
        if self._earlier_messages:
            start = (self._earlier_messages[-1].offset() or 0) + 1
        self._reader = Reader(kafka, {(CONTROL, 0): start}, reset="earliest")
        self._kafka = kafka

    def poll(self, book: Book, now: int) -> Iterator[Halt]:
        """Yield the new halts that the book's desk would obey. Never waits."""
        try:
            self._reader.watch.check()
        except RecreatedError:  # the old offset means nothing in the new topic
            self._reader.close()
            self._reader = Reader(self._kafka, {(CONTROL, 0): 0}, reset="earliest")

        messages = self._earlier_messages + self._reader.client.consume(MAX_POLL_RECORDS, 0)
        self._earlier_messages = []
        for message in messages:
            command = None if message.error() else read_trusted(message, Command)  # an error must not stop orders
            if command is None:
                continue
            is_from_before_start = (message.offset() or 0) < self._initial_end_offset
            if is_from_before_start and command.occurred_at < self._desk_reached_at:  # the desk has dealt with it
                continue

            _, written_at_ms = message.timestamp()
            if halt := halt_of(command, book, self._deployment, written_at_ms * NS_PER_MS, now):
                yield halt

    def close(self) -> None:
        self._reader.close()


class VenueExecutor(Executing):
    """Executes a book's orders at one venue, and uses Kafka transactions to lock out any earlier executor."""

    def __init__(
        self, kafka: Kafka, book: Book, name: str, venue: Venue, health: Health, clock: SteadyClock, secret: str
    ) -> None:
        """`secret` is the account's, and signs what the executor writes to `fills`."""
        super().__init__(KafkaLog(kafka), book, name, venue, health, clock)
        self._kafka = kafka
        self._secret = secret
        self._fenced_log: FencedLog | None = None

    def run(self, stopping: threading.Event) -> None:
        """Execute as `Executing.run` does, and have the lag in the topic `orders` measured meanwhile."""
        name = f"executor of {self._book.name} at {self._venue_name}"
        self._health.follow_offsets(name, self.next_offsets)
        try:
            super().run(stopping)
        finally:
            self._health.gone(name)

    def next_offsets(self) -> NextOffsets:
        return self._fenced_log.next_offsets if self._fenced_log else {}

    def _take_over(self) -> FencedLog:
        """Fence off earlier executors, and return the log to write to. Raises ReplacedError if a later one runs."""
        self._yield_to_successor()
        self._fenced_log = FencedLog(self._kafka, self._book.name, self._venue_name, self._secret)
        return self._fenced_log

    def _halts(self) -> KafkaHalts:
        """Return a reader of the book's pause and kill commands."""
        return KafkaHalts(self._kafka, self._book.name)

    def _yield_to_successor(self) -> None:
        """Raise ReplacedError if another executor has reported since this one did.

        Kafka's error does not tell: it also fences a producer whose transaction timed out, and a producer that was cut
        off may get no answer at all. Opening the log again would then take the account back.
        """
        if self._reported_at_s is not None:
            last_report = newest_report(self._kafka, self._book.name, self._venue_name)
            if last_report is not None and last_report.cause != self._process_id:
                raise ReplacedError(
                    f"another executor has taken over {self._book.name} at {self._venue_name}; do not restart this one"
                )
