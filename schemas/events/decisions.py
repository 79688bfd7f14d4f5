"""The core's decisions on the way from texts and prices to orders, each with its reason."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated, Literal

from msgspec.structs import force_setattr

from quorum.schemas.base import Event, Record
from quorum.schemas.events.execution import ExitKind, Side
from quorum.schemas.events.verdicts import Action, VotedWeights
from quorum.schemas.fields import (
    FEW,
    PER_INSTRUMENT,
    Amount,
    Count,
    DecimalLevel,
    DecimalPrice,
    DecimalSize,
    Label,
    Level,
    MarketPrice,
    Name,
    Note,
    Notional,
    PositiveInt,
    Price,
    Score,
    Share,
    Time,
    TimeOrZero,
)

Mode = Literal["consensus", "override", "advisory"]
Target = Literal["long", "short", "flat"]
Breaker = Name
"""Name of a breaker: one from `schemas.book.breakers`, or one that guards the system itself: `invariant`, `rule`,
`silent_strategy`, `custom` or `custom_failed`."""
BreakerAction = Literal["stop", "close", "ask", "alert"]
HALTING: tuple[BreakerAction, ...] = ("stop", "close")
"""Actions under which nothing is opened."""


class NewsVetted(Event, frozen=True, kw_only=True):
    """A text passed the checks and may be shown to models. `cause` is the text, or the event that released it."""

    source: Label
    sentiment: Score
    text: Label = ""
    """Id of the text if `cause` is another event: the text was flagged, and a person or a second source released it."""


class NewsDiscarded(Event, frozen=True, kw_only=True):
    """A text was dropped. `cause` is the text, or the command of the person who rejected it."""

    source: Label
    reason: Literal["unknown_source", "duplicate", "stale", "empty", "disguised", "rejected"]
    """`disguised`: the source's name imitates a known one. `rejected`: a person dropped the text."""
    text: Label = ""
    """Id of the text if `cause` is another event."""


class NewsFlagged(Event, frozen=True, kw_only=True):
    """A text is withheld from models until a person or a second source releases it. `cause` is the text."""

    source: Label
    reason: Literal["no_price_move", "injection", "uncorroborated"]
    """`no_price_move`: prices do not show what it claims. `injection`: it reads like an instruction to a model.
    `uncorroborated`: no second source makes the same claim."""
    claim: Note
    """The words that made the claim, the kinds of claims, or the injection rules that matched."""
    move_pct: float
    """Largest price move in the claimed direction, over the last day or two; 0 if prices were not checked."""
    score: Count = 0
    """Score of the injection screen."""
    excerpt: Note = ""
    """Beginning of the text, for the person who decides."""
    expires_at: TimeOrZero = 0
    """Until when the text waits for a person or a second source; 0 if it does not wait."""
    was_vetted: bool = False
    """The text had passed, because the prices of its time were not known yet."""


