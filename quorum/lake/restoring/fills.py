"""Completes `fills` from the journal, so that Quorum's executor knows again what it has sent and traded.

A lake ends before the loss of a topic, but the journal has every record that a sequencer read. The copies differ from
the originals in `observed_at`, which the journal may have moved forward, and their offsets are only near the old ones.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from itertools import accumulate
from typing import NamedTuple

from msgspec.structs import replace

from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.restoring.restore import CREATE_TIME
from quorum.lake.restoring.writer import MIN_GAP, Writer
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import DivergedError
from quorum.schemas.topics import FILLS, JOURNAL, TOPIC_OF
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import await_commits, newest_checkpoint, read_events, read_partition
from quorum.streams.transports.kafka.records import JournalFrame, checkpoint_of
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import ALREADY_JOURNALED, SequencerCheckpoint
from quorum.streams.workers.sequencer.landmarks import is_from_executor, uses_executor
from quorum.streams.workers.sequencer.registry import loaded_registry

_TYPES = re.compile("|".join(kind.__name__ for kind, topic in TOPIC_OF.items() if topic == FILLS).encode())
_Ids = set[tuple[str, str]]
"""Records of `fills`, each as its book and id."""


class Completed(NamedTuple):
    """The result of restoring one book's records on `fills` from its journal."""

    book: str
    records: int
    """Number of records taken from the journal."""
    refusal: str = ""
    """Why the book's partition of `fills` could not be completed; empty if it was."""


class _Journaled(NamedTuple):
    event: Event
    read: int
    """How far the journal had read `fills` with this event."""


def complete_fills(kafka: Kafka, progress: Callable[[int, int], None] = lambda _done, _total: None) -> list[Completed]:
    """Append to the topic `fills` the records that it has lost but the journal still has, as after a restore.

    This covers each running book that uses Quorum's executor.

    No worker may run. An interrupted call can be repeated. `progress` receives the offsets done and the total, of one
    partition after another. Raises KafkaError if the journal or `books` is missing, or another program writes.
    """
    partitions: dict[int, dict[str, Book]] = {}
    for book in loaded_registry(KafkaLog(kafka)).books:
        if uses_executor(book):
            partitions.setdefault(partition_of(book.name), {})[book.name] = book
    done = []
    for partition, books in sorted(partitions.items()):
        try:
            counts = _complete(kafka, partition, books, progress)
            done += [Completed(book, counts[book]) for book in books]
        except DivergedError as error:
            done += [Completed(book, 0, str(error)) for book in books]
    return done


def _complete(kafka: Kafka, n: int, books: Mapping[str, Book], progress: Callable[[int, int], None]) -> Counter[str]:
    """Complete a partition, and count the records by book. Raises DivergedError before it writes a wrong history."""
    journal_low, journal_end = bounds_of(kafka, [(JOURNAL, n)])[JOURNAL, n]
    create_topics(kafka)  # only now, because a missing journal must be restored first
    for topic in (JOURNAL, FILLS):
        await_commits(kafka, topic, n)
    low, high = bounds_of(kafka, [(FILLS, n)])[FILLS, n]
    if low:
        raise DivergedError(f"`{FILLS}` has lost its first records, and nothing can be written before the others")
    present = _present(kafka, n, books)
    read = newest_checkpoint(kafka, n).fills_read(n)
    oldest = next(filter(None, map(checkpoint_of, read_partition(kafka, JOURNAL, n, 0))), None)
    if oldest is None or (journal_low and (oldest.fills_read(n) > high or _lacks_landmark(oldest, books, present))):
        raise DivergedError(f"the journal does not reach back to the end of `{FILLS}`")
    journaled = _journaled(kafka, n, books, lambda offset: progress(offset, journal_end))
    lost = _find_lost(journaled, present)
    records = list(_records(lost, high, read))
    if records or high < read:
        end = max(read, records[-1].offset + 1 if records else high + MIN_GAP)
        with closing(Writer(kafka, FILLS, n, high)) as writer:
            for offset in writer.write(records, end):
                progress(offset, end)
    return Counter(each.event.book for each in lost)


def _present(kafka: Kafka, n: int, books: Mapping[str, Book]) -> _Ids:
    return {(x.book, x.id) for x in read_events(kafka, FILLS, n, Event) if is_from_executor(x, books.get(x.book))}


def _lacks_landmark(position: SequencerCheckpoint, books: Iterable[str], present: _Ids) -> bool:
    return any((book, id) not in present for book in books for id in position.landmarks.get(book, ()))


def _journaled(kafka: Kafka, n: int, books: Mapping[str, Book], report: Callable[[int], None]) -> Iterator[_Journaled]:
    """Yield what the journal has from the books' executors. Raises DivergedError if it cannot be read."""
    for message in read_partition(kafka, JOURNAL, n, 0):
        report(message.offset() or 0)
        if not _TYPES.search(message.value() or b""):
            continue
        if (entries := JournalFrame.of(message).records()) is None:
            raise DivergedError(f"this version cannot read offset {message.offset():,} of {JOURNAL}/{n}")
        read = (checkpoint_of(message) or SequencerCheckpoint()).fills_read(n)
        yield from (_Journaled(each, read) for each in entries if is_from_executor(each, books.get(each.book)))


def _find_lost(journaled: Iterable[_Journaled], present: _Ids) -> list[_Journaled]:
    """Return the events that the partition lacks. Raises DivergedError unless they follow all that it has.

    No executor starts while a landmark is missing. Events after a loss are therefore from one that has outlived it,
    and they continue the history.
    """
    seen = set[tuple[str, str]]()
    lost = list[_Journaled]()
    lacking = set[str]()
    is_in_order = True
    for each in journaled:
        if (name := (each.event.book, each.event.id)) in seen:
            continue
        seen.add(name)
        if name in present:
            is_in_order &= each.event.book not in lacking
        else:
            lost.append(each)
            lacking.add(each.event.book)
    if any(book in lacking for book, _ in present - seen):
        raise DivergedError(
            "it has records that the journal lacks, so the desk may lack fills; let a sequencer read them, and repeat"
            " this"
        )
    if not is_in_order:
        raise DivergedError(
            "it has newer records; once sequencers have read all of it, stop all workers, delete it, and repeat this"
        )
    return lost


def _records(lost: Sequence[_Journaled], start: int, read: int) -> Iterator[KafkaRecord]:
    """Yield records from the offset `start` on, each as close before the journal's position at its time as it fits.

    The web UI tells by offsets which fills lie before its window. The sequencer continues at `read`, so any record from
    there on has the header `ALREADY_JOURNALED`, or it would be journaled twice.
    """
    room = (each.read - 1 - start - index for index, each in reversed(list(enumerate(lost))))
    gaps = reversed(list(accumulate(room, min)))
    for index, (each, gap) in enumerate(zip(lost, gaps, strict=True)):
        event = replace(each.event, seq=0)
        offset = start + index + (max(0, gap) if index else 0)  # a writer cannot begin with a gap
        headers = [*headers_of(event), *([(ALREADY_JOURNALED, b"")] if offset >= read else [])]
        at_ms = event.observed_at // NS_PER_MS
        yield KafkaRecord(offset, at_ms, CREATE_TIME, key_of(event), packed(headers), encode(event))
