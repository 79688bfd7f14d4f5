"""The lake contains every Kafka record once and unchanged, despite crashes and network faults."""

import re
import shutil
from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from deploy.kafka.broker import free_port
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving import archiver
from quorum.lake.archiving.lake_group import GROUP_KEY, ensure_group_name
from quorum.lake.restoring.restore import restore
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.results import Summary
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.consumer_groups import describe_group, group_commits
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import partitions_of, unpack
from tests.support.faultproxy import Fault, FaultProxy
from tests.support.health import page_at
from tests.support.integration.kills import kill_at_random
from tests.support.integration.lakes import (
    TextPublisher,
    all_records,
    archiving,
    assert_same,
    behind,
    in_lake,
    on_kafka,
    start_archiver,
    wait_for,
)
from tests.support.integration.session import ARCHIVE, Session, archived_events, sample_events, write_live_book
from tests.support.patience import PATIENCE_S
from tests.support.s3 import on_servers


def test_archives_every_record_unchanged(kafka: Kafka, tmp_path: Path) -> None:
    publisher = TextPublisher(kafka, Random(1))
    publisher.ticks(2_000)
    with archiving(kafka, FolderStore(tmp_path)) as health:
        for topic in ("ticks", "news", "journal", "snapshots", "dead-letters"):
            publisher.malformed(topic)
        publisher.transactions()
        publisher.ticks(500)
        wait_for("all is archived", lambda: not behind(kafka, str(tmp_path)))
        wait_for("it is ready", lambda: health.readyz()[0])
    assert assert_same(kafka, str(tmp_path)) > 2_500


def working_members(kafka: Kafka, store: FolderStore) -> int:
    """Return how many members of a lake's group have partitions."""
    try:
        members = describe_group(kafka, Cluster(kafka), ensure_group_name(store)).members
    except KafkaException:  # a new broker has no coordinator yet
        return 0
    return sum(bool(member.assignment.topic_partitions) for member in members)


def test_a_second_lake_takes_nothing_from_the_first(kafka: Kafka, tmp_path: Path) -> None:
    first, second = FolderStore(tmp_path / "first"), FolderStore(tmp_path / "second")
    with archiving(kafka, first, topics=("ticks",)), archiving(kafka, second, topics=("ticks",)):
        wait_for("both run", lambda: working_members(kafka, first) == working_members(kafka, second) == 1)
        TextPublisher(kafka, Random(1)).ticks(200)
        wait_for("both have all", lambda: not behind(kafka, first.where) and not behind(kafka, second.where))
    assert assert_same(kafka, first.where) == assert_same(kafka, second.where) == 200


def test_archivers_of_one_lake_share_it_under_any_address_and_with_any_topics(kafka: Kafka, tmp_path: Path) -> None:
    store = FolderStore(tmp_path / "lake")
    (tmp_path / "lake").mkdir()
    (tmp_path / "mount").symlink_to(tmp_path / "lake")
    publisher = TextPublisher(kafka, Random(1))
    with (
        archiving(kafka, store, topics=("ticks", "news")),
        archiving(kafka, FolderStore(tmp_path / "mount"), topics=("ticks", "journal")),
    ):
        wait_for("they share the partitions", lambda: working_members(kafka, store) == 2)
        publisher.ticks(200)
        publisher.malformed("news")
        publisher.malformed("journal")
        wait_for("all is archived", lambda: not behind(kafka, store.where))
    assert assert_same(kafka, store.where) > 200


@pytest.mark.nightly
@pytest.mark.parametrize("is_from_older_release", [False, True])
def test_a_copy_of_a_lake_gets_a_group_of_its_own(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_from_older_release: bool
) -> None:
    monkeypatch.setattr(archiver, "COMMIT_S", 0.3)
    original, copy = FolderStore(tmp_path / "original"), FolderStore(tmp_path / "copy")
    publisher = TextPublisher(kafka, Random(1))
    publisher.ticks(100)
    with archiving(kafka, original, topics=("ticks",)):
        wait_for("all is archived", lambda: not behind(kafka, original.where))
    if is_from_older_release:
        original.delete(GROUP_KEY)
    shutil.copytree(original.where, copy.where)

    with archiving(kafka, original, topics=("ticks",)), archiving(kafka, copy, topics=("ticks",)):
        wait_for("nothing tells them apart yet", lambda: working_members(kafka, original) == 2)
        publisher.ticks(100)
        wait_for("both have all", lambda: not behind(kafka, original.where) and not behind(kafka, copy.where))
        assert ensure_group_name(original) != ensure_group_name(copy)
        wait_for("it commits", lambda: bool(group_commits(kafka, ensure_group_name(copy), partitions_of(["ticks"]))))
    assert assert_same(kafka, original.where) == assert_same(kafka, copy.where) == 200


