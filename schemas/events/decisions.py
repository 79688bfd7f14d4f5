"""The core's decisions on the way from texts and prices to orders, each with its reason."""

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
BreakerResponse = Literal["stop", "close", "ask", "alert"]
HALTING: tuple[BreakerResponse, ...] = ("stop", "close")
"""Actions under which nothing is opened."""


class NewsVetted(Event, frozen=True, kw_only=True):
    """A news item or post passed the checks, and may be shown to models.

    `cause` is the text's event. If the text was withheld at first, `cause` is the event that released it.
    """

    source: Label
    """Author or publisher of the text."""
    sentiment: Score
    """Sentiment of the text, from -1 (negative) to 1 (positive)."""
    text: Label = ""
    """Id of the text's event, if the text was withheld and later released. Otherwise empty, because `cause` has that
    id."""


class NewsDiscarded(Event, frozen=True, kw_only=True):
    """A news item or post was dropped, so models do not see it.

    `cause` is the text's event, or the command of the person who rejected it.
    """

    source: Label
    """Author or publisher of the text."""
    reason: Literal["unknown_source", "duplicate", "stale", "empty", "disguised", "rejected", "other_subject"]
    """Why the text was dropped. `disguised` means that the source's name imitates a known source, `rejected` that a
    person declined the text, and `other_subject` that its key names none of the book's instruments."""
    text: Label = ""
    """Id of the text's event; empty if `cause` has that id."""


class NewsFlagged(Event, frozen=True, kw_only=True):
    """A suspicious text is withheld from models until a person approves it or a second source confirms it.

    `cause` is the text's event.
    """

    source: Label
    """Author or publisher of the text."""
    reason: Literal["no_price_move", "injection", "uncorroborated"]
    """Why the text is suspicious. `no_price_move`: it claims a move that prices do not show. `injection`: it reads like
    an instruction to a model. `uncorroborated`: no second source makes the same claim."""
    claim: Note
    """What raised the suspicion. Depending on `reason`, it is the words that claim a price move, the prompt-injection
    rules that matched, or the kinds of claim that need a second source."""
    move_pct: float
    """Largest price move in the claimed direction, over the last day or two; 0 if prices were not checked."""
    score: Count = 0
    """Score of the prompt-injection filter. Higher is more suspicious."""
    excerpt: Note = ""
    """Beginning of the text, for the person who decides."""
    expires_at: TimeOrZero = 0
    """Until when the text waits for a person or a second source; 0 if it does not wait."""
    was_vetted: bool = False
    """True if the text was accepted at first, because the prices needed to check its claim had not arrived yet."""


class Vote(Record, frozen=True, kw_only=True):
    """One model's vote on a question.

    If the model failed to answer, `action` is HOLD and `failure` says why. HOLD with a confidence of 0 is an
    abstention, which does not count as agreeing with any other vote.
    """

    model: Name
    """The model's name in the book."""
    action: Action
    """The model's answer."""
    confidence: Share
    """How sure the model says it is, from 0 to 1."""
    verdict: Label
    """Id of the `VerdictGiven` or `VerdictFailed`; empty if neither came before the deadline."""
    failure: Label = ""
    """Why the model gave no usable answer; empty if it answered."""
    weight: PositiveInt | None = None
    """Weight of the vote, where 1000 is a normal vote; null if all votes weigh the same."""
    ignored: Note = ""
    """Says which stop or take-profit in the answer was ignored as implausible, and why. The vote itself still
    counts."""
    weights: VotedWeights | None = None
    """In a vote on a portfolio: the weights that were counted for this model, as fractions of equity by instrument."""
    keeps: Annotated[tuple[Name, ...], FEW] = ()
    """In a vote on a portfolio: the instruments for which this model counts as keeping the current weight."""


