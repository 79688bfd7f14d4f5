"""Events for operators: alerts, failures, snapshots, progress and refused records."""

from decimal import Decimal
from typing import Annotated, Literal

import msgspec

from quorum.schemas.base import Event, Record, derived_event
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.notices import NoticeKind, Severity
from quorum.schemas.fields import FEW, Amount, Blob, Count, Fact, Label, Name, Note, Text, TimeOrZero

RefusalCode = Literal["duplicate", "conflict", "stale", "unknown_key", "wrong_topic", "unreadable", "invalid"]


class AlertRaised(Event, frozen=True, kw_only=True):
    """Something needs an operator's attention."""

    severity: Severity
    """How urgent the alert is."""
    text: Text
    """The message, for people. Its wording may change, so programs read `code` and `facts`."""
    refuses: Label = ""
    """Id of the command or the `TargetsStated` that the book refused, if the alert reports a refusal."""
    kind: NoticeKind | None = None
    """Category by which the alert is routed to channels. An alert of the kind `breaker` only repeats a
    `BreakerTripped`."""
    code: Label = ""
    """What has happened, such as `halted` or `trade_refused`. Empty if an earlier release wrote the alert."""
    facts: dict[Name, Fact] = msgspec.field(default_factory=dict)
    """The values that `text` names. The fact `reason` is a code too, such as `no_price`."""


class ProcessingFailed(Event, frozen=True, kw_only=True):
    """Quorum's trading logic raised an exception, and the book has stopped at journal record `seq`.

    The book never skips an event that it cannot process. `cause` is that event.
    """

    agent: Name
    """Name of the component that failed."""
    error: Text
    """The error message."""


class StateSaved(Event, frozen=True, kw_only=True):
    """A snapshot of a book's trading state after journal record `seq`, from which a restart can continue."""

    state: bytes
    """The encoded snapshot. It may exceed the size limit in the JSON Schema. A snapshot that is too large for one Kafka
    record is split over several."""
    state_sha256: Name
    """Hash of the snapshot."""


class AccountSaved(StateSaved, frozen=True, kw_only=True):
    """A snapshot of a book's simulated account in paper trading, after journal record `seq`."""


class StrategySaved(StateSaved, frozen=True, kw_only=True):
    """A snapshot of a live strategy, including its copy of the book's state, after journal record `seq`."""


class PositionValue(Record, frozen=True, kw_only=True):
    """An open position at its latest price."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    price: float
    """The instrument's latest price."""
    priced_at: TimeOrZero
    """Timestamp of the latest price at its source."""
    unrealised_pnl: Decimal
    """Unrealized profit or loss of the position, in the book's currency."""


class BookValue(Record, frozen=True, kw_only=True):
    """The value of a book at the latest prices, whether they came from bars, quotes or trades."""

    equity: Decimal
    """Cash plus the market value of all positions."""
    profit: Decimal
    """Profit or loss since the book began, after fees."""
    priced_at: TimeOrZero = 0
    """Timestamp of the oldest price in this valuation. A book without positions uses the latest prices of all its
    instruments. 0 if there is no price yet."""
    stale: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments that have no current price although their market is open; at most the first 20."""
    stale_count: Count = 0
    """Total number of instruments without a current price, including those that `stale` omits."""
    opens_at: TimeOrZero = 0
    """If all of the book's markets are closed, when the first of them opens; otherwise 0."""
    positions: Annotated[tuple[PositionValue, ...], FEW] = ()
    """The open positions; at most the first 20."""


class Failure(Record, frozen=True, kw_only=True):
    """Why a book has stopped, as its `ProcessingFailed` has reported."""

    seq: Count
    """The journal record that could not be processed, or is missing."""
    agent: Name
    """Name of the component that failed."""
    error: Text
    """The error message."""


