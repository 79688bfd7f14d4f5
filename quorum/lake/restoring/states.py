"""Chooses the saved states and the progress that a restore brings back.

Each topic of a lake ends at another moment. A desk never repeats what precedes its snapshot or its progress, so neither
may come back if the lake lacks an event before it. A quiet topic looks like one that was cut off, so the end of each
book's journal is decided again to tell them apart. Old states are left out too, as compaction would delete them.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import cache, cached_property
from itertools import dropwhile
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.connectors.store.protocol import Store
from quorum.lake.format.chains import Partition
from quorum.lake.format.kafka_record import KafkaRecord, unpacked
from quorum.lake.format.records import records_in
from quorum.replay.audit.extent import MAX_LAG_MIN
from quorum.replay.code_version import this_software
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN, Event
from quorum.schemas.codec import UNREADABLE, decode_trusted
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import (
    ACCOUNTS,
    BOOKS,
    JOURNAL,
    ORDERS,
    PAPER_FILLS,
    PARTITIONS,
    PROGRESS,
    SNAPSHOTS,
    STRATEGY_STATES,
    TOPIC_OF,
)
from quorum.streams.transports.kafka.reading import newest_checkpoint, read_journal, start_of_book
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import OFFSET, PARTITIONS_OF
from quorum.streams.transports.raw_records import read_head
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.snapshots import PIECE, UPGRADE, is_in_journal, resume_offset
from quorum.streams.workers.paper.account import PaperBook

CHOSEN = frozenset({SNAPSHOTS, STRATEGY_STATES, ACCOUNTS, PROGRESS})
CHECKED_NS = MAX_LAG_MIN * NS_PER_MIN
"""Length in ns of the period that is checked for missing events.

