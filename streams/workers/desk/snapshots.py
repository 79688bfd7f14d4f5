"""Saves states in the background and restores them. A failed save does not stop a book.

It is logged and counted. Recovery then starts from an older state and takes longer.
"""

from collections.abc import Callable, Iterator, Mapping
from logging import getLogger
from typing import Protocol

from confluent_kafka import KafkaException, Message, Producer
from msgspec.structs import replace

from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import ACCOUNTS, JOURNAL, SNAPSHOTS, TOPIC_OF
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import backwards, read_back, start_of_book
from quorum.streams.transports.kafka.records import header_of, heads_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import OFFSET

DELIVERY_TIMEOUT_MS = 20_000
FLUSH_TIMEOUT_S = 5.0
MAX_OFFSET_DIGITS = 18
LOOK_BACK_OFFSETS = 256
"""Offsets searched for a state's last record. A book has a clock event every second, so it is rarely further back."""
UPGRADE = "/upgrade"
"""Key suffix of the snapshot taken at the last software upgrade.

Its separate key keeps Kafka's compaction from replacing it with later snapshots.
"""
PIECE = "/piece-"
"""Key suffix of the extra records of a snapshot that is too large for one record: `/piece-1`, `/piece-2`, ..."""
ENVELOPE_BYTES = 10_000
"""Bytes reserved in a snapshot's record for everything except the state itself."""
log = getLogger("quorum.snapshots")


class Restorable(Protocol):
    """Something that can resume from a saved state."""

    name: str
    """Name of the book."""

    def restore(self, saved: StateSaved) -> bool:
        """Restore the state. Return False and change nothing if it is damaged."""


def restore(
    kafka: Kafka,
    partition: int,
    books: Mapping[str, Restorable],
    before: int | None = None,
    topic: str = SNAPSHOTS,
    *,
    since_upgrade: bool = False,
) -> dict[str, int]:
    """Restore each of `books` from its newest intact snapshot, and return the journal offsets to resume from, by key.

    A book without a snapshot resumes at its first record. Snapshots of desks and strategies are skipped if the journal
    no longer has their record, as after it was restored to an earlier point. The topic is read once for all books.

    With `before`, snapshots that resume at a later offset are skipped too. `since_upgrade` exempts the snapshot taken
    at the last software upgrade, because this version cannot repeat the decisions before it.
    """
    if not books:
        return {}

    starts: dict[str, int] = {}
    pending = {key.encode(): key for key in books}
    pieces: dict[bytes, Message] = {}
    for message in backwards(kafka, topic, partition):
        # A snapshot's pieces are written after it, so they are found first.
        raw_key = message.key() or b""
        if PIECE.encode() in raw_key:
            pieces[raw_key] = message
            continue

        key = pending.get(raw_key.removesuffix(UPGRADE.encode()))
        at = resume_offset(header_of(message, OFFSET))
        is_in_reach = before is None or 0 <= at <= before
        is_exempt = since_upgrade and raw_key.endswith(UPGRADE.encode())
        if key is None or not (is_in_reach or is_exempt):
            continue

        saved = read_trusted(message, StateSaved)
        if saved and topic != ACCOUNTS and not is_in_journal(kafka, key, saved.seq, saved.observed_at, at):
            log.warning("snapshot skipped: the journal was restored to an earlier point", extra={"key": key})
            continue
        if saved is not None and books[key].restore(_whole(saved, pieces)):
            starts[key] = max(0, at)
            del pending[key.encode()]
        else:
            log.error("snapshot skipped: it is damaged, or this version cannot read it", extra={"key": key})
        if not pending:
            break

    return starts | {key: start_of_book(kafka, books[key].name) for key in pending.values()}


def _whole(first: StateSaved, pieces: Mapping[bytes, Message]) -> StateSaved:
    """Return a state with the pieces that were written after it. If one is missing, its hash will not match."""
    states = [first.state]
    while True:
        message = pieces.get(f"{first.key}{PIECE}{len(states)}".encode())
        piece = None if message is None else read_trusted(message, StateSaved)
        if piece is None or piece.state_sha256 != first.state_sha256:
            break
        states.append(piece.state)
    return replace(first, state=b"".join(states))


