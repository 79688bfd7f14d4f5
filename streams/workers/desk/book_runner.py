"""Feeds one book its journal records, on Kafka or in an embedded log. `BookRunner.feed` leads to `agents.step`.

Around the pure desk, the runner keeps what live trading needs: the `seq` that the state reflects, a hash of the output,
the requests that await an executor's answer, and the failure that has stopped the book.
"""

import zlib
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b, sha256
from itertools import islice

import msgspec

from quorum.agents.desk import Desk
from quorum.agents.ingestion import indicators
from quorum.agents.running import locked_symbols, open_positions, unbooked_quantities
from quorum.agents.settings import strategy_settings
from quorum.agents.state.snapshot import NEVER
from quorum.agents.stoppable import StoppableBook
from quorum.ledger.money import plain, total
from quorum.replay.code_version import Software, this_software
from quorum.replay.commit import this_commit
from quorum.schemas.base import NS_PER_S, Event, derived_event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError, StoppedError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import HALTING, BreakerReset, BreakerTripped
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised, JournalProcessed, ProcessingFailed, StateSaved, failure_of
from quorum.schemas.events.placements import OtherHoldingChanged
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.fields import LATEST_NS, MAX_BLOB_BYTES
from quorum.schemas.migrations.states import lifted_book_runner
from quorum.schemas.topics import ORDERS, REQUESTS, TOPIC_OF
from quorum.streams.pace import TICK_NS
from quorum.streams.workers.desk.executor_watch import ExecutorWatch
from quorum.streams.workers.desk.gaps import split_at_gap
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.desk.valuation import MAX_NAMED_INSTRUMENTS, value_of

COMPRESSION = 1
"""zlib's fastest level; snapshots consist mostly of ids."""
PRICES_AND_CLOCK = frozenset((*MARKET_EVENTS, ClockTicked))
MAX_SUMMARY_AGE = 5_000
"""Number of journal records after which the summary in a progress report is renewed, even if no time has passed."""
Repeatable = OrderRequested | CancelRequested | CorporateActionApplied
"""The requests that the desk may safely send again.

Write-offs are excluded, because a late repeat could remove a newer position from the book.
"""


class BookRunnerState(msgspec.Struct, frozen=True):
    """The content of a desk's snapshot: the encoded book, and the attributes of its `BookRunner`."""

    encoded_book: bytes = msgspec.field(name="book")
    order_count: int = msgspec.field(name="orders")
    question_count: int = msgspec.field(name="requests")
    output_hash: bytes = msgspec.field(name="outputs")
    software: Software
    unanswered: list[Repeatable] = []
    strategy_bars_needed: int = msgspec.field(name="strategy_needs", default=0)
    executor_watch: ExecutorWatch = msgspec.field(name="executor", default_factory=ExecutorWatch)
    halt_reasons: dict[str, str] = msgspec.field(name="halts", default_factory=dict)


def unanswered(desk: Desk, events: Iterable[Event], records: Sequence[Event]) -> Iterator[Repeatable]:
    """Yield the requests among the desk's `events` that still await the answer of Quorum's executor.

    `records` are the journal records that the desk has just applied, which may contain answers.
    """
    for event in events:
        if not isinstance(event, Repeatable):
            continue

        # A user's own executor may recognize repeats only from the topic `orders`, and would place an order twice if
        # that topic had lost the original. So nothing is repeated for it.
        _, _, venue = event.instrument.partition("@")
        account = desk.book.accounts.get(venue)
        if account and account.kind != "own" and _awaits_answer(desk, event, records):
            yield event


def _awaits_answer(desk: Desk, request: Repeatable, records: Sequence[Event]) -> bool:
    """Return whether a request still needs an executor's answer, after the desk has applied the journal `records`."""
    # An executor answers a corporate action such as a split with `OtherHoldingChanged`. A dividend needs no answer.
    if isinstance(request, CorporateActionApplied):
        answered_ids = (record.cause for record in records if isinstance(record, OtherHoldingChanged))
        return request.action != "dividend" and request.id not in answered_ids

    instrument = desk.instruments.get(request.instrument)
    if instrument is None:
        return False
    open_orders = instrument.orders.working | instrument.orders.protective

    # A cancel is answered once its order has ended, and an order once it is accepted, has a fill or has ended.
    if isinstance(request, CancelRequested):
        return request.order in open_orders
    order = open_orders.get(request.id)
    return order is not None and not (order.is_accepted or order.has_filled)