If the lake has all of a book's events for this long, it is assumed to have the earlier ones too.
"""
STRETCH_NS = 5 * NS_PER_MIN
"""Minimum time that is checked at once. Each stretch costs several connections and downloads."""
KEPT_NS = NS_PER_HOUR
MIN_KEPT = 3
"""Which snapshots are restored: those up to `KEPT_NS` older than the newest usable one, and `MIN_KEPT` at least."""


class _State(NamedTuple):
    """An archived state, without its contents."""

    key: str
    book: str
    seq: int
    at: int
    resume_at: int
    """Offset in the journal."""
    offsets: list[int]
    """Those of its own records: a large state has several."""


class StateChoice:
    """Chooses which snapshots and progress reports to restore for the books of one partition.

    The books' journal must already be on Kafka. Raises StoreError or KafkaError.
    """

    def __init__(
        self, kafka: Kafka, store: Store, chains: Sequence[Partition], topics: Collection[str], partition: int
    ) -> None:
        """`topics` are being restored from `chains`, even those that have none. All others count as complete."""
        self._kafka = kafka
        self._store = store
        self._topics = topics
        self._chains = {x.topic: x for x in chains if x.partition == (partition if PARTITIONS_OF[x.topic] > 1 else 0)}
        self._journaled = newest_checkpoint(kafka, partition).seqs if partition < PARTITIONS else {}
        self._states = cache(self._read_states)
        self._left_out = cache(self._find_left_out)

    def keeps(self, topic: str, record: KafkaRecord) -> bool:
        """Return whether to restore a snapshot or a progress report from the lake. `topic` is one of `CHOSEN`.

        A progress report beyond the journal's end is restored: no desk relies on it, and it tells executors that
        journal records were lost.
        """
        if topic != PROGRESS:
            return record.offset not in self._left_out(topic)
        try:
            head = read_head(record.value or b"")
        except UNREADABLE:
            return True
        return not self._complete.get(head.book, 0) < head.seq <= self._journaled.get(head.book, 0)

    def _find_left_out(self, topic: str) -> set[int]:
        by_key: dict[str, list[_State]] = {}
        for state in reversed(self._states(topic)):
            by_key.setdefault(state.key, []).append(state)
        left_out = {offset for state in self._states(topic) for offset in state.offsets}
        for states in by_key.values():
            sound = [each for each in states if each.seq <= self._complete.get(each.book, each.seq)]
            if topic == ACCOUNTS:  # if all have read too far, the account is rebuilt from the oldest
                sound = [*dropwhile(self._has_read_further, sound)] or sound[-1:]
            for n, state in enumerate(sound):
                if n < MIN_KEPT or state.at >= sound[0].at - KEPT_NS:
                    left_out.difference_update(state.offsets)
        return left_out

    def _has_read_further(self, state: _State) -> bool:
        """Return whether a paper account would continue beyond the end of a restored topic."""
        account = PaperBook(state.book, is_live=True)
        account.restore(self._load(ACCOUNTS, state))
        at = account.offsets
        read = {JOURNAL: at.journal, ORDERS: at.orders, PROGRESS: at.progress, BOOKS: at.books, PAPER_FILLS: at.fills}
        ends = {topic: chain.links[-1].manifest.next for topic, chain in self._chains.items() if chain.links}
        return any(offset > ends.get(topic, 0) for topic, offset in read.items() if topic in self._topics)

    # How far the desk's events are archived

    @cached_property
    def _complete(self) -> dict[str, int]:
        """Each running book's last entry up to which nothing is missing. A snapshot that has survived overrules it."""
        if SNAPSHOTS not in self._topics:
            return self._journaled
        return {book: self._last_complete(book) for book in self._journaled}

    def _last_complete(self, book: str) -> int:
        """Check the stretches between snapshots, newest first, until nothing has been missing for `CHECKED_NS`."""
        complete = until = self._journaled[book]
        whole_until = 0
        for host, offset in self._starts(book):
            seq = host.seq
            at = host.now
            if missing := self._first_missing(host, offset, until):
                complete = missing.seq - 1
                whole_until = missing.observed_at
            until = seq
            whole_until = whole_until or host.now
            if whole_until - at >= CHECKED_NS:
                break
        return complete

    def _starts(self, book: str) -> Iterator[tuple[BookRunner, int]]:
        """Yield a book at ever earlier states, with their journal offsets, as far back as this software has decided."""
        software = this_software()
        before = NEVER
        for state in reversed(self._states(SNAPSHOTS)):
            is_near = state.at > before and not state.key.endswith(UPGRADE)
            if state.book != book or state.seq > self._journaled[book] or is_near:
                continue
            host = BookRunner(book)
            is_restored = host.restore(self._load(SNAPSHOTS, state))
            if host.software != software:
                return
            if is_restored and is_in_journal(self._kafka, book, state.seq, state.at, state.resume_at):
                yield host, state.resume_at
                before = state.at - STRETCH_NS
        changes = (each for _, each in self._events(BOOKS, SoftwareChanged) if each.book == book)
        if all(each.code_sha256 == software.code_sha256 for each in changes):
            yield BookRunner(book), start_of_book(self._kafka, book)

    def _first_missing(self, host: BookRunner, offset: int, until: int) -> Event | None:
        """Feed a book up to the entry `until`, and return its first event that the lake lacks."""
        since = host.now
        emitted = list[Event]()
        for entries in read_journal(self._kafka, host.name, offset):
            emitted += (each for each in host.feed(entries) if each is not host.failure)
            if host.seq >= until or host.failure:
                break
        topics = {TOPIC_OF[type(event)] for event in emitted}.intersection(self._topics)
        archived = {id for topic in topics for id in self._ids(topic, since, host.now)}
        return next((x for x in emitted if TOPIC_OF[type(x)] in topics and x.id not in archived), None)

    # The lake

    def _ids(self, topic: str, since: int, until: int) -> Iterator[str]:
        """Yield the ids in the segments that have events between two times, in ns."""
        manifests = (link.manifest for link in self._chains[topic].links) if topic in self._chains else ()
        for each in manifests:
            if each.observed_from <= until and each.observed_to >= since:
                yield from (event.id for _, event in self._events(topic, Event, each.first, each.next))

    def _events[E: Event](
        self, topic: str, kind: type[E], start: int = 0, end: int | None = None
    ) -> Iterator[tuple[KafkaRecord, E]]:
        for batch in records_in(self._store, self._chains[topic], start, end) if topic in self._chains else ():
            for record in batch:
                with suppress(*UNREADABLE):
                    event = decode_trusted(record.value or b"")
                    if isinstance(event, kind):
                        yield record, event

    def _read_states(self, topic: str) -> list[_State]:
        states: list[_State] = []
        newest: dict[str, _State] = {}
        for record, saved in self._events(topic, StateSaved):
            key, is_piece, _ = saved.key.rpartition(PIECE)
            if is_piece and key in newest:
                newest[key].offsets.append(record.offset)
                continue
            resume_at = max(0, resume_offset(dict(unpacked(record.headers)).get(OFFSET)))
            states.append(_State(saved.key, saved.book, saved.seq, saved.observed_at, resume_at, [record.offset]))
            newest[saved.key] = states[-1]
        return states

    def _load(self, topic: str, state: _State) -> StateSaved:
        found = self._events(topic, StateSaved, state.offsets[0], state.offsets[-1] + 1)
        pieces = [saved for record, saved in found if record.offset in state.offsets]
        return replace(pieces[0], state=b"".join(each.state for each in pieces))
