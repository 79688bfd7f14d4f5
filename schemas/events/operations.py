"""Events for operators: alerts, failures, snapshots, progress and refused records."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated

from quorum.schemas.base import Event, Record, derived_event
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.notices import NoticeKind, Severity
from quorum.schemas.fields import FEW, Amount, Blob, Count, Label, Name, Note, Text, TimeOrZero


class AlertRaised(Event, frozen=True, kw_only=True):
    """Something needs an operator's attention."""

    severity: Severity
    text: Text
    refuses: Label = ""
    """Id of the command or the targets that were refused; `text` says why."""
    kind: NoticeKind | None = None
    """What a desk's alert is routed as. One of the kind `breaker` only repeats a `BreakerTripped`."""


class ProcessingFailed(Event, frozen=True, kw_only=True):
    """An agent raised an exception. The book has stopped at `seq`; no event is skipped.

    `cause` is the event that the agent failed on.
    """

    agent: Name
    error: Text


class StateSaved(Event, frozen=True, kw_only=True):
    """A snapshot of the desk's state after journal entry `seq`."""

    state: bytes
    """Workers read their own snapshots beyond this bound, and split those that exceed a record of the topic."""
    state_sha256: Name


class AccountSaved(StateSaved, frozen=True, kw_only=True):
    """A snapshot of the paper executor's account of a book after journal entry `seq`."""


class StrategySaved(StateSaved, frozen=True, kw_only=True):
    """A snapshot of a live strategy, and of its replica of the desk, after journal entry `seq`."""


class PositionValue(Record, frozen=True, kw_only=True):
    """An open position at its latest price."""

    instrument: Name
    price: float
    priced_at: TimeOrZero
    """When that price occurred at its source."""
    unrealised_pnl: Decimal
    """In the book's currency."""


class BookValue(Record, frozen=True, kw_only=True):
    """A book at its latest prices, whether those came from bars, quotes or trades."""

    equity: Decimal
    profit: Decimal
    """Since the book began, after fees."""
    priced_at: TimeOrZero = 0
    """Time of the oldest of its positions' prices, or in a flat book of its instruments'; 0 if it has none."""
    stale: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments that have no current price although their market is open; at most the first 20."""
    stale_count: Count = 0
    opens_at: TimeOrZero = 0
    """If all its markets are closed, when the first one opens; otherwise 0."""
    positions: Annotated[tuple[PositionValue, ...], FEW] = ()
    """At most the first 20."""


class JournalProcessed(Event, frozen=True, kw_only=True):
    """A desk has processed the journal up to and including `seq` and published everything that follows from it."""

    due: TimeOrZero = 0
    """When the desk next needs a `ClockTicked`; 0 if it needs none."""
    orders: Count = 0
    """Number of orders and cancels that the book has requested since its first entry."""
    requests: Count = 0
    """Number of the book's events on `verdict-requests` since its first entry."""
    bars_needed: Count = 0
    """Number of bars that must still close before every instrument has enough history for the book's rule."""
    warm_at: TimeOrZero = 0
    """When those bars will have closed, if none is missing; 0 if no more are needed."""
    gross_quantity: Amount | None = None
    """Sum of the absolute quantities of the book's positions: a checksum for readers of `portfolio`."""
    working_orders: Count = 0
    """Number of the book's orders that have not ended, whether or not `orders` still has them."""
    manual: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments that the strategy leaves alone because of a manual trade; at most the first 20."""
    locked: Annotated[tuple[Name, ...], FEW] = ()
    """Flat instruments in which it awaits a new signal before it enters a side again; at most the first 20."""
    positions: dict[Name, Decimal] | None = None
    """Signed quantities by instrument; null if there are more than 20. They overrule those on `portfolio`."""
    valuation: BookValue | None = None
    """Null before the book has settings."""


class ExecutorReported(Event, frozen=True, kw_only=True):
    """The executor of one of a book's accounts is running. It reports every 5 s; `cause` identifies the process."""

    venue: Name
    problem: Note = ""
    """Why it cannot trade normally; empty if it can."""
    has_difference: bool = False
    """Whether the problem is a difference between book and venue, which `DifferenceFound` reports too."""
    only_bans_entries: bool = False
    """Whether book and venue agree, and only the settings rule out entries."""
    counted_at: TimeOrZero = 0
    """When it last began to read the venue's holdings and open orders in the book's instruments; 0 if it has not."""
    left: Note = ""
    """Those of them that are or may be the book's."""
    others: Note = ""
    """Those of them that are the account owner's."""


class RecordRefused(Event, frozen=True, kw_only=True):
    """A record was refused: its bytes, its position and the reason."""

    payload: Blob
    position: Name
    """`topic/partition/offset`, or `file:line`."""
    reason: Note


def failure_of(book: str, error: StoppedError, now: int) -> ProcessingFailed:
    """Return the alert that ends a book's log when an agent fails."""
    fields = {"seq": error.seq, "cause": error.event, "agent": error.agent, "error": error.reason}
    author = f"{book}/{error.agent}"
    return derived_event(ProcessingFailed, error.event, author, 0, book=book, at=now, **fields)
