"""Format of records on Kafka: one canonical event each, except for the journal, whose records contain many entries.

A journal record's value contains one entry per line, in order. The lines of all records of a partition, joined, are its
journal. The header `position` contains the last position of each book and the next offset of each input partition, so
the last record of a partition is all that a sequencer needs to resume.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from quorum.schemas.codec import UNREADABLE
from quorum.schemas.fields import Count, Name
from quorum.schemas.topics import FILLS, PARTITIONS, TOPICS
from quorum.schemas.wire import Headers
from quorum.streams.transports.kafka.settings import partition_of

OFFSET = "journal_offset"
"""Header of a snapshot: the next offset of the journal partition."""
ALREADY_JOURNALED = "already_journaled"
"""Header of a copy of a journal record, which must not be journaled twice.

A restore copies fills back to `fills`, and a strategy copies to `targets` the answers that its sequencer took directly.
"""
FILLER = b"/filler"
"""Key of a record without a value, with which a restore fills an offset that had no record. No book has this name."""
BY_BOOK = frozenset(topic.name for topic in TOPICS if not topic.is_input and topic.partitions == PARTITIONS)
"""Topics in which all events of a book share one partition, whatever their key, and so keep their order."""
PARTITIONS_OF = {topic.name: topic.partitions for topic in TOPICS}
SPREAD = frozenset(topic.name for topic in TOPICS if topic.is_spread)
FOLLOWED = SPREAD | {topic.name for topic in TOPICS if topic.is_input}
"""Topics that may have records in partitions that were added later. Only the cluster knows how many they have."""
PartitionId = tuple[str, int]
"""A topic, without the namespace, and a partition."""


class SequencerCheckpoint(msgspec.Struct, frozen=True):
    """A sequencer's checkpoint, stored with each journal record: each book's last entry number, and input offsets."""

    seqs: dict[Name, Count] = {}
    """Last position in each book's journal."""
    offsets: dict[str, dict[str, Count]] = {}
    """Next offset to read, by input topic and partition."""
    landmarks: dict[Name, tuple[str, ...]] = {}
    """By book, the ids of some records that `fills` must have: see `streams.workers.sequencer.landmarks`."""
    passed: dict[str, dict[str, Count]] = {}
    """How far reading had come, where that is beyond `offsets`: those stay before the markers after the last fill."""
    has_shut_down: bool = False
    """Whether the sequencer wrote this record as it stopped. Without one, its successor reports a crash."""

    def by_partition(self) -> dict[PartitionId, int]:
        """Return the next offset to read in each input partition."""
        return {(topic, int(n)): offset for topic, each in self.offsets.items() for n, offset in each.items()}

    def fills_read(self, partition: int) -> int:
        """Return the next offset to read in a partition of `fills`."""
        return self.offsets.get(FILLS, {}).get(str(partition), 0)


def partitions_of(topics: Iterable[str]) -> list[PartitionId]:
    """Return a (topic, partition) pair for each partition that these topics are created with.

    Topics in `FOLLOWED`, such as the inputs, may have gained partitions since. Use `current_partitions` to read those.
    """
    return [(topic, n) for topic in topics for n in range(PARTITIONS_OF[topic])]


def frame_headers(position: SequencerCheckpoint, count: int) -> Headers:
    """Return the headers of a journal record with `count` entries."""
    return [("type", b"frame"), ("count", b"%d" % count), ("position", msgspec.json.encode(position))]


_read_position = msgspec.json.Decoder(SequencerCheckpoint).decode


def read_frame(
    partition: int, value: bytes, headers: Iterable[tuple[str, Any]], read_line: Callable[[bytes], Any]
) -> tuple[SequencerCheckpoint, list[Any]] | None:
    """Return the position and the entries of a journal record; None if it is unreadable or no sequencer wrote it.

    In a sequencer's record, headers and value agree: one line for each counted entry, books of this partition only,
    and no entry beyond the position.
    """
    named = dict(headers)
    lines = unpack(value)
    if named.get("count") != b"%d" % len(lines):
        return None
    try:
        position = _read_position(named.get("position") or b"")
        entries = [*map(read_line, lines)]
    except UNREADABLE:
        return None
    seqs = position.seqs
    is_placed = all(book and partition_of(book) == partition for book in seqs)
    return (position, entries) if is_placed and all(0 < e.seq <= seqs.get(e.book, 0) for e in entries) else None


def is_filler(key: bytes | None, value: bytes | None) -> bool:
    """Return whether a record is a placeholder, written by a restore so that other records keep their offsets.

    Readers skip it like a transaction marker.
    """
    return value is None and key == FILLER


def pack(lines: Sequence[bytes]) -> bytes:
    """Join entries into the value of a journal record."""
    return b"\n".join(lines)


def unpack(value: bytes) -> list[bytes]:
    """Split the value of a journal record into its entries."""
    return value.split(b"\n") if value else []