class ConsensusReached(Event, frozen=True, kw_only=True):
    """Enough models gave the same answer to a question. That answer can also be HOLD."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    question: Name
    """Id of the question that the voters were asked."""
    action: Action
    """The answer on which the models agree."""
    confidence: Share
    """Mean confidence of the agreeing models, weighted by their votes."""
    agree: Count
    """Number of models that gave this answer."""
    of: Count
    """Number of models in the vote."""
    votes: Annotated[tuple[Vote, ...], FEW]
    """The vote of each model that was asked."""
    fallback: bool = False
    """True if the fallback model decided alone, because others failed or were late."""
    size_hint: Share | None = None
    """Fraction of the usual position size that the models suggest; null if they suggest none."""
    stop_price: Price | None = None
    """Stop-loss price that the models suggest, if any."""
    target_price: Price | None = None
    """Take-profit price that the models suggest, if any."""
    weights: Annotated[dict[Name, float], PER_INSTRUMENT] | None = None
    """In a vote on a portfolio (`instrument` is `portfolio`): the fraction of equity to hold in each instrument.
    `action` is then HOLD, `agree` is the number of answers, and `confidence` is the highest level that a majority of
    the answers reach."""


class ConsensusFailed(Event, frozen=True, kw_only=True):
    """A vote gave no trading signal, because too few models agreed or answered."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    question: Name
    """Id of the question that the voters were asked."""
    reason: Literal["disagreement", "no_quorum", "abstained", "superseded"]
    """Why there is no signal. `disagreement`: the answers differ. `no_quorum`: too few models voted, because some
    failed or were late. `abstained`: so many models abstained that the rest could not have been enough. `superseded`: a
    newer question about the instrument was decided first."""
    votes: Annotated[tuple[Vote, ...], FEW]
    """The vote of each model that was asked."""


class QuestionScreened(Event, frozen=True, kw_only=True):
    """A question was skipped before it reached the voters, so there is no vote and no signal.

    Either the cheap model that is asked first (`analysts.screen`) saw no trade, and `cause` is its answer. Or no model
    was asked, because the filter `rag` has too few similar past trades to allow an entry; `model` is then empty.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    question: Name
    """Id of the question that the voters were asked."""
    model: Label
    """Name of the screening model, which answered HOLD or abstained. Empty if the question was skipped because the
    filter `rag` has too few similar trades to allow an entry anyway."""
    confidence: Share
    """Confidence of the screening model's HOLD; 0 if it abstained."""
    spared: Annotated[tuple[Name, ...], FEW]
    """Models that were not asked."""


class PositionWanted(Event, frozen=True, kw_only=True):
    """The book's trading rule has changed sides between long, short and flat.

    Whether a trade follows depends on the models' vote and the risk limits.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    position: float
    """The wanted position, from -1 (fully short) through 0 (flat) to 1 (fully long)."""
    reason: Note
    """Why the rule wants this position."""


class TradeProposed(Event, frozen=True, kw_only=True):
    """The strategy or an operator proposes a trade, which the risk checks then approve or reject."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    mode: Mode
    """How the vote and the rule were combined: the book's `strategy.mode`."""
    target: Target
    """The side of the wanted position."""
    conviction: Share
    """Strength of the signal, from 0 to 1. It scales the size of the entry."""
    confidence: Share | None = None
    """The vote's confidence, which is compared with `risk.confidence_threshold`. Set only if `conviction` also includes
    the models' size hint."""
    price: MarketPrice
    """Market price at the time of the proposal."""
    reason: Note
    """Why the trade is proposed, in words."""
    consensus: Label = ""
    """Id of the `ConsensusReached` behind the trade; empty if no vote backs it."""
    limit_price: Level | None = None
    """Worst acceptable price of the entry, or of the exit if `exit_kind` is `limit_exit`; null if there is no limit."""
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    needs_confirmation: bool = False
    """Whether a person must confirm the trade, whatever its size."""
    exit_kind: ExitKind | None = None
    """Which kind of exit calls for the trade, such as a trailing stop or a time limit; null for other trades."""
    adds: bool = False
    """Whether the trade adds to a position that is open, or whose entry orders are still working."""
    weight: float | None = None
    """For a portfolio strategy: the instrument's target weight, as a fraction of equity."""
    trigger_price: Level | None = None
    """For a stop entry: the price that the market must reach before the order trades."""


