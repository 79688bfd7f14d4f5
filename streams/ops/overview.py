"""The current state of every book, from the newest records of the topics and all that follow.

Settings are read first. The order of the other topics matters only between a split and fills, and duplicates change
nothing. Only the newest records are read, so older facts may be missing; `Overview.partial` shows where.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Self

from quorum.agents.executor.messages import original_of
from quorum.projection.handlers import handlers_of
from quorum.projection.projection import PROJECTED
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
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
from quorum.schemas.refusals import CONFLICT, DUPLICATE, reason_class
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
ALL = 1 << 62
NEWEST = {
    BOOKS: ALL,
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


class Overview:
    """The state of all books, built from the records it receives."""

    def __init__(self) -> None:
        """Start without books."""
        self.books: dict[str, BookView] = {}
        self.partial: set[int] = set()
        """Partitions of which only the newest records were read."""
        self.missing_topics: set[str] = set()
        """Topics that do not exist. Shared by all views."""
        self._unjournaled: set[str] = set()
        """Shared by all views, because a dead letter names no book."""
        self._seqs: dict[tuple[str, str], int] = {}
        self._known: set[tuple[str, str, str]] = set()
        """Book, kind and id of the orders and actions that were applied, and of the texts that were decided."""
        self._early: dict[tuple[str, str], list[OrderAnswer]] = {}
        """Answers that wait for their order, by book and order. A stop's level may count from one of them."""
        self._copies: dict[tuple[str, str], OrderRequested] = {}
        """Copied orders that wait for an answer. With a new secret, those that ended long ago are copied too."""

    def at_end_of_journal(self, seqs: Mapping[str, int], written_at: int) -> None:
        """Update the last journal record of each book. `written_at` is when the last record was written, in ns."""
        for book, seq in seqs.items():
            view = self._view(book)
            view.journal_seq = max(seq, view.journal_seq or 0)
            view.journal_at = max(written_at, view.journal_at)

    def apply(self, event: Event) -> None:
        """Process an event from any of the topics."""
        if isinstance(event, RecordRefused):
            if event.position.startswith(f"{CONTROL}/") and reason_class(event.reason) not in (DUPLICATE, CONFLICT):
                self._unjournaled.add(event.key)
            return
        handler = _HANDLERS.get(type(event))
        book = event.book or event.key
        if handler is None or not BOOK_NAME.fullmatch(book):
            return
        stream = (book, _STREAM.get(type(event), ""))
        if stream[1]:
            if event.seq < self._seqs.get(stream, 0):
                return  # sent again after a restart
            self._seqs[stream] = event.seq
        handler(self, self._view(book), event)

    def trusts(self, topic: str, event: Event) -> bool:
        """Return whether an event is legitimate on this topic. The book's settings must have been applied.

        Its type must belong to the topic, and a book with real accounts takes nothing from `paper-fills`.
        """
        view = self.books.get(event.book or event.key)
        return topic in TOPICS_OF[type(event)] and not (topic == PAPER_FILLS and view and view.accounts)

    def in_order(self, *, retired: bool = False) -> list[BookView]:
        """Return the books that have settings or a journal, by name; retired ones only if requested.

        All others are left out, because a command may name a book that does not exist.
        """
        known = (view for view in self.books.values() if view.has_settings or view.journal_seq or view.seq)
        return sorted((view for view in known if retired or not view.projection.is_retired), key=lambda view: view.book)

    def partial_of(self, book: str) -> bool:
        """Return whether a book's view may lack positions, breakers or orders, as old records were not read."""
        return partition_of(book) in self.partial

    def is_answered(self, view: BookView, order: str) -> bool:
        """Return whether an order is known to be accepted or to have ended."""
        working = view.projection.orders.get(order)
        is_known = (view.book, "order", order) in self._known or (view.book, order) in self._early
        return working.is_accepted if working else is_known

    def _view(self, book: str) -> BookView:
        if book not in self.books:
            self.books[book] = BookView(book=book, unjournaled=self._unjournaled, missing_topics=self.missing_topics)
            if self.partial_of(book):
                self.books[book].projection.profit_before_today = None
        return self.books[book]

    # Handlers hold back what arrives late or twice, and pass the rest to the projection

    def project(self, view: BookView, event: Event) -> None:
        view.projection.apply(event)

    def on_book_changed(self, view: BookView, event: BookChanged) -> None:
        view.take_settings(event)

    def on_executor_reported(self, view: BookView, event: ExecutorReported) -> None:
        view.executors[event.venue] = event

    def on_journal_processed(self, view: BookView, event: JournalProcessed) -> None:
        view.seq = event.seq
        view.entry_at = event.observed_at
        view.bars_needed = event.bars_needed
        view.warm_at = event.warm_at
        view.manual = event.manual
        view.locked = event.locked
        view.gross_quantity = event.gross_quantity
        view.desk_orders = event.working_orders
        view.unanswered_since = event.unanswered_since
        view.stalled = event.stalled
        view.has_other_executor |= event.own_executor
        view.halts = event.halts or {}
        view.unbooked = event.unbooked or {}
        view.desk_positions = event.positions
        view.valuation = event.valuation

    def on_position_changed(self, view: BookView, event: PositionChanged) -> None:
        view.position_seq = event.seq
        view.changes[event.instrument] = event
        view.projection.apply(event)

    def on_alert_raised(self, view: BookView, event: AlertRaised | ProcessingFailed) -> None:
        view.projection.apply(event)
        view.answered.add(event.cause)
        if isinstance(event, AlertRaised) and event.refuses:
            view.refused.add(event.refuses)
        if isinstance(event, AlertRaised) and event.kind == "stale-data" and not event.seq:
            view.holds[event.key] = event
        if view.alert is None or event.observed_at >= view.alert.observed_at:
            view.alert = event
            if isinstance(event, AlertRaised) and event.severity == "critical":
                view.critical_alert = event

    def on_order_requested(self, view: BookView, event: OrderRequested) -> None:
        if (view.book, "order", event.id) not in self._known:
            self._known.add((view.book, "order", event.id))
            for each in (event, *self._early.pop((view.book, event.id), ())):
                view.projection.apply(each)

    def on_corporate_action_applied(self, view: BookView, event: CorporateActionApplied) -> None:
        if (view.book, "action", event.id) not in self._known:
            self._known.add((view.book, "action", event.id))
            view.projection.apply(event)

    def on_request_copied(self, view: BookView, event: RequestCopied) -> None:
        request = original_of(event)
        if isinstance(request, OrderRequested):
            self._copies[view.book, request.id] = request
        elif request:
            self.apply(request)

    def on_order_answered(self, view: BookView, event: OrderAnswer) -> None:
        if isinstance(event, OrderRejected):
            view.rejected = event
        elif isinstance(event, OrderAccepted):
            view.take_acceptance(event)
        if copied := self._copies.pop((view.book, event.order), None):
            self.on_order_requested(view, copied)
        if (view.book, "order", event.order) not in self._known:
            self._early.setdefault((view.book, event.order), []).append(event)
        view.projection.apply(event)

    def on_confirmation_requested(self, view: BookView, event: ConfirmationRequested) -> None:
        if event.id not in view.asked:
            view.asked.add(event.id)
            view.projection.apply(event)

    def on_trade_requested(self, view: BookView, event: TradeRequested) -> None:
        view.requests.add(event.id)

    def on_news_flagged(self, view: BookView, event: NewsFlagged) -> None:
        if (view.book, "text", event.cause) not in self._known:
            view.projection.apply(event)

    def on_text_decided(self, view: BookView, event: TextAccepted | TextRejected | NewsVetted | NewsDiscarded) -> None:
        if event.text:
            self._known.add((view.book, "text", event.text))
            view.projection.flagged.pop(event.text, None)

    def on_command(self, view: BookView, event: BookPaused | BookResumed | KillSwitchPulled) -> None:
        view.commands.append(event)


