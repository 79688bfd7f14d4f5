"""A lake neither brings back settings that were replaced, nor continues a topic with another history."""

import time
from contextlib import closing, nullcontext
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving.backlog import backlogs
from quorum.lake.archiving.segments import ArchiveOffset, archive_unless_recreated, check_history
from quorum.lake.format.chains import read_partition
from quorum.lake.format.compact import compact
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.layout import raw_table
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.restoring.restore import restore
from quorum.lake.restoring.writer import Writer
from quorum.runtime.command_envelope import envelope
from quorum.schemas.base import Event
from quorum.schemas.errors import BookError, KafkaError, RecreatedError, StoreError
from quorum.schemas.events.control import BookRetirementRequested
from quorum.schemas.topics import BOOKS, JOURNAL, PROGRESS
from quorum.streams.hosting.recovery import starts_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import Start, change_request
from quorum.streams.ops.command_signing import public_key, signed
from quorum.streams.transports.kafka.admin import create_topics, delete_topics, trim
from quorum.streams.transports.kafka.cluster import topic_ids
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.registry import loaded_registry
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.cli.commands import quorum, refusal
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.lakes import TextPublisher, archiving, in_lake, on_kafka
from tests.support.integration.session import settings_of, write_live_book
from tests.support.patience import wait_for

N = partition_of("alpha")


class Scene:
    """A book whose first settings are in the lake."""

    def __init__(self, kafka: Kafka, folder: Path) -> None:
        self.kafka = kafka
        self.store = FolderStore(folder / "lake")
        self.loose = write_live_book(folder / "alpha.yaml", "alpha")
        self.tight = replace(self.loose, risk=replace(self.loose.risk, order_pct=2))
        self._journal = Journal(kafka, N)
        self._host = BookRunner("alpha")
        self._journal.open()
        self.decide(change_request(self.loose, "test"))
        self.archive(BOOKS)

    def sequence(self, request: Event) -> list[Event]:
        entries: list[Event] = []
        self._journal.append(request, "alpha", time.time_ns(), entries)
        self._journal.write(entries)
        wait_for_commits(self.kafka, JOURNAL)
        return entries

    def decide(self, request: Event) -> None:
        KafkaPublisher(self.kafka).publish([*self._host.feed(self.sequence(request)), self._host.progress_report()])

    def recovered(self) -> Start:
        event_log = KafkaLog(self.kafka)
        return starts_of(event_log, loaded_registry(event_log), [self.loose])[0]

    def archive(self, topic: str) -> None:
        chain = ManifestChain(self.store, topic, N)
        records = on_kafka(self.kafka, topic, N)
        first = chain.next() or 0
        chain.commit(first, records[-1].offset + 1, [each for each in records if each.offset >= first])


@pytest.mark.parametrize("lost", [[BOOKS], [BOOKS, JOURNAL, PROGRESS]])
def test_replaced_settings_are_not_restored_but_recovered(kafka: Kafka, tmp_path: Path, lost: list[str]) -> None:
    scene = Scene(kafka, tmp_path)
    scene.decide(change_request(scene.tight, "test"))
    scene.archive(JOURNAL)
    scene.archive(PROGRESS)
    delete_topics(kafka, lost)
    with pytest.raises(StoreError, match=r"alpha.*--edits"):
        restore(kafka, scene.store, lost)
    assert not on_kafka(kafka, BOOKS, N)
    assert scene.recovered().book == scene.tight


def test_settings_are_not_restored_before_the_journal(kafka: Kafka, tmp_path: Path) -> None:
    scene = Scene(kafka, tmp_path)
    scene.archive(JOURNAL)
    delete_topics(kafka, [BOOKS, JOURNAL])
    with pytest.raises(StoreError, match="journal first"):
        restore(kafka, scene.store, [BOOKS])
    assert not on_kafka(kafka, BOOKS, N)
    restore(kafka, scene.store, [JOURNAL])
    restore(kafka, scene.store, [BOOKS])
    assert loaded_registry(KafkaLog(kafka)).books == (scene.loose,)


def test_a_retired_book_is_neither_restored_as_running_nor_recovered(kafka: Kafka, tmp_path: Path) -> None:
    scene = Scene(kafka, tmp_path)
    scene.decide(BookRetirementRequested(**envelope("alpha", "retire", "test")))
    delete_topics(kafka, [BOOKS])
    with pytest.raises(StoreError, match="alpha"):
        restore(kafka, scene.store)
    with pytest.raises(BookError, match="retired"):
        scene.recovered()


