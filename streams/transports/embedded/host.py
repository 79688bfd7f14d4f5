"""Runs the sequencer, the desk and the paper executor of one book in one thread, on its SQLite log.

    inputs ─▶ Intake, JournalNumbering ─▶ BookRunner ─▶ strategy ─▶ BookRunner ─▶ PaperBook ─▶ one commit

One pass through these steps is a *turn*. The steps are those of the roles on Kafka. A turn's records and all that
follows from them are committed together, and nobody sees them before. So the log never has an order without its cause.
If a commit fails, the state in memory is dropped and built again from the log, as after a crash.

In a busy market, a turn on which nobody acts waits for a later turn's commit, so the disk is free for an order.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain, compress
from logging import getLogger
from operator import attrgetter
from typing import cast

from quorum.agents.state.snapshot import NEVER
from quorum.lake.format.embedded import StoredEvent
from quorum.replay.code_version import Software, this_software
from quorum.runtime.thread_priority import urgent
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import JournalProcessed, RecordRefused, StateSaved
from quorum.schemas.topics import ACCOUNTS, BOOKS, JOURNAL, ORDERS, PAPER_FILLS, PROGRESS, SNAPSHOTS, TARGETS, TOPIC_OF
from quorum.streams.pace import MAX_URGENT_WAIT_S, PRICE_TOPICS, TICK_NS, count_at_once
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.embedded.database import PAGE_ROWS
from quorum.streams.transports.embedded.inbox import InputQueue
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.store import POLL_S, URGENT_INPUTS, Cursor, record_of
from quorum.streams.transports.raw_records import RawRecord, dead_letter, local_record, read_head_with_checksum
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.paper.account import Answer, Offsets, Order, PaperBook
from quorum.streams.workers.sequencer.clock import JournalClock
from quorum.streams.workers.sequencer.intake import REMEMBERED_IDS, Intake, OrdinaryTicks, alert_about
from quorum.streams.workers.sequencer.numbering import JournalNumbering, crash_alert
from quorum.streams.workers.sequencer.refused_fills import halts_after
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.worker import JournalBatch

SNAPSHOT_EVERY_NS = 60 * NS_PER_S
HOLD_S = 0.02
"""Longest delay, in seconds, of a commit that writes only to `_NON_URGENT_TOPICS`."""
HOLD_PRICES_S = 0.1
"""The same for a commit of nothing but market data. A commit costs as much as about a hundred prices."""
_NON_URGENT_TOPICS = frozenset({JOURNAL, PAPER_FILLS, "proposals", "risk-decisions", "portfolio"})
EventsWithTopics = list[tuple[str, Event]]
"""Events to store, each with its topic."""
log = getLogger("quorum.desk")


@dataclass
class Uncommitted:
    """What the runner has read and produced since its last commit."""

    to_store: EventsWithTopics = field(default_factory=list)
    """All events that the next commit stores."""
    desk_events: list[Event] = field(default_factory=list)
    """The uncommitted events that the desk has produced."""
    inbox_count: int = 0
    """The number of inputs that were read from the inbox."""
    inputs_read: int = 0
    """The position of the last input that was read from SQLite; 0 if none was."""
    urgent_inputs_read: int = 0
    """The position of the last command or fill that has overtaken other inputs in SQLite; 0 if none has."""
    input_topics: list[str] = field(default_factory=list)
    """The topic of each input that was read, for the metrics."""
    has_only_market_data: bool = True

    def add(self, to_store: EventsWithTopics, inputs: Iterable[RawRecord]) -> None:
        """Add a turn's output and its inputs."""
        self.to_store += to_store
        self.input_topics += [record.topic for record in inputs]
        self.has_only_market_data &= all(type(event) in MARKET_EVENTS for _, event in to_store)

    @property
    def max_hold_s(self) -> float:
        """How long after the previous commit this one is due."""
        return HOLD_PRICES_S if self.has_only_market_data else HOLD_S


