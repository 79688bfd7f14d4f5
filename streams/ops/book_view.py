"""The state of a live book as an operator sees it: what its events show, and whether its workers run.

A view has two sources. The desk's *progress report* (`JournalProcessed`) sums up the book at one journal record. The
*projection* is rebuilt from single events; it has more detail, but misses whatever was too old to be read.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Literal

import msgspec

from quorum.agents.breakers.strategy import SILENT_BREAKER
from quorum.agents.policy.executor_kind import shows_real_executor
from quorum.ledger.money import add, subtract, total
from quorum.projection.projection import EquityPoint, Projection
from quorum.projection.state import AccountKind, Money, State, Status, kind_of_money, price_state
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, Event, venue_of
from quorum.schemas.book.settings import MarkMinutes
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, BookResumed, Command, KillSwitchPulled
from quorum.schemas.events.decisions import ConfirmationRequested, NewsFlagged
from quorum.schemas.events.execution import OrderAccepted, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised, BookValue, ExecutorReported, Failure, ProcessingFailed

MAX_RECORD_AGE_NS = 10 * NS_PER_S
"""The age above which a book's last journal record counts as old.

Clock events come every second, so such a book has no worker, or its desk is behind.
"""
ASSUME_PROCESSED_AFTER_NS = NS_PER_MIN
"""A command is assumed to be processed once the desk's time is this far past the command's."""
MAX_EXECUTOR_SILENCE_NS = 30 * NS_PER_S
"""The age of an executor's last report above which the executor counts as missing."""
MAX_ORDER_WAIT_NS = 10 * NS_PER_S
"""How long the user's own executor or the simulated one may leave an order unanswered before that is reported."""
CHECK_EXECUTOR_ADVICE = "read its log, and check the position at the venue"
UNANSWERED_ORDER_TEXT = f"has not answered an order; {CHECK_EXECUTOR_ADVICE}"
LateRole = Literal["sequencer", "desk", "strategy", "executor"]


class _Instrument(msgspec.Struct):
    id: str
    tick_size: Decimal | None = None
    lot_size: Decimal = Decimal(0)


class _Venue(msgspec.Struct):
    latency_ms: int = 0


class _Settings(msgspec.Struct):
    """The few settings that a view needs. Others are ignored, so the settings of a newer version can be read."""

    cash: Decimal | None = None
    currency: str = ""
    mark_every_min: MarkMinutes = 60
    venue: _Venue = msgspec.field(default_factory=_Venue)
    instruments: list[_Instrument] = []
    accounts: dict[str, AccountKind] = {}


class BookBacklog(msgspec.Struct, frozen=True, kw_only=True):
    """What waits for a book's sequencer and for its desk. The defaults stand for a log that is not watched for that."""

    unread_inputs: dict[str, int] = {}
    """By topic, the offsets that the sequencer has not read. They include the records of other books."""
    inputs_age_s: float = 0.0
    """For how long the oldest of them is known to have waited."""
    are_inputs_late: bool = False
    is_desk_late: bool = False
    slow_desks: tuple[str, ...] = ()
    """The books of the same journal partition for whose desks the sequencer holds prices back."""

    @property
    def late_roles(self) -> list[LateRole]:
        """Return the roles that cause a backlog of inputs, or add to it; none if the inputs are not late."""
        if not self.are_inputs_late:
            return []
        if self.slow_desks:
            return ["desk"]
        return ["sequencer", "desk"] if self.is_desk_late else ["sequencer"]


