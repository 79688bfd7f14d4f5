"""Two books on two workers: if one worker is killed, the other takes over its books, and their logs do not show it."""

import json
import os
import signal
import time
from contextlib import closing
from pathlib import Path

import pytest

from deploy.kafka.broker import free_port
from quorum.replay.audit.run import audit
from quorum.runtime.crashes import CRASHED
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.health import page_at
from tests.support.integration.readings import JournalCount
from tests.support.integration.session import Session, sample_events, write_live_book, wrongly_answered
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.nightly


def test_a_worker_takes_over_the_books_of_a_killed_one(kafka: Kafka, tmp_path: Path) -> None:
    books = [write_live_book(tmp_path / f"{name}.yaml", name) for name in ("alpha", "beta")]
    assert len({partition_of(book.name) for book in books}) == 2
    session = Session(kafka, tmp_path)
    session.books = [tmp_path / f"{book.name}.yaml" for book in books]
    events = sample_events(books[0], 5_000)
    sent = 0

    def all_processed() -> bool:
        return all(session.processed_seq(book) >= sent for book in books)

    def all_resumed() -> bool:
        return all(session.processed_at(book) > killed_at + 1 for book in books)

    try:
        workers = {name: session.start("live", "--worker", name) for name in ("a", "b")}
        for name, worker in list(workers.items()):  # one after the other, so that every part of the work changes hands
            session.wait_for_clocks(*books)
            sent += session.send_events(events, pause_s=0.005, limit=300)
            session.wait_for("both books are on", all_processed)
            killed_at = time.time()
            session.kill(worker)
            sent += session.send_events(events, pause_s=0.005, limit=100)
            session.wait_for("both books go on", all_resumed)
            workers[name] = session.start("live", "--worker", name)
        for book in books:
            sent += session.send_until_traded(book, events)
        session.wait_until_settled(*books)
        for book in books:
            export(KafkaLog(kafka), book.name, tmp_path / book.name)
    finally:
        session.close()
    for book in books:
        audit(tmp_path / book.name)
        types = session.count_types(tmp_path / book.name)
        assert sum(types[kind] for kind in ("BarClosed", "TweetPosted", "NewsPublished")) == sent
        assert types["OrderRequested"] > 0
        assert wrongly_answered(tmp_path / book.name) == []


def test_a_worker_replaces_its_killed_processes(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    port = free_port()
    events = sample_events(book, 300)

    def page(name: str) -> str:
        found = page_at(f"http://127.0.0.1:{port}/{name}")
        return found.text if found.is_ok else ""

    with closing(Session(kafka, tmp_path)) as session:
        session.books = [tmp_path / "alpha.yaml"]
        worker = session.start("live", "--worker=a", "--processes=6", f"--metrics-port={port}")
        session.wait_for_clocks(book)
        session.send_events(events, pause_s=0.005, limit=200)
        session.wait_until_processed(book)
        started = [json.loads(line) for line in session.log_of(worker).splitlines() if "process started" in line]
        assert sorted(each["part"] for each in started) == ["desk", "desk.2", "executor", "sequencer", "sequencer.2"]
        for each in started:
            os.kill(each["pid"], signal.SIGKILL)
        session.send_events(events)
        session.wait_until_settled(book)
        session.wait_for("all are ready", lambda: "desk.2/desk" in page("readyz"))
        # Kafka's group decides which of the two sequencers gets the book. Each clock event adds to its count.
        counted = JournalCount("alpha")
        session.wait_for("a new sequencer reports its metrics", lambda: counted.has_grown(page("metrics")))
        worker.terminate()
        assert worker.wait(PATIENCE_S) == CRASHED
        export(KafkaLog(kafka), book.name, tmp_path / "run")
    audit(tmp_path / "run")
    types = session.count_types(tmp_path / "run")
    assert types["BarClosed"] == 300
    assert wrongly_answered(tmp_path / "run") == []
