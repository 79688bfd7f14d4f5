"""When a segment is cut, where it ends, and how a predecessor's plan is completed."""

from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa
import pytest
from confluent_kafka import Message

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving.archiver import fields_of
from quorum.lake.archiving.segments import (
    LOOSE_ROWS,
    SEGMENT_BYTES,
    SEGMENT_ROWS,
    ArchiveOffset,
    PartitionArchiver,
    archive,
    locate,
)
from quorum.lake.format.chain_elements import SegmentManifest
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.layout import Fields, raw_records, raw_table
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.restoring.restore import record_of
from quorum.schemas.errors import StoreError
from quorum.schemas.wire import Headers
from tests.support.lake.reference import records_of

PLACE = ("ticks", 3)


def records(offsets: Sequence[int], size: int = 1) -> list[KafkaRecord]:
    return [KafkaRecord(offset, 1_000 + offset, 1, b"k", b"", b"x" * size) for offset in offsets]


def table(offsets: Sequence[int]) -> pa.Table:
    return raw_table(PLACE[1], records(offsets))


def archiver(held: Sequence[KafkaRecord], now: float = 0.0) -> PartitionArchiver:
    created = PartitionArchiver(*PLACE)
    created.position = ArchiveOffset(ManifestChain(FolderStore(Path("unused")), *PLACE), held[0].offset if held else 0)
    created.add(Fields.of(held), now)
    return created


