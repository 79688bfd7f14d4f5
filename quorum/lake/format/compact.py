"""Merges the small and late files of each completed hour into one file per kind and partition.

A merge is planned, written, and recorded in its own chain before the replaced files are deleted. After a crash, the
next run completes the plan. The records described by the manifests do not change.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive.layout import ROW_GROUP_ROWS, encoded, joined, with_events_as
from quorum.connectors.store.protocol import Store
from quorum.lake.format.chain_elements import Compaction, File, Merge, digest_of, file_of
from quorum.lake.format.chains import Partition, read_partition
from quorum.lake.format.layout import compactions_folder, hour_of, read_file
from quorum.schemas.base import NS_PER_HOUR
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError

MOST_ROWS = 2_097_152
"""Maximum number of rows in a merged file, which is held in memory while it is written. Longer hours get several files.
"""
_ORDERS = (("observed_at", "number", "offset"), ("observed_at", "offset", "entry"), ("observed_at", "id", "offset"))


class Merged(NamedTuple):
    """Result of compacting a partition."""

    merges: int
    files: int
    """Number of files that were replaced."""


def compact(store: Store, topic: str, partition: int, before_ns: int) -> Merged:
    """Merge a partition's small lake files into one per hour and type of event, for hours that end by `before_ns`.

    An interrupted merge is completed first; an interrupt loses no data. Raises StoreError if the manifests have a
    fault, or if a file is missing or damaged.
    """
    chain = read_partition(store, topic, partition)
    merges = list(chain.planned_merges.values())
    for plan_key, merge in chain.planned_merges.items():
        if plan_key >= _next_key(chain, "plan"):
            _write(store, chain, merge)
        _clear(store, chain, plan_key, merge)
    for files in _groups({name: file for name, (file, _) in chain.files.items()}, before_ns):
        first = files[0].name.removesuffix(".parquet").split(".", 1)[0]
        merge = Merge(f"{first}.c{chain.merges:08d}.parquet", tuple(files))
        plan_key = _next_key(chain, "plan")
        if not store.create(plan_key, encode(merge)):
            raise StoreError(
                f"{store.where}/{plan_key}: another compaction is running; run this again when it has ended"
            )
        _write(store, chain, merge)
        _clear(store, chain, plan_key, merge)
        merges.append(merge)
    return Merged(len(merges), sum(len(merge.replaced) for merge in merges))


def _groups(present: Mapping[str, File], before_ns: int) -> Iterator[list[File]]:
    """Yield the groups of files to merge."""
    places: dict[str, list[File]] = {}
    for name in sorted(present):
        if (hour_of(name) + 1) * NS_PER_HOUR <= before_ns:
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


def _next_key(chain: Partition, ending: str) -> str:
    return f"{compactions_folder(chain.topic, chain.partition)}{chain.merges:020d}.{ending}"


def _write(store: Store, chain: Partition, merge: Merge) -> None:
    """Write the merged file, and add the merge to the chain."""
    table = _joined([_read(store, file) for file in merge.replaced])
    data = _readable(store, merge.into, table)
    store.put(merge.into, data)
    compaction = Compaction(
        topic=chain.topic,
        partition=chain.partition,
        number=chain.merges,
        into=file_of(merge.into, data, table.num_rows),
        replaced=merge.replaced,
        previous=chain.merge_sha256,
    )
    content = encode(compaction)
    key = _next_key(chain, "json")
    if not store.create(key, content) and store.get(key) != content:
        raise StoreError(f"{store.where}/{key}: another compaction wrote it; run this again")
    chain.add_merge(compaction, digest_of(content))


def _readable(store: Store, name: str, table: pa.Table) -> bytes:
    """Encode a merged file. A flood of equal records stays uncompressed, or readers would refuse the whole hour."""
    try:
        data = encoded(table)
        read_file(store, name, data)
    except StoreError:
        file = pa.BufferOutputStream()
        pq.write_table(
            with_events_as(table, pa.string()), file, ROW_GROUP_ROWS, compression="none", use_dictionary=False
        )
        data = file.getvalue().to_pybytes()
        read_file(store, name, data)
    return data


def _read(store: Store, file: File) -> pa.Table:
    data = store.get(file.name)
    if data is None or digest_of(data) != file.sha256:
        what = "is missing" if data is None else "is damaged"
        raise StoreError(f"{store.where}/{file.name}: {what}; run `quorum ops lake verify`")
    return read_file(store, file.name, data)


def _clear(store: Store, chain: Partition, plan_key: str, merge: Merge) -> None:
    """Delete a plan and those of its files that the chain does not need. A rival's merge may have taken its number."""
    for name in merge.names:
        if name not in chain.files:
            store.delete(name)
    store.delete(plan_key)


def _joined(tables: Sequence[pa.Table]) -> pa.Table:
    """Concatenate files of one kind, with the same sort order as each of them."""
    table = joined(tables).unify_dictionaries().combine_chunks()
    names = set(table.column_names)
    order = next((order for order in _ORDERS if names.issuperset(order)), ("timestamp_ms", "offset"))
    return table.sort_by([(name, "ascending") for name in order])
