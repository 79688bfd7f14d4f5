"""Reads the journal of a book that takes commands."""

from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted
from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import unpack
from tests.support.integration.threads import PARTITION


def entries[E: Event](kafka: Kafka, kind: type[E]) -> list[E]:
    """Return the entries of a type in the book's journal."""
    frames = (message.value() or b"" for message in read_partition(kafka, JOURNAL, PARTITION, 0))
    return [event for frame in frames for event in map(decode_trusted, unpack(frame)) if isinstance(event, kind)]
