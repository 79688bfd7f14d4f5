"""The records that make up the lake's hash chain: manifests of segments, merges, plans, and the pointer to its end."""

from hashlib import sha256

import msgspec

from quorum.connectors.store.protocol import Store
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import StoreError


class File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name, SHA-256, size and number of rows of one Parquet file in the lake."""

    name: str
    """Key in the store."""
    sha256: str
    bytes: int
    rows: int


class SegmentManifest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Describes one archived segment of a Kafka partition: its offsets [first, next), and the files that hold them."""

    v: int = 1
    topic: str
    partition: int
    first: int
    next: int
    rows: int
    """Number of records. It excludes offsets of transaction markers and of aborted records."""
    observed_from: int
    observed_to: int
    """Earliest and latest `observed_at` of the events in ns; 0 if there are none."""
    content_sha256: str
    """Digest of the records, independent of their files: see `table_sha256s` of `lake.format.kafka_record`."""
    files: tuple[File, ...]
    previous: str
    """SHA-256 of the previous manifest; empty in the first."""


class Compaction(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A completed merge of a partition's files into one."""

    v: int = 1
    topic: str
    partition: int
    number: int
    into: File
    replaced: tuple[File, ...]
    previous: str
    """SHA-256 of the previous compaction; empty in the first."""


class Merge(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The plan for merging small lake files into one.

    It is saved first, so that an interrupted merge can be finished.
    """

    into: str
    replaced: tuple[File, ...]

    @property
    def names(self) -> list[str]:
        """The keys of the merged file and of the files that it replaces.

        Until the merge is complete, any may be missing.
        """
        return [self.into, *(file.name for file in self.replaced)]


class SegmentPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The Kafka offset at which the segment being archived will end, saved so that a restart writes the
    same segment.
    """

    next: int


class ChainHead(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Pointer to the newest manifest."""

    manifest: str
    """Key in the store."""
    sha256: str


def digest_of(data: bytes) -> str:
    """Return the SHA-256 by which a manifest refers to the previous one."""
    return sha256(data).hexdigest()


def file_of(name: str, data: bytes, rows: int) -> File:
    """Return the name, SHA-256, size and number of rows of a data file, for its manifest."""
    return File(name, digest_of(data), len(data), rows)


def read_link[S: msgspec.Struct](store: Store, key: str, data: bytes, kind: type[S]) -> S:
    """Decode a manifest or another record of the lake's hash chain from JSON. Raises StoreError if it is invalid."""
    try:
        return msgspec.json.decode(data, type=kind)
    except UNREADABLE as error:
        raise StoreError(f"{store.where}/{key}: is not a valid record of the chain: {error}") from None
