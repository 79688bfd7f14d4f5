"""Finds out from outside the workers whether a book waits for its sequencer or for its desk.

A journal's time does not tell. Commands and fills overtake prices and make it current, and a sequencer holds prices
back for a slow desk. So the inputs' ends are compared with the offsets in each journal's newest checkpoint.
"""

import time
from collections import defaultdict
from collections.abc import Mapping

from quorum.schemas.topics import JOURNAL
from quorum.streams.ops.book_view import MAX_RECORD_AGE_NS, BookBacklog, BookView
from quorum.streams.transports.kafka.backlog import Backlog, RecentWaits, total_by_topic
from quorum.streams.transports.kafka.lag import OffsetLookup
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId, SequencerCheckpoint

LATE_S = 3.0
"""Seconds after which an unread record is late. A single `quorum status` has to watch a backlog for that long."""
EVERY_S = 1.0


class _JournalWatch:
    """The backlogs before and after one journal partition."""

    def __init__(self) -> None:
        self.checkpoint = SequencerCheckpoint()
        self.next_offset = 0
        """The offset after the record with that checkpoint, and after the marker of its transaction."""
        self.waits = RecentWaits()
        self._inputs = defaultdict[PartitionId, Backlog](Backlog)
        self._desks = defaultdict[str, Backlog](Backlog)
        self._unseen_journal = Backlog()
        """What this process has yet to read of the journal."""

    def update(self, number: int, ends: Mapping[PartitionId, int], books: Mapping[str, BookView], now_s: float) -> None:
        """Give the view of each book in journal partition `number` its backlog."""
        unread = {}
        inputs_age_s = 0.0
        for partition, next_offset in self.checkpoint.read_until().items():
            if partition in ends:
                backlog = self._inputs[partition]
                backlog.update(next_offset, ends[partition], now_s)
                unread[partition] = backlog.size
                inputs_age_s = max(inputs_age_s, backlog.age_s)

        # If this process is slow to read the journal, its checkpoint is old, and the sequencer is not to blame.
        self._unseen_journal.update(self.next_offset, ends.get((JOURNAL, number), 0), now_s)
        are_inputs_late = inputs_age_s - self._unseen_journal.age_s > LATE_S

        unread_by_topic = total_by_topic(unread)
        for book in self.checkpoint.seqs.keys() & books.keys():
            desk = self._desks[book]
            desk.update(books[book].seq or 0, self.checkpoint.seqs[book], now_s)
            books[book].backlog = BookBacklog(
                unread_inputs=unread_by_topic,
                inputs_age_s=inputs_age_s,
                are_inputs_late=are_inputs_late,
                is_desk_late=desk.age_s - self._unseen_journal.age_s > LATE_S,
                slow_desks=self.waits.books(now_s),
            )


class BacklogWatch:
    """Watches how the sequencers and desks of a namespace keep up. It needs only the right to describe the topics."""

    def __init__(self, kafka: Kafka) -> None:
        self._lookup = OffsetLookup(kafka)
        self._journals = defaultdict[int, _JournalWatch](_JournalWatch)
        self._first_refresh_s: float | None = None
        self._last_refresh_s = 0.0

    def on_checkpoint(self, number: int, offset: int, checkpoint: SequencerCheckpoint) -> None:
        """Take note of the checkpoint at an offset of a journal partition. Pass them in order."""
        journal = self._journals[number]
        journal.checkpoint = checkpoint
        journal.next_offset = offset + 2
        journal.waits.add(checkpoint.waits_for, time.monotonic())

    @property
    def is_due(self) -> bool:
        """Whether a caller that polls often should `refresh` again."""
        return time.monotonic() - self._last_refresh_s >= EVERY_S

    def refresh(self, books: Mapping[str, BookView]) -> None:
        """Ask Kafka where the inputs end, in one request, and give each book's view its backlog."""
        journals = {number: journal for number, journal in self._journals.items() if journal.checkpoint.seqs}
        inputs = {partition for journal in journals.values() for partition in journal.checkpoint.read_until()}
        ends = self._lookup.ends(inputs | {(JOURNAL, number) for number in journals})

        self._last_refresh_s = time.monotonic()
        if self._first_refresh_s is None:
            self._first_refresh_s = self._last_refresh_s
        for number, journal in journals.items():
            journal.update(number, ends, books, self._last_refresh_s)

    def needs_longer_look(self, books: Mapping[str, BookView], now: int) -> bool:
        """Return whether a living sequencer has yet to read inputs from the first refresh, which may turn out late."""
        watched_s = self._last_refresh_s - (self._first_refresh_s or 0.0)
        return watched_s <= 2 * LATE_S and any(
            view.backlog.unread_inputs and view.backlog.inputs_age_s >= watched_s and not view.backlog.are_inputs_late
            for view in books.values()
            if now - view.journal_written_at <= MAX_RECORD_AGE_NS
        )

    def close(self) -> None:
        """Disconnect."""
        self._lookup.close()


def unread_inputs(kafka: Kafka, checkpoint: SequencerCheckpoint) -> dict[str, int]:
    """Return, by topic, the input offsets that a sequencer had not read at a checkpoint and that exist by now."""
    next_offsets = checkpoint.read_until()
    ends = OffsetLookup(kafka).ends(next_offsets)
    return total_by_topic({partition: end - next_offsets[partition] for partition, end in ends.items()})
