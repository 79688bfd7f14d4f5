"""Reads the kill switch straight from `control`, so that it works while the sequencer or the desk is down."""

from __future__ import annotations

from collections.abc import Iterator

from confluent_kafka import OFFSET_BEGINNING
from msgspec.structs import replace

from quorum.agents.common.authority import MAX_AGE_NS, Authority
from quorum.agents.executor.messages import Kill
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.control import KillSwitchPulled
from quorum.streams.kafka.admin import deployment
from quorum.streams.kafka.reading import Reader, bounds, newest_progress
from quorum.streams.kafka.records import read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import CONTROL

MAX_POLL_RECORDS = 500


class Kills:
    """Follows the commands of all operators. A repeated kill is harmless: it closes only what was decided before it."""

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
            if command is None or command.key != book.name:
                continue
            if (message.offset() or 0) < self._end and command.occurred_at < self._decided_at:
                continue
            written_at = min(now, message.timestamp()[1] * NS_PER_MS)
            if not now - MAX_AGE_NS <= command.occurred_at <= written_at + MAX_CLOCK_SKEW_NS:
                continue
            is_for_here = not command.signature or command.deployment == self._deployment
            if is_for_here and not Authority().refuse(book, replace(command, observed_at=now)):
                yield Kill(min(command.occurred_at, now))

    def close(self) -> None:
        self._reader.close()
