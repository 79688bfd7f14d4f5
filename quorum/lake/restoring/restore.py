"""Restores topics from a lake: each record at its original offset, with its key, headers, value and timestamp.

Offsets stored in journals and snapshots therefore stay valid. Nothing is written unless the lake's chain is complete,
and nothing is written after records that are not the lake's. Of the saved states, only recent and sound ones return.
"""

import re
import sys
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import takewhile
from typing import NamedTuple

from confluent_kafka import KafkaException, Message
from msgspec.structs import replace

from quorum.connectors.store.protocol import Store
from quorum.lake.format.chains import Partition, read_settled
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.records import records_in
from quorum.lake.format.verify import threads, verify
from quorum.lake.restoring.positions import move_readers
from quorum.lake.restoring.states import CHOSEN, StateChoice
from quorum.lake.restoring.writer import Writer
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import KafkaError, StoreError
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused, BookRetired
from quorum.schemas.topics import BOOKS, FILLS, JOURNAL, TOPICS
from quorum.streams.transports.kafka.admin import add_partitions, create_topics, disable_retention, trim
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import newest_progress, read_partition
from quorum.streams.transports.kafka.records import headers_in, heads_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId
from quorum.streams.transports.raw_records import RecordHead, read_head
from quorum.streams.workers.sequencer.writer import PRODUCERS, transactional_id

THREADS = 4
SWITCH_S = 0.0001
"""Seconds that a thread waits for the interpreter lock during a restore.

`fills` needs the lock after each of its many short requests. With Python's 5 ms it stands still while others write.
"""
_REQUEST = re.compile(b"BookChangeRequested|BookRetirementRequested")
_ANSWERS = {kind.__name__ for kind in (BookChanged, BookChangeRefused, BookRetired)}
_COMPACTED = {topic.name for topic in TOPICS if topic.compacted}
_PERMANENT = {topic.name for topic in TOPICS if topic.retention_days < 0}
CREATE_TIME = 1
"""Type of a timestamp set by the producer, the only one that can be restored."""


class Restored(NamedTuple):
    """A partition restored to Kafka."""

    topic: str
    partition: int
    records: int
    """Number of records written by this restore."""
    there: int
    """Number of records that an earlier restore had written."""
    next: int
    retimed: int
    """Number of records whose timestamp could not be restored: it was set by the broker, or missing."""
    ends_at: int
    """Time of the newest event in ns; 0 if there is none."""


def restore(
    kafka: Kafka,
    store: Store,
    topics: Sequence[str] = (),
    progress: Callable[[int, int], None] = lambda _done, _total: None,
) -> list[Restored]:
    """Write a lake's topics, or only `topics`, to Kafka, and return what was restored in each partition.

    Missing topics are created, and all restored topics keep their records forever from now on. An interrupted restore
    is continued. `progress` receives the offsets done and the total. Raises StoreError if the lake is damaged, and
    KafkaError if a topic contains anything but the lake's first records; in both cases nothing is written. `books`
    comes last, and is left out with a StoreError if the journal has newer settings or is not restored yet.
    """
    chains = _verified(store, topics)
    _abort_transactions(kafka)
    create_topics(kafka)
    places = [(chain.topic, chain.partition) for chain in chains]
    restored = set(topics or PARTITIONS_OF)
    add_partitions(kafka, places)
    bounds = bounds_of(kafka, places)
    ranges = [bounds[place] for place in places]
    reached = [high for _, high in ranges]
    total = sum(chain.links[-1].manifest.next for chain in chains if chain.links)
    stopping = threading.Event()

    def write(index: int, choice: StateChoice | None = None) -> Restored:
        def report(offset: int) -> None:
            reached[index] = offset
            progress(sum(reached), total)
            if stopping.is_set():
                raise KafkaError("the restore was stopped")

        return _write(kafka, store, chains[index], ranges[index][1], existing[index] or 0, report, choice)

    def write_states(partition: int) -> list[Restored]:
        choice = StateChoice(kafka, store, chains, restored, partition)
        return [write(index, choice) for index, (topic, n) in enumerate(places) if topic in CHOSEN and n == partition]

    with _short_turns(), threads(THREADS) as pool:
        existing = list(pool.map(partial(_count_existing, kafka, store), chains, ranges))
        if occupied := [chain for chain, count in zip(chains, existing, strict=True) if count is None]:
            raise KafkaError(_why_occupied(kafka, store, occupied, bounds, topics))
        disable_retention(kafka, sorted({chain.topic for chain in chains}))
        try:
            books = [index for index, chain in enumerate(chains) if chain.topic == BOOKS]
            first = [index for index, chain in enumerate(chains) if chain.topic not in {BOOKS, *CHOSEN}]
            done = list(pool.map(write, first))
            for states in pool.map(write_states, sorted({n for topic, n in places if topic in CHOSEN})):
                done += states
            move_readers(kafka, restored)
            for index in books:
                _check_settings(kafka, store, chains[index])
            return [*done, *pool.map(write, books)]
        except BaseException:  # even an interrupt: what was written is valid, and the next restore continues it
            stopping.set()
            raise


