"""Operator commands, changes of limits and the passing of time."""

from typing import Annotated

from quorum.schemas.base import Event, Record, market_id
from quorum.schemas.events.decisions import Target
from quorum.schemas.events.parts import AccountPart, Action, VotePart
from quorum.schemas.fields import (
    BARS,
    FEW,
    PAST_CALLS,
    Blob,
    DecimalChange,
    DecimalLevel,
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
    Share,
    Time,
    TimeOrZero,
)


class Command(Event, frozen=True, kw_only=True):
    """A command from an operator to a book. `key` is the book."""

    operator: Name
    """Name of the person or program that sent the command."""
    deployment: Label = ""
    """Kafka cluster and namespace for which the command was signed. Any other deployment refuses it."""
    signature: Label = ""
    """The operator's signature, in base64. Required if the book lists its operators."""


class AnalysisRequested(Command, frozen=True, kw_only=True):
    """A command to ask the book's models about an instrument now, for information only.

    The calls count toward the book's budget, but the answers cause no trade. The exception is a book with
    `analysts.when: request`, which is asked in no other way, and counts them as votes.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    account: AccountPart | None = None
    """In a book that asks only on request: the account of the person who asks. The question then shows it instead of
    the book's own, and says whether the session is running."""
    last_asked_at: TimeOrZero = 0
    """With `account`: when that person last asked about the instrument; 0 if never."""


class BookPaused(Command, frozen=True, kw_only=True):
    """A command to stop opening or enlarging positions. Exits and stops keep working."""

    reason: Note = ""
    """The operator's explanation, for the log."""


class BookResumed(Command, frozen=True, kw_only=True):
    """A command to allow entries again after a pause, a kill or a tripped circuit breaker.

    If it ends a pause, it resets no breaker.
    """

    reason: Note = ""
    """The operator's explanation, for the log."""


class TradeRequested(Command, frozen=True, kw_only=True):
    """A command to open, reverse or close a position by hand.

    The book must set `risk.manual_trades`, except when an operator closes a position. A manual trade cannot add to a
    position or close part of it, so the target `flat` takes no quantity and no prices.

    If the book refuses the command, it writes an `AlertRaised` with the command's id in `refuses`. Otherwise it writes
    a `TradeProposed` and the risk decisions, with that id in `request`. If `flat` finds no position and only keeps the
    strategy from entering, the sole response is an `AlertRaised`.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    target: Target
    """The position that the operator wants."""
    max_quantity: DecimalSize | None = None
    """Cap on the entry's quantity. With null, the entry has the book's usual full size."""
    limit_price: Price | None = None
    """Worst price at which the order may fill; null if it has no limit."""
    stop_price: Price | None = None
    """Stop-loss price. An entry needs it unless the book sets a stop of its own. If both are set, the nearer stop
    counts."""
    take_profit_price: Price | None = None
    """Take-profit price, if the operator wants one."""
    reason: Note = ""
    """The operator's explanation, for the log."""
    needs_confirmation: bool = False
    """If true, the trade waits for a person's `TradeConfirmed`, however small it is."""
    seen_position: DecimalChange | None = None
    """The position that the operator saw, negative if short. The request is refused if that position has since been
    closed, reversed or enlarged. With null, the request applies to whatever the book holds."""


class UnlockRequested(Command, frozen=True, kw_only=True):
    """A command that lets the strategy enter an instrument again without waiting for a new signal.

    A strategy normally waits for a new signal after a manual trade, a stop-out or a rejection. After this command, a
    portfolio strategy returns to its last weight. All limits, breakers and halts still apply. The book responds with an
    `AlertRaised`.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class TradeWithdrawn(Command, frozen=True, kw_only=True):
    """A command to withdraw a manual trade that awaits confirmation, or to cancel the unfilled rest of its entry.

    Exits are not canceled, and a part that has filled keeps its stop and take-profit. The book responds with a
    `TradeRejected`, a `CancelRequested`, or an `AlertRaised` that refuses this command.
    """

    request: Name
    """Id of the `TradeRequested`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class TradeConfirmed(Command, frozen=True, kw_only=True):
    """An operator approved the trade that a `ConfirmationRequested` held back."""

    confirmation: Name
    """Id of the `ConfirmationRequested`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class TradeDeclined(Command, frozen=True, kw_only=True):
    """An operator declined the trade that a `ConfirmationRequested` held back."""

    confirmation: Name
    """Id of the `ConfirmationRequested`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class TextAccepted(Command, frozen=True, kw_only=True):
    """An operator approved a suspicious text (see `NewsFlagged`), so models may now see it."""

    text: Name
    """Id of the text's event."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class TextRejected(Command, frozen=True, kw_only=True):
    """An operator rejected a suspicious text (see `NewsFlagged`), so models will not see it."""

    text: Name
    """Id of the text's event."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class KillSwitchPulled(Command, frozen=True, kw_only=True):
    """A command to cancel every open order, close every position, and open nothing until `BookResumed`."""

    reason: Note = ""
    """The operator's explanation, for the log."""


