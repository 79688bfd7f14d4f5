"""What a desk remembers of prices, accounts, goals and orders, by the folder or module that writes it.

A side is 1 (long) or -1 (short). Only positions have a sign; other quantities and sizes have none. Times are in ns.
Arithmetic on decimals needs `money.CONTEXT`, which `step` provides.
"""

from __future__ import annotations

import dataclasses
from decimal import Decimal
from typing import Literal

from msgspec import Struct, field

from quorum.agents.policy.authority import Authority
from quorum.agents.state.seen import SeenFills
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, add, divide, exact, magnitude, subtract
from quorum.ledger.rates import converted
from quorum.market.bars import Candle
from quorum.market.frame import Row
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import BreakerResponse, Clamp, ConsensusReached, Route
from quorum.schemas.events.execution import Auction, ExitKind, OrderRole, Trail
from quorum.schemas.events.targets import EntryCap, Levels, Target, Unit

# Written by `ingestion`


@dataclasses.dataclass(slots=True)
class Market:
    """An instrument's latest prices and built-in indicators.

    It is a plain class, which is faster to update than a `Struct`.
    """

    price: float = 0.0
    price_before: float = 0.0
    priced_at: int = 0
    """When the last price occurred at its source."""
    seen_at: int = 0
    """When it was observed."""
    bar_delay: int = 0
    """How long after its end the bar with that price was observed; 0 if the price is a tick's."""
    bars: int = 0
    """Number of bars that have closed."""
    closed_until: int = 0
    """End of the last one, in s."""
    closed_at: int = 0
    """When its close occurred. For a daily bar, that is the end of the session and not of the date."""
    forming: Candle | None = None
    parts_until: int = 0
    """End of the last shorter bar that has become a part of one, in s."""
    source: int = 0
    """What its bars are built from; see `ingestion.bars`."""
    row: Row | None = None
    """The last market event."""
    quote: Row | None = None
    """The last quote, however old."""
    close: float = 0.0
    """Of the last bar."""
    close_before: float = 0.0
    swing_from: float = 0.0
    """The close before the present run of `Desk.bars_per_day` bars. `swing_high` and `swing_low` span that run."""
    swing_high: float = 0.0
    swing_low: float = 0.0
    swing_before: tuple[float, float, float, float] = (0.0, 0.0, 0.0, 0.0)
    """The first price, the high, the low and the last close of the run before."""
    atr: float = 0.0
    """This and the other indicators down to `peak` are kept only if `Desk.measures_bars`."""
    variance: float = 0.0
    """Of the returns per bar. `usual_variance` is averaged over far more bars."""
    usual_variance: float = 0.0
    ema_fast: float = 0.0
    ema_slow: float = 0.0
    gain: float = 0.0
    """The average rise, for the RSI. `loss` is the average fall."""
    loss: float = 0.0
    anchor: float = 0.0
    """The close of every thirtieth bar. `anchor_before` is the one before, so it is 30 to 60 bars old."""
    anchor_before: float = 0.0
    peak: float = 0.0
    """The highest close."""
    spread: float | None = None
    """For a future: how much more the next contract cost when both last had a price at the same time."""
    actions: dict[str, int] = dataclasses.field(default_factory=dict)
    """Time of the last corporate action of each kind."""
    adjusted_until: int = 0
    """Time up to which the history that preceded its first price includes corporate actions; 0 without one."""

    @property
    def move(self) -> float:
        """The return of the last bar."""
        return (self.close - self.close_before) / abs(self.close_before) if self.close_before else 0.0


# Written by `accounts`


class Balance(Struct, frozen=True, gc=False):
    """The book's cash and realized PnL in one foreign currency. It starts at 0, and keeps what is not converted."""

    cash: Decimal = ZERO
    earned: Decimal = ZERO
    """Realized PnL less fees that stayed in this currency."""
    booked: Decimal = ZERO
    """The same in the book's currency, each amount at the rate of its time."""


class Purchase(Struct, frozen=True, gc=False):
    """What an open position in a foreign currency has cost, in that currency and in the book's own."""

    cost: Decimal = ZERO
    """In the quote currency."""
    paid: Decimal = ZERO
    """In the book's currency."""

    def resized(self, cost: Decimal, rate: Decimal) -> tuple[Purchase, Decimal]:
        """Return the `Purchase` after its foreign cost changes to `cost`, and the exchange-rate gain that is realized.

        `rate` is the current exchange rate. The gain is in the book's currency, and is 0 unless the position shrinks.
        """
        exchanged = converted(subtract(cost, self.cost), rate)
        if magnitude(cost) >= magnitude(self.cost):
            return Purchase(cost, add(self.paid, exchanged)), ZERO
        paid = converted(cost, divide(self.paid, self.cost))
        return Purchase(cost, paid), subtract(subtract(paid, self.paid), exchanged)