def _halt_reason(trip: BreakerTripped, trip_index: int, events: Sequence[Event]) -> str:
    """Return the text of the alert that came with a breaker's trip, or the trip's `reason` if it has no alert.

    The trip is at `trip_index` in the desk's `events`, and its alert is next to it.
    """
    # A breaker that measures something against a limit first trips, and then alerts with the measurement. One without
    # a limit, as for a difference from the venue, first alerts about the problem.
    alert_index = trip_index + 1 if trip.limit else trip_index - 1
    alert = events[alert_index] if 0 <= alert_index < len(events) else None
    return alert.text if type(alert) is AlertRaised else trip.reason


class BookRunner:
    """Runs one book on this worker. After a failure, the book processes no more records until it is killed."""

    def __init__(self, name: str, book: Book | None = None) -> None:
        """Start at the beginning of the journal. Pass `book` if the journal does not contain its settings."""
        self.name = name
        self.running = StoppableBook(name, book)
        self._git_commit = this_commit()  # now, before the checkout can move on
        self.software = this_software()
        """Software that produced the state."""
        self.seq = 0
        """Last journal record that the state reflects."""
        self.read_seq = 0
        """Last journal record that the runner has seen. It is ahead of `seq` while the book has stopped."""
        self.seq_reported_by_other_desk = 0
        """How far a desk with other decisions has come. This state lacks its orders, so up to there a stop is final."""
        self.now = 0
        self.orders = 0
        """Number of orders and cancels requested so far. Like `requests`, it is named as in a progress report."""
        self.requests = 0
        """Number of questions sent to models so far."""
        self.output_hash = b""
        """Chained hash of the ids of all events emitted so far."""
        self.unanswered: list[Repeatable] = []
        """Requests of which the executor may have no copy."""
        self._executor_watch = ExecutorWatch()
        self._halt_reasons: dict[str, str] = {}
        """By breaker that halts the whole book, the text of its alert. Readers of `alerts` may no longer find it."""
        self.failure: ProcessingFailed | None = None
        """Why the book processes no records. It is None again once a kill has begun to wind the book down."""
        self.is_stopped_for_good = False
        """Whether not even a kill is processed."""
        self._summarized: JournalProcessed | None = None
        """The last progress report with a new summary, for as long as only prices and the time have changed."""
        self._bars_needed_at_last_answer = 0
        """Number of bars that the strategy still needed at its last answer; 1 until its first."""

    @property
    def due(self) -> int:
        """Time of the next clock event that the book needs, in ns."""
        return NEVER if self.failure else self.running.due

    @property
    def is_stopped(self) -> bool:
        """Whether the book has failed, even if a kill is closing it or has done so."""
        return self.failure is not None or self.running.stop is not None

    def has_applied(self, seq: int) -> bool:
        """Return whether the book has come to a journal record, and not passed over it between a stop and its kill."""
        stop = self.running.stop
        return seq <= self.seq and not (stop and stop.failure.seq <= seq < stop.winds_down_from)

    @property
    def awaits_strategy(self) -> bool:
        """Whether the desk waits for an answer of the strategy or the risk file."""
        desk = None if self.is_stopped else self.running.desk
        return desk is not None and (
            desk.awaited_answers.overdue_at != NEVER or desk.risk_state.current_check is not None
        )

    def feed(self, records: Sequence[Event]) -> list[Event]:
        """Apply journal records to the book in order, skipping those already applied, and return the resulting events.

        If a record is missing or cannot be applied, the book stops before it, and an event reports that. It then emits
        nothing until a kill comes, from which on it closes what is open; see `agents/stoppable.py`.
        """
        emitted: list[Event] = []
        while not self.is_stopped_for_good:
            new_records, after_gap = split_at_gap(records, self.read_seq)
            if new_records:
                self.read_seq = new_records[-1].seq
                emitted += self._apply_all(new_records)
            if after_gap is None or self.is_stopped_for_good:
                break
            emitted += self._stop_at_gap(after_gap)
        return emitted

    def _stop_at_gap(self, after_gap: Event) -> list[Event]:
        """Stop the book because a missing record may be a fill or a kill. Return the report, if this is the first."""
        remedy = "see docs/runbook.md#gap-in-the-journal"
        reason = f"record {after_gap.seq:,} follows {self.read_seq:,}; {remedy}"
        gap = StoppedError("journal", after_gap.id, self.read_seq + 1, reason)
        report: list[Event] = [] if self.is_stopped else [self._stop_until_killed(gap, after_gap.observed_at)]
        self.running.stop_at_gap(gap)
        self.read_seq = after_gap.seq - 1
        return report

    def _apply_all(self, new_records: Sequence[Event]) -> list[Event]:
        """Apply records that continue the journal without a gap, and return their events."""
        emitted: list[Event] = []
        desk_before = self.running.desk
        try:
            for record, outcome in self.running.decisions(new_records):
                if isinstance(outcome, StoppedError):
                    self._advance_past_skipped(new_records, record.seq)
                    emitted.append(self._stop_until_killed(outcome, new_records[-1].observed_at))
                    if self.is_stopped_for_good:
                        break
                else:
                    self._track(record, outcome, desk_before)
                    emitted += outcome
                desk_before = self.running.desk
        except StoppedError as error:
            if not self.is_stopped:  # not even the last good state could be rebuilt
                self._advance_past_skipped(new_records, error.seq)
            emitted.append(self.stop(error, new_records[-1].observed_at))
        except Exception as error:  # noqa: BLE001 - one book's failure must not stop the others
            reason = f"{type(error).__name__}: {error}"
            crash = StoppedError("desk", new_records[0].id, self.seq + 1, reason)
            emitted.append(self.stop(crash, new_records[-1].observed_at))

        # Requests to a real venue are kept until they are answered, so that they can be sent again.
        desk = self.running.desk
        if desk and desk.book.accounts:
            self.unanswered = list(unanswered(desk, (*self.unanswered, *emitted), new_records))
        self._count_and_hash(emitted)
        return emitted

    def _advance_past_skipped(self, records: Sequence[Event], failed_seq: int) -> None:
        """Count the ticks before the record that has failed, which were applied in bulk."""
        if failed_seq > records[0].seq:
            last_skipped = records[failed_seq - records[0].seq - 1]
            self.seq = last_skipped.seq
            self.now = last_skipped.observed_at

    def _count_and_hash(self, emitted: Sequence[Event]) -> None:
        """Add emitted events to the counts of orders and questions, and to the hash of the book's output.

        The progress report has these values, so that another desk can compare its output with this one's.
        """
        topics = [TOPIC_OF[type(event)] for event in emitted]
        self.orders += topics.count(ORDERS)
        self.requests += topics.count(REQUESTS)
        for event in emitted:
            if type(event) is not ProcessingFailed:  # it belongs to a record that has not been processed
                self.output_hash = blake2b(self.output_hash + event.id.encode(), digest_size=16).digest()

    def _track(self, record: Event, events: Sequence[Event], desk_before: Desk | None) -> None:
        """Track the executor, halts and the strategy's warm-up after the book has emitted `events` for a record."""
        desk = self.running.desk  # new settings replace it
        self.failure = None
        self.seq = record.seq
        self.now = record.observed_at

        # Most prices cause no event, and then there is nothing to track.
        if desk and (events or type(record) not in MARKET_EVENTS):
            self._executor_watch.track(desk, record, events)
            self._track_halts(events)

        if events or type(record) not in PRICES_AND_CLOCK:
            self._summarized = None

        # A strategy says in each answer how many bars it still needs to warm up.
        if type(record) is TargetsStated:
            self._bars_needed_at_last_answer = record.bars_needed
        elif desk is not desk_before and desk:
            self._on_new_settings(desk_before, desk)

    def _on_new_settings(self, old_desk: Desk | None, new_desk: Desk) -> None:
        """Start counting the strategy's warm-up again if new settings have changed the strategy, or are the first."""
        if old_desk is None or strategy_settings(old_desk.book) != strategy_settings(new_desk.book):
            # A strategy that answers every bar is not known to be warm before its first answer, which takes one bar.
            self._bars_needed_at_last_answer = 1 if new_desk.expects_strategy_reply_per_bar else 0

    def _track_halts(self, events: Sequence[Event]) -> None:
        """Remember why a breaker has halted the whole book, until it is reset. `events` follow from one record."""
        for index, event in enumerate(events):
            if type(event) is BreakerReset and event.key == self.name:
                self._halt_reasons.pop(event.rule, None)
            elif type(event) is BreakerTripped and event.key == self.name and event.response in HALTING:
                self._halt_reasons.setdefault(event.rule, _halt_reason(event, index, events))

    def reminders(self) -> list[Event]:
        """Return the requests that the executor should get again, and the alerts about it that are due."""
        desk = self.running.desk
        return self._executor_watch.reminders(desk) if desk and self.failure is None else []

    def stop(self, error: StoppedError, now: int) -> ProcessingFailed:
        """Stop the book so that not even a kill is processed, and return the event that reports why."""
        self.is_stopped_for_good = True
        return self._stop_until_killed(error, now)

    def _stop_until_killed(self, error: StoppedError, now: int) -> ProcessingFailed:
        """Stop the book and return the event that reports why."""
        self.is_stopped_for_good |= error.seq <= self.seq_reported_by_other_desk
        self.failure = failure_of(self.name, error, now)
        self._summarized = None
        return self.failure

    def switch_software(self) -> list[SoftwareChanged]:
        """Switch the book to the running software and return the events that record this for audits."""
        previous = self.software
        self.software = this_software()
        state = zlib.compress(self.running.snapshot(), COMPRESSION)
        change = msgspec.structs.replace(
            self.software_event(self.now),
            previous_version=previous.version,
            previous_code_sha256=previous.code_sha256,
            state_sha256=sha256(state).hexdigest(),
        )

        # An audit continues from this state. One that is too large for one event is split over several.
        events = []
        for number, start in enumerate(range(0, len(state), MAX_BLOB_BYTES)):
            event_id = change.id if number == 0 else f"{change.id}/{number}"
            piece = state[start : start + MAX_BLOB_BYTES]
            events.append(msgspec.structs.replace(change, id=event_id, part=number, state=piece))
        return events

    def software_event(self, at: int) -> SoftwareChanged:
        """Return the event that records which software decides after the last record. `at` is the time in ns."""
        current = this_software()
        fields = {
            "seq": self.seq,
            "version": current.version,
            "code_sha256": current.code_sha256,
            "commit": self._git_commit,
        }
        origin = f"{self.name}/{current.code_sha256}"
        return derived_event(SoftwareChanged, origin, "software", self.seq, book=self.name, at=at, **fields)

    def to_snapshot(self) -> StateSaved:
        """Build a snapshot: the compressed state of the book and this runner, with the `seq` that it reflects."""
        content = BookRunnerState(
            encoded_book=self.running.snapshot(),
            order_count=self.orders,
            question_count=self.requests,
            output_hash=self.output_hash,
            software=self.software,
            unanswered=self.unanswered,
            strategy_bars_needed=self._bars_needed_at_last_answer,
            executor_watch=self._executor_watch,
            halt_reasons=self._halt_reasons,
        )
        state = zlib.compress(msgspec.msgpack.encode(content), COMPRESSION)
        fields = {"seq": self.seq, "state": state, "state_sha256": sha256(state).hexdigest()}
        return derived_event(StateSaved, self.name, "desk-state", self.seq, book=self.name, at=self.now, **fields)

    def restore(self, saved: StateSaved) -> bool:
        """Restore a snapshot. Return False and change nothing if it is damaged, or unreadable to this software."""
        if saved.book != self.name or sha256(saved.state).hexdigest() != saved.state_sha256:
            return False

        running = StoppableBook(self.name)
        try:
            encoded = lifted_book_runner(zlib.decompress(saved.state))
            state = msgspec.msgpack.decode(encoded, type=BookRunnerState)
            running.restore(state.encoded_book)
            if running.desk is None:  # saved by a version that could not read the settings
                return False
        except msgspec.MsgspecError, QuorumError, ValueError, KeyError, IndexError, zlib.error:
            return False

        self.running = running
        self._summarized = None
        self.seq = saved.seq
        self.read_seq = saved.seq
        self.now = saved.observed_at
        self.software = state.software
        self.orders = state.order_count
        self.requests = state.question_count
        self.output_hash = state.output_hash
        self.unanswered = state.unanswered
        self._executor_watch = state.executor_watch
        self._halt_reasons = state.halt_reasons
        self._bars_needed_at_last_answer = state.strategy_bars_needed
        return True

    def progress_report_with_recent_summary(self) -> JournalProcessed | None:
        """Build a progress report that repeats the summary of the last one. Return None if that is out of date.

        A summary values every instrument, which costs more than a fetch of ticks does. While only prices change, it is
        therefore renewed with the sequencer's regular clock event, and in a backlog after `MAX_SUMMARY_AGE` records.
        """
        summarized = self._summarized
        if summarized is None or (summarized.bars_needed > 0 and summarized.bars_needed != self.bars_needed):
            return None
        if self.now // TICK_NS != summarized.observed_at // TICK_NS or self.seq - summarized.seq > MAX_SUMMARY_AGE:
            return None

        current = build_progress_report(self._progress_id(), self.name, self.seq, self.now, due=self.running.due)
        times = {"occurred_at": self.now, "observed_at": self.now, "due": current.due}
        return msgspec.structs.replace(summarized, id=current.id, seq=self.seq, **times)

    def _progress_id(self) -> str:
        return derived_id(f"{self.name}/{self.output_hash.hex()}", "desk", self.seq)

    def progress_report(self) -> JournalProcessed:
        """Build the book's progress report: its `seq`, when it next needs a clock event, and a summary for the status.

        The report's id contains the hash of all emitted event ids, so equal reports mean equal output.
        """
        bars_needed = self.bars_needed
        desk = self.running.desk  # None until the book has settings
        instruments = desk.instrument_list if desk else []
        positions = open_positions(desk) if desk else {}
        stop = self.running.stop if self.running.is_winding_down else None
        unbooked_fill_quantities = unbooked_quantities(desk) if desk else {}
        unbooked_fill_quantities |= dict.fromkeys(stop.in_doubt if stop else ())

        open_order_count = sum(
            len(instrument.orders.working) + len(instrument.orders.protective) for instrument in instruments
        )
        stalled_orders = self._executor_watch.stalled_orders(desk) if desk else []
        names_with_stalled_orders = dict.fromkeys(instrument.name for instrument, _ in stalled_orders)
        traded_by_hand = [instrument.name for instrument in instruments if instrument.goal.is_manual]
        awaiting_new_signal = tuple(islice(locked_symbols(desk), MAX_NAMED_INSTRUMENTS)) if desk else ()

        # A book without accounts looks like paper trading, so the report says if the user's own executor trades it.
        # That is the only kind of executor outside the simulated exchange that such a book can have.
        has_own_executor_without_account = bool(desk and desk.has_seen_real_executor and not desk.book.accounts)

        # The lists of instruments are limited, because a report is published after almost every fetch.
        self._summarized = build_progress_report(
            self._progress_id(),
            self.name,
            self.seq,
            self.now,
            due=self.running.due,
            orders=self.orders,  # the number of orders and cancels so far
            requests=self.requests,  # the number of questions to models so far
            bars_needed=bars_needed,
            warm_at=self.warm_at(bars_needed),
            gross_quantity=plain(total(position.copy_abs() for position in positions.values())),
            positions=positions if len(positions) <= MAX_NAMED_INSTRUMENTS else None,
            working_orders=open_order_count,
            unanswered_since=self._executor_watch.unanswered_since(desk) if desk else 0,
            stalled=tuple(names_with_stalled_orders)[:MAX_NAMED_INSTRUMENTS],
            own_executor=has_own_executor_without_account,
            halts=dict(self._halt_reasons) or None,
            unbooked=unbooked_fill_quantities or None,
            manual=tuple(traded_by_hand[:MAX_NAMED_INSTRUMENTS]),
            locked=awaiting_new_signal,
            valuation=value_of(desk) if desk else None,
            failure=stop.failure if stop else None,
        )
        return self._summarized

    def agrees_with(self, published: JournalProcessed) -> bool:
        """Return whether this desk has emitted the same events as the one that wrote the report `published`."""
        # The id contains a hash of all emitted events. The summary for the status is not compared, because an older
        # report may lack it.
        progress = self.progress_report()
        compared_fields = "id", "seq", "observed_at", "due", "orders", "requests"
        return all(getattr(progress, field) == getattr(published, field) for field in compared_fields)

    def takeover_error(self, published: JournalProcessed) -> StoppedError:
        """Build the error for an upgrade in which the new version does not reproduce the old one's last decisions."""
        reason = (
            f"{self.software} decided up to record {published.seq:,} and saved its state at record {self.seq:,};"
            f" {this_software()} decides otherwise in between. Start that version once and stop it with Ctrl-C, which"
            " saves its state, then start this one"
        )
        # The status hides a failure at a record that the desk has reported as processed. So this one names the next.
        return StoppedError("software", published.id, published.seq + 1, reason)

    @property
    def bars_needed(self) -> int:
        """The number of further bars that the book needs to warm up.

        A strategy reports a number in each of its answers. For a built-in rule, the desk also counts the bars itself,
        and the larger number applies.
        """
        desk = self.running.desk
        if desk is None or desk.book.strategy.code or desk.book.strategy.rule == "external":
            return self._bars_needed_at_last_answer

        # A built-in rule is warm once the instrument with the fewest bars has enough for its indicators.
        fewest_bars = min(instrument.market.bars for instrument in desk.instrument_list)
        return max(self._bars_needed_at_last_answer, indicators.bars_needed(desk.book) - fewest_bars)

    def warm_at(self, bars_needed: int) -> int:
        """Return when `bars_needed` more bars will have closed, if one closes in every interval.

        Return 0 if none are needed, or if the book has not begun.
        """
        desk = self.running.desk
        if desk is None or bars_needed == 0 or self.now == 0:
            return 0
        bar_ns = desk.book.features.bar_s * NS_PER_S
        last_bar_closes_at = (self.now // bar_ns + bars_needed) * bar_ns
        return min(last_bar_closes_at, LATEST_NS - 1)  # an event can carry no later time
