"""`verify` names the segment affected by any change that was made behind the archiver's back."""

import random
import re
import shutil
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pytest
from hypothesis import settings

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format import compact as compaction
from quorum.lake.format.chain_elements import ChainHead, File, file_of
from quorum.lake.format.chains import partitions_of, read_partition
from quorum.lake.format.columns import of_trades
from quorum.lake.format.compact import compact
from quorum.lake.format.layout import kind_of_file, read_file
from quorum.lake.format.verify import verify, verify_partitions
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError
from tests.support.lake.lakes import everything, fill, segments, small_lake
from tests.support.tiers import sized

TAMPERINGS = min(2 * settings().max_examples, 1_000)
"""80, 200 in the nightly tier, or 1,000 with HYPOTHESIS_PROFILE=deep."""
Tampering = Callable[[random.Random, FolderStore, list[str]], str]


def flip(rng: random.Random, store: FolderStore, keys: list[str]) -> str:
    """Flip one bit and return the key."""
    key = rng.choice(keys)
    data = bytearray(store.get(key) or b"")
    data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    store.put(key, bytes(data))
    return key


def drop(rng: random.Random, store: FolderStore, keys: list[str]) -> str:
    key = rng.choice(keys)
    store.delete(key)
    return key


def truncate(rng: random.Random, store: FolderStore, keys: list[str]) -> str:
    key = rng.choice(keys)
    data = store.get(key) or b""
    store.put(key, data[: rng.randrange(len(data))])
    return key


def swap(rng: random.Random, store: FolderStore, keys: list[str]) -> str:
    one, other = rng.sample(keys, 2)
    first = store.get(one) or b""
    second = store.get(other) or b""
    store.put(one, second)
    store.put(other, first)
    return one


def add(rng: random.Random, store: FolderStore, keys: list[str]) -> str:
    """Copy an object to the key of a later offset."""
    key = rng.choice(keys)
    other = re.sub(r"\d{20}", lambda found: f"{int(found[0]) + 3:020d}", key)
    store.put(other, store.get(key) or b"")
    return other


def drop_segment(rng: random.Random, store: FolderStore, keys: list[str]) -> str:
    """Delete a segment's manifest and files."""
    key = rng.choice([key for key in keys if key.endswith(".json") and "compactions" not in key])
    topic, partition, first = key.split("/")[1:]
    for each in keys:
        mine = f"-{partition}-{first.removesuffix('.json')}" in each and (
            each.startswith(f"raw/{topic}/") or (topic == "journal" and each.startswith("journal/"))
        )
        if mine:
            store.delete(each)
    store.delete(key)
    return key


TAMPER: list[Tampering] = [flip, drop, truncate, swap, add, drop_segment]


def place_of(key: str) -> tuple[str, str | None]:
    """Return the topic/partition and the first offset that a key belongs to, as faults write them."""
    if key.startswith("manifests/"):
        _, topic, partition, rest = key.split("/", 3)
        first = re.match(r"(\d{20})\.", rest)
        return f"{topic}/{int(partition)}", first and f"[{int(first[1]):,}, "
    topic = "journal" if key.startswith("journal/") else key.split("/")[1]
    found = re.search(r"-(\d{4})-(\d{20})(\.c\d+)?\.parquet$", key)
    assert found
    return f"{topic}/{int(found[1])}", f"[{int(found[2]):,}, "


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("lake")
    small_lake(root)
    return root


