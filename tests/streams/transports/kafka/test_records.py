"""No bytes make the readers of records raise, and only a sequencer's records count as journal records."""

import ast
import re

import pytest
from aiokafka.consumer import fetcher
from aiokafka.record.memory_records import MemoryRecords
from confluent_kafka import Message
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import ClockTicked
from quorum.streams.transports.kafka import records
from quorum.streams.transports.kafka.faust import header_decoding
from quorum.streams.transports.kafka.records import LOST_HEADERS, JournalFrame, read_trusted
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from tests.support.architecture.tree import packages, sources
from tests.support.fuzz.wire import PACKINGS, Raw, batch_of
from tests.support.schemas.samples import full

ENTRIES = [replace(full(ClockTicked), book="btc", seq=seq) for seq in (6, 7)]
POSITION = SequencerCheckpoint({"btc": 7}, {"ticks": {"0": 12}})
GENUINE = JournalFrame(partition_of("btc"), 0, pack([*map(encode, ENTRIES)]), frame_headers(POSITION, 2))


def test_a_sequencers_record_gives_its_entries_and_position() -> None:
    assert GENUINE.records() == ENTRIES
    position, heads = GENUINE.heads() or (None, [])
    assert (position, [head.seq for head in heads]) == (POSITION, [6, 7])


def test_the_position_counts_even_if_another_version_wrote_the_entries() -> None:
    newer = GENUINE._replace(value=GENUINE.value.replace(b"ClockTicked", b"Unheard"))
    assert newer.records() is None
    assert (newer.heads() or [None])[0] == POSITION


@pytest.mark.parametrize(
    "forged",
    [
        GENUINE._replace(headers=()),
        GENUINE._replace(headers=LOST_HEADERS),
        GENUINE._replace(partition=GENUINE.partition + 1),
        GENUINE._replace(value=b"\xff\n[["),
        GENUINE._replace(value=GENUINE.value + b"\n"),
        GENUINE._replace(value=GENUINE.value + b"\n", headers=frame_headers(POSITION, 3)),
        GENUINE._replace(headers=frame_headers(POSITION, 1)),
        GENUINE._replace(headers=frame_headers(SequencerCheckpoint({"btc": 6}), 2)),
        GENUINE._replace(headers=frame_headers(SequencerCheckpoint({"btc": 2**63}), 2)),
        GENUINE._replace(headers=frame_headers(SequencerCheckpoint({"btc": 7}, {"fills": {"0": -1}}), 2)),
        *(
            GENUINE._replace(headers=[("count", b"2"), ("position", position)])
            for position in (None, b"{}", b'{"seqs":{"\xff":1}}', b'{"a":' * 100_000)
        ),
    ],
    ids=lambda _: "",
)
def test_a_record_whose_headers_and_value_disagree_is_no_entry(forged: JournalFrame) -> None:
    assert (forged.records(), forged.heads()) == (None, None)


@pytest.mark.parametrize("equity", [b"NaN", b"-Infinity", b"1E+999999"])
def test_an_impossible_amount_is_skipped_and_logged(
    equity: bytes, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(records.log, "filters", [])
    value = encode(full(EquityMarked))
    assert read_trusted(Message(value=value), Event) == full(EquityMarked)
    forged = re.sub(rb'"equity":"[^"]*"', b'"equity":"%b"' % equity, value)
    assert read_trusted(Message(topic="portfolio", partition=3, offset=9, value=forged), Event) is None
    assert "portfolio/3/9" in caplog.text


def test_aiokafka_alone_cannot_get_past_an_invalid_header_name() -> None:
    sent = [Raw(b"a", None, ()), Raw(b"b", None, [(b"\xff", b"")]), Raw(b"c", None, ())]
    fetched = MemoryRecords(batch_of(sent, PACKINGS["plain"]))
    read = fetcher.PartitionRecords(fetcher.TopicPartition("t", 0), fetched, None, 0, None, None, True, 1)
    with pytest.raises(UnicodeDecodeError):
        list(read)
    assert read.next_fetch_offset == 1


@pytest.mark.parametrize("packing", ["plain", "gzip", "snappy", "lz4", "zstd"])
def test_aiokafka_reads_the_neighbors_of_an_invalid_header_name_unchanged(packing: str) -> None:
    sent = [Raw(b"a", None, [(b"n", None)], 5), Raw(None, b"k", [(b"\xff", b"")], 3), Raw(b"", b"", (), 9)]
    batch = batch_of(sent, PACKINGS[packing])
    header_decoding.install()
    fetched = fetcher.MemoryRecords(batch + batch[:-1])  # a fetch may end within a batch
    read = fetcher.PartitionRecords(fetcher.TopicPartition("t", 0), fetched, None, 0, None, None, True, 1)
    assert [(each.offset, each.value, each.key, list(each.headers), each.timestamp) for each in read] == [
        (0, b"a", None, [("n", None)], 5),
        (1, None, b"k", LOST_HEADERS, 3),
        (2, b"", b"", [], 9),
    ]


@pytest.mark.slow
def test_only_one_module_asks_the_client_for_headers() -> None:
    asking = {
        str(source.path)
        for package in packages()
        for source in sources(package)
        if "confluent_kafka" in source.text or "streams.transports.kafka" in source.text
        for node in ast.walk(source.tree)
        if isinstance(node, ast.Call | ast.Attribute)
        and re.search(r"\.headers\(\)$|^Message\.headers$", ast.unparse(node))
    }
    assert asking == {"streams/transports/kafka/records.py"}
