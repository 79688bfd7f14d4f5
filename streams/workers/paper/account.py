"""A book's paper account: the simulated exchange, driven by the book's journal and the orders that followed from it.

Uses neither clock nor Kafka. A record is processed once all orders up to it have arrived, as counted by the desk, and
each order right after the record that caused it, as in `replay.engine`. Duplicates are ignored. So the answers depend
only on journal and orders, never on arrival order, and reprocessing repeats them.

An order reaches the venue no earlier than its record's Kafka timestamp: a desk that was down or behind trades at the
prices since then. But the cancel of an entry counts from an operator's command at the latest, so a book that was paused
during an outage opens nothing when it comes back. If a command or a fill overtakes a backlog of prices, the exchange
stays at the market's time: it goes through those prices first, and a kill's exits fill at one from after the kill.

A *row* is a market event. An *answer* is what the exchange sends back: a fill, another order event, or funding.

Unlike in a replay, a fill observed at the time of the row that shows it (a stop in a bar) is journaled after that
row, not before it. The fills that follow from either journal are exact.
"""

import zlib
from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from heapq import heappop, heappush
from itertools import pairwise
from operator import attrgetter, itemgetter
from typing import NamedTuple, cast

import msgspec
from msgspec.structs import astuple, replace

from quorum.agents.policy.executor_kind import shows_real_executor
from quorum.agents.state.snapshot import NEVER
from quorum.display.output import printable
from quorum.market.frame import EventFrame, index_of
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import Event, derived_event, derived_id
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import BookError, KafkaError
from quorum.schemas.events.control import BookChangeRequested, ClockTicked, Command
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import (
    CancelRequested,
    FundingPaid,
    OrderAnswer,
    OrderRequested,
    ReleaseRequested,
    ends_order,
)
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled
from quorum.schemas.events.operations import AccountSaved, JournalProcessed, StateSaved
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.progress import build_progress_report, role_key
from quorum.streams.workers.paper.market_time import MarketTime
from quorum.streams.workers.paper.rebuild import rebuild_exchange

Order = OrderRequested | CancelRequested | ReleaseRequested | CorporateActionApplied
Answer = OrderAnswer | FundingPaid
MAX_WAITING = 100_000
"""Maximum number of records kept while the desk is behind. Later ones are read again once it catches up."""
MAX_BUFFERED_MARKET_EVENTS = 1_000
"""Maximum number of market events buffered while the simulated exchange has no working orders.

Any other kind of journal record also flushes the buffer to the exchange.
"""
COMPRESSION = 1
PROGRESS_SOURCE = "executor"


class Offsets(msgspec.Struct, frozen=True):
    """The Kafka offsets from which a paper account continues reading, in its book's partition of each topic."""

    journal: int = 0
    orders: int = 0
    progress: int = 0
    books: int = 0
    fills: int = 0
    """Fills from this offset on may be generated again by reprocessing."""


class _WaitingFrame(NamedTuple):
    """A Kafka message of the journal that must be read again after a restore, until `last_seq` has been processed."""

    offset: int
    last_seq: int


class PaperState(msgspec.Struct, frozen=True):
    """A paper account's snapshot: the simulated exchange, the order events not yet published, and read offsets."""

    settings: str
    exchange: bytes
    orders: int
    """The number of orders and cancels that the exchange has processed."""
    desk_seq: int
    desk_orders: int
    held: list[bytes]
    """The encoded answers that wait for their time."""
    produced: list[str]
    """The ids of published answers that the exchange has yet to generate again."""
    offsets: Offsets
    ended: list[str] = []
    unbooked: dict[str, int] = {}
    """Checksums of the answers that the journal has not shown yet, by id."""
    knows_unbooked: bool = False
    """Whether those checksums are complete."""
    commanded_at: int = 0
    has_own_executor: bool = False
    market_time: MarketTime = msgspec.field(default_factory=MarketTime)
    is_winding_down: bool = False


