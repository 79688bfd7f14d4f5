"""Operator commands, changes of limits and the passing of time."""

from __future__ import annotations

from typing import Annotated

from quorum.schemas.base import Event, Record, market_id
from quorum.schemas.events.decisions import Target
from quorum.schemas.fields import (
    BARS,
    FEW,
    Blob,
    DecimalPriceOrZero,
    DecimalSize,
    Label,
    MarketPrice,
    Name,
    NonNegativeFloat,
    Note,
    PositiveInt,
    Price,
    Setting,
    SettingsText,
    Time,
    TimeOrZero,
)


class Command(Event, frozen=True, kw_only=True):
    """A command from an operator to a book. `key` is the book."""

    operator: Name
    deployment: Label = ""
    """Cluster and namespace that a signed command is meant for; any other refuses it."""
    signature: Label = ""
    """The operator's signature, in base64. Required if the book lists its operators."""


class AnalysisRequested(Command, frozen=True, kw_only=True):
    """Ask the book's models about an instrument now, within its budget. Their answers decide nothing."""

    instrument: Name


class BookPaused(Command, frozen=True, kw_only=True):
    """Take no new risk. Exits and stops still work."""

    reason: Note = ""


class BookResumed(Command, frozen=True, kw_only=True):
    """Allow new risk again."""

    reason: Note = ""


class TradeRequested(Command, frozen=True, kw_only=True):
    """Open, reverse or close a position by hand. All but an operator's close need `risk.manual_trades`.

    The answer is an `AlertRaised` whose `refuses` is this id, or a `TradeProposed` and risk's decisions on it, whose
    `request` is this id. A position cannot be added to or closed in part, so `flat` takes no quantity and no prices.
    A `flat` that has nothing to close, but keeps the strategy from entering, is answered by an `AlertRaised` alone.
    """

    instrument: Name
    target: Target
    max_quantity: DecimalSize | None = None
    """The entry has the book's full order size, but no more than this."""
    limit_price: Price | None = None
    stop_price: Price | None = None
    """Required for an entry unless the book sets `strategy.stop_atr`. If both are set, the nearer stop counts."""
    target_price: Price | None = None
    reason: Note = ""
    needs_confirmation: bool = False
    """Nothing changes until a person sends `TradeConfirmed`, however small the trade is."""


class UnlockRequested(Command, frozen=True, kw_only=True):
    """Let the strategy enter an instrument again without a new signal, after a manual trade, a stop or a rejection.

    A portfolio returns to its last weight. The answer is an `AlertRaised`. All limits, breakers and halts still apply.
    """

    instrument: Name
    reason: Note = ""


class TradeWithdrawn(Command, frozen=True, kw_only=True):
    """Take back a `TradeRequested` that awaits confirmation, or cancel what is left of its entry.

    The answer is a `TradeRejected`, a `CancelRequested`, or an `AlertRaised` that refuses this command. Exits, and the
    stop and target of what has filled, are not canceled.
    """

    request: Name
    """Id of the `TradeRequested`."""
    reason: Note = ""


class TradeConfirmed(Command, frozen=True, kw_only=True):
    """An operator approved the trade that a `ConfirmationRequested` held back."""

    confirmation: Name
    """Id of the `ConfirmationRequested`."""
    reason: Note = ""


class TradeDeclined(Command, frozen=True, kw_only=True):
    """An operator declined the trade that a `ConfirmationRequested` held back."""

    confirmation: Name
    reason: Note = ""


class TextAccepted(Command, frozen=True, kw_only=True):
    """An operator released a text that `NewsFlagged` kept from models."""

    text: Name
    """Id of the text's event."""
    reason: Note = ""


class TextRejected(Command, frozen=True, kw_only=True):
    """An operator dropped a text that `NewsFlagged` kept from models."""

    text: Name
    """Id of the text's event."""
    reason: Note = ""


class KillSwitchPulled(Command, frozen=True, kw_only=True):
    """Cancel every working order, close every position, and open nothing until `BookResumed`."""

    reason: Note = ""


class WriteOffRequested(Command, frozen=True, kw_only=True):
    """Take a position out of a real book without a trade, as when the venue has delisted its instrument.

    What the account still holds of it is no longer the book's. The answer is a `ReleaseRequested`, or an `AlertRaised`
    that refuses this command.
    """

    instrument: Name
    price: DecimalPriceOrZero
    """The position is booked as closed at this price; 0 if it is worthless."""
    reason: Note = ""


class RulesChanged(Command, frozen=True, kw_only=True):
    """Change risk limits. `changes` maps the name of a limit in the book's `risk` section to its new value."""

    changes: Annotated[dict[Name, Setting], FEW]
    reason: Note = ""


class RulesProposed(Command, frozen=True, kw_only=True):
    """Ask the operators for a `RulesChanged`. Its only effect is an `AlertRaised`. Needs `risk.manual_trades`."""

    changes: Annotated[dict[Name, Setting], FEW]
    reason: Note = ""


class BookChangeRequested(Command, frozen=True, kw_only=True):
    """Run the book with these settings from now on. The first request creates the book."""

    settings: SettingsText
    reason: Note = ""
    file: Blob = b""
    """Settings of the book's file, if this applies its edits at a start; compressed with zlib."""
    replaces_sha256: Label = ""
    """Hash of the settings that were edited. If the book has others by now, it refuses the request."""


class BookRetirementRequested(Command, frozen=True, kw_only=True):
    """End the book. Its name cannot be used again."""

    reason: Note = ""


class BookMoved(Command, frozen=True, kw_only=True):
    """The book's history has been copied here from an embedded log. Its journal continues after that."""

    entries: PositiveInt
    """Number of entries that were copied."""
    last_at: Time
    """Time of the last one."""
    last_execution: Label = ""
    """Id of the last copied record of Quorum's venue executor, which does not start if `fills` loses it."""


class PastBar(Record, frozen=True, kw_only=True):
    """The prices of a closed bar that indicators are computed from."""

    high: MarketPrice
    low: MarketPrice
    close: MarketPrice
    open: MarketPrice | None = None
    """Set, like the next two, if the book's questions need more than indicators."""
    volume: NonNegativeFloat | None = None
    opened_at: TimeOrZero = 0


class Reading(Record, frozen=True, kw_only=True):
    """A number of a published series: see `SeriesPublished`."""

    key: Name
    name: Name
    about: Time
    observed_at: Time
    value: float


class HistoryGiven(Command, frozen=True, kw_only=True):
    """Past bars of an instrument, oldest first, to initialize the book's indicators.

    The book does not trade on them. It ignores them once it has seen as many bars itself, or enough to trade.
    """

    instrument: Name
    interval_ns: PositiveInt
    bars: Annotated[tuple[PastBar, ...], BARS]
    series: Blob = b""
    """State of an own rule's indicators after the history of all instruments. Only the last event has it."""
    readings: Annotated[tuple[Reading, ...], FEW] = ()
    """The latest number of each series that the book's questions show."""
    adjusted_until: TimeOrZero = 0
    """The bars are adjusted for corporate actions up to this time, and the book applies the later ones.

    0 stands for the start of the book.
    """


class BacklogFound(Event, frozen=True, kw_only=True):
    """The sequencer was down or fell behind.

    The book processes what was observed before `until`, but opens no position on it. A manual `flat` still works.
    """

    until: Time


class ClockTicked(Event, frozen=True, kw_only=True):
    """The time is now `observed_at`. The core learns the time only from events."""


def clock_id(book: str, at: int) -> str:
    """Return the id of a book's clock tick at a time."""
    return market_id(book, "clock", at)