def _check_settings(kafka: Kafka, store: Store, chain: Partition) -> None:
    """Raise StoreError if a desk has answered a request to change or retire a book, and the lake lacks that answer.

    No desk would repeat it, so executors would obey the older limits. A book that the lake lacks entirely has none.
    """
    answers: dict[str, RecordHead] = {}
    for record in (each for batch in records_in(store, chain) for each in batch):
        with suppress(*UNREADABLE):
            if (head := read_head(record.value or b"")).type in _ANSWERS:
                answers[head.book] = head
    answered = {book: head.seq for book, head in answers.items() if head.type != BookRetired.__name__}
    if not answered:
        return
    _, end = bounds_of(kafka, [(JOURNAL, chain.partition)])[JOURNAL, chain.partition]
    if any(end < link.manifest.next for link in read_settled(store, JOURNAL, chain.partition, []).links):
        raise StoreError(f"`{BOOKS}` was not restored: restore the journal first, which may have newer settings")
    processed = newest_progress(kafka, chain.partition, answered)
    journal = read_partition(kafka, JOURNAL, chain.partition, 0)
    for entry in (head for each in journal if _REQUEST.search(each.value() or b"") for head in heads_of(each)):
        is_pending = entry.book in processed and entry.seq > processed[entry.book].seq
        if _REQUEST.match(entry.type.encode()) and entry.seq > answered.get(entry.book, entry.seq) and not is_pending:
            raise StoreError(
                f"{store.where} lacks the change to {entry.book} in journal record {entry.seq:,}, and executors would"
                f" obey older limits, so only `{BOOKS}` was not restored; leave it empty, and run `quorum books apply"
                " --edits` or `quorum live` with the files of all books (docs/runbook.md#lost-topic)"
            )


def _abort_transactions(kafka: Kafka) -> None:
    """Abort the transactions that sequencers had open when the journal was deleted.

    Kafka would do so up to 30 s later, and write the marker into the new topic, where it takes a record's offset.
    """
    cluster = Cluster(kafka)
    missing = {topic.name for topic in cluster.topics_to_create(cluster.partition_counts())}
    if JOURNAL in missing and len(missing) < len(PARTITIONS_OF):  # a new namespace has had no sequencer
        ids = [transactional_id(n, number) for n in range(PARTITIONS_OF[JOURNAL]) for number in range(PRODUCERS)]
        try:
            with threads(len(ids)) as pool:
                list(pool.map(partial(open_transactions, kafka), ids))
        except KafkaException as error:
            raise KafkaError(
                f"Kafka has not ended the sequencers' transactions ({error.args[0].str()}), so nothing was restored;"
                " stop all workers, and try again once `kafka-transactions.sh list` shows none that is unfinished"
            ) from None


@contextmanager
def _short_turns() -> Iterator[None]:
    usual_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_S)
    try:
        yield
    finally:
        sys.setswitchinterval(usual_s)