class PaperBook:
    """One book at the simulated exchange."""

    _is_winding_down = False
    """Whether the book has stopped and was killed. Only then may the desk have passed a gap in the journal."""

    def __init__(self, name: str, book: Book | None = None, *, is_live: bool = False) -> None:
        """Start at the beginning of the journal, which must contain the settings unless `book` is given.

        The orders of a live book with accounts, or with the user's own executor, are only counted.
        """
        self.name = name
        self._is_live = is_live
        self._has_accounts = False
        self.has_own_executor = False
        """Whether the journal has shown that a program of the user's executes the book's orders."""
        self._exchange: SimulatedExchange | None = None
        self._settings_text = ""  # for the snapshot
        if book is not None:
            self._apply_settings(book)
        self.seq = 0
        """Sequence number of the last record that the exchange has processed."""
        self.orders = 0
        """Number of orders and cancels that the exchange has processed."""
        self.offsets = Offsets()
        """Where to continue reading after a restore. Earlier records do not concern this state."""
        self.reread_from: int | None = None
        """Offset of the first journal record that was skipped because too many records were waiting."""
        self._settings_answers: dict[int, tuple[int, Event]] = {}
        """The desk's answers to settings changes, by the sequence number of the change."""
        self.now = 0  # the journal's latest time, in ns
        self._commanded_at = 0
        """Time of an operator's command on which the desk has yet to decide; 0 if there is none."""
        self._market_time = MarketTime()
        self._desk_seq = 0
        """The last record that the desk has processed, according to its progress report."""
        self._desk_order_count = 0
        """How many orders and cancels the desk has sent up to that record."""
        self._waiting_records: list[Event] = []
        """Journal records that the exchange has not processed yet, in order."""
        self._waiting_frames = deque[_WaitingFrame]()  # the Kafka messages that they came in
        self._waiting_orders: dict[str, tuple[int, Order]] = {}
        """Orders that the exchange has not processed yet, by id, each after its Kafka offset."""
        self._pending_answers: list[tuple[int, int, Answer]] = []
        """A heap of unpublished answers, each after its time and a serial number."""
        self._answer_count = 0
        self._buffered_market_events: list[Event] = []
        """Market events up to `seq` that the exchange has not seen yet, because no order needs them."""
        self._market_events_fed_ahead = 0
        """How many market events `advance_exchange` has fed to the exchange that are yet to come in the journal."""
        self._published_ids: set[str] = set()
        """Answers that were published before a restart, and that the exchange has not generated again since."""
        self._orders_with_published_end: set[str] = set()
        """Orders whose last answer was already produced, and has not been generated again since."""
        self.unbooked: dict[str, int] = {}
        """Checksums of the exchange's answers that the journal has not shown yet, by id."""
        self._has_all_checksums = True
        """Whether `unbooked` is complete. An older version's snapshot lacks the answers that were on their way."""
        self.has_diverged = False
        """Whether the journal has shown an answer that the exchange did not give, so that the book differs from it."""

    def _apply_settings(self, book: Book) -> None:
        """Switch to these settings, keeping the exchange's state."""
        old_exchange = self._exchange
        self._exchange = SimulatedExchange(book)
        if old_exchange is not None:
            self._exchange.restore(old_exchange.snapshot())
        self._store_settings(book)

    def _store_settings(self, book: Book) -> None:
        """Keep what the account itself needs of a book's settings. The exchange is not touched."""
        self._settings_text = settings_of(book)
        self._has_accounts = bool(book.accounts)
        self._instrument_ids = tuple(instrument.id for instrument in book.instruments)

    @property
    def _is_traded_by_other_executor(self) -> bool:
        """Whether another executor trades this live book, so that the paper account only counts its orders."""
        return self._is_live and (self._has_accounts or self.has_own_executor)

    def _stop_simulating_if_own_executor(self, records: Iterable[Event]) -> None:
        """Stop answering for good if any of these records shows that another executor trades the book."""
        if self._is_live and not self.has_own_executor and any(map(shows_real_executor, records)):
            self.has_own_executor = True
            self.has_diverged = False
            self._pending_answers = []
            self.unbooked = {}

    @property
    def exchange(self) -> SimulatedExchange:
        """The book's venue. Raises KafkaError if the journal does not begin with the book's settings."""
        if self._exchange is None:
            raise KafkaError(f"book {self.name}: the journal does not begin with the book's settings")
        return self._exchange

    # Inputs

    def add_records(self, offset: int, records: Sequence[Event]) -> None:
        """Queue the book's records of the journal's frame at Kafka's `offset`.

        If a record shows that the user's own executor trades the book, the simulation stops for good.
        """
        if self.reread_from is not None:  # all that follows a skipped record will be read again
            return
        new_records = self._without_duplicates(records)

        # While the desk is behind, memory is bounded by leaving further records in Kafka.
        room = MAX_WAITING - len(self._waiting_records)
        if len(new_records) > room:
            self.reread_from = offset
            del new_records[room:]

        if new_records:
            self._waiting_records += new_records
            self._waiting_frames.append(_WaitingFrame(offset, new_records[-1].seq))
            self._stop_simulating_if_own_executor(record for record in new_records if type(record) not in MARKET_EVENTS)

    def _without_duplicates(self, records: Sequence[Event]) -> list[Event]:
        """Return the records that follow those which are processed or waiting."""
        last_seq = self._waiting_records[-1].seq if self._waiting_records else self.seq
        new_records = []
        for record in records:
            if record.seq > last_seq:
                new_records.append(record)
                last_seq = record.seq
        return new_records

    def add_order(self, offset: int, order: Order, sent_at: int) -> None:
        """Add an order or a cancel from the record at `offset`, written at `sent_at`. Duplicates are ignored."""
        if order.seq > self.seq and order.id not in self._waiting_orders:
            # A desk that was behind must not trade at prices from before it really sent the order.
            if sent_at > order.observed_at:
                order = replace(order, observed_at=sent_at)
            self._waiting_orders[order.id] = offset, order

    def add_settings_answer(self, offset: int, answer: Event) -> None:
        """Add the desk's answer to a settings change from the record at `offset`."""
        if answer.seq > self.seq:
            self._settings_answers[answer.seq] = offset, answer

    def update_progress(self, progress: JournalProcessed | BookRunner) -> None:
        """Note the last journal record that the desk has processed, and its order count. Older reports are ignored."""
        if progress.seq > self._desk_seq:
            self._desk_seq = progress.seq
            self._desk_order_count = progress.orders
            if isinstance(progress, BookRunner):
                self._is_winding_down = progress.running.is_winding_down
            else:
                self._is_winding_down = progress.failure is not None

    def advance_exchange(self, now: int, row: Event | None) -> None:
        """Advance the simulated exchange ahead of the journal: to `now`, or through the market event `row` if given.

        As in a replay, the exchange then sees `row` before the desk does, and skips it when it arrives in the journal.
        So the caller must journal nothing else before that event.
        """
        self._feed_buffered_market_events()
        if row is None:
            self._run_exchange_until(now)
        else:
            self._buffered_market_events.append(row)
            self._feed_buffered_market_events()
            self._market_events_fed_ahead += 1
        self.now = max(self.now, now)

    @property
    def needs_reread(self) -> bool:
        """Return whether the journal must be read again: records were skipped on a full queue, which is now empty."""
        return self.reread_from is not None and not self._waiting_records

    # Processing

    def advance(self) -> None:
        """Run the simulated exchange over the journal records that the desk has processed, with their orders.

        Nothing happens until all those orders have arrived. Raises KafkaError if there are more than the desk reported,
        or if the desk has had records that are missing here.
        """
        if self.has_unexpected_orders:
            raise KafkaError(
                f"book {self.name}: {self._arrived_order_count} orders up to record {self._desk_seq}, "
                f"but the desk reported {self._desk_order_count}; check that desk and executor use the same journal"
            )

        has_records_to_process = self._waiting_records and self._desk_seq > self.seq
        if has_records_to_process and self._arrived_order_count == self._desk_order_count:
            self._process_records([order for _, order in self._waiting_orders.values() if order.seq <= self._desk_seq])

            # Market events can wait while no order could fill, because showing them in bulk is cheaper.
            if self._buffered_market_events and (
                self.exchange.working or len(self._buffered_market_events) > MAX_BUFFERED_MARKET_EVENTS
            ):
                self._feed_buffered_market_events()

    @property
    def is_missing_orders(self) -> bool:
        """Return whether the desk has reported orders that have not arrived."""
        return self._arrived_order_count < self._desk_order_count

    @property
    def is_missing_settings_answer(self) -> bool:
        """Return whether the next record is a settings change that the desk has answered, and the answer is missing."""
        if not self._waiting_records:
            return False
        record = self._waiting_records[0]
        return record.seq <= self._desk_seq and self._awaits_settings_answer(record)

    def _awaits_settings_answer(self, record: Event) -> bool:
        """Return whether a record is a settings change, and it is not known yet whether the desk has accepted it."""
        return type(record) is BookChangeRequested and record.seq not in self._settings_answers

    @property
    def has_unexpected_orders(self) -> bool:
        """Return whether more orders have arrived than the desk has reported."""
        return self._desk_seq > self.seq and self._arrived_order_count > self._desk_order_count

    @property
    def _arrived_order_count(self) -> int:
        """How many of the orders up to the desk's last reported record have arrived, processed or not."""
        if not self._waiting_orders:
            return self.orders
        return self.orders + sum(order.seq <= self._desk_seq for _, order in self._waiting_orders.values())

    def drop_unexpected_orders(self, decided_ids: Iterable[str]) -> list[str]:
        """Drop the waiting orders that the desk did not decide, and return their ids."""
        expected_ids = set(decided_ids)
        arrived_ids = [id for id, (_, order) in self._waiting_orders.items() if order.seq <= self._desk_seq]
        unexpected_ids = [id for id in arrived_ids if id not in expected_ids]
        for id in unexpected_ids:
            del self._waiting_orders[id]
        return unexpected_ids

    def missing_orders(self, desk_orders: Iterable[Order]) -> list[Order]:
        """Return the desk's orders that should have arrived and have not."""
        return [
            order
            for order in desk_orders
            if self.seq < order.seq <= self._desk_seq and order.id not in self._waiting_orders
        ]

    def _process_records(self, orders: Iterable[Order]) -> None:
        """Run the exchange over the waiting records that the desk has processed, each followed by its `orders`."""
        orders_by_seq: dict[int, list[Order]] = {}
        for order in orders:
            orders_by_seq.setdefault(order.seq, []).append(order)

        records = self._waiting_records[: self._count_waiting_up_to(self._desk_seq)]
        if not self._is_winding_down:
            self._raise_at_gap(records or self._waiting_records[:1])
        for run in _runs_of(records, orders_by_seq):
            if self._awaits_settings_answer(run[0]):
                break
            self._process_run(run, orders_by_seq.get(run[-1].seq, ()))
        self._forget_processed_records(self._count_waiting_up_to(self.seq))

    def _count_waiting_up_to(self, seq: int) -> int:
        return bisect_right(self._waiting_records, seq, key=attrgetter("seq"))

    def _raise_at_gap(self, records: Sequence[Event]) -> None:
        """Raise KafkaError unless these waiting records continue the processed ones without a gap."""
        if records[-1].seq != self.seq + len(records):
            raise KafkaError(
                f"book {self.name}: entries are missing between {self.seq} and {records[-1].seq}; "
                "run `quorum ops lake restore`"
            )

    def _process_run(self, run: Sequence[Event], orders: Sequence[Order]) -> None:
        """Process consecutive market events, or a single other record, and then the `orders` that the last caused."""
        record = run[-1]
        if type(record) in MARKET_EVENTS:
            # The exchange may have had the first of them already, from `advance_exchange`.
            rows = run[self._market_events_fed_ahead :]
            were_overtaken = self._market_time.is_ahead_of_prices(self.now)
            self._buffered_market_events += self._market_time.redate(rows) if were_overtaken else rows
            self._market_events_fed_ahead = max(self._market_events_fed_ahead - len(run), 0)
        elif type(record) is BookChangeRequested:
            self._feed_buffered_market_events()  # they still fall under the old settings
            self._apply_settings_answer(record.seq)
        else:
            self._apply_record(record)
        self.seq = record.seq
        self.now = record.observed_at

        # An order must meet the prices that the desk saw when it decided.
        if orders:
            self._feed_buffered_market_events()
            self._execute(orders)

        # A book that was paused while its desk was down must open nothing as the desk catches up.
        self._backdate_entry_cancels_to_command(record)

    def _forget_processed_records(self, count: int) -> None:
        """Drop the first `count` waiting records, and the frames that have no waiting record left."""
        del self._waiting_records[:count]
        while self._waiting_frames and self._waiting_frames[0].last_seq <= self.seq:
            self._waiting_frames.popleft()

    def _backdate_entry_cancels_to_command(self, record: Event) -> None:
        """Date the cancels of entry orders back to an operator's command, until the desk has acted on that command.

        So a book that was paused while its desk was down opens nothing when the desk catches up.
        """
        if isinstance(record, Command):
            self._commanded_at = record.observed_at
        if self._commanded_at and self._exchange:
            self._exchange.hasten_cancels(self._commanded_at)
        if type(record) is ClockTicked:  # the desk acts on commands at the next clock event
            self._commanded_at = 0

    def _apply_record(self, record: Event) -> None:
        """Run the exchange up to a record that is not market data. Then charge funding, or check a fill.

        Fills and other order events in the journal are compared with those that the exchange gave.
        """
        self._feed_buffered_market_events()
        if not self._market_time.is_ahead_of_prices(record.observed_at):
            self._run_exchange_until(record.observed_at)
        self._market_time.follow(record)

        if type(record) is FundingSettled:
            self._queue_answers(self.exchange.on_funding(record))
        elif isinstance(record, Answer) and not self._is_traded_by_other_executor:
            self._check_booked_answer(record)

    def _check_booked_answer(self, answer: Answer) -> None:
        """Set `has_diverged` if the journal has a fill or another answer that this exchange did not give.

        The book's positions may then differ from the exchange's. `unbooked` has the checksum of each answer that the
        exchange gave, until the journal shows it.
        """
        # An older version saved no checksums, so after an upgrade, checking begins at the first answer that has one.
        if answer.id in self.unbooked:
            self._has_all_checksums = True
        if not self._has_all_checksums:
            return

        expected_checksum = self.unbooked.pop(answer.id, None)
        if expected_checksum != _checksum(answer):
            self.has_diverged = True

    def _apply_settings_answer(self, seq: int) -> None:
        """Switch to the settings that journal record `seq` asks for, unless the desk has refused them."""
        _, answer = self._settings_answers.pop(seq)
        if isinstance(answer, BookChanged):
            self._apply_settings(book_of(answer.settings))

    def _execute(self, orders: Iterable[Order]) -> None:
        """Send waiting orders to the simulated exchange. Those of a book with a real executor are only counted."""
        for order in orders:
            if not self._is_traded_by_other_executor:
                # A `ReleaseRequested` is left out, because only a real book writes a position off.
                if isinstance(order, CorporateActionApplied):
                    self._queue_answers(self.exchange.on_action(order))
                elif isinstance(order, OrderRequested):
                    self._queue_answers(self.exchange.submit(order))
                elif not isinstance(order, ReleaseRequested):
                    self._queue_answers(self.exchange.cancel(order))
            del self._waiting_orders[order.id]
            self.orders += 1

    def _feed_buffered_market_events(self) -> None:
        """Show the exchange the market events that it has not seen, and emit the answers that fall due in between."""
        if not self._buffered_market_events:
            return
        exchange = self.exchange

        # Prices of an instrument that new settings have removed may still be in the journal.
        index = index_of(self._instrument_ids)
        rows = [event for event in self._buffered_market_events if event.key in index]
        self._buffered_market_events = []
        if not rows:
            return

        frame = EventFrame(rows, self._instrument_ids)
        times = frame.observed_at
        start = 0
        row_count = len(rows)
        while start < row_count:
            self._run_exchange_until(int(times[start]))

            # Go no further than the exchange's next timer, such as the arrival or the expiry of an order.
            end = row_count if exchange.due > times[-1] else int(times.searchsorted(exchange.due, "left"))

            # Rows that can affect no order only update the exchange's prices, in bulk. The next is matched by itself.
            matching_row = exchange.next_touch(frame, start, end)
            if matching_row > start:
                exchange.absorb(frame, start, matching_row)
            start = matching_row
            if matching_row < end:
                self._queue_answers(exchange.on_row(frame, matching_row))
                start += 1

    def _run_exchange_until(self, now: int) -> None:
        """Fire the exchange's timers up to `now`, and queue the answers."""
        while self.exchange.due <= now:
            self._queue_answers(self.exchange.on_time(self.exchange.due))

    def _queue_answers(self, answers: Iterable[Event]) -> None:
        """Queue the exchange's fills and other answers for release at their time, unless published before a restart.

        Each one's checksum is kept in `unbooked`, for comparison when the answer comes back in the journal.
        If another executor trades the book, all answers are dropped.
        """
        for answer in cast("Iterable[Answer]", answers):
            if self._is_traded_by_other_executor:  # drop even simulated interest, which a real account does not earn
                continue
            self.unbooked[answer.id] = _checksum(answer)

            # After a restart, the exchange repeats answers that were published before. Each is expected once.
            if self._check_off_and_is_unpublished(answer):
                self._answer_count += 1
                heappush(self._pending_answers, (answer.observed_at, self._answer_count, answer))

    def _check_off_and_is_unpublished(self, answer: Answer) -> bool:
        """Return whether a fill or another answer of the exchange still has to be published.

        After a restart, the exchange generates answers again that were published before. Each comes only once more,
        so this removes it from those that are still expected.
        """
        if answer.id in self._published_ids:
            self._published_ids.remove(answer.id)
            if isinstance(answer, OrderAnswer) and ends_order(answer):
                self._orders_with_published_end.discard(answer.order)
            return False

        # An order whose end was published gets no new answers, although it may trade differently the second time: if
        # Kafka has lost it, it is derived from the journal again, without its original delay.
        return isinstance(answer, FundingPaid) or answer.order not in self._orders_with_published_end

    # Outputs

    @property
    def due(self) -> int:
        """The time in ns at which the next fill or other order event is to be released; NEVER if none is pending."""
        return self._pending_answers[0][0] if self._pending_answers else NEVER

    @property
    def slack_ns(self) -> int:
        """How long new records may go unread without delaying a fill.

        With nothing open, only a new order leads to a fill, which the book learns of two latencies after it has sent
        that order at the earliest. One of them is left for the order's way through Kafka.
        """
        if self._is_traded_by_other_executor:
            return NEVER
        exchange = self._exchange
        if exchange is None or exchange.working or self._waiting_orders or self.is_missing_orders:
            return 0
        return 0 if self._pending_answers else exchange.latency_ns

    def processed(self, cause: str) -> JournalProcessed:
        """Return the paper account's progress report.

        It is the same event as a desk's, but two fields differ in meaning. `orders` counts the exchange's answers so
        far. `requests` counts what needs market data, such as open orders and margined positions.
        """
        return build_progress_report(
            derived_id(f"{self.name}/{cause}", "executor", self.seq),
            self.name,
            self.seq,
            self.now,
            role=PROGRESS_SOURCE,
            cause=cause,
            due=self.exchange.due,
            orders=self._answer_count,
            requests=self.exchange.working,
        )

    def halting_event(self, cause: str, text: str, advice: str, now: int) -> DifferenceFound:
        """Return a `DifferenceFound` event, which halts the book.

        An alert is not used, because the topic `alerts` is shared with books that trade real money.
        """
        fields = {"about": "order", "text": printable(text)[:MAX_NOTE_CHARS], "advice": advice}
        return derived_event(
            DifferenceFound, cause, f"{self.name}/{PROGRESS_SOURCE}", 0, book=self.name, at=now, **fields
        )

    def halt_after_failure(self, error: Exception, now: int) -> DifferenceFound:
        """Return the event that halts a book whose paper account has failed and executes nothing until a restart."""
        text = f"paper orders are no longer executed: {error}"
        return self.halting_event(f"{self.seq}/stopped", text, "Restart the executor.", now)

    def release(self, now: int) -> list[Answer]:
        """Remove and return the pending fills and other order events that are due by `now`, in ns, in order of time."""
        due_answers: list[Answer] = []
        while self.due <= now:
            _, _, answer = heappop(self._pending_answers)
            due_answers.append(answer)
        return due_answers

    def mark_produced(self, produced: Sequence[Answer]) -> None:
        """Register the fills and other order events published since the snapshot, so that they are not repeated."""
        self._stop_simulating_if_own_executor(produced)
        self._published_ids.update(answer.id for answer in produced)
        self._orders_with_published_end.update(
            answer.order for answer in produced if isinstance(answer, OrderAnswer) and ends_order(answer)
        )

        # Some of them were still pending in the snapshot, and are checked off and dropped here.
        # A sorted list is a valid heap.
        self._pending_answers = [
            (due_at, number, answer)
            for due_at, number, answer in sorted(self._pending_answers, key=itemgetter(0, 1))
            if self._check_off_and_is_unpublished(answer)
        ]

    # Snapshots

    def resume_offsets(self, next_offsets: Offsets) -> Offsets:
        """Return the offsets from which to read after restoring the current state.

        These are `next_offsets`, up to which the topics were read, moved back to any records still waiting to be
        processed.
        """
        # The shared reader may be further back than this account, because another book needed older records.
        next_offsets = Offsets(*map(max, astuple(next_offsets), astuple(self.offsets)))

        if self._waiting_frames:
            journal_offset = self._waiting_frames[0].offset
        elif self.reread_from is not None:
            journal_offset = self.reread_from
        else:
            journal_offset = next_offsets.journal

        return Offsets(
            journal=journal_offset,
            orders=min((offset for offset, _ in self._waiting_orders.values()), default=next_offsets.orders),
            progress=next_offsets.progress,
            books=min((offset for offset, _ in self._settings_answers.values()), default=next_offsets.books),
            fills=next_offsets.fills,
        )

    def saved(self, next_offsets: Offsets) -> AccountSaved:
        """Return the state as an event. `next_offsets` is how far the topics were read; waiting records are reread."""
        self._feed_buffered_market_events()
        state = PaperState(
            settings=self._settings_text,
            exchange=self.exchange.snapshot(),
            orders=self.orders,
            desk_seq=self._desk_seq,
            desk_orders=self._desk_order_count,
            held=[encode(answer) for _, _, answer in sorted(self._pending_answers, key=itemgetter(0, 1))],
            produced=sorted(self._published_ids),
            ended=sorted(self._orders_with_published_end),
            commanded_at=self._commanded_at,
            has_own_executor=self.has_own_executor,
            market_time=self._market_time,
            is_winding_down=self._is_winding_down,
            unbooked=dict(sorted(self.unbooked.items())),
            knows_unbooked=self._has_all_checksums,
            offsets=self.resume_offsets(next_offsets),
        )

        data = zlib.compress(msgspec.msgpack.encode(state), COMPRESSION)
        fields = {"key": paper_executor_key(self.name), "seq": self.seq}
        fields |= {"state": data, "state_sha256": sha256(data).hexdigest()}
        return derived_event(AccountSaved, self.name, "executor-state", self.seq, book=self.name, at=self.now, **fields)

    def restore(self, saved: StateSaved) -> bool:
        """Restore a state. Return False, with nothing changed, if it is damaged or this version cannot read it."""
        if saved.book != self.name or sha256(saved.state).hexdigest() != saved.state_sha256:
            return False
        try:
            state = msgspec.msgpack.decode(zlib.decompress(saved.state), type=PaperState)
            book = book_of(state.settings)
            exchange = SimulatedExchange(book)
            exchange.restore(state.exchange)
        except msgspec.MsgspecError, BookError, ValueError, zlib.error:
            return False

        self._exchange = exchange
        self._store_settings(book)
        self.seq = saved.seq
        self.now = saved.observed_at
        self.orders = state.orders
        self._desk_seq = state.desk_seq
        self._desk_order_count = state.desk_orders

        # These fills and other answers of the exchange were waiting for their time to be published.
        encoded_answers = state.held
        pending_answers = cast("Iterable[Answer]", map(decode_trusted, encoded_answers))
        self._pending_answers = [(answer.observed_at, number, answer) for number, answer in enumerate(pending_answers)]
        self._answer_count = len(encoded_answers)

        # `unbooked` has, by id, a checksum of each answer that has not come back in the journal yet. An older version
        # saved none, so `knows_unbooked` says whether they are complete.
        self.unbooked = state.unbooked or {answer.id: _checksum(answer) for _, _, answer in self._pending_answers}
        self._has_all_checksums = state.knows_unbooked
        self._published_ids = set(state.produced)
        self._orders_with_published_end = set(state.ended)
        self.offsets = state.offsets
        self._commanded_at = state.commanded_at
        self.has_own_executor = state.has_own_executor
        self._market_time = state.market_time
        self._is_winding_down = state.is_winding_down
        return True

    def rebuild(self, runner: BookRunner, open_orders: Mapping[str, OrderRequested], now: int) -> None:
        """Rebuild the paper account from the desk's cash and positions. The desk must have booked all fills so far.

        `open_orders` are by id. Raises KafkaError if the book has stopped.
        """
        desk = runner.running.desk
        if desk is None or runner.failure is not None:
            raise KafkaError(f"book {self.name}: its account cannot be rebuilt while the book is stopped")

        self._apply_settings(desk.book)
        self.seq = runner.seq
        self.now = runner.now
        order_count = runner.orders
        self.orders = order_count
        self._desk_seq = runner.seq
        self._desk_order_count = order_count

        # If the desk has seen that the user's program or a real account executes its orders, nothing is simulated.
        self.has_own_executor |= desk.has_seen_real_executor

        if not self._is_traded_by_other_executor:
            snapshot, canceled = rebuild_exchange(desk, open_orders, now)
            self.exchange.restore(snapshot)
            self._queue_answers(canceled)


def _runs_of(records: Sequence[Event], seqs_with_orders: Iterable[int]) -> list[Sequence[Event]]:
    """Split consecutive journal records into runs of market events, and single records of other types.

    A run also ends with each market event that has caused an order.
    """
    other_records = [index for index, record in enumerate(records) if type(record) not in MARKET_EVENTS]
    borders = {0, len(records), *other_records}
    borders.update(index + 1 for index in other_records)
    borders.update(bisect_right(records, seq, key=attrgetter("seq")) for seq in seqs_with_orders)
    return [records[start:end] for start, end in pairwise(sorted(borders))]


def _checksum(answer: Answer) -> int:
    """Return a checksum of what an answer does to an account. Its times are left out: the sequencer may change them."""
    values = (getattr(answer, name, "") for name in ("order", "quantity", "price", "fee", "amount"))
    return zlib.crc32(msgspec.json.encode([type(answer).__name__, *values]))


def paper_executor_key(book: str) -> str:
    """Return the key of the paper executor's snapshots and progress reports for a book."""
    return role_key(book, PROGRESS_SOURCE)
