"""The state of a live book: what its events show, plus facts outside the log, such as whether its workers run."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from decimal import Decimal

import msgspec

from quorum.agents.policy.executor_kind import shows_own_executor
from quorum.ledger.money import add, subtract, total
from quorum.projection.projection import EquityPoint, Projection
from quorum.projection.state import AccountKind, Money, State, Status, kind_of_money, price_state
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, Event, venue_of
from quorum.schemas.book.settings import MarkMinutes
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import ConfirmationRequested, NewsFlagged
from quorum.schemas.events.execution import OrderAccepted, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised, BookValue, ExecutorReported, ProcessingFailed

OLD_NS = 10 * NS_PER_S
"""Age in ns above which a book's last entry is old.

Clock entries come every second, so such a book has no worker, or its desk is behind.
"""
ANSWERED_NS = NS_PER_MIN
"""A command is assumed to be processed once the desk's time is this many ns past the command's."""
SILENT_NS = 30 * NS_PER_S
"""Age in ns of an executor's last report above which it counts as missing."""
CHECK_IT = "read its log, and check the position at the venue"
UNANSWERED = f"has not answered an order; {CHECK_IT}"


class _Instrument(msgspec.Struct):
    id: str
    tick_size: Decimal | None = None
    lot_size: Decimal = Decimal(0)


class _Venue(msgspec.Struct):
    latency_ms: int = 0


class _Settings(msgspec.Struct):
    cash: Decimal | None = None
    currency: str = ""
    mark_every_min: MarkMinutes = 60
    venue: _Venue = msgspec.field(default_factory=_Venue)
    instruments: list[_Instrument] = []
    accounts: dict[str, AccountKind] = {}


