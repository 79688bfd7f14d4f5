"""Runs a book's sequencer and desk in threads."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader, read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.desk.partition import DeskPartition
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from tests.support.agents.builders import make_book
from tests.support.cli.commands import CommandResult, quorum
from tests.support.integration.commits import wait_for_commits
from tests.support.patience import PATIENCE_S, wait_for

BOOK = make_book(name="btc")
PARTITION = partition_of(BOOK.name)


def patiently(*arguments: str) -> CommandResult:
    """Run an operator's command, and let it wait for its effect as long as that takes."""
    return quorum(*arguments, "--wait", str(PATIENCE_S))


@contextmanager
def sequencing(kafka: Kafka, book: Book = BOOK) -> Iterator[Sequencer]:
    """Run the book's sequencer in a thread."""
    stopping = threading.Event()
    sequencer = Sequencer(kafka, partition_of(book.name), Registry(KafkaLog(kafka), [book]))
    thread = threading.Thread(target=sequencer.run, args=(stopping,))
    thread.start()
    try:
        wait_for(lambda: sequencer.journaled_count > 0 or not thread.is_alive())
        wait_for_commits(kafka, JOURNAL)
        yield sequencer
    finally:
        stopping.set()
        thread.join(PATIENCE_S)
        assert not thread.is_alive()
    wait_for_commits(kafka, JOURNAL, "dead-letters", "alerts")


@contextmanager
def deciding(kafka: Kafka, book: Book = BOOK) -> Iterator[None]:
    """Run the book's desk in a thread."""
    stopping = threading.Event()

    def decide() -> None:
        partition = partition_of(book.name)
        desk = DeskPartition(kafka, partition, [book], KafkaPublisher(kafka))
        with Reader(kafka, {(JOURNAL, partition): desk.next_offset or 0}, reset="earliest") as reader:
            while not stopping.is_set():
                for message in reader.poll(0.05):
                    decide_on(desk, [JournalFrame.of(message)])

    thread = threading.Thread(target=decide)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join(PATIENCE_S)


def decide(kafka: Kafka) -> DeskPartition:
    """Process the book's whole journal, as its desk does."""
    desk = DeskPartition(kafka, PARTITION, [BOOK], KafkaPublisher(kafka))
    for message in read_partition(kafka, JOURNAL, PARTITION, 0):
        decide_on(desk, [JournalFrame.of(message)])
    return desk
