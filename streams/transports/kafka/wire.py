"""The format of Quorum's messages on Kafka.

A message has one event, except on the journal's topic. There it is a *frame*: it has many journal records, one a line
and in order. A frame's header `position` has the sequencer's checkpoint, so the newest frame of a partition is all that
a sequencer needs to resume.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from quorum.schemas.codec import UNREADABLE, decode_trusted_lines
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
"""Key of a record without a value, which only takes up an offset. No book has this name."""
BY_BOOK = frozenset(topic.name for topic in TOPICS if not topic.is_input and topic.partitions == PARTITIONS)
"""Topics in which all events of a book share one partition, whatever their key, and so keep their order."""
PARTITIONS_OF = {topic.name: topic.partitions for topic in TOPICS}
"""The number of partitions with which each topic is created."""
SPREAD_TOPICS = frozenset(topic.name for topic in TOPICS if topic.is_spread)
"""Topics whose events are spread by key over however many partitions the topic has."""
GROWABLE_TOPICS = SPREAD_TOPICS | {topic.name for topic in TOPICS if topic.is_input}
"""Topics to which an operator may have added partitions with records. Only the cluster knows how many they have."""
PartitionId = tuple[str, int]
"""A topic, without the namespace, and a partition."""


class SequencerCheckpoint(msgspec.Struct, frozen=True):
    """A sequencer's checkpoint, stored with each frame: each book's last `seq`, and the inputs' offsets."""

    seqs: dict[Name, Count] = {}
    """The `seq` of each book's last journal record."""
    offsets: dict[str, dict[str, Count]] = {}
    """Next offset to read, by input topic and partition."""
    landmarks: dict[Name, tuple[str, ...]] = {}
    """By book, the ids of some records that `fills` must have: see `streams.workers.sequencer.landmarks`."""
    passed: dict[str, dict[str, Count]] = {}
    """How far the sequencer had read, by topic and partition, where that is beyond `offsets`.

    It can be, because `offsets` stays before the transaction markers that follow the last fill.
    """
    has_shut_down: bool = False
    """Whether the sequencer wrote this record as it stopped. Without one, its successor reports a crash."""
    waits_for: list[str] = []
    """The books whose desk was so far behind that the sequencer has held prices back since its last checkpoint."""

    def by_partition(self) -> dict[PartitionId, int]:
        """Return the next offset to read in each input partition."""
        return _by_partition(self.offsets)

    def read_until(self) -> dict[PartitionId, int]:
        """Return how far each input partition has been read, including the markers that follow its last record."""
        return _by_partition(self.offsets) | _by_partition(self.passed)

    def fills_read(self, partition: int) -> int:
        """Return the next offset to read in a partition of `fills`."""
        return self.offsets.get(FILLS, {}).get(str(partition), 0)


def _by_partition(offsets: dict[str, dict[str, int]]) -> dict[PartitionId, int]:
    """Flatten offsets by topic and partition. It works on copies, since a sequencer's thread may change them."""
    return {
        (topic, int(partition)): offset
        for topic, offset_by_partition in offsets.copy().items()
        for partition, offset in offset_by_partition.copy().items()
    }


def partitions_of(topics: Iterable[str]) -> list[PartitionId]:
    """Return a (topic, partition) pair for each partition that these topics are created with.

    Topics in `GROWABLE_TOPICS`, such as the inputs, may have gained more. `current_partitions` returns those too.
    """
    return [(topic, partition) for topic in topics for partition in range(PARTITIONS_OF[topic])]


def frame_headers(checkpoint: SequencerCheckpoint, record_count: int) -> Headers:
    """Return the Kafka headers of a frame that has `record_count` journal records."""
    return [("type", b"frame"), ("count", b"%d" % record_count), ("position", msgspec.json.encode(checkpoint))]


_decode_checkpoint = msgspec.json.Decoder(SequencerCheckpoint).decode


def read_frame(
    partition: int, value: bytes, headers: Iterable[tuple[str, Any]], decode_line: Callable[[bytes], Any] | None = None
) -> tuple[SequencerCheckpoint, list[Any]] | None:
    """Return the checkpoint and the decoded journal records of a frame, one Kafka message of the journal's topic.

    Without `decode_line`, the records are decoded as events in one call, which takes half the time. Return None if the
    message is unreadable, or if its headers and its value disagree, so that no sequencer wrote it.
    """
    header_by_name = dict(headers)
    line_count = value.count(b"\n") + 1 if value else 0
    if header_by_name.get("count") != b"%d" % line_count:
        return None
    try:
        checkpoint = _decode_checkpoint(header_by_name.get("position") or b"")
        records = [*map(decode_line, unpack(value))] if decode_line else decode_trusted_lines(value)
    except UNREADABLE:
        return None
    if len(records) != line_count:  # `decode_lines` takes any white space for a separator, and skips empty lines
        return None

    # A sequencer writes only the books of its partition, and its checkpoint covers every record in the frame.
    last_seqs = checkpoint.seqs
    if not all(book and partition_of(book) == partition for book in last_seqs):
        return None
    uncovered = [record for record in records if not 0 < record.seq <= last_seqs.get(record.book, 0)]
    return None if uncovered else (checkpoint, records)


def is_filler(key: bytes | None, value: bytes | None) -> bool:
    """Return whether a record is a placeholder, which readers skip like a transaction marker.

    A restore writes it so that other records keep their offsets, and a sequencer to end a hanging transaction.
    """
    return value is None and key == FILLER


def pack(lines: Sequence[bytes]) -> bytes:
    """Join encoded journal records into the value of a frame."""
    return b"\n".join(lines)


def unpack(value: bytes) -> list[bytes]:
    """Split the value of a frame into its encoded journal records."""
    return value.split(b"\n") if value else []
