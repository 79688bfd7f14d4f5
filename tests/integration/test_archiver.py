"""The lake contains every Kafka record once and unchanged, despite crashes and network faults."""

from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.restoring.restore import restore
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.results import Summary
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import unpack
from tests.support.faultproxy import Fault, FaultProxy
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
