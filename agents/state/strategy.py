"""What the strategy knows: the answers of its rule, the votes, manual trades, and open positions."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated, NamedTuple, Self

import msgspec
import numpy as np

from quorum.agents.common.actions import in_new_shares, new_level, new_lots, per_new_share
from quorum.agents.common.money import ZERO, exact, multiply
from quorum.agents.common.snapshot import NEVER, Reindex, Timed
from quorum.agents.series.graph import Wanted
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.execution import ExitKind


class Target(NamedTuple):
    """The sides (1 long, -1 short, 0 flat) that the book may be on in an instrument: all from `low` to `high`.

    (1, 1) opens a long position. (0, 1) keeps one but opens none, and closes a short. A book that is outside the range
    trades to its nearer end.
    """

    low: int
    high: int

    def nearest(self, side: int) -> int:
        """Return the side within the range that is nearest to `side`."""
        return self.low if side < self.low else min(side, self.high)

    def within(self, other: Target) -> Target:
        """Return this target cut to the range of another."""
        return Target(other.nearest(self.low), other.nearest(self.high))


ANY_SIDE = Target(-1, 1)
GO = {side: Target(side, side) for side in (-1, 0, 1)}
"""Targets of exactly one side."""
KEEP = {side: Target(min(side, 0), max(side, 0)) for side in (-1, 0, 1)}
"""Targets that keep a position on one side, and open nothing."""


class Signal(msgspec.Struct, gc=False):
    """What has become of an instrument's last signal."""

    locked: int = 0
    """Side that is not entered again before a new signal, because its stop or target has traded or a person has
    declined it; 0 if there is none."""
    freed: tuple[int, int] | None = None
    """A side that has ended but is not locked, and the number of closed bars by which the rule will have answered."""
    proposed: int = 0
    """Side of the last proposal."""
    is_partial: bool = False
    """Whether it was for a fraction of a full position."""
    carried: Carried | None = None
    """The position that is being rolled into this future, until its entry fills or it is no longer wanted."""
    turned_at: int = 0
    """In a book with futures: the time of the price at which the strategy file last turned."""
    turned_from: int | None = None
    """For a future that is not traded yet: the rule's side before that turn; None if the turn depended on fills."""

    def carried_on(self, side: int) -> Carried | None:
        """Return `carried` if it is on this side."""
        return self.carried if self.carried and self.carried.position.side == side else None


class Answers(Timed, kw_only=True):
    """What the book's rule or model wants."""

    sides: list[int | None]
    """Side of the last `PositionWanted`, by instrument; None without a valid answer."""
    reasons: list[str]
    has_failed: bool = False


class RuleState(Answers, kw_only=True):
    """`due` is the time at which the next time limit ends."""

    by_instrument = ("sides", "reasons", "ends_at")

    series: dict[str, np.ndarray] = {}
    """Values of the graph's nodes, and the forming bars, with one row per instrument. Written for snapshots only."""
    ends_at: list[int]
    shares: dict[str, float] = {}
    """Number of shares that one has become since the rule began, for each instrument that has been split."""


class ModelAnswer(msgspec.Struct):
    """What is known of the model's answers for one instrument."""

    position: float = 0.0
    locked: int = 0
    """Side whose trade has ended. It counts as flat until the model answers something else."""
    withheld: float = 0.0
    """Its last answer on that side."""
    bar_at: int = 0
    """When the bar of the last answer was observed."""
    bars: float = 0.0
    """Number of bars that the book had seen at the last answer."""
    due: int = NEVER
    """When the answer expires; after that, when to count the missed bars again."""
    awaited_until: int = 0
    """While an increase waits for the answer to a newer bar: when the last one counts as repeated. 0 if none waits."""
    is_warming_up: bool = False
    is_missed: bool = False
    """Whether an alert has said that the model does not answer."""


class ModelState(Answers, kw_only=True):
    """`due` is the earliest of `answers`."""

    by_instrument = ("sides", "reasons", "answers")

    model_sha256: str
    answers: list[ModelAnswer]

    def move(self, fresh: Self, reindex: Reindex) -> None:
        """Drop the answers of another model. A side that was stopped out stays locked."""
        super().move(fresh, reindex)
        if self.model_sha256 != fresh.model_sha256:
            self.model_sha256, self.has_failed, self.sides = fresh.model_sha256, False, [None] * len(self.sides)
        self.reset_due()

    def reset_due(self) -> None:
        """Work out `due` again."""
        self.due = min(min(each.due, each.awaited_until or NEVER) for each in self.answers)


class Rung(msgspec.Struct, gc=False):
    """One Want of a rule's last answer, and what has become of it."""

    want: Wanted
    reason: str
    side: int
    increases: bool = True
    bars_left: int = 0
    """Number of the rule's bars until it lapses; 0 if it stands."""
    is_done: bool = False
    trade: str = ""
    """Its key in `Ladder.trades`, while it has one."""
    from_bar: int = 0
    """Number of closed bars before which it is not proposed again."""
    failures: int = 0
    shared: Wanted | None = None
    """For a resting add: the position's stop and target when it was last proposed."""
    sized: tuple[float, Decimal] | None = None
    """For a resting add: the fraction and the quantity that were approved, until it trades or the limits change."""

    @property
    def fraction(self) -> float:
        """Part of a full position that it leads to."""
        return abs(self.want.position)

    @property
    def rests(self) -> bool:
        """Whether its order waits for a price."""
        return bool(self.want.limit or self.want.trigger)