def _pieces(kafka: Kafka, saved: StateSaved) -> Iterator[StateSaved]:
    """Split a state into as many events as the cluster's limit on a record's size requires."""
    size = (kafka.max_message_bytes - ENVELOPE_BYTES) * 3 // 4  # base64
    for n, at in enumerate(range(0, len(saved.state) or 1, size)):
        yield replace(saved, key=f"{saved.key}{PIECE}{n}" if n else saved.key, state=saved.state[at : at + size])


def is_in_journal(kafka: Kafka, book: str, seq: int, observed_at: int, offset: int) -> bool:
    """Return whether the journal has the record that a state reflects, and continues from there at `offset`.

    A journal that was restored to an earlier point gives the same numbers and offsets to other records.
    """
    if not seq:
        return True
    partition = partition_of(book)
    place = JOURNAL, partition
    _, end = bounds_of(kafka, [place], reached={place: offset})[place]
    if offset > end:
        return False

    # The book's last record before the offset must not be newer than the state.
    earlier = reversed([*read_back(kafka, JOURNAL, partition, max(0, offset - LOOK_BACK_OFFSETS), offset)])
    last = next((head for raw in earlier for head in reversed(heads_of(raw)) if head.book == book), None)
    if last and last.seq > seq:
        return False

    # The first record that is newer than the state must follow it without a gap, and the times must agree.
    for raw in read_back(kafka, JOURNAL, partition, offset):
        for head in heads_of(raw):
            if head.book != book:
                continue
            if head.seq > seq:
                is_next = head.seq == seq + 1
                times_agree = last.observed_at == observed_at if last else head.observed_at >= observed_at
                return is_next and times_agree
            last = head
    return last is None or (last.seq, last.observed_at) == (seq, observed_at)


def resume_offset(header: str | bytes | None) -> int:
    """Return the journal offset from which a state resumes, given its `OFFSET` header; -1 if that has none."""
    return int(header) if header and header.isdigit() and len(header) <= MAX_OFFSET_DIGITS else -1


class Snapshots:
    """Sends states to their topic with its own producer, so that no output queues behind a state."""

    def __init__(self, kafka: Kafka) -> None:
        """Connect only with the first state."""
        self._kafka = kafka
        self._producer: Producer | None = None

    def save(self, saved: StateSaved, offset: int) -> None:
        """Send a state without waiting for delivery; a later `poll` reports failures.

        `offset` is the journal offset to resume from.
        """
        topic = self._kafka.name(TOPIC_OF[type(saved)])
        header = OFFSET, b"%d" % offset
        report = _reporter(saved)
        if self._producer is None:
            self._producer = new_client(Producer, self._kafka.producer(message_timeout_ms=DELIVERY_TIMEOUT_MS))

        try:
            for piece in _pieces(self._kafka, saved):
                produce(self._producer, topic, piece, partition_of(saved.book), header, on_delivery=report)
        except (BufferError, KafkaException) as error:
            report(error, None)

    def poll(self) -> None:
        """Report states that could not be saved."""
        if self._producer is not None and len(self._producer):  # polling gives up the interpreter lock
            self._producer.poll(0)

    def finish(self) -> None:
        """Wait up to `FLUSH_TIMEOUT_S` for pending states, and report failures as in `poll`."""
        unsent = 0 if self._producer is None else self._producer.flush(FLUSH_TIMEOUT_S)
        if unsent:
            log.warning("stopped before all states were saved", extra={"states": unsent})


def _reporter(saved: StateSaved) -> Callable[[object, object], None]:
    """Return a callback that reports a failed delivery. It keeps no reference to the state, which may be large."""
    book = saved.book
    fields = {"book": book, "key": saved.key, "seq": saved.seq, "bytes": len(saved.state)}

    def report(error: object, _message: object) -> None:
        if error is not None:
            metrics.UNSAVED.labels(book).inc()
            log.error("state not saved", extra={**fields, "error": str(error)})

    return report