class Vote(Record, frozen=True, kw_only=True):
    """One model's vote on a question: its verdict, or the reason why there is none (`action` is then HOLD).

    HOLD with a confidence of 0 is an abstention: the model had nothing to go by and agrees with no one.
    """

    model: Name
    action: Action
    confidence: Share
    verdict: Label
    """Id of the `VerdictGiven` or `VerdictFailed`; empty if neither came before the deadline."""
    failure: Label = ""
    weight: PositiveInt | None = None
    """Weight in thousandths of an equal vote; null if all votes weigh the same."""
    ignored: Note = ""
    """A stop or target that makes no sense, and why. The vote counts without it."""
    weights: VotedWeights | None = None
    """The portfolio that it counts as."""
    keeps: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments in which it stands for the present weight."""


class ConsensusReached(Event, frozen=True, kw_only=True):
    """Enough models agree. HOLD can be a consensus too."""

    instrument: Name
    question: Name
    action: Action
    confidence: Share
    """Mean confidence of the agreeing models, weighted by their votes."""
    agree: Count
    of: Count
    votes: Annotated[tuple[Vote, ...], FEW]
    fallback: bool = False
    """True if the fallback model decided alone, because others failed or were late."""
    size_hint: Share | None = None
    stop_price: Price | None = None
    target_price: Price | None = None
    weights: Annotated[dict[Name, float], PER_INSTRUMENT] | None = None
    """If `instrument` is `portfolio`: the shares of equity to hold. `action` is then HOLD, `agree` counts the answers,
    and `confidence` is the highest that a majority has."""


class ConsensusFailed(Event, frozen=True, kw_only=True):
    """Too few models agree, or too few answered. There is no signal, which means HOLD."""

    instrument: Name
    question: Name
    reason: Literal["disagreement", "no_quorum", "abstained", "superseded"]
    """`no_quorum`: too few models took a side, because some failed or did not answer. `abstained`: too few took a
    side, and those that failed or did not answer would not have been enough. `superseded`: a newer question about the
    instrument was decided first."""
    votes: Annotated[tuple[Vote, ...], FEW]


class QuestionScreened(Event, frozen=True, kw_only=True):
    """The screening model saw nothing to do, so the others were not asked. There is no vote and no signal.

    `cause` is the screening model's verdict.
    """

    instrument: Name
    question: Name
    model: Label
    """The screening model. It answered HOLD or abstained. Empty if the book has too few similar trades to enter."""
    confidence: Share
    """Confidence of its HOLD; 0 if it abstained."""
    spared: Annotated[tuple[Name, ...], FEW]
    """Models that were not asked."""


class PositionWanted(Event, frozen=True, kw_only=True):
    """The book's own rule has turned to another side. The vote and the limits decide what comes of it."""

    instrument: Name
    position: float
    """-1 is a full short position, and 1 a full long one."""
    reason: Note


class TradeProposed(Event, frozen=True, kw_only=True):
    """The strategy or an operator wants a position. `reason` explains why; `consensus` is the id of its vote."""

    instrument: Name
    mode: Mode
    target: Target
    conviction: Share
    """From 0 to 1; scales the size."""
    confidence: Share | None = None
    """For `risk.confidence_threshold`: the vote's confidence, if `conviction` also includes a size hint."""
    price: MarketPrice
    """Market price at the time of the proposal."""
    reason: Note
    consensus: Label = ""
    limit_price: Level | None = None
    """Worst price at which to enter or, for a `limit_exit`, to leave."""
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    needs_confirmation: bool = False
    exit_kind: ExitKind | None = None
    """Set if the book's `exits` call for the trade."""
    adds: bool = False
    """Whether the trade adds to the open position, or to the entries that are to open it."""
    weight: float | None = None
    """Share of equity that a portfolio trades towards."""
    trigger_price: Level | None = None
    """Price from which a stop entry trades."""


class StopProposed(Event, frozen=True, kw_only=True):
    """The rule wants a wider stop for an open position. Risk answers with `StopApproved` or `TradeRejected`."""

    instrument: Name
    stop_price: DecimalLevel | None = None
    """Null if it wants none."""


class StopApproved(Event, frozen=True, kw_only=True):
    """Risk allows the wider stop. `cause` is its proposal."""

    instrument: Name
    stop_price: DecimalLevel | None = None
    """Null if the position is to have none."""


class Clamp(Record, frozen=True, kw_only=True):
    """How one limit reduced the size: notional before and after, in the book's currency."""

    limit: Name
    value: Decimal
    before: Amount
    after: Amount
    reason: Label = ""
    """Why, if `limit` is one of the book's own risk checks."""


class Checked(Record, frozen=True, kw_only=True):
    """One pre-trade check: its limit, and what it measured in the same unit.

    A limit on size measures the book as it is once the entry has filled; in a rejection, the smallest possible entry.
    """

    limit: Label
    limit_value: Label = ""
    value: Label = ""
    reason: Label = ""
    """Why the check failed; empty if it passed."""


class Route(Record, frozen=True, kw_only=True):
    """What an entry would have cost at one venue."""

    instrument: Name
    price: Amount
    """Last price; 0 if there is none."""
    fee_bps: float
    net_price: Amount
    """The price with the fee: added for a buy, subtracted for a sale."""
    excluded: Label = ""
    """Why the venue could not take the entry."""


