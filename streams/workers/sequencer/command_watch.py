"""Reads `control` once for all of a worker's sequencers that have no book, and so nothing to do until a command comes.

There is no reading thread: whichever sequencer waits reads for all.
"""

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import cast

from quorum.schemas.topics import CONTROL
from quorum.streams.transports.kafka.lag import current_partitions
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.sequencer.intake import head_of

WAIT_S = 0.25


class CommandWatch:
    """Knows where the newest command for each journal partition is. Any thread may use it."""

    def __init__(self, kafka: Kafka) -> None:
        self._kafka = kafka
        self._reader: Reader | None = None
        self._reader_lock = threading.Semaphore()
        self._waiting_partitions: set[int] = set()
        """The journal partitions whose sequencers use this watch now."""
        self._newest_offsets: dict[tuple[int, int], int] = {}
        """By journal partition and partition of `control`, the offset of the newest command."""
        self._end_offsets: dict[int, int] = {}
        """The next offset of each partition of `control` that has been read to its end."""

    @contextmanager
    def keep_connected_for(self, journal_partition: int) -> Iterator[None]:
        """Keep the connection to `control` open during the block. The last sequencer to leave closes it."""
        self._waiting_partitions.add(journal_partition)
        try:
            yield
        finally:
            self._waiting_partitions.discard(journal_partition)
            if not self._waiting_partitions:
                with self._reader_lock:
                    self._disconnect()

    def wait_for_command(self, journal_partition: int, next_offsets: Mapping[str, int]) -> bool:
        """Wait a moment, and return whether a journal partition has a command to read. Raises KafkaError.

        `next_offsets` are where its sequencer would continue, by partition of `control`.
        """
        # One sequencer reads for all, and the others sleep meanwhile.
        if self._reader_lock.acquire(blocking=False):
            try:
                self._poll_commands()
            except Exception:
                self._disconnect()
                raise
            finally:
                self._reader_lock.release()
        else:
            time.sleep(WAIT_S)

        # Another sequencer may be changing the dictionary, hence the copy.
        for (addressed_partition, control_partition), newest_offset in self._newest_offsets.copy().items():
            if addressed_partition != journal_partition:
                continue
            next_offset = next_offsets.get(str(control_partition), 0)
            # If the topic ends before the saved offset, it has been replaced, and any command may be new.
            is_replaced = self._end_offsets.get(control_partition, next_offset) < next_offset
            if newest_offset >= next_offset or is_replaced:
                return True
        return False

    def _poll_commands(self) -> None:
        """Poll `control`, and record where each journal partition's newest command is. Connect first if necessary."""
        if self._reader is None:
            start_offsets = dict.fromkeys(current_partitions(self._kafka, [CONTROL]), 0)
            self._reader = Reader(
                self._kafka,
                start_offsets,
                group="sequencer-commands",
                reset="earliest",
                finds_ends=True,
                reads_added_partitions=True,
            )

        for message in self._reader.poll(WAIT_S):
            book = head_of(message.value()).named_book  # empty if the command cannot be decoded
            control_partition = cast("int", message.partition())
            self._newest_offsets[partition_of(book), control_partition] = cast("int", message.offset())
        self._end_offsets = {number: self._reader.offsets[topic, number] for topic, number in self._reader.at_end}

    def _disconnect(self) -> None:
        """Close the reader and forget what it has read. The next poll starts again from the topic's first record."""
        if self._reader:
            self._reader.close()
        self._reader = None
        self._newest_offsets = {}
        self._end_offsets = {}
