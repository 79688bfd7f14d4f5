"""Every reader of outside records understands what Faust and Schema Registry's JSON serializer write."""

from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock

import pytest
from faust.serializers import codecs
from msgspec.structs import replace

from quorum.archive.reader.refused_records import read_refused
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.format.records import segments_of
from quorum.lake.sql.database import lake_database
from quorum.lake.sql.views import view_name
from quorum.schemas.base import Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.dialects import plain_key
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.topics import TOPIC_OF, TOPICS
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.raw_records import RawRecord, dead_letter
from quorum.streams.workers.sequencer.intake import head_of
from tests.support.cli.commands import quorum
from tests.support.lake.processed.lakes import WRITTEN_MS, write_lake
from tests.support.schemas.samples import full
from tests.support.serializers import by_faust, faust_record, framed

Serializer = Callable[[Event], bytes]
TRADE, NEWS = (replace(full(kind), book="", seq=0, cause="") for kind in (TradeTicked, NewsPublished))
FILL = full(OrderFilled)
TARGETS = full(TargetsStated)
serializers = pytest.mark.parametrize("serialize", [by_faust, framed])
events = pytest.mark.parametrize("event", [TRADE, NEWS, FILL, TARGETS], ids=lambda each: type(each).__name__)


def test_every_input_can_be_a_faust_record() -> None:
    for event in (full(kind) for topic in TOPICS if topic.is_input for kind in topic.events):
        assert encode(decode(by_faust(event))) == encode(event)


@serializers
@events
def test_readers_of_kafka_see_the_same_event(serialize: Serializer, event: Event) -> None:
    value = serialize(event)
    assert decode(value) == read_trusted(Mock(value=lambda: value), Event) == codecs.loads("quorum", value) == event
    assert head_of(value) == head_of(encode(event))


@serializers
@events
def test_the_lake_keeps_the_bytes_and_shows_the_event(serialize: Serializer, event: Event, tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    record = KafkaRecord(0, WRITTEN_MS, 0, framed(event.key), b"", serialize(event))
    topic = TOPIC_OF[type(event)]
    manifest = ManifestChain(store, topic, 0).commit(0, 1, [record])
    assert list(segments_of(store, [manifest], {})) == [[(manifest, [record])]]
    query = f"SELECT typed.id, typed.seq, raw.value FROM {view_name(type(event))} typed, {topic} raw"
    with lake_database(store, query) as database:
        assert list(database.run(query).rows()) == [(event.id, event.seq, record.value)]


def test_a_replay_knows_which_framed_record_was_refused(tmp_path: Path) -> None:
    at = TRADE.observed_at
    write_lake(
        tmp_path,
        [
            dead_letter(
                RawRecord("ticks", 0, 7, 0, framed(TRADE)), RefusedError("TradeTicked", "", "too late"), at + 10**12
            )
        ],
    )
    assert [(each.key, each.offset) for each in read_refused(tmp_path, at, at + 1)] == [(TRADE.key, 7)]


@serializers
def test_validate_accepts_them(serialize: Serializer, tmp_path: Path) -> None:
    (file := tmp_path / "events").write_bytes(serialize(TRADE) + b"\n" + serialize(NEWS))
    assert "2 events are valid, 0 are refused" in quorum("data", "schema", "--validate", str(file)).out


def test_decimals_keep_their_value() -> None:
    assert b'"price":0.1,' in encode(decode(by_faust(TRADE, price=Decimal("0.10"))))
    assert b'"quantity":"100",' in encode(decode(by_faust(FILL, quantity=Decimal(100).normalize())))


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (by_faust(TRADE, colour=None), "colour.*is not a field"),
        (by_faust(TARGETS).replace(b'"legs"', b'"leg":1,"legs"'), r"targets\[0\].leg.*is not a field"),
        (by_faust(TRADE, price=None), "price.*got `null`"),
        (by_faust(TRADE, price=Decimal("NaN")), "price.*got `str`"),
        (by_faust(FILL, quantity=0.1), "quantity.*must be written as"),
        (by_faust(TRADE).replace(b'"price"', b'"price":1,"price"'), "price.*stands twice"),
        (b"\0\0\0\0\7" + framed(TRADE), "not JSON"),
        (b"\0\0\0\0\7\x06BTC\x02", "Avro or Protobuf.*JSON serializer"),
        (b"\0\0\0\0\7\0\x0a\x03BTC", "Avro or Protobuf.*JSON serializer"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_mistakes_are_still_refused(value: bytes, reason: str) -> None:
    with pytest.raises(RefusedError, match=reason):
        decode(value)


def test_keys_may_be_framed_or_quoted() -> None:
    assert {plain_key(each) for each in (framed("b"), codecs.dumps("json", "b"), codecs.dumps("raw", "b"))} == {b"b"}


def test_the_codec_writes_canonical_events_and_refuses_invalid_ones() -> None:
    assert codecs.dumps("quorum", TARGETS) == faust_record(TARGETS).dumps(serializer="quorum") == encode(TARGETS)
    with pytest.raises(RefusedError, match="price"):
        codecs.dumps("quorum", replace(TRADE, price=0.0))
