"""Verifies that nothing in a lake has been changed, lost, added or reordered since it was written.

A chain cannot show that its newest end was cut off together with the head. To detect that too, keep the digests in
`VerifyReport.heads` elsewhere and pass them to the next verification. An archiver and a compaction may run at the same
time.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

import msgspec
import pyarrow as pa

from quorum.archive.layout import encoded, joined
from quorum.connectors.store.protocol import Store
from quorum.files.atomic_writes import atomic_write
from quorum.files.overwriting import check_overwrite, loss_of_file
from quorum.lake.format.chain_elements import File, SegmentManifest
from quorum.lake.format.chains import LakeFault, ManifestLink, Partition, partitions_of, read_settled, read_together
from quorum.lake.format.journal import TOPIC as JOURNAL
from quorum.lake.format.kafka_record import table_sha256s
from quorum.lake.format.layout import read_file
from quorum.lake.format.records import between, files_of, read_table
from quorum.schemas.errors import FileAccess, StoreError

THREADS = 8
_SEGMENT = re.compile(r"-(\d{4})-(\d{20})(\.c\d{8})?\.parquet$")


@dataclass
class VerifyReport:
    """The result of verifying a lake's files against the digests in its manifests."""

    faults: list[LakeFault]
    segments: int
    rows: int
    files: int
    bytes: int
    heads: dict[str, str]
    """SHA-256 of the newest manifest by `TOPIC/PARTITION`."""
    chains: list[Partition]


def verify(
    store: Store,
    *,
    topics: Sequence[str] = (),
    deep: bool = False,
    heads: Mapping[str, str] | None = None,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
) -> VerifyReport:
    """Verify the chains, and the size and SHA-256 of every file; with `deep`, also the rows in them.

    `heads` are digests from an earlier verification, which must still be in their chains. `progress` is called with the
    bytes done and the total. Raises StoreError if there is no lake, or if it cannot be read.
    """
    faults: list[LakeFault] = []
    with threads(THREADS) as pool:
        partitions = partitions_of(store, topics)
        stored = _listed(store, topics)  # before the chains, so that files written in the meantime are no fault
        chains = list(pool.map(lambda partition: read_settled(store, partition[0], partition[1], faults), partitions))
        _check_heads(chains, heads or {}, faults)
        _check_listing(store, chains, stored, faults)
        _check_files(store, chains, pool, progress, faults)
        if deep:
            rows = _rows_of_merged(chains)
            links = [(chain, link, rows) for chain in chains for link in chain.links]
            for done, found in enumerate(pool.map(lambda each: _content_fault(store, *each), links), 1):
                faults += [found] if found else []
                progress(done, len(links))
    manifests = [link.manifest for chain in chains for link in chain.links]
    present = [file for chain in chains for file, _ in chain.files.values()]
    return VerifyReport(
        faults=sorted(set(faults)),
        segments=len(manifests),
        rows=sum(manifest.rows for manifest in manifests),
        files=len(present),
        bytes=sum(file.bytes for file in present),
        heads={chain.name: chain.links[-1].sha256 for chain in chains if chain.links},
        chains=chains,
    )


def verify_partitions(
    store: Store, wanted: Mapping[str, int | None], progress: Callable[[int, int], None]
) -> tuple[list[Partition], list[LakeFault]]:
    """Verify some partitions as `verify` does, and return them with the faults that were found.

    `wanted` maps each topic to a partition, or to None for all of them. The lake need not have these topics.
    """
    faults: list[LakeFault] = []
    stored = [
        name
        for topic, partition in wanted.items()
        for name in _listed(store, [topic])
        if name.endswith(".parquet") and (not (found := _SEGMENT.search(name)) or partition in (None, int(found[1])))
    ]
    partitions = [
        (topic, int(name))
        for topic, partition in wanted.items()
        for name in store.folders(f"manifests/{topic}/")
        if name.isdecimal() and partition in (None, int(name))
    ]
    chains = read_together(store, partitions, faults)
    _check_listing(store, chains, stored, faults)
    with threads(THREADS) as pool:
        _check_files(store, chains, pool, progress, faults)
    return chains, faults


@contextmanager
def threads(count: int) -> Iterator[ThreadPoolExecutor]:
    """Yield a thread pool that starts no further tasks after an error or an interrupt."""
    pool = ThreadPoolExecutor(count)
    try:
        yield pool
    finally:
        pool.shutdown(cancel_futures=True)


def _check_heads(chains: Sequence[Partition], heads: Mapping[str, str], faults: list[LakeFault]) -> None:
    digests = {chain.name: {link.sha256 for link in chain.links} for chain in chains}
    for name, digest in heads.items():
        if digest not in digests.get(name, ()):
            reason = (
                f"the head {digest[:12]}… that you saved is not in the chain: newest segments were removed or rewritten"
            )
            faults.append(LakeFault(name, reason))


def _listed(store: Store, topics: Sequence[str]) -> list[str]:
    roots = [f"raw/{topic}/" for topic in topics] + ["journal/"] * (JOURNAL in topics)
    return [listed.key for root in roots or ["raw/", "journal/"] for listed in store.list(root)]


def _check_listing(store: Store, chains: Sequence[Partition], stored: Sequence[str], faults: list[LakeFault]) -> None:
    """Add a fault for each file in the store that no chain names."""
    known_files: set[str] = set()
    planned: dict[tuple[str, int], set[int]] = defaultdict(set)
    for chain in chains:
        known_files.update(chain.files, *(merge.names for merge in chain.planned_merges.values()))
        planned[chain.topic, chain.partition] |= chain.planned
    for name in stored:
        if name in known_files:
            continue
        topic = JOURNAL if name.startswith("journal/") else name.split("/")[1]
        found = _SEGMENT.search(name)
        is_planned = found is not None and int(found[2]) in planned[topic, int(found[1])]
        if not is_planned and store.get(name) is not None:  # otherwise a merge has replaced it in the meantime
            partition = f"/{int(found[1])} [{int(found[2]):,}, …)" if found else ""
            faults.append(LakeFault(f"{topic}{partition}", f"{name} is not in any manifest"))


