"""Two books on two workers: if one worker is killed, the other takes over its books, and their logs do not show it."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from quorum.replay.audit.run import audit
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.ops.export import export
from tests.integration.session import Session, sample_events, write_live_book

pytestmark = pytest.mark.nightly


def test_a_worker_takes_over_the_books_of_a_killed_one(kafka: Kafka, tmp_path: Path) -> None:
    books = [write_live_book(tmp_path / f"{name}.yaml", name) for name in ("alpha", "beta")]
    assert len({partition_of(book.name) for book in books}) == 2
    session = Session(kafka, tmp_path)
    session.books = [tmp_path / f"{book.name}.yaml" for book in books]
    events = sample_events(books[0], 900)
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
        session.wait_until_settled(*books)
        for book in books:
            export(KafkaLog(kafka), book.name, tmp_path / book.name)
    finally:
        session.close()
    for book in books:
        audit(tmp_path / book.name)
        types = session.count_types(tmp_path / book.name)
        assert sum(types[kind] for kind in ("BarClosed", "TweetPosted", "NewsPublished")) == sent
        assert types["OrderAccepted"] + types["OrderRejected"] == types["OrderRequested"] > 0