class RungTrade(msgspec.Struct, gc=False):
    """A trade for a rung, from its proposal until its last order has ended."""

    side: int
    """Side of the position that it changes."""
    change: float
    """Fraction of a full position that it has yet to add; negative for a reduction."""
    rests: bool
    levels: Wanted | None = None
    """For the entry that opens a position: where its stop and its target are expected to be."""
    left: Decimal | None = None
    """Quantity that has yet to fill; None until it is approved."""
    has_filled: bool = False
    was_recalled: bool = False
    """Whether the book has canceled it, or its time has run out."""
    is_unwanted: bool = False
    """Whether the orders agent is to end its schedule, or its resting exit is to be placed again."""
    may_add: bool = True
    """For the entry that opens a position: False once an add was refused for good."""


class Ladder(msgspec.Struct, gc=False):
    """What a rule or a model wants of an instrument: one rung for most, several for a ladder or a grid."""

    rungs: list[Rung] = []
    trades: dict[str, RungTrade] = {}
    """By the id of the proposal and, once there is one, of the approval."""
    last: float = 0.0
    """What the rule receives as `last`."""
    minutes: float = 0.0
    """The time limit that it has last set."""
    levels: Wanted | None = None
    """The stop and the target that it has last set on this side."""
    new_levels: Wanted | None = None
    """Those of them that the open position has not been given yet."""
    first_side: int = 0
    """If the rule has asked for entries on both sides, the one that it named first. Locking that side locks both."""
    has_warned: bool = False
    """Whether an alert has said that the stop of a waiting rung does not protect the position."""
    awaits_fills: bool = False
    """Whether more fills of this moment may come. Nothing is placed or moved until they are known."""

    def first(self, side: int) -> Rung | None:
        """Return the rung that opens a position on a side."""
        found = None
        for rung in self.rungs:
            if rung.side == side and rung.increases and not (found and found.fraction < rung.fraction):
                found = rung
        return found

    def rung_of(self, trade: str) -> Rung | None:
        """Return the rung of a trade, or None if the trade is no longer wanted."""
        for rung in self.rungs:
            if rung.trade == trade:
                return rung
        return None


class LaddersState(Timed, kw_only=True):
    """The ladders, by the instrument that has the signal. `due` is the moment of the fills that one awaits."""

    by_instrument = ("of",)

    of: list[Ladder]


class ManualTrade(NamedTuple):
    """An approved request, and the side (1 long, -1 short, 0 flat) that it asked for."""

    request: str
    side: int


PerShare = Annotated[Decimal, per_new_share]
"""A price or a distance."""
Shares = Annotated[Decimal, in_new_shares]


class ExitMemory(msgspec.Struct):
    """What one exit remembers of a position, by name. Splits and rolls restate its signed prices and quantities."""

    prices: dict[str, Decimal] = {}
    quantities: dict[str, Decimal] = {}
    numbers: dict[str, bool | int | float | Decimal] = {}


class ManagedPosition(msgspec.Struct, kw_only=True):
    """What is remembered of a position, from its first fill until it is closed.

    Prices are signed, as in `strategy.moves`. A split restates each field with the function in its annotation.
    """

    index: int
    side: int
    opened_at: int
    first_price: PerShare
    entry_offset: PerShare = ZERO
    """What to add to its average price to count the gain in the contracts that it was rolled from; not signed."""
    atr: PerShare
    """0 until it is measured. Moves that count in ATRs wait for that."""
    stop: PerShare
    """Where the stops of all its entries should be; ANY_PRICE if it has none."""
    stop_kind: ExitKind | None = None
    """Set once the stop has moved."""
    widest_stop: PerShare
    """The stop that the book's settings, the vote or trailing have set. The rule cannot widen it beyond that."""
    widened: list[str] = []
    """Ids of the entries whose stops risk has allowed to widen. Later entries keep their tighter stops."""
    reverses_at: float = 0.0
    """Trigger of the rule's stop entry on the other side; not signed. The stop is no farther away. It follows a split
    through its ladder."""
    trail_pct: float = 0.0
    """Distance at which the rule has the stop follow the price."""
    target_price: Annotated[Decimal | None, new_level]
    """Not signed."""
    target_kind: ExitKind | None = None
    """Set once the target has moved."""
    entries: list[str] = []
    largest: Shares = ZERO
    """Its largest quantity so far."""
    taken_atr: float = 0.0
    """Gain up to which profits have been taken."""
    untaken: Annotated[Decimal, new_lots] = ZERO
    """Unfilled quantity of the last partial take-profit."""
    reducing: ExitKind | None = None
    """Kind of its last partial exit, unless that has failed."""
    failed_parts: int = 0
    added_at: PerShare
    """Price of the last attempt to add, or of the first fill."""
    adds: int = 0
    """Number of approved adds by the book's `exits`."""
    increases: int = 0
    """Number of adds of any kind that have filled."""
    is_stopped: bool = False
    """Whether a stop or a target has traded."""
    is_leftover: bool = False
    """Whether an add has filled after the position was closed, or a stop or a target has closed only some entries."""
    may_add: bool = True
    fraction: float
    """Part of a full position that the rule has got. The book's own adds and partial exits do not change it."""
    opening: Shares = ZERO
    """Quantity that its first entry has filled."""
    refusals: int = 0
    """Number of times that the venue has not taken a moved stop or target."""
    pauses: dict[str, int] = {}
    """Times until which a `stop`, a `target`, an `add`, a `part`, a `close` or a `leftover` is not tried again."""
    memories: dict[str, ExitMemory] = {}
    """By the exit's setting, while that is on."""
    due: int = NEVER
    """Time of its next `Close`, or of the end of a pause."""


