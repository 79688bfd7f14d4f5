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
from contextlib import closing
from logging import getLogger
from typing import NamedTuple, cast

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
from quorum.streams.transports.kafka.hanging import CommitWatch, end_hanging_transactions
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import (
    MAX_RECORDS,
    Reader,
    await_commits,
    newest_checkpoint,
    read_events,
    read_journal,
    read_partition,
)
from quorum.streams.transports.kafka.records import heads_of, journal_records_of, read_trusted, report_skipped
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.workers.desk.batches import group_by_book
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.snapshots import Snapshots, is_in_journal, restore
from quorum.streams.workers.paper.account import Answer, Offsets, Order, PaperBook, paper_executor_key
from quorum.streams.workers.paper.rebuild import working_orders_of

SNAPSHOT_EVERY_S = 30.0
LONGEST_WAIT_S = 0.2
GATHER_S = 0.02
"""Shortest pause between turns, each of which may cost a transaction. It delays a fill's report, and changes none."""
BYTES_AT_ONCE = 1_000_000
"""How much of the journal is decoded before the accounts process it: about 5,000 records."""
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


class _Bounds(NamedTuple):
    """The first offset of a partition, and the offset after its last record."""

    start: int
    end: int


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
        self._topic_by_full_name = {kafka.name(topic): topic for topic in (JOURNAL, ORDERS, PROGRESS, BOOKS)}
        self._new_books: set[str] = set()
        """Books without a journal record so far."""
        self._retired: set[str] = set()
        self._next_offsets: dict[str, int] = {}
        self._unread_progress: dict[bytes | None, list[Message]] = {}
        """This turn's records of the topic `progress`, by key."""
        self._is_behind = False
        self._silence_by_topic: dict[str, tuple[int, float]] = {}
        """By topic: its next offset, and the monotonic time since which books have waited for a record there."""
        self._fills_end = 0
        """Offset after the last fill read at the start or written since."""
        self._commit_watch = CommitWatch(kafka, PAPER_FILLS, partition)
        self._snapshots = Snapshots(kafka)
        self.fills = 0
        """Answers produced since the start."""

    def next_offsets(self) -> dict[PartitionId, int | None]:
        """Return the next offset in the journal. The executor's other topics follow from it, and have few records."""
        return {(JOURNAL, self._partition): self._next_offsets.get(JOURNAL)}

    def turns(self) -> Turns:
        """Simulate the books' orders and publish the fills until stopped, then save the accounts' snapshots.

        Raises if the cluster fails or another executor takes over.
        """
        self._producer = open_transactions(self._kafka, f"executor-{self._partition}")
        self._next_snapshot_s = time.monotonic() + self._snapshot_every_s
        self._new_books = set()
        self._retired = set()
        yield from self._recover()

        starts = {(topic, self._partition): offset for topic, offset in self._next_offsets.items()}
        self._reader = Reader(self._kafka, starts, group="executor-inputs")
        with self._reader, closing(self._commit_watch), until_stopped():
            while True:
                yield self._pause_s()
                self._poll_and_execute()
                if diverged := [name for name, book in self.books.items() if book.has_diverged]:
                    yield from self._rebuild(diverged)
        self._save_snapshots()
        self._snapshots.finish()

    # Recovery

    def _recover(self) -> Turns:
        """Restore the latest state of every book, and load the fills produced since it was saved.

        Raises KafkaError if the journal no longer contains the entries that a book needs.
        """
        # An open transaction would hide the newest records. No snapshot has hidden fills, so they are produced again.
        end_hanging_transactions(
            self._kafka, [self._producer], PAPER_FILLS, self._partition, should_commit=lambda: False
        )
        await_commits(self._kafka, JOURNAL, self._partition)

        names = [*self._preset_books, *newest_checkpoint(self._kafka, self._partition).seqs]
        self.books = {name: self._new_book(name) for name in sorted(set(names))}

        accounts = {paper_executor_key(name): book for name, book in self.books.items()}
        for key, journal_offset in restore(self._kafka, self._partition, accounts, topic=ACCOUNTS).items():
            if not accounts[key].seq:  # it has no snapshot
                accounts[key].offsets = Offsets(journal=journal_offset)

        # An account's `unbooked` answers were on their way to the journal. If the topic of fills now ends before the
        # offset that the account had reached, they may be lost for good.
        bounds = self._bounds()
        books_with_lost_fills = {
            name for name, book in self.books.items() if book.unbooked and book.offsets.fills > bounds[PAPER_FILLS].end
        }

        # A saved offset may no longer exist, if its topic was truncated or recreated.
        for book in self.books.values():
            offsets = zip(_TOPICS, astuple(book.offsets), strict=True)
            book.offsets = Offsets(*(_resume_offset(topic, offset, bounds) for topic, offset in offsets))

        self._load_produced_answers()
        if diverged := sorted(books_with_lost_fills.union(self._diverged_books())):
            yield from self._rebuild(diverged)

        earliest_offsets = self._earliest_offsets()
        self._next_offsets = {topic: getattr(earliest_offsets, topic) for topic in self._topic_by_full_name.values()}

    def _load_produced_answers(self) -> None:
        """Read the answers published since each account's snapshot, so that the account does not repeat them."""
        self._fills_end = self._earliest_offsets().fills
        produced: dict[str, list[Answer]] = {name: [] for name in self.books}
        for message in read_partition(self._kafka, PAPER_FILLS, self._partition, self._fills_end):
            offset = cast("int", message.offset())
            self._fills_end = offset + 1
            answer = read_trusted(message, Event)
            book = self.books.get(answer.book) if answer else None
            if isinstance(answer, Answer) and book is not None and offset >= book.offsets.fills:
                produced[book.name].append(answer)

        for name, book in self.books.items():
            book.mark_produced(produced[name])
            log.info("book resumed", extra={"book": name, "seq": book.seq, "produced_since": len(produced[name])})

    def _bounds(self) -> dict[str, _Bounds]:
        """Return the range of offsets that this executor's partition has in each topic."""
        # A leader that was just replaced may report an old end. `bounds_of` asks again if an end lies before the
        # furthest offset that any account has reached.
        reached: dict[PartitionId, int] = {}
        for book in self.books.values():
            for topic, offset in zip(_TOPICS, astuple(book.offsets), strict=True):
                partition_id = topic, self._partition
                reached[partition_id] = max(reached.get(partition_id, offset), offset)

        bounds = bounds_of(self._kafka, [(topic, self._partition) for topic in _TOPICS], reached=reached)
        return {topic: _Bounds(start, end) for (topic, _), (start, end) in bounds.items()}

    def _earliest_offsets(self) -> Offsets:
        """Return, for each topic, the lowest offset from which any account has to read on; 0 without accounts."""
        offsets_of_accounts = (astuple(book.offsets) for book in self.books.values())
        offsets_of_topics = zip(*offsets_of_accounts, strict=True)
        return Offsets(*map(min, offsets_of_topics))

    def _diverged_books(self) -> list[str]:
        """Return the books whose state, or the desk's progress since, reflects entries that the journal lacks."""
        kafka = self._kafka
        partition = self._partition
        if not self.books:
            return []
        start = self._earliest_offsets()

        # Collect the records that the desk has reported as processed since each account's snapshot.
        unconfirmed: set[tuple[str, int, int]] = set()
        for message in read_partition(kafka, PROGRESS, partition, start.progress):
            progress = read_trusted(message, JournalProcessed)
            book = self.books.get(progress.key) if progress else None
            if progress and book and progress.seq > book.seq and cast("int", message.offset()) >= book.offsets.progress:
                unconfirmed.add((book.name, progress.seq, progress.observed_at))

        # Strike off those that the journal has. The time must match too, because a restored journal reuses numbers.
        if unconfirmed:
            for message in read_partition(kafka, JOURNAL, partition, start.journal):
                unconfirmed.difference_update((head.book, head.seq, head.observed_at) for head in heads_of(message))

        books_ahead = {name for name, _, _ in unconfirmed}
        return [
            name
            for name, book in self.books.items()
            if name in books_ahead or not is_in_journal(kafka, name, book.seq, book.now, book.offsets.journal)
        ]

    def _rebuild(self, names: Sequence[str]) -> Turns:
        """Replace paper accounts that disagree with the journal, as after topics were restored from a backup.

        This waits until the journal has all published fills. It then replays each book to the journal's end, and gives
        a new account that book's positions and open orders.
        """
        kafka = self._kafka
        partition = self._partition
        log.warning("topics were restored; accounts are rebuilt once the journal has all fills", extra={"books": names})
        while self._has_unjournaled_fills():
            yield JOURNAL_POLL_S

        # The ends are taken before the journal is read, so that the new accounts reflect all that they skip.
        bounds = self._bounds()
        end_offsets = replace(Offsets(*(bounds[topic].end for topic in _TOPICS)), fills=self._fills_end)

        runners = {name: BookRunner(name, self._preset_books.get(name)) for name in names}
        journal_offsets = restore(kafka, partition, runners)
        sent_orders = list(read_events(kafka, ORDERS, partition, OrderRequested))
        answers = (
            event for event in read_events(kafka, PAPER_FILLS, partition, Event) if isinstance(event, OrderAnswer)
        )
        has_ended = {answer.order: ends_order(answer) for answer in answers}  # by each order's last answer

        for name, runner in runners.items():
            open_orders = self._open_orders(runner, journal_offsets[name], sent_orders, has_ended)
            book = self._new_book(name)
            book.has_own_executor = self.books[name].has_own_executor
            book.offsets = end_offsets
            self.books[name] = book
            try:
                book.rebuild(runner, open_orders, self._clock())
            except KafkaError as error:
                self._give_up(book, error)
            else:
                log.warning("account rebuilt from its book", extra={"book": name, "seq": book.seq})
        self._next_snapshot_s = 0.0  # save the new accounts at once

    def _open_orders(
        self,
        runner: BookRunner,
        journal_offset: int,
        sent_orders: Sequence[OrderRequested],
        has_ended: Mapping[str, bool],
    ) -> dict[str, OrderRequested]:
        """Replay a book from `journal_offset` to the journal's end, and return the orders that are then open, by id.

        `sent_orders` are the orders of all books on their topic. `has_ended` says, for each order that the paper
        executor has answered, whether the last answer ended it.
        """
        name = runner.name
        requests = {order.id: order for order in sent_orders if order.book == name}
        requests |= self._derive_order_requests(runner, journal_offset)
        working = working_orders_of(runner.running.desk) if runner.running.desk else {}

        # If the topic has lost orders that still work, derive them by a replay from an earlier state of the desk.
        if working.keys() - requests.keys():
            early_runner = BookRunner(name, self._preset_books.get(name))
            early_offset = restore(self._kafka, self._partition, {name: early_runner}, 0, since_upgrade=True)[name]
            early_requests = self._derive_order_requests(early_runner, early_offset)
            requests |= {id: order for id, order in early_requests.items() if id in working}

        # An order without any answer is open only if it is working, or newer than the old account's state. The answers
        # to the others have been lost.
        open_orders = {}
        for id, order in requests.items():
            is_working_or_recent = id in working or order.seq > self.books[name].seq
            is_open = not has_ended[id] if id in has_ended else is_working_or_recent
            if is_open:
                open_orders[id] = order
        return open_orders

    def _derive_order_requests(self, runner: BookRunner, offset: int) -> dict[str, OrderRequested]:
        """Replay a book's journal from `offset` to its end, and return the orders that the desk sends, by id."""
        return {event.id: event for event in self._events_from(runner, offset) if isinstance(event, OrderRequested)}

    def _has_unjournaled_fills(self) -> bool:
        """Return whether a published fill has yet to be copied to the journal."""
        sequencer_offsets = newest_checkpoint(self._kafka, self._partition).offsets
        next_offset = sequencer_offsets.get(PAPER_FILLS, {}).get(str(self._partition), 0)
        if next_offset >= self._fills_end:
            return False

        # Transactions use up offsets that hold no record, so look for a real one.
        return any(True for _ in read_partition(self._kafka, PAPER_FILLS, self._partition, next_offset))

    def _new_book(self, name: str) -> PaperBook:
        """Return an empty paper account for a book."""
        # A live book's settings come from its journal. They are preset only to play an archive through the workers.
        preset_settings = self._preset_books.get(name)
        return PaperBook(name, preset_settings, is_live=preset_settings is None)

    # One turn

    def _pause_s(self) -> float:
        """Return how long to let records gather before the next turn, because a turn costs more than a few prices."""
        # A rehearsal, which plays an archive through the live workers, waits for each turn.
        is_rehearsal = bool(self._preset_books)
        if is_rehearsal or self._is_behind:
            return 0
        slack_s = min((book.slack_ns for book in self.books.values()), default=0) / NS_PER_S
        return min(max(slack_s, GATHER_S), LONGEST_WAIT_S)

    def _poll_and_execute(self) -> None:
        """Process new records, and produce the answers that are due."""
        # Wait for records no longer than until the next answer is due.
        next_due_at = min((book.due for book in self.books.values()), default=NEVER)
        until_due_s = max((next_due_at - self._clock()) / NS_PER_S, 0.0)
        messages = self._reader.poll(min(until_due_s, LONGEST_WAIT_S))
        self._is_behind = len(messages) >= MAX_RECORDS
        self._process_messages(messages)

        self._derive_if_lost(ORDERS, lambda book: book.is_missing_orders, self._restore_orders)
        self._derive_if_lost(BOOKS, lambda book: book.is_missing_settings_answer, self._restore_settings_answers)
        self._publish_due_answers()
        self._reread_skipped_records()
        if time.monotonic() >= self._next_snapshot_s:
            self._save_snapshots()

    def _process_messages(self, messages: Sequence[Message]) -> None:
        """Hand one poll's Kafka records to the accounts, and run those as far as the desk has come."""
        # The desk's output goes first, so that the journal can be processed as it is decoded.
        journal_name = self._kafka.name(JOURNAL)
        frames = []
        for message in messages:
            if message.topic() == journal_name:
                frames.append(message)
            else:
                self._route_record(message)
        self._apply_newest_progress()

        # In a backlog, one poll may have more records than an account queues. It would have to read them again.
        queued_bytes = 0
        for frame in frames:
            self._route_record(frame)
            queued_bytes += len(frame.value() or b"")
            if queued_bytes >= BYTES_AT_ONCE:
                self._advance_books()
                queued_bytes = 0
        self._advance_books()

    def _advance_books(self) -> None:
        """Run each account over its waiting records, and give up any that fails."""
        for book in list(self.books.values()):  # a copy, because a book that fails is removed
            if book.has_unexpected_orders:
                self._drop_unexpected_orders(book)
            try:
                book.advance()
            except Exception as error:  # noqa: BLE001 - one book's failure must not stop the others
                self._give_up(book, error)

    def _route_record(self, message: Message) -> None:
        """Hand a Kafka record's events to their books' accounts. A progress report waits for the end of the poll."""
        topic = self._topic_by_full_name[cast("str", message.topic())]
        offset = cast("int", message.offset())
        self._next_offsets[topic] = offset + 1

        if topic == JOURNAL:
            for records in group_by_book(journal_records_of(message)).values():
                self._add_journal_records(offset, records)
        elif topic == PROGRESS:
            self._unread_progress.setdefault(message.key(), []).append(message)
        elif (event := _event_in(topic, message)) and (book := self._book_awaiting(event, topic, offset)):
            if topic == ORDERS:
                book.add_order(offset, cast("Order", event), self._sent_at(message))
            elif isinstance(event, BookRetired):
                self._retire(book.name)
            else:
                book.add_settings_answer(offset, event)

    def _apply_newest_progress(self) -> None:
        """Hand each account the desk's last readable progress report of this turn.

        The earlier ones are not decoded, because it replaces them, and each costs as much as dozens of prices.
        """
        while self._unread_progress:
            _, messages = self._unread_progress.popitem()
            for message in reversed(messages):
                if progress := _event_in(PROGRESS, message):
                    if book := self._book_awaiting(progress, PROGRESS, cast("int", message.offset())):
                        book.update_progress(cast("JournalProcessed", progress))
                    break

    def _add_journal_records(self, offset: int, records: Sequence[Event]) -> None:
        """Queue one book's records of the journal's frame at `offset`."""
        if book := self._book_awaiting(records[0], JOURNAL, offset):
            book.add_records(offset, records)

    def _book_awaiting(self, event: Event, topic: str, offset: int) -> PaperBook | None:
        """Return the account that needs an event read at `offset`; None if it is retired, or its snapshot has that."""
        book = self._find_or_add_book(event, topic)
        return book if book and offset >= getattr(book.offsets, topic) else None

    def _find_or_add_book(self, event: Event, topic: str) -> PaperBook | None:
        """Return the account of an event's book, and add one if the book is new. Return None if it is retired."""
        name = event.book
        if name in self._retired:
            return None

        # The desk's output may arrive before the book's first journal record.
        if name not in self.books:
            self.books[name] = self._new_book(name)
            self._new_books.add(name)

        # A new book's first journal record has seq 1. An unknown book with a later one is not new: it has been retired,
        # and so was missing from the sequencer's checkpoint from which this executor took its books.
        if topic == JOURNAL and name in self._new_books:
            self._new_books.remove(name)
            if event.seq > 1:
                self._retire(name)
                return None
        return self.books[name]

    def _retire(self, name: str) -> None:
        """Drop a book's account, and ignore its further records until this executor starts again."""
        self._retired.add(name)
        self.books.pop(name, None)

    def _give_up(self, book: PaperBook, error: Exception) -> None:
        """Execute nothing more for a book whose records do not fit together. The next executor tries again."""
        self._retire(book.name)
        log.critical("book is no longer executed", extra={"book": book.name, "error": repr(error)})
        self._write(PAPER_FILLS, [book.halt_after_failure(error, self._clock())])

    def _derive_if_lost(
        self, topic: str, is_waiting: Callable[[PaperBook], bool], derive: Callable[[PaperBook, int], None]
    ) -> None:
        """Call `derive` for each book that waits for a record of `topic`, once that was silent for `LOST_AFTER_S`.

        `derive` gets the book's account and the topic's next offset, and recomputes the lost records from the journal.
        """
        waiting_books = list(filter(is_waiting, self.books.values()))
        next_offset = self._next_offsets[topic]
        silent_at_offset, silent_since_s = self._silence_by_topic.get(topic, (None, 0.0))
        if waiting_books and next_offset == silent_at_offset:
            if time.monotonic() - silent_since_s < LOST_AFTER_S:
                return

            # If a fresh reader finds more records, they are only delayed.
            is_delayed = any(True for _ in read_partition(self._kafka, topic, self._partition, next_offset))
            if not is_delayed:
                for book in waiting_books:
                    derive(book, next_offset)

        # A new record, no waiting book or an attempt to derive all restart the wait.
        self._silence_by_topic[topic] = next_offset, time.monotonic()

    def _restore_orders(self, book: PaperBook, offset: int) -> None:
        """Recompute a book's lost orders from its journal, or stop executing the book if that produces none.

        The account takes them as if they had been read at `offset` of the topic `orders`.
        """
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

    def _restore_settings_answers(self, book: PaperBook, offset: int) -> None:
        """Derive the desk's lost answers to settings changes from the journal, or give the book up if that fails.

        The account takes them as if they had been read at `offset` of the topic `books`.
        """
        for answer in (event for event in self._derive_events(book) if TOPIC_OF[type(event)] == BOOKS):
            book.add_settings_answer(offset, answer)
        if book.is_missing_settings_answer:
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
            self._write(PAPER_FILLS, [book.halting_event(unexpected[0], text, advice, self._clock())])

    def _derive_orders(self, book: PaperBook) -> Iterator[Order]:
        """Replay the journal records that an account has not processed, and yield what the desk sends to executors."""
        return (event for event in self._derive_events(book) if isinstance(event, Order))

    def _derive_events(self, book: PaperBook) -> Iterator[Event]:
        """Return the events that the journal leads to, from at or before the first entry not yet processed."""
        runner = BookRunner(book.name, self._preset_books.get(book.name))
        needed_offset = book.resume_offsets(self._current_offsets()).journal
        start_offsets = restore(self._kafka, self._partition, {book.name: runner}, needed_offset)
        return self._events_from(runner, start_offsets[book.name])

    def _events_from(self, runner: BookRunner, offset: int) -> Iterator[Event]:
        """Feed a book its journal from `offset` to the end, and yield its events."""
        for records in read_journal(self._kafka, runner.name, offset):
            yield from runner.feed(records)

    def _sent_at(self, message: Message) -> int:
        """Return when an order was written, in ns."""
        return message.timestamp()[1] * NS_PER_MS

    def _publish_due_answers(self) -> None:
        """Publish the fills and other answers whose time has come, except those of accounts that must be rebuilt."""
        now = self._clock()
        books = (book for book in self.books.values() if not book.has_diverged)

        # An account goes by the time of its last journal record, `book.now`, which may be ahead of this clock.
        due_answers = [answer for book in books for answer in book.release(max(now, book.now))]
        if due_answers:
            self._write(PAPER_FILLS, due_answers)
            self.fills += len(due_answers)
            metrics.executed(due_answers)

    def _reread_skipped_records(self) -> None:
        """Rewind the journal's reader to the first record that an account has skipped, once it can take more.

        An account queues records until the desk has processed them, and skips further ones while that queue is full.
        """
        books = [book for book in self.books.values() if book.needs_reread]
        if not books:
            return
        first_skipped_offset = min(cast("int", book.reread_from) for book in books)
        for book in books:
            book.reread_from = None
        self._next_offsets[JOURNAL] = first_skipped_offset
        self._reader.client.seek(TopicPartition(self._kafka.name(JOURNAL), self._partition, first_skipped_offset))

    def _save_snapshots(self) -> None:
        """Save every account's state. A failure is reported, and the previous state then remains in use."""
        # Saving is not transactional, so a fenced executor may still write a state after its successor's. That is safe
        # because each state has its own offsets: all that it has not processed or produced comes after them. So `fills`
        # is the offset that this executor has reached, not the topic's end. A successor's fills could lie before that
        # end, and would be produced twice after a restore.
        offsets = self._current_offsets()
        for book in self.books.values():
            if book.seq and not book.has_diverged:
                self._snapshots.save(book.saved(offsets), book.resume_offsets(offsets).journal)
        self._snapshots.poll()
        self._next_snapshot_s = time.monotonic() + self._snapshot_every_s

    def _current_offsets(self) -> Offsets:
        """Return the next offset to read in each input topic, and the offset after the last known fill."""
        return Offsets(**self._next_offsets, fills=self._fills_end)

    def _write(self, topic: str, events: Sequence[Event]) -> None:
        """Write events in one transaction, which fails if another executor has taken over."""
        full_name = self._kafka.name(topic)
        on_delivery = self._on_fill_delivered if topic == PAPER_FILLS else None
        began_s = time.monotonic()
        with transaction(self._producer) as producer:
            for event in events:
                produce(producer, full_name, event, self._partition, on_delivery=on_delivery)

        # The next snapshot counts these fills as produced, so it must be certain that the book gets them.
        if topic == PAPER_FILLS:
            self._commit_watch.on_commit(self._fills_end - 1, began_s)
            self._commit_watch.confirm()

    def _on_fill_delivered(self, error: object, message: Message) -> None:
        """Record the offset after a fill that Kafka has acknowledged. The producer calls this."""
        if error is None:
            self._fills_end = cast("int", message.offset()) + 1


