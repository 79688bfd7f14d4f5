"""The current state of every book, from the newest records of the topics and all that follow.

Settings are read first. The order of the other topics matters only between a split and fills, and duplicates change
nothing. Only the newest records are read, so older events may be missing; `Overview.partly_read_partitions` shows
where.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Self

from quorum.agents.executor.messages import original_of
from quorum.projection.handlers import handlers_of
from quorum.projection.projection import PROJECTED
from quorum.schemas.base import Event
from quorum.schemas.commands import COMMANDS
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    Command,
    KillSwitchPulled,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeRequested,
)
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    NewsDiscarded,
    NewsFlagged,
    NewsVetted,
)
from quorum.schemas.events.execution import OrderAccepted, OrderAnswer, OrderRejected, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import (
    AlertRaised,
    ExecutorReported,
    JournalProcessed,
    ProcessingFailed,
    RecordRefused,
)
from quorum.schemas.events.placements import RequestCopied
from quorum.schemas.fields import BOOK_NAME
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.refusals import CONFLICT, DUPLICATE
from quorum.schemas.topics import (
    BOOKS,
    CONTROL,
    DEAD_LETTERS,
    EXECUTORS,
    FILL_TOPICS,
    ORDERS,
    PAPER_FILLS,
    PROGRESS,
    TOPICS_OF,
)
from quorum.streams.ops.book_view import BookView
from quorum.streams.transports.kafka.settings import partition_of

PORTFOLIO = "portfolio"
ALL_OFFSETS = 1 << 62
NEWEST = {
    BOOKS: ALL_OFFSETS,
    PROGRESS: 500,
    EXECUTORS: 500,
    PORTFOLIO: 2_000,
    "risk-decisions": 2_000,
    ORDERS: 2_000,
    **dict.fromkeys(FILL_TOPICS, 4_000),
    CONTROL: 2_000,
    "alerts": 500,
    DEAD_LETTERS: 2_000,
}
"""Number of newest offsets to read per partition, by topic. Of `portfolio`, everything since yesterday is read too."""

type _BookAndId = tuple[str, str]


class Overview:
    """The state of all books, built from the records it receives."""

    def __init__(self) -> None:
        """Start without books."""
        self.books: dict[str, BookView] = {}
        self.partly_read_partitions: set[int] = set()
        """Partitions of which only the newest records were read."""
        self.missing_topics: set[str] = set()
        """Topics that do not exist. Shared by all views."""
        self._sequencer_refused_ids: set[str] = set()
        """The ids of the commands that the sequencer has refused. All views share it: a dead letter names no book."""
        self._last_seqs: dict[tuple[str, str], int] = {}
        """By book and section of its view, the journal record of the newest event that was applied."""
        self._applied_orders: set[_BookAndId] = set()
        self._applied_corporate_actions: set[_BookAndId] = set()
        self._decided_texts: set[_BookAndId] = set()
        self._answers_awaiting_order: dict[_BookAndId, list[OrderAnswer]] = {}
        """The answers that were read before their order. A stop may be set relative to a fill's price among them."""
        self._copies_awaiting_answer: dict[_BookAndId, OrderRequested] = {}
        """Orders from the backups that the executor writes in case `orders` loses them, until an answer is read."""

    def record_journal_ends(self, seqs: Mapping[str, int], written_at: int) -> None:
        """Record how far the journals reach. `seqs` has each book's last record, written at `written_at`."""
        for book, seq in seqs.items():
            view = self._get_or_add_view(book)
            view.journal_seq = max(seq, view.journal_seq or 0)
            view.journal_written_at = max(written_at, view.journal_written_at)

    def apply(self, event: Event) -> None:
        """Update the view of the book that an event concerns. The event may come from any topic."""
        if isinstance(event, RecordRefused):
            # A command that was refused only for its repeated id is in the journal already.
            source_topic_and_offset = event.position
            is_command = source_topic_and_offset.startswith(f"{CONTROL}/")
            if is_command and code_of(event) not in (DUPLICATE, CONFLICT):
                command_id = event.key  # a dead letter's key is the id of the refused record
                self._sequencer_refused_ids.add(command_id)
            return

        handler = _HANDLERS.get(type(event))
        book = event.book or event.key  # a command names its book in the key
        if not BOOK_NAME.fullmatch(book):
            return
        if isinstance(event, Command) and type(event) in _OTHER_COMMANDS:
            self._get_or_add_view(book).note_command(event)
        if handler is None:
            return

        # Some events overwrite a section of the view, such as the equity or the positions. A restarted desk sends its
        # last events again, and they must not overwrite newer ones.
        section = _SECTION_OVERWRITTEN_BY.get(type(event))
        if section is not None:
            if event.seq < self._last_seqs.get((book, section), 0):
                return
            self._last_seqs[book, section] = event.seq

        handler(self, self._get_or_add_view(book), event)

    def trusts(self, topic: str, event: Event) -> bool:
        """Return whether an event is legitimate on this topic. The book's settings must have been applied."""
        if topic not in TOPICS_OF[type(event)]:
            return False

        # A simulated fill must never count for a book with real accounts.
        view = self.books.get(event.book or event.key)
        has_accounts = view is not None and bool(view.accounts)
        return not (topic == PAPER_FILLS and has_accounts)

    def sorted_views(self, *, retired: bool = False) -> list[BookView]:
        """Return the books that have settings or a journal, sorted by name; retired ones only if requested.

        All others are left out, because a command may name a book that does not exist.
        """
        views = [view for view in self.books.values() if view.has_settings or view.journal_seq or view.seq]
        if not retired:
            views = [view for view in views if not view.projection.is_retired]
        return sorted(views, key=lambda view: view.book)

    def is_partly_read(self, book: str) -> bool:
        """Return whether a book's view may lack positions, breakers or orders, as old records were not read."""
        return partition_of(book) in self.partly_read_partitions

    def is_answered(self, view: BookView, order_id: str) -> bool:
        """Return whether an order is known to be accepted or to have ended."""
        working_order = view.projection.orders.get(order_id)
        if working_order is not None:
            return working_order.is_accepted

        # It is not working, so it has ended, or its answer was read first, or nothing of it has been read.
        key = view.book, order_id
        return key in self._applied_orders or key in self._answers_awaiting_order

    def _get_or_add_view(self, book: str) -> BookView:
        """Return the view of a book, and add an empty one if the book is new."""
        if book not in self.books:
            view = BookView(
                book=book, sequencer_refused_ids=self._sequencer_refused_ids, missing_topics=self.missing_topics
            )
            if self.is_partly_read(book):  # the book's earlier profit may be in records that were not read
                view.projection.profit_before_today = None
                view.may_lack_old_records = True
            self.books[book] = view
        return self.books[book]

    # Handlers filter out what arrives late or twice, and pass the rest to the projection

    def project(self, view: BookView, event: Event) -> None:
        """Pass an event that needs no filtering straight to the book's projection."""
        view.projection.apply(event)

    def on_book_changed(self, view: BookView, event: BookChanged) -> None:
        view.apply_settings(event)

    def on_executor_reported(self, view: BookView, event: ExecutorReported) -> None:
        """Keep an executor's heartbeat as the newest report from its venue."""
        view.executors[event.venue] = event

    def on_journal_processed(self, view: BookView, event: JournalProcessed) -> None:
        """Copy the desk's progress report into the book's view."""
        view.seq = event.seq
        view.desk_time = event.observed_at
        view.bars_needed = event.bars_needed
        view.warm_at = event.warm_at
        view.manually_traded_instruments = event.manual
        view.instruments_awaiting_new_signal = event.locked
        view.reported_gross_quantity = event.gross_quantity
        view.reported_order_count = event.working_orders
        view.unanswered_since = event.unanswered_since
        view.instruments_with_stalled_order = event.stalled
        view.has_seen_real_executor |= event.own_executor
        view.halts = event.halts or {}
        view.unbooked = event.unbooked or {}
        view.reported_positions = event.positions
        view.valuation = event.valuation
        view.failure_before_kill = event.failure

    def on_position_changed(self, view: BookView, event: PositionChanged) -> None:
        """Apply a position's change, and keep it to update the positions in the desk's last progress report."""
        view.last_position_change_seq = event.seq
        view.last_position_changes[event.instrument] = event
        view.projection.apply(event)

    def on_alert_raised(self, view: BookView, event: AlertRaised | ProcessingFailed) -> None:
        """Record an alert in the book's view, with what it says about a command or about a feed's prices."""
        view.projection.apply(event)

        # The desk answers commands with alerts, so an alert shows that its cause was processed or refused.
        view.alert_cause_ids.add(event.cause)
        if isinstance(event, AlertRaised):
            if event.refuses:
                view.desk_refused_ids.add(event.refuses)
            is_from_desk = event.seq != 0
            if event.kind == "stale-data" and not is_from_desk:  # a feed begins or ceases to withhold prices
                view.price_hold_alerts[event.key] = event

        if view.last_alert is None or event.observed_at >= view.last_alert.observed_at:
            view.last_alert = event
            if isinstance(event, AlertRaised) and event.severity == "critical":
                view.last_critical_alert = event

    def on_order_requested(self, view: BookView, event: OrderRequested) -> None:
        """Apply an order once, followed by its answers that were read before it, from another topic."""
        key = view.book, event.id
        if key in self._applied_orders:
            return
        self._applied_orders.add(key)

        view.projection.apply(event)
        for answer in self._answers_awaiting_order.pop(key, ()):
            view.projection.apply(answer)

    def on_corporate_action_applied(self, view: BookView, event: CorporateActionApplied) -> None:
        """Apply a corporate action only once, because a split that is read twice would be counted twice."""
        key = view.book, event.id
        if key not in self._applied_corporate_actions:
            self._applied_corporate_actions.add(key)
            view.projection.apply(event)

    def on_request_copied(self, view: BookView, event: RequestCopied) -> None:
        """Use an executor's copy of an order or a cancel, in case the original is lost or too old to be read."""
        request = original_of(event)
        if isinstance(request, OrderRequested):
            # An executor signs its copies. When its signing secret changes, it also copies orders that ended long ago.
            # They would seem to be working, so a copy counts only once an answer to it is read.
            self._copies_awaiting_answer[view.book, request.id] = request
        elif request is not None:
            self.apply(request)

    def on_order_answered(self, view: BookView, event: OrderAnswer) -> None:
        """Apply a venue's answer to an order. If the order has not been read yet, also keep the answer for then."""
        if isinstance(event, OrderRejected):
            view.last_rejection = event
        elif isinstance(event, OrderAccepted):
            view.flag_real_executor_if_shown_by(event)

        # The order itself may be lost or too old to be read. The backup that the executor wrote then replaces it.
        key = view.book, event.order
        copied_order = self._copies_awaiting_answer.pop(key, None)
        if copied_order is not None:
            self.on_order_requested(view, copied_order)

        if key not in self._applied_orders:
            self._answers_awaiting_order.setdefault(key, []).append(event)
        view.projection.apply(event)

    def on_confirmation_requested(self, view: BookView, event: ConfirmationRequested) -> None:
        """Show a request to confirm a trade only once, so that a repeat cannot reopen one that was decided."""
        if event.id not in view.confirmation_ids:
            view.confirmation_ids.add(event.id)
            view.projection.apply(event)

    def on_trade_requested(self, view: BookView, event: TradeRequested) -> None:
        """Remember the id of an operator's request for a manual trade."""
        view.manual_trade_ids.add(event.id)

    def on_news_flagged(self, view: BookView, event: NewsFlagged) -> None:
        """Show a text as waiting for a person's review, unless the decision on it has been read already."""
        if (view.book, event.cause) not in self._decided_texts:
            view.projection.apply(event)

    def on_text_decided(self, view: BookView, event: TextAccepted | TextRejected | NewsVetted | NewsDiscarded) -> None:
        """Take a text off the list for review, and remember its id (`event.text`) in case its flag is read later."""
        if event.text:
            self._decided_texts.add((view.book, event.text))
            view.projection.flagged.pop(event.text, None)

    def on_command(self, view: BookView, event: BookPaused | BookResumed | KillSwitchPulled) -> None:
        """Store an operator's command. It affects the book's status only once the desk has processed it."""
        view.commands.append(event)


