"""The chain of a partition's segments. Each manifest contains the digest of the previous one.

A segment is committed by atomically creating one object, so a crash leaves neither a gap nor a duplicate. After a
crash, the plan makes the next archiver write the same segment again, under the same file names.
"""

from collections.abc import Sequence

import pyarrow as pa

from quorum.connectors.store.protocol import Store
from quorum.lake.format.chain_elements import ChainHead, SegmentManifest, SegmentPlan, digest_of, file_of, read_link
from quorum.lake.format.chains import read_partition
from quorum.lake.format.kafka_record import KafkaRecord, table_sha256s
from quorum.lake.format.layout import chain_folder, raw_records, raw_table
from quorum.lake.format.records import files_of, read_table
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError

_RIVAL = "another archiver writes to this lake; stop one of them"


class ManifestChain:
    """Appends archived segments of one Kafka partition to its hash chain of manifests, one at a time."""

    def __init__(self, store: Store, topic: str, partition: int) -> None:
        """Reads nothing yet."""
        self._store = store
        self._topic = topic
        self._partition = partition
        self._folder = chain_folder(topic, partition)
        self._newest: SegmentManifest | None = None
        self.head: ChainHead | None = None
        """Key and digest of the newest manifest, if there is one. Any thread may read it."""

    @property
    def previous(self) -> str:
        """SHA-256 of the newest manifest; empty if there is none."""
        return self.head.sha256 if self.head else ""

    @property
    def _next(self) -> int | None:
        return self._newest.next if self._newest else None

    def newest_records(self, count: int) -> list[KafkaRecord]:
        """Return the last `count` records of the newest segment. Raises StoreError if they cannot be read."""
        if self._newest is None:
            return []
        try:
            table = read_table(self._store, [self._newest], {})
        except StoreError:  # its files may have been merged, which only the whole chain shows
            moved = read_partition(self._store, self._topic, self._partition).moved
            table = read_table(self._store, [self._newest], moved)
        return raw_records(table.slice(max(0, len(table) - count)))

    def next(self) -> int | None:
        """Find the newest manifest and return the offset at which its segment ends, or None for a new lake.

        Completes a commit that was interrupted after its manifest. Raises StoreError if the manifest named by the head
        is missing or different.
        """
        self._newest = None
        self.head = None
        head_key = f"{self._folder}head"
        data = self._store.get(head_key)
        newest = ""
        if data is not None:
            head = read_link(self._store, head_key, data, ChainHead)
            newest = head.manifest
            self._read_manifest(newest, head.sha256)
        keys = [listed.key for listed in self._store.list(self._folder, newest)]
        newer = [key for key in keys if _is_manifest(key)]
        if newer:
            self._read_manifest(newer[-1])
        plan_key = f"{(newer or [newest])[-1].removesuffix('json')}plan"
        if newer or plan_key in keys:
            self._close((newer or [newest])[-1], plan_key)
        return self._next

    def plan(self, first: int, next_: int) -> int:
        """Save the offset `next_` as the end of the segment that starts at `first`, and return the end to use.

        If an interrupted archiver has already saved another end, that one is returned. Raises StoreError if the segment
        has been committed in the meantime.
        """
        plan_key = self._key(first, "plan")
        if not self._store.create(plan_key, encode(SegmentPlan(next_))):
            data = self._store.get(plan_key)
            if data is None:  # removed between the two calls: the segment was committed
                raise StoreError(f"{self._store.where}/{plan_key}: was removed; {_RIVAL}")
            next_ = read_link(self._store, plan_key, data, SegmentPlan).next
        if self._store.get(self._key(first, "json")) is not None:  # a plan that we found may be late too
            self._store.delete(plan_key)
            raise StoreError(f"{self._store.where}/{self._key(first, 'json')}: already exists; {_RIVAL}")
        return next_

    def commit(self, first: int, next_: int, records: Sequence[KafkaRecord] | pa.Table) -> SegmentManifest:
        """Write a segment's files, then its manifest. Both may already exist after a crash.

        `records` are those of [first, next_) in the order of their offsets, or their `raw_table`. Raises StoreError if
        a different segment has been committed there, and ValueError if the segment does not follow the newest one.
        """
        if self._next not in {None, first} or not first < next_:
            raise ValueError(f"{self._topic}/{self._partition}: [{first}, {next_}) does not follow {self._next}")
        table = records if isinstance(records, pa.Table) else raw_table(self._partition, records)
        if len(table) and not first <= table["offset"][0].as_py() <= table["offset"][-1].as_py() < next_:
            raise ValueError(f"{self._topic}/{self._partition}: records are outside [{first}, {next_})")
        files = files_of(self._topic, self._partition, first, table)
        manifest = SegmentManifest(
            topic=self._topic,
            partition=self._partition,
            first=first,
            next=next_,
            rows=len(table),
            observed_from=min((file.first_at for file in files), default=0),
            observed_to=max((file.last_at for file in files), default=0),
            content_sha256=table_sha256s(table, [len(table)])[0],
            files=tuple(file_of(file.name, file.data, file.rows) for file in files),
            previous=self.previous,
        )
        data = encode(manifest)
        key = self._key(first, "json")
        for file in files:
            self._store.put(file.name, file.data)
        if not self._store.create(key, data) and self._store.get(key) != data:
            raise StoreError(f"{self._store.where}/{key}: contains a different segment; {_RIVAL}")
        self._newest = manifest
        self.head = ChainHead(key, digest_of(data))
        self._close(key, self._key(first, "plan"))
        return manifest

    def _close(self, key: str, plan_key: str) -> None:
        """Finish a commit whose manifest has been written.

        If this archiver was replaced meanwhile, its write has set the head back, so it moves it on to the end.
        """
        digest = self.previous
        end = self._next or 0
        while True:
            self._store.put(f"{self._folder}head", encode(ChainHead(key, digest)))
            key = self._key(end, "json")
            data = self._store.get(key)
            if data is None:
                break
            digest = digest_of(data)
            end = max(end + 1, read_link(self._store, key, data, SegmentManifest).next)
        self._store.delete(plan_key)

    def _read_manifest(self, key: str, sha256: str = "") -> None:
        data = self._store.get(key)
        if data is None:
            raise StoreError(
                f"{self._store.where}/{key}: is missing, although the head names it; run `quorum ops lake verify`"
            )
        self.head = ChainHead(key, digest_of(data))
        if sha256 and self.previous != sha256:
            raise StoreError(f"{self._store.where}/{key}: does not match the head; run `quorum ops lake verify`")
        self._newest = read_link(self._store, key, data, SegmentManifest)

    def _key(self, first: int, ending: str) -> str:
        return f"{self._folder}{first:020d}.{ending}"


def _is_manifest(key: str) -> bool:
    return key.endswith(".json") and "/compactions/" not in key
