"""Buffers the records of one partition and cuts them into segments for the lake.

Archiving continues at the end of the lake's own chain. A segment planned by a previous archiver is written as planned.
"""

from collections.abc import Mapping
from concurrent.futures import Future
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.store.protocol import Store
from quorum.lake.format.chain_elements import SegmentManifest
from quorum.lake.format.layout import BINARY_COLUMNS, Fields, RawColumns
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.restoring.restore import has_records
from quorum.schemas.errors import RecreatedError, StoreError
from quorum.streams.transports.kafka.cluster import topic_ids
from quorum.streams.transports.kafka.settings import Kafka

SEGMENT_ROWS = 131_072
SEGMENT_BYTES = 8 << 20
"""Size of the values in a segment. Encoding them takes several times as much memory."""
RECORD_BYTES = 50
"""Memory of a buffered record, not counting its key, headers and value."""
LOOSE_ROWS = 8_192
"""Number of new records that become one table. A table's memory is freed when all its records are archived."""
COMPARED_ROWS = 64
"""Maximum number of archived records that are compared with Kafka's before a chain is continued."""


class ArchiveOffset(NamedTuple):
    """Where archiving of a partition continues."""

    chain: ManifestChain
    first: int
    """Offset at which the next segment begins."""
    topic_id: str = ""
    """Kafka's id of the topic in which the offset was looked up; empty if it is not known."""


Done = ArchiveOffset | SegmentManifest | int
"""A job's result: a position, an archived segment, or the end of a segment that a previous archiver planned."""


class PartitionArchiver:
    """One partition and its buffered records. Only the archiver's own thread changes it."""

    def __init__(self, topic: str, partition: int) -> None:
        self.topic = topic
        self.partition = partition
        self.position: ArchiveOffset | None = None
        """None while it is looked up."""
        self._tables: list[pa.Table] = []
        """Buffered records from the position on, in offset order. The newest are in `_loose`."""
        self._loose = RawColumns()
        self.rows = 0
        """Number of buffered records."""
        self.reached = 0
        """Offset after the last record that was buffered; 0 before the first."""
        self.held_bytes = 0
        self.since = 0.0
        """Monotonic time at which the oldest buffered record arrived, or a little earlier."""
        self.oldest_ms: int | None = None
        """Write time of the oldest known record that is not archived. Kept while that record is read again."""
        self.planned = 0
        """End of the current segment if a previous archiver planned it, otherwise 0."""
        self.end = 0
        """Offset at which the partition ended when it was last read to its end."""
        self.job: Future[Done] | None = None
        self.retry_at = 0.0
        self.has_failed = False

    @property
    def name(self) -> str:
        """Name in logs and on the health page."""
        return f"archiver-{self.topic}-{self.partition}"

    @property
    def done(self) -> int:
        """Offset before which every record is in the lake. It skips transaction markers at the partition's end."""
        first = self.position.first if self.position else 0
        return first if self.rows else max(first, self.end)

    def add(self, records: Fields, now: float) -> int:
        """Buffer the next records, and return their size in memory."""
        offsets = records.offsets
        if not offsets:
            return 0
        if not self.rows:
            self.since = now
            if self.oldest_ms is None:
                self.oldest_ms = records.timestamps_ms[0]
        size = RECORD_BYTES * len(offsets) + self._loose.extend(records)
        if self._loose.rows >= LOOSE_ROWS:
            self._move_loose()
        self.rows = self.rows + len(offsets)
        self.reached = offsets[-1] + 1
        self.held_bytes += size
        return size

    def drop(self, end: int) -> int:
        """Drop the records before the offset `end`, and return their size in memory."""
        table = self._table()
        dropped = _before(table, end)
        left = table.slice(len(dropped))
        self._tables = [left] if len(left) else []
        self.rows = len(left)
        self.oldest_ms = left["timestamp_ms"][0].as_py() if len(left) else None
        freed = RECORD_BYTES * len(dropped) + sum(int(_sizes(dropped[name]).sum()) for name in BINARY_COLUMNS)
        self.held_bytes -= freed
        return freed

    def is_due(self, now: float, every_s: float) -> bool:
        """Return whether the next segment should be made now."""
        if self.job is not None or self.position is None:
            return False
        if self.planned:
            return max(self.reached, self.end) >= self.planned
        if not self.rows:
            return False
        data_bytes = self.held_bytes - RECORD_BYTES * self.rows
        return self.rows >= SEGMENT_ROWS or data_bytes >= SEGMENT_BYTES or now - self.since >= every_s

    def segment(self) -> tuple[int, pa.Table]:
        """Return the next segment: the offset after it, and the `raw_table` of its records."""
        if self.planned:
            return self.planned, _before(self._table(), self.planned)
        candidates = self._table().slice(0, SEGMENT_ROWS)
        records = candidates.slice(0, int(np.searchsorted(_sizes(candidates["value"]).cumsum(), SEGMENT_BYTES)) + 1)
        return records["offset"][-1].as_py() + 1, records

    def _move_loose(self) -> None:
        self._tables.append(self._loose.table(self.partition))
        self._loose = RawColumns()

    def _table(self) -> pa.Table:
        if self._loose.rows or not self._tables:
            self._move_loose()
        return pa.concat_tables(self._tables)


