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
        self._reading = threading.Semaphore()
        self._users: set[int] = set()
        self._newest: dict[tuple[int, int], int] = {}
        """By journal partition and partition of `control`, the offset of the newest command."""
        self._ends: dict[int, int] = {}
        """The next offset of each partition of `control` that has been read to its end."""

    @contextmanager
    def used_by(self, partition: int) -> Iterator[None]:
        """Keep the connection open during the block. The last sequencer to leave closes it."""
        self._users.add(partition)
        try:
            yield
        finally:
            self._users.discard(partition)
            if not self._users:
                with self._reading:
                    self._disconnect()

    def wait_for_command(self, partition: int, offsets: Mapping[str, int]) -> bool:
        """Wait a moment, and return whether a journal partition has a command to read. Raises KafkaError.

        `offsets` are that partition's next offsets in `control`. If they lie beyond its end, the topic has been
        replaced, and any command may be new.
        """
        if self._reading.acquire(blocking=False):
            try:
                self._read()
            except Exception:
                self._disconnect()
                raise
            finally:
                self._reading.release()
        else:
            time.sleep(WAIT_S)

        for (owner, control_partition), newest in self._newest.copy().items():
            if owner != partition:
                continue
            start = offsets.get(str(control_partition), 0)
            is_replaced = self._ends.get(control_partition, start) < start
            if newest >= start or is_replaced:
                return True
        return False

    def _read(self) -> None:
        """Poll `control`, and note where each journal partition's newest command is. Connect first if necessary."""
        if self._reader is None:
            starts = dict.fromkeys(current_partitions(self._kafka, [CONTROL]), 0)
            self._reader = Reader(
                self._kafka,
                starts,
                group="sequencer-commands",
                reset="earliest",
                finds_ends=True,
                reads_added_partitions=True,
            )

        for command in self._reader.poll(WAIT_S):
            owner = partition_of(head_of(command.value()).name)  # the name is empty if it cannot be decoded
            self._newest[owner, cast("int", command.partition())] = cast("int", command.offset())
        self._ends = {n: self._reader.offsets[topic, n] for topic, n in self._reader.at_end}

    def _disconnect(self) -> None:
        if self._reader:
            self._reader.close()
        self._reader = None
        self._newest = {}
        self._ends = {}
