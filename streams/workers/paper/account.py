"""A book's paper account: the simulated exchange, driven by the book's journal and the orders that followed from it.

Uses neither clock nor Kafka. An entry is processed once all orders up to it have arrived, as counted by the desk, and
each order right after the entry that caused it, as in `replay.engine`. Duplicates are ignored. So the answers depend
only on journal and orders, never on arrival order, and reprocessing repeats them.

An order reaches the venue no earlier than its record's Kafka timestamp: a desk that was down or behind trades at the
prices since then. But the cancel of an entry counts from an operator's command at the latest, so a book that was paused
during an outage opens nothing when it comes back.

Unlike in a replay, a fill observed at the time of the row that shows it (a stop in a bar) is journaled after that
row, not before it. The fills that follow from either journal are exact.
"""

import zlib
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from heapq import heappop, heappush
from itertools import chain
from operator import attrgetter, itemgetter
from typing import cast

import msgspec
from msgspec.structs import astuple, replace

from quorum.agents.policy.executor_kind import shows_own_executor
from quorum.agents.state.snapshot import NEVER
from quorum.display.output import printable
from quorum.market.frame import Frame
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
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled, QuoteTicked, TradeTicked
from quorum.schemas.events.operations import AccountSaved, JournalProcessed, StateSaved
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.progress import part_key, processed
from quorum.streams.workers.paper.rebuild import exchange_of

Order = OrderRequested | CancelRequested | ReleaseRequested | CorporateActionApplied
Answer = OrderAnswer | FundingPaid
MAX_WAITING = 100_000
"""Maximum number of entries kept while the desk is behind. Later ones are read again once it catches up."""
MAX_UNSEEN_ROWS = 1_000
"""Maximum number of market events buffered while the simulated exchange has no working orders.

Any other kind of journal record also flushes the buffer to the exchange.
"""
COMPRESSION = 1
PART = "executor"


class Offsets(msgspec.Struct, frozen=True):
    """The Kafka offsets from which a paper account continues reading, in its book's partition of each topic."""

    journal: int = 0
    orders: int = 0
    progress: int = 0
    books: int = 0
    fills: int = 0
    """Fills from this offset on may be generated again by reprocessing."""


class PaperState(msgspec.Struct, frozen=True):
    """A paper account's snapshot: the simulated exchange, the order events not yet published, and read offsets."""

    settings: str
    exchange: bytes
    orders: int
    desk_seq: int
    desk_orders: int
    held: list[bytes]
    produced: list[str]
    offsets: Offsets
    ended: list[str] = []
    unbooked: dict[str, int] = {}
    knows_unbooked: bool = False
    commanded_at: int = 0
    has_own_executor: bool = False


