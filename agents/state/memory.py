"""The state of the trade memory: closed trades, and the lessons learned from them."""

from decimal import Decimal
from typing import Literal

import msgspec
import numpy as np
from msgspec import field

from quorum.agents.state.snapshot import NEVER, Timed
from quorum.ledger.money import ZERO
from quorum.schemas.book.lessons import Conditions
from quorum.schemas.events.lessons import Ending, LessonProposed
from quorum.schemas.events.trades import Direction, Situation
from quorum.schemas.fields import Regime

MEANING = 12
"""Number of principal components of the texts' meaning."""
DIMENSIONS = 12 + MEANING
FACTS = np.dtype(
    [
        ("opened_at", "<i8"),
        ("closed_at", "<i8"),
        ("pnl", "<f8"),
        ("return_pct", "<f8"),
        ("labels", "<u4"),
        ("hour", "u1"),
        ("weekday", "u1"),
    ]
)
Labels = tuple[str, Direction, Regime, tuple[str, ...], tuple[str, ...]]
"""Instrument, side, regime, models and patterns."""


class StoredTrades(msgspec.Struct, kw_only=True):
    """The arrays in which the history of closed trades is saved."""

    count: int = 0
    """Number of trades ever added."""
    facts: np.ndarray = msgspec.field(default_factory=lambda: np.zeros(0, FACTS))
    vectors: np.ndarray = msgspec.field(default_factory=lambda: np.zeros((0, DIMENSIONS), np.int8))
    labels: list[Labels] = []
    """Each combination once. `facts` refers to them by index."""


class Lesson(msgspec.Struct):
    """A proposed block on a kind of losing entry, with its status: waiting for approval, in force, or ended."""

    proposal: LessonProposed
    status: Literal["waiting", "in force"] | Ending = "waiting"

    @property
    def is_open(self) -> bool:
        """Whether the lesson is waiting for approval or is in force, and so has not ended."""
        return self.status in ("waiting", "in force")


class Totals(msgspec.Struct, kw_only=True):
    """The numbers and summed returns of all winning and losing trades. A trade that breaks even counts as a loss."""

    wins: int = 0
    losses: int = 0
    won_pct: float = 0.0
    """Sum of the winners' returns."""
    lost_pct: float = 0.0
    """Sum of the losers' returns, as a positive number."""


class Opening(msgspec.Struct, kw_only=True):
    """The proposal, market conditions, time and size with which a trade was opened."""

    proposal: str
    situation: Situation
    opened_at: int = 0
    notional: Decimal = ZERO
    """Largest cost of the position so far."""


class LessonsState(Timed, kw_only=True):
    """The open and the dismissed lessons (blocks on losing kinds of entries).

    `due` is the time of the next review or expiry.
    """

    lessons: dict[str, Lesson] = {}
    """Open lessons by id."""
    dismissed: list[tuple[int, Conditions]] = []
    """Conditions that an operator has dismissed, each with the time until which it is not proposed again."""
    review_at: int = NEVER
    missing: int = 0
    """Number of trades that must still close before the next search."""


class Memory(msgspec.Struct, kw_only=True):
    """A book's memory of its trades and the market conditions at their entries. It is empty unless `book.keeps_trades`.

    A trade moves from `pending` to `open` at its first fill, and to `closed` at its last.
    """

    pending: dict[str, Opening] = {}
    """By approval, or by proposal while a person is asked."""
    open: dict[str, Opening] = {}
    """By instrument."""
    closed: StoredTrades = field(default_factory=StoredTrades)
    totals: Totals = field(default_factory=Totals)
    lessons: LessonsState = field(default_factory=LessonsState)