class Accounts(Struct):
    """The book's cash and totals, in its own currency."""

    cash: Decimal
    realised: Decimal = ZERO
    fees: Decimal = ZERO
    balances: dict[str, Balance] = {}
    """By foreign currency."""
    purchases: dict[str, Purchase] = {}
    """By instrument, for the foreign positions that were bought with exchanged cash."""
    fills: SeenFills = field(default_factory=SeenFills)
    payments: SeenFills = field(default_factory=SeenFills)
    mark_at: int = 0
    """Earliest time of the next equity mark; 0 before the first clock event."""
    wants_mark: bool = True
    """Whether a timer is set for that mark."""


# Written by `breakers`


Peaks = list[tuple[int, float]]
"""The values that may still be the highest of a rolling window, each after its slot; see `breakers.windows`."""


class Constraint(Struct, frozen=True):
    """A restriction on one instrument or on the whole book. None holds back an exit or a stop."""

    source: Literal["operator", "breaker", "calendar"]
    response: BreakerResponse
    until: int = NEVER
    last_breach: tuple[int, float] = 0, 0.0
    """If a breaker's limit was broken again while it was open: until when that keeps it open, and the value."""


class Breakers(Struct):
    """The state of the book-wide circuit breakers: equity and its peaks, failure counts and active restrictions."""

    equity: float
    peak: float
    day_start: float
    day_end: int = 0
    lost_day_end: int = 0
    """End of the last day whose loss has tripped its breaker."""
    floor: float = 0.0
    """Equity below which a breaker trips."""
    recent_peaks: Peaks = []
    """Of equity, in the last 24 hours."""
    streaks: dict[str, int] = {}
    """By breaker, the number of losing trades or of failed votes in a row."""
    samples: dict[str, list[bool]] = {}
    """By breaker, whether each of the latest orders, verdicts or votes has gone wrong."""
    breaches: dict[str, float] = {}
    """The breakers that trip at the end of this moment, each with its worst value."""
    authority: Authority = field(default_factory=Authority)
    constraints: dict[str, Constraint] = {}
    catching_up_until: int = 0
    """Until then, the journal has only what was observed during an outage."""
    changed_limits: dict[str, float] = {}
    """The limits that operators have changed, by name."""
    suspended: dict[str, dict[str, Constraint]] = {}
    """By instrument that has left the book, the breakers that were open on it. They open again if it returns."""


# Written by `goals`


class Trigger(Struct, frozen=True, gc=False):
    """Where a stop or a take-profit lies: at a price, or at a distance from its entry's first fill."""

    price: Decimal | None = None
    distance: Decimal | None = None
    percent: Decimal | None = None
    """Set if the distance is a share of that fill's price. `distance` is then what it is expected to be."""


class AwaitedBars(Struct):
    """The bars of one instrument to which a live strategy has not responded yet."""

    since: int
    """When the wait began, in ns."""
    bars: list[tuple[int, int]] = []
    """The journal record and the time of the recent ones, oldest first."""
    has_fresh_answer: bool = False
    """Whether a recent bar was answered after the newest had come. That answer counts until the next bar."""


class Answers(Struct):
    """Tracks which bars the strategy has responded to, and when its next response is overdue."""

    saw: int = 0
    """This field and the next are those of its newest `TargetsStated`."""
    epoch: int = 0
    bar_ends: dict[str, int] = {}
    """By instrument, the bar that another program had seen when it last stated its target."""
    bar_seq: int = 0
    """In a live book: the last journal record that has closed a bar."""
    unanswered: dict[str, AwaitedBars] = {}
    """The instruments whose newest bar has no answer."""
    overdue_at: int = NEVER
    """While a bar has no answer: when the strategy counts as silent."""
    votes_end_at: int = NEVER
    """If the voters give the weights: when their last ones expire."""


class Timing(Struct, frozen=True, gc=False):
    """The auction in which a target is to be traded."""

    auction: Auction
    at: int
    """When a venue without auctions gets its orders. A later order is an ordinary one."""