def _check_files(
    store: Store,
    chains: Sequence[Partition],
    pool: ThreadPoolExecutor,
    progress: Callable[[int, int], None],
    faults: list[LakeFault],
) -> None:
    files = [each for chain in chains for each in chain.files.values()]
    total = sum(file.bytes for file, _ in files)
    done = 0
    faulty: dict[str, LakeFault] = {}
    reasons = pool.map(lambda each: file_fault(each[0], store.get(each[0].name)), files)
    for (file, segment), reason in zip(files, reasons, strict=True):
        if reason:
            faulty[file.name] = LakeFault(segment, reason)
        done += file.bytes
        progress(done, total)
    for chain in chains:
        if names := faulty.keys() & chain.files.keys():
            merged_since = read_settled(store, chain.topic, chain.partition, []).moved.keys() - chain.moved.keys()
            faults += [faulty[name] for name in names - merged_since]


def file_fault(file: File, data: bytes | None) -> str:
    """Return how a lake file's `data` differs from the size and SHA-256 in its manifest, or an empty string."""
    if data is None:
        return f"{file.name} is missing"
    if len(data) != file.bytes:
        return f"{file.name} has {len(data):,} bytes, not {file.bytes:,}"
    if sha256(data).hexdigest() != file.sha256:
        return f"{file.name} was changed: its SHA-256 differs"
    return ""


def _content_fault(store: Store, chain: Partition, link: ManifestLink, rows: Mapping[str, int]) -> LakeFault | None:
    manifest = link.manifest
    try:
        records = read_table(store, [manifest], chain.moved)
        if len(records) != manifest.rows or table_sha256s(records, [len(records)]) != [manifest.content_sha256]:
            return LakeFault(link.segment, "its records differ from the archived ones: content_sha256 does not match")
        for name in _misleading_merges(store, manifest, records, chain.moved, rows):
            return LakeFault(link.segment, f"{name} has other rows than the files that were merged into it")
    except StoreError as error:
        return LakeFault(link.segment, f"its records cannot be read: {error}")
    return None


def _rows_of_merged(chains: Sequence[Partition]) -> Counter[str]:
    """Return how many rows each merged file must have, according to the manifests."""
    rows: Counter[str] = Counter()
    for chain in chains:
        for file in (file for link in chain.links for file in link.manifest.files if file.name in chain.moved):
            rows[chain.moved[file.name]] += file.rows
    return rows


def _misleading_merges(
    store: Store, manifest: SegmentManifest, records: pa.Table, moved: Mapping[str, str], rows: Mapping[str, int]
) -> Iterator[str]:
    """Yield the merged files that show a segment differently than the archiver did.

    No manifest has the digest of a merged file. It could keep the true records, but have other values in the columns
    that replays and SQL read. So the segment's files are made again from its records, and compared row by row.
    """
    merged = {file.name: moved[file.name] for file in manifest.files if file.name in moved}
    if not merged:
        return
    made = {each.name: each.data for each in files_of(manifest.topic, manifest.partition, manifest.first, records)}
    for original, name in merged.items():
        found = read_file(store, name, store.get(name))
        is_in_place = name.rsplit("-", 1)[0] == original.rsplit("-", 1)[0]  # the same hour, kind and partition
        if not (is_in_place and len(found) == rows[name] and original in made) or not _has_same_rows(
            between(found, manifest.first, manifest.next), read_file(store, original, made[original])
        ):
            yield name


def _has_same_rows(a: pa.Table, b: pa.Table) -> bool:
    """Compare two tables of one kind, in any order. They are compared as files, in which NaN equals NaN."""
    order = [(name, "ascending") for name in ("offset", "entry") if name in b.column_names]
    try:
        both = joined([a.sort_by(order), b.sort_by(order)]).unify_dictionaries().combine_chunks()
    except pa.ArrowException:  # they have other columns
        return False
    return encoded(both.slice(0, len(a))) == encoded(both.slice(len(a)))


def read_heads(file: Path, topics: Sequence[str]) -> dict[str, str]:
    """Read the newest manifests' digests that an earlier verification saved, for some topics or all.

    Raises StoreError.
    """
    try:
        found = msgspec.json.decode(file.read_bytes(), type=dict[str, str])
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StoreError(f"{file}: is not a file written by --save-heads: {error}") from None
    return {name: sha for name, sha in found.items() if not topics or name.rpartition("/")[0] in topics}


def save_heads(path: Path, heads: dict[str, str], verified: dict[str, str]) -> None:
    """Save the digest of each partition's newest manifest, so that a later verification detects truncation.

    The file's other heads stay. One that the lake was not `verified` against is evidence, and takes the user's word to
    replace. Raises StoreError.
    """
    try:
        saved = read_heads(path, ()) if path.is_file() else {}
        is_lost = any(sha not in (heads.get(name, sha), verified.get(name)) for name, sha in saved.items())
        loss = "has earlier heads that were not checked with --heads" if is_lost else ""
    except StoreError:
        saved = {}
        loss = loss_of_file(path)
    check_overwrite(path, loss, StoreError)
    with FileAccess(path, "written", StoreError), atomic_write(path.resolve() if path.is_file() else path) as part:
        part.write_bytes(msgspec.json.format(msgspec.json.encode(saved | heads, order="sorted"), indent=2) + b"\n")
