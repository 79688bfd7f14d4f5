"""What `memory` remembers: closed trades, and the lessons from them."""

from __future__ import annotations

from decimal import Decimal

import msgspec
from msgspec import field

from quorum.agents.common.money import ZERO
from quorum.agents.common.snapshot import NEVER, Timed
from quorum.agents.memory.history import Stored
from quorum.agents.memory.status import Lesson
from quorum.schemas.book.lessons import Conditions
from quorum.schemas.events.trades import Situation


class Totals(msgspec.Struct, kw_only=True):
    """Sums over every `TradeClosed`. A trade that breaks even counts as a loss."""

    wins: int = 0
    losses: int = 0
    won_pct: float = 0.0
    """Sum of the winners' returns."""
    lost_pct: float = 0.0
    """Sum of the losers' returns, as a positive number."""


class Opening(msgspec.Struct, kw_only=True):
    """How a trade began."""

    proposal: str
    situation: Situation
    opened_at: int = 0
    notional: Decimal = ZERO
    """Largest cost of the position so far."""


class LessonsState(Timed, kw_only=True):
    """`due` is the time of the next review or expiry."""

    lessons: dict[str, Lesson] = {}
    """Open lessons by id."""
    dismissed: list[tuple[int, Conditions]] = []
    """Conditions that an operator has dismissed, each with the time until which it is not proposed again."""
    review_at: int = NEVER
    missing: int = 0
    """Number of trades that must still close before the next search."""


class Memory(msgspec.Struct, kw_only=True):
    """It stays empty unless `book.keeps_trades`. A situation moves from `pending` to `open`, and then to `closed`."""

    pending: dict[str, Opening] = {}
    """By approval, or by proposal while a person is asked."""
    open: dict[str, Opening] = {}
    """By instrument."""
    closed: Stored = field(default_factory=Stored)
    totals: Totals = field(default_factory=Totals)
    lessons: LessonsState = field(default_factory=LessonsState)