class TradingState:
    """A book's desk and its paper account, restored from the snapshots and the journal in its SQLite log."""

    def __init__(self, event_log: EmbeddedLog, now: int) -> None:
        """Restore the desk and the account from their snapshots, and replay the journal since. This writes nothing."""
        self._log = event_log
        store = event_log.store
        self.desk, self.account, self.last_applied_row = self._restore_snapshots()
        self._is_account_working = True
        self._halt_events: list[Event] = []
        """The event that halts the book after the paper account has failed, until `answers` has returned it."""

        # The account must not give the answers again that the log already has.
        stored_answers = chain.from_iterable(store.pages({PAPER_FILLS: self.last_applied_row}))
        self.account.mark_produced([event for event in map(store.event, stored_answers) if isinstance(event, Answer)])
        if progress := store.last(PROGRESS):
            self._replay_journal(cast("JournalProcessed", store.event(progress)), now)

    def _restore_snapshots(self) -> tuple[BookRunner, PaperBook, int]:
        """Return the desk and the paper account from their snapshots, and the log's row to continue after.

        Without a usable pair of snapshots, both are new and the row number is 0.
        """
        store = self._log.store
        name = self._log.book
        desk = BookRunner(name)
        account = PaperBook(name, is_live=True)
        desk_row = store.last(SNAPSHOTS)
        account_row = store.last(ACCOUNTS)
        if desk_row and account_row:
            desk_state = cast("StateSaved", store.event(desk_row))
            account_state = cast("StateSaved", store.event(account_row))
            # Both continue from one row, so their snapshots must reflect the same journal record.
            if desk_state.seq == account_state.seq and desk.restore(desk_state) and account.restore(account_state):
                return desk, account, desk_row.position
            log.warning("snapshots cannot be used, so the whole journal is repeated", extra={"book": name})

        # A failed restore may have changed the desk, so a new one starts. It remembers the last other release
        # that ran the book, so that the takeover is logged.
        desk = BookRunner(name)
        for change in (event for event in self._log.events(BOOKS, name) if isinstance(event, SoftwareChanged)):
            software = Software(change.version, change.code_sha256)
            if software != this_software():
                desk.software = software
        return desk, PaperBook(name, is_live=True), 0

    def _replay_journal(self, last_progress: JournalProcessed, now: int) -> None:
        """Decide again on the journal records that the desk's last progress report, `last_progress`, covers.

        Their output is already stored, so this only rebuilds the state. If the output now differs, as it may after an
        upgrade, the book is stopped.
        """
        store = self._log.store
        desk = self.desk
        for rows in store.pages({JOURNAL: self.last_applied_row}):
            page = [(row, store.event(row)) for row in rows]
            covered = [(row, record) for row, record in page if record.seq <= last_progress.seq]
            committed_at = {record.seq: row.written_at for row, record in covered}
            self.decide([record for _, record in covered], committed_at.get)
            if covered:
                last_row, _ = covered[-1]
                self.last_applied_row = last_row.position
            has_reached_report = len(covered) < len(rows)
            if has_reached_report or desk.is_stopped_for_good:
                break

        # A progress report's id contains a hash of all events that the desk has emitted.
        if desk.progress_report().id != last_progress.id:
            desk.stop(desk.takeover_error(last_progress), now)

    def decide(self, records: Sequence[Event], commit_time_of: Callable[[int], int | None]) -> list[Event]:
        """Pass journal records to the desk, pass its orders to the paper account, and return the desk's events.

        `commit_time_of` returns when the record with a `seq` was committed. An order counts as sent at that time.
        """
        emitted = self.desk.feed(records)
        if self._is_account_working:
            try:
                # The desk may have stopped at one of the records, and the account must not get ahead of it.
                processed = [record for record in records if self.desk.has_applied(record.seq)]
                self._feed_account(processed, emitted, commit_time_of)
            except Exception as error:  # noqa: BLE001 - the desk must go on, to halt the book
                log.critical("book is no longer executed", extra={"book": self.desk.name, "error": repr(error)})
                self._halt_events = [self.account.halt_after_failure(error, self.desk.now)]
                self._is_account_working = False
        return emitted

    def _feed_account(
        self, records: Sequence[Event], emitted: Sequence[Event], commit_time_of: Callable[[int], int | None]
    ) -> None:
        """Pass journal records to the paper account, with the orders and settings that the desk has emitted.

        The account then runs its simulated exchange over those records.
        """
        account = self.account
        account.add_records(0, records)  # 0 stands for the Kafka offset, here and below
        for event in emitted:
            topic = TOPIC_OF[type(event)]
            if topic == ORDERS:
                account.add_order(0, cast("Order", event), commit_time_of(event.seq) or 0)
            elif topic == BOOKS:
                account.add_settings_answer(0, event)

        # The account must not run ahead of the desk, so it first notes the desk's last record and count of orders.
        account.update_progress(self.desk)
        account.advance()

    def answers(self, now: int) -> Sequence[Event]:
        """Return the paper account's fills and other answers that are due by `now`, in ns.

        If the account has failed, the next call returns an event that halts the book, and later calls return nothing.
        """
        halt_events = self._halt_events
        self._halt_events = []
        if not self._is_account_working:
            return halt_events

        # The account goes by the time of its last journal record, which may be ahead of `now`.
        return self.account.release(max(now, self.account.now))

    @property
    def due(self) -> int:
        """Time of the paper account's next fill or other answer, in ns; `NEVER` if none is pending."""
        return self.account.due if self._is_account_working else NEVER

    @property
    def can_be_saved(self) -> bool:
        """Whether the desk and the paper account are both working. If not, their last snapshots are kept."""
        return self.desk.running.desk is not None and self._is_account_working and not self.desk.failure


