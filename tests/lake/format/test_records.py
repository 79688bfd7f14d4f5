"""Any record of a topic can be restored exactly from the lake's files, and a replay can read the events."""

import gc
import secrets
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.archive.reader.files import tables
from quorum.archive.reader.locate import find_files
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format import records as lake_records
from quorum.lake.format.chains import read_partition
from quorum.lake.format.columns import form_of, kind_of, of_events
from quorum.lake.format.compact import compact
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.layout import raw_table, table_of
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.format.records import files_of, segments_of
from quorum.market.frame import Frame
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import RefusedError, StoreError
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.topics import TOPIC_OF
from quorum.schemas.wire import key_of
from tests.support.agents import builders
from tests.support.lake.lakes import fill, kafka_record, packed_headers, segments, tick
from tests.support.lake.odd import START_NS, records
from tests.support.lake.reference import content_sha256, records_of
from tests.support.tiers import sized

TOPICS = ("ticks", "bars", "funding", "series", "tweets", "news", "control", "journal")
fresh = settings(
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
    max_examples=sized(25, nightly=40),
)


def store_in(tmp_path: Path) -> FolderStore:
    return FolderStore(tmp_path / secrets.token_hex(4))


@pytest.mark.slow
@pytest.mark.parametrize("topic", TOPICS)
@pytest.mark.sample(2)
def test_records_survive_the_lake_and_a_replay_reads_every_valid_event(topic: str, tmp_path: Path) -> None:
    @fresh
    @given(records(topic))
    def come_back(given_records: list[KafkaRecord]) -> None:
        store = store_in(tmp_path)
        manifest = ManifestChain(store, topic, 2).commit(100, 200, given_records)
        assert list(records_of(store, manifest)) == given_records
        assert manifest.content_sha256 == content_sha256(given_records)
        assert manifest.rows == len(given_records)
        again = files_of(topic, 2, 100, raw_table(2, given_records))
        assert [(file.name, store.get(file.name)) for file in again] == [(file.name, file.data) for file in again]
        if topic != "journal":
            assert_a_replay_reads_only_the_events(store, topic, given_records)

    come_back()


def assert_a_replay_reads_only_the_events(store: FolderStore, topic: str, written: list[KafkaRecord]) -> None:
    events = [event for record in written if (event := event_of(topic, record)) is not None]
    root = Path(store.where) / "raw"
    rows = 0
    for file in find_files(root, 0, 2**62) if (root / topic).is_dir() else []:
        times = [at for table in tables(file) for at in table["observed_at"].to_pylist()]
        assert times == sorted(times)
        assert not times or file.lo <= times[0] <= times[-1] < file.hi
        rows += len(times)
    assert rows == len(events)


@pytest.mark.slow
@pytest.mark.parametrize("topic", ["ticks", "control", "journal"])
@pytest.mark.parametrize("compacted_before_ns", [0, 2**62])
def test_segments_that_are_read_together_keep_their_own_records(
    topic: str, compacted_before_ns: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lake_records, "BATCH_ROWS", 20)
    monkeypatch.setattr("quorum.lake.format.kafka_record._DIGESTED_AT_ONCE", 5)
    store = store_in(tmp_path)
    written = segments(topic, 7)
    fill(store, topic, 0, written)
    manifests = [link.manifest for link in read_partition(store, topic, 0).links]
    compact(store, topic, 0, compacted_before_ns)
    batches = list(segments_of(store, manifests, read_partition(store, topic, 0).moved))
    assert [len(batch) for batch in batches] == [3, 3, 1]
    assert [(each.first, each.next, found) for batch in batches for each, found in batch] == written


def test_a_segment_whose_records_do_not_have_its_digest_is_named(tmp_path: Path) -> None:
    store = store_in(tmp_path)
    fill(store, "ticks", 0, segments("ticks", 3))
    first, second, third = (link.manifest for link in read_partition(store, "ticks", 0).links)
    with pytest.raises(StoreError, match=rf"ticks/0 \[{second.first}, {second.next}\): its records differ"):
        next(segments_of(store, [first, replace(second, content_sha256=first.content_sha256), third], {}))


