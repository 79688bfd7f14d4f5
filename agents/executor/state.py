"""The whole state of the executor. Times are in ns by the local clock.

The first group of its fields follows from the log, and is written in `apply.py` and `booking.py`. The second group
holds timers and what the venue last said. A restart loses these, and their defaults mean "ask now".
"""

from decimal import Decimal

from msgspec import Struct, field

from quorum.agents.executor.constants import MAX_FAILURES, POLL_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import Command, instrument_of
from quorum.agents.executor.orders import RequestedOrder
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.placements import DifferenceKind


class VenueMismatch(Struct, frozen=True):
    """Something on which book and venue disagree, and what to do about it."""

    kind: DifferenceKind
    instrument: str
    text: str
    advice: str
    halts: bool = True
    """Whether it stops the entries of the whole book."""


class VenueInventory(Struct, frozen=True):
    """Descriptions of the holdings and open orders seen at the venue, divided into the book's and other people's."""

    read_at: int = 0
    """The first of its reads was due at this time."""
    book_positions_and_orders: tuple[str, ...] = ()
    """These are or may be the book's."""
    other_positions_and_orders: tuple[str, ...] = ()


class CallBackoff(Struct):
    """The failures in a row of calls to the venue, and the time until which to wait."""

    failures: int = 0
    until: int = 0
    throttled_since: int = 0
    """Since this time, every failure has been a rate limit or a busy venue; 0 if the last was not."""


class ExecutorState(Struct):
    """The whole state of the executor, which sends one book's orders to one venue."""

    book: str
    account: AccountSettings
    instruments: dict[str, TradedInstrument]
    stray_orders: dict[str, RequestedOrder] = {}
    """These orders are for this venue, but in instruments that the executor may not trade. They await rejection."""
    seq_by_request_id: dict[str, int] = {}
    """The latest requests are remembered, so that one which is published again is ignored."""
    evicted_seq: int = 0
    """This is the highest `seq` of the requests that are no longer remembered."""
    arrival_count: int = 0
    expected_balance: Decimal | None = None
    """It is in the book's currency, and counts the full cost of positions as paid; None while it is unknown."""
    unpaid_actions: list[CorporateActionApplied] = []
    """The book has counted the cash of these corporate actions. The account gets it on an unknown pay date."""
    day: int = 0
    entries_today: int = 0
    pnl_today: Decimal = ZERO

    started_at: int = 0
    now: int = 0
    command_sent_at: int = 0
    """The last command was given at this time. Its answer may describe any moment since."""
    answer_number: int = 0
    """This counts the venue's answers. It tells which of two came later, even if they have the same time."""
    outbox: list[Event] = []
    is_read_only: bool = False
    is_stopping: bool = False
    """Whether the process is about to end, and must leave no entry that needs a stop."""
    log_outage_since: int = 0
    """This is 0, except in the copy of the state that works while the log cannot be written."""
    entry_ban: str = ""
    """This says why the worker allows no entries; it is empty if it does."""
    buying_power: Decimal | None = None
    """This is the broker's latest figure, less the entries that were sent since; None if it reports none."""
    buying_power_read_at: int = 0
    """This is reset to 0 when an order changes."""
    paused_at: int = 0
    """An operator last paused the book at this time."""
    killed_at: int = 0
    """An operator last pulled the kill switch at this time."""
    global_backoff: CallBackoff = field(default_factory=CallBackoff)
    """This holds back all calls."""
    backoffs: dict[tuple[type, str], CallBackoff] = {}
    """Each holds back one call. The key is the command's class, and the id of its order, placement or instrument."""
    shared_rate_limit_until: int = 0
    """Until this time, all calls are assumed to share a rate limit, because a read or a cancel has met one."""
    queue_until: int = 0
    """Until this time, reads and entries queue behind a more urgent call that was throttled."""
    has_jumped_queue: bool = False
    """Whether the last command went ahead of such a call."""
    markets_recheck_at: int = NEVER
    """A rejection or a failure has asked for the trading filters to be read at this time."""
    markets_read_at: int = 0
    reconcile_reads: list[Command] = []
    """The current reconciliation still needs these reads, in this order."""
    reconcile_started_at: int = 0
    inventory: VenueInventory = VenueInventory()
    reconcile_read_failures: int = 0
    """The first of `reconcile_reads` has failed this often."""
    skipped_instruments: set[str] = set()
    """The current reconciliation has given up reading these instruments."""
    next_reconcile_at: int = 0
    reconciled_at: int = 0
    rounds_by_mismatch: dict[VenueMismatch, int] = {}
    """Each current mismatch was found by this many reconciliations in a row."""

    @property
    def confirmed_mismatches(self) -> list[VenueMismatch]:
        """The mismatches between the book and the venue that the last two or more reconciliations have all found."""
        return [mismatch for mismatch, rounds in self.rounds_by_mismatch.items() if rounds > 1]

    def is_known_to_fail(self, command: Command) -> bool:
        """Return whether a venue call concerns an instrument that the venue does not list, or whose queries fail."""
        instrument = self.instruments.get(instrument_of(command))
        return instrument is not None and not instrument.is_reachable

    def keeps_failing(self, command_type: type, subject_id: str) -> bool:
        """Return whether a call about an order, a placement or an instrument has failed too often to be waited for."""
        backoff = self.backoffs.get((command_type, subject_id))
        return backoff is not None and backoff.failures >= MAX_FAILURES

    def times_throttled(self, command_type: type, subject_id: str) -> int:
        """Return how often in a row a call has failed, if the last cause was a rate limit or a busy venue; else 0."""
        backoff = self.backoffs.get((command_type, subject_id))
        return backoff.failures if backoff and backoff.throttled_since != 0 else 0

    def schedule_markets_read(self, after_last_read_ns: int = 0) -> None:
        """Schedule a read of the venue's lot sizes, ticks and status, at most this long after the last one."""
        self.markets_recheck_at = min(self.markets_recheck_at, self.markets_read_at + after_last_read_ns)

    def next_poll_at(self, pending_since: int) -> int:
        """Return when to poll the venue again for something that is pending.

        The wait is half of the time that it has been pending, but at least half a second and at most `POLL_NS`.
        """
        return self.now + min(max((self.now - pending_since) // 2, NS_PER_S // 2), POLL_NS)