@pytest.mark.slow
def test_a_segment_is_due_when_full_or_after_the_maximum_wait() -> None:
    held = archiver(records(range(10)), now=100.0)
    assert not held.is_due(159.0, 60.0)
    assert held.is_due(160.0, 60.0)
    assert archiver(records(range(SEGMENT_ROWS))).is_due(0.0, 60.0)
    assert not archiver(records(range(SEGMENT_ROWS - 1))).is_due(0.0, 60.0)
    assert archiver(records(range(4), SEGMENT_BYTES // 4)).is_due(0.0, 60.0)
    assert not archiver([]).is_due(1e9, 60.0)


@pytest.mark.slow
def test_a_segment_respects_its_row_and_byte_limits() -> None:
    many = archiver(records(range(0, 3 * SEGMENT_ROWS, 2)))
    end, found = many.segment()
    assert (len(found), end) == (SEGMENT_ROWS, 2 * SEGMENT_ROWS - 1)
    heavy = archiver(records(range(10), SEGMENT_BYTES // 3))
    assert heavy.segment()[1]["offset"].to_pylist() == [0, 1, 2, 3], "the one that fills it is its last"


def test_keeps_the_order_of_records_that_arrive_in_many_batches() -> None:
    held = archiver([])
    for first in range(0, 3 * LOOSE_ROWS, 300):
        held.add(Fields.of(records(range(first, first + 300))), 0.0)
    assert held.segment() == (held.reached, table(range(held.rows)))


def test_tracks_held_bytes_when_records_are_dropped() -> None:
    held = archiver(records(range(10), 100))
    assert (held.rows, held.oldest_ms) == (10, 1_000)
    before = held.held_bytes
    assert held.drop(4) == before * 4 // 10
    assert held.held_bytes == before * 6 // 10
    assert raw_records(held.segment()[1]) == records(range(4, 10), 100)
    assert (held.rows, held.oldest_ms) == (6, 1_004)
    held.drop(10)
    assert (held.rows, held.held_bytes, held.oldest_ms) == (0, 0, None)


def test_a_planned_segment_waits_for_its_end_and_stops_there() -> None:
    held = archiver(records(range(10)))
    held.planned = 20
    assert not held.is_due(1e9, 60.0), "records of the plan are still to come"
    held.add(Fields.of(records(range(10, 30))), 0.0)
    assert held.is_due(0.0, 60.0)
    end, found = held.segment()
    assert (end, raw_records(found)[-1].offset) == (20, 19)


def test_completes_a_plan_whose_last_records_were_compacted() -> None:
    held = archiver(records(range(10)))
    held.planned = 20
    held.end = 25
    assert held.is_due(0.0, 60.0)
    assert held.segment() == (20, table(range(10)))


@pytest.mark.parametrize(("planned", "made"), [(5, 5), (10, 10), (14, 0)])
def test_writes_the_segment_that_a_predecessor_planned(tmp_path: Path, planned: int, made: int) -> None:
    store = FolderStore(tmp_path)
    assert ManifestChain(store, *PLACE).plan(0, planned) == planned
    chain = ManifestChain(store, *PLACE)
    assert chain.next() is None
    done = archive(ArchiveOffset(chain, 0), 10, table(range(10)))
    if not made:
        assert done == planned, "more records are needed"
        done = archive(ArchiveOffset(chain, 0), planned, table(range(planned)))
    assert isinstance(done, SegmentManifest)
    assert (done.first, done.next, done.rows) == (0, planned, planned)
    assert list(records_of(store, done)) == records(range(planned))
    assert ManifestChain(store, *PLACE).next() == planned


def test_a_replaced_archiver_cannot_change_the_lake(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    late = ArchiveOffset(ManifestChain(store, *PLACE), 0)
    archive(ArchiveOffset(ManifestChain(store, *PLACE), 0), 5, table(range(5)))
    before = {each.key: store.get(each.key) for each in store.list("")}
    with pytest.raises(StoreError, match="another archiver"):
        archive(late, 10, table(range(10)))
    assert {each.key: store.get(each.key) for each in store.list("")} == before


def test_completes_a_commit_interrupted_after_its_manifest(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    done = archive(ArchiveOffset(ManifestChain(store, *PLACE), 0), 5, table(range(5)))
    assert isinstance(done, SegmentManifest)
    folder = "manifests/ticks/0003/"
    complete = {each.key: store.get(each.key) for each in store.list(folder)}
    for gone in ("head", ""):
        store.put(f"{folder}{0:020d}.plan", b'{"next":5}')
        if gone:
            store.delete(f"{folder}{gone}")
        assert ManifestChain(store, *PLACE).next() == 5
        assert {each.key: store.get(each.key) for each in store.list(folder)} == complete


def test_resumes_at_the_end_of_the_archive_or_reports_why_not(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    assert locate(store, *PLACE, {PLACE: (7, 9)}).first == 7, "a new lake begins at the first record that is kept"
    archive(ArchiveOffset(ManifestChain(store, *PLACE), 7), 20, table(range(7, 20)))
    assert locate(store, *PLACE, {PLACE: (0, 40)}).first == 20
    assert locate(store, *PLACE, {PLACE: (20, 20)}).first == 20
    with pytest.raises(StoreError, match="deleted offsets 20 to 24"):
        locate(store, *PLACE, {PLACE: (25, 40)})
    with pytest.raises(StoreError, match="recreated or truncated"):
        locate(store, *PLACE, {PLACE: (0, 19)})


def message(offset: int, headers: Headers | None = None) -> Message:
    key, value = (None, None) if offset % 2 else (b"k%d" % offset, b"")
    return Message(offset=offset, key=key, value=value, headers=headers, timestamp=(1 + offset % 2, 1_000 + offset))


def test_the_fields_of_messages_are_those_of_their_records() -> None:
    messages = [message(3), message(4, []), message(6, [("a", None), ("a", b"")]), message(7, [("", b"\xc0")])]
    for lo in range(len(messages) + 1):
        assert fields_of(messages[lo:], 0) == Fields.of([record_of(each) for each in messages[lo:]])


@pytest.mark.parametrize(
    ("offsets", "expected", "kept"),
    [([4, 5, 7], 4, [4, 5, 7]), ([2, 3, 4], 3, [3, 4]), ([5, 6, 3, 4, 6, 7], 0, [5, 6, 7]), ([1, 1], 2, [])],
)
def test_messages_from_before_a_reset_are_dropped(offsets: list[int], expected: int, kept: list[int]) -> None:
    found = fields_of([message(offset) for offset in offsets], expected)
    assert found == Fields.of([record_of(message(offset)) for offset in kept])
