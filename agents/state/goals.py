"""What the strategy and the voters want, and how far the book has got with it.

A side is 1 (long) or -1 (short). Only positions have a sign; other quantities and sizes have none. Times are in ns.
"""

from decimal import Decimal
from typing import Literal, NamedTuple

from msgspec import Struct

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, exact
from quorum.schemas.events.decisions import Clamp, ConsensusReached
from quorum.schemas.events.execution import Auction, ExitKind
from quorum.schemas.events.targets import Levels, Target, Unit


class PriceLevel(Struct, frozen=True, gc=False):
    """Where a stop or a take-profit lies: at a price, or at a distance from its entry's first fill."""

    price: Decimal | None = None
    distance: Decimal | None = None
    percent: Decimal | None = None
    """Set if the distance is a share of that fill's price. `distance` is then what it is expected to be."""


class ReceivedTargets(Struct):
    """What the newest targets were based on. Targets that are based on less are out of date."""

    saw: int = 0
    """This field and the next are those of the newest `TargetsStated`."""
    epoch: int = 0
    bar_ends: dict[str, int] = {}
    """By instrument, the bar that another program had seen when it last stated its target."""
    votes_end_at: int = NEVER
    """If the voters give the weights: when their last ones expire."""


class AuctionTiming(Struct, frozen=True, gc=False):
    """The auction in which a target is to be traded."""

    auction: Auction
    at: int
    """When a venue without auctions gets its orders. A later order is an ordinary one."""


class StatedTarget(Struct):
    """A target position as the strategy sent it, with the unit and scale that turn it into a quantity."""

    target: Target
    cause: str
    unit: Unit = "fraction"
    scale: float = 1.0
    tolerance_pct: float = 0.0
    side: int = 0
    """The side that it is about."""
    is_locked_out: bool = False
    """Whether the desk has given that side up since."""
    vote: str = ""
    """Id of the vote on weights that it comes from."""
    timing: AuctionTiming | None = None
    only_reduces: bool = False
    """Whether its entries were withdrawn while it waited for its auction."""
    stated_at: int = 0
    """When the desk received it."""
    is_superseded: bool = False
    """Whether what is missing of it is left to a target that waits for its auction, for example a smaller one."""


class StatedReason(Struct, frozen=True):
    """Why a position is wanted or left, in the words of the strategy or of the vote."""

    text: str = ""
    given_at: int = 0
    """When it was given. The figures in `text` are those of that time."""
    vote: str = ""
    """Id of the vote that it describes, if any."""


class LatestSignals(Struct):
    """The strategy's latest target and the models' latest vote for an instrument.

    All venues of one symbol share them.
    """

    stated: StatedTarget | None = None
    """The strategy's newest target, even if the vote or an operator overrules it."""
    vote: ConsensusReached | None = None
    vote_ends_at: int = 0
    is_vote_followed: bool = False
    """Whether that vote has been made a goal."""
    locked_side: int = 0
    """A side that has ended since that vote. Except in mode `advisory`, it waits for the next one."""
    was_told_of_stop: bool = False
    """Whether an alert has said that a resting leg's stop begins only with its fill."""


class LegKey(NamedTuple):
    """What a wanted order is recognized by when the strategy states it again."""

    side: int
    size: float
    limit: Decimal | None
    trigger: Decimal | None


class Rolled(NamedTuple):
    """A position that is between two futures contracts, as it was in the expiring one."""

    quantity: Decimal
    entry_price: Decimal


GoalSource = Literal["strategy", "vote", "operator"]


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
    is_approved: bool = False
    """Whether risk has approved it. Until then, each attempt sizes it at the prices of its moment."""
    price: Decimal = ZERO
    """At which it is expected to fill."""
    stop: PriceLevel | None = None
    take_profit: PriceLevel | None = None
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
        return LegKey(self.side, self.size, self.limit, self.trigger)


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
    max_quantity: Decimal = ZERO
    """Largest position to keep on that side. Whatever else is held is closed at the market."""
    market_leg: SizedLeg | None = None
    """The least to hold. What is missing of it is entered at the market."""
    resting_entries: list[SizedLeg] = []
    """Entries that wait for a price, smallest first. Only stop entries can be on the other side."""
    filled_entries: list[SizedLeg] = []
    """Those that have filled. They wait again if a restriction closes the position."""
    scale_outs: list[SizedLeg] = []
    """Exits that wait for a price, largest first."""
    levels: Levels | None = None
    """The latest that were stated for this side."""
    new_levels: Levels | None = None
    """Those that the open position has not been given yet."""
    timed_side: int = 0
    """The side that the target's time limit is for; 0 for whichever opens."""
    sized_at: int = 0
    """The journal record after which its legs were last sized; 0 if they could not be."""
    source: GoalSource = "strategy"
    lapses_at: int = NEVER
    """When its entries are dropped, if they have not filled."""
    timing: AuctionTiming | None = None
    reason: StatedReason = StatedReason()

    @property
    def request(self) -> str:
        """Id of the operator's request if this is a manual trade, and otherwise empty."""
        return self.cause if self.source == "operator" else ""

    @property
    def full_quantity(self) -> Decimal | None:
        """The quantity that a size of 1 stands for if the target states one, and otherwise None."""
        return exact(self.target.full_quantity) if self.target and self.target.full_quantity else None

    @property
    def entries(self) -> list[SizedLeg]:
        """The wanted entries, smallest first: the one at the market, then those that wait for a price."""
        return [self.market_leg, *self.resting_entries] if self.market_leg else self.resting_entries


EndReason = Literal[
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
"""`exit`: by the book's `exits`. `closed`: by a restriction or from outside. `passed`: the price was beyond the entry's
own stop or take-profit. `manual`: an operator has traded the instrument."""


class ExitMemory(Struct):
    """The named values that one exit rule stores about a position.

    Splits and rolls adjust its prices.
    """

    prices: dict[str, Decimal] = {}
    numbers: dict[str, bool | int | float | Decimal] = {}


class ExitState(Struct, kw_only=True):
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
    left_for: StatedReason | None = None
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
    ended_by: Literal[EndReason, "target"] | None = None
    """What has begun to close it for good. No later target keeps it then."""
    rolled: Rolled | None = None
    """Set while it is between two futures contracts."""
    entry_offset: Decimal = ZERO
    """What to add to the average price to count the gain in earlier contracts."""
    exit_state: ExitState | None = None


class SignalEnd(Struct, frozen=True):
    """When and why the book last stopped following a strategy's long or short signal, for example at a stop."""

    seq: int = 0
    side: int = 0
    why: EndReason = "closed"
    at: int = 0