def test_a_clean_stop_writes_what_was_read(kafka: Kafka, tmp_path: Path) -> None:
    publisher = TextPublisher(kafka, Random(1))
    publisher.ticks(200)
    publisher.malformed("journal")
    lake = tmp_path / "lake"
    port = free_port()
    worker = start_archiver(kafka, str(lake), tmp_path / "log", "--every", "600", "--metrics-port", str(port))

    def has_read() -> bool:
        ages = re.findall(r"unarchived_age_seconds\{.*\} (\S+)", page_at(f"http://127.0.0.1:{port}/metrics").text)
        return sum(float(age) > 0 for age in ages) == 2

    try:
        wait_for("both topics are read", has_read)
        worker.terminate()
        assert worker.wait(PATIENCE_S) == 0
    finally:
        worker.kill()
        worker.wait()
    assert assert_same(kafka, str(lake)) > 200


@pytest.mark.nightly
@on_servers()
def test_killed_archivers_leave_no_gaps_or_duplicates(
    kafka: Kafka, tmp_path: Path, s3_lake: str, s3_server: str
) -> None:
    with FaultProxy(s3_server) as proxy:
        killed = kill_at_random(kafka, s3_lake, tmp_path / "log", Random(7), 4, proxy)
    assert killed.records > 2_000
    assert killed.moments.total() == 4


@pytest.mark.nightly
@on_servers()
def test_restores_deleted_topics_identically_from_the_lake(kafka: Kafka, s3_lake: str) -> None:
    publisher = TextPublisher(kafka, Random(2))
    for topic in ("ticks", "journal", "snapshots"):
        publisher.transactions(topic)
        publisher.malformed(topic)
    publisher.ticks(500)
    with archiving(kafka, open_store(s3_lake)):
        wait_for("all is archived", lambda: not behind(kafka, s3_lake))
    before = all_records(kafka)
    delete_topics(kafka)
    restore(kafka, open_store(s3_lake))
    assert all_records(kafka) == before
    with archiving(kafka, open_store(s3_lake)) as health:
        publisher.ticks(100)
        wait_for("the archive goes on", lambda: not behind(kafka, s3_lake))
        wait_for("it is ready", lambda: health.readyz()[0])


@pytest.mark.nightly
def test_a_replay_from_the_lake_equals_one_from_the_original_archive(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "book.yaml", "alpha")
    publisher = TextPublisher(kafka, Random(6))
    lake = tmp_path / "lake"
    end = int(datetime(2024, 1, 2, tzinfo=UTC).timestamp()) * NS_PER_S
    publisher.publish(takewhile(lambda event: event.observed_at < end, archived_events(ARCHIVE, book)))
    with archiving(kafka, FolderStore(lake)):
        wait_for("all is archived", lambda: not behind(kafka, str(lake)))

    def log_of(archive: Path) -> str:
        settings = BacktestOptions(archive=archive, out=tmp_path / "run", end_ns=end, report=False)
        summary = RunningReplay(book, settings).run(lambda _: None)
        assert isinstance(summary, Summary)
        assert (tmp_path / "run" / "log" / "orders.jsonl").stat().st_size > 1_000
        return summary.log_sha256

    assert log_of(lake) == log_of(ARCHIVE)


FAULTS: tuple[Fault, ...] = ("503", "slow", "cut", "reset", "lost")