class JournalProcessed(Event, frozen=True, kw_only=True):
    """A progress report: the book has processed its inputs up to and including journal record `seq`.

    All decisions that follow from those inputs have been published.
    """

    due: TimeOrZero = 0
    """When the book's next timer is due, so that it needs a `ClockTicked`; 0 if no timer is set."""
    orders: Count = 0
    """Number of orders and cancels that the book has requested since it started."""
    requests: Count = 0
    """Number of events that the book has written to the topic `verdict-requests` since it started."""
    bars_needed: Count = 0
    """Number of bars that must still close before every instrument has enough history for the book's rule."""
    warm_at: TimeOrZero = 0
    """When the warm-up will end if no bar is missing; 0 if it has ended."""
    gross_quantity: Amount | None = None
    """Sum of the absolute quantities of the book's positions. Readers of the topic `portfolio` can use it as a
    checksum."""
    working_orders: Count = 0
    """Number of the book's open orders, including any that the topic `orders` no longer retains."""
    unanswered_since: TimeOrZero = 0
    """Since when an executor owes its first answer to an order; 0 if none does."""
    stalled: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments in which the executor has not ended an order that was due a minute ago, such as a market order; at
    most the first 20."""
    own_executor: bool = False
    """Whether the user's own executor trades this book although it has no accounts."""
    halts: dict[Name, Note] | None = None
    """By breaker that halts the whole book, the text of the alert that came with it; null if none does."""
    manual: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments that the strategy leaves alone because of a manual trade; at most the first 20."""
    locked: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments without a position in which the strategy needs a new signal before it enters the same side again, as
    after a stop-out; at most the first 20."""
    positions: dict[Name, Decimal] | None = None
    """Positions by instrument, negative if short; null if there are more than 20. If they differ from the topic
    `portfolio`, these quantities are the right ones."""
    valuation: BookValue | None = None
    """The book's current value; null until the book has received its settings."""
    unbooked: dict[Name, Decimal | None] | None = None
    """By instrument, the signed quantity of the fills that were not booked since the last resume; null if there are
    none. A quantity is null if it is unknown, and the key is the book's name if the instrument is unknown too."""
    failure: Failure | None = None
    """Why the book has stopped, if a kill has since made it close its positions; otherwise null."""


class ExecutorReported(Event, frozen=True, kw_only=True):
    """A heartbeat from the executor, the process that sends a book's orders to one account.

    It is written every 5 seconds. `cause` identifies the process.
    """

    venue: Name
    """The account's venue."""
    problem: Note = ""
    """Why the executor cannot trade normally; empty if it can."""
    has_difference: bool = False
    """True if the problem is a mismatch between the book's records and the venue's. `DifferenceFound` reports it
    too."""
    only_bans_entries: bool = False
    """True if the book's records match the venue's, and the only problem is that the settings forbid entries."""
    counted_at: TimeOrZero = 0
    """When the executor last began to read the account's holdings and open orders in the book's instruments; 0 if it
    never has."""
    left: Note = ""
    """The holdings and open orders at the venue that belong, or may belong, to the book, in words."""
    others: Note = ""
    """The holdings and open orders at the venue that belong to the account's owner and not to the book, in words."""


class RecordRefused(Event, frozen=True, kw_only=True):
    """A dead letter: an incoming record that Quorum refused, kept so that you can inspect it."""

    payload: Blob
    """The record's bytes."""
    position: Name
    """Where the record came from, as `topic/partition/offset` or `file:line`."""
    reason: Note
    """Why the record was refused, for people. The wording may change, so programs read `code` and `facts`."""
    code: RefusalCode | None = None
    """The kind of fault; null if an earlier release wrote the letter. A `duplicate` was accepted before, so nothing is
    lost. A `conflict` has the id of another event."""
    facts: dict[Name, Fact] = msgspec.field(default_factory=dict)
    """The `event` type and its `field` that was refused, where they are known, and the values that `reason` names."""


def failure_of(book: str, error: StoppedError, now: int) -> ProcessingFailed:
    """Build the `ProcessingFailed` event which records that `error` has stopped a book. `now` is in ns."""
    fields = {"seq": error.seq, "cause": error.event, "agent": error.agent, "error": error.reason}
    author = f"{book}/{error.agent}"
    return derived_event(ProcessingFailed, error.event, author, 0, book=book, at=now, **fields)