class Statement(Struct):
    """A target position as the strategy sent it, with the unit and scale that turn it into a quantity."""

    target: Target
    cause: str
    unit: Unit = "fraction"
    scale: float = 1.0
    tolerance_pct: float = 0.0
    side: int = 0
    """The side that it is about."""
    is_spent: bool = False
    """Whether the desk has given that side up since."""
    vote: str = ""
    """Id of the vote on weights that it comes from."""
    timing: Timing | None = None
    only_reduces: bool = False
    """Whether its entries were withdrawn while it waited for its auction."""
    stated_at: int = 0
    """When the desk received it."""
    is_superseded: bool = False
    """Whether what is missing of it is left to a target that waits for its auction, for example a smaller one."""


class Reason(Struct, frozen=True):
    """Why a position is wanted or left, in the words of the strategy or of the vote."""

    text: str = ""
    given_at: int = 0
    """When it was given. The figures in `text` are those of that time."""
    vote: str = ""
    """Id of the vote that it describes, if any."""


class Signal(Struct):
    """The strategy's latest target and the models' latest vote for an instrument.

    All venues of one symbol share them.
    """

    stated: Statement | None = None
    """The strategy's newest target, even if the vote or an operator overrules it."""
    vote: ConsensusReached | None = None
    vote_ends_at: int = 0
    is_vote_followed: bool = False
    """Whether that vote has been made a goal."""
    spent_side: int = 0
    """A side that has ended since that vote. Except in mode `advisory`, it waits for the next one."""
    was_told_of_stop: bool = False
    """Whether an alert has said that a resting leg's stop begins only with its fill."""


LegKey = tuple[int, float, Decimal | None, Decimal | None]
Author = Literal["strategy", "vote", "operator"]


class SizedLeg(Struct):
    """One wanted order of a strategy's target, with its size converted to a quantity and its prices
    rounded to ticks.
    """

    side: int
    size: float
    limit: Decimal | None = None
    trigger: Decimal | None = None
    levels: Levels | None = None
    quantity: Decimal = ZERO
    """The whole position once the leg is reached."""
    is_firm: bool = False
    """Whether risk has approved it. Until then, each attempt sizes it at the prices of its moment."""
    price: Decimal = ZERO
    """At which it is expected to fill."""
    stop: Trigger | None = None
    take_profit: Trigger | None = None
    clamps: tuple[Clamp, ...] = ()
    """How the sizer has arrived at less than a full position."""
    at_most: Decimal | None = None
    """An operator's bound on `quantity`."""
    has_filled: bool = False
    waits_for_bar: int = 0
    """After its order under `execution.style` has ended unfilled: the earliest end of the bar that it awaits, in s."""
    vote_factor: float = 1.0
    """By how much the vote has scaled this leg's increase."""

    @property
    def key(self) -> LegKey:
        """The side, size and prices by which this wanted order is recognized in the strategy's next target."""
        return self.side, self.size, self.limit, self.trigger


class Goal(Struct):
    """The position and orders that the book works towards in one instrument: a strategy's target, converted to
    quantities.

    A goal stays in place until the next target, even while a halt or a limit keeps the book from reaching it.
    """

    target: Target | None = None
    cause: str = ""
    """Id of the event with that target."""
    unit: Unit = "fraction"
    side: int = 0
    most: Decimal = ZERO
    """Largest position to keep on that side. Whatever else is held is closed at the market."""
    now: SizedLeg | None = None
    """The least to hold. What is missing of it is entered at the market."""
    adds: list[SizedLeg] = []
    """Entries that wait for a price, smallest first. Only stop entries can be on the other side."""
    reached: list[SizedLeg] = []
    """Those that have filled. They wait again if a constraint closes the position."""
    trims: list[SizedLeg] = []
    """Exits that wait for a price, largest first."""
    levels: Levels | None = None
    """The latest that were stated for this side."""
    new_levels: Levels | None = None
    """Those that the open position has not been given yet."""
    timed_side: int = 0
    """The side that the target's time limit is for; 0 for whichever opens."""
    sized_at: int = 0
    """The journal record after which its legs were last sized; 0 if they could not be."""
    author: Author = "strategy"
    lapses_at: int = NEVER
    """When its entries are dropped, if they have not filled."""
    timing: Timing | None = None
    reason: Reason = Reason()

    @property
    def request(self) -> str:
        """Id of the operator's request if this is a manual trade, and otherwise empty."""
        return self.cause if self.author == "operator" else ""

    @property
    def full_quantity(self) -> Decimal | None:
        """The quantity that a size of 1 stands for if the target states one, and otherwise None."""
        return exact(self.target.full_quantity) if self.target and self.target.full_quantity else None

    @property
    def entries(self) -> list[SizedLeg]:
        """The wanted entries, smallest first: the one at the market, then those that wait for a price."""
        return [self.now, *self.adds] if self.now else self.adds


