"""Saves states in the background and restores them. A failed save does not stop a book.

The failure is logged and counted. Recovery then starts from an older state and takes longer.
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
from quorum.streams.transports.kafka.reading import read_backwards, read_partition, start_of_book
from quorum.streams.transports.kafka.records import header_of, heads_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import OFFSET
from quorum.streams.transports.raw_records import RecordHead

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
    """Restore each of `books` from its newest intact snapshot, and return the journal offsets to resume from.

    `books` and the result are by the key of the snapshots' Kafka records. For a desk, that is the book's name.
    A book without a snapshot resumes at its first record. The topic is read once for all books, from its end.

    To replay from an earlier point, give the journal offset `before`: snapshots that resume later are then skipped.
    With `since_upgrade`, the snapshot of the last software upgrade is used even so, because this version cannot repeat
    the decisions before it.
    """
    if not books:
        return {}

    resume_offsets: dict[str, int] = {}
    unrestored = {key.encode(): key for key in books}
    for message, pieces in _newest_snapshots(kafka, topic, partition):
        raw_key = message.key() or b""
        key = unrestored.get(raw_key.removesuffix(UPGRADE.encode()))
        if key is None:  # the book is restored already, or is not asked for
            continue

        offset = resume_offset(header_of(message, OFFSET))  # -1 if the snapshot does not say
        is_early_enough = before is None or 0 <= offset <= before
        is_wanted_upgrade_snapshot = since_upgrade and raw_key.endswith(UPGRADE.encode())
        if not (is_early_enough or is_wanted_upgrade_snapshot):
            continue

        # The state of a desk or a strategy is useless if the journal no longer has the record that it reflects.
        saved = read_trusted(message, StateSaved)
        is_desk_or_strategy = topic != ACCOUNTS  # that topic has the paper executor's states
        if saved and is_desk_or_strategy and not is_in_journal(kafka, key, saved.seq, saved.observed_at, offset):
            log.warning("snapshot skipped: the journal was restored to an earlier point", extra={"key": key})
            continue

        if saved is not None and books[key].restore(_join_pieces(saved, pieces)):
            resume_offsets[key] = max(0, offset)
            del unrestored[key.encode()]
        else:
            log.error("snapshot skipped: it is damaged, or this version cannot read it", extra={"key": key})
        if not unrestored:
            break

    return resume_offsets | {key: start_of_book(kafka, books[key].name) for key in unrestored.values()}


def _newest_snapshots(kafka: Kafka, topic: str, partition: int) -> Iterator[tuple[Message, Mapping[bytes, Message]]]:
    """Yield the first record of each snapshot in a partition, newest first, with all further pieces read so far by key.

    A large snapshot's further pieces are written after its first record, so they have been read when that is yielded.
    """
    pieces: dict[bytes, Message] = {}
    for message in read_backwards(kafka, topic, partition):
        raw_key = message.key() or b""
        if PIECE.encode() in raw_key:
            pieces[raw_key] = message
        else:
            yield message, pieces


def _join_pieces(first: StateSaved, pieces: Mapping[bytes, Message]) -> StateSaved:
    """Return a snapshot with the states of its further `pieces`, which are given by key, appended to that of `first`.

    If a piece is missing, the result does not match its hash, and restoring it fails.
    """
    chunks = [first.state]
    while True:
        message = pieces.get(f"{first.key}{PIECE}{len(chunks)}".encode())
        piece = None if message is None else read_trusted(message, StateSaved)
        # All pieces carry the hash of the whole state. One with another hash belongs to another snapshot.
        if piece is None or piece.state_sha256 != first.state_sha256:
            break
        chunks.append(piece.state)
    return replace(first, state=b"".join(chunks))


def _split_into_pieces(saved: StateSaved, max_message_bytes: int) -> Iterator[StateSaved]:
    """Split a snapshot into events that each fit into one Kafka record. The first keeps the snapshot's key."""
    piece_bytes = (max_message_bytes - ENVELOPE_BYTES) * 3 // 4  # base64 turns three bytes into four
    state_bytes = max(len(saved.state), 1)  # an empty state still needs its record
    for number, start in enumerate(range(0, state_bytes, piece_bytes)):
        key = saved.key if number == 0 else f"{saved.key}{PIECE}{number}"
        yield replace(saved, key=key, state=saved.state[start : start + piece_bytes])


def is_in_journal(kafka: Kafka, book: str, seq: int, observed_at: int, offset: int) -> bool:
    """Return whether a snapshot fits the journal: it has the book's record `seq`, and continues from it at `offset`.

    A journal that was restored to an earlier point gives the same numbers and offsets to other records. So the record's
    time must be the snapshot's `observed_at` too.
    """
    if seq == 0:  # the snapshot reflects no record
        return True
    partition = partition_of(book)
    journal_partition = JOURNAL, partition
    _, end_offset = bounds_of(kafka, [journal_partition], reached={journal_partition: offset})[journal_partition]
    if offset > end_offset:
        return False

    # The book's last record before the offset must not be newer than the snapshot.
    previous = _last_record_before(kafka, book, offset)
    if previous and previous.seq > seq:
        return False

    # From the offset on, the journal may still have records that the snapshot reflects. Find the first that it lacks.
    for message in read_partition(kafka, JOURNAL, partition, offset):
        for head in heads_of(message):
            if head.book != book:
                continue
            if head.seq <= seq:
                previous = head
                continue

            # It must follow without a gap, and the record before it must have the snapshot's time. If that one lies too
            # far back to be found, it is enough that time does not go back.
            is_next = head.seq == seq + 1
            times_agree = previous.observed_at == observed_at if previous else head.observed_at >= observed_at
            return is_next and times_agree

    # No newer record exists, so the book's last one must be the snapshot's.
    return previous is None or (previous.seq, previous.observed_at) == (seq, observed_at)


def _last_record_before(kafka: Kafka, book: str, offset: int) -> RecordHead | None:
    """Return the head of a book's last journal record before `offset`; None if it has none in `LOOK_BACK_OFFSETS`."""
    messages = [*read_partition(kafka, JOURNAL, partition_of(book), max(0, offset - LOOK_BACK_OFFSETS), offset)]
    newest_first = (head for message in reversed(messages) for head in reversed(heads_of(message)))
    return next((head for head in newest_first if head.book == book), None)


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
        report = _failure_reporter(saved)
        if self._producer is None:
            self._producer = new_client(Producer, self._kafka.producer(message_timeout_ms=DELIVERY_TIMEOUT_MS))

        try:
            for piece in _split_into_pieces(saved, self._kafka.max_message_bytes):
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


def _failure_reporter(saved: StateSaved) -> Callable[[object, object], None]:
    """Return a callback that reports a failed delivery. It keeps no reference to the state, which may be large."""
    book = saved.book
    fields = {"book": book, "key": saved.key, "seq": saved.seq, "bytes": len(saved.state)}

    def report(error: object, _message: object) -> None:
        if error is not None:
            metrics.UNSAVED.labels(book).inc()
            log.error("state not saved", extra={**fields, "error": str(error)})

    return report
