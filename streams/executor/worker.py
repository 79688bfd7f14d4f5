"""The executor of a real account on Kafka. Of two, the later one takes over."""

from __future__ import annotations

from collections.abc import Iterator

from confluent_kafka import OFFSET_BEGINNING

from quorum.agents.executor.messages import Kill
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.errors import ReplacedError
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.topics import CONTROL
from quorum.streams.executor.executing import Executing, kill_of
from quorum.streams.executor.topics import FencedLog, newest_report
from quorum.streams.journal.clock import SteadyClock
from quorum.streams.kafka.admin import deployment
from quorum.streams.kafka.reading import Reader, bounds, newest_progress
from quorum.streams.kafka.records import read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.monitoring.health import Health

MAX_POLL_RECORDS = 500


class Kills:
    """Follows the kill switch on `control`. A repeated kill is harmless: it closes only what was decided before it."""

    def __init__(self, kafka: Kafka, book: str) -> None:
        progress = newest_progress(kafka, partition_of(book), [book]).get(book)
        self._decided_at = progress.observed_at - MAX_CLOCK_SKEW_NS if progress else 0
        self._end = bounds(kafka, CONTROL, 0)[1]
        """A kill before this offset and that time has been obeyed by the desk, or refused for good."""
        self._deployment = deployment(kafka)
        self._reader = Reader(kafka, {(CONTROL, 0): OFFSET_BEGINNING})

    def poll(self, book: Book, now: int) -> Iterator[Kill]:
        """Yield the kills of the last hour that the book's desk would obey. Never waits."""
        for message in self._reader.client.consume(MAX_POLL_RECORDS, 0):  # an error on this topic must not stop orders
            command = None if message.error() else read_own(message, KillSwitchPulled)
            if command is None or ((message.offset() or 0) < self._end and command.occurred_at < self._decided_at):
                continue
            if kill := kill_of(command, book, self._deployment, message.timestamp()[1] * NS_PER_MS, now):
                yield kill

    def close(self) -> None:
        self._reader.close()


class VenueExecutor(Executing):
    """Fences off earlier executors by Kafka's transactions."""

    def __init__(self, kafka: Kafka, book: Book, name: str, venue: Venue, health: Health, clock: SteadyClock) -> None:
        super().__init__(KafkaLog(kafka), book, name, venue, health, clock)
        self._kafka = kafka

    def _take_over(self) -> FencedLog:
        self._yield_to_successor()
        return FencedLog(self._kafka, self._book.name, self._name)

    def _kills(self) -> Kills:
        return Kills(self._kafka, self._book.name)

    def _yield_to_successor(self) -> None:
        """Raise ReplacedError if another executor has reported since this one did.

        Kafka's error does not tell: it also fences a producer whose transaction timed out, and a producer that was cut
        off may get no answer at all. Opening the log again would then take the account back.
        """
        if self._reported_at is not None:
            newest = newest_report(self._kafka, self._book.name, self._name)
            if newest is not None and newest.cause != self._id:
                raise ReplacedError(
                    f"another executor has taken over {self._book.name} at {self._name}; do not restart this one"
                )
