"""The current state of one book: its status in one word, its equity, and what waits for a person."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Literal

import msgspec

from quorum.agents.rules.money import ZERO, plain, subtract
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import HALTING, BreakerAction, ConfirmationRequested, NewsFlagged
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised, ExecutorReported, ProcessingFailed

OLD_NS = 10 * NS_PER_S
"""Age in ns above which a book's last entry is old.

Clock entries come every second, so such a book has no worker, or its desk is behind.
"""
AT_MIDNIGHT_NS = NS_PER_MIN
"""Time after midnight, in ns, during which a mark still counts for the day before.

The mark that is due at midnight is made with the first clock entry after it.
"""
ANSWERED_NS = NS_PER_MIN
"""A desk that has come this far beyond a command, in ns, has processed it."""
SILENT_NS = 30 * NS_PER_S
"""Age in ns of an executor's last report above which it counts as missing."""
State = Literal[
    "running", "halted", "paused", "closing", "killed", "behind", "no worker", "no venue", "stopped", "retired"
]


class _Instrument(msgspec.Struct):
    id: str


class _Account(msgspec.Struct):
    kind: str = ""


class _Settings(msgspec.Struct):
    instruments: list[_Instrument] = []
    accounts: dict[str, _Account] = {}


class BookView(msgspec.Struct, kw_only=True):
    """A book as the topics show it. `None` means that no record read so far contains the value."""

    book: str
    commands: list[BookPaused | BookResumed | KillSwitchPulled] = []
    """Commands of operators, in order."""
    answered: set[str] = set()
    """Ids of the events that caused the desk's alerts, including commands."""
    refused: set[str] = set()
    """Ids of refused commands, which have no effect."""
    stopped: str = ""
    """Why the desk has stopped the book; empty if it has not."""
    has_settings: bool = False
    retired: bool = False
    begun_at: int = 0
    """Time at which its first journal entry was observed, in ns; 0 if unknown."""
    seq: int | None = None
    """Last journal entry that the desk has processed."""
    journal_seq: int | None = None
    """Last entry of the book's journal."""
    journal_at: int = 0
    """Time at which the last record of its journal partition was written, in ns."""
    entry_at: int = 0
    """Time at which the desk's last entry was observed, in ns."""
    equity: Decimal | None = None
    """Equity at the last mark, or at the last fill if that has closed the last position."""
    equity_at: int = 0
    profit: Decimal | None = None
    """Realized and unrealized profit since the book began, less fees, as of `equity_at`."""
    profit_before: Decimal | None = None
    """`profit` at the last mark of an earlier day."""
    cash: Decimal | None = None
    positions: dict[str, Decimal] = {}
    breakers: dict[str, int] = {}
    """Open breakers as `rule` or `rule INSTRUMENT`, each with its reset time in ns; 0 if an operator must reset it."""
    breaker_actions: dict[str, BreakerAction] = {}
    """Action of each open breaker."""
    orders: dict[str, OrderRequested] = {}
    """Working orders by id."""
    confirmations: dict[str, ConfirmationRequested] = {}
    """Trades that wait for confirmation, by id. Includes expired ones."""
    asked: set[str] = set()
    """Ids of all confirmations, including those that were decided."""
    requests: set[str] = set()
    """Ids of the requests for manual trades, finished or not."""
    flagged: dict[str, NewsFlagged] = {}
    """Texts that wait for review, by the text's id. Includes expired ones. Published on `signals`."""
    bars_needed: int = 0
    """Number of bars that must still close before the book's rule can decide."""
    warm_at: int = 0
    """Expected time at which the book has these bars, in ns."""
    alert: AlertRaised | ProcessingFailed | None = None
    instruments: tuple[str, ...] = ()
    accounts: tuple[str, ...] = ()
    """Venues at which the book trades real money."""
    reporting: tuple[str, ...] = ()
    """Those of them at which Quorum's executor trades. A user's own sends no reports."""
    executors: dict[str, ExecutorReported] = {}
    """The newest report of each venue's executor."""

    def take_settings(self, event: BookChanged) -> None:
        """Note what the view needs of new settings, even if a newer version wrote them."""
        self.has_settings = True
        with suppress(*UNREADABLE):
            settings = msgspec.json.decode(event.settings, type=_Settings)
            self.accounts, self.instruments = tuple(settings.accounts), tuple(each.id for each in settings.instruments)
            self.reporting = tuple(venue for venue, account in settings.accounts.items() if account.kind != "own")
        if event.seq == 1:
            self.begun_at = event.observed_at

    def venue_problems(self, now: int, *, differences: bool = True) -> Iterator[str]:
        """Yield why orders do not reach the book's accounts at `now`, with or without `differences` from the venue."""
        for venue in self.reporting:
            report = self.executors.get(venue)
            if report is None or now - report.observed_at > SILENT_NS:
                yield f"no executor reports from {venue}; run `quorum ops worker executor BOOK.yaml --venue {venue}`"
            elif report.problem and (differences or not report.has_difference):
                yield f"executor at {venue}: {report.problem}"

    @property
    def current_alert(self) -> AlertRaised | ProcessingFailed | None:
        """Return the newest alert, unless it is a failure that the book has got past."""
        return None if isinstance(self.alert, ProcessingFailed) and not self.stopped else self.alert

    @property
    def lag(self) -> int | None:
        """Return how many journal entries the desk has not processed; None if unknown."""
        if self.seq is None or self.journal_seq is None:
            return None
        return max(0, self.journal_seq - self.seq)

    @property
    def command(self) -> Literal["", "paused", "closing", "killed"]:
        """Return the status that results from the commands that the desk has processed."""
        command: Literal["", "paused", "closing", "killed"] = ""
        for each in self.commands:
            if each.id in self.refused or not self.has_processed(each):
                continue
            if isinstance(each, KillSwitchPulled):
                command = "closing" if self.positions or self.orders else "killed"
            else:
                command = "" if isinstance(each, BookResumed) else command or "paused"
        return command

    @property
    def pending_commands(self) -> list[Event]:
        """Return the commands that the desk has not processed."""
        return [each for each in self.commands if not self.has_processed(each)]

    def has_processed(self, command: Event) -> bool:
        """Return whether the desk has processed a command. Its answer may be too old to be read."""
        return command.id in self.answered or self.entry_at > command.observed_at + ANSWERED_NS

    def state(self, now: int) -> State:
        """Return the state at `now` in one word. Problems that keep a book from trading outrank operator commands."""
        if self.retired:
            return "retired"
        if self.stopped:
            return "stopped"
        is_old = now - self.entry_at > OLD_NS
        if now - self.journal_at > OLD_NS or (is_old and self.lag == 0):
            return "no worker"
        if not is_old and any(self.venue_problems(now)):
            return "no venue"
        return "behind" if is_old else self.command or ("halted" if self.is_halted else "running")

    @property
    def is_halted(self) -> bool:
        """Return whether breakers block entries in every instrument."""
        halted = {name.partition(" ")[2] for name, action in self.breaker_actions.items() if action in HALTING}
        return "" in halted or (bool(self.instruments) and halted.issuperset(self.instruments))

    def profit_today(self, now: int) -> Decimal | None:
        """Return the profit since 00:00 UTC as of `equity_at`; None if today's mark or the one before is unknown."""
        midnight = now - now % NS_PER_DAY
        if self.profit is None or self.equity_at < midnight:
            return None
        if day_of(self.equity_at) < day_of(now):
            return ZERO  # today's only mark is the one at midnight
        before = ZERO if self.profit_before is None and self.begun_at >= midnight else self.profit_before
        return None if before is None else plain(subtract(self.profit, before))

    def waiting(self, now: int) -> list[ConfirmationRequested]:
        """Return the trades that a person may confirm at `now`, oldest first."""
        return [each for each in self.confirmations.values() if each.expires_at > now]

    def to_review(self, now: int) -> list[NewsFlagged]:
        """Return the texts that a person may accept at `now`, oldest first."""
        return [each for each in self.flagged.values() if each.expires_at >= now]


def day_of(at: int) -> int:
    """Return the day number of a mark made at `at`. The mark that is due at midnight belongs to the day that ends."""
    return (at - AT_MIDNIGHT_NS) // NS_PER_DAY


def trade_of(asked: ConfirmationRequested) -> str:
    """Return what a person is asked to confirm, with every order that it would send."""
    trade = f"{asked.side} {asked.quantity:f} {asked.instrument}"
    if asked.target:
        trade += f" to be {asked.target}"
    if asked.closes and asked.target != "flat":
        trade = f"close the position of {asked.closes:f}, then {trade}"
    breaker = f"; the {asked.breaker} breaker is open" if asked.breaker else ""
    return f"{trade}, notional {asked.notional:,f}{breaker}"