_HANDLERS: dict[type[Event], Callable[[Overview, BookView, Any], None]] = {
    **dict.fromkeys(PROJECTED - {TradeConfirmed}, Overview.project),
    **handlers_of(Overview),
}
_STREAM: dict[type[Event], str] = {
    JournalProcessed: "progress",
    EquityMarked: "equity",
    PositionChanged: "positions",
    BreakerTripped: "breakers",
    BreakerReset: "breakers",
}
"""Streams of events in which only the newest one counts. Older ones that arrive again are skipped."""
HANDLED_TYPES = frozenset(kind.__name__ for kind in _HANDLERS) | {RecordRefused.__name__}


class Watcher(ABC):
    """Reads topics into an overview. A context manager that reads what is there, and disconnects at the end."""

    def __init__(self, newest: Mapping[str, int] | None) -> None:
        """`newest` maps the topics to read to the number of newest records that is enough; by default `NEWEST`."""
        self._newest = NEWEST if newest is None else newest
        self.overview = Overview()

    def skip_missing_topics(self) -> str:
        """Leave out the topics that do not exist, and return the sentence that names them. Call it before entering."""
        return ""

    @abstractmethod
    def __enter__(self) -> Self:
        """Read the newest records. Raises LogError if they cannot be read."""

    @abstractmethod
    def __exit__(self, *_: object) -> None: ...

    @abstractmethod
    def follow(self, seconds: float) -> None:
        """Process new records for up to `seconds`, then update how far the journals reach."""


def joined(watchers: Sequence[Watcher]) -> Overview:
    """Merge the overviews of several logs, to list their books. Two books of the same name are both kept."""
    overview = Overview()
    for number, watcher in enumerate(watchers):
        for view in watcher.overview.in_order(retired=True):
            overview.books[f"{view.book}/{number}" if view.book in overview.books else view.book] = view
        overview.partial |= watcher.overview.partial
    return overview