def locate(
    store: Store, topic: str, partition: int, bounds: Mapping[tuple[str, int], tuple[int, int]]
) -> ArchiveOffset:
    """Return where archiving of a partition continues.

    Raises StoreError if Kafka no longer has that offset or ends before it: the next segment would not connect to the
    last one.
    """
    chain = ManifestChain(store, topic, partition)
    first = chain.next()
    low, high = bounds[topic, partition]
    if first is None:
        return ArchiveOffset(chain, low)
    place = f"{topic}/{partition}: the lake at {store.where} ends before offset {first:,}, but Kafka"
    if low > first:
        raise StoreError(
            f"{place} starts at {low:,}. Kafka deleted offsets {first:,} to {low - 1:,} before they were archived, so "
            "this lake cannot continue the partition; start a new lake elsewhere"
        )
    if high < first:
        raise StoreError(
            f"{place} ends before {high:,}: the topic was recreated or truncated; run `quorum ops lake restore`, or "
            "start a new lake elsewhere"
        )
    return ArchiveOffset(chain, first)


def check_history(kafka: Kafka, chain: ManifestChain, topic: str, partition: int) -> None:
    """Raise StoreError unless Kafka has the lake's last records."""
    last = chain.newest_records(COMPARED_ROWS)
    if not has_records(kafka, topic, partition, last):
        raise StoreError(
            f"{topic}/{partition}: Kafka has other records than the lake up to offset {last[-1].offset:,}: it was "
            "recreated or truncated, and has grown since; keep this lake, and see docs/runbook.md#lost-topic"
        )


def archive_unless_recreated(
    kafka: Kafka, topic: str, position: ArchiveOffset, end: int, records: pa.Table
) -> SegmentManifest | int:
    """Archive records that have been read already, or raise RecreatedError if their topic has a new id by now.

    A consumer reads on at its old offset if the new topic has reached that. `TopicWatch` notices this only seconds
    later, and a segment cannot be taken back. If the topic or the cluster is gone, the records are saved.
    """
    present_id = topic_ids(kafka, [topic]).get(topic)
    if present_id is not None and present_id != position.topic_id:
        raise RecreatedError(f"topic {topic} may have been created again, so it is compared with the lake once more")
    return archive(position, end, records)


def archive(position: ArchiveOffset, end: int, records: pa.Table) -> SegmentManifest | int:
    """Write the records before the offset `end` to the lake as one segment, and return its manifest.

    If a previous archiver has already planned this segment, its end applies instead. If that is after `end`, nothing is
    written and that offset is returned: more records are needed. Raises StoreError.
    """
    planned = position.chain.plan(position.first, end)
    if planned > end:
        return planned
    return position.chain.commit(position.first, planned, _before(records, planned))


def _before(records: pa.Table, offset: int) -> pa.Table:
    """Return the records before an offset."""
    return records.slice(0, int(np.searchsorted(records["offset"].to_numpy(), offset)))


def _sizes(column: pa.ChunkedArray) -> npt.NDArray[np.int64]:
    """Return the size of each item of a binary column."""
    return np.asarray(pc.binary_length(column).fill_null(0), np.int64)