def _verified(store: Store, topics: Sequence[str]) -> list[Partition]:
    report = verify(store, topics=topics)
    if faults := report.faults:
        more = f", and {len(faults) - 1:,} more" if len(faults) > 1 else ""
        raise StoreError(f"{store.where} is damaged: {faults[0]}{more}; nothing was restored")
    if unknown := sorted({chain.topic for chain in report.chains} - PARTITIONS_OF.keys()):
        raise StoreError(
            f"{store.where} contains topic {unknown[0]}, which this version does not have; restore it with the "
            "version that wrote it"
        )
    return report.chains


def _count_existing(kafka: Kafka, store: Store, chain: Partition, bounds: tuple[int, int]) -> int | None:
    """Return the number of records that a partition already has, or None unless all are the lake's."""
    low, high = bounds
    if not high:
        return 0
    if _has_lost_start(store, chain, low):
        return None
    archived = takewhile(
        lambda each: each.offset < high, (each for batch in records_in(store, chain) for each in batch)
    )
    count = 0
    is_sparse = chain.topic in _COMPACTED
    for found in map(record_of, read_partition(kafka, chain.topic, chain.partition, low, high)):
        record = next((each for each in archived if not is_sparse or each.offset >= found.offset), None)
        if record is None or not is_same(record, found):
            return None
        count += 1
    return count if is_sparse or next(archived, None) is None else None


def _has_lost_start(store: Store, chain: Partition, low: int) -> bool:
    """Return whether the lake has a record before `low`, the first offset that is left on Kafka."""
    return any(batch[0].offset < low for batch in records_in(store, chain, end=low) if batch)


def _why_occupied(
    kafka: Kafka,
    store: Store,
    occupied: Sequence[Partition],
    bounds: Mapping[PartitionId, tuple[int, int]],
    named_topics: Sequence[str],
) -> str:
    """Return what to do about partitions that cannot be restored. Nobody should delete a topic that has survived."""
    expired, survived, different = set[str](), set[str](), set[str]()
    for chain in occupied:
        low, high = bounds[chain.topic, chain.partition]
        if low < high and not has_survived(kafka, store, chain, high):
            different.add(chain.topic)
        elif _has_lost_start(store, chain, low):
            expired.add(chain.topic)
        else:
            survived.add(chain.topic)

    # Ticks and the like are meant to expire. They count as lost only if they are asked for, or nothing else is amiss.
    if lost := expired.intersection(named_topics or _PERMANENT):
        return _why_expired(kafka, store, lost)
    if not survived and not different:
        return _why_expired(kafka, store, expired)
    if survived or expired:
        return (
            f"nothing was restored, because Kafka still has {', '.join(sorted(survived | expired))} up to the lake's"
            " end, and deleting them would lose anything newer; name only the lost topics with --topic"
        )
    return (
        f"nothing was restored, because the records in {_names(kafka, different)} differ from the lake's, as if a"
        f" worker ran after the loss; {_how_to_delete(different)} (docs/runbook.md#lost-topic), or restore into another"
        " --namespace"
    )


def _why_expired(kafka: Kafka, store: Store, topics: Collection[str]) -> str:
    """Return how to restore topics whose first records, or all, retention has deleted, and what that would lose."""
    bounds = bounds_of(kafka, current_partitions(kafka, topics))
    state = "empty" if all(low == high for low, high in bounds.values()) else "without the first records"

    # Deleting a topic also deletes its other partitions, which may have more than the lake.
    unarchived = []
    for (topic, partition), (low, high) in sorted(bounds.items()):
        links = read_settled(store, topic, partition, []).links
        start = max(low, links[-1].manifest.next) if links else low
        if start < high and any(True for _ in read_partition(kafka, topic, partition, start, high)):
            unarchived.append(f"{topic}/{partition}")
    caution = ""
    if unarchived:
        caution = f" the lake lacks the newest records of {', '.join(unarchived)}, so archive those first; then"

    options = " ".join(f"--topic {topic}" for topic in sorted(topics))
    return (
        f"nothing was restored, because retention has deleted records and left {_names(kafka, topics)} {state}, and"
        f" Kafka cannot write before a topic's end; to get them back,{caution} {_how_to_delete(topics)} with {options}"
        " (docs/runbook.md#the-restore-refuses). To restore other topics, name only those with --topic"
    )