@pytest.mark.parametrize("kind", [TradeTicked, QuoteTicked])
def test_ticks_that_are_rebuilt_from_columns_equal_the_encoded_events(kind: Any) -> None:
    decimals = [0.0, -0.0, 1e-7, 0.1 + 0.2, 61_800.0, 1e16, 0.0]
    keys = ["A@x", 'A"\\', "é" * 200, "A@x", "B@x", "B@x", "A@x"]
    events = []
    for n, (key, x) in enumerate(zip(keys, decimals, strict=True)):
        trade = {"price": 1.5, "size": x, "side": ("buy", "sell", "unknown")[n % 3]}
        quote = {"bid": 1.5, "ask": 2.5, "bid_size": x, "ask_size": 3.5}
        mark, fields = ("trade", trade) if kind is TradeTicked else ("quote", quote)
        events.append(kind(id=f"{key}/{mark}/{n - 1}", key=key, occurred_at=n, observed_at=10**n, **fields))
    form = form_of(kind_of(kind, "ticks"))
    assert form is not None
    assert form.to_records(table_of(form.to_columns(events).columns, form.schema)) == of_events(events)


def event_of(topic: str, record: KafkaRecord) -> object:
    try:
        event = decode(record.value or b"")
    except RefusedError:
        return None
    return event if TOPIC_OF[type(event)] == topic else None


@given(st.lists(st.sampled_from(["offset", "timestamp_ms", "timestamp_type", "key", "headers", "value"]), min_size=1))
def test_the_digest_covers_every_field_of_a_record(parts: list[str]) -> None:
    record = KafkaRecord(1, 2, 1, b"", b"", b"")
    changed: dict[str, Any] = {
        "offset": 3,
        "timestamp_ms": 9,
        "timestamp_type": 2,
        "key": None,
        "headers": packed([("a", None)]),
        "value": None,
    }
    other = replace(record, **{part: changed[part] for part in parts})
    assert content_sha256([record]) != content_sha256([other])


def test_the_digest_depends_on_field_boundaries() -> None:
    assert content_sha256([KafkaRecord(1, 2, 1, b"ab", b"", b"c")]) != content_sha256(
        [KafkaRecord(1, 2, 1, b"a", b"", b"bc")]
    )


def test_the_garbage_collector_does_not_track_records() -> None:
    record = kafka_record(0, tick(0))
    assert not any(map(gc.is_tracked, (record, record.key, record.headers, record.value)))


def test_a_canonical_tick_stores_no_raw_key_headers_or_value(tmp_path: Path) -> None:
    event = TradeTicked(
        id="BTC/USDT@binance/trade/5",
        key="BTC/USDT@binance",
        occurred_at=START_NS,
        observed_at=START_NS,
        price=1.0,
        size=2.0,
    )
    record = KafkaRecord(0, 1, 1, key_of(event), packed_headers(event), encode(event))
    store = store_in(tmp_path)
    manifest = ManifestChain(store, "ticks", 0).commit(0, 1, [record])
    table = pq.read_table(Path(store.where) / manifest.files[0].name)
    assert [table[name].null_count for name in ("record_key", "headers", "value")] == [1, 1, 1]
    assert list(records_of(store, manifest)) == [record]


@pytest.mark.slow
def test_only_noncanonical_records_store_their_raw_value(tmp_path: Path) -> None:
    events = [
        TradeTicked(
            id=f"A@x/trade/{n}", key="A@x", occurred_at=START_NS + n, observed_at=START_NS + n, price=1.0, size=2.0
        )
        for n in range(5_000)
    ]
    found = [KafkaRecord(n, 1, 1, key_of(event), b"", encode(event)) for n, event in enumerate(events)]
    found[17] = replace(found[17], value=b"no event")
    found[4_500] = replace(found[4_500], value=(found[4_500].value or b"") + b" ")
    store = store_in(tmp_path)
    manifest = ManifestChain(store, "ticks", 0).commit(0, 5_000, found)
    assert [(file.name.rpartition("/")[2].split("-")[0], file.rows) for file in manifest.files] == [
        ("_refused", 1),
        ("trades", 4_999),
    ]
    table = pq.read_table(Path(store.where) / manifest.files[1].name)
    assert table["value"].null_count == 4_998
    assert list(records_of(store, manifest)) == found


def test_a_bar_with_its_producers_id_has_the_same_number_as_in_a_live_frame() -> None:
    named = replace(builders.bar(3, 100.0), id="candle-7")
    form = form_of("bars")
    assert form is not None
    assert form.to_columns([named]).columns["number"] == Frame.of_events([named], (named.key,)).number.tolist()