class WriteOffRequested(Command, frozen=True, kw_only=True):
    """A command to remove a position from a book with a real account, without trading it.

    It is used, for example, when the venue has delisted the instrument. Whatever the account still holds of the
    instrument no longer counts as the book's. The book responds with a `ReleaseRequested`, or an `AlertRaised` that
    refuses this command.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    price: DecimalPriceOrZero
    """The position is booked as closed at this price; 0 if it is worthless."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class RulesChanged(Command, frozen=True, kw_only=True):
    """A command to change limits in the section `risk` of a running book."""

    changes: Annotated[dict[Name, Setting], FEW]
    """New values by the name of the limit, as in `{"order_pct": 5}`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class RulesProposed(Command, frozen=True, kw_only=True):
    """A suggestion to change risk limits, which changes nothing by itself.

    The book raises an alert, so that an operator can send a `RulesChanged`. The book must set `risk.manual_trades`.
    """

    changes: Annotated[dict[Name, Setting], FEW]
    """New values by the name of the limit, as in `{"order_pct": 5}`."""
    reason: Note = ""
    """The operator's explanation, for the log."""


class BookChangeRequested(Command, frozen=True, kw_only=True):
    """A command to run the book with these settings from now on. The first such command creates the book."""

    settings: SettingsText
    """All settings of the book, as JSON."""
    reason: Note = ""
    """The operator's explanation, for the log."""
    file: Blob = b""
    """The settings in the book's YAML file, compressed with zlib. Set only if a starting process sends this command to
    apply the file's edits."""
    replaces_sha256: Label = ""
    """Hash of the settings on which the change is based. If the book's settings have changed in the meantime, it
    refuses the command."""
    own_executor: bool = False
    """On the first settings of a book without accounts: the user's own executor trades it, so the simulated exchange
    never does."""


class BookRetirementRequested(Command, frozen=True, kw_only=True):
    """A command to end the book for good. Its name cannot be used again."""

    reason: Note = ""
    """The operator's explanation, for the log."""


class PastBar(Record, frozen=True, kw_only=True):
    """A historical bar with which a starting book warms up its indicators."""

    high: MarketPrice
    """Highest price of the bar."""
    low: MarketPrice
    """Lowest price of the bar."""
    close: MarketPrice
    """Last price of the bar."""
    open: MarketPrice | None = None
    """First price of the bar. Like `volume` and `opened_at`, it is set only if the questions to models show more than
    indicators, such as candles."""
    volume: NonNegativeFloat | None = None
    """Volume of the bar."""
    opened_at: TimeOrZero = 0
    """When the bar opened."""


class Reading(Record, frozen=True, kw_only=True):
    """One value of a published data series, such as inflation. See `SeriesPublished`."""

    key: Name
    """The instrument that the series is about, or `market` for all instruments."""
    name: Name
    """Name of the series."""
    about: Time
    """The time that the value describes."""
    observed_at: Time
    """When the value became known."""
    value: float
    """The published value."""


class PastCall(Record, frozen=True, kw_only=True):
    """An answer that a book has recorded before, and is to score anew."""

    id: Name
    """Id of the `VerdictGiven`, or of the result of the vote."""
    question: Name
    """Id of the question."""
    model: Name
    """Name of the model; `consensus` for the vote."""
    action: Action
    """The answer."""
    confidence: Share
    """How sure it was, from 0 to 1."""
    made_at: Time
    """When the book took the answer."""
    horizon_ns: PositiveInt
    """The horizon that the question named, in trading time."""
    outcome: Label = ""
    """Id of its `OutcomeMeasured` so far, if it has one."""
    was_correct: bool | None = None
    """What that outcome says."""