def test_only_an_operator_recovers_a_restricted_book(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUM_OPERATOR_KEY", str(tmp_path / "ann.key"))
    scene = Scene(kafka, tmp_path)
    restricted = replace(scene.tight, operators={"ann": public_key("ann")})
    scene.decide(change_request(restricted, "ann"))
    delete_topics(kafka, [BOOKS])
    create_topics(kafka)
    start = scene.recovered()
    with pytest.raises(BookError, match="one of its operators"):
        start.requests("bob")
    scene.decide(signed(start.requests("ann")[0], KafkaLog(kafka)))
    assert loaded_registry(KafkaLog(kafka)).books == (restricted,)


def test_current_settings_are_restored_although_a_request_waits_for_the_desk(kafka: Kafka, tmp_path: Path) -> None:
    scene = Scene(kafka, tmp_path)
    scene.decide(change_request(scene.tight, "test"))
    scene.archive(BOOKS)
    scene.sequence(change_request(scene.loose, "test"))
    delete_topics(kafka, [BOOKS])
    restore(kafka, scene.store)
    assert loaded_registry(KafkaLog(kafka)).books == (scene.tight,)


@pytest.mark.parametrize("is_running", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_a_recreated_topic_is_refused_after_it_has_outgrown_the_lake(
    kafka: Kafka, tmp_path: Path, is_running: bool
) -> None:
    publisher = TextPublisher(kafka, Random(1))
    store = FolderStore(tmp_path)

    def recreate() -> None:
        delete_topics(kafka, ["ticks"])
        create_topics(kafka)
        TextPublisher(kafka, Random(2)).ticks(30, partition=0)

    publisher.ticks(5, partition=1)
    publisher.ticks(10, partition=0)
    with archiving(kafka, store, topics=("ticks",)):
        wait_for(lambda: len(in_lake(store, "ticks", 0)) == 10)
    if not is_running:
        recreate()
    with archiving(kafka, store, topics=("ticks",)) as health:
        TextPublisher(kafka, Random(3)).ticks(1, partition=2)
        wait_for(lambda: len(in_lake(store, "ticks", 2)) == 1)
        if is_running:
            recreate()
        wait_for(lambda: "other records" in str(health.readyz()) or len(in_lake(store, "ticks", 0)) > 10)
    assert len(in_lake(store, "ticks", 0)) == 10


def test_a_segment_is_saved_if_its_topic_is_gone_but_not_if_it_was_created_again(kafka: Kafka, tmp_path: Path) -> None:
    TextPublisher(kafka, Random(1)).ticks(15, partition=0)
    records = raw_table(0, on_kafka(kafka, "ticks", 0))
    store = FolderStore(tmp_path)
    position = ArchiveOffset(ManifestChain(store, "ticks", 0), 0, topic_ids(kafka, ["ticks"])["ticks"])
    archive_unless_recreated(kafka, "ticks", position, 5, records[:5])

    delete_topics(kafka, ["ticks"])
    archive_unless_recreated(kafka, "ticks", position._replace(first=5), 10, records[5:10])

    create_topics(kafka)
    with pytest.raises(RecreatedError):
        archive_unless_recreated(kafka, "ticks", position._replace(first=10), 15, records[10:])
    assert len(in_lake(store, "ticks", 0)) == 10


def test_a_chain_continues_after_a_merge_a_restore_and_retention(kafka: Kafka, tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    TextPublisher(kafka, Random(1)).ticks(10, partition=0)
    chain = ManifestChain(store, "ticks", 0)
    records = on_kafka(kafka, "ticks", 0)
    chain.commit(0, 5, records[:5])
    chain.commit(5, 10, records[5:])
    assert compact(store, "ticks", 0, time.time_ns()).merges
    assert chain.newest_records(3) == records[7:]
    delete_topics(kafka, ["ticks"])
    restore(kafka, store)
    for low in (1, 7, 10):
        trim(kafka, "ticks", 0, low)
        check_history(kafka, chain, "ticks", 0)


@pytest.mark.parametrize("topic", [PROGRESS, "ticks"])
def test_only_a_compacted_topic_may_lack_archived_records(kafka: Kafka, tmp_path: Path, topic: str) -> None:
    records = [KafkaRecord(offset, time.time_ns() // 10**6, 1, b"k", b"", b"x") for offset in range(4)]
    with closing(Writer(kafka, topic, 0, 0)) as writer:
        list(writer.write([records[0], records[3]], 4))
    chain = ManifestChain(FolderStore(tmp_path), topic, 0)
    chain.commit(0, 3, records[:3])
    with nullcontext() if topic == PROGRESS else pytest.raises(StoreError, match="recreated"):
        check_history(kafka, chain, topic, 0)
    store = FolderStore(tmp_path)
    (backlog,) = backlogs(kafka, store, [read_partition(store, topic, 0)])
    assert bool(backlog.obstacle) is (topic != PROGRESS)


def test_a_restore_asks_to_delete_all_recreated_topics_but_none_that_survived(kafka: Kafka, tmp_path: Path) -> None:
    scene = Scene(kafka, tmp_path)
    lost = [BOOKS, PROGRESS]
    scene.archive(JOURNAL)
    scene.archive(PROGRESS)
    scene.sequence(change_request(scene.tight, "test"))
    delete_topics(kafka, lost)
    create_topics(kafka)
    for topic in lost:
        with closing(Writer(kafka, topic, N, 0)) as writer:
            list(writer.write([KafkaRecord(n, time.time_ns() // 10**6, 1, b"k", b"", b"x") for n in range(9)], 9))
    with pytest.raises(KafkaError, match=r"still has journal up to.*--topic"):
        restore(kafka, scene.store)
    with pytest.raises(KafkaError, match=r"books, \S*progress differ.*delete"):
        restore(kafka, scene.store, lost)
    delete_topics(kafka, lost)
    restore(kafka, scene.store, lost)
    assert loaded_registry(KafkaLog(kafka)).books == (scene.loose,)


def test_a_book_that_only_the_lake_knows_is_restored_before_it_starts(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("QUORUM_KAFKA_REPLICAS", "1")  # or a notice about the single broker comes first
    monkeypatch.setattr("quorum.streams.hosting.kafka.KafkaProcess.run", lambda *_, **__: None)
    monkeypatch.setattr("quorum.streams.supervisor.restart_loop.tune_interpreter", lambda: None)
    Scene(kafka, tmp_path).archive(JOURNAL)
    delete_topics(kafka, [BOOKS, JOURNAL, PROGRESS])
    live = "live", tmp_path / "alpha.yaml", "--lake", tmp_path / "lake"
    assert "quorum ops lake restore" in refusal(*live)
    assert "alpha is restored up to journal record 1, at 20" in quorum("ops", "lake", "restore", tmp_path / "lake").out
    assert quorum(*live).code == 0