def _names(kafka: Kafka, topics: Collection[str]) -> str:
    return ", ".join(sorted(map(kafka.name, topics)))


def _how_to_delete(topics: Collection[str]) -> str:
    first = f"let sequencers read all of {FILLS}, then " if FILLS in topics else ""
    return (
        f"{first}stop all workers, delete {'these topics' if len(topics) > 1 else 'the topic'} and repeat the command"
    )


def has_survived(kafka: Kafka, store: Store, chain: Partition, high: int) -> bool:
    """Return whether a Kafka partition, whose end offset is `high`, still matches the lake's last segment of it.

    If not, the topic was recreated or truncated. The result is True if the lake has no segment of it.
    """
    if not chain.links:
        return True
    last = chain.links[-1].manifest
    archived = [each for batch in records_in(store, chain, last.first) for each in batch]
    return high >= last.next and has_records(kafka, chain.topic, chain.partition, archived)


def has_records(kafka: Kafka, topic: str, partition: int, records: Sequence[KafkaRecord]) -> bool:
    """Return whether Kafka has these consecutive records, as far as retention and compaction have left them.

    Offsets cannot tell a recreated topic from the original, and a topic's id also changes with a restore.
    """
    if not (archived := {each.offset: each for each in records}):
        return True
    found = [*map(record_of, read_partition(kafka, topic, partition, min(archived), max(archived) + 1))]
    if not all(each.offset in archived and is_same(archived[each.offset], each) for each in found):
        return False
    missing = set() if topic in _COMPACTED else archived.keys() - {each.offset for each in found}
    return not missing or max(missing) < bounds_of(kafka, [(topic, partition)])[topic, partition][0]


def record_of(message: Message) -> KafkaRecord:
    """Return a message as a record of the lake."""
    stamped, timestamp_ms = message.timestamp()
    headers = packed(headers_in([message])[0])
    return KafkaRecord(message.offset() or 0, timestamp_ms, stamped, message.key(), headers, message.value())


def is_same(record: KafkaRecord, other: KafkaRecord) -> bool:
    """Return whether two records are equal. Timestamps are ignored if a restore cannot reproduce `record`'s."""
    if _has_restorable_time(record):
        return record == other
    unstamped = {"timestamp_ms": 0, "timestamp_type": 0}
    return replace(record, **unstamped) == replace(other, **unstamped)


def _has_restorable_time(record: KafkaRecord) -> bool:
    """Return whether a producer can set the record's timestamp: it replaces 0 with the current time."""
    return record.timestamp_type == CREATE_TIME and record.timestamp_ms > 0


def _write(
    kafka: Kafka,
    store: Store,
    chain: Partition,
    high: int,
    existing: int,
    report: Callable[[int], None],
    choice: StateChoice | None,
) -> Restored:
    written = retimed = 0
    with closing(Writer(kafka, chain.topic, chain.partition, high)) as writer:
        for archived, end in _after(store, chain, high):
            records = [each for each in archived if choice.keeps(chain.topic, each)] if choice else archived
            for offset in writer.write(records, end):
                report(offset)
            written += len(records)
            retimed += len(records) - sum(map(_has_restorable_time, records))
    first = chain.links[0].manifest.first if chain.links else 0
    if (trimmed := max(first, writer.trimmed)) and chain.topic not in _COMPACTED:  # Kafka refuses to trim those
        trim(kafka, chain.topic, chain.partition, trimmed)
    ends_at = max((link.manifest.observed_to for link in chain.links), default=0)
    return Restored(chain.topic, chain.partition, written, existing, writer.at, retimed, ends_at)


def _after(store: Store, chain: Partition, high: int) -> Iterator[tuple[list[KafkaRecord], int]]:
    """Yield the records from `high` on in batches, each with the offset at which the next one begins.

    A batch's last record moves to the next batch, because a transaction marker may have to follow it.
    """
    held: list[KafkaRecord] = []
    for records in records_in(store, chain, high):
        held += records
        if len(held) > 1:
            yield held[:-1], held[-1].offset
            held = held[-1:]
    if chain.links and (end := chain.links[-1].manifest.next) > high:
        yield held, end
