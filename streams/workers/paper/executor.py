"""The paper executor: fills the orders of one journal partition, each exactly once.

Topic `paper-fills` is the only record of what was produced. A new executor fences the old one by its transactional id,
restores the latest states, reads the fills produced since, and continues without repeating them. So no separate offset
has to be kept in step with the output. An answer dated in the future is held back until its time.

Topics may be deleted and recreated. Lost orders are derived from the journal again, but never written to their topic,
where another executor could take them for new. An account is rebuilt from its book if their histories differ: the
journal lacks entries that the account reflects, or has an answer that the account did not give.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from logging import getLogger
from typing import cast

from confluent_kafka import Message, TopicPartition
from msgspec.structs import astuple, replace

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import OrderAnswer, OrderRequested, ends_order
from quorum.schemas.events.lifecycle import BookRetired
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import ACCOUNTS, BOOKS, JOURNAL, ORDERS, PAPER_FILLS, PROGRESS, TOPIC_OF
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import (
    MAX_RECORDS,
    Reader,
    await_commits,
    newest_position,
    read_back,
    read_events,
    read_journal,
)
from quorum.streams.transports.kafka.records import entries_of, heads_of, read_trusted, report_skipped
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.snapshots import Snapshots, is_in_journal, restore
from quorum.streams.workers.paper.account import Answer, Offsets, Order, PaperBook, snapshot_key
from quorum.streams.workers.paper.rebuild import orders_in

SNAPSHOT_EVERY_S = 30.0
LONGEST_WAIT_S = 0.2
GATHER_S = 0.02
"""Pause between turns, each of which may cost a transaction. It delays the report of a fill, and changes no fill."""
LOST_AFTER_S = 10.0
"""How long to wait for orders that the desk has reported. They normally arrive first; after this, they are lost."""
JOURNAL_POLL_S = 1.0
RECENT_PROGRESS = 10_000
"""Number of recent offsets of `progress` that an account reads if it has no saved offset there.