Why = Literal[
    "stop",
    "take-profit",
    "time limit",
    "limit exit",
    "exit",
    "closed",
    "gone",
    "passed",
    "refused",
    "manual",
    "long only",
]
"""`exit`: by the book's `exits`. `closed`: by a constraint or from outside. `passed`: the price was beyond the entry's
own stop or take-profit. `manual`: an operator has traded the instrument."""


class ExitMemory(Struct):
    """The named values that one exit rule stores about a position.

    Splits and rolls adjust its prices.
    """

    prices: dict[str, Decimal] = {}
    numbers: dict[str, bool | int | float | Decimal] = {}


class Managed(Struct, kw_only=True):
    """The facts about a position that the exit rules need.

    Prices are negated for a short, so higher is always better.
    """

    side: int
    opened_at: int
    first_price: Decimal
    atr: Decimal
    """0 until it is measured. Moves that count in ATRs wait for that."""
    memories: dict[str, ExitMemory] = {}
    """By the exit's setting."""
    exit_kind: ExitKind | None = None
    """Set once an exit has closed the position. So is `reason`."""
    reason: str = ""


class Trade(Struct):
    """The state of an open round trip, such as its size and its stop. It lasts across new targets and futures rolls."""

    side: int
    opened_at: int
    size: float = 0.0
    """How much is held, in the unit of the targets. It follows prices only when the strategy asks for another size."""
    vote_factor: float = 1.0
    """By how much votes have scaled its entries, on average."""
    left_for: Reason | None = None
    """Why the strategy or the vote has last stopped wanting it."""
    adds: int = 0
    stated_stop: Decimal | None = None
    widest_stop: Decimal | None = None
    """The stop that the book's settings or trailing have set. No target can widen it."""
    widest_kind: ExitKind = "rule_stop"
    """What has last moved that."""
    stop: Decimal | None = None
    """The stop in force. It is wider than before only if risk has allowed that."""
    stops: dict[str, Decimal] = {}
    """By entry, for the adds that came with a nearer stop of their own."""
    take_profit: Decimal | None = None
    trail_pct: float = 0.0
    best_price: float | None = None
    """The best price that its stop has yet to follow, such as a close during an outage."""
    ended_by: Literal[Why, "target"] | None = None
    """What has begun to close it for good. No later target keeps it then."""
    rolled: tuple[Decimal, Decimal] | None = None
    """Between two futures contracts: its quantity and its average price."""
    entry_offset: Decimal = ZERO
    """What to add to the average price to count the gain in earlier contracts."""
    managed: Managed | None = None


class Ending(Struct, frozen=True):
    """When and why the book last stopped following a strategy's long or short signal, for example at a stop."""

    seq: int = 0
    side: int = 0
    why: Why = "closed"
    at: int = 0


# Written by `risk`


class Wait(Struct):
    """Why an instrument's entries were held back at its last decision."""

    cause: str
    """That of the goal."""
    reasons: dict[str, int] = {}
    """Each with the number of closed bars from which it is logged again, if it lasts."""
    for_exits_since: int = 0
    """Since when they have waited for the room that other instruments' exits make; 0 if they do not."""


class Permit(Struct, kw_only=True):
    """A request to clear an entry, sent to a person or to the user's risk file, with its answer."""

    id: str
    leg: LegKey
    quantity: Decimal
    """The most that the answer allows."""
    adds_to: Decimal
    """The position that it was asked about."""
    closes: Decimal = ZERO
    """For a manual trade: the position on the other side."""
    expires_at: int
    proposal: str = ""
    is_answered: bool = False
    caps: tuple[EntryCap, ...] = ()
    goal: str = ""
    """The cause of the goal that the risk file was asked about. A newer target may have another stop."""
    bars: int = 0
    """Number of closed bars when it was asked. The risk file's refusal stands until the next one."""


