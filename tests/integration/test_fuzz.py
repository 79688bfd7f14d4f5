"""No bytes on any topic stop a reader. `python -m benchmarks.fuzz` runs more roles, with more records."""

from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from quorum.schemas.codec import encode
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import JOURNAL, PROGRESS, TOPICS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import LOST_HEADERS, headers_in
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.paper.executor import PaperExecutor
from tests.support.fuzz.wire import PACKINGS, Raw, RawProducer
from tests.support.integration.executor import canonical, publish, running, wait_for_fills
from tests.support.integration.fuzzing import Fuzzing, neighbor_of
from tests.support.schemas.samples import full
from tests.support.streams.papers import replayed


@pytest.mark.nightly
def test_hostile_records_on_every_topic_stop_no_role_and_no_command(kafka: Kafka, tmp_path: Path) -> None:
    with closing(Fuzzing(kafka, tmp_path, seed=1, only_live=True)) as fuzzing:
        result = fuzzing.run(1_500)
    assert result.faults == []
    assert result.stored.keys() == {topic.name for topic in TOPICS}


def test_every_batch_that_the_broker_stores_can_be_read(kafka: Kafka) -> None:
    sent = [Raw(b"x" * 50, None, [(b"name", b"1")]), Raw(b"y" * 50, None, [(b"\xff", b"1")])]
    with closing(RawProducer(kafka.bootstrap)) as producer:
        stored = [packing for packing in PACKINGS if producer.send(kafka.name("ticks"), 0, sent, packing)]
        assert not producer.send(kafka.name("ticks"), 0, [Raw(bytes(5_000_000))], "zstd"), "it expands beyond the limit"
    assert {"padded lz4", "snappy in two parts", "gzip in two parts"} <= set(stored)
    messages = list(read_partition(kafka, "ticks", 0, 0))
    assert [each.value() for each in messages] == [each.value for each in sent] * len(stored)
    for _ in ("fresh", "kept by the client"):
        assert headers_in(messages[:2]) == [[("name", b"1")], LOST_HEADERS]


def test_a_book_with_a_gap_in_its_journal_does_not_stop_the_fills_of_its_neighbor(kafka: Kafka) -> None:
    history = replayed(1)
    partition = partition_of(history.book.name)
    broken = neighbor_of(history.book.name)
    with closing(RawProducer(kafka.bootstrap)) as producer:
        for seq in (1, 3):
            headers = [(name.encode(), value) for name, value in frame_headers(SequencerCheckpoint({broken: seq}), 1)]
            entry = encode(replace(full(ClockTicked), book=broken, seq=seq))
            assert producer.send(kafka.name(JOURNAL), partition, [Raw(entry, None, headers)])  # type: ignore[arg-type]
        report = build_progress_report("report", broken, 3, full(ClockTicked).observed_at)  # the desk has had record 2
        sent = Raw(encode(report), key_of(report), [(name.encode(), value) for name, value in headers_of(report)])
        assert producer.send(kafka.name(PROGRESS), partition, [sent])
    publish(kafka, history, Random(7))
    with running(PaperExecutor(kafka, partition, [history.book])) as ended:
        found = wait_for_fills(kafka, partition, len(history.answers) + 1)
    assert not ended
    answers = [each for each in found if each.book != broken]
    assert canonical(answers) == canonical(history.answers)
    assert [type(each) for each in found if each.book == broken] == [DifferenceFound]
