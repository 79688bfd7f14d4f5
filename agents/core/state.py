"""All that a desk remembers. Each record names the one folder or module that writes it.

A side is 1 (long) or -1 (short). Only positions have a sign; other quantities and sizes have none. Times are in ns.
Arithmetic on decimals needs `money.CONTEXT`, which `step` provides.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Literal

from msgspec import Struct, field

from quorum.agents.common.authority import Authority
from quorum.agents.common.money import ZERO
from quorum.agents.common.seen import SeenFills
from quorum.agents.common.snapshot import NEVER
from quorum.agents.core.targets import Levels, Target, Unit
from quorum.agents.state.portfolio import Balance, Purchase
from quorum.schemas.events.decisions import BreakerAction, Clamp
from quorum.schemas.events.execution import OrderRole

# Written by `ingestion`


class Candle(Struct, gc=False):
    """A bar, or the part of one that is known so far. Its times are in s."""

    start: int
    end: int
    open: float
    high: float
    low: float
    close: float
    volume: float

    def of_shares(self, n: float) -> Candle:
        """Return this bar for a unit of `n` shares."""
        return Candle(self.start, self.end, self.open * n, self.high * n, self.low * n, self.close * n, self.volume / n)


class Market(Struct):
    """What is known of an instrument's prices."""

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
    forming: Candle | None = None
    parts_until: int = 0
    """End of the last shorter bar that has become a part of one, in s."""
    source: int = 0
    """What its bars are built from; see `ingestion.bars`."""
    close: float = 0.0
    """Of the last bar. This field and the next two are kept only if the book's settings need them."""
    atr: float = 0.0
    variance: float = 0.0
    """Of the returns per bar."""
    spread: float | None = None
    """For a future: how much more the next contract cost when both last had a price at the same time."""
    actions: dict[str, int] = {}
    """Time of the last corporate action of each kind."""


# Written by `accounts`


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
    """Time of the next equity mark; 0 before the first clock tick."""


# Written by `breakers`


Peaks = list[tuple[int, float]]
"""The values that may still be the highest of a rolling window, each after its slot; see `breakers.windows`."""


class Constraint(Struct, frozen=True):
    """A restriction on one instrument or on the whole book. None holds back an exit or a stop."""

    source: Literal["operator", "breaker", "calendar"]
    action: BreakerAction
    until: int = NEVER
    last_breach: tuple[int, float] = 0, 0.0
    """If a breaker's limit was broken again while it was open: until when that keeps it open, and the value."""


class Breakers(Struct):
    """What the breakers measure, and the constraints on the whole book. Equity is estimated in floats."""

    equity: float
    peak: float
    day_start: float
    day_end: int = 0
    floor: float = 0.0
    """Equity below which a breaker trips."""
    recent_peaks: Peaks = []
    """Of equity, in the last 24 hours."""
    losing_streak: int = 0
    rejections: list[bool] = []
    """Whether each of the latest orders was rejected."""
    breaches: dict[str, float] = {}
    """The breakers that trip at the end of this moment, each with its worst value."""
    authority: Authority = field(default_factory=Authority)
    constraints: dict[str, Constraint] = {}
    catching_up_until: int = 0
    """Until then, the journal has only what was observed during an outage."""
    changed_limits: dict[str, float] = {}
    """The limits that operators have changed, by name."""


# Written by `goals`


class Trigger(Struct, frozen=True, gc=False):
    """Where a stop or a take-profit lies: at a price, or at a distance from its entry's first fill."""

    price: Decimal | None = None
    distance: Decimal | None = None
    percent: Decimal | None = None
    """Set if the distance is a share of that fill's price. `distance` is then what it is expected to be."""


class SizedLeg(Struct):
    """A leg of a target, with its size in units and its prices on ticks."""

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


class Goal(Struct):
    """A sized target. It stands until the next target, whatever keeps the book from reaching it."""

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
    """The journal entry after which its legs were last sized; 0 if they could not be."""


Why = Literal["stop", "take-profit", "time limit", "limit exit", "closed", "passed", "refused"]
"""`closed`: by a constraint or from outside. `passed`: the price was beyond the entry's own stop or take-profit."""


