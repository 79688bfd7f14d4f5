"""The section of a book that learns which entries to refuse, and the conditions that a lesson can name."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, get_args

from quorum.schemas.book.risk import WEEKDAYS
from quorum.schemas.book.settings import Hours, Section, Share, within
from quorum.schemas.events.trades import Direction, Pattern
from quorum.schemas.fields import Regime

Conditions = tuple[str, ...]
"""Facts about an entry, each as `kind=value`."""
HOUR_BLOCKS = ("00-04", "04-08", "08-12", "12-16", "16-20", "20-24")
"""Few books trade often enough to judge a single hour."""


class LessonSettings(Section, frozen=True, kw_only=True):
    """Rules that refuse entries under conditions in which the book has lost."""

    learn: bool = False
    every_hours: Hours | None = 24
    """Interval between reviews; 24 is at midnight UTC. None: only when `quorum nightly` asks."""
    trust: bool = False
    """Put lessons in force without an operator's approval."""
    min_trades: Annotated[int, within(5, 1_000, always=True)] = 20
    """Trades that a lesson needs among the earlier trades, and again among the later ones."""
    window_trades: Annotated[int, within(30, 10_000, always=True)] = 2_000
    """Number of latest trades to learn from. The book decides nothing else during a search, hence the bound."""
    max_p_value: Share = 0.01
    ttl_days: Annotated[int, within(1, 3_660, always=True)] = 90
    avoid: tuple[Conditions, ...] = ()
    """Lessons that are written into the book. They do not expire."""

    @property
    def is_on(self) -> bool:
        """Whether a lesson can refuse an entry."""
        return self.learn or bool(self.avoid)

    @property
    def fewest_trades(self) -> int:
        """Number of trades whose last third can have `min_trades` both inside and outside a lesson."""
        return 6 * self.min_trades


def known_conditions(models: Iterable[str]) -> Conditions:
    """Return every condition that can hold in a book with these models."""
    values = {
        "side": get_args(Direction),
        "regime": get_args(Regime),
        "weekday": WEEKDAYS,
        "hours": HOUR_BLOCKS,
        "hour": [f"{hour:02}" for hour in range(24)],
        "pattern": get_args(Pattern),
        "model": models,
    }
    return tuple(f"{kind}={value}" for kind, each in values.items() for value in each)


def name_of(conditions: Conditions) -> str:
    """Return a lesson's conditions as one phrase."""
    return " and ".join(conditions)
