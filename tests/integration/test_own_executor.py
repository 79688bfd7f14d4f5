"""Who executes is a fact of the book: no worker simulates fills for one that began with `--executor none`."""

from pathlib import Path

from quorum.schemas.events.execution import OrderAnswer, OrderRequested
from quorum.schemas.topics import ORDERS, PAPER_FILLS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.integration.session import Session, sample_events, write_live_book


def test_the_simulated_exchange_of_another_worker_leaves_the_book_alone(kafka: Kafka, tmp_path: Path) -> None:
    own = write_live_book(tmp_path / "own.yaml", "own")
    paper = write_live_book(tmp_path / "paper.yaml", "paper")
    log = KafkaLog(kafka)
    session = Session(kafka, tmp_path)
    try:
        session.books = [tmp_path / "own.yaml"]
        first = session.start("live", "--executor", "none", "--processes", "1")
        session.wait_for_clocks(own)
        session.stop(first)

        # Its own file now starts it without the option, beside a book on paper.
        session.books.append(tmp_path / "paper.yaml")
        session.start("live", "--processes", "1")
        session.wait_for_clocks(own, paper)
        events = sample_events(paper, 5_000)
        while not any(isinstance(each, OrderRequested) for each in log.events(ORDERS, "own")):
            session.send_until_traded(paper, events)
        session.send_until_traded(paper, events)

        with log.watcher() as watcher:
            view = watcher.overview.books["own"]
    finally:
        session.close()
    assert [each for each in log.events(PAPER_FILLS, "own") if isinstance(each, OrderAnswer)] == []
    view.unanswered_since = view.desk_time - 11 * 10**9
    assert [problem.split(";")[0] for problem in view.venue_problems(view.desk_time)] == [
        "your executor has not answered an order"
    ]
