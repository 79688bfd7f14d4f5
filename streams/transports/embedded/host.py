"""Sequencer, desk and paper executor of one book, as three steps of one turn.

    inputs ─▶ Intake, JournalNumbering ─▶ BookRunner ─▶ strategy ─▶ BookRunner ─▶ PaperBook ─▶ one commit

The steps are those of the roles on Kafka. A turn's records and all that follows from them are committed together, and
nobody sees them before. So the log never has an order without its cause. If a commit fails, the state in memory is
dropped and built again from the log, as after a crash.

In a busy market, a turn on which nobody acts waits for a later turn's commit, so the disk is free for an order.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from logging import getLogger
from operator import attrgetter
from typing import cast

from quorum.agents.state.snapshot import NEVER
from quorum.lake.format.embedded import StoredEvent
from quorum.replay.code_version import Software, this_software
from quorum.runtime.thread_priority import urgent
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.operations import JournalProcessed, RecordRefused, StateSaved
from quorum.schemas.topics import ACCOUNTS, BOOKS, JOURNAL, ORDERS, PAPER_FILLS, PROGRESS, SNAPSHOTS, TARGETS, TOPIC_OF
from quorum.streams.pace import TICK_NS
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.embedded.database import PAGE
from quorum.streams.transports.embedded.inbox import InputQueue
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.store import INPUTS, POLL_S, Cursor, record_of
from quorum.streams.transports.raw_records import RawRecord, local_record, read_recalled, refusal
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.paper.account import Answer, Offsets, Order, PaperBook
from quorum.streams.workers.sequencer.clock import JournalClock
from quorum.streams.workers.sequencer.entries import JournalNumbering, crash_alert
from quorum.streams.workers.sequencer.intake import REMEMBERED_IDS, Intake, alert_about
from quorum.streams.workers.sequencer.refused_fills import halts_after
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.worker import JournalBatch

SNAPSHOT_EVERY_NS = 60 * NS_PER_S
HOLD_S = 0.02
"""Longest delay, in seconds, of a commit that writes only to the non-urgent topics in `_MAY_WAIT`."""
_MAY_WAIT = frozenset({JOURNAL, PAPER_FILLS, "proposals", "risk-decisions", "portfolio"})
Written = list[tuple[str, Event]]
"""Events to store, each with its topic."""
log = getLogger("quorum.desk")


@dataclass
class Uncommitted:
    """What the host has read and produced since its last commit."""

    written: Written = field(default_factory=list)
    emitted: list[Event] = field(default_factory=list)
    """The uncommitted events that the desk has produced."""
    queued: int = 0
    """Number of inputs that were read from the inbox."""
    inputs_read: int = 0
    """Position of the last stored input that was read; 0 if none was."""
    topics: list[str] = field(default_factory=list)
    """The topic of each input that was read."""

    def add(self, written: Written, inputs: Iterable[RawRecord], queued: int, stored: Sequence[StoredEvent]) -> None:
        """Add what one iteration of the host's loop has read and produced."""
        self.written += written
        self.topics += (raw.topic for raw in inputs)
        self.queued += queued
        self.inputs_read = stored[-1].position if stored else self.inputs_read


