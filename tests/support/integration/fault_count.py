"""Checks of `benchmarks.faults`: compare the log of each book with the events sent and with its own journal."""

from collections.abc import Iterator, Sequence
from decimal import Decimal

from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.schemas.topics import FILL_TOPICS, JOURNAL, TARGETS, TOPICS
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, unpack

EXECUTOR = "executor/"
"""Key prefix of the executor's own states, which contain its current read position."""


def journal_of(kafka: Kafka, book: Book) -> list[Event]:
    """Read a book's whole journal."""
    records = read_partition(kafka, JOURNAL, partition_of(book.name), 0)
    entries = (decode_trusted(line) for record in records for line in unpack(record.value() or b""))
    return [entry for entry in entries if entry.book == book.name]


def records_of(kafka: Kafka, book: Book) -> Iterator[tuple[str, Event, bytes]]:
    """Yield a book's events from every topic except the journal."""
    for topic in TOPICS:
        if topic.name == JOURNAL:
            continue
        only = topic.name in BY_BOOK or topic.name in FILL_TOPICS
        for partition in [partition_of(book.name)] if only else range(topic.partitions):
            for record in read_partition(kafka, topic.name, partition, 0):
                value = record.value() or b""
                event = decode_trusted(value)
                if event.book == book.name and not event.key.startswith(EXECUTOR):
                    yield topic.name, event, value


def differing(records: Sequence[tuple[str, Event, bytes]]) -> list[str]:
    """Return one sentence for each event id that occurs on a topic with two different contents.

    A strategy's worker sends an answer again until it is in the journal. Only `observed_at`, the time of sending, may
    change then. A voter that is asked again may miss its deadline, but those of these runs never change their vote.
    """
    first: dict[tuple[str, str], bytes] = {}
    found = []
    for topic, event, value in records:
        if isinstance(event, VerdictFailed):
            continue
        content = value
        if topic == TARGETS:
            content = encode(replace(event, observed_at=0))
        elif isinstance(event, VerdictGiven):
            content = f"{event.action} {event.confidence}".encode()
        if first.setdefault((topic, event.id), content) != content:
            found.append(f"{topic}: {type(event).__name__} {event.id} has two versions with different contents")
    return found


def wrong_positions(book: Book, entries: Sequence[Event], records: Sequence[tuple[str, Event, bytes]]) -> list[str]:
    """Sum the fills in the journal and compare quantity and cash with the desk's last position event."""
    quantity = Decimal(0)
    cash = book.cash
    last_seq = 0
    for entry in entries:
        if isinstance(entry, OrderFilled):
            change = entry.quantity if entry.side == "buy" else -entry.quantity
            quantity += change
            cash -= change * entry.price + entry.fee
            last_seq = entry.seq
    positions = {event.seq: event for topic, event, _ in records if type(event).__name__ == "PositionChanged"}
    if not last_seq:
        return [f"positions without fills: {len(positions)}"] if positions else []
    last = positions.get(last_seq)
    if last is None:
        return [f"the desk emitted no position for the fill at journal record {last_seq}"]
    if (last.quantity, last.cash) != (quantity, cash):  # type: ignore[attr-defined]
        return [f"the desk has {last.quantity} and {last.cash}, but its fills add up to {quantity} and {cash}"]  # type: ignore[attr-defined]
    return []