Older reports are not needed, because each replaces the earlier ones.
"""
_TOPICS = (JOURNAL, ORDERS, PROGRESS, BOOKS, PAPER_FILLS)
"""In the order of the fields of `Offsets`."""
log = getLogger("quorum.executor")


class PaperExecutor(WorkerService):
    """The only writer of paper fills for the books of a partition."""

    def __init__(
        self,
        kafka: Kafka,
        partition: int,
        books: Sequence[Book] = (),
        *,
        snapshot_every_s: float = SNAPSHOT_EVERY_S,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Execute for every book of the partition. `books` are those whose journals do not contain their settings.

        `clock`, in ns, decides when an answer is due.
        """
        self._kafka = kafka
        self._partition = partition
        self._clock = clock
        self._snapshot_every_s = snapshot_every_s
        self._preset_books = {book.name: book for book in books if partition_of(book.name) == partition}
        self.books = {name: PaperBook(name, book) for name, book in self._preset_books.items()}
        """The accounts by book name."""
        self._topics = {kafka.name(topic): topic for topic in (JOURNAL, ORDERS, PROGRESS, BOOKS)}
        self._new_books: set[str] = set()
        """Books without a journal record so far."""
        self._retired: set[str] = set()
        self._next_offsets: dict[str, int] = {}
        self._is_behind = False
        self._awaited: dict[str, tuple[int, float]] = {}
        """By topic: its next offset, and the monotonic time since which books have waited for a record there."""
        self._fills_end = 0
        """Offset after the last fill read at the start or written since."""
        self._snapshots = Snapshots(kafka)
        self.fills = 0
        """Answers produced since the start."""

    def turns(self) -> Turns:
        """Simulate the books' orders and publish the fills until stopped, then save the accounts' snapshots.

        Raises if the cluster fails or another executor takes over.
        """
        self._producer = open_transactions(self._kafka, f"executor-{self._partition}")
        self._next_snapshot = time.monotonic() + self._snapshot_every_s
        self._new_books = set()
        self._retired = set()
        yield from self._recover()

        starts = {(topic, self._partition): offset for topic, offset in self._next_offsets.items()}
        with Reader(self._kafka, starts, group="executor-inputs") as self._reader, until_stopped():
            while True:
                yield 0 if self._preset_books or self._is_behind else GATHER_S  # a rehearsal waits for each turn
                self._turn()
                if diverged := [name for name, book in self.books.items() if book.has_diverged]:
                    yield from self._rebuild(diverged)
        self._save()
        self._snapshots.finish()

    # Recovery

    def _recover(self) -> Turns:
        """Restore the latest state of every book, and load the fills produced since it was saved.

        Raises KafkaError if the journal no longer contains the entries that a book needs.
        """
        for topic in (JOURNAL, PAPER_FILLS):  # an open transaction would hide the newest records
            await_commits(self._kafka, topic, self._partition)
        names = [*self._preset_books, *newest_position(self._kafka, self._partition).seqs]
        self.books = {name: self._new_book(name) for name in sorted(set(names))}
        accounts = {snapshot_key(name): book for name, book in self.books.items()}
        for key, start in restore(self._kafka, self._partition, accounts, topic=ACCOUNTS).items():
            if not accounts[key].seq:
                accounts[key].offsets = Offsets(journal=start)
        bounds = self._bounds()
        # Answers that were on their way to the journal may be lost for good.
        cut = {
            name for name, book in self.books.items() if book.unbooked and book.offsets.fills > bounds[PAPER_FILLS][1]
        }
        for book in self.books.values():
            offsets = zip(_TOPICS, astuple(book.offsets), strict=True)
            book.offsets = Offsets(*(_resume_offset(topic, offset, bounds) for topic, offset in offsets))
        self._fills_end = self._first_needed().fills
        produced: dict[str, list[Answer]] = {name: [] for name in self.books}
        for message in read_back(self._kafka, PAPER_FILLS, self._partition, self._fills_end):
            self._fills_end = cast("int", message.offset()) + 1
            answer = read_trusted(message, Event)
            owner = self.books.get(answer.book) if answer else None
            if isinstance(answer, Answer) and owner is not None and self._fills_end > owner.offsets.fills:
                produced[owner.name].append(answer)
        for name, book in self.books.items():
            book.mark_produced(produced[name])
            log.info("book resumed", extra={"book": name, "seq": book.seq, "produced_since": len(produced[name])})
        if diverged := sorted(cut.union(self._diverged())):
            yield from self._rebuild(diverged)
        self._next_offsets = {topic: getattr(self._first_needed(), topic) for topic in self._topics.values()}

    def _bounds(self) -> dict[str, tuple[int, int]]:
        furthest = map(max, zip(*(astuple(book.offsets) for book in self.books.values()), strict=True))
        places = [(topic, self._partition) for topic in _TOPICS]
        reached = dict(zip(places, furthest, strict=False))  # nothing without books
        return {topic: found for (topic, _), found in bounds_of(self._kafka, places, reached=reached).items()}

    def _first_needed(self) -> Offsets:
        return Offsets(*map(min, zip(*(astuple(book.offsets) for book in self.books.values()), strict=True)))

    def _diverged(self) -> list[str]:
        """Return the books whose state, or the desk's progress since, reflects entries that the journal lacks."""
        kafka = self._kafka
        partition = self._partition
        start = self._first_needed()
        reported: set[tuple[str, int, int]] = set()
        for message in read_back(kafka, PROGRESS, partition, start.progress) if self.books else ():
            progress = read_trusted(message, JournalProcessed)
            book = self.books.get(progress.key) if progress else None
            if progress and book and progress.seq > book.seq and cast("int", message.offset()) >= book.offsets.progress:
                reported.add((book.name, progress.seq, progress.observed_at))
        for message in read_back(kafka, JOURNAL, partition, start.journal) if reported else ():
            reported.difference_update((each.book, each.seq, each.observed_at) for each in heads_of(message))
        lacking = {name for name, _, _ in reported}
        return [
            name
            for name, book in self.books.items()
            if name in lacking or not is_in_journal(kafka, name, book.seq, book.now, book.offsets.journal)
        ]

    def _rebuild(self, names: Sequence[str]) -> Turns:
        """Replace accounts by what their books hold at the end of the journal, once that contains all fills."""
        kafka = self._kafka
        partition = self._partition
        log.warning("topics were restored; accounts are rebuilt once the journal has all fills", extra={"books": names})
        while self._has_unjournaled_fills():
            yield JOURNAL_POLL_S
        # Before the journal is read: all that these offsets skip follows from entries that the new accounts reflect.
        bounds = self._bounds()
        ends = replace(Offsets(*(bounds[topic][1] for topic in _TOPICS)), fills=self._fills_end)
        hosts = {name: BookRunner(name, self._preset_books.get(name)) for name in names}
        starts = restore(kafka, partition, hosts)
        sent = list(read_events(kafka, ORDERS, partition, OrderRequested))
        answers = (each for each in read_events(kafka, PAPER_FILLS, partition, Event) if isinstance(each, OrderAnswer))
        has_ended = {answer.order: ends_order(answer) for answer in answers}
        for name, host in hosts.items():
            requests = {order.id: order for order in sent if order.book == name} | self._requests(host, starts[name])
            working = orders_in(host.running.desk) if host.running.desk else {}
            if working.keys() - requests.keys():  # `orders` ends before the desk's state
                early = BookRunner(name, self._preset_books.get(name))
                start = restore(kafka, partition, {name: early}, 0, since_upgrade=True)[name]
                requests |= {id: order for id, order in self._requests(early, start).items() if id in working}
            # An order without any answer is open only if it is working or recent: other answers have been lost.
            orders = {
                id: order
                for id, order in requests.items()
                if not has_ended.get(id, id not in working and order.seq <= self.books[name].seq)
            }
            book = self._new_book(name)
            book.has_own_executor = self.books[name].has_own_executor
            book.offsets = ends
            self.books[name] = book
            try:
                book.rebuild(host, orders, self._clock())
            except KafkaError as error:
                self._give_up(book, error)
            else:
                log.warning("account rebuilt from its book", extra={"book": name, "seq": book.seq})
        self._next_snapshot = 0.0

    def _requests(self, host: BookRunner, offset: int) -> dict[str, OrderRequested]:
        return {each.id: each for each in self._events_from(host, offset) if isinstance(each, OrderRequested)}

    def _has_unjournaled_fills(self) -> bool:
        """Return whether the journal lacks a fill. Offsets alone do not show it, because not each has a record."""
        read = newest_position(self._kafka, self._partition).offsets.get(PAPER_FILLS, {}).get(str(self._partition), 0)
        return read < self._fills_end and any(True for _ in read_back(self._kafka, PAPER_FILLS, self._partition, read))

    def _new_book(self, name: str) -> PaperBook:
        preset = self._preset_books.get(name)  # only a rehearsal has one
        return PaperBook(name, preset, is_live=preset is None)

    # One turn

    def _turn(self) -> None:
        """Process new records, and produce the answers that are due."""
        due = min((book.due for book in self.books.values()), default=NEVER)
        messages = self._reader.poll(min(max((due - self._clock()) / NS_PER_S, 0.0), LONGEST_WAIT_S))
        self._is_behind = len(messages) >= MAX_RECORDS
        for message in messages:
            self._process(message)
        for book in list(self.books.values()):
            if book.has_unexpected_orders:
                self._drop_unexpected_orders(book)
            try:
                book.advance()
            except Exception as error:  # noqa: BLE001 - one book's failure must not stop the others
                self._give_up(book, error)
        self._recover_lost(ORDERS, lambda book: book.is_missing_orders, self._restore_orders)
        self._recover_lost(BOOKS, lambda book: book.is_missing_decision, self._restore_decisions)
        self._release()
        self._reread()
        if time.monotonic() >= self._next_snapshot:
            self._save()

    def _process(self, message: Message) -> None:
        topic = self._topics[cast("str", message.topic())]
        offset = cast("int", message.offset())
        self._next_offsets[topic] = offset + 1
        for event in _events(topic, message):
            book = self._book_of(event, topic)
            if book is None or offset < getattr(book.offsets, topic):
                continue
            if topic == JOURNAL:
                try:
                    book.add_entry(offset, event)
                except KafkaError as gap:
                    self._give_up(book, gap)
            elif topic == ORDERS:
                book.add_order(offset, cast("Order", event), self._sent_at(message))
            elif topic == BOOKS:
                book.add_decision(offset, event)
                if isinstance(event, BookRetired):
                    self._retire(event.book)
            else:
                book.update_progress(cast("JournalProcessed", event))

    def _book_of(self, event: Event, topic: str) -> PaperBook | None:
        """Return the book of a record; None if it has been retired.

        An unknown book is added, since the desk's output may arrive before the book's first journal record. If that
        entry is not the journal's first, the book is an old one that the newest journal record no longer lists.
        """
        name = event.book
        if name in self._retired:
            return None
        if name not in self.books:
            self.books[name] = self._new_book(name)
            self._new_books.add(name)
        if topic == JOURNAL and name in self._new_books:
            self._new_books.remove(name)
            if event.seq > 1:
                self._retire(name)
                return None
        return self.books[name]

    def _retire(self, name: str) -> None:
        self._retired.add(name)
        self.books.pop(name, None)

    def _give_up(self, book: PaperBook, error: Exception) -> None:
        """Execute nothing more for a book whose records do not fit together. The next executor tries again."""
        self._retire(book.name)
        log.critical("book is no longer executed", extra={"book": book.name, "error": repr(error)})
        self._write(PAPER_FILLS, [book.given_up(error, self._clock())])

    def _recover_lost(
        self, topic: str, is_waiting: Callable[[PaperBook], bool], derive: Callable[[PaperBook, int], None]
    ) -> None:
        """Derive the records that books wait for, once their topic has been silent for `LOST_AFTER_S`."""
        waiting = list(filter(is_waiting, self.books.values()))
        offset = self._next_offsets[topic]
        awaited, since = self._awaited.get(topic, (None, 0.0))
        if waiting and offset == awaited:
            if time.monotonic() - since < LOST_AFTER_S:
                return
            is_delayed = any(True for _ in read_back(self._kafka, topic, self._partition, offset))
            for book in () if is_delayed else waiting:
                derive(book, offset)
        self._awaited[topic] = offset, time.monotonic()

    def _restore_orders(self, book: PaperBook, offset: int) -> None:
        """Derive a book's lost orders, or give it up if the journal produces none."""
        if orders := book.missing_orders(self._derive_orders(book)):
            for order in orders:
                book.add_order(offset, order, order.observed_at)
            log.warning("derived lost orders from the journal", extra={"book": book.name, "orders": len(orders)})
        else:
            reason = (
                f"book {book.name}: the desk reported orders that are missing from topic {ORDERS} and cannot be "
                "rebuilt from the journal; check that desk and executor use the same journal and release"
            )
            self._give_up(book, KafkaError(reason))

    def _restore_decisions(self, book: PaperBook, offset: int) -> None:
        """Do the same for the desk's answers to settings changes."""
        for answer in (event for event in self._derive(book) if TOPIC_OF[type(event)] == BOOKS):
            book.add_decision(offset, answer)
        if book.is_missing_decision:
            self._give_up(book, KafkaError(f"topic {BOOKS} has lost records; run `quorum ops lake restore`"))
        else:
            log.warning("derived lost settings from the journal", extra={"book": book.name})

    def _drop_unexpected_orders(self, book: PaperBook) -> None:
        """Drop orders that do not follow from the journal: someone else can write to their topic."""
        unexpected = book.drop_unexpected_orders(order.id for order in self._derive_orders(book))
        if unexpected:
            log.critical("ignored orders that no desk has sent", extra={"book": book.name, "orders": unexpected})
            text = f"{len(unexpected)} orders do not follow from the journal and are not executed"
            advice = f"Check who can write to {ORDERS}."
            self._write(PAPER_FILLS, [book.difference(unexpected[0], text, advice, self._clock())])

    def _derive_orders(self, book: PaperBook) -> Iterator[Order]:
        return (event for event in self._derive(book) if isinstance(event, Order))

    def _derive(self, book: PaperBook) -> Iterator[Event]:
        """Return the events that the journal leads to, from at or before the first entry not yet processed."""
        name = book.name
        host = BookRunner(book.name, self._preset_books.get(book.name))
        at = book.resume_offsets(self._current_offsets()).journal
        return self._events_from(host, restore(self._kafka, self._partition, {name: host}, at)[name])

    def _events_from(self, host: BookRunner, offset: int) -> Iterator[Event]:
        """Feed a book its journal from `offset` to the end, and yield its events."""
        for entries in read_journal(self._kafka, host.name, offset):
            yield from host.feed(entries)

    def _sent_at(self, message: Message) -> int:
        """Return when an order was written, in ns."""
        return message.timestamp()[1] * NS_PER_MS

    def _release(self) -> None:
        now = self._clock()
        books = (book for book in self.books.values() if not book.has_diverged)
        ready = [answer for book in books for answer in book.release(max(now, book.now))]
        if ready:
            self._write(PAPER_FILLS, ready)
            self.fills += len(ready)
            metrics.executed(ready)

    def _reread(self) -> None:
        """Go back to the journal records that were skipped, once there is room for them."""
        skipped = [book for book in self.books.values() if book.needs_reread]
        if not skipped:
            return
        back = min(cast("int", book.reread_from) for book in skipped)
        for book in skipped:
            book.reread_from = None
        self._next_offsets[JOURNAL] = back
        self._reader.client.seek(TopicPartition(self._kafka.name(JOURNAL), self._partition, back))

    def _save(self) -> None:
        """Save every book's state. If saving fails, the failure is reported and the previous state remains in use.

        Saving is not transactional, so a fenced executor may still write a state after its successor's. This is safe
        because every state has its own offsets: all records that it has not processed, and all fills that it has not
        produced, come after them. So `fills` must be the offset up to which this executor itself has read or written
        fills. The current end of the topic would be wrong: a successor's fills could come before it, and after a
        restore they would be produced twice.
        """
        offsets = self._current_offsets()
        for book in self.books.values():
            if book.seq and not book.has_diverged:
                self._snapshots.save(book.saved(offsets), book.resume_offsets(offsets).journal)
        self._snapshots.poll()
        self._next_snapshot = time.monotonic() + self._snapshot_every_s

    def _current_offsets(self) -> Offsets:
        return Offsets(**self._next_offsets, fills=self._fills_end)

    def _write(self, topic: str, events: Sequence[Event]) -> None:
        """Write events in one transaction, which fails if another executor has taken over."""
        name = self._kafka.name(topic)
        report = self._on_fill if topic == PAPER_FILLS else None
        with transaction(self._producer) as producer:
            for event in events:
                produce(producer, name, event, self._partition, on_delivery=report)

    def _on_fill(self, error: object, message: Message) -> None:
        if error is None:
            self._fills_end = cast("int", message.offset()) + 1