class EmbeddedRunner(WorkerService):
    """Runs the sequencer, the desk and the paper executor of one book in one thread, on its SQLite log.

    The process must hold the lock on the book's folder.
    """

    def __init__(
        self,
        event_log: EmbeddedLog,
        clock: Callable[[], int] = time.time_ns,
        latest: Callable[[], int] | None = None,
        strategy: AttachedStrategies | None = None,
        *,
        has_planned_pauses: bool = False,
    ) -> None:
        """Create the runner; `recover` reads the log.

        `clock` returns the time in ns, and `latest` the latest timestamp that a valid input may have.
        `has_planned_pauses` is for a book that runs only now and then.
        """
        self._has_planned_pauses = has_planned_pauses
        self._log = event_log
        self._store = event_log.store
        self._book_name = event_log.book
        self._steady_clock = clock
        self._latest_valid_time = latest or clock
        self._strategy = strategy
        self.inbox = event_log.inbox or InputQueue()
        event_log.inbox = self.inbox
        self._sequencer_meter = metrics.SequencerMeter(0)
        self._desk_meter = metrics.DeskMeter()

    def turns(self) -> Turns:
        """Recover from the log, then journal and process inputs until stopped or until the book is retired.

        Raises LogError if the SQLite file fails, and ReplacedError if it is deleted or replaced.
        """
        self.recover()
        self._report_crash()
        self._store.watch(self._inputs, is_watching=True)
        try:
            with until_stopped():
                while not self.trading.desk.running.is_retired:
                    yield 0

                    # Sleep until an input arrives or something is due. Other processes' inputs must be polled for, and
                    # a postponed commit is looked at again after `HOLD_S`.
                    next_deadline = min(self._next_clock_event_at, self.trading.due, self.trading.desk.due)
                    max_wait_s = HOLD_S if self._uncommitted.to_store else POLL_S
                    self.inbox.wake.wait(min(max(next_deadline - self._clock(), 0) / NS_PER_S, max_wait_s))
                    self.inbox.wake.clear()

                    with urgent():  # the process's background threads give way
                        self.turn(may_hold=time.monotonic() < self._last_commit_s + self._uncommitted.max_hold_s)
            self.turn(is_last=True)
            self._store.mark_running(is_running=False)
        finally:
            self._inputs.close()

    # Recovery

    def recover(self) -> None:
        """Rebuild the state of the sequencer, the desk and the paper account from the log. Call it before `turn`."""
        store = self._store
        if self._strategy:
            self._strategy.on_abort()
        self._numbering = JournalNumbering(has_planned_pauses=self._has_planned_pauses)
        self._intake = Intake(())
        self._intake.deployment = self._log.deployment()
        self._settings: Book | None = None
        self._uncommitted = Uncommitted()
        self._last_commit_s = 0.0
        self._backlog_since_ms = 0
        """The time from which inputs may still wait behind those that were last read; 0 if none do."""

        # The newest journal records say where the numbering continues, and which inputs would be duplicates.
        recent_inputs: list[tuple[str, int]] = []
        for heads in store.journal_blocks(
            read_head_with_checksum, store.position_before(JOURNAL, 0, max_rows=REMEMBERED_IDS)
        ):
            self._numbering.seqs[heads[-1].book] = heads[-1].seq
            recent_inputs += map(self._numbering.restore_time_and_identify, heads)
        self._intake.remember(dict(recent_inputs))

        self._clock = JournalClock(self._steady_clock, self._numbering.last_times.get(self._book_name, 0))
        self._inputs = Cursor(store, store.inputs_read())
        self._inputs.wake = self.inbox.wake  # one event ends the wait for both sources of inputs
        self._next_clock_event_at = 0

        # The interval counts from the last snapshot. From this start, a book that keeps crashing would get none.
        snapshot = store.last(SNAPSHOTS)
        self._next_snapshot_at = snapshot.written_at + SNAPSHOT_EVERY_NS if snapshot else 0

        self._sequencer_meter.resume(self._numbering.seqs)
        self._resume_trading()

    def _report_crash(self) -> None:
        """Raise an alert if the book's last run did not shut down cleanly, and mark the book as running.

        Its process may have died, or its disk may have failed.
        """
        last_record_at = self._numbering.last_times.get(self._book_name)
        if last_record_at and self._store.metadata("is_running"):
            now = self._steady_clock()
            self._store.append(_with_topics([crash_alert(self._book_name, last_record_at, now)]), now)
        self._store.mark_running(is_running=True)

    def _resume_trading(self) -> None:
        """Restore desk and account, and decide the records that were journaled while the book was stopped."""
        store = self._store
        now = self._clock()
        trading = TradingState(self._log, now)
        self.trading = trading
        self._has_unreported_progress = False
        desk = trading.desk
        self._desk_meter.caught_up([desk])

        # The replay may have stopped the book. Otherwise, a new version of the software records its takeover.
        if desk.failure:
            log.critical("book stopped", extra={"book": desk.name, "seq": desk.seq, "error": desk.failure.error})
            store.append(_with_topics([desk.failure]), now)
        elif desk.seq > 0 and desk.software != this_software():
            log.warning("another software version has taken over", extra={"book": desk.name, "seq": desk.seq})
            store.append(_with_topics(desk.switch_software()) + self._snapshots(), now)

        # The journal goes on while an error has stopped the desk, so it may have records without a decision.
        if not desk.failure:
            for rows in store.pages({JOURNAL: trading.last_applied_row}):
                decisions = self._decide(list(map(store.event, rows)), now)
                store.append(decisions + self._take_progress_report(), now)
        self._apply_settings_to_intake()

    # One turn

    def turn(self, *, is_last: bool = False, may_hold: bool = False) -> None:
        """Journal the waiting inputs and any clock event that is due, run the desk on them, and commit.

        `is_last` also saves the snapshots. With `may_hold`, a turn without urgent output leaves its commit to a later
        turn, and inputs from other processes may wait up to `HOLD_S`.
        """
        # 1. Number the inputs, oldest first.
        may_hold = may_hold and self._clock() < self._next_clock_event_at  # no input may be left behind a clock event
        inputs = self._read_inputs(HOLD_S if may_hold else 0)
        has_backlog = self._backlog_since_ms > 0
        now = self._clock()
        records, dead_letters = self._sequence(inputs, now)

        # 2. Run the desk. A clock event makes it decide, so that waits until no older inputs are left.
        if has_backlog:
            self.inbox.wake.set()
        else:
            self._append_clock_event_if_due(records, now)
        to_store = self._process_records(records, dead_letters, now)

        # 3. The strategy is asked at once, so that its answer and the order share the bar's commit.
        needs_answer = bool(records) and self.trading.desk.awaits_strategy
        if needs_answer and self._strategy and not has_backlog:
            targets = self._strategy.ask(_journal_records_in(self._uncommitted.to_store + to_store))
            records, refused = self._sequence([local_record(TARGETS, target, 0, now) for target in targets], now)
            to_store += self._process_records(records, refused, now)
            dead_letters += refused

        # 4. The paper account's fills are inputs too, and so the desk sees them in the same turn.
        if fills := self.trading.answers(now):
            # Each input needs an offset of its own. These come from no partition, so it is made up from the time.
            fill_inputs = [local_record(PAPER_FILLS, fill, 0, now + index) for index, fill in enumerate(fills)]
            records, refused = self._sequence(fill_inputs, now)
            to_store += [(PAPER_FILLS, fill) for fill in fills] + self._process_records(records, refused, now)
            inputs = inputs + fill_inputs
            dead_letters = dead_letters + refused
            metrics.executed(fills)

        # 5. Add the reminders about a real account's orders, and the snapshots, if they are due.
        if self._settings and self._settings.accounts:
            to_store += _with_topics(self.trading.desk.reminders())
        if is_last or now >= self._next_snapshot_at:
            to_store += self._snapshots()
        self._uncommitted.add(to_store, inputs)

        # 6. Commit. A turn on which nobody acts may leave that to a later one, so that the disk is free for an order.
        if may_hold and not needs_answer and self._can_commit_wait(to_store):
            return
        self._commit(now)
        self._apply_settings_to_intake()
        self._sequencer_meter.wrote(self._numbering.seqs, dead_letters)
        self._desk_meter.sent(self._steady_clock())

    def _read_inputs(self, min_query_interval_s: float) -> list[RawRecord]:
        """Return the next inputs, oldest first, and note whether more may wait. The next commit marks them as read.

        This process's feeds use the inbox. All other inputs are rows in SQLite, including the commands and fills, which
        therefore never wait for the inbox.
        """
        uncommitted = self._uncommitted
        inbox_page = self.inbox.oldest(PAGE_ROWS, uncommitted.inbox_count)
        inbox_records = inbox_page[: count_at_once(inbox_page)]
        uncommitted.inbox_count += len(inbox_records)
        rows = self._inputs.read(min_query_interval_s, count_at_once)
        stored_records = list(map(record_of, rows))
        if rows:
            uncommitted.inputs_read = rows[-1].position

        inputs = inbox_records + stored_records
        if self._inputs.is_behind:
            inputs += map(record_of, self._read_overdue_urgent_rows())
        inputs.sort(key=attrgetter("timestamp_ms"))

        # A full page means that more may wait behind it.
        is_inbox_behind = len(inbox_page) == PAGE_ROWS or len(inbox_records) < len(inbox_page)
        full_pages = compress((inbox_records, stored_records), (is_inbox_behind, self._inputs.is_behind))
        self._backlog_since_ms = min((page[-1].timestamp_ms for page in full_pages), default=0)
        return inputs

    def _oldest_overtaken_at(self, record: RawRecord) -> int:
        """Return the time of the oldest waiting input that a record goes ahead of; 0 if there is none.

        That is so for a command, but also for a text from the other queue, and for the paper account's answers.
        """
        is_newer = record.timestamp_ms > self._backlog_since_ms and record.topic not in PRICE_TOPICS
        return self._backlog_since_ms * NS_PER_MS if is_newer else 0

    def _read_overdue_urgent_rows(self) -> list[StoredEvent]:
        """Read the commands and fills behind a backlog in SQLite, once the oldest has waited `MAX_URGENT_WAIT_S`.

        They go together, so that a kill comes after the fills that preceded it.
        """
        rows = self._store.page({topic: self._inputs.after[topic] for topic in URGENT_INPUTS})
        if not rows or self._clock() - rows[0].written_at < MAX_URGENT_WAIT_S * NS_PER_S:
            return []
        self._inputs.move_past(rows)
        self._uncommitted.urgent_inputs_read = rows[-1].position
        return rows

    def _append_clock_event_if_due(self, records: list[Event], now: int) -> None:
        """Add a clock event to a turn's journal `records` once a second, and when the desk's deadline has come."""
        last_record_at = self._numbering.last_times.get(self._book_name, 0)
        has_new_deadline_passed = last_record_at < self.trading.desk.due <= now
        if now >= self._next_clock_event_at or has_new_deadline_passed:
            self._next_clock_event_at = now - now % TICK_NS + TICK_NS
            if self._settings:  # the book has started
                self._numbering.append_clock(self._book_name, now, records)

    def _can_commit_wait(self, to_store: EventsWithTopics) -> bool:
        """Return whether a turn's output may be committed later, because nobody has to act on it or waits for it."""
        desk = self.trading.desk
        if desk.failure or desk.awaits_strategy:
            return False
        is_all_routine = all(topic in _NON_URGENT_TOPICS for topic, _ in to_store)
        return is_all_routine and not self.inbox.is_awaited  # a sender may be waiting for its input's commit

    def _process_records(
        self, records: Sequence[Event], dead_letters: Iterable[RecordRefused], now: int
    ) -> EventsWithTopics:
        """Run the desk on new journal records, and return them, the dead letters and all that follows, to be stored."""
        to_store: EventsWithTopics = [(JOURNAL, record) for record in records]
        for letter in dead_letters:
            to_store += _with_topics(filter(None, [letter, alert_about(letter, self._book_name)]))
        to_store += self._decide(records, now)

        # The desk decides on orders only at a clock event. If a decision is due now, one is added to end the moment.
        desk = self.trading.desk
        if desk.due <= desk.now:
            clock_events: list[Event] = []
            self._numbering.end_moment(self._book_name, clock_events)
            to_store += _with_topics(clock_events) + self._decide(clock_events, now)
        return to_store

    def _commit(self, now: int) -> None:
        """Store all uncommitted events in one transaction, and hand the journal records among them to the strategy."""
        batch = self._uncommitted
        self._uncommitted = Uncommitted()
        if batch.to_store or batch.inputs_read > 0:
            events = batch.to_store + self._take_progress_report()
            last_position = self._store.append(
                events, now, inputs_read=batch.inputs_read, urgent_inputs_read=batch.urgent_inputs_read
            )
            self._last_commit_s = time.monotonic()
            records = _journal_records_in(batch.to_store)
            if records and self._strategy:
                self._strategy.on_commit(JournalBatch(records, last_position))

        # Inputs leave the inbox only now, so a failed commit loses none.
        self.inbox.remove(batch.inbox_count)
        self._sequencer_meter.processed(batch.input_topics)
        self._desk_meter.processed(self._book_name, self.trading.desk.seq, self.trading.desk.now, batch.desk_events)

    def _take_progress_report(self) -> EventsWithTopics:
        """Return the desk's progress report to store, or nothing if it has processed no record since the last call.

        The report ends each commit of the desk's output. A restart replays the journal up to it.
        """
        if not self._has_unreported_progress:
            return []
        progress = self.trading.desk.progress_report()
        self._has_unreported_progress = False
        metrics.set_valuation_gauges(progress)
        return [(PROGRESS, progress)]

    def _sequence(self, inputs: Sequence[RawRecord], now: int) -> tuple[list[Event], list[RecordRefused]]:
        """Validate and number raw inputs. Return the book's new journal records, and dead letters for the refused."""
        records: list[Event] = []
        dead_letters: list[RecordRefused] = []
        # While the journal's time is ahead of the clock, the clock cannot show that an input is from the future.
        latest_valid_time = NEVER if self._clock.is_ahead else self._latest_valid_time()
        for raw_input in self._intake.accept_ordinary_ticks(inputs, now):
            if isinstance(raw_input, OrdinaryTicks):  # the intake knows the instruments of this book only
                self._numbering.append_ticks(raw_input.by_book[self._book_name], self._book_name, now, records)
                continue

            accepted = self._intake.accept(raw_input, now, latest_valid_time)
            if isinstance(accepted, RecordRefused):
                dead_letters.append(accepted)
                # If the refused input may be a fill, the position may be wrong, so the book is halted.
                books = [self._settings] if self._settings else []
                for halt in halts_after(accepted, books, [self._book_name], self._numbering.last_times):
                    self._numbering.append(halt, self._book_name, now, records)
                continue

            event, reading_books = accepted
            if self._book_name in reading_books:
                self._numbering.append(event, self._book_name, now, records, self._oldest_overtaken_at(raw_input))
            elif reading_books:
                error = RefusedError(
                    type(event).__name__, "book", f"only the book {self._book_name} runs here", event.id
                )
                dead_letters.append(dead_letter(raw_input, error, now))
            else:
                self._sequencer_meter.count_input_without_book(raw_input.topic)
        return records, dead_letters

    def _decide(self, records: Sequence[Event], now: int) -> EventsWithTopics:
        """Run the desk on journal records, and return its events with their topics."""
        desk = self.trading.desk
        if not records or desk.is_stopped_for_good:
            return []

        # A book's log begins with the version of the software that runs it.
        version_events = [desk.software_event(records[0].observed_at)] if desk.read_seq == 0 else []
        failure_before = desk.failure
        emitted = self.trading.decide(records, lambda _: now)
        if failure_before and desk.failure is failure_before:  # it still waits for a kill
            return []
        self._has_unreported_progress = True
        self._uncommitted.desk_events += emitted
        if failure := desk.failure:
            log.critical("book stopped", extra={"book": desk.name, "seq": desk.seq, "error": failure.error})
        return _with_topics([*version_events, *emitted])

    def _snapshots(self) -> EventsWithTopics:
        """Return snapshots of the account and the desk to store; none unless both work and have seen every record."""
        trading = self.trading
        self._next_snapshot_at = 0  # without snapshots now, the next turn tries again
        if not trading.can_be_saved or trading.desk.seq != self._numbering.seqs.get(self._book_name):
            return []
        self._next_snapshot_at = self._clock() + SNAPSHOT_EVERY_NS
        return _with_topics([trading.account.saved(Offsets()), trading.desk.to_snapshot()])

    def _apply_settings_to_intake(self) -> None:
        """Have the intake accept the inputs that the book's present settings read, if those settings have changed."""
        book_runner = self.trading.desk
        desk = book_runner.running.desk  # None until the journal has the book's first settings
        settings = desk.book if desk else None

        # Without settings it is done each time, because the book takes commands as soon as its journal has begun.
        if settings is None or settings is not self._settings:
            self._settings = settings
            self._intake.running_books = [settings] if settings else []
            self._intake.set_books(self._intake.running_books, self._numbering.seqs)


def _with_topics(events: Iterable[Event]) -> EventsWithTopics:
    return [(TOPIC_OF[type(event)], event) for event in events]


def _journal_records_in(events: EventsWithTopics) -> list[Event]:
    return [event for topic, event in events if topic == JOURNAL]