class Carried(msgspec.Struct):
    """A position between two futures, in the prices and the quantities of the new one."""

    position: ManagedPosition
    quantity: Decimal
    entry: Decimal
    """Its average price."""
    ends_at: int = NEVER
    """When one of `exits` would have closed it, or when a bar has reached its stop or target."""

    def wanted_by(self, ladder: Ladder) -> tuple[float, Decimal]:
        """Return its fraction and its quantity, or less if the rule or the model has since asked for less."""
        held = self.position.fraction
        less = [each.fraction for each in ladder.rungs if not (each.rests or each.is_done) and 0 < each.fraction < held]
        return (less[0], multiply(self.quantity, exact(less[0] / held))) if less else (held, self.quantity)


class ExitsState(Timed, kw_only=True):
    """`due` is the earliest of `positions`, and of the time limits of those that are being rolled."""

    by_instrument = ("levels",)

    positions: dict[str, ManagedPosition]
    levels: np.ndarray
    """float64[instruments, 2]: a position's side, and the signed price from which a row needs an answer."""

    def move(self, fresh: Self, reindex: Reindex) -> None:
        """Drop the positions in instruments that have left the book."""
        self.positions = reindex.indexed(self.positions)
        super().move(fresh, reindex)


class WeightsState(Timed, kw_only=True):
    """What a portfolio wants, and what is left to do. Maps are by instrument. `due` is when it next looks."""

    period_ends_at: int = 0
    """0 until the first call, which comes as soon as there are values."""
    skips: int = 0
    """Number of periods that end before the one with the next call."""
    bars_at: int = 0
    """End of the bars that are awaited; 0 for the first that come."""
    is_listening: bool = True
    """Whether they are overdue, so that the scan stops at every bar."""
    arrived: int = 0
    """Number of them that have come. The others are awaited up to `patient_until`."""
    patient_until: int = 0
    has_failed: bool = False
    wanted: dict[str, float] = {}
    """The last weights, as they were returned."""
    weights: dict[str, float] = {}
    """As risk has scaled them."""
    vote: ConsensusReached | None = None
    """The vote that they come from, if any."""
    has_expired: bool = False
    """Whether a later vote has failed after that vote's lifetime. It then increases nothing."""
    overruled: list[str] = []
    """Instruments whose working entries the newest weights no longer want."""
    unchecked: dict[str, None] = {}
    """Instruments that have yet to be compared with their weights."""
    unreduced: dict[str, None] = {}
    """Instruments that the venue has failed to reduce. They are compared again with the next bar."""
    reducing: dict[str, None] = {}
    """Instruments whose working orders may make room."""
    goals: dict[str, Decimal] = {}
    """Positions that are below their weights, each with the quantity that completes it once that is known."""
    increases: dict[str, Decimal] = {}
    """The signed quantities that risk is judging."""
    is_waiting: bool = False
    """Whether they need the room of the reductions. After `bars_to_wait` more bars, they take what there is."""
    bars_to_wait: int = 0

    @property
    def expects_room(self) -> bool:
        """Whether a reduction is still to come."""
        return bool(self.reducing or self.unreduced)

    def drop(self, key: str) -> None:
        """Drop what is left to do in one instrument."""
        for plan in (self.goals, self.unchecked, self.unreduced):
            plan.pop(key, None)

    def forget(self) -> None:
        """Drop the weights, and all that is left to do."""
        self.weights, self.unchecked, self.unreduced, self.reducing, self.goals = {}, {}, {}, {}, {}
        self.wanted, self.is_waiting, self.vote, self.has_expired = {}, False, None, False


class StrategyState(Timed, kw_only=True):
    """`due` is the time at which the next vote expires."""

    by_instrument = ("signals",)

    signals: list[Signal]
    votes: dict[str, ConsensusReached] = {}
    """The last consensus on each instrument, oldest first, until it expires."""
    manual: dict[str, ManualTrade] = {}
    """The manual trades that the strategy leaves alone, by instrument."""
    rule: RuleState
    model: ModelState
    ladders: LaddersState
    exits: ExitsState
    weights: WeightsState = msgspec.field(default_factory=WeightsState)