class StopProposed(Event, frozen=True, kw_only=True):
    """The trading rule wants to widen or remove the stop of an open position.

    That increases risk, so the risk checks respond with `StopApproved` or `TradeRejected`.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    stop_price: DecimalLevel | None = None
    """The wanted stop price; null to remove the stop."""


class StopApproved(Event, frozen=True, kw_only=True):
    """The risk checks allow a stop to be widened or removed. `cause` is the `StopProposed`."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    stop_price: DecimalLevel | None = None
    """The new stop price; null if the stop is removed."""


class Clamp(Record, frozen=True, kw_only=True):
    """How one risk limit reduced the size of an entry."""

    limit: Name
    """Name of the limit, such as `max_position_pct`."""
    value: Decimal
    """Value of the limit."""
    before: Amount
    """Notional of the entry before the reduction, in the book's currency."""
    after: Amount
    """Notional of the entry after the reduction."""
    reason: Label = ""
    """The explanation that a check in the user's risk file gave; empty for a built-in limit."""


class Checked(Record, frozen=True, kw_only=True):
    """The result of one pre-trade check.

    A limit on size is measured as if the entry had already filled. In a rejection, it is measured with the smallest
    possible entry.
    """

    limit: Label
    """Name of the limit."""
    limit_value: Label = ""
    """Value of the limit."""
    value: Label = ""
    """The measured value, in the unit of the limit."""
    reason: Label = ""
    """Why the check failed; empty if it passed."""


class Route(Record, frozen=True, kw_only=True):
    """One venue's price for an entry, in the comparison that picks the cheapest venue."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    price: Amount
    """Last price; 0 if there is none."""
    fee_bps: float
    """Expected fee at this venue, in basis points."""
    net_price: Amount
    """The price with the fee: added for a buy, subtracted for a sale."""
    excluded: Label = ""
    """Why the venue could not take the entry; empty if it could."""


class TradeApproved(Event, frozen=True, kw_only=True):
    """The risk checks approved a proposed trade, at this size.

    `cause` is the `TradeProposed`. A reversal has two proposals and two approvals: the first pair closes the old
    position, and the second opens the new position.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    proposal: Name
    """Id of the `TradeProposed`."""
    side: Side
    """Whether the book buys or sells."""
    quantity: DecimalSize
    """The approved quantity."""
    price: DecimalPrice
    """The price at which the trade was sized and checked."""
    reduce_only: bool
    """True if the trade only closes an open position."""
    clamps: Annotated[tuple[Clamp, ...], FEW] = ()
    """Every limit that reduced the size."""
    stop_price: DecimalLevel | None = None
    """Stop-loss price, if the vote or the rule named a price. Otherwise see `stop_distance`."""
    take_profit_price: DecimalLevel | None = None
    """Take-profit price, if the vote or the rule named a price. Otherwise see `take_profit_distance`."""
    stop_distance: DecimalLevel | None = None
    """Distance of the stop-loss from the price of the entry's first fill, in the quote currency."""
    take_profit_distance: DecimalLevel | None = None
    """Distance of the take-profit from the price of the entry's first fill, in the quote currency."""
    max_notional: Notional | None = None
    """Maximum notional of the new position under the tightest limit; null if no limit applies."""
    max_cost: Notional | None = None
    """For a purchase that must not be paid with a loan: its share of the book's cash, in the quote currency."""
    place_by: TimeOrZero = 0
    """The latest time at which its order may be sent to the venue; 0 means no limit."""
    expires_at: TimeOrZero = 0
    """For an entry: when its unfilled quantity expires; 0 means never."""
    limit_price: DecimalLevel | None = None
    """Worst price at which the order may fill; null if it has no limit."""
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    style: Label = ""
    """The book's `execution.style`, if that has given the entry its limit price."""
    routes: Annotated[tuple[Route, ...], FEW] = ()
    """The venues that were compared, if the entry was routed. `instrument` was the cheapest."""
    exit_kind: ExitKind | None = None
    """Which kind of exit calls for the trade, as in `TradeProposed`."""
    adds_to: DecimalSize | None = None
    """Quantity already held, if the entry adds to a position. `max_notional` includes it."""
    checks: Annotated[tuple[Checked, ...], FEW] = ()
    """The limits that an entry passed, if `risk.log_checks` is on."""
    collar_price: DecimalLevel | None = None
    """Worst price that the book's price collars allow. A market entry is sent as a limit order at this price."""
    trigger_price: DecimalLevel | None = None
    """For a stop entry: the price that the market must reach before the order trades."""
    stop_pct: DecimalLevel | None = None
    """Distance of the stop-loss in percent of the first fill's price. If it is set, `stop_distance` is only an
    estimate."""
    take_profit_pct: DecimalLevel | None = None
    """Distance of the take-profit in percent of the first fill's price. If it is set, `take_profit_distance` is only an
    estimate."""