class PaperBook:
    """One book at the simulated exchange."""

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
        self._settings = ""
        if book is not None:
            self._apply_settings(book)
        self.seq = 0
        """Sequence number of the last entry that the exchange has processed."""
        self.orders = 0
        """Number of orders and cancels that the exchange has processed."""
        self.offsets = Offsets()
        """Where to continue reading after a restore. Earlier records do not concern this state."""
        self.reread_from: int | None = None
        """Offset of the first journal record that was skipped because too many entries were waiting."""
        self._decisions: dict[int, tuple[int, Event]] = {}
        """The desk's answers to settings changes, by the sequence number of the change."""
        self.now = 0
        """Latest journal time seen, in ns."""
        self._commanded_at = 0
        """Time of an operator's command on which the desk has yet to decide; 0 if there is none."""
        self._desk_seq = self._desk_orders = 0
        self._entries = deque[tuple[int, Event]]()
        self._orders: dict[str, tuple[int, Order]] = {}
        self._pending_answers: list[tuple[int, int, Answer]] = []
        self._answer_count = 0
        self._rows: list[Event] = []
        """Market events up to `seq` that the exchange has not seen yet, because no order needs them."""
        self._rows_ahead = 0
        self._produced: set[str] = set()
        self._ended: set[str] = set()
        """Orders whose last answer was already produced, and has not been generated again since."""
        self.unbooked: dict[str, int] = {}
        """Checksums of the exchange's answers that the journal has not shown yet, by id."""
        self._knows_unbooked = True
        """An older version's state lacks the answers that were on their way. They precede the first known one."""
        self.has_diverged = False
        """Whether the journal has shown an answer that the exchange did not give, so that the book differs from it."""

    def _apply_settings(self, book: Book) -> None:
        """Switch to these settings, keeping the exchange's state."""
        before = self._exchange
        self._exchange = SimulatedExchange(book)
        if before is not None:
            self._exchange.restore(before.snapshot())
        self._settings = settings_of(book)
        self._has_accounts = bool(book.accounts)
        self._instruments = tuple(instrument.id for instrument in book.instruments)

    @property
    def _is_real(self) -> bool:
        return self._is_live and (self._has_accounts or self.has_own_executor)

    def _note_executor(self, record: Event) -> None:
        """Stop answering for good if a record shows that another executor trades the book."""
        if self._is_live and not self.has_own_executor and shows_own_executor(record):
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

    def add_entry(self, offset: int, entry: Event) -> None:
        """Add a journal record from the record at `offset`. Raises KafkaError if entries are missing."""
        newest = self._entries[-1][1].seq if self._entries else self.seq
        if entry.seq <= newest or self.reread_from is not None:
            return
        if entry.seq > newest + 1:
            raise KafkaError(
                f"book {self.name}: entries are missing between {newest} and {entry.seq}; run `quorum ops lake restore`"
            )
        if len(self._entries) >= MAX_WAITING:
            self.reread_from = offset
            return
        self._entries.append((offset, entry))
        self._note_executor(entry)

    def add_order(self, offset: int, order: Order, sent_at: int) -> None:
        """Add an order or a cancel from the record at `offset`, written at `sent_at`. Duplicates are ignored."""
        if order.seq > self.seq and order.id not in self._orders:
            late = replace(order, observed_at=sent_at) if sent_at > order.observed_at else order
            self._orders[order.id] = offset, late

    def add_decision(self, offset: int, answer: Event) -> None:
        """Add the desk's answer to a settings change from the record at `offset`."""
        if answer.seq > self.seq:
            self._decisions[answer.seq] = offset, answer

    def update_progress(self, processed: JournalProcessed | BookRunner) -> None:
        """Note the last journal record that the desk has processed, and its order count. Older reports are ignored."""
        if processed.seq > self._desk_seq:
            self._desk_seq = processed.seq
            self._desk_orders = processed.orders

    def advance_exchange(self, now: int, row: Event | None) -> None:
        """Advance the simulated exchange to `now`, in ns. If `row` is given, process that market event instead.

        The exchange then sees `row` before the desk does, as in a replay. The caller must journal nothing else before
        that event.
        """
        self._process_rows()
        if row is None:
            self._emit_due(now)
        else:
            self._rows.append(row)
            self._process_rows()
            self._rows_ahead += 1
        self.now = max(self.now, now)

    @property
    def needs_reread(self) -> bool:
        """Return whether the journal must be read again: entries were skipped on a full queue, which is now empty."""
        return self.reread_from is not None and not self._entries

    # Processing

    def advance(self) -> None:
        """Run the simulated exchange over the journal records that the desk has processed, with their orders.

        Nothing happens until all those orders have arrived. Raises KafkaError if there are more than the desk reported.
        """
        if self.has_unexpected_orders:
            raise KafkaError(
                f"book {self.name}: {self._arrived} orders up to record {self._desk_seq}, but the desk reported "
                f"{self._desk_orders}; check that desk and executor use the same journal"
            )
        if self._entries and self._desk_seq > self.seq and self._arrived == self._desk_orders:
            self._process([order for _, order in self._orders.values() if order.seq <= self._desk_seq])
            if self._rows and (self.exchange.working or len(self._rows) > MAX_UNSEEN_ROWS):
                self._process_rows()

    @property
    def is_missing_orders(self) -> bool:
        """Return whether the desk has reported orders that have not arrived."""
        return self._arrived < self._desk_orders

    @property
    def is_missing_decision(self) -> bool:
        """Return whether the next entry is a settings change whose answer the desk has sent, but is not here."""
        entry = self._entries[0][1] if self._entries else None
        return type(entry) is BookChangeRequested and entry.seq <= self._desk_seq and entry.seq not in self._decisions

    @property
    def has_unexpected_orders(self) -> bool:
        """Return whether more orders have arrived than the desk has reported."""
        return self._desk_seq > self.seq and self._arrived > self._desk_orders

    @property
    def _arrived(self) -> int:
        if not self._orders:
            return self.orders
        return self.orders + sum(order.seq <= self._desk_seq for _, order in self._orders.values())

    def drop_unexpected_orders(self, decided: Iterable[str]) -> list[str]:
        """Drop the waiting orders that the desk did not decide, and return their ids."""
        expected = set(decided)
        due = [name for name, (_, order) in self._orders.items() if order.seq <= self._desk_seq]
        unexpected = [name for name in due if name not in expected]
        for name in unexpected:
            del self._orders[name]
        return unexpected

    def missing_orders(self, orders: Iterable[Order]) -> list[Order]:
        """Return the desk's orders that should have arrived and have not."""
        return [each for each in orders if self.seq < each.seq <= self._desk_seq and each.id not in self._orders]

    def _process(self, due: Iterable[Order]) -> None:
        orders: dict[int, list[Order]] = {}
        for order in due:
            orders.setdefault(order.seq, []).append(order)
        while self._entries and self._entries[0][1].seq <= self._desk_seq:
            entry = self._entries[0][1]
            if type(entry) is BookChangeRequested and entry.seq not in self._decisions:
                break  # the desk's answer is still on its way
            self._entries.popleft()
            if type(entry) is BookChangeRequested:
                self._process_rows()
                self._follow_decision(entry.seq)
            elif type(entry) in MARKET_EVENTS and self._rows_ahead:
                self._rows_ahead -= 1
            elif type(entry) in MARKET_EVENTS:
                self._rows.append(entry)
            else:
                self._follow_entry(entry)
            self.seq = entry.seq
            self.now = entry.observed_at
            if entry.seq in orders:
                self._process_rows()
                self._execute(orders.pop(entry.seq))
            self._follow_commands(entry)

    def _follow_commands(self, entry: Event) -> None:
        """Let the cancels of entries count from a command, up to the clock entry at which the desk acts on it."""
        if isinstance(entry, Command):
            self._commanded_at = entry.observed_at
        if self._commanded_at and self._exchange:
            self._exchange.hasten_cancels(self._commanded_at)
        if type(entry) is ClockTicked:
            self._commanded_at = 0

    def _follow_entry(self, entry: Event) -> None:
        self._process_rows()
        self._emit_due(entry.observed_at)
        if type(entry) is FundingSettled:
            self._queue_answers(self.exchange.on_funding(entry))
        elif isinstance(entry, Answer) and not self._is_real:
            self._knows_unbooked |= entry.id in self.unbooked
            self.has_diverged |= self._knows_unbooked and self.unbooked.pop(entry.id, None) != _checksum(entry)

    def _follow_decision(self, seq: int) -> None:
        _, answer = self._decisions.pop(seq)
        if isinstance(answer, BookChanged):
            self._apply_settings(book_of(answer.settings))

    def _execute(self, orders: Iterable[Order]) -> None:
        for order in orders:
            if isinstance(order, CorporateActionApplied) and not self._is_real:
                self._queue_answers(self.exchange.on_action(order))
            elif not (self._is_real or isinstance(order, ReleaseRequested)):  # only a real book writes off
                submit = isinstance(order, OrderRequested)
                self._queue_answers(self.exchange.submit(order) if submit else self.exchange.cancel(order))  # type: ignore[arg-type]
            del self._orders[order.id]
            self.orders += 1

    def _process_rows(self) -> None:
        """Show the exchange the market events that it has not seen, and emit the answers that fall due in between."""
        rows = self._relevant_rows(self._rows) if self._rows else []
        self._rows = []
        if not rows:
            return
        exchange = self.exchange
        frame = Frame.of_events(rows, self._instruments)
        times = frame.observed_at
        lo = 0
        n = len(rows)
        while lo < n:
            self._emit_due(int(times[lo]))
            end = n if exchange.due > times[-1] else int(times.searchsorted(exchange.due, "left"))
            stop = exchange.next_touch(frame, lo, end)
            if stop > lo:
                exchange.absorb(frame, lo, stop)
            if stop < end:
                self._queue_answers(exchange.on_row(frame, stop))
                stop += 1
            lo = stop

    def _relevant_rows(self, rows: Sequence[Event]) -> list[Event]:
        """Drop rows that no order needs: for an instrument without orders, the exchange keeps only the last price.

        It also keeps which kind of row fills orders. A quote resets both, and of consecutive trades the first and the
        last decide. No order arrives while these rows are processed.
        """
        with_orders = self.exchange.asked
        instruments = self._instruments
        relevant = [row for row in rows if row.key in with_orders]
        quotes: dict[str, Event] = {}
        since_quote: dict[str, list[Event]] = {}
        for row in (row for row in rows if row.key not in with_orders and row.key in instruments):
            kept = since_quote.setdefault(row.key, [])
            if type(row) is QuoteTicked:
                quotes[row.key] = row
                kept.clear()
            elif len(kept) > 1 and type(row) is type(kept[-1]) is type(kept[-2]) is TradeTicked:
                kept[-1] = row
            else:
                kept.append(row)
        return (
            sorted(chain(relevant, quotes.values(), *since_quote.values()), key=attrgetter("seq"))
            if since_quote
            else relevant
        )

    def _emit_due(self, now: int) -> None:
        """Emit all answers due by `now`."""
        while self.exchange.due <= now:
            self._queue_answers(self.exchange.on_time(self.exchange.due))

    def _queue_answers(self, answers: Iterable[Event]) -> None:
        """Hold answers back until their time, except those already produced."""
        for answer in cast("Iterable[Answer]", answers):
            if self._is_real:  # a real account earns no simulated interest
                continue
            self.unbooked[answer.id] = _checksum(answer)
            if self._is_new(answer):
                self._answer_count += 1
                heappush(self._pending_answers, (answer.observed_at, self._answer_count, answer))

    def _is_new(self, answer: Answer) -> bool:
        """Return whether an answer still has to be produced.

        An order that has ended is never answered again, even if it would trade differently now: a lost order that is
        derived again does not carry its original delay.
        """
        if answer.id not in self._produced:
            return isinstance(answer, FundingPaid) or answer.order not in self._ended
        self._produced.remove(answer.id)
        if isinstance(answer, OrderAnswer) and ends_order(answer):
            self._ended.discard(answer.order)
        return False

    # Outputs

    @property
    def due(self) -> int:
        """The time in ns at which the next fill or other order event is to be released; NEVER if none is pending."""
        return self._pending_answers[0][0] if self._pending_answers else NEVER

    def processed(self, cause: str) -> JournalProcessed:
        """Return the paper account's progress report.

        In the report, `orders` is the number of answers so far, and `requests` that of the things that await prices.
        """
        return processed(
            derived_id(f"{self.name}/{cause}", "executor", self.seq),
            self.name,
            self.seq,
            self.now,
            part=PART,
            cause=cause,
            due=self.exchange.due,
            orders=self._answer_count,
            requests=self.exchange.working,
        )

    def difference(self, cause: str, text: str, advice: str, now: int) -> DifferenceFound:
        """Return a `DifferenceFound` event, which halts the book.

        An alert is not used, because the topic `alerts` is shared with books that trade real money.
        """
        fields = {"about": "order", "text": printable(text)[:MAX_NOTE_CHARS], "advice": advice}
        return derived_event(DifferenceFound, cause, f"{self.name}/{PART}", 0, book=self.name, at=now, **fields)

    def given_up(self, error: Exception, now: int) -> DifferenceFound:
        """Return the event that halts a book whose paper account has failed and executes nothing until a restart."""
        text = f"paper orders are no longer executed: {error}"
        return self.difference(f"{self.seq}/stopped", text, "Restart the executor.", now)

    def release(self, now: int) -> list[Answer]:
        """Remove and return the pending fills and other order events that are due by `now`, in ns, in order of time."""
        ready: list[Answer] = []
        while self.due <= now:
            ready.append(heappop(self._pending_answers)[2])
        return ready

    def mark_produced(self, produced: Sequence[Answer]) -> None:
        """Register the fills and other order events published since the snapshot, so that they are not repeated."""
        for answer in produced:
            self._note_executor(answer)
        self._produced.update(answer.id for answer in produced)
        self._ended.update(each.order for each in produced if isinstance(each, OrderAnswer) and ends_order(each))
        self._pending_answers = [
            place for place in sorted(self._pending_answers, key=itemgetter(0, 1)) if self._is_new(place[2])
        ]

    # Snapshots

    def resume_offsets(self, next_offsets: Offsets) -> Offsets:
        """Return the offsets from which to read after restoring the current state.

        These are `next_offsets`, up to which the topics were read, moved back to any records still waiting to be
        processed.
        """
        next_offsets = Offsets(*map(max, astuple(next_offsets), astuple(self.offsets)))  # other books may be behind
        journal = next_offsets.journal if self.reread_from is None else self.reread_from
        return Offsets(
            journal=self._entries[0][0] if self._entries else journal,
            orders=min((offset for offset, _ in self._orders.values()), default=next_offsets.orders),
            progress=next_offsets.progress,
            books=min((offset for offset, _ in self._decisions.values()), default=next_offsets.books),
            fills=next_offsets.fills,
        )

    def saved(self, next_offsets: Offsets) -> AccountSaved:
        """Return the state as an event. `next_offsets` is how far the topics were read; waiting records are reread."""
        self._process_rows()
        state = PaperState(
            settings=self._settings,
            exchange=self.exchange.snapshot(),
            orders=self.orders,
            desk_seq=self._desk_seq,
            desk_orders=self._desk_orders,
            held=[encode(answer) for _, _, answer in sorted(self._pending_answers, key=itemgetter(0, 1))],
            produced=sorted(self._produced),
            ended=sorted(self._ended),
            commanded_at=self._commanded_at,
            has_own_executor=self.has_own_executor,
            unbooked=dict(sorted(self.unbooked.items())),
            knows_unbooked=self._knows_unbooked,
            offsets=self.resume_offsets(next_offsets),
        )
        data = zlib.compress(msgspec.msgpack.encode(state), COMPRESSION)
        fields = {"key": snapshot_key(self.name), "seq": self.seq}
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
        self._exchange = None
        self._apply_settings(book)
        self._exchange = exchange
        self.seq = saved.seq
        self.now = saved.observed_at
        self.orders = state.orders
        self._desk_seq = state.desk_seq
        self._desk_orders = state.desk_orders
        held = cast("Iterable[Answer]", map(decode_trusted, state.held))
        self._pending_answers = [(answer.observed_at, number, answer) for number, answer in enumerate(held)]
        self._answer_count = len(state.held)
        self.unbooked = state.unbooked or {each.id: _checksum(each) for _, _, each in self._pending_answers}
        self._knows_unbooked = state.knows_unbooked
        self._produced = set(state.produced)
        self._ended = set(state.ended)
        self.offsets = state.offsets
        self._commanded_at = state.commanded_at
        self.has_own_executor = state.has_own_executor
        return True

    def rebuild(self, host: BookRunner, orders: Mapping[str, OrderRequested], now: int) -> None:
        """Rebuild the paper account from the desk's cash and positions. The desk must have booked all fills so far.

        `orders` are the open orders, by id. Raises KafkaError if the book has stopped.
        """
        desk = host.running.desk
        if desk is None or host.failure is not None:
            raise KafkaError(f"book {self.name}: its account cannot be rebuilt while the book is stopped")
        self._apply_settings(desk.book)
        self.seq = host.seq
        self.now = host.now
        self.orders = host.orders
        self._desk_seq = host.seq
        self._desk_orders = host.orders
        self.has_own_executor |= bool(host.running.desk and host.running.desk.has_outside_executor)
        if not self._is_real:
            snapshot, canceled = exchange_of(desk, orders, now)
            self.exchange.restore(snapshot)
            self._queue_answers(canceled)


def _checksum(answer: Answer) -> int:
    """Return a checksum of what an answer does to an account. Its times are left out: the sequencer may change them."""
    terms = (getattr(answer, name, "") for name in ("order", "quantity", "price", "fee", "amount"))
    return zlib.crc32(msgspec.json.encode([type(answer).__name__, *terms]))


def snapshot_key(book: str) -> str:
    """Return the key of the executor's states and progress for a book."""
    return part_key(book, PART)