def _event_in(topic: str, message: Message) -> Event | None:
    """Return the event in a record of any topic but the journal; None if it is unreadable or belongs elsewhere."""
    event = read_trusted(message, Event)
    if event is None:
        return None
    if TOPIC_OF[type(event)] != topic or not event.book or partition_of(event.book) != message.partition():
        report_skipped(message, "an event that belongs elsewhere")
        return None
    return event


def _resume_offset(topic: str, offset: int, bounds: Mapping[str, _Bounds]) -> int:
    """Return the offset to continue from in a topic that may have been truncated or recreated.

    Raises KafkaError if the journal has been truncated. If it ends earlier, the account is rebuilt instead.
    """
    start, end = bounds[topic]

    # Each report of progress replaces the earlier ones, so without a usable offset the recent ones are enough.
    is_usable = offset != 0 and start <= offset <= end  # 0 means that nothing was read yet
    if topic == PROGRESS and not is_usable:
        return max(start, end - RECENT_PROGRESS)

    if offset == 0:
        return start
    if is_usable or (topic == JOURNAL and offset > end):
        return offset

    if topic == JOURNAL:
        raise KafkaError(
            f"topic {JOURNAL} contains offsets {start:,} to {end:,}, but a saved state needs {offset:,}: it was "
            "truncated; restore it from the lake (`quorum ops lake restore`)"
        )
    log.error(
        "topic was recreated or truncated; reading it from its start",
        extra={"topic": topic, "offset": offset, "end": end},
    )
    return start
