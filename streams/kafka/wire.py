"""Format of records on Kafka: one canonical event each, except for the journal, whose records contain many entries.

A journal record's value contains one entry per line, in order. The lines of all records of a partition, joined, are its
journal. The header `position` contains the last position of each book and the next offset of each input partition, so
the last record of a partition is all that a sequencer needs to resume.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Literal

import msgspec

from quorum.schemas.fields import Count, Name
from quorum.schemas.topics import FILLS, PARTITIONS, TOPICS
from quorum.schemas.wire import Headers

OFFSET = "journal_offset"
"""Header of a snapshot: the next offset of the journal partition."""
MOVED = "moved"
"""Header of a record copied from an embedded log: its position there. It is history, and no role acts on it.

It is empty on a fill that was copied back from the journal.
"""
BY_BOOK = frozenset(topic.name for topic in TOPICS if not topic.is_input and topic.partitions == PARTITIONS)
"""Topics in which all events of a book share one partition, whatever their key, and so keep their order."""
PARTITIONS_OF = {topic.name: topic.partitions for topic in TOPICS}
Place = tuple[str, int]
"""A topic, without the namespace, and a partition."""
if TYPE_CHECKING:
    _Partition = str
else:  # a pattern would be matched for every input partition in every record of the journal
    _Partition = Literal[tuple(map(str, range(max(PARTITIONS_OF.values()))))]


class Position(msgspec.Struct, frozen=True):
    """How far a journal partition has come."""

    seqs: dict[Name, Count] = {}
    """Last position in each book's journal."""
    offsets: dict[str, dict[_Partition, Count]] = {}
    """Next offset to read, by input topic and partition."""
    landmarks: dict[Name, tuple[str, ...]] = {}
    """By book, the ids of some records that `fills` must have: see `streams.journal.landmarks`."""

    def fills_read(self, partition: int) -> int:
        """Return the next offset to read in a partition of `fills`."""
        return self.offsets.get(FILLS, {}).get(str(partition), 0)


def places_of(topics: Iterable[str]) -> list[Place]:
    """Return every partition of some topics."""
    return [(topic, n) for topic in topics for n in range(PARTITIONS_OF[topic])]


def frame_headers(position: Position, count: int) -> Headers:
    """Return the headers of a journal record with `count` entries."""
    return [("type", b"frame"), ("count", b"%d" % count), ("position", msgspec.json.encode(position))]


def pack(lines: Sequence[bytes]) -> bytes:
    """Join entries into the value of a journal record."""
    return b"\n".join(lines)


def unpack(value: bytes) -> list[bytes]:
    """Split the value of a journal record into its entries."""
    return value.split(b"\n") if value else []