class TradeRejected(Event, frozen=True, kw_only=True):
    """The risk checks rejected a proposed trade."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    proposal: Name
    """Id of the `TradeProposed` or `StopProposed`."""
    reason: Note
    """Why the trade was rejected, in words."""
    limit: Label = ""
    """Name of the limit that the trade would break, or of the check in the user's risk file that rejected it."""
    limit_value: Label = ""
    """Value of the limit."""
    value: Label = ""
    """The measured value that broke the limit. For a check in the user's risk file, the explanation that it gave."""
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    checks: Annotated[tuple[Checked, ...], FEW] = ()
    """Every pre-trade check that failed, if `risk.log_checks` is on."""
    adds: bool = False
    """Whether the trade would have added to a position or widened its stop. The position stays as it is."""


class BreakerTripped(Event, frozen=True, kw_only=True):
    """A circuit breaker tripped, or a tripped breaker was extended.

    `key` is the instrument if only one instrument is affected, and otherwise the book.
    """

    rule: Breaker
    """Name of the breaker, such as `drawdown`."""
    limit: float
    """The breaker's limit."""
    value: float
    """The measured value, in the unit of the limit."""
    until: TimeOrZero
    """When the breaker resets by itself; 0 if only an operator can reset it."""
    reason: Label = ""
    """For the breakers `custom` and `custom_failed`: the function in the user's risk file, with its explanation or its
    error. For other breakers it is set only if they were extended without a new breach, and says why."""
    response: BreakerResponse = "stop"
    """What the breaker does until it resets. `stop` blocks entries, `close` also closes positions, `ask` makes entries
    wait for a person's confirmation, and `alert` only warns."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.response == "stop":
            force_setattr(self, "response", "stop")


class BreakerReset(Event, frozen=True, kw_only=True):
    """A tripped circuit breaker was reset, and no longer restricts trading."""

    rule: Breaker
    """Name of the breaker."""
    reason: Literal["cooldown", "new_day", "operator", "answered"]
    """What reset the breaker. `answered` means that a strategy which had stopped responding responds again."""
    response: BreakerResponse = "stop"
    """What the breaker did while it was tripped."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.response == "stop":
            force_setattr(self, "response", "stop")


class ConfirmationRequested(Event, frozen=True, kw_only=True):
    """A trade waits for a person's confirmation.

    That happens if it exceeds `risk.confirm_above_notional`, if its `TradeRequested` asks for confirmation, or if a
    breaker with the response `ask` has tripped.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    proposal: Name
    """Id of the `TradeProposed`."""
    side: Side
    """Whether the book buys or sells."""
    quantity: DecimalSize
    """Quantity of the trade."""
    notional: Notional
    """Notional of the trade."""
    expires_at: Time
    """When the trade is dropped if nobody has confirmed it."""
    request: Label = ""
    """Id of the `TradeRequested`, if the trade is manual."""
    target: Target | None = None
    """For a manual trade: the wanted position. If it is `flat`, then `side`, `quantity` and `notional` describe the
    exit."""
    closes: DecimalSize | None = None
    """Quantity of the present position that a manual trade closes once it is confirmed."""
    breaker: Label = ""
    """Name of the tripped breaker that requires the confirmation; empty if no breaker does."""

    def is_about(self, decision: TradeApproved | TradeRejected) -> bool:
        """Return whether an approval or a rejection concerns the trade that awaits this confirmation.

        A manual trade is matched by the id of its `request`, because its exit has a separate proposal. Any other trade
        is matched by its `proposal`.
        """
        return self.request == decision.request if self.request else self.proposal == decision.proposal
