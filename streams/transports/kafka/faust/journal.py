"""Passes the journal's records from a Faust agent to the desk or the strategies, which work in a thread.

The consumer group's offsets only save time. Each book's position shows whether a record is its next one, so a worker
that starts elsewhere in the journal finds its place by itself.
"""

import asyncio
from collections.abc import Iterable
from typing import Protocol

from faust.types import TP

from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.kafka.faust.application import Handler
from quorum.streams.transports.kafka.faust.fetching import Fetched
from quorum.streams.transports.kafka.records import JournalRecord
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import is_filler


class JournalAgent(Protocol):
    """Processes the journal: the desk, or the host of the strategies."""

    def on_assigned(self, partitions: set[int]) -> None:
        """Note which journal partitions this worker has after a rebalance."""

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive records of a journal partition, and return the first offset that is still needed.

        That offset may lie far beyond these records: if the consumer group has lost its offsets, they come from the
        journal's start, while the agent has resumed from a snapshot.
        """

    def save(self) -> None:
        """Save the states from which the next worker resumes, unless a record has been only partly processed."""

    def close(self) -> None:
        """Stop all output."""


class JournalHandler(Handler):
    """Lets a `JournalAgent` process each fetch, and commits the offsets of those that it has finished."""

    def __init__(self, kafka: Kafka, agent: JournalAgent) -> None:
        super().__init__([kafka.name(JOURNAL)])
        self._agent = agent
        self._finished: dict[TP, int] = {}
        self._is_ending = False

    def on_assigned(self, places: set[TP]) -> None:
        self._agent.on_assigned({place.partition for place in places})
        self._finished = {}

    async def process(self, fetched: Fetched) -> int:
        async with self.turn:
            needed = await asyncio.to_thread(self._process, fetched)
        if not self._is_ending:
            self._finished[fetched.place] = fetched.end
        if needed > fetched.end and self.consumer:
            await self.consumer.skip_to(fetched.place, needed)
        return needed

    def _process(self, fetched: Fetched) -> int:
        """Process records until the application ends. The next worker finds the rest by the books' positions."""
        pending = (each for each in fetched.records if not (self._is_ending or is_filler(each.key, each.value)))
        records = (JournalRecord(each.partition, each.offset, each.value or b"", each.headers) for each in pending)
        return self._agent.process(fetched.place.partition, records)

    async def commit(self) -> None:
        finished = self._finished
        self._finished = {}
        if finished and self.consumer:
            await self.consumer.commit_with_note(finished, "")

    def interrupt(self) -> None:
        self._is_ending = True

    def save(self) -> None:
        self._agent.save()

    def close(self) -> None:
        self._agent.close()
