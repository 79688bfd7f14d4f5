"""Moves a book from its embedded log to Kafka, with its history and its open positions.

1. The file is sealed. From then on nobody can write to it, and the process that ran the book exits.
2. Its events and its snapshots are copied. The copies are marked, so that no role acts on them a second time.
3. A `BookMoved` tells the sequencer where the book's journal continues. The other roles restore their snapshots.
4. The book's settings are copied, and all workers learn that it runs.

No step leaves two writers. After a crash, the same call finds out what is done, and does the rest.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from logging import getLogger
from typing import cast

from confluent_kafka import Producer

from quorum.agents.common.changes import differences, sharing_refusal
from quorum.replay.code_version import this_software
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, KafkaError
from quorum.schemas.events.control import BookMoved
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import (
    BOOKS,
    CALLS,
    CONTROL,
    FILL_TOPICS,
    FILLS,
    JOURNAL,
    ORDERS,
    PAPER_FILLS,
    PROGRESS,
    STRATEGY_STATES,
    VERDICTS,
)
from quorum.storage.log import DERIVED_TOPICS
from quorum.streams.desk.snapshots import produce_state
from quorum.streams.embedded.host import Host, Trading
from quorum.streams.embedded.log import EmbeddedLog
from quorum.streams.embedded.store import AlreadyRunningError, Row
from quorum.streams.journal.landmarks import is_from_executor
from quorum.streams.journal.registry import loaded_registry
from quorum.streams.journal.writer import frames_of
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.publisher import produce
from quorum.streams.kafka.reading import await_commits, newest_position, offset_at, read_back
from quorum.streams.kafka.records import header_of
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.transactions import open_transactions, transaction
from quorum.streams.kafka.wire import MOVED, OFFSET, PARTITIONS_OF, SPREAD, Position, frame_headers, pack
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import Start, start_of
from quorum.streams.ops.command_signing import signed
from quorum.streams.paper.account import Offsets
from quorum.streams.raw_records import EntryHead, read_head
from quorum.streams.supervision import Part, Turns

HISTORY = (JOURNAL, CONTROL, VERDICTS, CALLS, *FILL_TOPICS, *(topic for topic in DERIVED_TOPICS if topic != BOOKS))
SEAL_PAUSE_S = 0.02
WAIT_S = 5.0
log = getLogger("quorum.moving")


class Move(Part):
    """Moves one book from its SQLite log to Kafka, with its history and its open positions.

    Call `prepare`, then run it as a worker part while the roles run.
    """

    def __init__(self, source: EmbeddedLog, kafka: Kafka, operator: str) -> None:
        self.source, self._store, self._name = source, source.store, source.book
        self._kafka, self._target, self._operator = kafka, KafkaLog(kafka), operator
        self._partition = partition_of(source.book)

    @property
    def is_done(self) -> bool:
        """Whether the book has moved to this cluster."""
        is_sealed_for_it = self._store.fact("moved_to") == self._target.deployment()
        return is_sealed_for_it and (
            not self._store.is_moving  # if `books` is lost later, the file's old settings must not take its place
            or any(isinstance(each, BookChanged) for each in self._target.events(BOOKS, self._name))
        )

    def start(self, file: Book, others: Sequence[Book]) -> Start:
        """Return the settings with which the book continues on Kafka.

        Raises BookError if `file` has edits that the book does not run with, or if one of `others` shares its account.
        """
        registry = loaded_registry(self.source)
        start = start_of(registry, file)
        if edits := ", ".join(path for path, _, _ in differences(registry.book(file.name), start.book)):
            raise BookError(f"{file.name} does not run with the file's edits of {edits}; apply or undo them, then move")
        if refusal := sharing_refusal(start.book, others):
            raise BookError(refusal)
        return start

    def prepare(self, on_copied: Callable[[int, int], None] = lambda *_: None) -> None:
        """Seal the file, and copy history and snapshots. `on_copied` gets the position reached, and the last one.

        Raises BookError or LogError, with nothing changed, if the book cannot move there or an old part is unusable.
        """
        deployment, moved_to = self._target.deployment(), self._store.fact("moved_to")
        if moved_to not in (None, deployment):
            raise BookError(f"{self._name} has moved to another cluster or namespace ({moved_to}); continue it there")
        if moved_to is None:
            self._check()
            for file in self._store.files():  # once sealed, a book with a lost part would run nowhere
                self._store.content_of(file)
            self._seal(deployment)
        with self._store.owned(wait=True):
            producer = self._producer()
            if not (self._copied(PROGRESS) or self._has_journal()):
                last = self._store.position_before(JOURNAL)
                for position in self._copy(producer, HISTORY):
                    on_copied(min(position, last), last)
                self._save(producer)

    def turns(self) -> Turns:
        """Announce the book to Kafka's sequencer until that takes it over, then start it by copying its settings."""
        while not self._has_journal():
            yield 0
            self._announce()
        if not self.is_done:
            for _ in self._copy(self._producer(), [BOOKS], at_once=True):
                pass
            log.info("moved", extra={"book": self._name})
        self._store.set_fact("arrived", self._target.where)

    def _producer(self) -> Producer:
        """Fence off earlier attempts, and abort what they have left unfinished."""
        return open_transactions(self._kafka, f"move-{self._name}")

    def _has_journal(self) -> bool:
        return self._name in newest_position(self._kafka, self._partition).seqs

    def _check(self) -> None:
        registry = loaded_registry(self._target)
        if self._has_journal() or registry.started_at(self._name):
            raise BookError(f"{self._target.where} already has a book {self._name}; use another namespace")
        if self._trading().desk.software != this_software():
            raise BookError(f"{self._name} last ran with another version; start it with `quorum paper` first")
        self._producer()  # a user who may not write must learn that before the seal

    def _trading(self) -> Trading:
        """Return desk and account after the last entry. Raises BookError if they cannot continue from there."""
        last = self._last_entry()
        trading = Trading(self.source, time.time_ns())
        if not trading.can_be_saved or trading.desk.running.is_retired or trading.desk.seq < last.seq:
            reason = trading.desk.failure.error if trading.desk.failure else "see `quorum status`"
            raise BookError(f"{self._name} has stopped, so it cannot move: {reason}")
        return trading

    def _last_entry(self) -> EntryHead:
        return read_head(next(self._store.newest(JOURNAL))[-1].value)

    def _last_execution(self) -> str:
        book = loaded_registry(self.source).book(self._name)
        events = (each for block in self.source.newest(FILLS, self._name) for each in reversed(block))
        return next((each.id for each in events if is_from_executor(each, book)), "")

    def _seal(self, deployment: str) -> None:
        """Seal the file once its journal has all inputs. If no process runs the book, journal them here."""
        while not self._store.seal(deployment, time.time_ns()):
            time.sleep(SEAL_PAUSE_S)
            with suppress(AlreadyRunningError), self._store.owned():
                host = Host(self.source)
                host.recover()
                host.turn()

    # Copying

    def _copy(self, producer: Producer, topics: Sequence[str], *, at_once: bool = False) -> Iterator[int]:
        """Copy the events that are not there yet, a page or all of them in a transaction. Yield how far it has come."""
        pages = self._store.pages({topic: self._copied(topic) for topic in topics})
        for rows in [list(chain.from_iterable(pages))] if at_once else pages:
            with transaction(producer):
                self._produce_entries(producer, [row for row in rows if row.topic == JOURNAL])
                for row in (row for row in rows if row.topic != JOURNAL):
                    topic, event = self._kafka.name(row.topic), self._store.event(row)
                    produce(producer, topic, event, self._partition_in(row.topic), self._mark(row.position))
            yield rows[-1].position if rows else 0

    def _produce_entries(self, producer: Producer, rows: Sequence[Row]) -> None:
        count = 0
        for frame in filter(None, frames_of(row.value for row in rows)):
            count += len(frame)
            position = Position({self._name: read_head(frame[-1]).seq})
            headers = [*frame_headers(position, len(frame)), self._mark(rows[count - 1].position)]
            producer.produce(self._kafka.name(JOURNAL), pack(frame), None, self._partition, headers=headers)

    def _mark(self, position: int) -> tuple[str, bytes]:
        return MOVED, f"{self._name}/{position}".encode()

    def _partition_in(self, topic: str) -> int:
        return 0 if topic in SPREAD else self._partition % PARTITIONS_OF[topic]

    def _start_of_copies(self, topic: str) -> int:
        since_ms = (self._store.fact("sealed_at") - NS_PER_MIN) // NS_PER_MS
        return offset_at(self._kafka, topic, self._partition_in(topic), since_ms)

    def _copied(self, topic: str) -> int:
        """Return the position of the last event that an earlier attempt has copied to a topic."""
        place = topic, self._partition_in(topic)
        await_commits(self._kafka, *place)
        records = read_back(self._kafka, *place, self._start_of_copies(topic))
        marks = ((header_of(record, MOVED) or b"").partition(b"/") for record in records)
        return max((int(at) for book, _, at in marks if book == self._name.encode() and at.isdigit()), default=0)

    def _save(self, producer: Producer) -> None:
        """Write the desk's progress, and the snapshots from which desk, strategy and executor continue."""
        trading, mark = self._trading(), self._mark(self._store.position_before(JOURNAL))
        trading.account.is_moving = True
        places = [(topic, self._partition) for topic in (JOURNAL, ORDERS, PROGRESS, BOOKS, PAPER_FILLS)]
        for place in places:
            await_commits(self._kafka, *place)
        ends = Offsets(*(high for _, high in map(bounds_of(self._kafka, places).__getitem__, places)))
        with transaction(producer):
            end = (OFFSET, b"%d" % ends.journal)
            produce(producer, self._kafka.name(PROGRESS), trading.desk.processed(), self._partition, end, mark)
            for saved in (trading.desk.saved(), trading.account.saved(ends)):
                produce_state(self._kafka, producer, saved, end, mark)
            if row := self._store.last(STRATEGY_STATES):  # it may be older, so the strategy looks through the copies
                start = (OFFSET, b"%d" % self._start_of_copies(JOURNAL))
                produce_state(self._kafka, producer, cast("StateSaved", self._store.event(row)), start, mark)

    def _announce(self) -> None:
        last, now = self._last_entry(), time.time_ns()
        fields = {"operator": self._operator, "entries": last.seq, "last_at": last.observed_at}
        fields["last_execution"] = self._last_execution()
        moved = BookMoved(id=f"{self._name}/moved/{now}", key=self._name, occurred_at=now, observed_at=now, **fields)  # type: ignore[arg-type]
        outcome = self._target.submit(signed(moved, self._target), time.monotonic() + WAIT_S)
        if outcome.refused and not self._has_journal():
            raise KafkaError(f"the sequencer does not take {self._name} over: {outcome.refused}")
