"""Reads and checks the manifest chains of a lake: what the lake contains, and where the chains are inconsistent."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from quorum.connectors.store.protocol import Store, get_all
from quorum.lake.format.chain_elements import (
    ChainHead,
    Compaction,
    File,
    Merge,
    SegmentManifest,
    SegmentPlan,
    digest_of,
    read_link,
)
from quorum.lake.format.layout import chain_folder, compactions_folder
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError

READINGS = 3
"""Number of times that a chain with apparent faults is read before the faults are reported."""
_LINK = re.compile(r"\d{20}\.(json|plan)")


class LakeFault(NamedTuple):
    """An error in a lake, and the segment that it affects."""

    segment: str
    """`TOPIC/PARTITION [FIRST, NEXT)`, or `TOPIC/PARTITION` if the error affects no single segment."""
    reason: str

    def __str__(self) -> str:
        return f"{self.segment}: {self.reason}"


@dataclass
class ManifestLink:
    """One link of a partition's hash chain: a manifest, and the SHA-256 of its stored bytes."""

    manifest: SegmentManifest
    sha256: str

    @property
    def segment(self) -> str:
        return segment_of(self.manifest)


@dataclass
class Partition:
    """What the lake has archived of one Kafka partition: its manifests in order, and the files that they name."""

    topic: str
    partition: int
    links: list[ManifestLink] = field(default_factory=list)
    files: dict[str, tuple[File, str]] = field(default_factory=dict)
    """Files that must exist, each with the segment or segments whose rows it contains."""
    planned_merges: dict[str, Merge] = field(default_factory=dict)
    """Unfinished merges, by the key of their plan."""
    planned: set[int] = field(default_factory=set)
    """First offsets of unfinished segments."""
    moved: dict[str, str] = field(default_factory=dict)
    """For each merged file, the file that contains its rows now."""
    merges: int = 0
    merge_sha256: str = ""
    """Number of completed merges, and the digest of the newest."""

    @property
    def name(self) -> str:
        return f"{self.topic}/{self.partition}"

    def add_merge(self, compaction: Compaction, sha256: str) -> None:
        """Replace the files that a compaction has merged by the merged file, in this partition's list."""
        replaced = dict.fromkeys((file.name for file in compaction.replaced), compaction.into.name)
        segments = dict.fromkeys(self.files.pop(name)[1] for name in replaced if name in self.files)
        self.files[compaction.into.name] = (compaction.into, ", ".join(segments) or self.name)
        self.moved = {name: replaced.get(place, place) for name, place in self.moved.items()} | replaced
        self.merges = self.merges + 1
        self.merge_sha256 = sha256


def segment_of(manifest: SegmentManifest) -> str:
    """Return the display name of a segment."""
    return f"{manifest.topic}/{manifest.partition} [{manifest.first:,}, {manifest.next:,})"


def partitions_of(store: Store, topics: Iterable[str] = ()) -> list[tuple[str, int]]:
    """Return the partitions of `topics` or of all topics in a lake. Raises StoreError if a topic has none."""
    existing = store.folders("manifests/")
    selected = list(topics)
    for topic in selected:
        if topic not in existing:
            raise StoreError(f"{store.where}: contains no topic {topic!r}; it has {', '.join(existing) or 'no topic'}")
    if not existing:
        raise StoreError(f"{store.where}: is not a lake: it contains no manifests")
    return [
        (topic, int(name))
        for topic in selected or existing
        for name in store.folders(f"manifests/{topic}/")
        if name.isdecimal()
    ]


def read_partition(store: Store, topic: str, partition: int) -> Partition:
    """Read the manifests of one archived Kafka partition. Raises StoreError if their hash chain has any fault."""
    faults: list[LakeFault] = []
    found = read_settled(store, topic, partition, faults)
    if faults:
        raise StoreError(f"{store.where}: {faults[0]}; run `quorum ops lake verify`")
    return found


def read_settled(store: Store, topic: str, partition: int, faults: list[LakeFault]) -> Partition:
    """Read an archived partition's manifests, and append any inconsistencies to `faults`.

    An archiver or a merge may be writing at the same time, so a reading that is inconsistent or outdated is repeated.
    """
    return _settled(store, _Reader(store, topic, partition), faults)


