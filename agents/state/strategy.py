"""What the strategy knows: the answers of its rule, the votes, manual trades, and open positions."""

from __future__ import annotations

from decimal import Decimal
from typing import NamedTuple, Self

import msgspec
import numpy as np

from quorum.agents.common.money import ZERO
from quorum.agents.common.snapshot import NEVER, Reindex, Timed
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
    proposed: int = 0
    """Side of the last proposal."""
    is_partial: bool = False
    """Whether it was for a fraction of a full position."""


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
    has_warned: bool = False
    targets: dict[str, float] = {}
    """With `exits.follow_rule`: the take-profit that the rule last set, by instrument."""
    shares: dict[str, float] = {}
    """Number of shares that one has become since the rule began, for each instrument that has been split."""


class Answered(msgspec.Struct):
    """What is known of the model's answers for one instrument."""

    position: float = 0.0
    locked: int = 0
    """Side whose trade has ended. It counts as flat until the model answers something else."""
    bar_at: int = 0
    """When the bar of the last answer was observed."""
    bars: float = 0.0
    """Number of bars that the book had seen at the last answer."""
    due: int = NEVER
    """When the answer expires; after that, when to count the missed bars again."""
    is_warming_up: bool = False


class ModelState(Answers, kw_only=True):
    """`due` is the earliest of `answers`."""

    by_instrument = ("sides", "reasons", "answers")

    model_sha256: str
    answers: list[Answered]

    def move(self, fresh: Self, reindex: Reindex) -> None:
        """Drop the answers of another model. A side that was stopped out stays locked."""
        super().move(fresh, reindex)
        if self.model_sha256 != fresh.model_sha256:
            self.model_sha256, self.has_failed, self.sides = fresh.model_sha256, False, [None] * len(self.sides)
        self.due = min(each.due for each in self.answers)


class ManualTrade(NamedTuple):
    """An approved request, and the side (1 long, -1 short, 0 flat) that it asked for."""

    request: str
    side: int


class Managed(msgspec.Struct, kw_only=True):
    """What is remembered of a position, from its first fill until it is closed."""

    index: int
    side: int
    opened_at: int
    first_price: Decimal
    atr: Decimal
    """0 until it is measured. Moves that count in ATRs wait for that."""
    stop: Decimal
    """Where the stops of all its entries should be; ANY_PRICE if it has none."""
    stop_kind: ExitKind | None = None
    """Set once the stop has moved."""
    target_price: Decimal | None
    """Not signed."""
    entries: list[str] = []
    largest: Decimal = ZERO
    taken_atr: float = 0.0
    """Gain up to which profits have been taken."""
    untaken: Decimal = ZERO
    """Quantity of those profits that the venue has failed to close."""
    is_reducing: bool = False
    """Whether a partial exit was proposed since the last one failed."""
    failed_parts: int = 0
    added_at: Decimal
    """Price of the last attempt to add, or of the first fill."""
    adds: int = 0
    is_stopped: bool = False
    """Whether a stop or a target has traded."""
    is_leftover: bool = False
    """Whether an add has filled after a stop or a target traded, or after the position was closed."""
    may_add: bool = True
    fraction: Decimal
    """Part of a full entry that the position stands for."""
    fraction_per_unit: Decimal = ZERO
    """What each unit of the latest add contributes to it."""
    refusals: int = 0
    """Number of times that the venue has not taken a moved stop."""
    pauses: dict[str, int] = {}
    """Times until which a `stop`, an `add`, a `part`, a `close` or a `leftover` is not tried again."""
    due: int = NEVER
    """Time of its next `Close`, or of the end of a pause."""


class ExitsState(Timed, kw_only=True):
    """`due` is the earliest of `positions`."""

    by_instrument = ("levels", "proposed")

    positions: dict[str, Managed]
    levels: np.ndarray
    """float64[instruments, 2]: a position's side, and the signed price from which a row needs an answer."""
    proposed: list[float]
    """Fraction of the last proposed entry or add, by the instrument that has the signal."""
    has_warned: bool = False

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
    weights: dict[str, float] = {}
    """As risk has scaled them."""
    unchecked: dict[str, None] = {}
    """Instruments that have yet to be compared with their weights."""
    reducing: dict[str, None] = {}
    """Instruments whose working orders may make room."""
    goals: dict[str, Decimal] = {}
    """Positions that are below their weights, each with the quantity that completes it once that is known."""
    increases: dict[str, Decimal] = {}
    """The signed quantities that risk is judging."""
    is_waiting: bool = False
    """Whether they wait for the reductions, which they do for at most `bars_to_wait` more bars."""
    bars_to_wait: int = 0

    def forget(self) -> None:
        """Drop the weights, and all that is left to do."""
        self.weights, self.unchecked, self.reducing, self.goals, self.is_waiting = {}, {}, {}, {}, False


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
    exits: ExitsState
    weights: WeightsState = msgspec.field(default_factory=WeightsState)
