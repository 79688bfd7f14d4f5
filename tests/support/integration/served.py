"""A live book on a real Kafka, with a server that follows it."""

from collections.abc import Iterator
from contextlib import contextmanager

from quorum.schemas.book.book import Book
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import request_changes
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.api.serving import Server, serving
from tests.support.integration.threads import BOOK, deciding, sequencing
from tests.support.patience import wait_for


@contextmanager
def serving_live(kafka: Kafka, book: Book = BOOK) -> Iterator[Server]:
    """Run a book's sequencer and desk, but no executor, and serve it as `live:NAME`."""
    with sequencing(kafka, book), deciding(kafka, book), serving(kafka=kafka) as server:
        request_changes(
            KafkaLog(kafka), [book], next(iter(book.operators), "test")
        )  # the server reads settings from the log
        wait_for(lambda: any(source.name == book.name for source in server.sources.all()))
        yield server
