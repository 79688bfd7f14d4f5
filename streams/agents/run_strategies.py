"""The Faust agent `run_strategies`: shows each book's journal to its strategy, which answers on the topic `targets`.

    recover    restore the strategies of a newly assigned partition, and run them to the journal's end
    process    pass the fetched records to each book's strategy
    commit     publish the answers, and save a snapshot that is due

Two workers that both believe they have a partition give the same answers under the same ids, and the sequencer takes
each once. If their answers differ, the journal shows that to one of them, which then blocks the book's entries.
"""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable
from functools import partial

import faust

from quorum.schemas.topics import PARTITIONS
from quorum.streams.transports.kafka.faust.application import commit_regularly, input_of
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.faust.journal import JournalHandler
from quorum.streams.transports.kafka.reading import newest_checkpoint_with_offset
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.strategy.partition_log import PartitionLog, batches_in
from quorum.streams.workers.strategy.worker import Strategies


def add_agent(app: faust.App, handler: JournalHandler[StrategyRole]) -> None:
    """Add the Faust agent `run_strategies`, which reads the topic `journal`, to an application."""
    commit_regularly(app, handler)

    @app.agent(input_of(app, handler), name="run_strategies")
    async def run_strategies(journal: faust.StreamT[Fetch]) -> AsyncIterator[int]:
        """Show each book's bars to its strategy, and publish the target positions."""
        async for fetch in journal:
            # Strategies block, so they run in a thread and leave the event loop to Faust.
            async with handler.fetch_lock:
                frames = handler.frames_in(fetch)
                needed_offset = await asyncio.to_thread(handler.role.handle_fetch, fetch.partition, frames)
            await handler.finish(fetch, needed_offset)
            yield needed_offset


class StrategyRole:
    """The state of `run_strategies` on one worker: the strategies of each journal partition that it has."""

    def __init__(self, kafka: Kafka, clock: Callable[[], int] = time.time_ns) -> None:
        self._kafka = kafka
        self._clock = clock
        self.partitions: dict[int, Strategies] = {}
        self._recovered_offsets: dict[int, int] = {}
        """The offset of each partition's newest record when this worker recovered it."""
        self._assigned_elsewhere: set[int] = set()
        """The partitions that other workers have now."""
        self._in_use = threading.Lock()
        """Held while a thread works with `partitions`. A rebalance comes in another thread than a fetch."""
        self._is_idle = True
        """Whether no fetch is being processed; False after a failure."""

    def handle_fetch(self, partition: int, frames: Iterable[JournalFrame]) -> int:
        """Run the strategies on consecutive records of a journal partition.

        Return the offset up to which recovery has read the partition. If the consumer is behind it, it may skip ahead.
        """
        with self._in_use:
            # A fetch may still arrive after its partition has gone to another worker.
            if partition in self._assigned_elsewhere:
                return 0
            recovered_offset = self._run_strategies(partition, frames)

        self._release_partitions_of_others()
        return recovered_offset

    def _run_strategies(self, partition: int, frames: Iterable[JournalFrame]) -> int:
        """Recover, process and commit, and return the offset up to which recovery has read the partition."""
        self._is_idle = False  # stays False if this raises, so that no half-changed state is saved

        # 1. Recover, if the partition is new to this worker. That reads the journal, so older records are skipped.
        if partition not in self.partitions:
            self._recover(partition)
        strategies = self.partitions[partition]
        recovered_offset = self._recovered_offsets[partition]
        new_frames = (frame for frame in frames if frame.offset >= recovered_offset)

        # 2. Process: the built-in rules run in this thread.
        batches = [batch for frame in new_frames for batch in batches_in(frame) or ()]
        advanced = strategies.built_in.feed(batches)

        # 3. Commit: their answers go to `targets`, and a snapshot that is due is saved with its offset.
        strategies.built_in.publish_and_save(advanced)

        # A user's code runs in a child process, whose thread takes the same three steps by itself.
        strategies.forward_to_processes(batches)

        self._is_idle = True
        return recovered_offset

    def _recover(self, partition: int) -> None:
        """Restore the strategy of each running book from its snapshot, and run it to the partition's end."""
        open_log = partial(PartitionLog, self._kafka, partition, self._clock)
        strategies = Strategies(open_log, self._clock)
        self.partitions[partition] = strategies

        # The sequencer's newest checkpoint lists the books that are running.
        newest_offset, checkpoint = newest_checkpoint_with_offset(self._kafka, partition)
        self._recovered_offsets[partition] = newest_offset
        strategies.start(checkpoint.seqs)

    def on_assigned(self, partitions: set[int]) -> None:
        """Record which journal partitions this worker has after a rebalance, and release the others."""
        self._assigned_elsewhere = set(range(PARTITIONS)) - partitions
        self._release_partitions_of_others()

    def _release_partitions_of_others(self) -> None:
        """End the strategies of the partitions that other workers have. A fetch in progress does that at its end."""
        if not self._in_use.acquire(blocking=False):
            return
        try:
            for partition in self.partitions.keys() & self._assigned_elsewhere:
                self.partitions.pop(partition).close()
        finally:
            self._in_use.release()

    def save(self) -> None:
        """Save a snapshot of every strategy, unless a journal record has been only partly processed."""
        if self._is_idle:
            for strategies in self.partitions.values():
                strategies.save()

    def close(self) -> None:
        """End the strategies' processes."""
        while self.partitions:
            _, strategies = self.partitions.popitem()
            strategies.close()