def _events(topic: str, message: Message) -> list[Event]:
    """Return the events in a record; none if it belongs elsewhere."""
    if topic == JOURNAL:
        return entries_of(message)
    event = read_trusted(message, Event)
    if event is None:
        return []
    if TOPIC_OF[type(event)] != topic or not event.book or partition_of(event.book) != message.partition():
        report_skipped(message, "an event that belongs elsewhere")
        return []
    return [event]


def _resume_offset(topic: str, offset: int, bounds: Mapping[str, tuple[int, int]]) -> int:
    """Return the offset to continue from in a topic that may have been truncated or recreated.

    Raises KafkaError if the journal has been truncated. If it ends earlier, the account is rebuilt instead.
    """
    low, high = bounds[topic]
    if topic == PROGRESS and not max(low, 1) <= offset <= high:
        return max(low, high - RECENT_PROGRESS)
    if low <= offset <= high or not offset or (topic == JOURNAL and offset > high):
        return max(low, offset)
    if topic == JOURNAL:
        raise KafkaError(
            f"topic {JOURNAL} contains offsets {low:,} to {high:,}, but a saved state needs {offset:,}: it was "
            "truncated; restore it from the lake (`quorum ops lake restore`)"
        )
    log.error(
        "topic was recreated or truncated; reading it from its start",
        extra={"topic": topic, "offset": offset, "end": high},
    )
    return low
