"""The reading of the journal that the Faust agents `decide_orders` and `run_strategies` share.

The consumer group's offsets only save time. Each book's `seq` shows whether a record is its next one, so a worker that
starts elsewhere in the journal finds the right offset by itself.
"""

from collections.abc import Iterator
from typing import Protocol

from faust.types import TP

from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.kafka.faust.application import Handler
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import is_filler


class JournalRole(Protocol):
    """The state of a role that reads the journal: the desk, or the strategies."""

    def on_assigned(self, partitions: set[int]) -> None:
        """Record which journal partitions this worker has after a rebalance."""

    def save(self) -> None:
        """Save the states from which the next worker resumes, unless a record has been only partly processed."""

    def close(self) -> None:
        """Stop all output."""


class JournalHandler[Role: JournalRole](Handler):
    """Unpacks the journal's fetches for a role, and commits the offsets of those that the role has finished."""

    def __init__(self, kafka: Kafka, role: Role) -> None:
        super().__init__([kafka.name(JOURNAL)])
        self.role = role
        self._offsets_to_commit: dict[TP, int] = {}
        self._is_stopping = False

    def on_assigned(self, partitions: set[TP]) -> None:
        """Tell the role its partitions after a rebalance, and drop the offsets from before it."""
        self.role.on_assigned({number for _topic, number in partitions})
        self._offsets_to_commit = {}

    def frames_in(self, fetch: Fetch) -> Iterator[JournalFrame]:
        """Yield a fetch's records, except the fillers with which a restored topic keeps its offsets.

        Nothing is yielded once the application stops. The next worker finds the rest by the books' `seq`.
        """
        for record in fetch.records:
            if not (self._is_stopping or is_filler(record.key, record.value)):
                yield JournalFrame(record.partition, record.offset, record.value or b"", record.headers)

    async def finish(self, fetch: Fetch, needed_offset: int) -> None:
        """Let the next commit cover a processed fetch, and skip ahead if the role needs only later records."""
        # While the application stops, the role may have got only some of the records.
        if not self._is_stopping:
            self._offsets_to_commit[fetch.topic_partition] = fetch.end_offset

        # A group that has lost its offsets reads from the journal's start, while the role has resumed from a snapshot.
        if needed_offset > fetch.end_offset and self.consumer:
            await self.consumer.skip_to(fetch.topic_partition, needed_offset)

    async def commit(self) -> None:
        """Commit the offsets of the fetches that have been finished since the last commit."""
        offsets = self._offsets_to_commit
        self._offsets_to_commit = {}
        if offsets and self.consumer:
            no_metadata = ""
            await self.consumer.commit_offsets(offsets, no_metadata)

    def interrupt(self) -> None:
        self._is_stopping = True

    def save(self) -> None:
        self.role.save()

    def close(self) -> None:
        self.role.close()