_OTHER_COMMANDS = frozenset(kind for kind, _ in COMMANDS.values()) - {BookPaused, BookResumed, KillSwitchPulled}
_HANDLERS: dict[type[Event], Callable[[Overview, BookView, Any], None]] = {
    **dict.fromkeys(PROJECTED - {TradeConfirmed}, Overview.project),
    **handlers_of(Overview),
}
_SECTION_OVERWRITTEN_BY: dict[type[Event], str] = {
    JournalProcessed: "progress",
    EquityMarked: "equity",
    PositionChanged: "positions",
    BreakerTripped: "breakers",
    BreakerReset: "breakers",
}
"""The section of a book's view that each of these events overwrites. Older events that arrive again are skipped."""
HANDLED_TYPES = frozenset(kind.__name__ for kind in (*_HANDLERS, *_OTHER_COMMANDS)) | {RecordRefused.__name__}


class Watcher(ABC):
    """Reads topics into an overview. A context manager that reads what is there, and disconnects at the end."""

    def __init__(self, newest: Mapping[str, int] | None) -> None:
        """`newest` maps the topics to read to the number of newest records that is enough; by default `NEWEST`."""
        self._offset_counts = NEWEST if newest is None else newest
        self.overview = Overview()

    def skip_missing_topics(self) -> str:
        """Leave out the topics that do not exist, and return the sentence that names them. Call it before entering."""
        return ""

    def watch_backlogs(self) -> None:  # noqa: B027 - optional
        """Follow the log until it shows whether unread inputs are late. Call it before showing a status only once."""

    @abstractmethod
    def __enter__(self) -> Self:
        """Read the newest records. Raises LogError if they cannot be read."""

    @abstractmethod
    def __exit__(self, *_: object) -> None: ...

    @abstractmethod
    def follow(self, seconds: float) -> None:
        """Process new records for up to `seconds`, then update how far the journals reach."""


def merged_overview(watchers: Sequence[Watcher]) -> Overview:
    """Merge the overviews of several logs, to list their books. Two books of the same name are both kept."""
    overview = Overview()
    for log_number, watcher in enumerate(watchers):
        for view in watcher.overview.sorted_views(retired=True):
            unique_name = f"{view.book}/{log_number}" if view.book in overview.books else view.book
            overview.books[unique_name] = view
        overview.partly_read_partitions |= watcher.overview.partly_read_partitions
    return overview
