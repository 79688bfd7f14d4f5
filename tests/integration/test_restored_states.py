"""After a restore, workers continue near the end of the lake, and repeat what its shorter topics lack."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving.segments import check_history
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.restoring.restore import restore
from quorum.replay.code_version import Software
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import (
    ACCOUNTS,
    FILLS,
    JOURNAL,
    PAPER_FILLS,
    PROGRESS,
    REQUESTS,
    SNAPSHOTS,
    TARGETS,
    TOPIC_OF,
)
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.kafka.admin import add_partitions, delete_topics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader, read_events, read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import OFFSET, SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.partition import DeskPartition
from quorum.streams.workers.desk.snapshots import PIECE
from quorum.streams.workers.paper.account import Offsets, PaperBook
from quorum.streams.workers.sequencer.numbering import JournalNumbering
from tests.support.integration.lakes import TextPublisher, archiving, in_lake, on_kafka
from tests.support.integration.session import write_live_book
from tests.support.lake.lakes import START_NS, fill, kafka_record, pause, segments
from tests.support.patience import wait_for

BOOK = "alpha"
INSTRUMENT = "BTC/USD@synthetic"
PORTFOLIO = "portfolio"
MINUTES = 120
N = partition_of(BOOK)


class Life:
    """The topics of a book that got a trade every minute, and saved its states every ten."""

    def __init__(self, folder: Path, software: Software | None = None) -> None:
        self.store = FolderStore(folder / "lake")
        self.topics = defaultdict[str, list[KafkaRecord]](list)
        self._book = write_live_book(folder / "alpha.yaml", BOOK)
        host = BookRunner(BOOK)
        host.software = software or host.software
        account = PaperBook(BOOK, self._book)
        self.topics[PAPER_FILLS].append(kafka_record(0, pause(0)))
        for minute, entries in enumerate(self._journal()):
            for event in (*host.feed(entries), host.progress_report()):
                self._add(event)
            position = SequencerCheckpoint({BOOK: host.seq}, {TARGETS: {str(N): 7}, FILLS: {str(N): 7}})
            headers = packed(frame_headers(position, len(entries)))
            value = pack([*map(encode, entries)])
            self.topics[JOURNAL].append(KafkaRecord(2 * minute, host.now // NS_PER_MS, 1, None, headers, value))
            if minute and minute % 10 == 0:
                saved = host.to_snapshot()
                account.seq = host.seq
                account.now = host.now
                self._add(replace(saved, state=saved.state[:100]), 2 * minute + 1)
                self._add(replace(saved, state=saved.state[100:], key=f"{BOOK}{PIECE}1"), 2 * minute + 1)
                self._add(account.saved(Offsets(journal=2 * minute + 1, progress=minute + 1, fills=1)))

    def _journal(self) -> Iterator[list[Event]]:
        journal = JournalNumbering()
        request = replace(change_request(self._book, "test"), occurred_at=START_NS, observed_at=START_NS)
        yield [journal.next_record(request, BOOK)]
        for minute in range(1, MINUTES + 1):
            at = START_NS + minute * NS_PER_MIN
            trade = TradeTicked(id=f"t{minute}", key=INSTRUMENT, occurred_at=at, observed_at=at, price=100.0, size=1.0)
            yield [journal.next_record(trade, BOOK), journal.next_record(journal.clock_event(BOOK, at), BOOK)]

    def _add(self, event: Event, resume_at: int = 0) -> None:
        records = self.topics[TOPIC_OF[type(event)]]
        records.append(replace(kafka_record(len(records), event), headers=packed([(OFFSET, b"%d" % resume_at)])))

    def archive(self, last_minutes: dict[str, int]) -> FolderStore:
        for topic, records in self.topics.items():
            kept = [each for each in records if minute_of(each) <= last_minutes.get(topic, MINUTES)]
            ManifestChain(self.store, topic, 0 if topic == "alerts" else N).commit(0, kept[-1].offset + 1, kept)
        return self.store


def minute_of(record: KafkaRecord) -> int:
    return (record.timestamp_ms * NS_PER_MS - START_NS) // NS_PER_MIN


def minutes(kafka: Kafka, topic: str) -> list[int]:
    return sorted(set(map(minute_of, on_kafka(kafka, topic, N))))


@pytest.mark.parametrize(
    ("ends", "snapshot", "account", "progress", "repeated"),
    [
        ({PORTFOLIO: 83}, 80, 80, 83, 0),
        pytest.param({}, 120, 120, 120, 0, marks=pytest.mark.nightly),
        pytest.param({PROGRESS: 105}, 120, 100, 105, 0, marks=pytest.mark.nightly),
        pytest.param({JOURNAL: 115, PORTFOLIO: 104}, 100, 100, 120, 4, marks=pytest.mark.nightly),
    ],
)
def test_the_desk_publishes_what_the_lake_lacks_and_little_more(
    kafka: Kafka, tmp_path: Path, *, ends: dict[str, int], snapshot: int, account: int, progress: int, repeated: int
) -> None:
    life = Life(tmp_path)
    restore(kafka, life.archive(ends))
    assert minutes(kafka, SNAPSHOTS) == [*range(snapshot - 60, snapshot + 1, 10)]
    assert (minutes(kafka, ACCOUNTS)[-1], minutes(kafka, PROGRESS)[-1]) == (account, progress)

    decide_on(
        DeskPartition(kafka, N, (), KafkaPublisher(kafka)), map(JournalFrame.of, read_partition(kafka, JOURNAL, N, 0))
    )
    lived = [
        decode_trusted(x.value or b"").id for x in life.topics[PORTFOLIO] if minute_of(x) <= ends.get(JOURNAL, MINUTES)
    ]
    published = [each.id for each in read_events(kafka, PORTFOLIO, N, Event)]
    assert ([*dict.fromkeys(published)], len(published) - len(lived)) == (lived, repeated)
    for topic in (SNAPSHOTS, PROGRESS, JOURNAL):  # an archiver can continue
        (chain := ManifestChain(life.store, topic, N)).next()
        check_history(kafka, chain, topic, N)


@pytest.mark.nightly
def test_decisions_of_other_software_are_not_made_again(kafka: Kafka, tmp_path: Path) -> None:
    restore(kafka, Life(tmp_path, Software("0.0.1", "0" * 64)).archive({PORTFOLIO: 83}))
    assert minutes(kafka, SNAPSHOTS)[-1] == minutes(kafka, PROGRESS)[-1] == MINUTES


@pytest.mark.nightly
def test_sequencer_and_gateway_do_not_start_over_and_a_second_restore_adds_nothing(
    kafka: Kafka, tmp_path: Path
) -> None:
    life = Life(tmp_path)
    questions = life.topics[REQUESTS]
    questions.append(kafka_record(len(questions), pause(0)))
    store = life.archive({PORTFOLIO: 113})
    first = restore(kafka, store)
    second = restore(kafka, store)
    assert [(each.records, each.there) for each in second] == [(0, each.records) for each in first]
    assert bounds_of(kafka, [(TARGETS, N), (FILLS, N)]) == {(TARGETS, N): (0, 7), (FILLS, N): (0, 0)}
    with Reader(kafka, group="gateway") as reader:
        assert reader.committed([(REQUESTS, N)])[REQUESTS, N].offset == len(questions)


def test_an_added_partition_is_archived_and_restored(kafka: Kafka, tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    with archiving(kafka, store, topics=("ticks",)) as health:
        TextPublisher(kafka, Random(1)).ticks(1, partition=0)
        wait_for(lambda: bool(in_lake(store, "ticks", 0)))
        add_partitions(kafka, [("ticks", 15)])
        TextPublisher(kafka, Random(1)).ticks(5, partition=12)
        wait_for(lambda: len(in_lake(store, "ticks", 12)) == 5)
        assert health.readyz()[0]
    before = on_kafka(kafka, "ticks", 12)
    delete_topics(kafka, ["ticks"])
    restore(kafka, store)
    assert on_kafka(kafka, "ticks", 12) == before


@pytest.mark.nightly
def test_fillers_reach_no_new_lake_and_mislead_no_search_by_time(kafka: Kafka, tmp_path: Path) -> None:
    old = FolderStore(tmp_path / "old")
    new = FolderStore(tmp_path / "new")
    fill(old, JOURNAL, 0, segments(JOURNAL, 3))
    restore(kafka, old)
    records = in_lake(old, JOURNAL, 0)
    with Reader(kafka) as reader:
        assert reader.offsets_at({(JOURNAL, 0): records[20].timestamp_ms}) == {(JOURNAL, 0): records[20].offset}
    with archiving(kafka, new, topics=(JOURNAL,)):
        wait_for(lambda: records[-1] in in_lake(new, JOURNAL, 0))
    assert in_lake(new, JOURNAL, 0) == records


@pytest.mark.nightly
def test_restores_a_compacted_topic_whose_start_was_never_archived(kafka: Kafka, tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    found = segments("notices", 2)[1:]
    fill(store, "notices", 0, found)
    restore(kafka, store)
    assert on_kafka(kafka, "notices", 0) == found[0][2]