def read_together(store: Store, partitions: Iterable[tuple[str, int]], faults: list[LakeFault]) -> list[Partition]:
    """Read several partitions as `read_settled` does, but list all of them first.

    They then end at about the same moment, however long their manifests take to read.
    """
    readers = [_Reader(store, topic, partition) for topic, partition in partitions]
    return [_settled(store, reader, faults) for reader in readers]


def _settled(store: Store, reader: _Reader, faults: list[LakeFault]) -> Partition:
    readings = 0
    while True:
        chain = reader.read()
        if not reader.is_outdated:
            readings += 1
            if not reader.faults or readings == READINGS:
                faults += reader.faults
                return chain
        reader = _Reader(store, chain.topic, chain.partition)


class _Reader:
    """Reads the chain of a partition as it was when the reader was created, and checks its consistency."""

    def __init__(self, store: Store, topic: str, partition: int) -> None:
        """List the chain, and get its plans and its head at once: every commit changes them, but no manifest."""
        self._store = store
        self.faults: list[LakeFault] = []
        self.is_outdated = False
        """Whether a listed plan has disappeared: it was carried out during this reading, which may have missed its
        result.
        """
        self._found = Partition(topic, partition)
        self._folder = chain_folder(topic, partition)
        self._merges = compactions_folder(topic, partition)
        self._keys = [listed.key for listed in store.list(self._folder)]
        self._plans = {key: store.get(key) for key in self._link_keys(".plan")}
        self._head = store.get(f"{self._folder}head")

    def read(self) -> Partition:
        for key in self._keys:
            self._check_name(key)
        manifests = self._link_keys(".json")
        for key, data in zip(manifests, get_all(self._store, manifests), strict=True):
            self._read_manifest(key, data or b"")
        for before, link in pairwise([None, *self._found.links]):
            self._check_link(before, link)  # type: ignore[arg-type]  # only the first is None
        self._check_head()
        self._found.files = {
            file.name: (file, link.segment) for link in self._found.links for file in link.manifest.files
        }
        self._check_merges([key for key in self._keys if key.startswith(self._merges)])
        return self._found

    def _link_keys(self, ending: str) -> list[str]:
        return [key for key in self._keys if key.endswith(ending) and not key.startswith(self._merges)]

    def _add_fault(self, reason: str, segment: str = "") -> None:
        self.faults.append(LakeFault(segment or self._found.name, reason))

    def _check_name(self, key: str) -> None:
        name = key.removeprefix(self._merges).removeprefix(self._folder)
        if not _LINK.fullmatch(name) and name != "head":
            self._add_fault(f"{key} does not belong to a chain")

    def _read_manifest(self, key: str, data: bytes) -> None:
        segment = f"{self._found.name} [{int(key[-25:-5]):,}, …)" if key[-25:-5].isdecimal() else self._found.name
        try:
            manifest = read_link(self._store, key, data, SegmentManifest)
        except StoreError as error:
            self._add_fault(f"its manifest is damaged: {error}", segment)
            return
        if encode(manifest) != data or manifest.v != 1:
            self._add_fault(f"its manifest {key} is not in the archiver's format", segment)
        identity = (manifest.topic, manifest.partition, f"{self._folder}{manifest.first:020d}.json")
        if identity != (self._found.topic, self._found.partition, key):
            self._add_fault(f"its manifest {key} belongs to {segment_of(manifest)}", segment)
            return
        self._found.links.append(ManifestLink(manifest, digest_of(data)))

    def _check_link(self, before: ManifestLink | None, link: ManifestLink) -> None:
        manifest = link.manifest
        if manifest.next <= manifest.first or not 0 <= manifest.rows <= manifest.next - manifest.first:
            self._add_fault("its offsets and row count contradict each other", link.segment)
        if before is None:
            if manifest.previous:
                self._add_fault("is missing", f"{self._found.name} […, {manifest.first:,})")
            return
        reached = before.manifest.next
        if manifest.first > reached:
            self._add_fault("is missing", f"{self._found.name} [{reached:,}, {manifest.first:,})")
        elif manifest.first < reached:
            self._add_fault(f"begins before {reached:,}, where the previous segment ends", link.segment)
        elif manifest.previous != before.sha256:
            self._add_fault(f"its manifest was changed: {link.segment} refers to another one", before.segment)

    def _check_head(self) -> None:
        """Check the newest segment against the head, which may lag by one segment only during a commit."""
        links = self._found.links
        starts = [link.manifest.first for link in links]
        is_committing = False
        for key, plan in self._plans.items():
            first = int(key[-25:-5]) if key[-25:-5].isdecimal() else -1
            self.is_outdated |= plan is None
            self._decoded(key, plan or b"", SegmentPlan)
            if first in starts:  # left by a crash after the manifest was written; no longer needed
                is_committing |= first == starts[-1]
            elif not links or first == links[-1].manifest.next:
                self._found.planned.add(first)
            else:
                self._add_fault(f"{key} plans a segment that does not follow the end of the chain")
        head = None if self._head is None else self._decoded(f"{self._folder}head", self._head, ChainHead)
        allowed = [_head_of(self._folder, links[-1:])]
        if is_committing:
            allowed.append(_head_of(self._folder, links[-2:-1]))
        if self._head is not None and head is None:
            return
        if head not in allowed and (links or head is not None):
            self._report_head_mismatch(head)

    def _report_head_mismatch(self, head: ChainHead | None) -> None:
        links = self._found.links
        if head is None:
            self._add_fault("the head of the chain is missing", links[-1].segment)
            return
        first = head.manifest[-25:-5]
        head_link = next((link for link in links if f"{link.manifest.first:020d}" == first), None)
        if head_link is None:
            segment = f"{self._found.name} [{int(first):,}, …)" if first.isdecimal() else self._found.name
            self._add_fault("is missing, although the head of the chain names it", segment)
        elif head_link.sha256 != head.sha256:
            self._add_fault("its manifest does not match the head of the chain: one was changed", head_link.segment)
        else:
            self._add_fault(f"comes after the head of the chain, which names {head_link.segment}", links[-1].segment)

    def _decoded(self, key: str, data: bytes, kind: type[SegmentPlan | ChainHead]) -> ChainHead | None:
        try:
            found = read_link(self._store, key, data, kind)
        except StoreError as error:
            self._add_fault(str(error), self._found.links[-1].segment if self._found.links else "")
            return None
        if data != encode(found):
            self._add_fault(f"{key} is not in the archiver's format")
        return found if isinstance(found, ChainHead) else None

    def _check_merges(self, keys: Sequence[str]) -> None:
        """Check the merges: each must replace files that existed, and its result takes their place."""
        for key in keys:
            data = self._store.get(key)
            if data is None:
                self.is_outdated |= key.endswith(".plan")
                data = b""
            try:
                if key.endswith(".plan"):
                    self._found.planned_merges[key] = read_link(self._store, key, data, Merge)
                else:
                    self._apply_merge(key, read_link(self._store, key, data, Compaction), data)
            except StoreError as error:
                self._add_fault(str(error))

    def _apply_merge(self, key: str, compaction: Compaction, data: bytes) -> None:
        chain = self._found
        stated = compaction.topic, compaction.partition, compaction.number, compaction.previous
        if stated != (chain.topic, chain.partition, chain.merges, chain.merge_sha256) or encode(compaction) != data:
            self._add_fault(f"{key} does not follow the previous merge: one of the two was changed or is missing")
        present = {file.name: chain.files[file.name][0] for file in compaction.replaced if file.name in chain.files}
        if tuple(present.values()) != compaction.replaced:
            self._add_fault(f"{key} replaces files that no manifest names")
        if compaction.into.rows != sum(file.rows for file in compaction.replaced):
            self._add_fault(f"{key} replaces files with one that has a different number of rows")
        chain.add_merge(compaction, digest_of(data))


def _head_of(folder: str, links: Sequence[ManifestLink]) -> ChainHead | None:
    return ChainHead(f"{folder}{links[0].manifest.first:020d}.json", links[0].sha256) if links else None