class BookView(msgspec.Struct, kw_only=True):
    """A book as the topics show it. `None` means that no record read so far contains the value."""

    book: str
    projection: Projection = msgspec.field(default_factory=Projection)
    """The book's positions, orders and breakers, rebuilt from its events.

    Commands are left out, because they count only once the desk has processed them. Filled quantities may be
    incomplete.
    """
    commands: list[BookPaused | BookResumed | KillSwitchPulled] = []
    """Commands of operators, in order."""
    answered: set[str] = set()
    """Ids of the events that caused the desk's alerts, including commands."""
    refused: set[str] = set()
    """Ids of refused commands, which have no effect."""
    unjournaled: set[str] = set()
    """Ids of commands that the sequencer has refused, so that no desk sees them unless they are sent again."""
    missing_topics: set[str] = set()
    """Topics of its log that do not exist."""
    blocked: str = ""
    """A message naming the partitions where an open transaction may hold back the book's records; empty if none."""
    has_settings: bool = False
    is_down: bool = False
    """Whether no process runs this book's SQLite log. On Kafka, only a silent journal shows that a book is down."""
    continues_with: str = ""
    """The command line that continues a book that is down; empty if its log does not say."""
    begun_at: int = 0
    """Time at which its first journal record was observed, in ns; 0 if unknown."""
    seq: int | None = None
    """Last journal record that the desk has processed."""
    gross_quantity: Decimal | None = None
    """Sum of the absolute position quantities that the desk reported at record `seq`, used as a checksum."""
    desk_positions: dict[str, Decimal] | None = None
    """Signed quantity by instrument, as the desk reported at record `seq`; None if unknown or too many to list."""
    desk_orders: int = 0
    """Number of working orders that the desk reported at record `seq`."""
    valuation: BookValue | None = None
    """The book's equity and position values, as the desk reported at record `seq`."""
    manual: tuple[str, ...] = ()
    locked: tuple[str, ...] = ()
    """Instruments in which the book awaits a new signal. `manual` lists those left to an operator."""
    position_seq: int = 0
    """Journal record of the newest change of a position."""
    changes: dict[str, PositionChanged] = {}
    """The newest change of each instrument's position, even if that has closed it."""
    journal_seq: int | None = None
    """Last entry of the book's journal."""
    journal_at: int = 0
    """Time at which the last record of its journal partition was written, in ns."""
    entry_at: int = 0
    """Time at which the desk's last entry was observed, in ns."""
    asked: set[str] = set()
    """Ids of all confirmations, including those that were decided."""
    requests: set[str] = set()
    """Ids of the requests for manual trades, finished or not."""
    bars_needed: int = 0
    """Number of bars that must still close before the book's rule can decide."""
    warm_at: int = 0
    """Expected time at which the book has these bars, in ns."""
    alert: AlertRaised | ProcessingFailed | None = None
    critical_alert: AlertRaised | None = None
    """The newest alert of that severity."""
    holds: dict[str, AlertRaised] = {}
    """By instrument, the newest alert of a feed about holding back its prices."""
    instruments: tuple[str, ...] = ()
    ticks: dict[str, Decimal | None] = {}
    """Tick sizes by instrument."""
    lot_sizes: dict[str, Decimal] = {}
    currency: str = ""
    stated_money: Money = "unknown"
    """The kind of money according to the book's settings."""
    has_other_executor: bool = False
    """Whether an executor other than the simulated exchange trades the book."""
    accounts: tuple[str, ...] = ()
    """Venues at which the book names an account."""
    reporting: tuple[str, ...] = ()
    """The venues in `accounts` at which Quorum's executor trades. A user's own executor sends no reports."""
    executors: dict[str, ExecutorReported] = {}
    """The newest report of each venue's executor."""
    unanswered_since: int = 0
    """Since when an order has had no answer, in ns, as the desk reported at record `seq`; 0 if none has."""
    stalled: tuple[str, ...] = ()
    """Instruments with an order that should have ended, as the desk reported at record `seq`."""
    halts: dict[str, str] = {}
    """By breaker that halts the whole book, the text of its alert, as the desk reported at record `seq`."""
    unbooked: dict[str, Decimal | None] = {}
    """The fills that were not booked, as `JournalProcessed.unbooked` has them at record `seq`."""
    rejected: OrderRejected | None = None
    """The newest rejection by an executor or a venue."""
    latency_ns: int = 0
    """One-way latency of the simulated exchange, in ns."""
    mark_every_ns: int = NS_PER_MIN
    capital: dict[int, Decimal] = {}
    """The setting `cash`, by the journal record from which it applies."""

    def take_settings(self, event: BookChanged) -> None:
        """Update the view's accounts, instruments and cash from new settings, even if a newer version wrote them."""
        self.has_settings = True
        self.projection.apply(event)
        with suppress(*UNREADABLE):
            settings = msgspec.json.decode(event.settings, type=_Settings)
            self.accounts = tuple(settings.accounts)
            self.instruments = tuple(each.id for each in settings.instruments)
            self.stated_money = kind_of_money(settings.accounts.values())
            self.currency = settings.currency
            self.reporting = tuple(venue for venue, account in settings.accounts.items() if account.kind != "own")
            self.ticks = {each.id: each.tick_size for each in settings.instruments}
            self.lot_sizes = {each.id: each.lot_size for each in settings.instruments}
            self.latency_ns = settings.venue.latency_ms * NS_PER_MS
            self.mark_every_ns = settings.mark_every_min * NS_PER_MIN
            if settings.cash is not None:
                self.capital[event.seq] = settings.cash
            if event.seq == 1 and settings.cash is not None and self.projection.mark is None:
                self.projection.mark = EquityPoint(event.observed_at, settings.cash, Decimal(0), event.seq)
        if event.seq == 1:
            self.begun_at = event.observed_at

    def take_acceptance(self, event: OrderAccepted) -> None:
        """Note who has accepted an order."""
        self.has_other_executor |= shows_own_executor(event)

    @property
    def money(self) -> Money:
        """Return the kind of money at stake.

        Anybody's executor may take the orders of a book without accounts. Such a book is then no longer `paper`.
        """
        return "unknown" if self.stated_money == "paper" and self.has_other_executor else self.stated_money

    def venue_problems(self, now: int, *, differences: bool = True, bans: bool = True) -> Iterator[str]:
        """Yield a message for each reason why the book's orders are not executed at `now`, such as a silent executor.

        `differences=False` leaves out executors that report a mismatch with their account. `bans=False` leaves out
        those whose problem blocks only entries.
        """
        waited_ns = self.entry_at - self.unanswered_since if self.unanswered_since else 0
        has_own_account = self.accounts != self.reporting  # only Quorum's executor reports
        is_own = has_own_account or (self.has_other_executor and not self.accounts)
        executor = "your executor" if is_own else "the executor"
        if is_own and waited_ns > OLD_NS:
            yield f"your executor {UNANSWERED}"
        elif not self.accounts and waited_ns > OLD_NS + 2 * self.latency_ns:
            yield "its paper orders are not answered; start `quorum ops worker executor`, or read that worker's log"
        elif waited_ns > SILENT_NS and not any(self._executor_problems(now)):  # it may wait for the venue at first
            yield f"the executor {UNANSWERED}"
        elif self.stalled:
            yield f"{executor} has not ended an order in {', '.join(self.stalled)} that was due; {CHECK_IT}"
        yield from self._executor_problems(now, differences=differences, bans=bans)

    def _executor_problems(self, now: int, *, differences: bool = True, bans: bool = True) -> Iterator[str]:
        for venue in self.reporting:
            report = self.executors.get(venue)
            if report is None or now - report.observed_at > SILENT_NS:
                yield f"no executor reports from {venue}; run `quorum ops worker executor BOOK.yaml --venue {venue}`"
            elif (
                report.problem and (differences or not report.has_difference) and (bans or not report.only_bans_entries)
            ):
                yield f"executor at {venue}: {report.problem}"

    @property
    def has_lost_settings(self) -> bool:
        """Return whether the book has been running although topic `books` has no settings for it."""
        return max(self.seq or 0, self.journal_seq or 0) > 1 and not (self.has_settings or self.projection.is_retired)

    @property
    def cash(self) -> Decimal | None:
        """Return the last recorded cash, adjusted for later deposits and withdrawals; None if unknown."""
        cash = self.projection.cash
        mark = self.projection.mark
        earlier = [seq for seq in self.capital if seq <= max(self.position_seq, mark.seq if mark else 0)]
        if cash is None or not earlier:
            return cash
        return add(cash, subtract(self.capital[max(self.capital)], self.capital[max(earlier)]))

    def adds_up(self, quantities: Iterable[Decimal]) -> bool:
        """Return whether positions match the desk's checksum. They do not if records of `portfolio` are missing."""
        return self.gross_quantity in (None, total(each.copy_abs() for each in quantities))

    @property
    def working_orders(self) -> int:
        """Return the number of working orders, including those that only the desk still knows."""
        return max(self.desk_orders, len(self.projection.orders))

    @property
    def positions(self) -> dict[str, Decimal]:
        """Return the signed position by instrument: the desk's last report, updated with later position changes.

        The topic `portfolio` alone is used only without such a report, because it may lack records, or have some that a
        restored journal has lost.
        """
        if self.desk_positions is None:
            return self._projected
        since = {name: x.quantity for name, x in self.changes.items() if self._processed < x.seq <= self.position_seq}
        return {name: quantity for name, quantity in sorted((self.desk_positions | since).items()) if quantity}

    @property
    def doubts(self) -> list[str]:
        """Return, as text, what the venues hold if the fills that were not booked are true.

        Quorum's executor reads its account itself, and a paper account holds nothing, so only the others are in doubt.
        """
        is_reconciled = self.money == "paper" or (self.reporting and self.accounts == self.reporting)
        if is_reconciled:
            return []

        doubts = []
        for key, lacking in self.unbooked.items():
            if venue_of(key) in self.reporting:
                continue
            if lacking is None:
                where = "" if key == self.book else f" in {key}"
                doubts.append(f"an unknown position{where}, because fills may not have been booked")
            else:
                booked = self.positions.get(key, Decimal(0))
                doubts.append(
                    f"{add(booked, lacking):f} {key} at the venue (the book counts {booked:f}, and has not booked fills"
                    f" of {lacking:+f})"
                )
        return doubts

    @property
    def _projected(self) -> dict[str, Decimal]:
        return {name: each.quantity for name, each in sorted(self.projection.positions.items())}

    @property
    def knows_positions(self) -> bool:
        """Return whether `positions` is reliable: it matches the desk's checksum, or is newer than the desk's
        report.
        """
        return self.position_seq > self._processed or self.adds_up(self.positions.values())

    @property
    def projects_positions(self) -> bool:
        """Return whether `positions` is reliable and equals the positions in `projection`."""
        return self.knows_positions and self.positions == self._projected

    @property
    def current_alert(self) -> AlertRaised | ProcessingFailed | None:
        """Return the newest alert, but no failure that the book has got past. During a halt, a critical one stays."""
        halted_at = min((each.observed_at for each in self.projection.breakers.values() if not each.until), default=0)
        if self.critical_alert and 0 < halted_at <= self.critical_alert.observed_at and not self.stopped:
            return self.critical_alert
        return None if isinstance(self.alert, ProcessingFailed) and not self.stopped else self.alert

    @property
    def lag(self) -> int | None:
        """Return how many journal records the desk has not processed; None if unknown."""
        if self.seq is None or self.journal_seq is None:
            return None
        return max(0, self.journal_seq - self.seq)

    @property
    def stopped(self) -> str:
        """Return why the desk has stopped the book; empty if it has not."""
        return self.projection.failure(self._processed)

    @property
    def command(self) -> str:
        """Return "paused", "closing" or "killed" if the desk has processed such a command that still holds; else ""."""
        return self._with_commands().halt_status or ""

    @property
    def _processed(self) -> int:
        return -1 if self.seq is None else self.seq

    def _with_commands(self) -> Projection:
        projection = self.projection.copy()
        held = self.positions
        projection.positions = {name: each for name, each in projection.positions.items() if name in held}
        for each in self.commands:
            if each.id not in self.refused and self.has_processed(each):
                projection.apply(each)
        return projection

    @property
    def pending_commands(self) -> list[Event]:
        """Return the commands that the desk has yet to process."""
        return [each for each in self.commands if not self.has_processed(each) and each.id not in self.unjournaled]

    def has_processed(self, command: Event) -> bool:
        """Return whether the desk has processed a command. Its answer may be too old to be read."""
        is_passed = self.entry_at > command.observed_at + ANSWERED_NS and command.id not in self.unjournaled
        return command.id in self.answered or is_passed

    def state(self, now: int, logged: Status | None = None) -> State:
        """Return the book's overall state at `now`, in ns, such as "running", "paused" or "no worker".

        A missing worker takes precedence over commands and breakers, and those over stale prices. A caller that tracks
        commands and breakers in a timeline, instead of in this view, passes that timeline's status as `logged`.
        """
        status = self._with_commands().status(self.instruments, self._processed)
        if status in ("retired", "stopped"):
            return status
        is_old = now - self.entry_at > OLD_NS
        if self.is_down or now - self.journal_at > OLD_NS or (is_old and self.lag == 0):
            return "no worker"
        if not is_old and any(self.venue_problems(now)):
            return "no venue"
        return "behind" if is_old else self._confirmed(logged or status)

    def _confirmed(self, status: Status) -> State:
        """Return a projection's status, unless the desk still holds something after a kill, or cannot trade."""
        is_open = self.desk_orders or self.desk_positions or self.doubts or not self.knows_positions
        if status == "killed" and is_open:
            return "closing"
        if status != "running":
            return status
        if self.halts:  # the breaker's own record may be too old to be read
            return "halted"
        return "stale prices" if self.held_back else price_state(self.valuation)

    @property
    def held_back(self) -> list[str]:
        """Return why feeds hold back prices. A later price ends a hold too, as its feed may have been restarted."""
        value = self.valuation
        priced_at = {each.instrument: each.priced_at for each in value.positions} if value else {}
        oldest = value.priced_at if value and not value.positions else 0
        reasons = []
        for name, alert in sorted(self.holds.items()):
            is_over = alert.observed_at < max(priced_at.get(name, oldest), self.entry_at - NS_PER_DAY)
            if alert.severity != "info" and name in self.instruments and not is_over:
                reasons.append(alert.text)
        return reasons

    @property
    def mark(self) -> EquityPoint | None:
        """Return equity and profit at the desk's latest prices, or else the last equity sample; None without either."""
        value = self.valuation
        return EquityPoint(self.entry_at, value.equity, value.profit) if value else self.projection.mark

    def profit_today(self, now: int) -> Decimal | None:
        """Return the profit since midnight UTC.

        Return None if the profit at midnight is unknown, or if the book has not yet reached the day of `now`, in ns.
        """
        projection = self.projection
        midnight = now - now % NS_PER_DAY
        if midnight % self.mark_every_ns and self.begun_at < midnight:  # no mark was due then
            return None
        is_today = projection.day == now // NS_PER_DAY
        return projection.profit_today(self.mark.profit) if self.mark and is_today else None

    def waiting(self, now: int) -> list[ConfirmationRequested]:
        """Return the trades that a person may confirm at `now`, oldest first."""
        return [each for each in self.projection.confirmations.values() if each.expires_at > now]

    def to_review(self, now: int) -> list[NewsFlagged]:
        """Return the texts that a person may accept at `now`, oldest first."""
        return [each for each in self.projection.flagged.values() if each.expires_at >= now]


def trade_of(asked: ConfirmationRequested) -> str:
    """Return what a person is asked to confirm, with every order that it would send."""
    trade = f"{asked.side} {asked.quantity:f} {asked.instrument}"
    if asked.target:
        trade += f" to be {asked.target}"
    if asked.closes and asked.target != "flat":
        trade = f"close the position of {asked.closes:f}, then {trade}"
    breaker = f"; the {asked.breaker} breaker is open" if asked.breaker else ""
    return f"{trade}, notional {asked.notional:,f}{breaker}"