@pytest.mark.nightly
def test_network_faults_cause_no_loss_or_duplicates(
    kafka: Kafka, s3_lake: str, s3_server: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = Random(11)
    publisher = TextPublisher(kafka, rng)
    with FaultProxy(s3_server, lambda _method, _path: rng.choice(FAULTS) if rng.random() < 0.25 else "") as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", proxy.url)
        with archiving(kafka, open_store(s3_lake)):
            for _ in range(5):
                publisher.ticks(100)
                publisher.malformed()
                publisher.transactions()
            proxy.fault = lambda _method, _path: "503"  # long enough for the client to give up
            before = len(proxy.requests)
            publisher.ticks(100)
            wait_for("it tries", lambda: len(proxy.requests) > before + 20)
            proxy.fault = lambda _method, _path: rng.choice(FAULTS) if rng.random() < 0.25 else ""
            monkeypatch.setenv("AWS_ENDPOINT_URL_S3", s3_server)  # for the reader
            wait_for("all is archived", lambda: not behind(kafka, s3_lake))
    assert {request.fault for request in proxy.requests} >= set(FAULTS)
    assert assert_same(kafka, s3_lake) > 600


@pytest.mark.nightly
def test_an_archiver_takes_over_from_a_killed_one(kafka: Kafka, tmp_path: Path) -> None:
    publisher = TextPublisher(kafka, Random(3))
    lake = str(tmp_path / "lake")
    workers = [start_archiver(kafka, lake, tmp_path / f"log-{n}", "--every", "0.2") for n in range(2)]
    try:
        publisher.ticks(1_000)
        wait_for("both have archived", lambda: not behind(kafka, lake))
        workers[0].kill()
        publisher.ticks(1_000)
        wait_for("the other has archived", lambda: not behind(kafka, lake))
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()
    assert assert_same(kafka, lake) == 2_000
    assert not any("fenced" in (tmp_path / f"log-{n}").read_text() for n in range(2)), "each has a place of its own"


def test_reports_records_lost_to_retention_and_archives_other_partitions(kafka: Kafka, tmp_path: Path) -> None:
    publisher = TextPublisher(kafka, Random(4))
    store = FolderStore(tmp_path)
    publisher.ticks(100, partition=0)
    with archiving(kafka, store):
        wait_for("it is archived", lambda: not behind(kafka, str(tmp_path)))
    publisher.ticks(100, partition=0)
    cut = TopicPartition(kafka.name("ticks"), 0, 150)
    admin = AdminClient(kafka.client())  # keep a reference: its futures end with it
    for job in admin.delete_records([cut]).values():
        job.result(PATIENCE_S)
    with archiving(kafka, store) as health:
        publisher.ticks(10, partition=1)
        wait_for("the other goes on", lambda: len(in_lake(store, "ticks", 1)) == 10)
        wait_for("the loss is reported", lambda: "before they were archived" in str(health.readyz()[1]["reasons"]))
        ready, page = health.readyz()
    assert not ready
    assert "offsets 100 to 149 before they were archived" in str(page["reasons"])
    assert len(in_lake(store, "ticks", 0)) == 100, "nothing was skipped"
    assert in_lake(store, "ticks", 1) == on_kafka(kafka, "ticks", 1)


def test_an_archiver_reports_a_recreated_topic(kafka: Kafka, tmp_path: Path) -> None:
    publisher = TextPublisher(kafka, Random(5))
    store = FolderStore(tmp_path)
    publisher.ticks(100, partition=0)
    with archiving(kafka, store):
        wait_for("it is archived", lambda: not behind(kafka, str(tmp_path)))
    delete_topics(kafka)
    create_topics(kafka)
    with archiving(kafka, store) as health:
        wait_for("it is reported", lambda: "recreated or truncated" in str(health.readyz()[1]["reasons"]))


@pytest.mark.nightly
@pytest.mark.parametrize("arguments", [["--topics", "tick"], ["book.yaml"]])
def test_rejects_invalid_arguments_with_a_short_message(kafka: Kafka, tmp_path: Path, arguments: list[str]) -> None:
    worker = start_archiver(kafka, str(tmp_path), tmp_path / "log", *arguments)
    assert worker.wait(PATIENCE_S) == 2
    assert len((tmp_path / "log").read_text().splitlines()) <= 2


@pytest.mark.nightly
def test_a_live_session_archives_its_journal(kafka: Kafka, tmp_path: Path) -> None:
    session = Session(kafka, tmp_path)
    book = write_live_book(tmp_path / "book.yaml", "alpha")
    session.books = [tmp_path / "book.yaml"]
    lake = tmp_path / "lake"
    try:
        worker = session.start("live", "--lake", str(lake), "--every", "0.5")
        session.send_events(sample_events(book, 60), pause_s=0.01)
        session.wait_for("the desk has taken them", lambda: session.processed_seq(book) >= 60)
        session.wait_for("the journal is in the lake", lambda: len(in_lake(FolderStore(lake), *journal_of(book))) > 5)
        session.stop(worker)
    finally:
        session.close()
    archived = in_lake(FolderStore(lake), *journal_of(book))
    assert archived == on_kafka(kafka, *journal_of(book))[: len(archived)]
    entries = [line for record in archived for line in unpack(record.value or b"")]
    assert len(entries) > 5


def journal_of(book: Book) -> tuple[str, int]:
    return JOURNAL, partition_of(book.name)
