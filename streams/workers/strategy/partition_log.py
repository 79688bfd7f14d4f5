"""How strategies reach Kafka: they read a partition of `journal`, and write to `targets` and to their snapshots."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property

from quorum.schemas.base import Event
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import JournalFrame, report_skipped
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import ALREADY_JOURNALED, pack, unpack
from quorum.streams.transports.raw_records import RecordHead
from quorum.streams.workers.desk.snapshots import Snapshots, restore
from quorum.streams.workers.strategy.batches import BookBatch
from quorum.streams.workers.strategy.worker import BookStrategy


class PartitionLog:
    """The `StrategyLog` on Kafka: reads one journal partition, and writes its strategies' targets and snapshots."""

    def __init__(self, kafka: Kafka, partition: int, clock: Callable[[], int]) -> None:
        self._kafka = kafka
        self._partition = partition
        self._clock = clock
        self._snapshots = Snapshots(kafka)

    @cached_property
    def _publisher(self) -> KafkaPublisher:
        """The publisher of `targets`, which connects only when a strategy has an answer."""
        return KafkaPublisher(self._kafka, self._clock)

    def restore(self, strategies: Mapping[str, BookStrategy]) -> Mapping[str, int]:
        """Restore each book's strategy from its newest sound snapshot. Return the offsets to resume from, by book."""
        return restore(self._kafka, self._partition, strategies, topic=STRATEGY_STATES)

    def read(self, start: int) -> Iterator[BookBatch]:
        """Yield the journal from the offset `start` to its present end."""
        for message in read_partition(self._kafka, JOURNAL, self._partition, start):
            batches = batches_in(JournalFrame.of(message))
            if batches is None:
                report_skipped(message, "a record that is not a journal record")
            yield from batches or ()

    def publish(self, answers: Sequence[Event]) -> None:
        """Send answers to `targets` without waiting. Raises KafkaError if the broker has refused an earlier one."""
        for answer in answers:
            self._publisher.send(answer)
        if answers:  # or the publisher would connect without need
            self._publisher.poll()

        # Snapshots are sent without waiting too, so this regular call also reports those that could not be saved.
        self._snapshots.poll()

    def publish_journaled_answers(self, answers: Sequence[Event]) -> None:
        """Publish copies of answers that went straight into the journal, so that the readers of `targets` see them.

        A header makes the sequencer skip the copies. No decision depends on them, so their delivery is not checked.
        """
        for answer in answers:
            is_empty = type(answer) is TargetsStated and not answer.targets
            if not is_empty:
                self._publisher.send(answer, (ALREADY_JOURNALED, b""), is_watched=False)

    def save(self, saved: StateSaved, offset: int) -> None:
        """Send a snapshot without waiting, with the journal offset to resume from."""
        self._snapshots.save(saved, offset)

    def close(self) -> None:
        """Wait briefly for the delivery of the snapshots."""
        self._snapshots.finish()


def batches_in(frame: JournalFrame) -> list[BookBatch] | None:
    """Return a batch of encoded lines for each book in a frame; None if its headers show that no sequencer wrote it."""
    next_offset = frame.offset + 1
    if ends := _ends_if_of_one_book(frame):
        first, last = ends
        return [BookBatch(frame.value, first, last, next_offset)]

    decoded = frame.heads()
    if decoded is None:
        return None
    _checkpoint, heads = decoded

    indexes_by_book: dict[str, list[int]] = {}
    for index, head in enumerate(heads):
        indexes_by_book.setdefault(head.book, []).append(index)
    lines = unpack(frame.value)
    return [
        BookBatch(pack([lines[index] for index in indexes]), heads[indexes[0]], heads[indexes[-1]], next_offset)
        for indexes in indexes_by_book.values()
    ]


def _ends_if_of_one_book(frame: JournalFrame) -> tuple[RecordHead, RecordHead] | None:
    """Return a frame's first and last record, if the lines between them leave no room for another book's records.

    Those lines are not read. Whoever decodes the batch checks them.
    """
    value = frame.value
    line_count = value.count(b"\n") + 1
    if line_count == 1 or dict(frame.headers).get("count") != b"%d" % line_count:
        return None

    # The two records must pass the checks of a frame by themselves.
    end_lines = [value[: value.index(b"\n")], value[value.rindex(b"\n") + 1 :]]
    decoded = frame._replace(value=pack(end_lines), headers=[*frame.headers, ("count", b"2")]).heads()
    if decoded is None:
        return None
    _checkpoint, (first, last) = decoded
    return (first, last) if first.book == last.book and last.seq - first.seq + 1 == line_count else None