@pytest.mark.slow
@pytest.mark.parametrize("compacted", [False, True])
def test_verify_names_the_segment_of_every_random_tampering(lake: Path, tmp_path: Path, compacted: bool) -> None:
    source = tmp_path / "source"
    shutil.copytree(lake, source)
    store = FolderStore(source)
    if compacted:
        for topic, partition in partitions_of(store):
            compact(store, topic, partition, 2**62)
    assert not verify(store, deep=True).faults
    keys = [listed.key for listed in everything(store)]
    original = {key: store.get(key) or b"" for key in keys}
    for seed in range(TAMPERINGS // 2):
        rng = random.Random(seed)
        way = TAMPER[seed % len(TAMPER)]
        key = way(rng, store, keys)
        changed = {listed.key for listed in everything(store)} ^ set(keys)
        changed |= {each for each in keys if store.get(each) not in {None, original[each]}}
        if changed:  # swapping two equal objects changes nothing
            found = [str(fault) for fault in verify(store).faults]
            name, first = place_of(key)
            named = [fault for fault in found if fault.startswith(name)]
            assert named, (seed, way.__name__, key, found)
            exact = [fault for fault in named if not first or first in fault or "[…, " in fault]
            assert exact or way == swap, (seed, way.__name__, key, found)
        for each in changed:
            if each in original:
                (source / each).write_bytes(original[each])
            else:
                store.delete(each)
    assert not verify(store).faults


def _with(table: pa.Table, **columns: pa.Array) -> pa.Table:
    for name, values in columns.items():
        table = table.set_column(table.schema.get_field_index(name), table.schema.field(name), values)
    return table


def _other_prices(table: pa.Table) -> pa.Table:
    """Keep the true records in the column for those that cannot be derived."""
    return _with(table, value=of_trades(table).value, price=pc.multiply(table["price"], 10.0))


def _another_row(table: pa.Table) -> pa.Table:
    return pa.concat_tables([table, _with(table.slice(0, 1), offset=pa.array([2**40]))]).combine_chunks()


def _other_times(table: pa.Table) -> pa.Table:
    return _with(table, occurred_at=pc.add(table["occurred_at"], 1))


@pytest.mark.parametrize(
    ("topic", "kind", "forge"),
    [("ticks", "trades", _other_prices), ("ticks", "trades", _another_row), ("journal", "journal", _other_times)],
)
def test_a_merge_that_keeps_the_records_but_shows_other_values_is_found(
    lake: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    topic: str,
    kind: str,
    forge: Callable[[pa.Table], pa.Table],
) -> None:
    store = FolderStore(shutil.copytree(lake, tmp_path / "lake"))
    heads = verify(store).heads
    honest = read_file

    def forged(store: FolderStore, name: str, *more: Any) -> pa.Table:
        table = honest(store, name, *more)
        return forge(table) if kind_of_file(name) == kind else table

    def described(name: str, data: bytes, _rows: int) -> File:
        """The record of the merge does not count an added row."""
        return file_of(name, data, sum(x < 2**40 for x in honest(store, name, data)["offset"].to_pylist()))

    monkeypatch.setattr(compaction, "read_file", forged)
    monkeypatch.setattr(compaction, "file_of", described)
    assert compact(store, topic, dict(reversed(partitions_of(store)))[topic], 2**62).merges
    assert not verify(store, heads=heads).faults
    reasons = {fault.reason.partition(" has ")[2] for fault in verify(store, deep=True, heads=heads).faults}
    assert reasons == {"other rows than the files that were merged into it"}


def test_verify_passes_an_intact_lake_and_reports_its_heads(lake: Path) -> None:
    report = verify(FolderStore(lake), deep=True)
    assert report.faults == []
    assert (report.segments, report.rows) == (13, 117)
    assert set(report.heads) == {"ticks/0", "ticks/3", "control/0", "journal/1"}
    assert not verify(FolderStore(lake), heads=report.heads).faults


def test_a_head_saved_elsewhere_reveals_a_truncated_chain(lake: Path, tmp_path: Path) -> None:
    shutil.copytree(lake, tmp_path / "lake")
    store = FolderStore(tmp_path / "lake")
    heads = verify(store).heads
    drop_newest(store)
    assert not verify(store, deep=True).faults  # the chain alone cannot reveal it
    faults = verify(store, heads=heads).faults
    assert [fault.segment for fault in faults] == ["ticks/0"]
    assert "removed or rewritten" in faults[0].reason


def drop_newest(store: FolderStore) -> None:
    """Delete the newest segment of ticks/0 and point the head at the one before it."""
    links = read_partition(store, "ticks", 0).links
    for file in links[-1].manifest.files:
        store.delete(file.name)
    folder = "manifests/ticks/0000/"
    store.delete(f"{folder}{links[-1].manifest.first:020d}.json")
    store.put(f"{folder}head", encode(ChainHead(f"{folder}{links[-2].manifest.first:020d}.json", links[-2].sha256)))


@pytest.mark.slow
def test_verify_finds_no_faults_during_writes_and_compaction(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    count = sized(16, nightly=40)
    found = segments("ticks", count)
    fill(store, "ticks", 0, found[:1])

    def work() -> None:
        for lo in range(1, count, count // 3):
            fill(store, "ticks", 0, found[lo : lo + count // 3])
            compact(store, "ticks", 0, 2**62)

    thread = threading.Thread(target=work)
    thread.start()
    faults = []
    while thread.is_alive():
        faults += verify(store).faults
    thread.join()
    assert faults == []
    assert verify(store, deep=True).segments == count


class Growing(FolderStore):
    """A lake with two segments per topic, and one more whenever a chain's manifests are read.

    In a bucket, reading a few weeks of manifests takes longer than the minute between two segments.
    """

    def __init__(self, root: Path, *topics: str) -> None:
        super().__init__(root)
        self._plain = FolderStore(root)
        self._coming = {topic: segments(topic, 9) for topic in topics}
        self._grow()
        self._grow()

    def get(self, key: str) -> bytes | None:
        if key.endswith(f"{0:020d}.json"):
            self._grow()
        return super().get(key)

    def _grow(self) -> None:
        for topic, coming in self._coming.items():
            fill(self._plain, topic, 0, [coming.pop(0)])


def test_a_chain_that_grows_while_it_is_read_is_sound(tmp_path: Path) -> None:
    report = verify(Growing(tmp_path, "ticks"))
    assert (report.faults, report.segments) == ([], 2)


def test_the_topics_of_an_audit_end_at_the_same_moment(tmp_path: Path) -> None:
    wanted = dict.fromkeys(("journal", "control"), 0)
    chains, faults = verify_partitions(Growing(tmp_path, *wanted), wanted, lambda *_: None)
    assert (faults, [len(chain.links) for chain in chains]) == ([], [2, 2])


def test_verify_checks_only_the_requested_topics(lake: Path, tmp_path: Path) -> None:
    shutil.copytree(lake, tmp_path / "lake")
    store = FolderStore(tmp_path / "lake")
    store.delete("manifests/control/0000/head")
    assert not verify(store, topics=["ticks", "journal"]).faults
    assert [fault.segment for fault in verify(store).faults] == ["control/0 [20, 30)"]
    with pytest.raises(StoreError, match="contains no topic 'trades'; it has control, journal, ticks"):
        verify(store, topics=["trades"])


def test_verify_rejects_a_folder_that_is_not_a_lake(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match="is not a lake: it contains no manifests"):
        verify(FolderStore(tmp_path))
