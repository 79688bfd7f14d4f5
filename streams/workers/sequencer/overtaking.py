"""Lets commands and fills overtake a backlog of prices, so that a kill never waits behind them.

Inputs are normally journaled in order of time. An *urgent* record goes ahead of older ones only if it would otherwise
wait long, because the book then sees some prices after a fill that they preceded.
"""

import time
from collections.abc import Mapping
from typing import Any

from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId

LONG_BACKLOG_RECORDS = 100_000
"""Number of waiting inputs from which a command or a fill does not wait at all, because they would take too long."""
CONNECT_AFTER_S = 0.3
DISCONNECT_AFTER_S = 10.0
"""How long a backlog lasts before the second consumer connects, and how long that stays connected afterwards."""
MAX_URGENT_RECORDS = 1_000
"""Maximum number of commands and fills that the second consumer returns at once."""


class UrgentReader:
    """A second consumer of commands and fills, which is connected only around a backlog.

    A Kafka client has one queue for all its partitions, so in the first consumer a kill waits behind all prefetched
    prices. That one still reads every topic, and the caller drops the records that it gets from both.
    """

    def __init__(self, kafka: Kafka) -> None:
        """Start without a connection."""
        self._kafka = kafka
        self._reader: Reader | None = None
        self._last_caught_up_s = time.monotonic()
        self._last_behind_s = self._last_caught_up_s

    def fetch(self, fetch_offsets: Mapping[PartitionId, int]) -> list[Any]:
        """Return the Kafka messages that have come during a backlog, without waiting.

        `fetch_offsets` says where to begin in each urgent partition, if this has to connect first.
        """
        self._last_behind_s = time.monotonic()
        if self._reader is None:
            if self._last_behind_s - self._last_caught_up_s < CONNECT_AFTER_S:
                return []  # most backlogs are short bursts
            self._reader = Reader(self._kafka, fetch_offsets, group="sequencer-inputs", finds_ends=True)
        return self._reader.client.consume(MAX_URGENT_RECORDS, 0)

    def on_caught_up(self) -> None:
        """Record that there is no backlog now, and disconnect if there has been none for a while."""
        self._last_caught_up_s = time.monotonic()
        if self._last_caught_up_s - self._last_behind_s > DISCONNECT_AFTER_S:
            self.close()

    def close(self) -> None:
        """Disconnect. A later `fetch` may connect again."""
        if self._reader is not None:
            self._reader.close()
            self._reader = None