class BookView(msgspec.Struct, kw_only=True):
    """A book as the topics show it. `None` means that no record read so far contains the value."""

    book: str
    projection: Projection = msgspec.field(default_factory=Projection)
    """The book's positions, orders and breakers, rebuilt from its events.

    Commands are left out, because they count only once the desk has processed them. Filled quantities may be
    incomplete.
    """
    commands: list[BookPaused | BookResumed | KillSwitchPulled] = []
    """The commands of operators that halt or resume the book, in order."""
    other_commands: dict[str, Command] = {}
    """By id, the other commands of operators that the desk may not have processed yet, such as confirmations."""
    alert_cause_ids: set[str] = set()
    """The ids of the events that caused the desk's alerts. The desk answers a command with an alert."""
    desk_refused_ids: set[str] = set()
    """The ids of the commands that the desk has refused, which have no effect."""
    sequencer_refused_ids: set[str] = set()
    """The ids of the commands that the sequencer has refused. No desk sees them unless they are sent again."""
    missing_topics: set[str] = set()
    """The topics of the book's log that do not exist."""
    blocked_partitions_message: str = ""
    """A message naming the partitions where an open transaction may delay the book's records; empty if none."""
    may_lack_old_records: bool = False
    """Whether only the newest records were read, so that `projection` may lack an old order."""
    has_settings: bool = False
    is_down: bool = False
    """Whether no process runs this book's SQLite log. On Kafka, only a silent journal shows that a book is down."""
    is_shut_down: bool = False
    """Whether a book that is down was stopped on purpose, and has not crashed."""
    continues_with: str = ""
    """The command line that continues a book that is down; empty if its log does not say."""
    begun_at: int = 0
    """When the book's first journal record was observed; 0 if unknown."""
    seq: int | None = None
    """The last journal record that the desk has processed. The desk's last progress report is about this record."""
    reported_gross_quantity: Decimal | None = None
    """The sum of the absolute positions in the progress report, which serves as a checksum."""
    reported_positions: dict[str, Decimal] | None = None
    """The positions in the progress report, by instrument; None if unknown or too many to list."""
    reported_order_count: int = 0
    """The number of working orders in the progress report."""
    valuation: BookValue | None = None
    """The book's equity and position values in the progress report."""
    manually_traded_instruments: tuple[str, ...] = ()
    """The instruments that the strategy leaves alone because of a manual trade."""
    instruments_awaiting_new_signal: tuple[str, ...] = ()
    """The instruments in which the book awaits a new signal."""
    last_position_change_seq: int = 0
    """The journal record that caused the newest change of a position."""
    last_position_changes: dict[str, PositionChanged] = {}
    """The newest change of each instrument's position, even if that has closed it."""
    journal_seq: int | None = None
    """The last record of the book's journal."""
    journal_written_at: int = 0
    """When the last record of the book's journal partition was written."""
    backlog: BookBacklog = BookBacklog()
    desk_time: int = 0
    """The desk's time: when the last record that it has processed was observed."""
    confirmation_ids: set[str] = set()
    """The ids of all requests for a confirmation, including those that were decided."""
    manual_trade_ids: set[str] = set()
    """The ids of the requests for manual trades, finished or not."""
    bars_needed: int = 0
    """The number of bars that must still close before the book's rule can decide."""
    warm_at: int = 0
    """When the book is expected to have those bars."""
    last_alert: AlertRaised | ProcessingFailed | None = None
    last_critical_alert: AlertRaised | None = None
    price_hold_alerts: dict[str, AlertRaised] = {}
    """By instrument, a feed's newest alert about withholding its prices. Severity "info" means that it has stopped."""
    instruments: tuple[str, ...] = ()
    tick_sizes: dict[str, Decimal | None] = {}
    lot_sizes: dict[str, Decimal] = {}
    currency: str = ""
    configured_money: Money = "unknown"
    """The kind of money according to the book's settings."""
    has_seen_real_executor: bool = False
    """Whether an executor other than the simulated exchange trades the book."""
    accounts: tuple[str, ...] = ()
    """The venues at which the book names an account."""
    quorum_executor_venues: tuple[str, ...] = ()
    """The venues in `accounts` at which Quorum's executor trades. A user's own executor sends no reports."""
    executors: dict[str, ExecutorReported] = {}
    """The newest report of each venue's executor."""
    unanswered_since: int = 0
    """Since when an order has had no answer, according to the progress report; 0 if all have one."""
    instruments_with_stalled_order: tuple[str, ...] = ()
    """The instruments with an order that should have ended, according to the progress report."""
    halts: dict[str, str] = {}
    """By breaker that halts the whole book, the text of its alert, according to the progress report."""
    unbooked: dict[str, Decimal | None] = {}
    """By instrument, the signed quantity of the fills that were not booked. See `JournalProcessed.unbooked`."""
    failure_before_kill: Failure | None = None
    """Why the book has stopped, if a kill has since made its desk close it, according to the progress report."""
    last_rejection: OrderRejected | None = None
    """The newest rejection by an executor or a venue."""
    simulated_latency_ns: int = 0
    """The one-way latency of the simulated exchange."""
    mark_every_ns: int = NS_PER_MIN
    cash_setting_by_seq: dict[int, Decimal] = {}
    """The setting `cash`, by the journal record from which it applies."""

    # Updates

    def apply_settings(self, event: BookChanged) -> None:
        """Update the view's accounts, instruments and cash from new settings, even if a newer version wrote them."""
        self.has_settings = True
        self.projection.apply(event)
        is_book_start = event.seq == 1
        if is_book_start:
            self.begun_at = event.observed_at

        # A book with unreadable settings is still shown, without the values below.
        with suppress(*UNREADABLE):
            settings = msgspec.json.decode(event.settings, type=_Settings)
            accounts = settings.accounts
            self.accounts = tuple(accounts)
            self.quorum_executor_venues = tuple(venue for venue, account in accounts.items() if account.kind != "own")
            self.configured_money = kind_of_money(accounts.values())
            self.currency = settings.currency

            self.instruments = tuple(instrument.id for instrument in settings.instruments)
            self.tick_sizes = {instrument.id: instrument.tick_size for instrument in settings.instruments}
            self.lot_sizes = {instrument.id: instrument.lot_size for instrument in settings.instruments}
            self.simulated_latency_ns = settings.venue.latency_ms * NS_PER_MS
            self.mark_every_ns = settings.mark_every_min * NS_PER_MIN

            if settings.cash is not None:
                self.cash_setting_by_seq[event.seq] = settings.cash

                # Until its equity is first marked, a new book is worth its starting cash.
                if is_book_start and self.projection.mark is None:
                    self.projection.mark = EquityPoint(event.observed_at, settings.cash, Decimal(0), event.seq)

    def flag_real_executor_if_shown_by(self, acceptance: OrderAccepted) -> None:
        """Set `has_seen_real_executor` if an executor other than the simulated exchange has accepted this order."""
        self.has_seen_real_executor |= shows_real_executor(acceptance)

    # Executors

    @property
    def money_kind(self) -> Money:
        """Return the kind of money at stake.

        A book whose settings name no account at a venue normally trades on paper. If a real executor has taken its
        orders instead of the simulated exchange, that is the user's own, and the money may be real.
        """
        if self.configured_money == "paper" and self.has_seen_real_executor:
            return "unknown"
        return self.configured_money

    def venue_problems(self, now: int, *, with_mismatches: bool = True, with_entry_bans: bool = True) -> Iterator[str]:
        """Yield a message for each reason why the book's orders are not executed at `now`, such as a silent executor.

        `with_mismatches=False` leaves out executors that report a mismatch with their account.
        `with_entry_bans=False` leaves out those whose problem blocks only entries.
        """
        unanswered_ns = self._unanswered_ns

        # The user's own executor trades any account that Quorum's does not. It may also have taken the orders of a book
        # without accounts, which would otherwise trade on paper. Any real executor of such a book is the user's.
        venues_with_account = self.accounts
        has_own_executor_account = venues_with_account != self.quorum_executor_venues
        has_own_executor = has_own_executor_account or (self.has_seen_real_executor and not self.accounts)
        paper_round_trip_ns = 2 * self.simulated_latency_ns

        if has_own_executor and unanswered_ns > MAX_ORDER_WAIT_NS:
            yield f"your executor {UNANSWERED_ORDER_TEXT}"
        elif not self.accounts and unanswered_ns > MAX_ORDER_WAIT_NS + paper_round_trip_ns:
            yield "its paper orders are not answered; start `quorum ops worker executor`, or read that worker's log"
        elif unanswered_ns > MAX_EXECUTOR_SILENCE_NS and not any(self._quorum_executor_problems(now)):
            # Quorum's executor gets more time, because it may wait for the venue at first.
            yield f"the executor {UNANSWERED_ORDER_TEXT}"
        elif self.instruments_with_stalled_order:
            executor = "your executor" if has_own_executor else "the executor"
            instruments = ", ".join(self.instruments_with_stalled_order)
            yield f"{executor} has not ended an order in {instruments} that was due; {CHECK_EXECUTOR_ADVICE}"

        yield from self._quorum_executor_problems(now, with_mismatches=with_mismatches, with_entry_bans=with_entry_bans)

    @property
    def _unanswered_ns(self) -> int:
        """Return for how long an order has had no answer, by the desk's time; 0 if all have one."""
        return self.desk_time - self.unanswered_since if self.unanswered_since else 0

    def _is_executor_silent(self, venue: str, now: int) -> bool:
        """Return whether Quorum's executor at a venue has sent no report lately."""
        report = self.executors.get(venue)
        return report is None or now - report.observed_at > MAX_EXECUTOR_SILENCE_NS

    def _quorum_executor_problems(
        self, now: int, *, with_mismatches: bool = True, with_entry_bans: bool = True
    ) -> Iterator[str]:
        """Yield a message for each venue at which Quorum's executor is silent or reports a problem."""
        for venue in self.quorum_executor_venues:
            if self._is_executor_silent(venue, now):
                yield f"no executor reports from {venue}; run `quorum ops worker executor BOOK.yaml --venue {venue}`"
                continue

            report = self.executors[venue]
            is_omitted_mismatch = report.has_difference and not with_mismatches
            is_omitted_entry_ban = report.only_bans_entries and not with_entry_bans
            if report.problem and not (is_omitted_mismatch or is_omitted_entry_ban):
                yield f"executor at {venue}: {report.problem}"

    # Cash, positions and orders

    @property
    def cash(self) -> Decimal | None:
        """Return the last recorded cash, adjusted for later deposits and withdrawals; None if unknown."""
        # Cash is recorded with every change of a position and every equity mark.
        recorded_cash = self.projection.cash
        equity_mark = self.projection.mark
        recorded_seq = max(self.last_position_change_seq, equity_mark.seq if equity_mark else 0)

        # An operator deposits or withdraws money by changing the setting `cash`.
        cash_settings = self.cash_setting_by_seq
        earlier_seqs = [seq for seq in cash_settings if seq <= recorded_seq]
        if recorded_cash is None or not earlier_seqs:
            return recorded_cash
        net_deposits = subtract(cash_settings[max(cash_settings)], cash_settings[max(earlier_seqs)])
        return add(recorded_cash, net_deposits)

    @property
    def equity_mark(self) -> EquityPoint | None:
        """Return equity and profit at the desk's latest prices, or else the last equity sample; None without either."""
        if self.valuation is None:
            return self.projection.mark
        return EquityPoint(self.desk_time, self.valuation.equity, self.valuation.profit)

    def profit_today(self, now: int) -> Decimal | None:
        """Return the profit since midnight UTC.

        Return None if the profit at midnight is unknown, or if the book has not yet reached the day of `now`.
        """
        # Equity is marked at multiples of an interval, and midnight need not be one of them.
        midnight = now - now % NS_PER_DAY
        was_marked_at_midnight = midnight % self.mark_every_ns == 0
        if not was_marked_at_midnight and self.begun_at < midnight:
            return None

        has_reached_today = self.projection.day == now // NS_PER_DAY
        if self.equity_mark is None or not has_reached_today:
            return None
        return self.projection.profit_today(self.equity_mark.profit)

    def matches_reported_gross_quantity(self, positions: Iterable[Decimal]) -> bool:
        """Return whether positions add up to the gross quantity in the desk's progress report, which is their checksum.

        They do not if records of the topic `portfolio` are missing.
        """
        gross_quantity = total(position.copy_abs() for position in positions)
        return self.reported_gross_quantity in (None, gross_quantity)

    @property
    def working_order_count(self) -> int:
        """Return the number of working orders, including those that only the desk still knows."""
        return max(self.reported_order_count, len(self.projection.orders))

    @property
    def has_nothing_open(self) -> bool:
        """Return whether the book is known to have no position and no order."""
        return self.knows_positions and not (self.positions or self.working_order_count or self.unbooked)

    @property
    def positions(self) -> dict[str, Decimal]:
        """Return the signed position by instrument: the desk's last report, updated with later position changes.

        The topic `portfolio` alone is used only without such a report, because it may lack records, or have some that a
        restored journal has lost.
        """
        if self.reported_positions is None:
            return self._projected_positions

        positions = dict(self.reported_positions)
        for instrument, change in self.last_position_changes.items():
            is_after_report = change.seq > self._processed_seq
            # `seq` goes back when a journal is restored. So a change with a higher one than the change that was written
            # last stems from records that the journal has lost.
            is_from_lost_record = change.seq > self.last_position_change_seq
            if is_after_report and not is_from_lost_record:
                positions[instrument] = change.quantity
        return {instrument: position for instrument, position in sorted(positions.items()) if position != 0}

    @property
    def _projected_positions(self) -> dict[str, Decimal]:
        """Return the signed position by instrument according to single events alone, without the desk's report."""
        return {instrument: change.quantity for instrument, change in sorted(self.projection.positions.items())}

    @property
    def knows_positions(self) -> bool:
        """Return whether `positions` is reliable: it matches the desk's checksum, or is newer than that checksum."""
        is_newer_than_checksum = self.last_position_change_seq > self._processed_seq
        return is_newer_than_checksum or self.matches_reported_gross_quantity(self.positions.values())

    @property
    def projection_has_all_positions(self) -> bool:
        """Return whether `positions` is reliable and equals the positions in `projection`."""
        return self.knows_positions and self.positions == self._projected_positions

    @property
    def unbooked_positions(self) -> list[str]:
        """Describe each position that a venue may have because of fills that the desk did not book.

        Only an own executor's accounts are in doubt: Quorum's executor reads its account itself, and a paper account
        has no real positions.
        """
        has_only_quorum_executors = bool(self.accounts) and self.accounts == self.quorum_executor_venues
        if self.money_kind == "paper" or has_only_quorum_executors:
            return []

        descriptions = []
        for instrument, unbooked_quantity in self.unbooked.items():
            if venue_of(instrument) in self.quorum_executor_venues:
                continue
            if unbooked_quantity is None:
                # The book's name stands in for the instrument if that is unknown too.
                where = "" if instrument == self.book else f" in {instrument}"
                descriptions.append(f"an unknown position{where}, because fills may not have been booked")
            else:
                booked_position = self.positions.get(instrument, Decimal(0))
                venue_position = add(booked_position, unbooked_quantity)
                descriptions.append(
                    f"{venue_position:f} {instrument} at the venue (the book counts {booked_position:f}, and has not"
                    f" booked fills of {unbooked_quantity:+f})"
                )
        return descriptions

    # The desk's progress, and commands

    @property
    def has_lost_settings(self) -> bool:
        """Return whether the book has been running although topic `books` has no settings for it."""
        has_been_running = max(self.seq or 0, self.journal_seq or 0) > 1
        return has_been_running and not (self.has_settings or self.projection.is_retired)

    @property
    def _processed_seq(self) -> int:
        """Return the last journal record that the desk has processed; -1 if no progress report was read."""
        return -1 if self.seq is None else self.seq

    @property
    def lag(self) -> int | None:
        """Return how many journal records the desk has not processed; None if unknown."""
        if self.seq is None or self.journal_seq is None:
            return None
        return max(0, self.journal_seq - self.seq)

    @property
    def stop_reason(self) -> str:
        """Return why the desk has stopped the book; empty if it has not."""
        reason = self.projection.failure(self._processed_seq)
        failure = self.failure_before_kill
        if failure and not reason:
            return f"agent {failure.agent} failed at record {failure.seq}: {failure.error}; the book has been killed"
        return reason

    @property
    def stopped_at_seq(self) -> int:
        """Return the first journal record that the desk of a stopped book could not process."""
        return self.failure_before_kill.seq if self.failure_before_kill else self._processed_seq + 1

    @property
    def commanded_status(self) -> str:
        """Return "paused", "closing" or "killed" if the desk has processed such a command that still holds; else ""."""
        return self._projection_with_commands().halt_status or ""

    def _projection_with_commands(self) -> Projection:
        """Return a copy of the projection, with the operators' commands applied that the desk has accepted."""
        projection = self.projection.copy()

        # A position that the desk no longer has must not make a killed book look as if it were still closing.
        open_positions = self.positions
        projection.positions = {
            instrument: change for instrument, change in projection.positions.items() if instrument in open_positions
        }

        for command in self.commands:
            if command.id not in self.desk_refused_ids and self.has_processed(command):
                projection.apply(command)
        return projection

    @property
    def pending_commands(self) -> list[Command]:
        """Return the commands that the desk has yet to process, oldest first."""
        halts = [each for each in self.commands if not self.has_processed(each)]

        # The desk answers some of the others with no alert, so only its time tells.
        others = [each for each in self.other_commands.values() if each.observed_at > self.desk_time]
        answered = self.sequencer_refused_ids, self.alert_cause_ids
        pending = {each.id: each for each in (*halts, *others) if not any(each.id in ids for ids in answered)}
        return sorted(pending.values(), key=lambda each: each.observed_at)

    def note_command(self, command: Command) -> None:
        """Keep a command that neither halts nor resumes the book, for as long as it may be pending."""
        commands = (*self.other_commands.values(), command)
        self.other_commands = {each.id: each for each in commands if each.observed_at > self.desk_time}

    def has_processed(self, command: Event) -> bool:
        """Return whether the desk has processed a command."""
        if command.id in self.alert_cause_ids:
            return True

        # The alert that answered it may be too old to be read, so the desk's time decides.
        is_desk_long_past = self.desk_time > command.observed_at + ASSUME_PROCESSED_AFTER_NS
        return is_desk_long_past and command.id not in self.sequencer_refused_ids

    # The overall state

    def state(self, now: int, timeline_status: Status | None = None) -> State:
        """Return the book's overall state at `now`, such as "running", "paused" or "no worker".

        A missing worker takes precedence over commands and breakers, and those over stale prices. A caller that tracks
        commands and breakers in a timeline, instead of in this view, passes `timeline_status`.
        """
        projected_status = self._projection_with_commands().status(self.instruments, self._processed_seq)
        if projected_status == "retired":
            return projected_status
        if self.stop_reason:
            return "stopped"

        # Clock events come every second. If the desk's time is old although nothing has a backlog, nobody writes them.
        is_desk_time_old = now - self.desk_time > MAX_RECORD_AGE_NS
        is_journal_silent = now - self.journal_written_at > MAX_RECORD_AGE_NS
        has_backlog = self.lag != 0 or self.backlog.are_inputs_late
        if self.is_down or is_journal_silent or (is_desk_time_old and not has_backlog):
            return "no worker"
        if is_desk_time_old or self.backlog.are_inputs_late:
            return "behind"
        if any(self.venue_problems(now)):
            return "no venue"
        return self._state_checked_against_desk(timeline_status or projected_status)

    def late_roles(self, state: State, now: int) -> list[LateRole]:
        """Return the roles that are missing or cannot keep up, given the book's `state` at `now`.

        A strategy and an executor answer through the sequencer and the desk, so they count only while those keep up.
        """
        if state in ("retired", "stopped") or self.is_down:
            return []
        if state == "no worker":
            return ["sequencer"]
        if state == "behind":
            return self.backlog.late_roles or ["desk"]

        roles: list[LateRole] = []
        if SILENT_BREAKER in self.halts:
            roles.append("strategy")
        is_executor_silent = any(self._is_executor_silent(venue, now) for venue in self.quorum_executor_venues)
        if state == "no venue" and (is_executor_silent or self._unanswered_ns > MAX_ORDER_WAIT_NS):
            roles.append("executor")
        return roles

    def _state_checked_against_desk(self, projected_status: Status) -> State:
        """Return the status that the events show, corrected by the desk's progress report and the prices' age."""
        # A kill is complete only once the desk itself is known to have no order and no position.
        may_have_exposure = (
            self.reported_order_count > 0
            or bool(self.reported_positions or self.unbooked_positions)
            or not self.knows_positions
        )
        if projected_status == "killed" and may_have_exposure:
            return "closing"
        if projected_status != "running":
            return projected_status

        if self.halts:  # the event that tripped the breaker may be too old to be read
            return "halted"
        return "stale prices" if self.withheld_price_reasons else price_state(self.valuation)

    @property
    def withheld_price_reasons(self) -> list[str]:
        """Return the texts of the alerts with which feeds say that they withhold prices, where that still applies."""
        # A valuation has a price time for each position or, if the book is flat, only the oldest of all instruments.
        priced_at: dict[str, int] = {}
        default_priced_at = 0
        if self.valuation and self.valuation.positions:
            priced_at = {position.instrument: position.priced_at for position in self.valuation.positions}
        elif self.valuation:
            default_priced_at = self.valuation.priced_at

        reasons = []
        for instrument, alert in sorted(self.price_hold_alerts.items()):
            # A feed announces the end of a hold with severity "info". One that was restarted does not, so a later price
            # or a day's wait ends the hold too.
            has_later_price = alert.observed_at < priced_at.get(instrument, default_priced_at)
            has_expired = alert.observed_at < self.desk_time - NS_PER_DAY
            has_ended = alert.severity == "info" or has_later_price or has_expired
            if instrument in self.instruments and not has_ended:
                reasons.append(alert.text)
        return reasons

    @property
    def current_alert(self) -> AlertRaised | ProcessingFailed | None:
        """Return the alert to show to an operator, which is usually the newest."""
        if self.stop_reason:
            return self.last_alert

        # A breaker with no reset time (`until` is 0) waits for an operator. While one does, routine alerts must not
        # hide a critical alert that was raised since it tripped.
        indefinite_trips = (trip for trip in self.projection.breakers.values() if trip.until == 0)
        halted_at = min((trip.observed_at for trip in indefinite_trips), default=0)
        if self.last_critical_alert and 0 < halted_at <= self.last_critical_alert.observed_at:
            return self.last_critical_alert

        # The book is not stopped, so it has got past any failure.
        return None if isinstance(self.last_alert, ProcessingFailed) else self.last_alert

    # What waits for a person

    def open_confirmations(self, now: int) -> list[ConfirmationRequested]:
        """Return the trades that a person may confirm at `now`, oldest first."""
        return [request for request in self.projection.confirmations.values() if request.expires_at > now]

    def texts_to_review(self, now: int) -> list[NewsFlagged]:
        """Return the texts that a person may accept at `now`, oldest first."""
        return [text for text in self.projection.flagged.values() if text.expires_at >= now]


def describe_trade(request: ConfirmationRequested) -> str:
    """Describe the trade that a person is asked to confirm, with every order that it would send."""
    trade = f"{request.side} {request.quantity:f} {request.instrument}"
    if request.target:
        trade += f" to be {request.target}"

    # A reversal sends two orders, and the first closes the old position.
    if request.closes and request.target != "flat":
        trade = f"close the position of {request.closes:f}, then {trade}"

    breaker_warning = f"; the {request.breaker} breaker is open" if request.breaker else ""
    return f"{trade}, notional {request.notional:,f}{breaker_warning}"
