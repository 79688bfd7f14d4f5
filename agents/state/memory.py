"""The state of the trade memory: closed trades, and the lessons learned from them.

A *lesson* blocks a kind of entry that has lost repeatedly. A *situation* describes the market at an entry.
"""

from decimal import Decimal
from typing import Literal, NamedTuple

import msgspec
import numpy as np
from msgspec import field

from quorum.agents.state.snapshot import NEVER, Timed
from quorum.ledger.money import ZERO
from quorum.schemas.book.lessons import Conditions
from quorum.schemas.events.lessons import Ending, LessonProposed
from quorum.schemas.events.trades import Direction, Situation
from quorum.schemas.fields import Regime

TEXT_DIMENSIONS = 12
"""A situation's vector ends with this many principal components of the texts' meaning."""
DIMENSIONS = 12 + TEXT_DIMENSIONS
TRADE_ROW = np.dtype(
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
"""The numbers that are stored for a closed trade. `labels` is an index into `StoredTrades.labels`."""
Labels = tuple[str, Direction, Regime, tuple[str, ...], tuple[str, ...]]
"""A trade's instrument, side, regime, models and patterns."""


class StoredTrades(msgspec.Struct, kw_only=True):
    """The arrays in which the history of closed trades is saved, oldest first."""

    count: int = 0
    """This many trades were ever added, including those that have been dropped."""
    rows: np.ndarray = field(default_factory=lambda: np.zeros(0, TRADE_ROW), name="facts")
    vectors: np.ndarray = field(default_factory=lambda: np.zeros((0, DIMENSIONS), np.int8))
    labels: list[Labels] = []
    """Each combination of labels is stored once."""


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
    """This is the sum of the winners' returns."""
    lost_pct: float = 0.0
    """This is the sum of the losers' returns, as a positive number."""


class TradeRecord(msgspec.Struct, kw_only=True):
    """What is known of a trade before it closes: its proposal, the market's situation then, its time and its size."""

    proposal_id: str = field(name="proposal")
    situation: Situation
    opened_at: int = 0
    peak_cost: Decimal = field(default=ZERO, name="notional")
    """This is the largest cost that the position has had so far, in the book's currency."""


class Dismissal(NamedTuple):
    """The conditions of a lesson that an operator has dismissed. They are not proposed again before `expires_at`."""

    expires_at: int
    conditions: Conditions


class LessonsState(Timed, kw_only=True):
    """The open and the dismissed lessons. Its timer is set for the next review of closed trades, or the next expiry."""

    open_lessons: dict[str, Lesson] = field(default_factory=dict, name="lessons")
    """The key is the id of the lesson's proposal."""
    dismissed: list[Dismissal] = []
    review_at: int = NEVER
    trades_until_search: int = field(default=0, name="missing")
    """This many trades must still close before the next search for losing patterns."""


class Memory(msgspec.Struct, kw_only=True):
    """A book's memory of its trades and the market conditions at their entries. It is empty unless `book.keeps_trades`.

    A trade moves from `unfilled_entries` to `open_trades` at its first fill, and to `closed` at its last.
    """

    unfilled_entries: dict[str, TradeRecord] = field(default_factory=dict, name="pending")
    """The key is the id of the entry's approval, or of its proposal while a person is asked."""
    open_trades: dict[str, TradeRecord] = field(default_factory=dict, name="open")
    """The key is the instrument."""
    closed: StoredTrades = field(default_factory=StoredTrades)
    totals: Totals = field(default_factory=Totals)
    lessons: LessonsState = field(default_factory=LessonsState)
