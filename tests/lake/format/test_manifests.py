"""Segments are committed completely and exactly once, despite crashes, retries and competing archivers."""

import shutil
from pathlib import Path

import pytest

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.chain_elements import Merge, SegmentPlan
from quorum.lake.format.chains import read_partition
from quorum.lake.format.compact import compact
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.layout import chain_folder, compactions_folder
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.format.verify import verify
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError
from tests.support.lake.lakes import Crash, Dying, fill, segments, small_lake
from tests.support.lake.reference import records_of
from tests.support.tiers import sized

TICKS = segments("ticks", 4)
FAR_NS = 2**62
crashing = pytest.mark.parametrize(
    "after", [pytest.param(False, marks=pytest.mark.slow), pytest.param(True, marks=pytest.mark.nightly)]
)
"""A crash after one change leaves the same files as a crash before the next."""


def archive(store: FolderStore, records: list[KafkaRecord], end: int) -> None:
    """Archive the remaining records as a restarted archiver does, in segments of another size."""
    chain = ManifestChain(store, "ticks", 0)
    at = chain.next() or 0
    while at < end:
        next_ = chain.plan(at, min(end, at + 7))
        chain.commit(at, next_, [record for record in records if at <= record.offset < next_])
        at = next_


@crashing
def test_a_crash_while_archiving_leaves_no_gaps_or_duplicates(tmp_path: Path, after: bool) -> None:
    written = TICKS[: sized(2, nightly=4)]
    records = [record for _, _, some in written for record in some]
    changes = 0
    while True:
        changes += 1
        root = tmp_path / f"{changes}"
        try:
            fill(Dying(root, changes, after=after), "ticks", 0, written)
        except Crash:
            if list(FolderStore(root).list("")):
                assert not verify(FolderStore(root), deep=True).faults, changes
        else:
            break
        archive(FolderStore(root), records, written[-1][1])
        store = FolderStore(root)
        report = verify(store, deep=True)
        assert not report.faults, changes
        found = read_partition(store, "ticks", 0)
        assert [record for link in found.links for record in records_of(store, link.manifest)] == records
    assert changes > 7.5 * len(written)


@crashing
def test_a_crash_during_compaction_loses_no_records(tmp_path: Path, after: bool) -> None:
    fill(FolderStore(tmp_path / "filled"), "ticks", 0, TICKS)
    changes = 0
    while True:
        changes += 1
        root = shutil.copytree(tmp_path / "filled", tmp_path / f"{changes}")
        dying = Dying(root, changes, after=after)
        manifests = [link.manifest for link in read_partition(dying, "ticks", 0).links]
        try:
            compact(dying, "ticks", 0, FAR_NS)
        except Crash:
            assert not verify(FolderStore(root), deep=True).faults, changes
        else:
            break
        store = FolderStore(root)
        compact(store, "ticks", 0, FAR_NS)
        assert not verify(store, deep=True).faults, changes
        records = [record for _, _, some in TICKS for record in some]
        assert [record for manifest in manifests for record in records_of(store, manifest)] == records
    assert changes > 20


@pytest.mark.slow
def test_compaction_leaves_one_file_per_hour_kind_and_partition(tmp_path: Path) -> None:
    store = small_lake(tmp_path)
    before = verify(store)
    for topic, partition in (("ticks", 0), ("ticks", 3), ("control", 0), ("journal", 1)):
        compact(store, topic, partition, FAR_NS)
        assert compact(store, topic, partition, FAR_NS).files == 0
    report = verify(store, deep=True)
    assert not report.faults
    assert report.files < before.files
    names = [listed.key.rsplit("-", 1)[0] for listed in store.list("") if listed.key.endswith(".parquet")]
    assert len(names) == len(set(names)) == report.files


