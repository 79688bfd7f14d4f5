"""Merges the small and late files of each completed hour into one file per kind and partition.

A merge is planned, written, and recorded in its own chain before the replaced files are deleted. After a crash, the
next run completes the plan. The records described by the manifests do not change.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from quorum.connectors.archive.folders import encoded, joined
from quorum.connectors.lake.layout import chain_folder
from quorum.connectors.lake.links import Compaction, File, Manifest, Merge, digest_of, file_of, read_link
from quorum.connectors.store.protocol import Store
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError

MOST_ROWS = 2_097_152
"""Maximum number of rows in a merged file, which is held in memory while it is written. Longer hours get several files.
"""
_HOUR = re.compile(r"/year=(\d+)/month=(\d+)/day=(\d+)/hour=(\d+)/")
_ORDERS = (("observed_at", "number", "offset"), ("observed_at", "offset", "entry"), ("observed_at", "id", "offset"))


class Merged(NamedTuple):
    """Result of compacting a partition."""

    merges: int
    files: int
    """Number of files that were replaced."""


def compactions_folder(topic: str, partition: int) -> str:
    """Return the folder of a partition's merges."""
    return f"{chain_folder(topic, partition)}compactions/"


def compactions(store: Store, topic: str, partition: int) -> Iterator[tuple[str, bytes]]:
    """Yield the key and content of a partition's merges, oldest first."""
    for listed in list(store.list(compactions_folder(topic, partition))):
        if listed.key.endswith(".json") and (data := store.get(listed.key)) is not None:
            yield listed.key, data


def moved(store: Store, topic: str, partition: int) -> dict[str, str]:
    """Return, for each merged file, the file that contains its rows now. Raises StoreError if a merge is invalid."""
    found: dict[str, str] = {}
    for key, data in compactions(store, topic, partition):
        found = after_merge(found, read_link(store, key, data, Compaction))
    return found


def after_merge(moved: Mapping[str, str], compaction: Compaction) -> dict[str, str]:
    """Return `moved` as it is after one more merge."""
    replaced, into = {file.name for file in compaction.replaced}, compaction.into.name
    found = {name: into if place in replaced else place for name, place in moved.items()}
    return found | dict.fromkeys(sorted(replaced), into)


def compact(store: Store, topic: str, partition: int, manifests: Sequence[Manifest], before_ns: int) -> Merged:
    """Merge the files of every hour that ends by `before_ns`.

    Raises StoreError if a file is missing or damaged. An interrupt loses no data.
    """
    chain = _Merges(store, topic, partition)
    merges = files = chain.finish()
    merges = min(merges, 1)
    present = chain.present(manifests)
    for group in _groups(present, before_ns):
        chain.merge(group)
        merges, files = merges + 1, files + len(group)
    return Merged(merges, files)


def _groups(present: Mapping[str, File], before_ns: int) -> Iterator[list[File]]:
    """Yield the groups of files to merge."""
    places: dict[str, list[File]] = {}
    for name in sorted(present):
        if _hour_end(name) <= before_ns:
            places.setdefault(name.rsplit("-", 1)[0], []).append(present[name])
    for files in places.values():
        group: list[File] = []
        for file in files:
            if group and sum(each.rows for each in group) + file.rows > MOST_ROWS:
                if len(group) > 1:
                    yield group
                group = []
            group.append(file)
        if len(group) > 1:
            yield group


def _hour_end(name: str) -> int:
    """Return the end of the hour that a file's folder names."""
    found = _HOUR.search(name)
    if found is None:
        raise StoreError(f"{name}: is not in the folder of an hour; run `quorum ops lake verify`")
    year, month, day, hour = map(int, found.groups())
    return (int(datetime(year, month, day, hour, tzinfo=UTC).timestamp()) + 3_600) * NS_PER_S


class _Merges:
    """The chain of a partition's merges."""

    def __init__(self, store: Store, topic: str, partition: int) -> None:
        self._store, self._topic, self._partition = store, topic, partition
        self._folder = compactions_folder(topic, partition)
        self._number, self._previous = 0, ""
        for _, data in compactions(store, topic, partition):
            self._number, self._previous = self._number + 1, digest_of(data)

    def finish(self) -> int:
        """Complete an interrupted merge, and return the number of files that it replaced."""
        for listed in list(self._store.list(self._folder)):
            if listed.key.endswith(".plan") and (data := self._store.get(listed.key)) is not None:
                merge = read_link(self._store, listed.key, data, Merge)
                if self._store.get(f"{listed.key.removesuffix('.plan')}.json") is None:
                    self._write(merge)
                self._clear(listed.key, merge)
                return len(merge.replaced)
        return 0

    def present(self, manifests: Sequence[Manifest]) -> dict[str, File]:
        """Return the files that currently contain the partition's rows."""
        found = {file.name: file for manifest in manifests for file in manifest.files}
        for key, data in compactions(self._store, self._topic, self._partition):
            compaction = read_link(self._store, key, data, Compaction)
            for file in compaction.replaced:
                found.pop(file.name, None)
            found[compaction.into.name] = compaction.into
        return found

    def merge(self, files: Sequence[File]) -> None:
        """Merge several files into one."""
        first = files[0].name.removesuffix(".parquet").split(".", 1)[0]
        merge = Merge(f"{first}.c{self._number:08d}.parquet", tuple(files))
        plan_key = f"{self._folder}{self._number:020d}.plan"
        if not self._store.create(plan_key, encode(merge)):
            raise StoreError(
                f"{self._store.where}/{plan_key}: another compaction is running; run this again when it has ended"
            )
        self._write(merge)
        self._clear(plan_key, merge)

    def _write(self, merge: Merge) -> None:
        table = _joined([self._read(file) for file in merge.replaced])
        data = encoded(table)
        self._store.put(merge.into, data)
        compaction = Compaction(
            topic=self._topic,
            partition=self._partition,
            number=self._number,
            into=file_of(merge.into, data, table.num_rows),
            replaced=merge.replaced,
            previous=self._previous,
        )
        content, key = encode(compaction), f"{self._folder}{self._number:020d}.json"
        if not self._store.create(key, content) and self._store.get(key) != content:
            raise StoreError(f"{self._store.where}/{key}: another compaction wrote it; run this again")
        self._number, self._previous = self._number + 1, digest_of(content)

    def _read(self, file: File) -> pa.Table:
        data = self._store.get(file.name)
        if data is None or digest_of(data) != file.sha256:
            what = "is missing" if data is None else "is damaged"
            raise StoreError(f"{self._store.where}/{file.name}: {what}; run `quorum ops lake verify`")
        return pq.read_table(pa.BufferReader(data))

    def _clear(self, plan_key: str, merge: Merge) -> None:
        for file in merge.replaced:
            self._store.delete(file.name)
        self._store.delete(plan_key)


def _joined(tables: Sequence[pa.Table]) -> pa.Table:
    """Concatenate files of one kind, with the same sort order as each of them."""
    table = joined(tables).unify_dictionaries().combine_chunks()
    names = set(table.column_names)
    order = next((order for order in _ORDERS if names.issuperset(order)), ("timestamp_ms", "offset"))
    return table.sort_by([(name, "ascending") for name in order])
