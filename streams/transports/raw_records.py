"""Records that are not decoded in full: inputs, the dead letters of refused ones, and the heads of journal records."""

from contextlib import suppress
from typing import cast

import msgspec

from quorum.schemas.base import NS_PER_MS, Event, derived_id
from quorum.schemas.codec import UNREADABLE, checksum_of, decode_trusted, encode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.operations import RecordRefused, RefusalCode
from quorum.schemas.topics import FILLS, TOPIC_OF

MAX_PAYLOAD_BYTES = 500_000
"""Maximum number of bytes of a refused record that its dead letter keeps."""


class RawRecord(msgspec.Struct, gc=False):
    """A record of an input topic."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    """When the record was written, Unix time in ms."""
    value: bytes | None
    event: Event | None = None
    """The value, once it has been decoded and found valid. Sequencers that share the record validate it only once."""
    parsed_price: Event | None = None
    """The value, parsed but not validated, if its reader has found it to be a tick or a bar on the proper topic."""
    oldest_overtaken_at: int = 0
    """For a command or a fill that has overtaken a backlog: the time of the oldest input that was left behind."""

    @property
    def location(self) -> str:
        """Return the record's location as `topic/partition/offset`."""
        return f"{self.topic}/{self.partition}/{self.offset}"


def local_record(topic: str, event: Event, partition: int, now: int) -> RawRecord:
    """Return the input record of an event that this process has produced, and so has not read from `topic`.

    It has no real offset, so `now`, the time in ns, stands for one.
    """
    return RawRecord(topic, partition, now, now // NS_PER_MS, encode(event))


def dead_letter(record: RawRecord, error: RefusedError, now: int) -> RecordRefused:
    """Return the dead letter of a refused input record.

    The same record and reason give the same letter, except for its time, so a repeat after a restart is recognized.
    """
    reason = str(error)
    return RecordRefused(
        id=derived_id(record.location, reason, 0),
        key=error.event_id[:100] or record.topic,
        occurred_at=now,
        observed_at=now,
        payload=(record.value or b"")[:MAX_PAYLOAD_BYTES],
        position=record.location,
        reason=reason[:500],
        code=cast("RefusalCode", error.code),
        facts=error.facts,
    )


class RecordHead(msgspec.Struct, gc=False):
    """The fields that a journal record has in every version."""

    type: str
    id: str
    book: str
    seq: int
    observed_at: int
    checksum: int = 0
    """The checksum of a fill or another executor's event, if `read_head_with_checksum` has decoded it; otherwise 0."""


read_head = msgspec.json.Decoder(RecordHead).decode
_EXECUTOR_TYPES = frozenset(event_type.__name__ for event_type, topic in TOPIC_OF.items() if topic == FILLS)


def read_head_with_checksum(line: bytes) -> RecordHead:
    """Decode the head of a journal record. For an executor's event, such as a fill, also compute its checksum.

    The checksum tells a repeated fill from a different one under the same id.
    """
    head = read_head(line)
    if head.type in _EXECUTOR_TYPES:
        with suppress(*UNREADABLE):  # a newer version may have written it
            head.checksum = checksum_of(decode_trusted(line))
    return head