class HistoryGiven(Command, frozen=True, kw_only=True):
    """Past bars of an instrument, with which a starting book warms up its indicators.

    The book does not trade on these bars. It ignores the event if it has already seen as many bars itself, or enough
    bars to trade.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    interval_ns: PositiveInt
    """Length of each bar."""
    bars: Annotated[tuple[PastBar, ...], BARS]
    """The bars, oldest first."""
    series: Blob = b""
    """State of the indicators of the user's rule after the warm-up of all instruments. Only the last `HistoryGiven` of
    a warm-up carries it."""
    readings: Annotated[tuple[Reading, ...], FEW] = ()
    """The latest value of each data series that is shown to the book's models."""
    adjusted_until: TimeOrZero = 0
    """Time up to which the bars are already adjusted for corporate actions. The book applies later actions itself. 0
    means the start of the book."""
    split_at: TimeOrZero = 0
    """When the last split among these actions took effect; 0 if there was none."""
    revises: bool = False
    """If true, these daily bars correct what the book has seen, as after a late day, a late split or a revised price.
    They must have opens, reach up to its last bar, and be adjusted for all actions. The book then computes its
    indicators from them, and scores the calls of the last month again."""
    calls: Annotated[tuple[PastCall, ...], PAST_CALLS] = ()
    """With `revises`: older answers about the instrument to score on these bars, oldest first. This is how an old
    folder of `quorum ask` gets its league."""


class RecordGiven(Command, frozen=True, kw_only=True):
    """A part of the record that the book's models have earned before its start. See the setting `continues`.

    It causes no trade. Instruments have the ids of this book.
    """

    events: Blob = b""
    """Earlier settings, answers, votes and scores for the league, as lines of JSON that are compressed with zlib."""
    instrument: Label = ""
    """Id of the instrument that `calls` and `votes` are about."""
    calls: Annotated[tuple[PastCall, ...], PAST_CALLS] = ()
    """Answers that are not scored yet, oldest first. The book scores them once it has the bars since."""
    votes: Annotated[tuple[VotePart, ...], PAST_CALLS] = ()
    """What each model's next question reminds it of, newest first."""


class AdviceGiven(Command, frozen=True, kw_only=True):
    """What `quorum ask` has advised its user on an instrument. It causes no trade; later mornings build on it."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    price: MarketPrice
    """The price on which the advice was given."""
    consensus: Action | None = None
    """The result of the vote; null if there was none."""
    held: DecimalChange | None = None
    """What the user held, negative if short; null if nothing."""
    cost: Price | None = None
    """The average price that the user has paid for that, if it was stated."""
    entry: DecimalChange | None = None
    """The position that the user was advised to open; null if none."""
    stop_price: DecimalLevel | None = None
    """Stop-loss of the position that was held, or else of `entry`."""
    take_profit_price: DecimalLevel | None = None
    """Take-profit of that position."""
    levels_set_at: TimeOrZero = 0
    """When these two were set. They are not adjusted for later splits."""


class BacklogFound(Event, frozen=True, kw_only=True):
    """The book's inputs are late, because the process that orders them (the sequencer) was down or slow.

    The book catches up on the old inputs, but opens no position on them. An operator can still close a position.
    """

    until: Time
    """End of the backlog. Inputs that were observed before this time cause no entry."""
    is_planned: bool = False
    """True if the book runs only now and then, as in `quorum ask`. The backlog then raises no alert."""
    is_overtaken: bool = False
    """True if the next record, a command or a fill, goes ahead of older inputs. Those follow with its `observed_at`,
    and only their `occurred_at` shows their age."""


class ClockTicked(Event, frozen=True, kw_only=True):
    """Tells the book that the time is now `observed_at`.

    The trading logic never reads a clock, so deadlines and timers behave the same in a replay as they did live.
    """


def clock_id(book: str, at: int) -> str:
    """Return the id of a book's clock event at a time."""
    return market_id(book, "clock", at)