def test_the_plan_of_a_compaction_that_lost_a_race_deletes_no_records(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    fill(store, "ticks", 0, TICKS)
    assert compact(store, "ticks", 0, FAR_NS).merges
    needed = tuple(file for file, _ in read_partition(store, "ticks", 0).files.values())
    lost = Merge("raw/ticks/lost.parquet", needed)
    store.put(lost.into, b"written before the rival's merge was noticed")
    store.put(f"{compactions_folder('ticks', 0)}{0:020d}.plan", encode(lost))
    compact(store, "ticks", 0, FAR_NS)
    assert not verify(store, deep=True).faults
    assert not read_partition(store, "ticks", 0).planned_merges


def test_a_compacted_partition_can_grow_and_be_compacted_again(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    for some in (TICKS[:2], TICKS[2:]):
        fill(store, "ticks", 0, some)
        assert compact(store, "ticks", 0, FAR_NS).merges
    assert not verify(store, deep=True).faults


@pytest.mark.slow
def test_compaction_skips_unfinished_hours(tmp_path: Path) -> None:
    store = small_lake(tmp_path)
    assert compact(store, "ticks", 0, 0).files == 0


def test_a_second_archiver_cannot_commit_conflicting_segments(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    first = ManifestChain(store, "ticks", 0)
    second = ManifestChain(store, "ticks", 0)
    assert first.next() is second.next() is None
    start, next_, records = TICKS[0]
    first.plan(start, next_)
    assert second.plan(start, next_ + 5) == next_
    first.commit(start, next_, records)
    second.commit(start, next_, records)  # the same segment: nothing is lost or duplicated
    with pytest.raises(StoreError, match="already exists; another archiver"):
        second.plan(start, 5)
    with pytest.raises(StoreError, match="contains a different segment; another archiver"):
        ManifestChain(store, "ticks", 0).commit(start, next_, records[1:])


def test_a_replaced_archiver_does_not_follow_a_late_plan_for_a_committed_segment(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    start, next_, _ = TICKS[0]
    replaced = ManifestChain(store, "ticks", 0)
    fill(store, "ticks", 0, TICKS[:1])
    # Another replaced archiver has died before it could withdraw this plan. Following it would overwrite the files.
    assert store.create(f"{chain_folder('ticks', 0)}{start:020d}.plan", encode(SegmentPlan(next_ - 1)))
    with pytest.raises(StoreError, match="already exists; another archiver"):
        replaced.plan(start, next_)
    assert not verify(store).faults


def test_rejects_a_segment_after_a_gap_and_records_outside_it(tmp_path: Path) -> None:
    chain = ManifestChain(FolderStore(tmp_path), "ticks", 0)
    chain.commit(0, 10, TICKS[0][2])
    with pytest.raises(ValueError, match="does not follow 10"):
        chain.commit(20, 30, TICKS[2][2])
    with pytest.raises(ValueError, match="are outside"):
        chain.commit(10, 20, TICKS[2][2])


def test_a_segment_without_records_has_a_manifest_but_no_files(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    manifest = ManifestChain(store, "ticks", 0).commit(5, 9, [])
    assert (manifest.rows, manifest.files) == (0, ())
    assert list(records_of(store, manifest)) == []
    assert ManifestChain(store, "ticks", 0).next() == 9


def test_a_missing_or_altered_newest_manifest_is_detected(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    fill(store, "ticks", 0, TICKS)
    newest = "manifests/ticks/0000/00000000000000000030.json"
    data = store.get(newest) or b""
    store.put(newest, data.replace(b'"rows":9', b'"rows":8'))
    with pytest.raises(StoreError, match="does not match the head"):
        ManifestChain(store, "ticks", 0).next()
    store.delete(newest)
    with pytest.raises(StoreError, match="is missing, although the head names it"):
        ManifestChain(store, "ticks", 0).next()


def test_a_slow_archiver_that_was_replaced_leaves_the_head_at_the_end(tmp_path: Path) -> None:
    first, *later = segments("ticks", 3)

    class Slow(FolderStore):
        def put(self, key: str, data: bytes) -> None:
            while key.endswith("head") and later:
                fill(FolderStore(tmp_path), "ticks", 0, [later.pop(0)])
            super().put(key, data)

    fill(Slow(tmp_path), "ticks", 0, [first])
    report = verify(FolderStore(tmp_path))
    assert (report.faults, len(report.chains[0].links)) == ([], 3)


def test_the_next_archiver_repairs_a_head_that_was_set_back(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    (first, *later) = segments("ticks", 3)
    fill(store, "ticks", 0, [first])
    old = (head := next(tmp_path.rglob("head"))).read_bytes()
    fill(store, "ticks", 0, later)
    head.write_bytes(old)
    assert verify(store).faults
    assert ManifestChain(store, "ticks", 0).next() == 30
    assert not verify(store).faults