class TradingState:
    """A book's desk and its paper account, restored from the snapshots and the journal in its SQLite log."""

    def __init__(self, event_log: EmbeddedLog, now: int) -> None:
        """Restore the desk and the account from their snapshots, and repeat the journal since. This writes nothing."""
        self._log = event_log
        store = event_log.store
        self.desk, self.account, self.position = self._restore()
        self._has_account = True
        self._differences: list[Event] = []

        # The account must not give the answers again that the log already has.
        produced = chain.from_iterable(store.pages({PAPER_FILLS: self.position}))
        self.account.mark_produced([each for each in map(store.event, produced) if isinstance(each, Answer)])
        if progress := store.last(PROGRESS):
            self._repeat(cast("JournalProcessed", store.event(progress)), now)

    def _restore(self) -> tuple[BookRunner, PaperBook, int]:
        """Return the desk and the paper account from their snapshots, and the log position to continue after.

        Without a usable pair of snapshots, both are new and the position is 0.
        """
        store = self._log.store
        name = self._log.book
        desk = BookRunner(name)
        account = PaperBook(name, is_live=True)
        saved = store.last(SNAPSHOTS)
        saved_account = store.last(ACCOUNTS)
        if saved and saved_account:
            state, account_state = (cast("StateSaved", store.event(row)) for row in (saved, saved_account))
            if state.seq == account_state.seq and desk.restore(state) and account.restore(account_state):
                return desk, account, saved.position
            log.warning("snapshots cannot be used, so the whole journal is repeated", extra={"book": name})

        # The new desk notes the last other release that ran the book, so that the takeover is logged.
        desk = BookRunner(name)
        for change in (each for each in self._log.events(BOOKS, name) if isinstance(each, SoftwareChanged)):
            software = Software(change.version, change.code_sha256)
            if software != this_software():
                desk.software = software
        return desk, PaperBook(name, is_live=True), 0

    def _repeat(self, published: JournalProcessed, now: int) -> None:
        """Decide again on the journal records that the desk's last progress report, `published`, covers.

        Their output is already stored, so this only rebuilds the state. If the output now differs, as it may after an
        upgrade, the book is stopped.
        """
        store = self._log.store
        desk = self.desk
        for rows in store.pages({JOURNAL: self.position}):
            page = [(row, store.event(row)) for row in rows]
            decided = [(row, record) for row, record in page if record.seq <= published.seq]
            committed_at = {record.seq: row.written_at for row, record in decided}
            self.decide([record for _, record in decided], committed_at.get)
            if decided:
                last_row, _ = decided[-1]
                self.position = last_row.position
            if len(decided) < len(rows) or desk.failure:
                break

        # A progress report's id contains a hash of all events that the desk has emitted.
        if desk.processed().id != published.id:
            desk.stop(desk.takeover_error(published), now)

    def decide(self, records: Sequence[Event], sent_at: Callable[[int], int | None]) -> list[Event]:
        """Pass journal records to the desk and return the events that it produces.

        The paper account receives each order as of the time at which the record that caused it was committed.
        """
        emitted = self.desk.feed(records)
        if self._has_account:
            try:
                self._execute([record for record in records if record.seq <= self.desk.seq], emitted, sent_at)
            except Exception as error:  # noqa: BLE001 - the desk must go on, to halt the book
                log.critical("book is no longer executed", extra={"book": self.desk.name, "error": repr(error)})
                self._differences = [self.account.halt_after_failure(error, self.desk.now)]
                self._has_account = False
        return emitted

    def _execute(
        self, records: Sequence[Event], emitted: Sequence[Event], sent_at: Callable[[int], int | None]
    ) -> None:
        """Pass journal records to the paper account, with the orders and settings that the desk has emitted."""
        account = self.account
        for record in records:
            account.add_record(0, record)  # 0 stands for the Kafka offset, here and below
        for event in emitted:
            if (topic := TOPIC_OF[type(event)]) == ORDERS:
                account.add_order(0, cast("Order", event), sent_at(event.seq) or 0)
            elif topic == BOOKS:
                account.add_settings_answer(0, event)
        account.update_progress(self.desk)
        account.advance()

    def answers(self, now: int) -> Sequence[Event]:
        """Return the paper account's fills and other answers that are due by `now`, in ns.

        If the account has failed, the next call returns an event that halts the book, and later calls return nothing.
        """
        differences = self._differences
        self._differences = []
        return self.account.release(max(now, self.account.now)) if self._has_account else differences

    @property
    def due(self) -> int:
        """Time of the paper account's next fill or other answer, in ns; `NEVER` if none is pending."""
        return self.account.due if self._has_account else NEVER

    @property
    def can_be_saved(self) -> bool:
        """Whether the desk and the paper account are both working. If not, their last snapshots are kept."""
        return self.desk.running.desk is not None and self._has_account and not self.desk.failure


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
    ) -> None:
        """`clock` returns the time in ns, and `latest` the latest time that senders may legitimately use."""
        self._log = event_log
        self._store = event_log.store
        self._name = event_log.book
        self._steady = clock
        self._latest = latest or clock
        self._strategy = strategy
        self.inbox = event_log.inbox or InputQueue()
        event_log.inbox = self.inbox
        self._sequenced = metrics.SequencerMeter(0)
        self._decided = metrics.DeskMeter(0)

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
                    due = min(self._next_tick, self.trading.due, self.trading.desk.due)
                    longest_s = HOLD_S if self._uncommitted.written else POLL_S
                    self.inbox.wake.wait(min(max(due - self._clock(), 0) / NS_PER_S, longest_s))
                    self.inbox.wake.clear()
                    with urgent():
                        self.turn(may_hold=time.monotonic() < self._committed_s + HOLD_S)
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
        self._numbering = JournalNumbering()
        self._intake = Intake(())
        self._intake.deployment = self._log.deployment()
        self._settings: Book | None = None
        self._uncommitted = Uncommitted()
        self._committed_s = 0.0

        # The newest records say where the numbering continues, and which inputs would be duplicates.
        recalled: list[tuple[str, int]] = []
        for heads in store.entries(read_recalled, store.position_before(JOURNAL, 0, most=REMEMBERED_IDS)):
            self._numbering.seqs[heads[-1].book] = heads[-1].seq
            recalled += map(self._numbering.recall, heads)
        self._intake.remember(dict(recalled))

        self._clock = JournalClock(self._steady, self._numbering.last.get(self._name, 0))
        self._inputs = Cursor(store, dict.fromkeys(INPUTS, store.fact("inputs_read")))
        self._inputs.wake = self.inbox.wake
        saved = store.last(SNAPSHOTS)  # counted from this start, a book that keeps crashing would never be saved
        self._next_tick = 0
        self._next_snapshot = saved.written_at + SNAPSHOT_EVERY_NS if saved else 0
        self._sequenced.resume(self._numbering.seqs)
        self._resume_trading()

    def _report_crash(self) -> None:
        """Warn if the last host has not shut down, because its process has died or its disk has failed."""
        last = self._numbering.last.get(self._name)
        if last and self._store.fact("is_running"):
            now = self._steady()
            self._store.append(_with_topics([crash_alert(self._name, last, now)]), now)
        self._store.mark_running(is_running=True)

    def _resume_trading(self) -> None:
        """Restore desk and account, and decide the records that were journaled while the book was stopped."""
        store = self._store
        now = self._clock()
        trading = TradingState(self._log, now)
        self.trading = trading
        self._has_decided = False
        desk = trading.desk
        self._decided.caught_up([desk])

        if desk.failure:
            log.critical("book stopped", extra={"book": desk.name, "seq": desk.seq, "error": desk.failure.error})
            store.append(_with_topics([desk.failure]), now)
        elif desk.seq and desk.software != this_software():
            log.warning("another software version has taken over", extra={"book": desk.name, "seq": desk.seq})
            store.append(_with_topics(desk.switch_software()) + self._snapshots(), now)

        if not desk.failure:
            for rows in store.pages({JOURNAL: trading.position}):
                store.append(self._decide(list(map(store.event, rows)), now) + self._progress(), now)
        self._follow_settings()

    # One turn

    def turn(self, *, is_last: bool = False, may_hold: bool = False) -> None:
        """Journal the waiting inputs and any clock event that is due, run the desk on them, and commit.

        `is_last` also saves the snapshots. With `may_hold`, a turn without urgent output leaves its commit to a later
        turn, and inputs from other processes may wait up to `HOLD_S`.
        """
        may_hold = may_hold and self._clock() < self._next_tick  # no input may be left behind a clock event
        stored = self._inputs.read(HOLD_S if may_hold else 0)
        queued = self.inbox.oldest(PAGE, self._uncommitted.queued)
        inputs = [*queued, *map(record_of, stored)]
        now = self._clock()
        records, dead_letters = self._sequence(sorted(inputs, key=attrgetter("timestamp_ms")), now)

        if max(len(stored), len(queued)) == PAGE:
            self.inbox.wake.set()  # clock events wait until no older inputs are left
        elif now >= self._next_tick or self._numbering.last.get(self._name, 0) < self.trading.desk.due <= now:
            self._next_tick = now - now % TICK_NS + TICK_NS
            if self._settings:
                self._numbering.append_clock(self._name, now, records)
        written = self._journal(records, dead_letters, now)

        # The strategy's answer joins the bar in this commit, and with it the order.
        is_asked = bool(records) and self.trading.desk.awaits_strategy
        if is_asked and self._strategy and max(len(stored), len(queued)) < PAGE:
            targets = self._strategy.ask(_records_in(self._uncommitted.written + written))
            records, refused = self._sequence([local_record(TARGETS, each, 0, now) for each in targets], now)
            written += self._journal(records, refused, now)
            dead_letters += refused

        # The paper account's fills are inputs too, and so the desk sees them in the same turn.
        if answers := self.trading.answers(now):
            own = [local_record(PAPER_FILLS, each, 0, now + place) for place, each in enumerate(answers)]
            records, refused = self._sequence(own, now)
            written += [(PAPER_FILLS, answer) for answer in answers] + self._journal(records, refused, now)
            inputs = inputs + own
            dead_letters = dead_letters + refused
            metrics.executed(answers)

        if self._settings and self._settings.accounts:
            written += _with_topics(self.trading.desk.reminders())
        if is_last or now >= self._next_snapshot:
            written += self._snapshots()
        self._uncommitted.add(written, inputs, len(queued), stored)

        # A turn on which nobody acts may leave its commit to a later one.
        desk = self.trading.desk
        is_urgent = is_asked or desk.failure or desk.awaits_strategy
        can_wait = all(topic in _MAY_WAIT for topic, _ in written) and not is_urgent
        if may_hold and can_wait and not self.inbox.is_awaited:
            return
        self._commit(now)
        self._follow_settings()
        self._sequenced.wrote(self._numbering.seqs, dead_letters)
        self._decided.sent(self._steady())

    def _journal(self, records: Sequence[Event], dead_letters: Iterable[RecordRefused], now: int) -> Written:
        """Run the desk on new journal records, and return them, the dead letters and all that follows, to be stored."""
        written: Written = [(JOURNAL, record) for record in records]
        for letter in dead_letters:
            written += _with_topics(filter(None, [letter, alert_about(letter, self._name)]))
        written += self._decide(records, now)

        # If the desk now has to decide, a clock event ends the moment.
        desk = self.trading.desk
        if desk.due <= desk.now:
            tick: list[Event] = []
            self._numbering.end_moment(self._name, tick)
            written += _with_topics(tick) + self._decide(tick, now)
        return written

    def _commit(self, now: int) -> None:
        """Store all uncommitted events in one transaction, and hand the journal records among them to the strategy."""
        done = self._uncommitted
        self._uncommitted = Uncommitted()
        if done.written or done.inputs_read:
            end = self._store.append(done.written + self._progress(), now, inputs_read=done.inputs_read)
            self._committed_s = time.monotonic()
            records = _records_in(done.written)
            if records and self._strategy:
                self._strategy.on_commit(JournalBatch(records, end))

        # Inputs leave the inbox only now, so a failed commit loses none.
        self.inbox.remove(done.queued)
        self._sequenced.processed(done.topics)
        self._decided.processed(self._name, self.trading.desk.seq, self.trading.desk.now, done.emitted)

    def _progress(self) -> Written:
        """Return the desk's progress report, which ends each commit of its output, if the desk has advanced."""
        if not self._has_decided:
            return []
        progress = self.trading.desk.processed()
        self._has_decided = False
        metrics.show_value(progress)
        return [(PROGRESS, progress)]

    def _sequence(self, inputs: Iterable[RawRecord], now: int) -> tuple[list[Event], list[RecordRefused]]:
        """Validate and number raw inputs. Return the book's new journal records, and dead letters for the refused."""
        records: list[Event] = []
        dead_letters: list[RecordRefused] = []
        latest = NEVER if self._clock.is_ahead else self._latest()
        for raw in inputs:
            accepted = self._intake.accept(raw, now, latest)
            if isinstance(accepted, RecordRefused):
                dead_letters.append(accepted)
                books = [self._settings] if self._settings else []
                for halt in halts_after(accepted, books, [self._name], self._numbering.last):
                    self._numbering.append(halt, self._name, now, records)
                continue

            event, readers = accepted
            if self._name in readers:
                self._numbering.append(event, self._name, now, records)
            elif readers:
                dead_letters.append(refusal(raw, event.id, f"only the book {self._name} runs here", now))
            else:
                self._sequenced.unread(raw.topic)
        return records, dead_letters

    def _decide(self, records: Sequence[Event], now: int) -> Written:
        """Run the desk on journal records, and return its events with their topics."""
        desk = self.trading.desk
        if not records or self.trading.desk.failure:
            return []

        # A book's log begins with the version of the software that runs it.
        first = [] if desk.seq else [desk.software_event(records[0].observed_at)]
        emitted = self.trading.decide(records, lambda _: now)
        self._has_decided = True
        self._uncommitted.emitted += emitted
        if failure := desk.failure:
            log.critical("book stopped", extra={"book": desk.name, "seq": desk.seq, "error": failure.error})
        return _with_topics([*first, *emitted])

    def _snapshots(self) -> Written:
        """Return snapshots of the account and the desk to store; none unless both work and have seen every record."""
        trading = self.trading
        self._next_snapshot = 0
        if not trading.can_be_saved or trading.desk.seq != self._numbering.seqs.get(self._name):
            return []
        self._next_snapshot = self._clock() + SNAPSHOT_EVERY_NS
        return _with_topics([trading.account.saved(Offsets()), trading.desk.saved()])

    def _follow_settings(self) -> None:
        """Accept the inputs that the book's present settings read."""
        running = self.trading.desk.running
        settings = running.desk.book if running.desk else None
        if settings is None or settings is not self._settings:
            self._settings = settings
            self._intake.running = [settings] if settings else []
            self._intake.set_books(self._intake.running, self._numbering.seqs)


def _with_topics(events: Iterable[Event]) -> Written:
    return [(TOPIC_OF[type(event)], event) for event in events]


def _records_in(written: Written) -> list[Event]:
    return [event for topic, event in written if topic == JOURNAL]