class Trade(Struct):
    """What a position remembers from its first fill on, across targets and rolls."""

    side: int
    opened_at: int
    size: float = 0.0
    """How much is held, in the unit of the targets."""
    adds: int = 0
    stated_stop: Decimal | None = None
    widest_stop: Decimal | None = None
    """The stop that the book's settings or trailing have set. No target can widen it."""
    stop: Decimal | None = None
    """The stop in force. It is wider than before only if risk has allowed that."""
    stops: dict[str, Decimal] = {}
    """By entry, for the adds that came with a nearer stop of their own."""
    take_profit: Decimal | None = None
    trail_pct: float = 0.0
    ended_by: Literal[Why, "target"] | None = None
    """What has begun to close it for good. No later target keeps it then."""
    rolled: tuple[Decimal, Decimal] | None = None
    """Between two futures contracts: its quantity and its average price."""
    entry_offset: Decimal = ZERO
    """What to add to the average price to count the gain in earlier contracts."""


class Ending(Struct, frozen=True):
    """How the desk has last given up a side that the strategy wanted."""

    seq: int = 0
    side: int = 0
    why: Why = "closed"


# Written by `risk`


class Wait(Struct):
    """Why an instrument's entries were held back at its last decision."""

    cause: str
    """That of the goal."""
    reasons: dict[str, int] = {}
    """Each with the number of closed bars from which it is logged again, if it lasts."""
    for_exits_since: int = 0
    """Since when they have waited for the room that other instruments' exits make; 0 if they do not."""


class Approvals(Struct):
    """The number of entries that were approved on the present day, and when working ones are next checked."""

    day_end: int = 0
    count: int = 0
    review_at: int = 0


# Written by `orders`


class Terms(Struct, frozen=True, gc=False):
    """An entry or an exit without its quantity. Orders with equal terms are interchangeable."""

    role: OrderRole
    side: int
    limit: Decimal | None = None
    trigger: Decimal | None = None
    stop: Trigger | None = None
    """A resting entry is placed again if its stop or its take-profit changes. One at the market is not."""
    take_profit: Trigger | None = None

    def is_entry(self, side: int, limit: Decimal | None, trigger: Decimal | None) -> bool:
        """Return whether these are the terms of such an entry, whatever its levels."""
        return (self.role, self.side, self.limit, self.trigger) == ("entry", side, limit, trigger)


class Order(Struct, gc=False):
    """An order that counts as working until the venue has ended it."""

    id: str
    terms: Terms
    open: Decimal
    seq: int
    """The journal entry that has led to it."""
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

    def expected_price(self) -> float:
        """Return its trigger, else its limit, else the market's price; 0 for a level that is not a price yet."""
        own = self.level.price if self.level else self.terms.trigger or self.terms.limit
        return float(own) if own else self.market_price


class Lot(Struct, gc=False):
    """The part of a position that one entry has opened or may open. A venue protects each on its own."""

    side: int
    ordered: Decimal
    size: float
    """What `ordered` is in the unit of the targets."""
    approval: str
    stop: Trigger | None
    """As it was approved. From the first fill on, it is a price that follows the trade. So is `take_profit`."""
    take_profit: Trigger | None
    held: Decimal = ZERO


Refused = Literal[OrderRole, "move"]
"""`move`: a stop or a take-profit that was to replace one which still works."""


class Backoff(Struct, frozen=True):
    """How often in a row the venue has ended orders of one kind unasked, and when the next may be sent."""

    count: int
    seq: int
    """The journal entry of the last refusal."""
    until: int


class Orders(Struct):
    """An instrument's orders and lots, each by id and oldest first."""

    working: dict[str, Order] = {}
    """Entries and exits."""
    protective: dict[str, Order] = {}
    """Stops and take-profits."""
    lots: dict[str, Lot] = {}
    ended: dict[str, tuple[Order, Lot | None]] = {}
    """The latest orders that have ended unfilled, in case a fill is reported after that."""
    backoffs: dict[Refused, Backoff] = {}

    def has_sibling(self, ended: Order) -> bool:
        """Return whether the lot of a stop or a take-profit that has ended has another one."""
        return any(x.protects == ended.protects and x.terms.role == ended.terms.role for x in self.protective.values())


# Passed from `orders` to `risk` within one decision


class Missing(Struct, gc=False):
    """An entry that a goal calls for, and that is not working."""

    leg: SizedLeg
    terms: Terms
    quantity: Decimal
    stop: Trigger | None
    take_profit: Trigger | None