class TradeApproved(Event, frozen=True, kw_only=True):
    """Risk approved a trade of this size. `clamps` lists every limit that reduced it.

    `cause` is the proposal. A reversal has two of each: one closes the position, and one opens the new one.
    """

    instrument: Name
    proposal: Name
    side: Side
    quantity: DecimalSize
    price: DecimalPrice
    reduce_only: bool
    """True if the trade only closes an open position."""
    clamps: Annotated[tuple[Clamp, ...], FEW] = ()
    stop_price: DecimalLevel | None = None
    """Stop as a price, if the vote or the rule set one. Otherwise `stop_distance` counts from the price of the
    entry's first fill. The same holds for the target."""
    target_price: DecimalLevel | None = None
    stop_distance: DecimalLevel | None = None
    target_distance: DecimalLevel | None = None
    max_notional: Notional | None = None
    """Maximum notional of the new position: the tightest of the limits on it, if there is any."""
    place_by: TimeOrZero = 0
    """Set on entries, like `expires_at`. See `OrderRequested`."""
    expires_at: TimeOrZero = 0
    limit_price: DecimalLevel | None = None
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    style: Label = ""
    """The execution style, if the entry is sent step by step. Each order has its own approval."""
    routes: Annotated[tuple[Route, ...], FEW] = ()
    """The venues that were compared, if the entry was routed. `instrument` was the cheapest."""
    exit_kind: ExitKind | None = None
    adds_to: DecimalSize | None = None
    """Quantity already held, if the entry adds to a position. `max_notional` includes it."""
    checks: Annotated[tuple[Checked, ...], FEW] = ()
    """The limits that an entry passed, if `risk.log_checks` is on."""
    collar_price: DecimalLevel | None = None
    """Worst price that the price collars allow. An entry at the market is sent with this limit."""
    trigger_price: DecimalLevel | None = None
    """Price from which a stop entry trades."""
    stop_pct: DecimalLevel | None = None
    """Distance of the stop in percent of the first fill. `stop_distance` is then what that is expected to be, and the
    same holds for the target."""
    target_pct: DecimalLevel | None = None


class TradeRejected(Event, frozen=True, kw_only=True):
    """Risk rejected a proposal. `limit` is the limit that was broken, `value` the value that broke it.

    For one of the book's own risk checks, they are its name and its reason.
    """

    instrument: Name
    proposal: Name
    reason: Note
    limit: Label = ""
    limit_value: Label = ""
    value: Label = ""
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    checks: Annotated[tuple[Checked, ...], FEW] = ()
    """Every pre-trade check that failed, if `risk.log_checks` is on."""
    adds: bool = False
    """Whether the trade would have added to a position or widened its stop. The position stays as it is."""


class BreakerTripped(Event, frozen=True, kw_only=True):
    """A circuit breaker tripped or was extended. Its `action` holds until `until`.

    `key` is the book, or the instrument if only that is affected.
    """

    rule: Breaker
    limit: float
    value: float
    until: TimeOrZero
    """When the breaker resets by itself; 0 if only an operator can reset it."""
    reason: Label = ""
    """For `custom` and `custom_failed`: the function in `risk.code`, and its reason or its error. Else why the
    breaker was extended without a breach."""
    action: BreakerAction = "stop"
    """`stop` blocks entries, `close` also closes positions, `ask` has a person confirm entries, `alert` only warns."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.action == "stop":
            force_setattr(self, "action", "stop")


class BreakerReset(Event, frozen=True, kw_only=True):
    """A circuit breaker was reset."""

    rule: Breaker
    reason: Literal["cooldown", "new_day", "operator", "answered"]
    """`answered`: a silent strategy answers again."""
    action: BreakerAction = "stop"
    """The action that ends."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.action == "stop":
            force_setattr(self, "action", "stop")


class ConfirmationRequested(Event, frozen=True, kw_only=True):
    """A person must confirm this trade before `expires_at`, because of its size, its request or a breaker."""

    instrument: Name
    proposal: Name
    side: Side
    quantity: DecimalSize
    notional: Notional
    expires_at: Time
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    target: Target | None = None
    """Set for a manual trade. If it is `flat`, then `side`, `quantity` and `notional` are those of the exit."""
    closes: DecimalSize | None = None
    """Quantity of the present position that a manual trade closes once it is confirmed."""
    breaker: Label = ""
    """The open breaker that has a person confirm entries, if there is one."""

    def is_about(self, decision: TradeApproved | TradeRejected) -> bool:
        """Return whether risk's decision is on this trade. The exit of a manual trade has a proposal of its own."""
        return self.request == decision.request if self.request else self.proposal == decision.proposal