class Permits(Struct):
    """An instrument's pending requests for a person's confirmation, or for the user's custom risk checks."""

    confirmations: list[Permit] = []
    checks: list[Permit] = []
    manual: tuple[TradeRequested, Permit] | None = None
    """A manual trade that changes nothing until a person confirms it."""


class Approvals(Struct):
    """The count of today's approved entries, for the daily limit, and when open entry orders are next checked again."""

    day_end: int = 0
    count: int = 0
    review_at: int = 0
    checking: tuple[str, str] | None = None
    """The instrument and the id of the one check that the risk file has. Each must see the entries before it."""


# Written by `orders`


class Terms(Struct, frozen=True, gc=False):
    """The role, side and prices of an entry or exit order, but not its quantity. Equal terms are interchangeable."""

    role: OrderRole
    side: int
    limit: Decimal | None = None
    trigger: Decimal | None = None
    stop: Trigger | None = None
    """A resting entry is placed again if its stop or its take-profit changes. One at the market is not."""
    take_profit: Trigger | None = None

    def is_entry(self, side: int, limit: Decimal | None, trigger: Decimal | None) -> bool:
        """Return whether this is an entry with this side, limit and trigger, ignoring its stop and take-profit."""
        return (self.role, self.side, self.limit, self.trigger) == ("entry", side, limit, trigger)


class Order(Struct, gc=False):
    """The desk's record of an order that it has requested. It counts as open until the executor reports its end."""

    id: str
    terms: Terms
    open: Decimal
    seq: int
    """The journal record that has led to it."""
    placed_at: int
    protects: str = ""
    """For a stop or a take-profit: the id of its entry."""
    level: Trigger | None = None
    expires_at: int = 0
    is_accepted: bool = False
    is_canceling: bool = False
    has_filled: bool = False
    market_price: float = 0.0
    """For an entry or an exit: the last price when it was sent."""
    is_post_only: bool = False
    held_until: int = 0
    """For an order in an auction: its `place_from`."""
    trails: tuple[Trail, ...] = ()

    def expected_price(self) -> float:
        """Return the price at which the order should fill: its trigger, or its limit, or the last price when sent.

        Return 0 for a stop or a take-profit that is still only a distance from a future fill.
        """
        own = self.level.price if self.level else self.terms.trigger or self.terms.limit
        return float(own) if own else self.market_price


class Lot(Struct, gc=False):
    """The part of a position that belongs to one entry order, with its own stop and take-profit."""

    side: int
    ordered: Decimal
    size: float
    """What `ordered` is in the unit of the targets."""
    approval: str
    stop: Trigger | None
    """As it was approved. From the first fill on, it is a price that follows the trade. So is `take_profit`."""
    take_profit: Trigger | None
    held: Decimal = ZERO
    trails: tuple[Trail, ...] = ()
    """How its stop follows ticks."""


Refused = Literal[OrderRole, "move"]
"""`move`: a stop or a take-profit that was to replace one which still works."""


class Backoff(Struct, frozen=True):
    """How many orders of one kind the venue has rejected or canceled in a row, and when the next may be sent."""

    count: int
    seq: int
    """The journal record of the last refusal."""
    until: int


class Orders(Struct):
    """An instrument's open and recently ended orders, and the part of its position from each entry (its lots)."""

    working: dict[str, Order] = {}
    """Entries and exits."""
    protective: dict[str, Order] = {}
    """Stops and take-profits."""
    lots: dict[str, Lot] = {}
    ended: dict[str, tuple[Order, Lot | None]] = {}
    """The latest orders that have ended unfilled, in case a fill is reported after that."""
    backoffs: dict[Refused, Backoff] = {}

    def has_sibling(self, ended: Order) -> bool:
        """Return whether another stop or take-profit still protects the same entry as the one that has ended."""
        return any(x.protects == ended.protects and x.terms.role == ended.terms.role for x in self.protective.values())


# Passed from `orders` to `risk` within one decision


class Missing(Struct, gc=False):
    """An entry order that is wanted, but has not been placed."""

    leg: SizedLeg
    terms: Terms
    quantity: Decimal
    stop: Trigger | None
    take_profit: Trigger | None
    limit: Decimal | None = None
    """The limit that the book's `execution.style` gives an entry at the market."""
    routes: tuple[Route, ...] = ()
    proposal: str = ""
    """Id of its `TradeProposed`, once there is one."""
    max_cost: Decimal | None = None
    """For a purchase without a loan: its share of the cash, in the book's currency."""
